//! Measures the slot's lag and retained WAL, in a Tokio task with the [`Monitor`] connection. The stream cannot provide
//! these figures: its keepalives carry the position that the server has decoded, not the end of the log, and a task
//! that is paused or reading a snapshot receives none. The same Tokio task also repeats the validation checks.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use towpath_cdc::Metrics;
use towpath_cdc::validation::{CheckSchedule, ServerFindings};
use towpath_connect::{ConfigMap, Finding, FindingKind, Result, Severity};
use towpath_postgres_wire::{Error, Lsn, Tuple, quote_literal};
use tracing::Instrument;

use super::checks::ServerChecks;
use super::database::parsed;
use super::monitor::{Monitor, TIMEOUT};
use super::slot::WAL_END;
use crate::keys::RETENTION_KEY;
use crate::settings::Settings;

/// The pause between measurements.
const INTERVAL: Duration = Duration::from_secs(5);
/// A task that has not read for this long is paused or blocked, so its slot cannot advance.
const MAX_READ_PAUSE: Duration = Duration::from_secs(10);
/// The age at which a transaction counts as long. A shorter one is part of the normal load, however much it writes.
const LONG_TRANSACTION: Duration = Duration::from_secs(60);
/// How long the lag may stay above the threshold without reaching a new minimum. The lag falls only at an offset
/// commit, so this is several times the default `offset.flush.interval.ms`.
const MAX_TIME_BEHIND: Duration = Duration::from_secs(300);

/// For a slot `s`, the missing or inactive standby slots for which the server holds back its changes.
const ABSENT_STANDBYS: &str = "SELECT pg_catalog.string_agg(name, ', ') FROM pg_catalog.regexp_split_to_table( \
    pg_catalog.lower(pg_catalog.current_setting('synchronized_standby_slots', true)), '[^a-z0-9_]+') name \
    WHERE name <> '' AND pg_catalog.to_jsonb(s) ->> 'failover' = 'true' AND NOT pg_catalog.pg_is_in_recovery() \
    AND NOT EXISTS (SELECT FROM pg_catalog.pg_replication_slots p WHERE p.slot_name::text = name AND p.active)";

/// The background measurement of the slot, which runs until this value is dropped.
pub(crate) struct Backlog {
    settings: Arc<Settings>,
    retention: watch::Sender<Retention>,
    absent_standbys: watch::Receiver<Option<String>>,
    read_at: Instant,
    _watcher: JoinSet<()>,
}

/// The validation checks that are repeated between the measurements.
struct RepeatedChecks {
    checks: &'static dyn ServerChecks,
    config: ConfigMap,
    schedule: CheckSchedule,
}

/// One measurement of the slot, in bytes of WAL.
#[derive(Clone, Copy, Debug)]
struct Sample {
    wal_end: u64,
    lag: u64,
    retained: u64,
    /// How much more the server can write before it invalidates the slot, if it has a limit.
    safe: Option<i64>,
    /// The ID of the oldest open write transaction.
    oldest_xid: Option<u64>,
}

/// The conclusions from the measurements. The amount of retained WAL alone is no evidence of a problem: on a busy
/// server, even a slot that keeps up exceeds the threshold before every offset commit.
#[derive(Clone, Copy, Debug, Default)]
struct Retention {
    /// The slot has used more than half of `max_slot_wal_keep_size`.
    is_near_limit: bool,
    /// A long transaction alone retains more than the threshold.
    is_held: bool,
    /// The lowest lag since it exceeded the threshold, and the time of that measurement.
    lowest_lag: Option<(u64, Instant)>,
    /// The ID of the oldest open transaction, with the end of the log and the time when it was first seen.
    transaction: Option<(u64, u64, Instant)>,
}

impl Retention {
    fn next(self, sample: Sample, threshold: u64, now: Instant) -> Self {
        let mut next = Self::default();
        if threshold == 0 {
            return next;
        }

        if let Some(safe) = sample.safe {
            let limit = sample.retained.saturating_add_signed(safe) / 2;
            // The finding clears at a lower level, so that it does not flap.
            next.is_near_limit = sample.retained > if self.is_near_limit { limit / 4 * 3 } else { limit };
            return next;
        }

        if sample.lag > threshold {
            let earlier = self.lowest_lag.filter(|(lowest, _)| *lowest <= sample.lag);
            next.lowest_lag = earlier.or(Some((sample.lag, now)));
        }

        next.transaction = sample.oldest_xid.map(|xid| {
            let earlier = self.transaction.filter(|(known, ..)| *known == xid);
            earlier.unwrap_or((xid, sample.wal_end, now))
        });
        next.is_held = next.transaction.is_some_and(|(_, start, seen_at)| {
            let held = sample.wal_end.saturating_sub(start).min(sample.retained);
            held > threshold && now - seen_at >= LONG_TRANSACTION
        });
        next
    }

