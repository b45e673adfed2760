//! `--where`, `--target-schema` and `--embed` on running pipelines.

use serde_json::{Value, json};
use towpath_testkit::{Service, Services, wait_until_eq};

use super::{Pipeline, Postgres, TIMEOUT};
use crate::replicate::advice::fails;

/// Verification needs a worker that may run both connectors.
const ONE_WORKER: &str = "--sink-config=worker.selector=number=0";
const BLOG: &str = "CREATE TABLE authors (id int PRIMARY KEY, name text, city text); \
    CREATE TABLE articles (id int PRIMARY KEY, author_id int, status text); \
    INSERT INTO authors VALUES (1, 'Ann', 'Bath'); \
    INSERT INTO articles VALUES (1, 1, 'published'), (2, 1, 'draft'), (3, 1, 'a;b')";

/// A table with nested user-defined types, whose enum has this label.
fn orders(label: &str) -> String {
    format!(
        "CREATE TYPE state AS ENUM ('{label}'); CREATE DOMAIN known AS state; CREATE TYPE step AS (state known, n int); \
         CREATE TABLE orders (id int PRIMARY KEY, state state, steps step[], \
           is_open bool GENERATED ALWAYS AS (state = '{label}') STORED); \
         CREATE INDEX pending ON orders (id) WHERE state = '{label}'; \
         INSERT INTO orders VALUES (1, '{label}', ARRAY[('{label}', 1)::step])"
    )
}

impl Pipeline<'_> {
    async fn patch(&self, option: &str) {
        self.kcctl(&["patch", "pipeline", &self.name, "--wait", option])
            .await;
    }

    async fn assert_patch_fails(&self, option: &str, reason: &str) {
        let refusal = fails(&self.cluster, &["patch", "pipeline", &self.name, option]).await;
        assert!(refusal.contains(reason), "{refusal}");
    }

    async fn verify(&self) {
        self.kcctl(&["verify", &self.name]).await;
    }
}

fn search_url(services: &Services, prefix: &str) -> String {
    format!(
        "{}/{prefix}-",
        services.opensearch_url().replace("http", "opensearch")
    )
}

