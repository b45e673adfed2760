//! Options that are added later remove what they hide, and options that are forgotten expose nothing.

use towpath_testkit::{Service, Services, wait_until};

use super::{Postgres, TIMEOUT, User, await_line};

const BLOG: &str = "CREATE TABLE authors (id int PRIMARY KEY, name text, email text, password_hash text); \
    CREATE TABLE articles (id int PRIMARY KEY, author_id int, status varchar(20), title text); \
    CREATE TABLE resets (id int PRIMARY KEY, code text); \
    INSERT INTO authors VALUES (1, 'Ann', 'private-address', 'private-hash'); \
    INSERT INTO articles VALUES (1, 1, 'published', 'Locks'), (2, 1, 'draft', 'hidden-draft'); \
    INSERT INTO resets VALUES (1, 'hidden-code')";
const PUBLISHED: &str = "--where articles:status='published'";
/// The helper divides the options at spaces, so this rule has a tab.
const AUTHOR: &str = "--embed articles.author:authors(name,email)ON\tauthor_id=id";

/// A target of each kind, for one pipeline.
struct Targets<'a> {
    services: &'a Services,
    postgres: Postgres<'a>,
}

impl<'a> Targets<'a> {
    async fn create(services: &'a Services, label: &str) -> Self {
        // The ClickHouse user may write only to databases with this prefix.
        let postgres = Postgres::create(services, &format!("limited_{label}")).await;
        let create = format!("CREATE DATABASE {}", postgres.name);
        services.tool(Service::MySql, &["-e", &create]).await.unwrap();
        services.tool(Service::ClickHouse, &[&create]).await.unwrap();
        Self { services, postgres }
    }

    fn options(&self) -> String {
        let name = &self.postgres.name;
        let clickhouse = self
            .services
            .clickhouse_url()
            .replace("http://", "clickhouse://limited:secret@");
        format!(
            "--to {} --to {} --to {clickhouse}/{name} --to {}",
            self.postgres.url(),
            mysql_url(self.services, name),
            search_url(self.services, name)
        )
    }

    /// What each target stores of the authors, including ClickHouse's older row versions and all search indexes.
    async fn contents(&self) -> [String; 4] {
        let name = &self.postgres.name;
        let query = format!("SELECT * FROM {name}.authors");
        let mysql = self.services.tool(Service::MySql, &["-e", &query]).await;
        let query = format!("SELECT * FROM merge(REGEXP('^{name}_towpath_'), 'authors')");
        let clickhouse = self.services.tool(Service::ClickHouse, &[&query]).await;
        [
            self.postgres.sql("SELECT * FROM authors").await,
            mysql.unwrap_or_else(|error| error.to_string()),
            clickhouse.unwrap_or_else(|error| error.to_string()),
            documents(self.services, name).await,
        ]
    }

    async fn await_all(&self, is_expected: impl Fn(&str) -> bool) {
        let check = || async {
            let contents = self.contents().await;
            let is_reached = contents
                .iter()
                .all(|text| text.contains("Ann") && is_expected(text));
            is_reached.then_some(()).ok_or_else(|| format!("{contents:#?}"))
        };
        wait_until("the authors in every target", TIMEOUT, check)
            .await
            .unwrap();
    }
}

fn mysql_url(services: &Services, database: &str) -> String {
    let server = services.mysql();
    format!(
        "mysql://{}:{}@{}:{}/{database}",
        server.user, server.password, server.host, server.port
    )
}

fn search_url(services: &Services, prefix: &str) -> String {
    format!(
        "{}/{prefix}-",
        services.opensearch_url().replace("http", "opensearch")
    )
}

/// The documents of all indexes with this prefix, including hidden ones.
async fn documents(services: &Services, prefix: &str) -> String {
    let server = services.opensearch_url();
    let url = format!("{server}/{prefix}-*/_search?size=100&expand_wildcards=all");
    towpath_testkit::http::get(url)
        .await
        .unwrap()
        .text()
        .await
        .unwrap()
}

