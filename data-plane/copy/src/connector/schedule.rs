//! Decides when a scheduled source may stop.

use std::time::Duration;

use tokio::time::Instant;
use towpath_connect::copy::{CopyReport, LoadState, TableReport, TableState};
use towpath_connect::source::SourceActivity;

use crate::source::Writer;

/// How long a scheduled run waits for a sink's first report.
/// A sink on the same schedule needs time to join its consumer group.
const REPORT_WAIT: Duration = Duration::from_secs(10);

/// One scheduled execution of the connector. Unrelated to the stream's run numbers.
#[derive(Debug)]
pub struct ScheduledRun {
    pub number: u64,
    began: Instant,
    /// The database server's time when the run started.
    pub time: i64,
    /// Whether the source has read the log up to a catalog check made after `time`.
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

    /// Marks the run complete if all sinks have caught up and need no loads.
    /// Returns `true` only on the call that completes it.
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

        // A sink knows which loads it needs only after it has read the stream up to `self.time`.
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

    /// The activity to report to the runtime. `None` while the source is still catching up with the log.
    pub fn activity(&self, writer: &Writer) -> Option<SourceActivity> {
        if self.is_complete && !writer.has_output() && !writer.is_in_transaction() {
            return Some(SourceActivity::CaughtUp { run: self.number });
        }
        self.is_reached
            .then_some(SourceActivity::Busy("waiting for the sink and its loads"))
    }
}
