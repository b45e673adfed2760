//! An ordered copy on `towpath dev`, which uses a local log because its built-in broker keeps only 5 MB.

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
pub(super) async fn kcctl(url: &str, line: &str, code: i32) -> String {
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

    let refusal = kcctl(url, &format!("replicate files {ends} --topic-per-table"), 1).await;
    assert!(refusal.contains("use `--ordered`"), "{refusal}");
    let dry_run = format!(
        "replicate files {} --topic-per-table",
        ends.replace("--wait", "--dry-run")
    );
    assert!(kcctl(url, &dry_run, 0).await.contains("use `--ordered`"));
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
    let has_offsets = || async {
        kcctl(url, "get offsets files-sink", 0)
            .await
            .contains("kafka_offset")
    };
    wait_until_eq("the sink's commit", TIMEOUT, true, has_offsets)
        .await
        .unwrap();
    let plan = kcctl(url, "delete pipeline files --dry-run", 0).await;
    assert!(
        plan.contains("files.ordered") && !plan.contains("built-in broker"),
        "{plan}"
    );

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

#[tokio::test(flavor = "multi_thread")]
async fn dev_applies_a_dry_run_and_names_the_slot_that_it_keeps_on_sighup() {
    let services = Services::require(&[Service::Postgres]).await.unwrap();
    let folder = tempfile::tempdir().unwrap();
    let source = Postgres::create(&services, "dev_kept").await;
    let copy = Postgres::create(&services, "dev_kept_copy").await;
    source
        .run(&format!("{TABLE}; INSERT INTO files (body) VALUES ('a')"))
        .await;
    let start = async |log: &str| {
        let mut command = program("towpath");
        command.args(["dev", "--rest-port=0", "--grpc-port=0"]);
        command.env("TMPDIR", folder.path());
        for variable in ["KEPT_SOURCE_DATABASE_PASSWORD", "KEPT_SINK_CONNECTION_PASSWORD"] {
            command.env(variable, services.postgres().password);
        }
        let mut dev = Process::spawn(command, folder.path().join(log)).unwrap();
        let line = dev.wait_for_line("REST     http", TIMEOUT).await.unwrap();
        (dev, line.split_whitespace().last().unwrap().to_owned())
    };
    let (mut dev, url) = start("first.log").await;
    let replicate = format!(
        "replicate kept --from {} --to {} --ordered --source-config slot.name={}",
        source.url(),
        copy.url(),
        source.name
    );
    let printed = kcctl(&url, &format!("{replicate} --dry-run -o json"), 0).await;
    // Warnings follow the JSON.
    let mut documents = serde_json::Deserializer::from_str(&printed).into_iter::<serde_json::Value>();
    let file = folder.path().join("kept.json");
    std::fs::write(&file, documents.next().unwrap().unwrap().to_string()).unwrap();
    kcctl(&url, &format!("{replicate} --wait"), 0).await;
    dev.kill().unwrap();
    let readers = "SELECT count(*) FROM pg_replication_slots WHERE active AND database = current_database()";
    let is_free = || async { source.sql(readers).await.trim() == "0" };
    wait_until_eq("the slot to be free", TIMEOUT, true, is_free)
        .await
        .unwrap();

    let (mut dev, url) = start("second.log").await;
    kcctl(&url, &format!("apply -f {}", file.display()), 0).await;
    source.run("INSERT INTO files (body) VALUES ('b')").await;
    let expected = source.sql(DIGEST).await;
    wait_until_eq("the copy", TIMEOUT, expected, || copy.sql(DIGEST))
        .await
        .unwrap();
    let mut hang_up = tokio::process::Command::new("sh");
    hang_up.args(["-c", &format!("kill -HUP {}", dev.id())]);
    assert!(hang_up.status().await.unwrap().success());
    assert!(dev.wait(TIMEOUT).await.unwrap().success());

    let output = dev.output().unwrap();
    let (_, warning) = output.split_once("did not drop replication slot").expect(&output);
    wait_until_eq("the slot to be free", TIMEOUT, true, is_free)
        .await
        .unwrap();
    source.run(warning.split('`').nth(1).unwrap()).await;
}
