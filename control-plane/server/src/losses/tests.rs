//! Tests of what opens and clears a gap, from the worker's report to the replicated state.

use std::sync::Arc;

use towpath_state::{
    Change, ClusterState, Expect, MAX_GAPS, Origin, TaskTopics, Verification, VerificationChange,
    VerificationRequest, VerificationStep,
};
use towpath_types::{ConnectorKind, Epoch, TargetState, UnitId, WorkerId};
use towpath_wire::v1;

use super::*;

fn name(text: &str) -> ConnectorName {
    text.parse().unwrap()
}

fn group(names: &[&str], occurrence: u64) -> Vec<v1::GapGroup> {
    let gap = |name: &&str| v1::ReportedGap {
        name: (*name).to_owned(),
        partition: None,
        id: name.bytes().fold(occurrence, |id, byte| {
            id.wrapping_mul(257).wrapping_add(byte.into())
        }),
    };
    vec![v1::GapGroup {
        gaps: names.iter().map(gap).collect(),
        ..v1::GapGroup::default()
    }]
}

fn detected(names: &[&str], occurrence: u64) -> v1::GapReport {
    v1::GapReport {
        detected: group(names, occurrence),
        ..v1::GapReport::default()
    }
}

fn tracked(names: &[&str], lists_all_tracked: bool) -> v1::GapReport {
    v1::GapReport {
        tracked: group(names, 1),
        lists_all_tracked,
        ..v1::GapReport::default()
    }
}

struct Cluster {
    state: ClusterState,
    now_ms: u64,
}

impl Cluster {
    fn new() -> Self {
        let mut cluster = Self {
            state: ClusterState::new(),
            now_ms: 100,
        };
        for (connector, class, kind) in [
            ("source", "MySqlConnector", ConnectorKind::Source),
            ("sink", "JdbcSinkConnector", ConnectorKind::Sink),
            ("other", "JdbcSinkConnector", ConnectorKind::Sink),
        ] {
            let put = Change::PutConnector {
                name: name(connector),
                config: Arc::new(
                    [("connector.class", class), ("topic.prefix", "db")]
                        .into_iter()
                        .collect(),
                ),
                kind,
                expect: Expect::Any,
                initial_state: TargetState::Running,
                implementation: None,
                user_state: None,
                difference: None,
            };
            cluster.apply(&put);
        }
        cluster
    }

    fn apply(&mut self, change: &Change) {
        self.now_ms += 1;
        let origin = Origin {
            at_ms: self.now_ms,
            by: None,
        };
        self.state.apply_from(change, Some(&origin)).unwrap();
    }

    /// Returns the number of log entries.
    fn report(&mut self, connector: &str, report: v1::GapReport) -> usize {
        let unit = UnitId::task(&name(connector), 0);
        let changes = changes_for_report(&self.state, &WorkerId::new("w"), &unit, report);
        for change in &changes {
            self.apply(change);
        }
        changes.len()
    }

    /// Gives the connector one task on this worker.
    fn assign(&mut self, connector: &str, worker: &str) {
        let mut snapshot: serde_json::Value = serde_json::from_slice(&self.state.encode()).unwrap();
        let holder = serde_json::json!({"worker": worker, "session": "s", "fence": 1});
        let tasks = serde_json::json!([{"config": {}, "unit": {"epoch": 1, "holder": holder}}]);
        snapshot["body"]["connectors"][connector]["tasks"] = tasks;
        snapshot["body"]["workers"][worker] = serde_json::json!({
            "session": "s", "address": worker, "version": "", "labels": {}, "plugins": [], "draining": false,
        });
        self.state = ClusterState::decode(snapshot.to_string().as_bytes()).unwrap();
    }

    fn open(&self, connector: &str) -> Vec<&str> {
        let gaps = self.state.connector(connector).unwrap().losses.open_gaps();
        gaps.map(|(scope, _)| scope.name.as_str()).collect()
    }

    fn reasons(&self, connector: &str, may_view: &dyn Fn(&str) -> bool) -> Vec<v1::HealthReason> {
        Pipelines::new(&self.state).reasons(
            (&name(connector), self.state.connector(connector).unwrap()),
            may_view,
        )
    }