async fn hide_columns_later(services: &Services, from: &str) {
    let targets = Targets::create(services, from.split_once(':').unwrap().0).await;
    let user = User::new();
    let command = format!(
        "--from {from} {} {AUTHOR} --sink-config copy.searchable.tables=authors",
        targets.options()
    );

    let output = user.run(&command, 1, "named like secrets").await;
    let [exclusion, permission] = ["--exclude-columns", "--mask"].map(|option| {
        let advice = output.split('`').find(|text| text.starts_with(option));
        advice.unwrap_or_else(|| panic!("{output}")).replace('\'', "")
    });

    let mut process = user.start(&format!("{command} {permission}"));
    await_line(&mut process, "Following changes").await;
    targets.await_all(|text| text.contains("private-address")).await;
    assert!(process.terminate(TIMEOUT).await.unwrap().success());

    for (option, reason) in [
        ("--mask authors.emial", "matches no column"),
        ("--mask authors.id=truncate:1", "truncated"),
        ("--exclude-columns authors.email", "no copied column \"email\""),
    ] {
        user.run(&format!("{command} {option}"), 1, reason).await;
    }

    let mut process = user.start(&format!("{command} {exclusion} --mask authors.email"));
    targets
        .await_all(|text| text.contains("********") && !text.contains("private-"))
        .await;
    assert!(process.terminate(TIMEOUT).await.unwrap().success());

    user.run(&format!("{command} --once"), 0, "--remove-mask authors.email")
        .await;
    let contents = targets.contents().await;
    assert!(!contents.concat().contains("private-"), "{contents:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn later_column_rules_remove_the_values_from_every_target() {
    let servers = [
        Service::Postgres,
        Service::MySql,
        Service::ClickHouse,
        Service::OpenSearch,
    ];
    let services = Services::require(&servers).await.unwrap();
    let source = Postgres::create(&services, "exposure").await;
    source.run(BLOG).await;
    let sql = format!("CREATE DATABASE {0}; USE {0}; {BLOG}", source.name);
    services.tool(Service::MySql, &["-e", &sql]).await.unwrap();

    for from in [source.url(), mysql_url(&services, &source.name)] {
        Box::pin(hide_columns_later(&services, &from)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn search_gets_only_what_its_rules_name_even_if_they_are_forgotten() {
    let services = Services::require(&[Service::Postgres, Service::OpenSearch])
        .await
        .unwrap();
    let source = Postgres::create(&services, "forgotten").await;
    source
        .run(&format!("{BLOG}; ALTER TABLE articles REPLICA IDENTITY FULL"))
        .await;
    let user = User::new();
    let ends = format!(
        "--from {} --to {}",
        source.url(),
        search_url(&services, &source.name)
    );
    let await_documents = async |present: &str, absent: &str| {
        let check = || async {
            let text = documents(&services, &source.name).await;
            (text.contains(present) && !text.contains(absent))
                .then_some(())
                .ok_or(text)
        };
        wait_until("the documents", TIMEOUT, check).await.unwrap();
    };

    for option in ["--tables articles,autors", "--exclude-tables autors"] {
        user.run(
            &format!("{ends} {option} --once"),
            1,
            "no table matches public.autors",
        )
        .await;
    }

    // Each run writes a title, so that its documents are known to be current.
    for (options, title, absent) in [
        (format!("{PUBLISHED} {AUTHOR}"), "Weirs", "hidden-"),
        ("--log warn".to_owned(), "Barges", "hidden-"),
        ("--remove-where articles".to_owned(), "Bridges", "hidden-code"),
    ] {
        source
            .run(&format!("UPDATE articles SET title = '{title}' WHERE id = 1"))
            .await;
        let mut process = user.start(&format!("{ends} {options}"));
        await_line(&mut process, "Following changes").await;
        await_documents(title, absent).await;
        assert!(process.terminate(TIMEOUT).await.unwrap().success());
    }

    let mut process = user.start(&format!("{ends} --remove-where articles --tables a*,resets"));
    await_line(&mut process, "added public.resets").await;
    await_documents("hidden-draft", "no such text").await;
    await_documents("hidden-code", "no such text").await;
    assert!(process.terminate(TIMEOUT).await.unwrap().success());

    let removal = format!("{ends} --exclude-tables resets --once");
    user.run(&removal, 0, "omitted public.resets").await;
    let url = format!("{}/{}-*/_search?size=100", services.opensearch_url(), source.name);
    let found = towpath_testkit::http::get(url)
        .await
        .unwrap()
        .text()
        .await
        .unwrap();
    assert!(
        found.contains("Bridges") && !found.contains("hidden-code"),
        "{found}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn column_that_is_renamed_before_the_first_offset_is_not_copied() {
    let services = Services::require(&[Service::Postgres]).await.unwrap();
    let source = Postgres::create(&services, "early_rename").await;
    let target = Postgres::create(&services, "early_rename_copy").await;
    source.run(BLOG).await;
    let user = User::new();
    let command = format!(
        "--from {} --to {} --mask authors.email --mask authors.password_hash",
        source.url(),
        target.url()
    );

    let mut process = user.start(&command);
    await_line(&mut process, "Starting the copy").await;
    process.kill().unwrap();
    source
        .run("ALTER TABLE authors RENAME COLUMN email TO contact")
        .await;

    let mut process = user.start(&command);
    await_line(&mut process, "under a name that no rule hides").await;
    assert!(!target.sql("SELECT * FROM authors").await.contains("private-"));
    assert!(process.terminate(TIMEOUT).await.unwrap().success());
}
