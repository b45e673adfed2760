//! The metrics of rate limits and the memory budget. They have no samples unless a limit applies.

use std::borrow::Cow;

use towpath_runtime::diagnostics::UnitActivity;
use towpath_runtime::limits::{Limits, Share};
use towpath_telemetry::metrics::{Kind, Samples, length, number};

use super::names::{CONNECTOR, TASK, jmx};

pub(super) fn write_limits(out: &mut dyn Samples, limits: &Limits, units: &[UnitActivity]) {
    let shares = limits.rates.shares();
    let mut write_shares = |name: &str, help: &str, value: fn(Share) -> f64| {
        out.family(name, Kind::Gauge, help);
        for (connector, shares) in &shares {
            for (unit, share) in [("records", shares.records), ("bytes", shares.bytes)] {
                if let Some(share) = share {
                    let labels = [(CONNECTOR, jmx(connector)), ("unit", Cow::Borrowed(unit))];
                    out.sample(&labels, value(share));
                }
            }
        }
    };

    write_shares(
        "towpath_connector_rate_limit",
        "A connector's rate limit per second, across all workers",
        |share| number(share.limit),
    );
    write_shares(
        "towpath_connector_rate_share",
        "This worker's share of a connector's rate limit, per second",
        |share| share.per_second,
    );

    out.family(
        "towpath_task_throttled_seconds_total",
        Kind::Counter,
        "How long a task has waited for a limit",
    );
    write_tasks(out, units, |task| {
        let micros = task.meter.throttled_micros.get();
        (micros > 0).then(|| number(micros) / 1e6)
    });

    let Some(budget) = limits.memory.bytes() else {
        return;
    };
    out.family(
        "towpath_worker_memory_budget_bytes",
        Kind::Gauge,
        "The worker's memory budget",
    );
    out.sample(&[], number(budget));

    out.family(
        "towpath_worker_memory_pressure",
        Kind::Gauge,
        "1 while the worker's memory is close to its budget",
    );
    out.sample(&[], f64::from(u8::from(limits.memory.is_under_pressure())));

    out.family(
        "towpath_task_buffered_bytes",
        Kind::Gauge,
        "Estimated memory of the records that a task holds",
    );
    write_tasks(out, units, |task| Some(length(task.meter.buffered_bytes())));
}

fn write_tasks(out: &mut dyn Samples, units: &[UnitActivity], value: fn(&UnitActivity) -> Option<f64>) {
    for activity in units {
        if let Some((task, value)) = activity.unit.task_number().zip(value(activity)) {
            let connector = jmx(activity.unit.connector_name().as_str());
            out.sample(
                &[(CONNECTOR, connector), (TASK, Cow::Owned(task.to_string()))],
                value,
            );
        }
    }
}