    fn start_verification(&mut self, tables: &[&str], sink: Option<&str>) -> Verification {
        let request = Arc::new(VerificationRequest {
            tables: tables.iter().copied().map(str::to_owned).collect(),
            sink: sink.map(str::to_owned),
            ..VerificationRequest::default()
        });
        let connector = name("source");
        let id = "1".to_owned();
        let step = VerificationStep::Start { id, request };
        let changes = vec![VerificationChange { connector, step }];
        let losses = Vec::new();

        self.apply(&Change::Verifications { changes, losses });
        self.state.verifications("source").unwrap().recent[0].clone()
    }

    /// Each table is written as `TABLE TOPIC STATE`.
    fn clear(&mut self, verification: &Verification, state: &str, tables: &[&str]) {
        let table = |line: &&str| {
            let [table, topic, state] = line
                .split(' ')
                .map(str::to_owned)
                .collect::<Vec<_>>()
                .try_into()
                .unwrap();
            v1::TableVerification {
                table,
                topic,
                state,
                ..Default::default()
            }
        };

        let result = v1::VerificationResult {
            state: state.to_owned(),
            tables: tables.iter().map(table).collect(),
            ..Default::default()
        };
        let losses = cleared_by_verification(&self.state, &name("source"), verification, &result);
        let changes = Vec::new();
        self.apply(&Change::Verifications { changes, losses });
    }
}

#[test]
fn gap_ends_when_its_task_reports_the_repair() {
    let mut cluster = Cluster::new();
    cluster.report("source", detected(&["lost"], 1));
    cluster.report("source", tracked(&["a", "b"], true));
    cluster.report("source", tracked(&[], false));
    assert_eq!(cluster.open("source"), ["a", "b", "lost"]);
    cluster.report("source", tracked(&["b"], true));
    assert_eq!(cluster.open("source"), ["b", "lost"]);
    let repaired = group(&["lost"], 2);
    cluster.report(
        "source",
        v1::GapReport {
            repaired,
            ..tracked(&[], true)
        },
    );
    assert!(cluster.state.connector("source").unwrap().losses.is_empty());
}

#[test]
fn gaps_of_many_tables_share_a_write_and_a_reason_and_are_bounded() {
    let mut cluster = Cluster::new();
    let names: Vec<_> = (0..MAX_GAPS + 10)
        .map(|number| format!("public.table_{number}"))
        .collect();
    let names: Vec<_> = names.iter().map(String::as_str).collect();

    assert_eq!(cluster.report("source", tracked(&names[..2_000], true)), 1);
    assert_eq!(cluster.report("source", tracked(&names[..2_000], true)), 0);
    assert_eq!(cluster.reasons("source", &|_| true).len(), 1);

    cluster.report("source", tracked(&names, true));
    assert_eq!(cluster.open("source").len(), MAX_GAPS + 1);

    cluster.report("source", tracked(&[], true));
    assert_eq!(cluster.open("source"), [""], "the merged gaps remain");
}

#[test]
fn verification_clears_only_the_gaps_that_it_covers() {
    let remaining = |named: &[&str], sink, state, tables: &[&str]| {
        let mut cluster = Cluster::new();
        cluster.report("source", detected(&["a", "dropped"], 1));
        cluster.report("sink", detected(&["db.a", "db.dropped", "foreign"], 1));
        let verification = cluster.start_verification(named, sink);
        cluster.clear(&verification, state, tables);
        [cluster.open("source"), cluster.open("sink")].concat().join(" ")
    };

    let sink = Some("sink");
    let equal = ["a db.a EQUAL"];
    assert_eq!(remaining(&[], sink, "EQUAL", &equal), "foreign");
    assert_eq!(remaining(&[], None, "EQUAL", &equal), "db.a db.dropped foreign");
    assert_eq!(
        remaining(&["a"], sink, "EQUAL", &equal),
        "dropped db.dropped foreign"
    );
    assert_eq!(
        remaining(&[], sink, "EQUAL", &["a db.a SKIPPED"]),
        "a db.a foreign"
    );
    assert_eq!(
        remaining(&[], sink, "FAILED", &equal),
        "a dropped db.a db.dropped foreign"
    );

    let shared_topic = ["b db.a INCONCLUSIVE", "a db.a EQUAL"];
    assert_eq!(
        remaining(&[], sink, "INCONCLUSIVE", &shared_topic),
        "dropped db.a db.dropped foreign"
    );
}

#[test]
fn verification_clears_no_later_gap_even_with_a_slower_clock() {
    let mut cluster = Cluster::new();
    cluster.report("source", detected(&["a", "b"], 1));
    let verification = cluster.start_verification(&[], None);
    cluster.now_ms = 0;
    cluster.report("source", detected(&["b"], 2));
    cluster.clear(&verification, "EQUAL", &[]);
    cluster.report("source", detected(&["a"], 1));
    assert_eq!(cluster.open("source"), ["b"]);
    cluster.report("source", detected(&["a"], 2));
    assert_eq!(cluster.open("source"), ["a", "b"]);
}

