//! `kcctl verify` on an ordered copy that is written, migrated and tampered with.

use serde_json::Value;
use towpath_testkit::{Service, Services, wait_until};

use super::{Pipeline, TIMEOUT};
use crate::replicate::advice::{advised, await_verdict};

const TABLES: &str = "
    CREATE TYPE mood AS ENUM ('low', 'high');
    CREATE TABLE accounts (id int PRIMARY KEY, balance numeric(9, 2), twice numeric GENERATED ALWAYS AS (balance * 2) STORED,
      name varchar(9) COLLATE \"C\", moods mood[], term interval day to second(1), secret int, hidden text);
    INSERT INTO accounts (id, balance, name, moods, term, secret, hidden)
      SELECT n, 0, 'a', '{low}', '1 day', n, 'b' FROM generate_series(1, 200) n;
    CREATE TABLE history (amount int); ALTER TABLE history REPLICA IDENTITY FULL; INSERT INTO history VALUES (0), (0), (0);
    CREATE TABLE stop (id int PRIMARY KEY)";
const OPTIONS: [&str; 3] = [
    // One worker must be able to run both connectors.
    "--sink-config=worker.selector=number=0",
    "--source-config=column.mask.with.3.chars=public.accounts.secret",
    "--source-config=column.exclude.list=public.accounts.hidden",
];
const WRITES: &str =
    "DO $$ BEGIN WHILE NOT EXISTS (TABLE stop) AND now() < statement_timestamp() + '2 min' LOOP
    UPDATE accounts SET balance = balance + 1, id = -id WHERE id < 3;
    DELETE FROM history WHERE amount = 1 AND random() < 0.5; INSERT INTO history VALUES (1);
    COMMIT; PERFORM pg_sleep(0.05); END LOOP; END $$";
/// The sink notices none of this.
const TAMPERING: &str = "DELETE FROM accounts WHERE id = 50; UPDATE accounts SET name = 'A' WHERE id = 51;
    INSERT INTO accounts (id) VALUES (999); INSERT INTO history VALUES (0);
    ALTER TABLE accounts ALTER name TYPE varchar(9) COLLATE \"POSIX\", ADD stale int";
const SCANS: &str =
    "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND query LIKE 'FETCH%'";

#[tokio::test(flavor = "multi_thread")]
async fn ordered_copy_is_verified_and_repaired_under_writes() {
    let services = Services::require(&[Service::Kafka, Service::Postgres])
        .await
        .unwrap();
    let pipeline = Pipeline::start(&services, TABLES, &OPTIONS).await;
    let (code, _, stderr) = pipeline.cluster.kcctl(&["verify", &pipeline.source_name]).await;
    assert!(code != Some(0) && stderr.contains("`--sink`"), "{stderr}");
    let checks = async {
        find_and_repair(&pipeline).await;
        pipeline.source.run("INSERT INTO stop VALUES (1)").await;
    };
    tokio::join!(pipeline.source.run(WRITES), checks);
    give_way_to_a_migration(&pipeline).await;
    pipeline.finish().await;
}

async fn verify(pipeline: &Pipeline<'_>, options: &[&str]) -> (Option<i32>, String, String) {
    let command = ["verify", &pipeline.source_name, "--sink", &pipeline.sink_name];
    pipeline.cluster.kcctl(&[&command[..], options].concat()).await
}

async fn find_and_repair(pipeline: &Pipeline<'_>) {
    pipeline.copy.run(TAMPERING).await;
    let (code, stdout, stderr) = verify(pipeline, &["--repair"]).await;
    assert_eq!(code, Some(1), "{stdout}{stderr}");
    let (_, last, _) = pipeline
        .cluster
        .kcctl(&["verify", &pipeline.source_name, "--last", "-o", "json"])
        .await;
    let last: Value = serde_json::from_str(&last).unwrap();
    let describe =
        |row: &Value| format!("{} {} {}", row["key"], row["kind"], row["columns"]).replace('"', "");
    let found = Vec::from_iter(
        last["result"]["differences"]
            .as_array()
            .unwrap()
            .iter()
            .map(describe),
    );
    let expected = [
        "[column] CHANGED [name]",
        "[column] EXTRA [stale]",
        "id=50 MISSING []",
        "id=51 CHANGED [name]",
        "id=999 EXTRA []",
        "[no key] EXTRA []",
    ];
    assert_eq!(found, expected, "{stdout}");
    assert_eq!(
        pipeline.copy.sql("SELECT max(id) FROM accounts").await.trim(),
        "999"
    );
    await_verdict(&pipeline.cluster, &pipeline.sink_name, "degraded").await;

    pipeline
        .copy
        .run(
            stdout
                .split('`')
                .find(|part| part.starts_with("ALTER TABLE"))
                .unwrap(),
        )
        .await;
    pipeline.kcctl(&advised(&stdout, "kcctl verify")).await;
    let idle = "SELECT id, name, (SELECT count(*) FROM history WHERE amount = 0) FROM accounts WHERE id > 2 ORDER BY 1";
    assert_eq!(pipeline.copy.sql(idle).await, pipeline.source.sql(idle).await);
}

/// At this rate the scan would hold its lock for 40 seconds.
async fn give_way_to_a_migration(pipeline: &Pipeline<'_>) {
    let migration = async {
        let is_scanning = || async { pipeline.source.sql(SCANS).await.trim() != "0" };
        wait_until("the scan", TIMEOUT, is_scanning).await.unwrap();
        let sql = "SET lock_timeout = '20s'; ALTER TABLE accounts RENAME name TO owner; DELETE FROM accounts WHERE id > 2";
        pipeline.source.run(sql).await;
    };
    let ((code, stdout, stderr), ()) = tokio::join!(
        verify(pipeline, &["public.accounts", "--rate-limit=5"]),
        migration
    );
    assert!(
        code == Some(0) && stdout.contains("Equal: 2 row(s)"),
        "{stdout}{stderr}"
    );
}
