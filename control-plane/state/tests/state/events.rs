//! The event log: its contents, merging and retention.

use std::sync::Arc;

use towpath_state::{
    Caller, Change, Difference, Event, EventKind, Expect, KeyChange, MAX_EVENT_BYTES,
    MAX_EVENTS_PER_CONNECTOR, Origin, RestartFilter, RestartScope, UnitReport,
};
use towpath_types::{ConnectorKind, Revision, TargetState, UnitState};

use crate::cluster::{Cluster, config, name, report, task};

fn alice() -> Arc<Caller> {
    Arc::new(Caller {
        user: Some("alice".to_owned()),
        ..Caller::default()
    })
}

impl Cluster {
    fn asked(&mut self, mut change: Change, described: Option<Difference>) {
        if let Change::PutConnector { difference, .. } = &mut change {
            *difference = described;
        }
        self.now_ms += 1_000;
        let origin = Origin {
            at_ms: self.now_ms,
            by: Some(alice()),
        };
        self.state.apply_from(&change, Some(&origin)).unwrap();
    }

    fn fail(&mut self, number: u32, message: &str) {
        let unit = task("orders", number);
        let worker = self.owner(&unit).unwrap().to_owned();
        let failed = UnitReport {
            trace: Some(format!(
                "org.example.E: {message}\n\tat somewhere\nCaused by: a.B: c\n"
            )),
            ..report(unit.clone(), self.epoch(&unit), UnitState::Failed)
        };
        self.report(&worker, vec![failed]).unwrap();
    }

    fn run_again(&mut self, number: u32) {
        let unit = task("orders", number);
        let worker = self.owner(&unit).unwrap().to_owned();
        let running = report(unit.clone(), self.epoch(&unit), UnitState::Running);
        self.report(&worker, vec![running]).unwrap();
    }

    fn event_lines(&self, connector: &str) -> Vec<String> {
        let events = self.state.events_of(&name(connector));
        events.iter().map(|event| shown(event)).collect()
    }
}

/// Formats an event like `FAILED 0,1 on w1 ×3: reason`.
fn shown(event: &Event) -> String {
    let tasks: Vec<String> = event.tasks.iter().map(ToString::to_string).collect();
    let mut text = format!("{} {}", event.kind.as_str(), tasks.join(","))
        .trim()
        .to_owned();
    for (word, part) in [("from", &event.from_worker), ("on", &event.worker)] {
        text += &part
            .as_ref()
            .map(|part| format!(" {word} {part}"))
            .unwrap_or_default();
    }
    text += &event
        .by
        .as_ref()
        .map(|_| " by alice".to_owned())
        .unwrap_or_default();
    text += &event
        .repeated
        .map(|repeated| format!(" ×{}", repeated.times))
        .unwrap_or_default();
    text + &event
        .reason
        .as_ref()
        .map(|reason| format!(": {reason}"))
        .unwrap_or_default()
}

fn restart() -> Change {
    Change::RestartUnits {
        name: name("orders"),
        scope: RestartScope::ConnectorAndTasks,
        filter: RestartFilter::All,
    }
}

fn put(topic: &str) -> Change {
    Change::PutConnector {
        name: name("orders"),
        config: config(&[("connector.class", crate::cluster::SOURCE), ("topic", topic)]),
        kind: ConnectorKind::Source,
        expect: Expect::Any,
        initial_state: TargetState::Running,
        implementation: None,
        user_state: None,
        difference: None,
    }
}

#[test]
fn connector_events_are_kept_after_deletion() {
    let mut cluster = Cluster::with_workers(1);
    cluster.running("orders", 2);
    cluster.asked(restart(), None);
    cluster.settle();
    cluster.target("orders", TargetState::Paused);
    cluster.settle();
    cluster.target("orders", TargetState::Running);
    cluster.settle();
    cluster.asked(Change::delete(name("orders")), None);
    assert_eq!(
        cluster.event_lines("orders"),
        [
            "CREATED",
            "STARTED on w1:8083",
            "STARTED 0,1 on w1:8083",
            "RESTARTED 0,1 by alice",
            "STARTED on w1:8083",
            "STARTED 0,1 on w1:8083",
            "PAUSED",
            "RESUMED",
            "DELETED by alice",
        ]
    );
    assert_eq!(cluster.event_lines("other"), [""; 0]);
}

#[test]
fn change_event_has_the_diff_against_the_replaced_config() {
    let mut cluster = Cluster::with_workers(1);
    cluster.asked(put("a"), None);
    let difference = |from| Difference {
        from,
        changes: vec![KeyChange {
            key: "topic".to_owned(),
            before: Some("a".to_owned()),
            after: Some("b".to_owned()),
        }],
        more: 0,
    };
    let from = cluster.state.connector("orders").unwrap().config_revision;
    cluster.asked(put("b"), Some(difference(from)));
    // This difference was computed against a configuration that has since been replaced.
    cluster.asked(put("c"), Some(difference(from)));
    cluster.asked(put("c"), Some(difference(Revision(99))));
    let events = cluster.state.events_of(&name("orders"));
    assert_eq!(events.len(), 3);
    assert_eq!(events[1].changes, difference(from).changes);
    assert_eq!(events[2].changes, []);
    assert_eq!(
        shown(&events[2]),
        "CHANGED by alice ×2: somebody else changed it at the same time, so the difference is not known"
    );
}