#[test]
fn interrupted_verification_clears_nothing() {
    let mut cluster = Cluster::new();
    cluster.report("source", detected(&["a"], 1));
    let verification = cluster.start_verification(&[], Some("sink"));
    cluster.apply(&Change::delete(name("sink")));
    cluster.clear(&verification, "EQUAL", &[]);
    assert_eq!(cluster.open("source"), ["a"]);
}

const UNWRAP: &str = "io.debezium.transforms.ExtractNewRecordState";

/// Makes `sink` a mirror of these topics, which `other` reads too. `transform` is a class, and the keys that it sets.
fn with_mirror(topics: &[&str], transform: &str) -> Cluster {
    let mut cluster = Cluster::new();
    let mut snapshot: serde_json::Value = serde_json::from_slice(&cluster.state.encode()).unwrap();
    let connectors = &mut snapshot["body"]["connectors"];
    connectors["sink"]["config"]["delete.enabled"] = "true".into();
    let source = &mut connectors["source"]["config"];
    let mut words = transform.split(' ');
    source["transforms"] = "t".into();
    source["transforms.t.type"] = words.next().into();
    for key in words {
        source[format!("transforms.t.{key}")] = "topic".into();
    }
    for connector in ["source", "sink", "other"] {
        connectors[connector]["topics"] = topics.into();
    }

    cluster.state = ClusterState::decode(snapshot.to_string().as_bytes()).unwrap();
    cluster
}

fn for_mirrors(cause: &str, tables: &[&str]) -> v1::GapReport {
    let mut report = detected(tables, 1);
    report.detected[0].is_for_mirrors = true;
    report.detected[0].cause = cause.to_owned();
    report
}

#[test]
fn delete_without_a_record_is_a_loss_of_the_sinks_that_apply_the_tables_deletes() {
    let topics = ["db.shop.carts", "db.shop.old_carts", "db.shop.users"];
    let mut cluster = with_mirror(&topics, UNWRAP);

    let report = for_mirrors("cascade", &["shop.carts", "shop.old carts", "shop.logs"]);
    cluster.report("source", report.clone());
    assert_eq!(cluster.open("sink"), topics[..2]);
    assert!(cluster.open("source").is_empty() && cluster.open("other").is_empty());
    assert_eq!(hold_of(&cluster.state, "sink"), None);
    assert_eq!(cluster.report("source", report), 0);
}

#[test]
fn truncation_holds_the_topics_that_can_have_the_tables_rows() {
    for (topics, transform, held) in [
        (["db.shop.carts", "db.shop.users"], "RegexRouter", 1),
        (["carts", "users"], "RegexRouter", 1),
        (["shop-carts", "shop-gocarts"], "RegexRouter", 1),
        (["db.shop.all", "db.shop.rest"], "ByLogicalTableRouter", 2),
        (["carts", "users"], "Compute set.topic", 1),
        (["carts", "users"], "example.Script", 1),
        (["db.shop.logs", "db.shop.users"], "Compute set.value.type", 0),
        (["db.shop.logs", "db.shop.users"], UNWRAP, 0),
    ] {
        let mut cluster = with_mirror(&topics, transform);
        cluster.report("source", for_mirrors("truncation", &["shop.carts"]));

        let hold = hold_of(&cluster.state, "sink");
        assert_eq!(hold.map(|hold| hold.topics).unwrap_or_default(), topics[..held]);
        assert_eq!(hold_of(&cluster.state, "other"), None);

        let names_table = |reason: &v1::HealthReason| reason.fix.contains(" shop.carts`");
        assert_eq!(
            cluster.reasons("sink", &|_| true).iter().any(names_table),
            held == 1
        );
    }
}

