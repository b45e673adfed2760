//! Change data capture for PostgreSQL under load: switches to and from Debezium, kills, a slow Kafka and a pause.

mod formats;
pub(crate) mod ledger;

use reqwest::Method;
use serde_json::{Value, json};
use towpath_testkit::{Service, Services, wait_until};

use self::ledger::Ledger;
use crate::cdc::{Capture, TIMEOUT, verify_kafka_signals};
use crate::cluster::Cluster;
use crate::exactly_once::setting;
use crate::java_plugins::worker_lines;
use crate::news_database::merge;

/// Enough rows for a snapshot to split the table between two connections.
const ROWS: usize = 4000;

async fn services() -> Services {
    Services::require(&[Service::Kafka, Service::Postgres])
        .await
        .unwrap()
}

impl Capture<Ledger> {
    async fn wait_for_streaming(&self) {
        self.wait_for_offset(|offset| offset["lsn_commit"].is_i64() && offset["snapshot"].is_null())
            .await;
    }

    /// Sets `java.host`, and waits until that implementation reads the slot.
    async fn switch(&mut self, host: &str) {
        self.configure(json!({ "java.host": host })).await;
        let operator = if host == "none" { "<>" } else { "=" };
        let is_reading = format!("application_name {operator} 'Debezium Streaming'");
        self.ledger.wait_for_slot(&is_reading).await;
    }

