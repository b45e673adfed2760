//! The metric groups of connectors and tasks.

use std::borrow::Cow;

use towpath_connect::PluginKind;
use towpath_connect::metrics::SourceProgress;
use towpath_runtime::diagnostics::UnitActivity;
use towpath_runtime::meter::{TaskMeter, TaskStats, WindowStats};
use towpath_telemetry::metrics::{Kind, Label, Samples, number};
use towpath_types::UnitState;

use super::names::{Attribute, CONNECTOR, Group, Names, Row, STATUS, TASK, both, full, jmx, measured, write};

pub(super) const CONNECTOR_GROUP: Group = Group {
    domain: "connect",
    name: "connector",
};
pub(super) const TASK_GROUP: Group = Group {
    domain: "connect",
    name: "connector-task",
};
const SOURCE_GROUP: Group = Group {
    domain: "connect",
    name: "source-task",
};
const SINK_GROUP: Group = Group {
    domain: "connect",
    name: "sink-task",
};
const ERROR_GROUP: Group = Group {
    domain: "connect",
    name: "task-error",
};
/// Counts each task's records by outcome.
const RECORDS: &str = "towpath_task_records_total";
const OUTCOME: &str = "outcome";

/// A task and its measurements over the last minute.
pub(super) struct Task<'a> {
    pub(super) activity: &'a UnitActivity,
    measured: TaskStats,
}

impl Task<'_> {
    fn meter(&self) -> &TaskMeter {
        &self.activity.meter
    }

    fn is(&self, kind: PluginKind) -> bool {
        self.activity
            .plugin
            .as_ref()
            .is_some_and(|plugin| plugin.kind() == kind)
    }
}

/// Returns one row for each task in `units`, in order.
pub(super) fn rows(units: &[UnitActivity]) -> Vec<Row<'_, Task<'_>>> {
    let tasks = units.iter().filter_map(|activity| {
        let task = activity.unit.task_number()?;
        Some(Row {
            labels: vec![
                (CONNECTOR, jmx(activity.unit.connector_name().as_str())),
                (TASK, Cow::Owned(task.to_string())),
            ],
            subject: Task {
                activity,
                measured: activity.meter.stats(),
            },
        })
    });
    tasks.collect()
}

/// Writes the metric groups of all tasks.
pub(super) fn write_tasks(out: &mut dyn Samples, names: Names, tasks: Vec<Row<'_, Task<'_>>>) {
    write(out, names, TASK_GROUP, &task(), &tasks);
    if names == Names::Strimzi {
        out.family(
            &names.name(TASK_GROUP, STATUS),
            Kind::Gauge,
            "1 for the state that the task is in",
        );
        for row in &tasks {
            let mut labels = row.labels.clone();
            labels.push((STATUS, Cow::Borrowed(word(row.subject.activity.state))));
            out.sample(&labels, 1.0);
        }
    }

    write(out, names, ERROR_GROUP, &errors(), &tasks);
    write_outcomes(out, &tasks);

    out.family(
        "towpath_task_waiting_seconds",
        Kind::Gauge,
        "How long a running task has waited for Kafka or the external system",
    );
    for row in &tasks {
        out.sample(&row.labels, row.subject.activity.waited.as_secs_f64());
    }

    out.family(
        "towpath_task_skipping",
        Kind::Gauge,
        "1 while a running task has skipped every recent record because of errors",
    );
    for row in &tasks {
        out.sample(&row.labels, f64::from(u8::from(row.subject.activity.is_skipping)));
    }

    let (sources, rest): (Vec<_>, Vec<_>) = tasks
        .into_iter()
        .partition(|row| row.subject.is(PluginKind::Source));
    write(out, names, SOURCE_GROUP, &source(), &sources);
    write_progress(out, &sources);

    let sinks: Vec<_> = rest
        .into_iter()
        .filter(|row| row.subject.is(PluginKind::Sink))
        .collect();
    write(out, names, SINK_GROUP, &sink(), &sinks);

    out.family(
        "towpath_task_lag_records",
        Kind::Gauge,
        "Records that a sink task has yet to write",
    );
    for row in &sinks {
        if let Some(lag) = row.subject.measured.lag {
            out.sample(&row.labels, number(lag));
        }
    }
}

