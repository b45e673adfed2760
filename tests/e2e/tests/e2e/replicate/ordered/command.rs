//! `towpath replicate`, without Kafka.

mod exposure;
mod monitoring;
mod round_trips;
mod unattended;

use std::ffi::OsString;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use towpath_testkit::{Process, Service, Services, wait_until_eq};

use super::dev::RESOURCES;
use super::{CONTENTS, Postgres, TIMEOUT};
use crate::news_database::Index;
use crate::programs::program;
use crate::replicate::advice::{advised, await_equal, create_tables};
use crate::sequence_load::unique_name;

/// A user's home directory and pipeline.
struct User {
    home: tempfile::TempDir,
    name: String,
}

impl User {
    fn new() -> Self {
        Self {
            home: tempfile::tempdir().unwrap(),
            name: unique_name("shop"),
        }
    }

    fn data_dir(&self) -> PathBuf {
        self.home.path().join(".local/state/towpath").join(&self.name)
    }

    fn files(&self, folder: &str) -> Vec<OsString> {
        let entries = self.data_dir().join(folder).read_dir().unwrap();
        let mut names = Vec::from_iter(entries.map(|entry| entry.unwrap().file_name()));
        names.sort();
        names
    }

    fn start(&self, options: &str) -> Process {
        self.spawn(Some(&self.name), options, "output")
    }

    fn spawn(&self, name: Option<&str>, options: &str, log: &str) -> Process {
        let mut command = program("towpath");
        command
            .arg("replicate")
            .args(name)
            .args(options.split(' '))
            .env("HOME", self.home.path())
            .env("KCCTL_CONTEXT", "missing")
            .env("PGSSLMODE", "prefer")
            .env_remove("PGPASSWORD")
            .env_remove("XDG_STATE_HOME");
        Process::spawn(command, self.home.path().join(log)).unwrap()
    }

    /// Checks the exit code and a part of the output, and returns the output.
    async fn run(&self, options: &str, code: i32, expected: &str) -> String {
        let mut process = self.start(options);
        let status = process.wait(TIMEOUT).await.unwrap();
        let output = process.output().unwrap();
        assert!(
            status.code() == Some(code) && output.contains(expected),
            "{status}: {output}"
        );
        output
    }
}

