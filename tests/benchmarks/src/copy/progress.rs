//! Waits until a connector's records have arrived, with queries that are cheap enough not to affect the measurement.

use std::time::{Duration, Instant};

use towpath_testkit::process::Usage;

use super::search::Search;
use super::tables::{COPIES, Tables};
use crate::Outcome;
use crate::cdc::postgres::Postgres;
use crate::network::observer::{self, Observer};
use crate::rest::Rest;

/// The limits of the pause between polls. It shrinks towards the expected end of the run.
const MIN_PAUSE: Duration = Duration::from_millis(10);
const MAX_PAUSE: Duration = Duration::from_millis(100);
/// How often a connector that makes no progress is checked for failure.
const FAILURE_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// A run fails if it makes no progress for this long. Debezium can take minutes to start with 2,000 tables.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_secs(300);

/// A running Towpath or Kafka Connect.
pub(crate) struct Runtime<'r> {
    pub(crate) rest: &'r Rest,
    /// The worker and the control plane, or the JVM.
    pub(crate) pids: Vec<u32>,
}

/// Where a connector writes.
pub(super) enum Destination<'d> {
    Topics(&'d Observer, &'d [String]),
    Copies(&'d Postgres, &'d Tables),
    Indexes(Search<'d>),
}

impl Runtime<'_> {
    /// The CPU time and the peak resident bytes, summed over the processes.
    pub(crate) fn usage(&self) -> Outcome<(Duration, u64)> {
        let mut cpu = Duration::ZERO;
        let mut peak_bytes = 0;
        for &pid in &self.pids {
            let usage = Usage::of(pid).map_err(|reason| format!("cannot measure process {pid}: {reason}"))?;
            cpu += usage.cpu;
            peak_bytes += usage.peak_resident_bytes;
        }
        Ok((cpu, peak_bytes))
    }

    /// Lowers each process's peak memory to its current value.
    pub(crate) fn reset_peaks(&self) -> std::io::Result<()> {
        self.pids
            .iter()
            .try_for_each(|pid| std::fs::write(format!("/proc/{pid}/clear_refs"), "5"))
    }

    /// Fails if a process has exited or a task has failed.
    pub(crate) async fn check(&self, connector: &str) -> Outcome<()> {
        self.usage()?;
        match self.rest.failure(connector).await {
            Some(trace) => Err(format!("the task of connector \"{connector}\" has failed: {trace}").into()),
            None => Ok(()),
        }
    }

    pub(super) async fn await_records(
        &self,
        connector: &str,
        destination: &Destination<'_>,
        count: u32,
    ) -> Outcome<()> {
        let began = Instant::now();
        let mut records = 0_u32;
        let mut progressed = began;
        let mut checked = began;
        while records < count {
            // Pause for a quarter of the time that the remaining records would take at the average rate so far.
            let pause = (began.elapsed() * (count - records) / 4).checked_div(records);
            tokio::time::sleep(pause.unwrap_or(MAX_PAUSE).clamp(MIN_PAUSE, MAX_PAUSE)).await;
            let arrived = destination.arrived(records).await?;
            if arrived > records {
                records = arrived;
                progressed = Instant::now();
                checked = Instant::now();
            } else if checked.elapsed() > FAILURE_CHECK_INTERVAL {
                checked = Instant::now();
                self.check(connector).await?;
                if progressed.elapsed() > STALL_TIMEOUT {
                    return Err(format!(
                        "connector \"{connector}\" stalled after {records} of {count} records"
                    )
                    .into());
                }
            }
        }
        Ok(())
    }
}

impl Destination<'_> {
    /// Returns the number of records that have arrived. `known` is the highest earlier result.
    async fn arrived(&self, known: u32) -> Outcome<u32> {
        match self {
            Self::Topics(kafka, topics) => Ok(u32::try_from(observer::sum(&kafka.ends(topics, 1)?)?)?),
            Self::Copies(postgres, tables) => copied_rows(postgres, tables, known).await,
            Self::Indexes(search) => search.writes().await,
        }
    }
}

/// Counts the rows up to the first incomplete copy, so that most polls query one table. The highest ID is used as the
/// count until the last row has arrived.
async fn copied_rows(postgres: &Postgres, tables: &Tables, known: u32) -> Outcome<u32> {
    let rows = tables.rows;
    let complete = known / tables.rows;
    let mut total = complete * rows;
    for name in tables.names.iter().skip(usize::try_from(complete)?) {
        let sql = format!(
            "SELECT (CASE WHEN max(id) = {rows} THEN (SELECT count(*) FROM {COPIES}.{name}) \
             ELSE coalesce(max(id), 0) END)::text FROM {COPIES}.{name}"
        );
        let copied: u32 = postgres.text(&sql).await?.parse()?;
        total += copied;
        if copied < rows {
            break;
        }
    }
    Ok(total)
}