#[test]
fn repeated_task_failures_merge_into_one_event_until_a_user_action() {
    let mut cluster = Cluster::with_workers(1);
    cluster.running("orders", 2);
    for attempt in 0..1_000 {
        cluster.fail(0, &format!("attempt {attempt}"));
        cluster.run_again(0);
    }
    let event_lines = cluster.event_lines("orders");
    assert_eq!(event_lines.len(), 4, "{event_lines:?}");
    assert_eq!(
        event_lines[2],
        "FAILED 0 on w1:8083 ×1000: org.example.E: attempt 999"
    );
    assert_eq!(event_lines[3], "STARTED 0,1 on w1:8083 ×1001");
    cluster.asked(restart(), None);
    cluster.fail(0, "still");
    let event_lines = cluster.event_lines("orders");
    assert_eq!(
        event_lines[4..],
        [
            "RESTARTED 0,1 by alice",
            "FAILED 0 on w1:8083: org.example.E: still"
        ]
    );
}

#[test]
fn task_failures_with_the_same_error_share_an_event() {
    let mut cluster = Cluster::with_workers(1);
    cluster.running("orders", 4);
    for number in [2, 0, 1] {
        cluster.fail(number, "the engine is away");
    }
    cluster.fail(3, "the disk is full");
    assert_eq!(
        cluster.event_lines("orders")[3..],
        [
            "FAILED 0,1,2 on w1:8083: org.example.E: the engine is away",
            "FAILED 3 on w1:8083: org.example.E: the disk is full"
        ]
    );
}

#[test]
fn move_event_has_the_previous_worker_and_the_reason() {
    let mut cluster = Cluster::with_workers(2);
    cluster.running("orders", 1);
    let unit = task("orders", 0);
    let (from, to) = match cluster.owner(&unit).unwrap() {
        "w1" => ("w1", "w2"),
        _ => ("w2", "w1"),
    };
    cluster.remove(from);
    cluster.settle();
    let moved = format!("MOVED 0 from {from}:8083 on {to}:8083: that worker is gone");
    assert!(
        cluster.event_lines("orders").contains(&moved),
        "{:?}",
        cluster.event_lines("orders")
    );
    let all: Vec<String> = cluster.state.events().iter().map(|event| shown(event)).collect();
    assert!(all.contains(&format!("WORKER_LOST on {from}")), "{all:?}");
}

#[test]
fn oldest_events_are_evicted_first_and_failures_do_not_evict_changes() {
    let mut cluster = Cluster::with_workers(1);
    cluster.asked(put("a"), None);
    cluster.settle();
    let half = MAX_EVENTS_PER_CONNECTOR / 2;
    for number in 0..half + 10 {
        cluster.asked(restart(), None);
        cluster.fail(0, &number.to_string());
        let target = [TargetState::Paused, TargetState::Running][number % 2];
        cluster.asked(Change::set_target(name("orders"), target), None);
    }
    let events = cluster.state.events_of(&name("orders"));
    assert_eq!(events.len(), MAX_EVENTS_PER_CONNECTOR);
    let failures = events.iter().filter(|event| event.kind == EventKind::Failed);
    assert_eq!(failures.count(), half);
    assert!(events.is_sorted_by_key(|event| event.number));
    assert_eq!(events.last().unwrap().number, cluster.state.last_event());
}

#[test]
fn event_log_stays_within_its_byte_limit() {
    let mut cluster = Cluster::with_workers(1);
    let long = "x".repeat(2_000);
    let difference = |number| Difference {
        from: Revision(number),
        changes: vec![KeyChange {
            key: "topic".to_owned(),
            before: None,
            after: Some(long.clone()),
        }],
        more: 0,
    };
    for number in 0..3_000 {
        let mut change = put(&number.to_string());
        if let Change::PutConnector { name: of, .. } = &mut change {
            *of = name(&format!("connector-{}", number / 2));
        }
        let from = cluster.state.revision().get();
        cluster.asked(change, Some(difference(from)));
    }
    let bytes = cluster.state.encode().len();
    assert!(bytes < MAX_EVENT_BYTES, "{bytes}");
    assert_eq!(cluster.event_lines("connector-0"), [""; 0]);
    assert_eq!(cluster.event_lines("connector-1499").len(), 2);
}

#[test]
fn failure_event_has_the_root_cause_without_wrapper_exceptions() {
    let mut cluster = Cluster::with_workers(1);
    cluster.running("orders", 1);
    let lines = [
        "Exiting WorkerSinkTask due to unrecoverable exception.",
        "Caused by: org.example.E: Tolerance exceeded in error handler",
        "Caused by: org.example.D: no number",
    ];
    cluster.fail(0, &lines.join("\n"));
    let event_lines = cluster.event_lines("orders");
    assert_eq!(
        event_lines.last().unwrap(),
        "FAILED 0 on w1:8083: org.example.D: no number"
    );
}