async fn await_line(process: &mut Process, text: &str) {
    process.wait_for_line(text, TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn command_continues_after_a_kill_changes_its_tables_and_is_removed() {
    let services = Services::require(&[Service::Postgres]).await.unwrap();
    let source = Postgres::create(&services, "command").await;
    let copy = Postgres::create(&services, "command_copy").await;
    create_tables(&source, &["orders", "notes"]).await;
    let user = User::new();
    let all = format!("--from {} --to {}", source.url(), copy.url());
    let orders = format!("{all} --exclude-tables notes");

    let mut process = user.start(&orders);
    await_line(&mut process, "Following changes").await;
    assert_eq!(
        user.data_dir().metadata().unwrap().permissions().mode() & 0o777,
        0o700
    );
    user.run("--remove", 1, "another process").await;
    process.kill().unwrap();

    // A reload would undo the edit of the copy.
    copy.run("UPDATE orders SET v = 'edited' WHERE id = 1").await;
    source.run("UPDATE orders SET v = 'new' WHERE id = 2").await;
    let allow = format!("ALTER DATABASE {} ALLOW_CONNECTIONS", copy.name);
    source.run(&format!("{allow} false")).await;
    let mut process = user.start(&orders);
    await_line(&mut process, "not currently accepting connections").await;
    source.run(&format!("{allow} true")).await;
    let values = || copy.sql("SELECT v FROM orders ORDER BY id");
    wait_until_eq("the copy", TIMEOUT, "edited\nnew\n".to_owned(), values)
        .await
        .unwrap();
    assert!(process.terminate(TIMEOUT).await.unwrap().success());
    assert!(!process.output().unwrap().contains("Copied table"));

    user.run(&format!("{all} --keep-dropped"), 1, "repeat the earlier options")
        .await;
    let second = Postgres::create(&services, "command_second").await;
    user.run(
        &format!("{all} --to {} --remove-exclude-tables notes --once", second.url()),
        1,
        "Different: 1 key",
    )
    .await;
    // The edited copy is verified even if the command omits it.
    let once = format!("--from {} --to {} --once", source.url(), second.url());
    let output = user.run(&once, 1, "Different: 1 key").await;
    assert!(!output.contains("Copied table"), "{output}");
    await_equal(&second, &source, &["orders", "notes"]).await;
    await_equal(&copy, &source, &["notes"]).await;
    let resources = source.sql(RESOURCES).await;
    assert_eq!(
        resources.lines().filter(|name| output.contains(name)).count(),
        2,
        "{output}"
    );
    assert!(output.contains("--rest-port"), "{output}");

    for name in ["db.sql", "log/log.db.bak"] {
        std::fs::write(user.data_dir().join(name), "").unwrap();
    }
    let removal = advised(&output, "towpath replicate")[3..].join(" ");
    user.run(&removal, 0, "Removed replication slot").await;
    assert_eq!(source.sql(RESOURCES).await, "");
    assert_eq!(values().await, "edited\nnew\n");
    assert_eq!(user.files(""), ["db.sql", "log"]);
    assert_eq!(user.files("log"), ["log.db.bak"]);
    std::fs::write(user.data_dir().join("log/log.db"), "").unwrap();
    user.run(&all, 1, "it has other files").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_pipeline_does_not_run_with_its_old_options() {
    let services = Services::require(&[Service::Postgres]).await.unwrap();
    let source = Postgres::create(&services, "old_options").await;
    let copy = Postgres::create(&services, "old_options_copy").await;
    create_tables(&source, &["orders", "notes"]).await;
    let user = User::new();
    let all = format!("--from {} --to {}", source.url(), copy.url());
    let mut process = user.start(&all);
    await_line(&mut process, "Following changes").await;
    assert!(process.terminate(TIMEOUT).await.unwrap().success());

    source
        .run("TRUNCATE notes; DELETE FROM orders WHERE id = 1")
        .await;
    let misnamed = format!("--remove --data-dir {}", user.data_dir().display());
    let mut other = User::new();
    other.name += "-other";
    other.run(&misnamed, 1, "of another pipeline").await;
    let refused = format!("{all} --keep-dropped --log info");
    let output = user.run(&refused, 1, "repeat the earlier options").await;
    assert!(
        !output.contains("task started") && !output.contains("kcctl resume"),
        "{output}"
    );
    // The stored passwords apply.
    let all = all.replace(&format!(":{}@", services.postgres().password), "@");
    let mut process = user.start(&format!("{all} --exclude-tables notes"));
    await_equal(&copy, &source, &["orders"]).await;
    process.kill().unwrap();
    assert_eq!(copy.sql("SELECT count(*) FROM notes").await, "2\n");

    source.run("TRUNCATE orders").await;
    let output = user
        .run("--remove --log info", 0, "Removed replication slot")
        .await;
    assert!(!output.contains("task started"), "{output}");
    assert_eq!(copy.sql("SELECT count(*) FROM orders").await, "1\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn repeated_command_replaces_its_rules() {
    let services = Services::require(&[Service::Postgres]).await.unwrap();
    let source = Postgres::create(&services, "rules").await;
    let copy = Postgres::create(&services, "rules_copy").await;
    create_tables(&source, &["orders", "notes"]).await;
    let user = User::new();
    let ends = format!("--from {} --to {}", source.url(), copy.url());
    for (rules, table, ids) in [
        (
            "--tables orders --where orders:id=1 --target-schema public=a",
            "a.orders",
            "1\n",
        ),
        (
            "--tables * --remove-where orders --where notes:id=2 --target-schema public=b",
            "b.notes",
            "2\n",
        ),
        ("--tables orders --remove-where notes", "public.orders", "1\n2\n"),
    ] {
        let mut process = user.start(&format!("{ends} {rules}"));
        await_line(&mut process, "Following changes").await;
        let query = format!("SELECT id FROM {table} ORDER BY 1");
        wait_until_eq(rules, TIMEOUT, ids.to_owned(), || copy.sql(&query))
            .await
            .unwrap();
        assert!(process.terminate(TIMEOUT).await.unwrap().success());
    }
    user.run(
        &format!("{ends} --tables orders --where orders:id~1"),
        1,
        "`--where`",
    )
    .await;
    user.run(
        &format!("{ends} --tables orders --where orders:id=2 --once"),
        0,
        "Equal: 1 row",
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn repeated_command_changes_rules_only_with_every_target() {
    let services = Services::require(&[Service::Postgres]).await.unwrap();
    let source = Postgres::create(&services, "omitted").await;
    let first = Postgres::create(&services, "omitted_first").await;
    let second = Postgres::create(&services, "omitted_second").await;
    create_tables(&source, &["orders"]).await;
    source.run("ALTER TABLE orders REPLICA IDENTITY FULL").await;
    let user = User::new();
    let one = format!("--from {} --to {}", source.url(), first.url());
    let both = format!("{one} --to {} --target-schema public=a", second.url());
    let mut process = user.start(&format!("{both} --where orders:id=1"));
    await_line(&mut process, "Following changes").await;
    assert!(process.terminate(TIMEOUT).await.unwrap().success());

    for rules in [
        "--target-schema public=b --where orders:id=1",
        "--target-schema public=a --remove-where orders",
    ] {
        user.run(&format!("{one} {rules} --once"), 1, "give every target")
            .await;
    }
    user.run(
        &format!("{both} --remove-where orders --once"),
        0,
        "Changed the rules of `--where`",
    )
    .await;
    assert_eq!(second.sql("SELECT count(*) FROM a.orders").await, "2\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn once_leaves_only_the_copy_and_can_be_repeated() {
    let services = Services::require(&[Service::Postgres]).await.unwrap();
    let source = Postgres::create(&services, "once").await;
    let copy = Postgres::create(&services, "once_copy").await;
    create_tables(&source, &["orders"]).await;
    let user = User::new();
    let once = format!("--from {} --to {} --once", source.url(), copy.url());

    for expected in ["Equal: 2 row(s)", "Equal: 1 row(s)"] {
        user.run(&once, 0, expected).await;
        assert_eq!(copy.sql(CONTENTS).await, source.sql(CONTENTS).await);
        assert_eq!(source.sql(RESOURCES).await, "");
        assert!(!user.data_dir().exists());
        source.run("DELETE FROM orders WHERE id = 1").await;
    }
    user.run("--remove", 1, "nothing was removed").await;
    let output = user
        .run(&format!("{once} {}", source.url()), 2, "unexpected argument")
        .await;
    assert!(!output.contains(&services.postgres().password), "{output}");
}

#[tokio::test(flavor = "multi_thread")]
async fn command_copies_mysql_articles_into_a_search_index() {
    let services = Services::require(&[Service::MySql, Service::OpenSearch])
        .await
        .unwrap();
    let user = User::new();
    let database = user.name.replace('-', "_");
    let sql = async |sql: &str| services.tool(Service::MySql, &["-e", sql]).await.unwrap();
    sql(&format!(
        "CREATE DATABASE {database}; USE {database}; CREATE TABLE articles (id INT PRIMARY KEY, title TEXT); \
         INSERT INTO articles VALUES (1, 'Locks'), (2, 'Barges'), (3, 'Weirs')"
    ))
    .await;
    let server = services.mysql();
    let from = format!(
        "mysql://{}:{}@{}:{}/{database}",
        server.user, server.password, server.host, server.port
    );
    let search = services.opensearch_url().replace("http", "opensearch");
    let options = format!("--from {from} --to {search}/{database}-");

    let mut process = user.start(&options);
    await_line(&mut process, "Following changes").await;
    sql(&format!("DELETE FROM {database}.articles WHERE id = 2")).await;
    let index = Index::new(&services, &format!("{database}-articles"));
    wait_until_eq("the documents", TIMEOUT, 2, || index.count())
        .await
        .unwrap();
    assert!(process.terminate(TIMEOUT).await.unwrap().success());
    assert!(process.output().unwrap().contains("Nothing stays in the source"));

    user.run(&format!("{options} --once"), 0, "Equal: 2 row(s)").await;
    assert_eq!(index.count().await, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn removal_accepts_a_new_password_for_the_stored_login() {
    let services = Services::require(&[Service::Postgres]).await.unwrap();
    let source = Postgres::create(&services, "new_password").await;
    let copy = Postgres::create(&services, "new_password_copy").await;
    create_tables(&source, &["orders"]).await;
    let role = &source.name;
    let server = services.postgres();
    let from = |login: &str| {
        format!(
            "--from postgresql://{login}@{}:{}/{role}",
            server.host, server.port
        )
    };
    source
        .run_as(
            "postgres",
            &format!("CREATE ROLE {role} SUPERUSER LOGIN PASSWORD 'old'"),
        )
        .await;
    let user = User::new();
    let mut process = user.start(&format!("{} --to {}", from(&format!("{role}:old")), copy.url()));
    await_line(&mut process, "Following changes").await;
    assert!(process.terminate(TIMEOUT).await.unwrap().success());

    source
        .run_as("postgres", &format!("ALTER ROLE {role} PASSWORD 'n@w'"))
        .await;
    for (login, code, expected) in [
        ("other:n%40w", 1, "ignores `--from`"),
        (&format!("{role}:wrong"), 1, "using the stored password"),
        (&format!("{role}:n%40w"), 0, "Removed replication slot"),
    ] {
        user.run(&format!("--remove {}", from(login)), code, expected)
            .await;
    }
    assert_eq!(source.sql(RESOURCES).await, "");
}
