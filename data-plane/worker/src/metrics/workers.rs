//! Worker-level metric groups: connector and task counts, and cluster membership.

use std::borrow::Cow;
use std::collections::BTreeMap;

use towpath_runtime::diagnostics::UnitActivity;
use towpath_runtime::meter::Starts;
use towpath_telemetry::metrics::{Kind, Label, Samples, length, number};
use towpath_types::UnitState;

use super::membership::MembershipSnapshot;
use super::names::{Attribute, CONNECTOR, Group, Names, Row, both, full, jmx, measured, write};

const WORKER_GROUP: Group = Group {
    domain: "connect",
    name: "connect-worker",
};
const REBALANCE_GROUP: Group = Group {
    domain: "connect",
    name: "connect-worker-rebalance",
};
const COORDINATOR_GROUP: Group = Group {
    domain: "connect",
    name: "connect-coordinator",
};
/// The rebalance protocol to report: Kafka Connect's newest. Like Towpath, it moves tasks only when necessary.
const PROTOCOL: &str = "SESSIONED";
const SECONDS_IN_HOUR: f64 = 3_600.0;

pub(super) struct Worker<'a> {
    pub(super) id: &'a str,
    pub(super) snapshot: MembershipSnapshot,
    pub(super) connector_starts: &'a Starts,
    pub(super) task_starts: &'a Starts,
    /// The worker's uptime.
    pub(super) seconds: f64,
    pub(super) connectors: usize,
    pub(super) tasks: usize,
}

/// The number of one connector's tasks on this worker, by state.
#[derive(Default)]
struct TaskCounts {
    total: f64,
    running: f64,
    paused: f64,
    failed: f64,
    unassigned: f64,
    restarting: f64,
}

pub(super) fn write_worker(out: &mut dyn Samples, names: Names, worker: Worker<'_>, units: &[UnitActivity]) {
    // Confluent's rules use one name for worker totals and per-connector values, so totals get their own label.
    let aggregate = || match names {
        Names::Strimzi => Vec::new(),
        Names::Confluent => vec![(CONNECTOR, Cow::Borrowed("aggregate"))],
    };
    let rows = [Row {
        labels: aggregate(),
        subject: &worker,
    }];
    write(out, names, WORKER_GROUP, &counts(), &rows);
    write(
        out,
        names,
        WORKER_GROUP,
        &tasks_of_connector(),
        &by_connector(units),
    );

    let rows = [Row {
        labels: Vec::new(),
        subject: &worker,
    }];
    write(out, names, REBALANCE_GROUP, &rebalances(), &rows);
    if names == Names::Strimzi {
        write_texts(out, &worker);
    }

    let rows = [Row {
        labels: vec![(names.client_keys().0, member_id(&worker))],
        subject: &worker,
    }];
    write(out, names, COORDINATOR_GROUP, &coordinator(), &rows);
}

/// Returns the client id that a Kafka Connect worker has as a member of its group.
fn member_id<'a>(worker: &Worker<'_>) -> Cow<'a, str> {
    Cow::Owned(jmx(&format!("connect-{}", worker.id)).into_owned())
}

fn write_texts(out: &mut dyn Samples, worker: &Worker<'_>) {
    let leader = worker.snapshot.leader.as_deref();
    let texts: [(&str, &'static str, Option<&str>); 2] = [
        (
            "kafka_connect_worker_rebalance_connect_protocol",
            "connect_protocol",
            Some(PROTOCOL),
        ),
        (
            "kafka_connect_worker_rebalance_leader_name",
            "leader_name",
            leader,
        ),
    ];
    for (name, key, value) in texts {
        out.family(name, Kind::Untyped, "Always 1; the label holds the value");
        if let Some(value) = value {
            let label: Label<'_> = (key, Cow::Borrowed(value));
            out.sample(&[label], 1.0);
        }
    }
}

fn by_connector(units: &[UnitActivity]) -> Vec<Row<'_, TaskCounts>> {
    let mut connectors: BTreeMap<&str, TaskCounts> = BTreeMap::new();
    for task in units.iter().filter(|unit| unit.unit.task_number().is_some()) {
        let counts = connectors.entry(task.unit.connector_name().as_str()).or_default();
        counts.total += 1.0;
        *match task.state {
            UnitState::Running => &mut counts.running,
            UnitState::Paused => &mut counts.paused,
            UnitState::Failed => &mut counts.failed,
            UnitState::Restarting => &mut counts.restarting,
            // Tasks are never STOPPED.
            UnitState::Unassigned | UnitState::Stopped => &mut counts.unassigned,
        } += 1.0;
    }
    let row = |(connector, subject)| Row {
        labels: vec![(CONNECTOR, jmx(connector))],
        subject,
    };
    connectors.into_iter().map(row).collect()
}