    /// Why the slot retains more than the threshold, unless it keeps up or is catching up.
    fn cause(&self, read_at: Instant, now: Instant) -> Option<&'static str> {
        if self.is_held {
            return Some("a long transaction is open");
        }
        let (_, lowest_at) = self.lowest_lag?;
        if now - read_at >= MAX_READ_PAUSE {
            return Some("the task is paused or blocked");
        }
        (now - lowest_at >= MAX_TIME_BEHIND).then_some("the task is not catching up")
    }
}

impl Backlog {
    pub(crate) fn watch(
        monitor: Arc<Monitor>,
        checks: &'static dyn ServerChecks,
        config: ConfigMap,
        metrics: Arc<Metrics>,
        findings: ServerFindings,
    ) -> Self {
        let settings = Arc::clone(&monitor.settings);
        let retention = watch::Sender::new(Retention::default());
        let (standbys, absent_standbys) = watch::channel(None);
        let mut watcher = JoinSet::new();
        if settings.common.snapshot.mode.streams {
            let schedule = CheckSchedule::new(findings);
            let checks = RepeatedChecks {
                checks,
                config,
                schedule,
            };
            let measurements = measure(monitor, metrics, checks, (retention.clone(), standbys));
            watcher.spawn(measurements.in_current_span());
        }
        Self {
            settings,
            retention,
            absent_standbys,
            read_at: Instant::now(),
            _watcher: watcher,
        }
    }

    /// Notes that the task has read. After a snapshot or a pause, this restarts the time that the task has to catch up,
    /// from its current lag.
    pub(crate) fn note_read(&mut self, is_in_snapshot: bool) {
        let now = Instant::now();
        if is_in_snapshot || now - self.read_at >= MAX_READ_PAUSE {
            self.retention.send_modify(|state| state.lowest_lag = None);
        }
        self.read_at = now;
    }

    pub(crate) fn standby_finding(&self) -> Option<Finding> {
        let names = self.absent_standbys.borrow().clone()?;
        let message = format!(
            "the server holds back new changes, because no standby is connected to these slots: {names}"
        );
        let fix = "start the standby, or remove its slot from the server's `synchronized_standby_slots` and reload the \
                   configuration, after which a failover to that standby can need a new snapshot";
        Some(Finding::new(
            FindingKind::NoProgress,
            Severity::Degraded,
            message,
            fix,
        ))
    }

    /// Returns a finding about the WAL that the slot retains. A slot cannot advance during a snapshot, so retention is
    /// then reported only if the server may invalidate the slot.
    pub(crate) fn finding(&self, is_in_snapshot: bool) -> Option<Finding> {
        let slot = &self.settings.slot;
        let retention = *self.retention.borrow();
        let (amount, setting) = if retention.is_near_limit {
            let amount = "much of the WAL that `max_slot_wal_keep_size` allows, and the server invalidates it at that limit";
            (amount.to_owned(), "max_slot_wal_keep_size")
        } else if is_in_snapshot {
            return None;
        } else {
            let cause = retention.cause(self.read_at, Instant::now())?;
            let mebibytes = slot.retention_threshold >> 20;
            let amount =
                format!("much WAL (over {mebibytes} MiB), which can fill the server's disk, because {cause}");
            (amount, RETENTION_KEY)
        };

        let message = format!("the slot `{}` retains {amount}", slot.name);
        let fix = format!(
            "check that the connector keeps up and commits its offsets, and end long transactions; if this amount is \
             normal, raise `{setting}`"
        );
        Some(Finding::new(
            FindingKind::RetainedLog,
            Severity::Degraded,
            message,
            fix,
        ))
    }
}

impl RepeatedChecks {
    /// Runs the checks that are due, and keeps the connection only if they succeed.
    async fn run(&mut self, monitor: &Monitor) -> Result<()> {
        let mut kept = monitor.kept.lock().await;
        let Ok(opened) = timeout(TIMEOUT, monitor.take_or_open(&mut kept)).await else {
            return Ok(());
        };

        let mut connection = opened?;
        self.checks
            .run_due(
                &mut self.schedule,
                &mut connection,
                &monitor.settings,
                &self.config,
            )
            .await?;
        *kept = Some(connection);
        Ok(())
    }
}