/// The document with the ID 1, or null.
async fn first_document(services: &Services, index: &str) -> Value {
    let response = towpath_testkit::http::get(format!("{}/{index}/_doc/1", services.opensearch_url())).await;
    let found: Value = serde_json::from_str(&response.unwrap().text().await.unwrap()).unwrap();
    found["_source"].clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn patched_condition_is_in_the_copy_when_the_wait_ends() {
    let services = Services::require(&[Service::Kafka, Service::Postgres])
        .await
        .unwrap();
    let pipeline = Pipeline::start(&services, BLOG, &[ONE_WORKER]).await;
    pipeline
        .assert_patch_fails("--where=articles: typo = 1", "typo")
        .await;
    for (option, ids) in [
        ("--where=articles: status = 'published'", "1\n"),
        ("--where=public.articles: status IN ('draft', 'a;b')", "2\n3\n"),
        ("--remove-where=articles", "1\n2\n3\n"),
    ] {
        pipeline.patch(option).await;
        assert_eq!(pipeline.copy.sql("SELECT id FROM articles ORDER BY 1").await, ids);
        pipeline.verify().await;
    }

    for (option, row) in [
        ("--exclude-columns=authors.city", "1|Ann\n"),
        ("--mask=authors.name=truncate:1", "1|A\n"),
        ("--remove-mask=authors.name", "1|Ann\n"),
        ("--remove-exclude-columns=authors.city", "1|Ann|Bath\n"),
    ] {
        pipeline.patch(option).await;
        assert_eq!(pipeline.copy.sql("SELECT * FROM authors").await, row, "{option}");
    }
    pipeline.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn swapped_table_keeps_the_condition_and_the_views_of_its_name() {
    let services = Services::require(&[Service::Kafka, Service::Postgres])
        .await
        .unwrap();
    let tables = format!(
        "{BLOG}; CREATE TABLE articles_new (LIKE articles INCLUDING ALL); ALTER TABLE articles_new ALTER status SET STORAGE EXTERNAL; \
         INSERT INTO articles_new VALUES (4, 1, 'published'), (5, 2, repeat('x', 9000))"
    );
    let pipeline = Pipeline::start(
        &services,
        &tables,
        &[ONE_WORKER, "--where=articles: author_id < 2"],
    )
    .await;
    pipeline
        .copy
        .run("CREATE VIEW shown AS SELECT * FROM articles")
        .await;

    for (sql, expected) in [
        (
            "ALTER TABLE articles RENAME TO articles_old; ALTER TABLE articles_new RENAME TO articles",
            "4 9\n",
        ),
        (
            "DROP TABLE articles_old; UPDATE articles SET author_id = 3 - author_id",
            "5 9000\n",
        ),
    ] {
        pipeline.source.run(sql).await;
        let rows = || pipeline.copy.sql("SELECT id || ' ' || length(status) FROM shown");
        wait_until_eq(sql, TIMEOUT, expected.to_owned(), rows)
            .await
            .unwrap();
    }
    pipeline.verify().await;
    pipeline.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn patched_embed_rebuilds_the_documents_and_moves_with_their_schema() {
    let servers = [Service::Kafka, Service::Postgres, Service::OpenSearch];
    let services = Services::require(&servers).await.unwrap();
    let pipeline = Pipeline::prepare(&services, Vec::new(), BLOG).await;
    let name = &pipeline.name;
    let (code, _, stderr) = pipeline
        .replicate(&[ONE_WORKER, "--to", &search_url(&services, name)])
        .await;
    assert_eq!(code, Some(0), "{stderr}");
    let embed = |column| format!("--embed=articles.author: authors({column}) ON author_id=id");
    pipeline.assert_patch_fails(&embed("typo"), "typo").await;
    for (option, index, author) in [
        (embed("name").as_str(), "articles", json!({"name": "Ann"})),
        (embed("city").as_str(), "articles", json!({"city": "Bath"})),
        (
            "--target-schema=public=blog",
            "blog.articles",
            json!({"city": "Bath"}),
        ),
        ("--remove-embed=articles.author", "blog.articles", Value::Null),
    ] {
        pipeline.patch(option).await;
        let document = first_document(&services, &format!("{name}-{index}")).await;
        assert!(
            document["id"] == 1 && document["author"] == author,
            "{option}: {document}"
        );
        pipeline.verify().await;
        if !author.is_null() {
            pipeline
                .assert_patch_fails("--remove-tables=authors", "authors")
                .await;
        }
    }
    pipeline.kcctl(&["delete", "pipeline", name, "--yes"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn new_search_exposes_only_what_its_rules_name() {
    let servers = [Service::Kafka, Service::Postgres, Service::OpenSearch];
    let services = Services::require(&servers).await.unwrap();
    let tables = format!("{BLOG}; CREATE TABLE resets (id int PRIMARY KEY); INSERT INTO resets VALUES (1)");
    let pipeline = Pipeline::prepare(&services, Vec::new(), &tables).await;
    let name = &pipeline.name;
    let embed = "--embed=articles.author: authors(name) ON author_id=id";
    let (code, _, stderr) = pipeline
        .replicate(&[
            ONE_WORKER,
            "--tables=*",
            embed,
            "--to",
            &search_url(&services, name),
        ])
        .await;
    assert_eq!(code, Some(0), "{stderr}");

    let first = async |table: &str| first_document(&services, &format!("{name}-{table}")).await;
    assert_eq!(first("articles").await["author"], json!({"name": "Ann"}));
    assert_eq!(
        [first("authors").await, first("resets").await],
        [Value::Null, Value::Null]
    );
    pipeline.verify().await;
    pipeline.kcctl(&["resync", name, "--wait"]).await;

    pipeline.patch("--remove-embed=articles.author").await;
    assert_eq!(first("articles").await["status"], "published");
    assert_eq!(first("authors").await, Value::Null);
    pipeline.kcctl(&["delete", "pipeline", name, "--yes"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn databases_with_the_same_table_and_type_names_share_a_target() {
    let services = Services::require(&[Service::Kafka, Service::Postgres])
        .await
        .unwrap();
    let pipeline = Pipeline::start(&services, &orders("paid"), &[ONE_WORKER]).await;
    let other = Postgres::create(&services, "west").await;
    other.run(&orders("sent")).await;
    let command = format!(
        "replicate {} --ordered --wait --from {} --to {}",
        other.name,
        other.url(),
        pipeline.copy.url()
    );
    let mut command = Vec::from_iter(command.split(' '));
    let refusal = fails(&pipeline.cluster, &command).await;
    assert!(refusal.contains("--target-schema"), "{refusal}");
    command.push("--target-schema=public=west");
    pipeline.kcctl(&command).await;
    pipeline
        .assert_patch_fails("--target-schema=public=west", "already exists")
        .await;

    let states = async |schema: &str| {
        let query = format!("SELECT state || ' ' || pg_typeof(state) FROM {schema}.orders");
        pipeline.copy.sql(&query).await
    };
    for schema in ["east", "north"] {
        pipeline.patch(&format!("--target-schema=public={schema}")).await;
        assert_eq!(states(schema).await, format!("paid {schema}.state\n"));
        pipeline.verify().await;
        let indexes = format!("SELECT count(*) FROM pg_indexes WHERE schemaname = '{schema}'");
        assert_eq!(pipeline.copy.sql(&indexes).await, "2\n");
    }
    pipeline.patch("--remove-target-schema=public").await;
    pipeline.assert_equal().await;
    pipeline
        .await_rows("SELECT count(*) FROM pg_index WHERE indrelid = 'orders'::regclass")
        .await;

    other.run("ALTER TYPE state ADD VALUE 'lost'").await;
    other.run("UPDATE orders SET state = 'lost'").await;
    wait_until_eq("the new label", TIMEOUT, "lost west.state\n".to_owned(), || {
        states("west")
    })
    .await
    .unwrap();
    pipeline.kcctl(&["verify", &other.name]).await;
    pipeline
        .kcctl(&["delete", "pipeline", &other.name, "--yes"])
        .await;
    pipeline.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn target_schema_is_a_prefix_in_mysql() {
    let servers = [Service::Kafka, Service::Postgres, Service::MariaDb];
    let services = Services::require(&servers).await.unwrap();
    let pipeline = Pipeline::prepare(&services, Vec::new(), &orders("paid")).await;
    let database = &pipeline.copy.name;
    let sql = async |sql: String| {
        services
            .tool(Service::MariaDb, &["-N", "-e", &sql])
            .await
            .unwrap()
    };
    sql(format!("CREATE DATABASE {database}")).await;
    let server = services.mariadb();
    let to = format!(
        "mariadb://{}:{}@{}:{}/{database}",
        server.user, server.password, server.host, server.port
    );
    let (code, _, stderr) = pipeline
        .replicate(&[ONE_WORKER, "--to", &to, "--target-schema=public=east"])
        .await;
    assert_eq!(code, Some(0), "{stderr}");
    let tables = || sql(format!("SHOW TABLES FROM {database} LIKE '%orders'"));
    assert_eq!(tables().await, "east_orders\n");
    pipeline.patch("--target-schema=public=west").await;
    assert_eq!(tables().await, "west_orders\n");
    pipeline.verify().await;
    pipeline
        .kcctl(&["delete", "pipeline", &pipeline.name, "--yes"])
        .await;
}
