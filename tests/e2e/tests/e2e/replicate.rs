//! `kcctl replicate` on real servers.

mod advice;
mod changes;
mod existing_topics;
mod ordered;
mod passwords;
mod rds_iam;
mod status;

use std::time::Duration;

use serde_json::json;
use towpath_testkit::{Service, Services, wait_until_eq};

use crate::cluster::Cluster;
use crate::news_database::{Index, News};
use crate::sequence_load::unique_name;

const TIMEOUT: Duration = Duration::from_secs(120);
/// No periodic commit happens during a test, so `--wait` cannot rely on one.
const NO_COMMITS: &str = "offset.flush.interval.ms=3600000\n";
const TABLES: &str = r#"
    CREATE TABLE articles (id int PRIMARY KEY, title text DEFAULT 'none', price numeric(10,2), published date);
    INSERT INTO articles SELECT n, nullif('Article ' || n, 'Article 7'), n / 4.0, date '2024-05-06' + n
        FROM generate_series(1, 3000) n;
    CREATE TABLE "Größe (a.b)" (id int PRIMARY KEY, body text);
    INSERT INTO "Größe (a.b)" VALUES (1, repeat('x', 2000000));
    CREATE TABLE empty (id int PRIMARY KEY);
    CREATE TABLE log (line text)"#;

/// A new PostgreSQL database.
pub(crate) struct Postgres<'a> {
    services: &'a Services,
    name: String,
}

impl<'a> Postgres<'a> {
    pub(crate) async fn create(services: &'a Services, name: &str) -> Self {
        let name = unique_name(name).replace('-', "_");
        let create = format!("CREATE DATABASE {name}");
        services.tool(Service::Postgres, &["-c", &create]).await.unwrap();
        Self { services, name }
    }

    pub(crate) fn url(&self) -> String {
        let server = self.services.postgres();
        let (user, password) = (server.user, server.password);
        format!(
            "postgresql://{user}:{password}@{}:{}/{}",
            server.host, server.port, self.name
        )
    }

    /// Returns the result of the statements, or the error message.
    pub(crate) async fn sql(&self, sql: &str) -> String {
        let arguments = ["-d", &self.name, "-qAt", "-c", sql];
        let result = self.services.tool(Service::Postgres, &arguments).await;
        result.unwrap_or_else(|error| format!("{}: {error}", self.name))
    }

    pub(crate) async fn digest(&self, tables: &[&str]) -> String {
        let digest = |table| format!("(SELECT md5(string_agg(t::text, '' ORDER BY id)) FROM \"{table}\" t)");
        let digests: Vec<_> = tables.iter().map(digest).collect();
        self.sql(&format!("SELECT {}", digests.join(", "))).await
    }
}

/// Returns the standard output and standard error of a successful run.
pub(crate) async fn succeeds(cluster: &Cluster, arguments: &[&str]) -> (String, String) {
    let result = tokio::time::timeout(TIMEOUT, cluster.kcctl(arguments)).await;
    let (code, stdout, stderr) = result.expect("kcctl ends in time");
    assert_eq!(code, Some(0), "{stdout}{stderr}");
    (stdout, stderr)
}