/// Writes the progress that source tasks report.
fn write_progress(out: &mut dyn Samples, sources: &[Row<'_, Task<'_>>]) {
    type Read = fn(&SourceProgress) -> Option<u64>;
    const GAUGES: [(&str, &str, Read); 6] = [
        (
            "towpath_task_source_lag_bytes",
            "Bytes of the source's log after the position that the task has confirmed",
            |progress| progress.lag_bytes,
        ),
        (
            "towpath_task_source_retained_bytes",
            "Bytes of log that the source retains for the task",
            |progress| progress.retained_bytes,
        ),
        (
            "towpath_task_snapshot_tables",
            "Tables of the snapshot in progress",
            |progress| Some(progress.snapshot?.tables),
        ),
        (
            "towpath_task_snapshot_tables_done",
            "Tables that the snapshot in progress has read",
            |progress| Some(progress.snapshot?.tables_done),
        ),
        (
            "towpath_task_snapshot_rows_estimated",
            "Estimated rows of the snapshot in progress",
            |progress| Some(progress.snapshot?.estimated_rows),
        ),
        (
            "towpath_task_snapshot_rows_done",
            "Rows that the snapshot in progress has read",
            |progress| Some(progress.snapshot?.rows_done),
        ),
    ];

    let reported = sources
        .iter()
        .filter_map(|row| Some((row, row.subject.meter().source_progress()?)));
    let reported: Vec<_> = reported.collect();
    for (name, help, read) in GAUGES {
        out.family(name, Kind::Gauge, help);
        for (row, progress) in &reported {
            if let Some(value) = read(progress) {
                out.sample(&row.labels, number(value));
            }
        }
    }
}

/// Writes the number of records read, and the number for each outcome.
fn write_outcomes(out: &mut dyn Samples, tasks: &[Row<'_, Task<'_>>]) {
    out.family(
        "towpath_task_records_read_total",
        Kind::Counter,
        "Records that tasks have polled or consumed",
    );
    for row in tasks {
        out.sample(&row.labels, number(row.subject.meter().read.get()));
    }

    out.family(RECORDS, Kind::Counter, "Records that tasks have read, by outcome");
    for row in tasks {
        let meter = row.subject.meter();
        let skipped = meter.skipped.get();
        let letters = meter.dead_letters.get();
        let outcomes = [
            ("delivered", meter.net_delivered()),
            ("filtered", meter.filtered.get()),
            ("skipped", skipped.saturating_sub(letters)),
            ("dead_letter", letters),
            ("failed", meter.failed.get()),
        ];

        let mut labels: Vec<Label<'_>> = row.labels.clone();
        labels.push((OUTCOME, Cow::Borrowed("")));
        for (outcome, records) in outcomes {
            if let Some((_, value)) = labels.last_mut() {
                *value = Cow::Borrowed(outcome);
            }
            out.sample(&labels, number(records));
        }
    }
}

/// A label name, and the function that returns its value for a connector instance.
type Fact = (&'static str, fn(&UnitActivity) -> Option<&'static str>);

/// Writes the status, class, type and version of each connector instance.
pub(super) fn write_connectors(out: &mut dyn Samples, names: Names, units: &[UnitActivity]) {
    let instances = || units.iter().filter(|unit| unit.unit.task_number().is_none());
    let facts: [Fact; 4] = [
        ("status", |unit| Some(word(unit.state))),
        ("connector_class", |unit| Some(unit.plugin.as_ref()?.class)),
        ("connector_type", |unit| match unit.plugin.as_ref()?.kind() {
            PluginKind::Source => Some("source"),
            PluginKind::Sink => Some("sink"),
            _ => None,
        }),
        ("connector_version", |unit| Some(unit.plugin.as_ref()?.version)),
    ];

    if names == Names::Confluent {
        out.family(
            "kafka_connect_connector_metrics",
            Kind::Untyped,
            "Status, class, type and version of a connector",
        );
    }

    for (key, value) in facts {
        if names == Names::Strimzi {
            let name = names.name(CONNECTOR_GROUP, key);
            out.family(&name, Kind::Gauge, "Always 1; the labels describe the connector");
        }
        for unit in instances() {
            if let Some(value) = value(unit) {
                let connector = jmx(unit.unit.connector_name().as_str());
                out.sample(&[(key, Cow::Borrowed(value)), (CONNECTOR, connector)], 1.0);
            }
        }
    }
}

/// The state as Kafka Connect's metrics name it.
pub(super) fn word(state: UnitState) -> &'static str {
    match state {
        UnitState::Unassigned => "unassigned",
        UnitState::Running => "running",
        UnitState::Paused => "paused",
        UnitState::Failed => "failed",
        UnitState::Restarting => "restarting",
        UnitState::Stopped => "stopped",
    }
}

fn average(window: &WindowStats) -> Option<f64> {
    measured(window.average())
}