async fn measure(
    monitor: Arc<Monitor>,
    metrics: Arc<Metrics>,
    mut checks: RepeatedChecks,
    (retention, absent_standbys): (watch::Sender<Retention>, watch::Sender<Option<String>>),
) {
    loop {
        if let Err(error) = checks.run(&monitor).await {
            tracing::debug!(%error, "failed to check the server");
        }

        let (slot, error) = match read_slot(&monitor).await {
            Ok(slot) => (slot, None),
            Err(error) => (None, Some(error.to_string())),
        };
        checks.schedule.note_connection(error);
        absent_standbys.send_replace(slot.as_ref().and_then(|row| parsed(row, 5)));

        let position = |index| parsed::<Lsn>(slot.as_ref()?, index);
        let bytes_after = |index| Some(position(0)?.0.saturating_sub(position(index)?.0));
        metrics.set_backlog(bytes_after(1), bytes_after(2));

        if let (Some(row), Some(end), Some(lag), Some(retained)) =
            (&slot, position(0), bytes_after(1), bytes_after(2))
        {
            let sample = Sample {
                wal_end: end.0,
                lag,
                retained,
                safe: parsed(row, 3),
                oldest_xid: parsed(row, 4),
            };
            let threshold = monitor.settings.slot.retention_threshold;
            retention.send_modify(|state| *state = state.next(sample, threshold, Instant::now()));
        }

        sleep(INTERVAL).await;
    }
}

/// Returns the end of the log, the slot's confirmed and restart positions, its `safe_wal_size`, which PostgreSQL 12
/// lacks, the oldest open write transaction, and the absent standbys.
async fn read_slot(monitor: &Monitor) -> Result<Option<Tuple>, Error> {
    let sql = format!(
        "SELECT {WAL_END}, confirmed_flush_lsn, restart_lsn, pg_catalog.to_jsonb(s) ->> 'safe_wal_size', \
         (SELECT min(x) FROM pg_catalog.txid_snapshot_xip(pg_catalog.txid_current_snapshot()) x), ({ABSENT_STANDBYS}) \
         FROM pg_catalog.pg_replication_slots s WHERE slot_name = {}",
        quote_literal(&monitor.settings.slot.name)
    );
    monitor.query(&sql).await
}

#[cfg(test)]
mod tests {
    use super::*;

    const THRESHOLD: u64 = 100;

    /// Simulates ten minutes of a reading task on a server that writes 10 bytes a second, and returns the seconds that
    /// have a finding.
    fn reported(lag_at: fn(u64) -> u64, xid_at: fn(u64) -> Option<u64>) -> Vec<u64> {
        let start = Instant::now();
        let mut retention = Retention::default();
        let is_reported = |second: &u64| {
            let now = start + Duration::from_secs(*second);
            let sample = Sample {
                wal_end: second * 10,
                lag: lag_at(*second),
                retained: lag_at(*second) + 750,
                safe: None,
                oldest_xid: xid_at(*second),
            };
            retention = retention.next(sample, THRESHOLD, now);
            retention.cause(now, now).is_some()
        };
        (0..600).step_by(5).filter(is_reported).collect()
    }

    #[test]
    fn slot_that_keeps_up_or_catches_up_is_not_reported() {
        assert_eq!(
            reported(|second| second % 60 * 10, |second| Some(second / 40)),
            [0; 0]
        );
        assert_eq!(
            reported(|second| 9000 + second * 10 - second / 60 * 900, |_| None),
            [0; 0]
        );
    }

    #[test]
    fn slot_that_falls_behind_or_is_held_by_a_long_transaction_is_reported_without_flapping() {
        let behind = reported(|second| 200 + second * 10 - second / 60 * 300, |_| None);
        assert_eq!(behind, (300..600).step_by(5).collect::<Vec<_>>());
        assert_eq!(reported(|_| 0, |second| (second < 75).then_some(7)), [60, 65, 70]);
    }

    #[test]
    fn retention_near_the_server_limit_is_reported_at_once_and_does_not_flap() {
        for (is_near_limit, retained, safe, threshold, expected) in [
            (false, 400, 600, THRESHOLD, false),
            (false, 60, 40, THRESHOLD, true),
            (false, 60, -10, THRESHOLD, true),
            (true, 40, 60, THRESHOLD, true),
            (true, 30, 70, THRESHOLD, false),
            (true, 60, 40, 0, false),
        ] {
            let before = Retention {
                is_near_limit,
                ..Retention::default()
            };
            let sample = Sample {
                wal_end: retained,
                lag: retained,
                retained,
                safe: Some(safe),
                oldest_xid: None,
            };

            let after = before.next(sample, threshold, Instant::now());
            assert_eq!(
                (after.is_near_limit, after.lowest_lag),
                (expected, None),
                "{sample:?}"
            );
        }
    }
}
