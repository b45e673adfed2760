//! The metrics of ordered copies: the rows that their sinks write, and the local log that can replace Kafka.

use std::borrow::Cow;

use towpath_kafka_api::LogUsage;
use towpath_runtime::diagnostics::{Diagnostics, UnitActivity};
use towpath_telemetry::metrics::{Kind, Samples, number};

use super::names::CONNECTOR;

pub(super) fn write_rows(out: &mut dyn Samples, diagnostics: &Diagnostics, units: &[UnitActivity]) {
    let help = "Rows that the sink of an ordered copy has loaded or changed";
    out.family("towpath_copy_rows_total", Kind::Counter, help);
    for UnitActivity { unit, .. } in units {
        if let Some(rows) = diagnostics.copies().row_count(unit) {
            let connector = Cow::Borrowed(unit.connector_name().as_str());
            out.sample(&[(CONNECTOR, connector)], number(rows));
        }
    }
}

pub(super) fn write_local_log(out: &mut dyn Samples, usage: LogUsage) {
    let gauges = [
        (
            "towpath_local_log_bytes",
            "The size of the local log",
            usage.bytes,
        ),
        (
            "towpath_local_log_limit_bytes",
            "The current size limit of the local log",
            usage.limit_bytes,
        ),
        (
            "towpath_local_log_filling",
            "1 while unread changes fill half of the limit",
            usage.is_filling.into(),
        ),
        (
            "towpath_disk_free_bytes",
            "The free space on the disk of the data directory",
            usage.disk_free_bytes,
        ),
    ];
    for (name, help, value) in gauges {
        out.family(name, Kind::Gauge, help);
        out.sample(&[], number(value));
    }
    write_disk_full(out, usage.is_disk_full);
}

/// Writes the one metric that a process also has while a full disk keeps its worker from starting.
pub fn write_disk_full(out: &mut dyn Samples, is_full: bool) {
    let help = "1 while the disk of the data directory is full";
    out.family("towpath_disk_full", Kind::Gauge, help);
    out.sample(&[], number(is_full.into()));
}