#[test]
fn mirror_that_reads_a_topic_after_its_truncation_has_a_loss_unless_it_was_verified_since() {
    for (events, expected) in [
        ("truncate", &["db.shop.carts"][..]),
        ("start truncate end", &["db.shop.carts"]),
        ("truncate start end", &[]),
        // The task repeats its report.
        ("truncate start end truncate", &[]),
    ] {
        let mut cluster = with_mirror(&[], UNWRAP);
        let mut verification = None;
        for event in events.split(' ') {
            match event {
                "truncate" => drop(cluster.report("source", for_mirrors("truncation", &["shop.carts"]))),
                "start" => verification = Some(cluster.start_verification(&[], None)),
                _ => cluster.clear(
                    &verification.take().unwrap(),
                    "EQUAL",
                    &["shop.carts db.shop.carts EQUAL"],
                ),
            }
        }

        for sink in ["sink", "other"] {
            let used = TaskTopics {
                unit: UnitId::task(&name(sink), 0),
                epoch: Epoch(1),
                topics: vec!["db.shop.carts".to_owned(), "db.shop.users".to_owned()],
            };
            for change in changes_for_topics(&cluster.state, &used) {
                cluster.apply(&change);
            }
        }
        assert_eq!(cluster.open("sink"), expected, "{events}");
        assert!(cluster.open("other").is_empty());
    }
}

#[test]
fn fix_names_the_source_only_for_its_viewers() {
    let mut cluster = Cluster::new();
    cluster.report("sink", detected(&["db.a"], 1));
    let names_source = |may_view| {
        cluster.reasons("sink", &|_| may_view)[0]
            .fix
            .contains("verify source --sink sink")
    };
    assert_eq!([true, false].map(names_source), [true, false]);
}

#[test]
fn late_writes_are_a_gap_only_if_another_worker_has_the_task() {
    for (connector, owner, is_gap) in [
        ("source", "w", false),
        ("source", "next", true),
        ("other", "next", false),
    ] {
        let mut cluster = Cluster::new();
        cluster.assign(connector, owner);
        let late_writer_epoch = Some(7);
        cluster.report(
            connector,
            v1::GapReport {
                late_writer_epoch,
                ..Default::default()
            },
        );
        assert_eq!(cluster.open(connector).len(), usize::from(is_gap));
        let verification = cluster.start_verification(&[], Some("sink"));
        cluster.clear(&verification, "EQUAL", &["a db.a EQUAL"]);
        assert!(cluster.open(connector).is_empty());
    }
}

#[test]
fn note_is_logged_only_if_it_has_changed_and_its_task_has_not_moved() {
    let note = |value: &str| v1::GapReport {
        notes: vec![v1::Note {
            key: "k".to_owned(),
            value: value.to_owned(),
        }],
        ..Default::default()
    };
    let mut cluster = Cluster::new();
    let entries = ["1", "1", &"x".repeat(5000), "", "2"].map(|value| cluster.report("sink", note(value)));
    assert_eq!(entries, [1, 0, 1, 0, 1]);
    cluster.assign("sink", "next");
    cluster.report("sink", note("outdated"));
    assert_eq!(cluster.state.connector("sink").unwrap().notes.get("k"), "2");
}

fn missed_deletes(table: &str) -> v1::GapReport {
    let mut report = tracked(&[table], true);
    report.tracked[0].needs_resync = true;
    report
}

#[test]
fn missed_deletes_outlast_an_offset_reset_that_empties_no_copy() {
    let mut cluster = Cluster::new();
    cluster.report("source", missed_deletes("a"));
    let stop = Change::set_target(name("source"), TargetState::Stopped);
    let reset = Change::ResetOffsets {
        connector: name("source"),
        in_kafka: Vec::new(),
    };
    for change in [stop, reset] {
        cluster.apply(&change);
    }
    cluster.report("source", tracked(&[], true));
    assert_eq!(cluster.open("source"), ["a"]);
}

#[test]
fn missed_deletes_remain_for_each_copy_that_was_not_compared() {
    for (table, sink, of_source, of_other) in [
        ("a", None, 1, ""),
        ("a", Some("sink"), 0, "db.a"),
        ("", Some("sink"), 0, "db.a db.b"),
    ] {
        let mut cluster = Cluster::new();
        let mut snapshot: serde_json::Value = serde_json::from_slice(&cluster.state.encode()).unwrap();
        snapshot["body"]["connectors"]["other"]["topics"] = serde_json::json!(["db.a", "db.b", "foreign"]);
        cluster.state = ClusterState::decode(snapshot.to_string().as_bytes()).unwrap();
        cluster.report("source", missed_deletes(table));
        let verification = cluster.start_verification(&[], sink);
        cluster.clear(&verification, "EQUAL", &["a db.a EQUAL", "b db.b SKIPPED"]);
        assert_eq!(cluster.open("source").len(), of_source);
        assert_eq!(cluster.open("other").join(" "), of_other);
    }
}