#[tokio::test(flavor = "multi_thread")]
async fn replicate_copies_a_postgres_database_and_can_start_over() {
    let services = Services::require(&[Service::Kafka, Service::Postgres])
        .await
        .unwrap();
    let cluster = Cluster::start_with_lines(services.kafka_bootstrap(), NO_COMMITS.to_owned()).await;
    let source = Postgres::create(&services, "original").await;
    let copy = Postgres::create(&services, "copy").await;
    assert_eq!(source.sql(TABLES).await, "");
    let (name, from, to) = (unique_name("Shop"), source.url(), copy.url());
    let all = [
        "replicate",
        &name,
        "--from",
        &from,
        "--to",
        &to,
        "--topic-per-table",
        "--wait",
    ];

    let (code, _, stderr) = cluster.kcctl(&all).await;
    assert!(code == Some(1) && stderr.contains("public.log"), "{stderr}");
    assert!(stderr.contains("hint: `--ordered`"), "{stderr}");
    assert_eq!(cluster.rest.get("/connectors").await, json!([]));

    let other = unique_name("nothing");
    let only_empty = [
        "replicate",
        &other,
        "--from",
        &from,
        "--to",
        &to,
        "--tables",
        "empty",
        "--topic-per-table",
        "--wait",
    ];
    succeeds(&cluster, &only_empty).await;

    let command = [&all[..], &["--exclude-tables", "log"]].concat();
    let (stdout, _) = succeeds(&cluster, &command).await;
    assert!(stdout.contains("Table public.empty is empty"), "{stdout}");
    let mut tables = vec!["articles", "Größe (a.b)"];
    assert_eq!(copy.digest(&tables).await, source.digest(&tables).await);
    let without_format = Vec::from_iter(
        command
            .iter()
            .copied()
            .filter(|word| *word != "--topic-per-table"),
    );
    let (stdout, _) = succeeds(&cluster, &without_format).await;
    assert!(stdout.contains("is unchanged"), "{stdout}");

    let changes = "UPDATE articles SET title = 'Corrected' WHERE id = 1; DELETE FROM articles WHERE id = 2; \
        CREATE TABLE later (id int PRIMARY KEY); INSERT INTO later VALUES (1)";
    assert_eq!(source.sql(changes).await, "");
    tables.push("later");
    let expected = source.digest(&tables).await;
    wait_until_eq("the copy", TIMEOUT, expected.clone(), || copy.digest(&tables))
        .await
        .unwrap();

    Box::pin(status::follow_resync(&cluster, &name, [&source, &copy])).await;
    // The offsets of both connectors outlive them, and must not make a new pipeline skip rows.
    let [source_name, sink_name] = ["source", "sink"].map(|side| format!("{name}-{side}"));
    stop_and_expect_slot_notice(&cluster, &name).await;
    succeeds(&cluster, &["delete", "connector", &source_name, &sink_name]).await;
    let (code, _, stderr) = cluster.kcctl(&command).await;
    assert!(code == Some(1) && stderr.contains("empty or drop"), "{stderr}");
    assert_eq!(copy.digest(&tables).await, expected);
    assert_eq!(copy.sql(r#"TRUNCATE articles, later, "Größe (a.b)""#).await, "");
    let (code, _, stderr) = cluster.kcctl(&command).await;
    assert_eq!(code, Some(1), "{stderr}");
    let mut quoted = stderr.split('`');
    let drop_slot = quoted.find(|text| text.starts_with("SELECT pg_drop_replication_slot"));
    assert_eq!(source.sql(drop_slot.expect(&stderr)).await.trim(), "");
    let (code, _, stderr) = cluster.kcctl(&command).await;
    assert!(
        code == Some(1) && stderr.contains("already have records"),
        "{stderr}"
    );
    for table in ["articles", "empty", "Gr__e__a.b__f7b5f5e5cc1b6fbb", "later"] {
        let topic = format!("{name}.public.{table}");
        services.topics().delete(&topic).await.unwrap();
        let end = || async { services.topics().end_offset(&topic).await.ok() };
        wait_until_eq("the deleted topic's end", TIMEOUT, Some(0), end)
            .await
            .unwrap();
    }
    let (_, stderr) = succeeds(&cluster, &command).await;
    assert!(stderr.contains("removed the offset"), "{stderr}");
    assert_eq!(copy.digest(&tables).await, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn replicate_copies_a_mariadb_table_to_a_search_index_without_client_overrides() {
    let servers = [Service::Kafka, Service::MariaDb, Service::OpenSearch];
    let services = Services::require(&servers).await.unwrap();
    let lines = format!("{NO_COMMITS}connector.client.config.override.policy=None\n");
    let cluster = Cluster::start_with_lines(services.kafka_bootstrap(), lines).await;
    let name = unique_name("news");
    let news = News::create(&services, &name.replace('-', "_"), 3000).await;
    let server = services.mariadb();
    let (login, database) = (format!("{}:{}", server.user, server.password), &news.database);
    let from = format!("mysql://{login}@{}:{}/{database}", server.host, server.port);
    let to = format!(
        "{}/{name}-",
        services.opensearch_url().replace("http", "opensearch")
    );
    let omitted = format!("column.exclude.list={database}.articles.internal_id");

    let command = [
        "replicate",
        &name,
        "--from",
        &from,
        "--to",
        &to,
        "--source-config",
        &omitted,
        "--topic-per-table",
        "--wait",
    ];
    let (_, stderr) = succeeds(&cluster, &command).await;
    assert!(
        stderr.contains("do not allow `producer.override.compression.type`"),
        "{stderr}"
    );
    let config = cluster
        .rest
        .get(&format!("/connectors/{name}-source/config"))
        .await;
    assert_eq!(
        config["connector.class"],
        "io.debezium.connector.mariadb.MariaDbConnector"
    );
    let index = Index::new(&services, &format!("{name}-articles"));
    assert_eq!(index.count().await, 3000);

    let changes = format!(
        "UPDATE {database}.articles SET title = 'Corrected', published = '2001-02-03 04:05:06' WHERE id = 1; \
         DELETE FROM {database}.articles WHERE id = 2"
    );
    news.sql(&services, &changes).await;
    wait_until_eq("the documents", TIMEOUT, 2999, || index.count())
        .await
        .unwrap();
    let range = json!({"query": {"range": {"published": {"gte": "2001-02-03", "lt": "2001-02-04"}}}});
    let found = index.search(&range).await;
    let document = &found["hits"]["hits"][0];
    assert_eq!(document["_id"], "1", "{found}");
    assert_eq!(document["_source"]["title"], "Corrected");
    assert!(document["_source"].get("internal_id").is_none(), "{document}");
    damage_and_repair(&cluster, &name, &index).await;
    status::resync_index(&cluster, &name, &index).await;
}

async fn stop_and_expect_slot_notice(cluster: &Cluster, name: &str) {
    let [source, sink] = ["source", "sink"].map(|side| format!("{name}-{side}"));
    succeeds(cluster, &["stop", "connector", &source, &sink]).await;
    let (_, described, _) = cluster.kcctl(&["describe", "pipeline", name]).await;
    assert!(described.contains("retains all new WAL"), "{described}");
}

async fn damage_and_repair(cluster: &Cluster, name: &str, index: &Index) {
    let edit = [
        json!({"update": {"_id": "3"}}),
        json!({"doc": {"title": "Wrong"}}),
    ];
    index.bulk(&edit).await;
    let (source, sink) = (format!("{name}-source"), format!("{name}-sink"));
    let (code, stdout, stderr) = cluster.kcctl(&["verify", &source, "--sink", &sink]).await;
    assert_eq!(code, Some(1), "{stdout}{stderr}");
    assert!(stdout.contains("id=3   changed      sink    title"), "{stdout}");

    let (stdout, _) = succeeds(cluster, &["verify", &source, "--sink", &sink, "--repair"]).await;
    let conclusion = "Equal: 2999 row(s) were compared, and 1 key(s) were repaired";
    assert!(stdout.contains(conclusion), "{stdout}");
    assert_eq!(index.count().await, 2999);
    let found = index.search(&json!({"query": {"ids": {"values": ["3"]}}})).await;
    let title = &found["hits"]["hits"][0]["_source"]["title"];
    assert_eq!(title, "Article \"3\" it's 😀");
}
