//! Tests metric names in both schemes. End-to-end tests check that every name recorded from Kafka Connect is present.

use towpath_memory_kafka::MemoryKafka;
use towpath_telemetry::prometheus;

use super::names::Group;
use super::*;

/// Returns the metrics of a worker that runs no connectors or tasks.
pub(crate) fn test_metrics(
    registered: &watch::Sender<bool>,
    kafka_error: &watch::Sender<Option<String>>,
) -> Metrics {
    Metrics {
        worker_id: "w:8083".into(),
        began: Instant::now(),
        diagnostics: Arc::default(),
        limits: Arc::default(),
        clients: Arc::new(MemoryKafka::new()),
        membership: Arc::default(),
        verdicts: Arc::default(),
        registered: registered.subscribe(),
        kafka_error: kafka_error.subscribe(),
        kafka_cluster_id: Arc::new("kafka".to_owned().into()),
        tls: None,
    }
}

#[test]
fn metric_names_follow_the_strimzi_or_confluent_rules() {
    for (domain, name, attribute, strimzi, confluent) in [
        (
            "connect",
            "connect-worker",
            "task-count",
            "kafka_connect_worker_task_count",
            "kafka_connect_connect_worker_metrics_task_count",
        ),
        (
            "connect",
            "connector-task",
            "running-ratio",
            "kafka_connect_connector_task_running_ratio",
            "kafka_connect_connector_task_metrics_running_ratio",
        ),
        (
            "connect",
            "source-task",
            "source-record-poll-total",
            "kafka_connect_source_task_source_record_poll_total",
            "kafka_connect_source_task_metrics_source_record_poll_total",
        ),
        (
            "consumer",
            "consumer-fetch-manager",
            "records-lag",
            "kafka_consumer_fetch_manager_records_lag",
            "kafka_consumer_consumer_fetch_manager_metrics_records_lag",
        ),
        (
            "producer",
            "producer",
            "buffer-total-bytes",
            "kafka_producer_buffer_total",
            "kafka_producer_producer_metrics_buffer_total_bytes",
        ),
    ] {
        let group = Group { domain, name };
        assert_eq!(Names::Strimzi.name(group, attribute), strimzi);
        assert_eq!(Names::Confluent.name(group, attribute), confluent);
    }
}

#[tokio::test]
async fn idle_worker_exports_metric_families_without_duplicates() {
    let registered = watch::Sender::new(true);
    let kafka_error = watch::Sender::new(None);
    let metrics = test_metrics(&registered, &kafka_error);
    for names in [Names::Strimzi, Names::Confluent] {
        let mut all = String::new();
        let mut text = prometheus::Text::new(|piece: String| all.push_str(&piece));
        metrics.write(names, &mut text);
        text.finish();

        let mut families: Vec<&str> = all.lines().filter(|line| line.starts_with("# TYPE ")).collect();
        let count = families.len();
        assert!(count > 20, "{all}");
        families.sort_unstable();
        families.dedup();
        assert_eq!(families.len(), count, "{all}");
        assert!(
            all.lines().any(|line| line == "towpath_worker_registered 1"),
            "{all}"
        );
    }
}
