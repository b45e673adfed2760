//! Runs the commands of the README's "Copy a database" on `towpath dev`.

use towpath_testkit::{Process, Service, Services, binary, repository_root};

use super::dev::RESOURCES;
use super::{CONTENTS, Postgres, TIMEOUT};
use crate::programs::program;

const TABLES: &str = "CREATE TABLE customers (id int PRIMARY KEY, name text); \
    CREATE TABLE orders (id int PRIMARY KEY, customer int REFERENCES customers, total numeric(10,2)); \
    INSERT INTO customers SELECT n, 'Customer ' || n FROM generate_series(1, 100) n; \
    INSERT INTO orders SELECT n, n % 100 + 1, n / 4.0 FROM generate_series(1, 5000) n";

/// The words of a line of output, without those that have a count, an address or a hash.
fn fixed_words(line: &str) -> Vec<&str> {
    let varies = |word: &str| word.contains(char::is_numeric) || word.starts_with("towpath_");
    line.split_whitespace().filter(|word| !varies(word)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn readme_commands_copy_verify_and_remove_a_pipeline() {
    let services = Services::require(&[Service::Postgres]).await.unwrap();
    let folder = tempfile::tempdir().unwrap();
    let mut command = program("towpath");
    command.args(["dev", "--rest-port=0", "--grpc-port=0"]);
    let mut dev = Process::spawn(command, folder.path().join("dev.log")).unwrap();
    let source = Postgres::create(&services, "readme").await;
    let copy = Postgres::create(&services, "readme_copy").await;
    source.run(TABLES).await;
    let line = dev.wait_for_line("REST     http", TIMEOUT).await.unwrap();

    let readme = std::fs::read_to_string(repository_root().join("README.md")).unwrap();
    let (_, section) = readme.split_once("## Copy a database\n").unwrap();
    let block = section.split("```").nth(1).unwrap().lines().skip(1);
    let commands = Vec::from_iter(block.clone().filter_map(|line| line.strip_prefix("$ ")));
    let script = commands
        .join("\n")
        .replace("$PG/shop", &source.url())
        .replace("$PG/reports", &copy.url());
    assert!(
        script.contains(&source.url()) && script.contains(&copy.url()),
        "{script}"
    );
    let mut shell = tokio::process::Command::new("sh");
    shell
        .arg("-ec")
        .arg(format!(
            "kcctl() {{ \"$KCCTL\" --cluster \"$URL\" \"$@\" 2>&1; }}\n{script}"
        ))
        .env("KCCTL", binary("kcctl").unwrap())
        .env("URL", line.split_whitespace().last().unwrap())
        .env("HOME", folder.path())
        .kill_on_drop(true);
    let output = tokio::time::timeout(TIMEOUT, shell.output())
        .await
        .unwrap()
        .unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{output:?}");

    for shown in block.filter(|line| !line.starts_with(['$', '…'])) {
        let is_printed = printed
            .lines()
            .any(|line| fixed_words(line) == fixed_words(shown));
        assert!(
            is_printed,
            "the README shows `{shown}`, but the output is:\n{printed}"
        );
    }
    assert!(printed.contains("Equal: 5100 row(s)"), "{printed}");
    // `towpath dev` still runs, so its own cleanup has not dropped them.
    assert_eq!(source.sql(RESOURCES).await.trim(), "");
    assert_eq!(copy.sql(CONTENTS).await, source.sql(CONTENTS).await);
}