fn share(part: u64, all: u64) -> Option<f64> {
    Some(if all == 0 { 0.0 } else { number(part) / number(all) })
}

fn counts<'a>() -> Vec<Attribute<&'a Worker<'a>>> {
    vec![
        both("connector-count", |w| Some(length(w.connectors))),
        both("task-count", |w| Some(length(w.tasks))),
        both("connector-startup-attempts-total", |w| {
            Some(number(w.connector_starts.attempts.get()))
        }),
        both("connector-startup-success-total", |w| {
            Some(number(w.connector_starts.successes.get()))
        }),
        both("connector-startup-failure-total", |w| {
            Some(number(w.connector_starts.failures.get()))
        }),
        both("connector-startup-success-percentage", |w| {
            share(
                w.connector_starts.successes.get(),
                w.connector_starts.attempts.get(),
            )
        }),
        both("connector-startup-failure-percentage", |w| {
            share(
                w.connector_starts.failures.get(),
                w.connector_starts.attempts.get(),
            )
        }),
        both("task-startup-attempts-total", |w| {
            Some(number(w.task_starts.attempts.get()))
        }),
        both("task-startup-success-total", |w| {
            Some(number(w.task_starts.successes.get()))
        }),
        both("task-startup-failure-total", |w| {
            Some(number(w.task_starts.failures.get()))
        }),
        both("task-startup-success-percentage", |w| {
            share(w.task_starts.successes.get(), w.task_starts.attempts.get())
        }),
        both("task-startup-failure-percentage", |w| {
            share(w.task_starts.failures.get(), w.task_starts.attempts.get())
        }),
    ]
}

fn tasks_of_connector() -> Vec<Attribute<TaskCounts>> {
    vec![
        both("connector-total-task-count", |c| Some(c.total)),
        both("connector-running-task-count", |c| Some(c.running)),
        both("connector-paused-task-count", |c| Some(c.paused)),
        both("connector-failed-task-count", |c| Some(c.failed)),
        both("connector-unassigned-task-count", |c| Some(c.unassigned)),
        both("connector-restarting-task-count", |c| Some(c.restarting)),
        // Always zero: a destroyed task is not counted anywhere.
        both("connector-destroyed-task-count", |_| Some(0.0)),
    ]
}

fn rebalances<'a>() -> Vec<Attribute<&'a Worker<'a>>> {
    vec![
        both("epoch", |w| Some(number(w.snapshot.revision))),
        both("completed-rebalances-total", |w| {
            Some(number(w.snapshot.rebalances))
        }),
        both("rebalancing", |w| {
            Some(f64::from(u8::from(w.snapshot.is_rebalancing)))
        }),
        both("rebalance-max-time-ms", |w| measured(w.snapshot.times.max)),
        both("rebalance-avg-time-ms", |w| measured(w.snapshot.times.average())),
        both("time-since-last-rebalance-ms", |w| {
            let seconds = w.snapshot.seconds_since_rebalance;
            Some(seconds.map_or(f64::INFINITY, |seconds| seconds * 1_000.0))
        }),
    ]
}

fn coordinator<'a>() -> Vec<Attribute<&'a Worker<'a>>> {
    vec![
        both("assigned-connectors", |w| Some(length(w.connectors))),
        both("assigned-tasks", |w| Some(length(w.tasks))),
        both("heartbeat-total", |w| Some(number(w.snapshot.heartbeats))),
        full("heartbeat-rate", |w| {
            Some(number(w.snapshot.heartbeats) / w.seconds)
        }),
        both("last-heartbeat-seconds-ago", |w| {
            w.snapshot.seconds_since_heartbeat
        }),
        both("join-total", |w| Some(number(w.snapshot.registrations))),
        full("join-rate", |w| {
            Some(number(w.snapshot.registrations) / w.seconds)
        }),
        both("rebalance-total", |w| Some(number(w.snapshot.rebalances))),
        full("rebalance-rate-per-hour", |w| {
            Some(number(w.snapshot.rebalances) / w.seconds * SECONDS_IN_HOUR)
        }),
        both("rebalance-latency-total", |w| Some(w.snapshot.rebalance_ms)),
        both("rebalance-latency-avg", |w| measured(w.snapshot.times.average())),
        full("rebalance-latency-max", |w| measured(w.snapshot.times.max)),
        both("last-rebalance-seconds-ago", |w| {
            w.snapshot.seconds_since_rebalance
        }),
    ]
}
