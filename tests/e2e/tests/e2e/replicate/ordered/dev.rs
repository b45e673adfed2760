//! An ordered copy on `towpath dev`, whose built-in broker keeps only 5 MB.

use towpath_testkit::{Process, Service, Services, wait_until_eq};

use super::{Postgres, TIMEOUT};
use crate::programs::program;

/// Inserts 12 MB in small rows and one row of 8 MB. lz4 finds no repeats, because its window is only 64 kB.
const INSERT: &str = "INSERT INTO files (body) SELECT repeat(block, CASE n WHEN 1 THEN 80 ELSE 1 END) \
    FROM (SELECT string_agg(md5(i::text), '') block FROM generate_series(1, 3125) i) b, generate_series(1, 121) n";
const TABLE: &str = "CREATE TABLE files (id serial PRIMARY KEY, body text)";
const DIGEST: &str = "SELECT count(*), md5(string_agg(md5(body), '' ORDER BY id)) FROM files";
pub(super) const RESOURCES: &str = "SELECT slot_name FROM pg_replication_slots WHERE database = current_database() \
    UNION ALL SELECT pubname FROM pg_publication";

/// Runs kcctl with the words of `line`, checks its exit code, and returns its output.
async fn kcctl(url: &str, line: &str, code: i32) -> String {
    let mut command = tokio::process::Command::from(program("kcctl"));
    command
        .args(["--cluster", url])
        .args(line.split(' '))
        .kill_on_drop(true);
    let output = tokio::time::timeout(TIMEOUT, command.output())
        .await
        .unwrap()
        .unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(code), "{text}");
    text
}

#[tokio::test(flavor = "multi_thread")]
async fn dev_copies_more_than_its_broker_retains_and_drops_only_what_it_created() {
    let services = Services::require(&[Service::Postgres]).await.unwrap();
    let folder = tempfile::tempdir().unwrap();
    let mut command = program("towpath");
    command.args(["dev", "--rest-port=0", "--grpc-port=0"]);
    let mut dev = Process::spawn(command, folder.path().join("dev.log")).unwrap();
    let source = Postgres::create(&services, "dev").await;
    let copy = Postgres::create(&services, "dev_copy").await;
    let other = "CREATE TABLE notes (id int PRIMARY KEY); \
        CREATE PUBLICATION existing FOR TABLE notes WITH (publish_via_partition_root = true)";
    source.run(&format!("{TABLE}; {INSERT}; {other}")).await;
    let line = dev.wait_for_line("REST     http", TIMEOUT).await.unwrap();
    let url = line.split_whitespace().last().unwrap();
    let ends = format!("--from {} --to {} --wait", source.url(), copy.url());

    let refusal = kcctl(url, &format!("replicate files {ends}"), 1).await;
    assert!(refusal.contains("add `--ordered`"), "{refusal}");
    let dry_run = format!("replicate files {}", ends.replace("--wait", "--dry-run"));
    assert!(kcctl(url, &dry_run, 0).await.contains("add `--ordered`"));
    assert_eq!(source.sql(RESOURCES).await.trim(), "existing");

    let files = format!("replicate files {ends} --ordered --tables files");
    let notes =
        format!("replicate notes {ends} --ordered --tables notes --source-config publication.name=existing");
    tokio::join!(kcctl(url, &files, 0), kcctl(url, &notes, 0));
    kcctl(url, "delete connector notes-source notes-sink", 0).await;
    assert_eq!(copy.sql(DIGEST).await, source.sql(DIGEST).await);

    source.run(INSERT).await;
    let expected = source.sql(DIGEST).await;
    wait_until_eq("the copy", TIMEOUT, expected, || copy.sql(DIGEST))
        .await
        .unwrap();
    kcctl(url, "verify files-source --sink files-sink", 0).await;

    assert!(dev.terminate(TIMEOUT).await.unwrap().success());
    let output = dev.output().unwrap();
    assert_eq!(
        output.matches("table is live").count(),
        2,
        "no table is reloaded: {output}"
    );
    assert_eq!(output.matches("Dropped ").count(), 3, "{output}");
    assert_eq!(source.sql(RESOURCES).await.trim(), "existing");
}
