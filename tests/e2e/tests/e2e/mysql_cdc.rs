//! Change data capture for MariaDB, or with `TOWPATH_MYSQL=1` for MySQL, under a load that also alters the table:
//! switches to and from Debezium, and kills.

mod ledger;

use serde_json::{Value, json};
use towpath_testkit::{Service, Services, wait_until};

use self::ledger::Ledger;
use crate::cdc::{Capture, TIMEOUT, verify_kafka_signals};
use crate::exactly_once::setting;
use crate::java_plugins::worker_lines;
use crate::news_database::merge;

fn is_exactly_once() -> bool {
    setting("TOWPATH_CDC_EXACTLY_ONCE", 1) == 1
}

impl Capture<Ledger> {
    async fn wait_for_streaming(&self) {
        self.wait_for_offset(|offset| offset["snapshot"].is_null()).await;
    }

    /// Sets `java.host`, and waits until that implementation has stored an offset.
    async fn switch(&mut self, host: &str) {
        let previous = self.ledger.newest_reader().await;
        self.configure(json!({ "java.host": host })).await;
        let is_reading = || async { self.ledger.newest_reader().await > previous };
        if let Err(error) = wait_until("a new reader of the log", TIMEOUT, is_reading).await {
            panic!("{error}; {}", self.cluster.rest.traces(&self.ledger.name).await);
        }
        self.wait_for_new_table().await;
    }

    /// Waits until the stored offset has passed an `ALTER TABLE` that had not run before the call.
    async fn wait_for_new_table(&self) {
        let (file, position) = self.ledger.after_next_alter().await;
        self.wait_for_offset(|offset| {
            (offset["file"].as_str(), offset["pos"].as_u64()) >= (Some(file.as_str()), Some(position))
        })
        .await;
    }

    /// Waits for a reason with these words, runs the first command of its fix, and waits until the connector is healthy.
    async fn follow_fix(&self, words: &str) {
        let path = format!("/connectors/{}/health", self.ledger.name);
        let fix = || async {
            let health = self.cluster.rest.get(&path).await;
            let is_wanted = |reason: &&Value| {
                reason["code"] == "incomplete-copy" && reason["message"].to_string().contains(words)
            };
            let reason = health["reasons"].as_array().unwrap().iter().find(is_wanted);
            reason.map(|reason| reason["fix"].to_string()).ok_or(health)
        };
        let fix = wait_until(words, TIMEOUT, fix).await.unwrap();
        let command = fix
            .split('`')
            .find_map(|part| part.strip_prefix("kcctl "))
            .expect(&fix);
        let (code, stdout, stderr) = self.cluster.kcctl(&Vec::from_iter(command.split(' '))).await;
        assert_eq!(code, Some(0), "{command}: {stdout}{stderr}");
        let is_healthy = || async {
            let health = self.cluster.rest.get(&path).await;
            (health["verdict"] == "healthy").then_some(()).ok_or(health)
        };
        wait_until("a healthy verdict", TIMEOUT, is_healthy)
            .await
            .unwrap();
    }

    async fn verify(&self) {
        self.ledger.verify(&self.cluster, self.is_exactly_once).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_change_is_lost_in_switches_from_debezium_and_back() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let mut ledger = Ledger::create(&services, "binlog_switches").await;
    merge(&mut ledger.source, json!({ "java.host": "shared" }));
    let lines = worker_lines(&services, &[ledger.jars]).await;
    let mut capture = Capture::start(&services, ledger, is_exactly_once(), lines).await;
    let load = capture.ledger.start_load().await;
    capture.wait_for_streaming().await;
    capture.wait_for_new_table().await;
    for _ in 0..setting("TOWPATH_CDC_SWITCHES", 1) {
        capture.switch("none").await;
        capture.switch("shared").await;
    }
    load.stop().await;
    capture.verify().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn kafka_signal_starts_one_snapshot_despite_restarts() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let ledger = Ledger::create(&services, "binlog_signals").await;
    let table = format!("{}.t", ledger.name);
    verify_kafka_signals(&services, ledger, &table).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_change_is_lost_when_the_worker_is_killed() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let ledger = Ledger::create(&services, "binlog_kills").await;
    let mut capture = Capture::start(&services, ledger, is_exactly_once(), String::new()).await;
    let load = capture.ledger.start_load().await;
    capture.wait_for_streaming().await;
    for _ in 0..setting("TOWPATH_CDC_KILLS", 3) {
        capture.wait_for_progress().await;
        capture.cluster.kill_worker(0).await;
    }
    capture.wait_for_new_table().await;
    load.stop().await;
    capture.verify().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn printed_repair_clears_each_cascade_and_an_unlogged_restore() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let mut ledger = Ledger::create(&services, "binlog_gaps").await;
    let child = "CREATE TABLE c (id int PRIMARY KEY, FOREIGN KEY (id) REFERENCES t (id) ON DELETE CASCADE)";
    for sql in [child, "INSERT INTO c VALUES (1), (2), (3)"] {
        ledger.sql(sql).await;
    }
    let settings = json!({
        "auto.backfill": "true", "skipped.operations": "none", "table.include.list": format!("{}.c", ledger.name),
        "key.converter": "org.apache.kafka.connect.json.JsonConverter",
    });
    merge(&mut ledger.source, settings);
    let capture = Capture::start(&services, ledger, false, String::new()).await;
    capture
        .wait_for_offset(|offset| offset["towpath_cascades"].is_string())
        .await;
    for id in [1, 2] {
        capture
            .ledger
            .sql(&format!("DELETE FROM t WHERE id = {id}"))
            .await;
        capture.follow_fix("foreign key").await;
    }
    // Creation times have whole seconds.
    for sql in [
        "DO SLEEP(1)",
        "SET sql_log_bin = 0",
        "DROP TABLE c",
        child,
        "INSERT INTO c VALUES (7)",
    ] {
        capture.ledger.sql(sql).await;
    }
    capture.follow_fix("without being logged").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replacement_with_a_new_history_is_repaired_with_grants_on_single_tables() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let mut ledger = Ledger::create(&services, "binlog_handover").await;
    let name = ledger.name.clone();
    let setup = "CREATE TABLE c1 (id int PRIMARY KEY); CREATE TABLE c2 LIKE c1; INSERT INTO c1 VALUES (1), (2); \
                 INSERT INTO c2 VALUES (1); REVOKE SELECT ON *.* FROM cdc; GRANT SELECT ON c1 TO cdc; \
                 GRANT SELECT ON c2 TO cdc";
    for sql in setup.split("; ") {
        ledger.sql(sql).await;
    }
    ledger.source["table.include.list"] = json!(format!("{name}.c[0-9]"));
    ledger.source["key.converter"] = ledger.source["value.converter"].clone();
    let mut capture = Capture::start(&services, ledger, false, String::new()).await;
    capture.wait_for_streaming().await;
    capture.put("stop", None).await;
    // Reading the offsets waits until the task has stopped.
    capture.wait_for_streaming().await;
    capture.ledger.sql("DELETE FROM c1 WHERE id = 1").await;

    capture.ledger.name = format!("{name}_new");
    let history = json!({ "schema.history.internal.kafka.topic": format!("{name}-new-history") });
    capture.configure(history).await;
    capture.wait_for_streaming().await;
    capture.follow_fix("an earlier connector").await;

    capture.ledger.sql("REVOKE SELECT ON c2 FROM cdc").await;
    let (code, stdout, stderr) = capture.cluster.kcctl(&["verify", &capture.ledger.name]).await;
    assert!(code == Some(2) && stdout.contains(".c2"), "{stdout}{stderr}");
}
