//! Decides when a scheduled source may stop.

use std::time::Duration;

use tokio::time::Instant;
use towpath_connect::copy::{CopyReport, LoadState, TableReport, TableState};
use towpath_connect::source::SourceActivity;

use crate::source::Writer;

/// How long a scheduled run waits for a first report, before it ends without a sink. A sink on the same schedule
/// must first join its consumer group.
const REPORT_WAIT: Duration = Duration::from_secs(10);

/// A run of the connector's schedule, as opposed to a run of the stream.
#[derive(Debug)]
pub struct ScheduledRun {
    pub number: u64,
    began: Instant,
    /// The server's time at its start.
    pub time: i64,
    /// Whether the stream has passed a check since then.
    pub is_reached: bool,
    is_complete: bool,
}

impl ScheduledRun {
    pub fn new(number: u64, time: i64) -> Self {
        Self {
            number,
            began: Instant::now(),
            time,
            is_reached: false,
            is_complete: false,
        }
    }

    /// Returns true once, when the sinks need nothing more.
    pub fn complete(&mut self, writer: &mut Writer, reports: &[CopyReport]) -> bool {
        if !self.is_reached || self.is_complete {
            return false;
        }
        let needs_load = |table: &TableReport| {
            (table.state == TableState::Loading || table.load != LoadState::None)
                && writer
                    .table(table.id)
                    .is_some_and(|table| table.withheld.is_none())
        };
        // Only a sink that has read this far knows which loads it needs.
        let is_served = |report: &CopyReport| {
            report.run == writer.run()
                && report.has_catalog
                && report.commit_time >= self.time
                && !report.tables.iter().any(needs_load)
        };
        self.is_complete = !writer.has_loads()
            && reports.iter().all(is_served)
            && (!reports.is_empty() || self.began.elapsed() >= REPORT_WAIT);
        if self.is_complete {
            writer.flush();
        }
        self.is_complete
    }

    /// `None` while the log has to be read.
    pub fn activity(&self, writer: &Writer) -> Option<SourceActivity> {
        if self.is_complete && !writer.has_output() && !writer.is_in_transaction() {
            return Some(SourceActivity::CaughtUp { run: self.number });
        }
        self.is_reached
            .then_some(SourceActivity::Busy("waiting for the sink and its loads"))
    }
}