fn share(window: &WindowStats) -> f64 {
    window.average().unwrap_or(0.0)
}

fn task<'a>() -> Vec<Attribute<Task<'a>>> {
    vec![
        both("running-ratio", |t| Some(t.activity.running_ratio)),
        both("pause-ratio", |t| Some(t.activity.paused_ratio)),
        both("offset-commit-max-time-ms", |t| {
            measured(t.measured.commit_time.max)
        }),
        both("offset-commit-avg-time-ms", |t| average(&t.measured.commit_time)),
        both("batch-size-max", |t| measured(t.measured.read.max)),
        both("batch-size-avg", |t| average(&t.measured.read)),
        full("offset-commit-success-percentage", |t| {
            Some(share(&t.measured.commits))
        }),
        full("offset-commit-failure-percentage", |t| {
            let commits = &t.measured.commits;
            Some(if commits.count == 0 {
                0.0
            } else {
                1.0 - share(commits)
            })
        }),
    ]
}

fn source<'a>() -> Vec<Attribute<Task<'a>>> {
    vec![
        both("source-record-poll-total", |t| Some(number(t.meter().read.get()))),
        both("source-record-poll-rate", |t| Some(t.measured.read.rate())),
        both("source-record-write-total", |t| {
            Some(number(t.meter().delivered.get()))
        }),
        both("source-record-write-rate", |t| Some(t.measured.delivered.rate())),
        both("poll-batch-max-time-ms", |t| measured(t.measured.batch_time.max)),
        both("poll-batch-avg-time-ms", |t| average(&t.measured.batch_time)),
        both("source-record-active-count", |t| {
            Some(number(t.measured.active_now))
        }),
        full("source-record-active-count-max", |t| {
            measured(t.measured.active.max)
        }),
        full("source-record-active-count-avg", |t| average(&t.measured.active)),
        // Present only for tasks that use transactions.
        full("transaction-size-min", |t| t.measured.transactions.min),
        both("transaction-size-max", |t| t.measured.transactions.max),
        both("transaction-size-avg", |t| t.measured.transactions.average()),
    ]
}

fn sink<'a>() -> Vec<Attribute<Task<'a>>> {
    vec![
        both("sink-record-read-total", |t| Some(number(t.meter().read.get()))),
        both("sink-record-read-rate", |t| Some(t.measured.read.rate())),
        both("sink-record-send-total", |t| {
            Some(number(t.meter().delivered.get()))
        }),
        both("sink-record-send-rate", |t| Some(t.measured.delivered.rate())),
        both("sink-record-active-count", |t| {
            Some(number(t.measured.active_now))
        }),
        full("sink-record-active-count-max", |t| {
            measured(t.measured.active.max)
        }),
        full("sink-record-active-count-avg", |t| average(&t.measured.active)),
        both("partition-count", |t| Some(number(t.measured.partitions))),
        both("offset-commit-seq-no", |t| {
            Some(number(t.meter().commits.get() + t.meter().failed_commits.get()))
        }),
        both("offset-commit-completion-total", |t| {
            Some(number(t.meter().commits.get()))
        }),
        both("offset-commit-completion-rate", |t| {
            Some(t.measured.commits.rate())
        }),
        // Always zero: Kafka Connect skips commit responses that arrive out of order, but Towpath awaits each commit.
        both("offset-commit-skip-total", |_| Some(0.0)),
        both("offset-commit-skip-rate", |_| Some(0.0)),
        both("put-batch-max-time-ms", |t| measured(t.measured.batch_time.max)),
        both("put-batch-avg-time-ms", |t| average(&t.measured.batch_time)),
    ]
}

fn errors<'a>() -> Vec<Attribute<Task<'a>>> {
    vec![
        both("total-record-failures", |t| {
            // `errors` counts each record once, so add the failed attempts that were retried.
            Some(number(t.meter().errors.get() + t.meter().retries.get()))
        }),
        both("total-record-errors", |t| Some(number(t.meter().errors.get()))),
        both("total-records-skipped", |t| Some(number(t.meter().skipped.get()))),
        both("total-retries", |t| Some(number(t.meter().retries.get()))),
        both("total-errors-logged", |t| {
            Some(number(t.meter().errors_logged.get()))
        }),
        both("deadletterqueue-produce-requests", |t| {
            Some(number(t.meter().dead_letters.get()))
        }),
        both("deadletterqueue-produce-failures", |t| {
            Some(number(t.meter().lost_dead_letters.get()))
        }),
        both("last-error-timestamp", |t| {
            Some(number(t.measured.last_error_ms.unsigned_abs()))
        }),
    ]
}