    async fn verify(&self) {
        self.ledger.verify(&self.cluster, self.is_exactly_once).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_change_is_lost_in_switches_from_debezium_and_back() {
    let services = services().await;
    let mut ledger = Ledger::create(&services, "cdc_switches", 100).await;
    merge(&mut ledger.source, json!({ "java.host": "shared" }));
    let lines = worker_lines(&services, &["debezium-postgres"]).await;
    let is_exactly_once = setting("TOWPATH_CDC_EXACTLY_ONCE", 1) == 1;
    let mut capture = Capture::start(&services, ledger, is_exactly_once, lines).await;
    let mut load = capture.ledger.start_load().await;
    capture.wait_for_streaming().await;
    for trip in 0..setting("TOWPATH_CDC_SWITCHES", 1) {
        capture.switch("none").await;
        capture.wait_for_progress().await;
        if trip % 2 == 0 {
            // Debezium must accept an offset that no record has, and a slot that has followed it.
            load.stop().await;
            let ledger = &capture.ledger;
            ledger
                .sql("INSERT INTO other SELECT generate_series(1, 1000)")
                .await;
            let end = ledger.value("pg_current_wal_flush_lsn()").await;
            ledger
                .wait_for_slot(&format!("confirmed_flush_lsn - '{end}' >= -1"))
                .await;
            capture.switch("shared").await;
            load = capture.ledger.start_load().await;
        } else {
            capture.switch("shared").await;
        }
        capture.wait_for_progress().await;
    }
    load.stop().await;
    capture.verify().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn kafka_signal_starts_one_snapshot_despite_restarts() {
    let services = services().await;
    let ledger = Ledger::create(&services, "cdc_signals", 3).await;
    verify_kafka_signals(&services, ledger, "public.t").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_change_is_lost_when_the_worker_is_killed() {
    kill_under_load("cdc_kills", false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_row_or_change_is_repeated_with_exactly_once_when_the_worker_is_killed() {
    kill_under_load("cdc_kills_once", true).await;
}

/// Kills the worker during the snapshot a third of the times, and then while it streams.
async fn kill_under_load(name: &str, is_exactly_once: bool) {
    let services = services().await;
    let mut ledger = Ledger::create(&services, name, ROWS).await;
    merge(&mut ledger.source, json!({ "snapshot.max.threads": "2" }));
    // The policy makes the snapshot wait in each half of the table, at the row that `gate` names.
    let half = ROWS / 2;
    let gate = format!(
        "CREATE SEQUENCE gate; GRANT SELECT ON gate TO app; \
         CREATE FUNCTION pass(id int) RETURNS bool LANGUAGE plpgsql AS $$ BEGIN \
           WHILE id <= {ROWS} AND id % {half} > (SELECT last_value FROM gate) AND current_query() NOT LIKE '%TABLESAMPLE%' \
           LOOP PERFORM pg_sleep(0.05); END LOOP; RETURN true; END $$; \
         ALTER TABLE t ENABLE ROW LEVEL SECURITY; CREATE POLICY gate ON t USING (pass(id))"
    );
    ledger.sql(&gate).await;
    let mut capture = Capture::start(&services, ledger, is_exactly_once, String::new()).await;
    let load = capture.ledger.start_load().await;
    let kills = setting("TOWPATH_CDC_KILLS", 3);
    let in_snapshot = kills.div_ceil(3);
    for kill in 1..=in_snapshot {
        let before = capture.wait_for_offset(Value::is_object).await;
        let row = half * kill / (in_snapshot + 1);
        capture.ledger.value(&format!("setval('gate', {row})")).await;
        let progress = "towpath_snapshot_progress";
        let offset = capture
            .wait_for_offset(|offset| offset[progress] != before[progress])
            .await;
        assert_eq!(offset["snapshot_completed"], false, "{offset}");
        capture.cluster.kill_worker(0).await;
    }
    capture.ledger.value(&format!("setval('gate', {half})")).await;
    capture.wait_for_streaming().await;
    for _ in in_snapshot..kills {
        capture.wait_for_progress().await;
        capture.cluster.kill_worker(0).await;
    }
    capture.wait_for_progress().await;
    load.stop().await;
    capture.verify().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replication_slot_does_not_advance_past_unacknowledged_changes() {
    let services = services().await;
    let mut ledger = Ledger::create(&services, "cdc_unacknowledged", 0).await;
    let delay = json!({ "producer.override.linger.ms": "100000", "status.update.interval.ms": "100" });
    merge(&mut ledger.source, delay);
    let mut capture = Capture::start(&services, ledger, false, String::new()).await;
    capture.wait_for_streaming().await;
    let ledger = &capture.ledger;
    ledger.sql("INSERT INTO t VALUES (1)").await;
    ledger.sql("INSERT INTO other VALUES (1)").await;
    let end = ledger.value("pg_current_wal_flush_lsn()").await;
    ledger.wait_for_slot(&format!("write_lsn >= '{end}'")).await;
    // The task has read past the change. Let it report its position over ten flush intervals.
    let later = ledger.value("now() + '1 s'").await;
    ledger.wait_for_slot(&format!("reply_time > '{later}'")).await;
    let confirmed: i64 = ledger.slot("confirmed_flush_lsn - '0/0'").await.parse().unwrap();
    let stored = capture.wait_for_offset(Value::is_object).await;
    assert!(
        Some(confirmed) <= stored["lsn_commit"].as_i64(),
        "the slot is at {confirmed}, beyond {stored}"
    );
    assert_eq!(ledger.slot(&format!("confirmed_flush_lsn < '{end}'")).await, "t");
    let sender = ledger.slot("pid").await;
    capture.cluster.kill_worker(0).await;
    ledger.wait_for_slot(&format!("pid <> {sender}")).await;
    capture
        .configure(json!({ "producer.override.linger.ms": "0" }))
        .await;
    capture.verify().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn connection_survives_a_pause_longer_than_wal_sender_timeout() {
    let services = services().await;
    let ledger = Ledger::create(&services, "cdc_paused", 0).await;
    ledger
        .sql(&format!(
            "ALTER DATABASE {} SET wal_sender_timeout = '3s'",
            ledger.name
        ))
        .await;
    let capture = Capture::start(&services, ledger, false, String::new()).await;
    capture.wait_for_streaming().await;
    let (rest, ledger) = (&capture.cluster.rest, &capture.ledger);
    let sender = ledger.slot("active_pid").await;
    capture.put("pause", None).await;
    let paused = || async {
        rest.states(&ledger.name)
            .await
            .is_some_and(|(_, tasks)| tasks == ["PAUSED"])
    };
    wait_until("the pause", TIMEOUT, paused).await.unwrap();
    ledger.sql("INSERT INTO t SELECT generate_series(1, 100)").await;
    let later = ledger.value("now() + '4 s'").await;
    ledger.wait_for_slot(&format!("now() > '{later}'")).await;
    assert_eq!(ledger.slot("active_pid").await, sender);
    capture.put("resume", None).await;
    // Without a reconnection, nothing is repeated.
    ledger.verify(&capture.cluster, true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn conflicting_copy_of_a_connector_is_rejected_also_after_a_leader_change() {
    let services = services().await;
    let mut ledger = Ledger::create(&services, "cdc_conflict", 0).await;
    ledger
        .sql("ALTER PUBLICATION dbz_publication OWNER TO app; ALTER TABLE t OWNER TO app")
        .await;
    merge(
        &mut ledger.source,
        json!({ "publication.autocreate.mode": "filtered" }),
    );
    let mut cluster = Cluster::start(services.kafka_bootstrap(), 1).await;
    cluster.rest.create(&ledger.name, ledger.source.clone()).await;
    ledger.wait_for_slot("active").await;
    let mut copy = ledger.source.clone();
    merge(
        &mut copy,
        json!({ "topic.prefix": "copy", "table.include.list": "public.t,public.later" }),
    );
    // Another spelling of 127.0.0.1, which only the server's identity reveals.
    let mut alias = copy.clone();
    merge(&mut alias, json!({ "database.hostname": "127.1" }));
    let (status, body) = cluster
        .rest
        .call(Method::PUT, "/connectors/copy/config", Some(&alias))
        .await;
    assert!(
        status == 400 && body.to_string().contains("`publication.name` is in use"),
        "{body}"
    );
    for is_restarted in [false, true] {
        if is_restarted {
            cluster.kill_control_plane().await;
        }
        let path = "/connectors/copy/config";
        let (status, body) = cluster.rest.call(Method::PUT, path, Some(&copy)).await;
        assert_eq!(status, 400, "{body}");
        for key in ["slot.name", "publication.name"] {
            let error = format!("`{key}` is in use: connector \"{}\"", ledger.name);
            assert!(body["message"].as_str().unwrap().contains(&error), "{body}");
        }
    }
}
