//! A connector without `debezium.version` continues from an offset and records as Debezium 2.7 leaves them.

use reqwest::Method;
use serde_json::{Value, json};
use towpath_testkit::topics::Topics;
use towpath_testkit::{Services, wait_until};

use super::ledger::Ledger;
use crate::cdc::{Capture, TIMEOUT};
use crate::cluster::{Cluster, exactly_once_lines};

const VERSION: &str = "2.7.3.Final";

impl Capture<Ledger> {
    async fn wait_for_text(&self, resource: &str, text: &str) {
        let path = format!("/connectors/{}/{resource}", self.ledger.name);
        let has_text = || async {
            self.cluster
                .rest
                .call(Method::GET, &path, None)
                .await
                .1
                .to_string()
                .contains(text)
        };
        wait_until(text, TIMEOUT, has_text).await.unwrap();
    }
}

async fn start_at_debezium_offset(services: &Services) -> Capture<Ledger> {
    let ledger = Ledger::create(services, "cdc_format", 0).await;
    let (name, topics) = (ledger.name.clone(), Topics::new(services.kafka_bootstrap()));
    let (offsets, changes) = (format!("{name}-offsets"), format!("{name}.public.t"));
    let slot = format!("SELECT lsn - '0/0' FROM pg_create_logical_replication_slot('{name}', 'pgoutput')");
    let lsn: i64 = ledger.sql(&slot).await[0].parse().unwrap();
    let offset = (
        json!([name, {"server": name}]).to_string(),
        Some(json!({"lsn": lsn, "ts_usec": 1}).to_string()),
    );
    topics.create(&offsets, 1, "compact").await.unwrap();
    topics.create(&changes, 1, "delete").await.unwrap();
    topics.write(&offsets, &[offset]).await.unwrap();
    ledger.sql("INSERT INTO t VALUES (1)").await;
    let cluster = Cluster::start_with_lines(
        services.kafka_bootstrap(),
        exactly_once_lines("enabled", &offsets),
    )
    .await;
    cluster.rest.create(&name, ledger.source.clone()).await;
    Capture {
        cluster,
        ledger,
        is_exactly_once: true,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn inherited_debezium_format_is_requested_or_detected_and_then_kept() {
    let services = super::services().await;
    let mut capture = start_at_debezium_offset(&services).await;
    let name = capture.ledger.name.clone();
    let (topics, changes) = (
        Topics::new(services.kafka_bootstrap()),
        format!("{name}.public.t"),
    );
    let record = async |index: usize| {
        let read = || async {
            topics
                .values(&changes)
                .await
                .unwrap()
                .get(index)
                .cloned()
                .ok_or(index)
        };
        serde_json::from_str::<Value>(&wait_until("a record", TIMEOUT, read).await.unwrap()).unwrap()
    };

    println!("without records, the task asks for the key");
    capture.wait_for_text("status", "set `debezium.version`").await;
    assert!(topics.values(&changes).await.unwrap().is_empty());

    println!("a record reveals the release");
    let old = format!(r#"{{"source":{{"version":"{VERSION}","connector":"postgresql"}}}}"#);
    topics
        .write(&changes, &[("0".to_owned(), Some(old))])
        .await
        .unwrap();
    capture.configure(json!({"max.batch.size": "26"})).await;
    assert_eq!(record(1).await["source"]["version"], VERSION);
    capture.wait_for_text("health", VERSION).await;
    capture.wait_for_text("offsets", VERSION).await;

    println!("the release outlasts a reset, and applies to transforms: 2.7's drops deletes");
    capture.put("stop", None).await;
    let path = format!("/connectors/{name}/offsets");
    let reset = || async {
        capture
            .cluster
            .rest
            .call(Method::DELETE, &path, None)
            .await
            .0
            .is_success()
    };
    wait_until("the reset", TIMEOUT, reset).await.unwrap();
    let unwrap = json!({
        "transforms": "u", "transforms.u.type": "io.debezium.transforms.ExtractNewRecordState",
        "transforms.u.add.fields": "version",
    });
    capture.configure(unwrap).await;
    capture.put("resume", None).await;
    assert_eq!(record(2).await["__version"], VERSION);
    capture
        .ledger
        .sql("DELETE FROM t; INSERT INTO t VALUES (2)")
        .await;
    assert_eq!(record(3).await["id"], 2);

    capture.put("stop", None).await;
    capture.ledger.wait_for_slot("NOT active").await;
    capture
        .ledger
        .sql(&format!("SELECT pg_drop_replication_slot('{name}')"))
        .await;
}
