//! What a CDC task is told about the earlier records in its topics.

use towpath_state::{Change, OffsetChange, SourceOffset, SourcePartition, TaskTopics};
use towpath_types::TargetState::{Running, Stopped};
use towpath_types::debezium::PREVIOUS_POSITION;

use crate::cluster::{Cluster, name, task};

const CLASS: &str = "io.debezium.connector.mysql.MySqlConnector";

fn alter(connector: &str, offset: Option<&str>) -> Change {
    Change::AlterOffsets {
        connector: name(connector),
        changes: vec![OffsetChange {
            partition: SourcePartition::parse(r#"{"server": "db"}"#).unwrap(),
            offset: offset.map(|offset| SourceOffset::parse(offset).unwrap()),
        }],
        in_kafka: Vec::new(),
    }
}

/// Runs a source, and returns the previous position that its task gets.
fn start(cluster: &mut Cluster, connector: &str, prefix: &str, tables: &str) -> Option<String> {
    let config = [
        ("connector.class", CLASS),
        ("tasks.max", "1"),
        ("topic.prefix", prefix),
        ("table.include.list", tables),
    ];
    cluster.put(connector, &config).unwrap();
    cluster.target(connector, Running);
    cluster.settle();
    let units = cluster.state.desired_units(&"w".into());
    let own = units
        .iter()
        .find(|desired| desired.unit == task(connector, 0))
        .unwrap();
    own.task_config
        .as_ref()
        .unwrap()
        .get(PREVIOUS_POSITION)
        .map(str::to_owned)
}

fn record_topic(cluster: &mut Cluster, connector: &str) {
    let unit = task(connector, 0);
    let topics = vec![TaskTopics {
        epoch: cluster.epoch(&unit),
        unit,
        topics: vec!["db.s.a".to_owned()],
    }];
    let from = cluster.reporter("w");
    cluster.must(Change::RecordTopics { from, topics });
}

fn with_stopped_source() -> Cluster {
    let mut cluster = Cluster::with_workers(0);
    cluster.join_with("w", &[CLASS]);
    assert_eq!(start(&mut cluster, "old", "db", "s.a"), None);
    record_topic(&mut cluster, "old");
    cluster.target("old", Stopped);
    cluster.settle();
    cluster.must(alter(
        "old",
        Some(r#"{"file":"${env:A}","pos":4,"towpath_tables":"x"}"#),
    ));
    cluster
}

#[test]
fn removed_offset_reaches_the_task_without_references_until_the_prefix_changes() {
    let reset = Change::ResetOffsets {
        connector: name("old"),
        in_kafka: Vec::new(),
    };
    for removal in [reset, alter("old", None)] {
        let mut cluster = with_stopped_source();
        cluster.must(removal.clone());
        cluster.must(removal);
        let position = r#"{"file":"\u0024{env:A}","pos":4}"#;
        assert_eq!(start(&mut cluster, "old", "db", "s.a").unwrap(), position);
        let stored = serde_json::to_value(cluster.state.connector("old")).unwrap();
        assert_eq!(
            stored["predecessor"],
            serde_json::json!({"prefix": "db", "position": position})
        );
        assert_eq!(start(&mut cluster, "old", "other", "s.a"), None);
    }
}

#[test]
fn new_source_replaces_only_a_stopped_one_with_its_prefix_and_tables() {
    for (target, prefix, tables, expected) in [
        (Stopped, "db", "s.b, s.a", Some("{}")),
        (Stopped, "db", "", Some("{}")),
        (Stopped, "db", "s.b", None),
        (Stopped, "other", "s.a", None),
        (Running, "db", "s.a", None),
    ] {
        let mut cluster = with_stopped_source();
        cluster.target("old", target);
        assert_eq!(
            start(&mut cluster, "new", prefix, tables).as_deref(),
            expected,
            "{prefix} {tables}"
        );
    }
}

#[test]
fn deleted_source_is_a_predecessor_only_while_a_connector_uses_its_topics() {
    let mut cluster = with_stopped_source();
    cluster.must(Change::delete(name("old")));
    assert_eq!(start(&mut cluster, "first", "db", "s.a"), None);
    record_topic(&mut cluster, "first");
    assert_eq!(start(&mut cluster, "second", "db", "s.a").unwrap(), "{}");
}
