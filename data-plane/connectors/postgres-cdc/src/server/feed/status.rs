//! Reports positions to the server, and releases the connection if the task stops reading or the server shuts down. This
//! runs in its own Tokio task, because a paused or blocked task is not polled.
//!
//! The server can choose any client whose last report has a flush position as a synchronous standby. So unless
//! `synchronous_standby_names` names the connector, a flush position is reported only directly after a check that the
//! setting has no wildcard. The position is then withdrawn, so that a wildcard added later does not select the
//! connector.

use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU32};
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use towpath_postgres_wire::{Error, Lsn, StatusUpdate, StatusWriter};
use tracing::{Instrument, info};

use crate::server::monitor::Monitor;
use crate::server::standby_names::{STANDBY_NAMES, StandbyMatch};

/// The shortest interval between reports. It is needed because a server that is shutting down asks again after every
/// reply.
const MIN_INTERVAL: Duration = Duration::from_millis(100);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);
/// The longest pause between checks of the server, and the time that a task gets to read the rest of the log at a shutdown.
const CHECK_INTERVAL: Duration = Duration::from_secs(4);
/// The connection is released after this many seconds without a read.
const IDLE_SECONDS: u32 = 15;
const MAX_IDLE_DOUBLINGS: u32 = 5;
const CANNOT_CONNECT_NOW: &str = "57P03";

#[derive(Clone, Copy)]
struct Report {
    received: Lsn,
    /// The durable position before the check that found `standby_match`.
    confirmed: Lsn,
    standby_match: StandbyMatch,
}

struct Shared {
    monitor: Arc<Monitor>,
    application_name: String,
    durable: watch::Sender<Lsn>,
    report: watch::Sender<Report>,
    idle_seconds_left: AtomicU32,
    is_released: AtomicBool,
    closing: Notify,
}

pub(super) struct Status {
    shared: Arc<Shared>,
    sender: JoinSet<Lsn>,
}

struct Reporter {
    writer: StatusWriter,
    /// The last position that was reported as flushed.
    reported: Lsn,
}

impl Status {
    pub(super) fn start(
        writer: StatusWriter,
        interval: Duration,
        monitor: Arc<Monitor>,
        application_name: String,
        standby_match: StandbyMatch,
    ) -> Self {
        let report = Report {
            received: Lsn(0),
            confirmed: Lsn(0),
            standby_match,
        };

        let shared = Arc::new(Shared {
            monitor,
            application_name,
            durable: watch::Sender::new(Lsn(0)),
            report: watch::Sender::new(report),
            idle_seconds_left: AtomicU32::new(IDLE_SECONDS),
            is_released: AtomicBool::new(false),
            closing: Notify::new(),
        });

        let reporter = Reporter {
            writer,
            reported: Lsn(0),
        };
        let mut sender = JoinSet::new();
        sender.spawn(reporter.run(Arc::clone(&shared), interval).in_current_span());
        Self { shared, sender }
    }

    /// Notes that the task has read, which postpones the release of the connection. Each restart of the open
    /// transaction doubles the delay, so that a slow reader does not make the server send a large transaction again and
    /// again.
    #[inline]
    pub(super) fn note_read(&self, restarts: u32) {
        let seconds = IDLE_SECONDS << restarts.min(MAX_IDLE_DOUBLINGS);
        self.shared.idle_seconds_left.store(seconds, Relaxed);
    }

    pub(super) fn is_released(&self) -> bool {
        self.shared.is_released.load(SeqCst)
    }

    pub(super) fn has_wildcard(&self) -> bool {
        self.shared.report.borrow().standby_match == StandbyMatch::Wildcard
    }

    /// Notes the server's position, and replies at once if the server asked for that.
    pub(super) fn received(&self, wal_end: Lsn, wants_reply: bool) {
        self.shared.report.send_if_modified(|report| {
            report.received = report.received.max(wal_end);
            wants_reply
        });
    }

    /// Lets the server discard the transactions that commit before `lsn`, unless `synchronous_standby_names` has a
    /// wildcard.
    pub(super) fn confirm(&self, lsn: Lsn) {
        self.shared.durable.send_replace(lsn);
    }

    /// Sends the last report and ends the session. Returns the last position that was reported as flushed.
    pub(super) async fn close(mut self) -> Lsn {
        self.shared.closing.notify_one();
        let ended = timeout(CLOSE_TIMEOUT, self.sender.join_next()).await;
        ended.ok().flatten().and_then(Result::ok).unwrap_or_default()
    }
}

impl Shared {
    async fn until_idle(&self) {
        while self.idle_seconds_left.fetch_sub(1, Relaxed) > 0 {
            sleep(Duration::from_secs(1)).await;
        }
    }

    /// Checks the server regularly, and for each new durable position.
    async fn until_shutdown(&self) {
        let mut durable = self.durable.subscribe();
        loop {
            let confirmed = self.report.borrow().confirmed;
            drop(timeout(CHECK_INTERVAL, durable.wait_for(|lsn| *lsn > confirmed)).await);
            let checked = self.check().await;
            sleep(if checked.is_ok() {
                MIN_INTERVAL
            } else {
                CHECK_INTERVAL
            })
            .await;
            if checked.is_err_and(|error| error.code() == Some(CANNOT_CONNECT_NOW)) {
                return;
            }
        }
    }

    /// Reads `synchronous_standby_names`, and passes the durable position on. After an error, the last known setting
    /// applies, because the slot has to advance even if the role cannot open another connection.
    async fn check(&self) -> Result<(), Error> {
        let durable = *self.durable.borrow();
        let outcome = self.monitor.query(&format!("SELECT {STANDBY_NAMES}")).await;
        self.report.send_if_modified(|report| {
            let before = *report;
            if let Ok(Some(row)) = &outcome {
                report.standby_match =
                    StandbyMatch::new(row.text(0).unwrap_or_default(), &self.application_name);
            }
            report.confirmed = durable;
            before.confirmed != durable || before.standby_match != report.standby_match
        });
        outcome.map(drop)
    }
}

impl Reporter {
    async fn run(mut self, shared: Arc<Shared>, interval: Duration) -> Lsn {
        tokio::select! {
            biased;
            () = shared.closing.notified() => {}
            // Just return, because the reader also notices a broken connection, and reports it.
            () = self.until_broken(&shared, interval) => return self.reported,
            () = shared.until_idle() => info!("releasing the replication connection until the task reads again"),
            () = shared.until_shutdown() => info!("releasing the replication connection, because the server is shutting down"),
        }
        shared.is_released.store(true, SeqCst);
        let confirmed = *shared.durable.borrow();
        if confirmed > self.reported {
            drop(timeout(CLOSE_TIMEOUT / 2, shared.check()).await);
        }
        let report = *shared.report.borrow();
        drop(self.send(Report { confirmed, ..report }, false).await);
        // The server reads this message even while it is blocked on sending.
        self.writer.close().await;
        self.reported
    }

    async fn until_broken(&mut self, shared: &Shared, interval: Duration) {
        let mut reports = shared.report.subscribe();
        loop {
            let is_periodic = timeout(interval, reports.changed()).await.is_err();
            let report = *reports.borrow_and_update();
            if self.send(report, is_periodic).await.is_err() {
                return;
            }
            sleep(MIN_INTERVAL).await;
        }
    }

    /// Sends a status report. Every periodic report asks for a reply, so that a lack of input shows a broken
    /// connection.
    async fn send(&mut self, report: Report, is_periodic: bool) -> Result<(), Error> {
        let flushed = match report.standby_match {
            StandbyMatch::Named => flushed_position(report.confirmed, self.reported, !is_periodic),
            StandbyMatch::Unlisted if report.confirmed > self.reported => report.confirmed,
            StandbyMatch::Unlisted | StandbyMatch::Wildcard => Lsn(0),
        };
        let mut updates = vec![StatusUpdate {
            received: report.received.max(report.confirmed),
            flushed,
            applied: report.confirmed,
            wants_reply: is_periodic,
        }];
        if report.standby_match == StandbyMatch::Unlisted && flushed != Lsn(0) {
            updates.push(StatusUpdate {
                flushed: Lsn(0),
                ..updates[0]
            });
        }
        self.writer.send_all(&updates).await?;
        self.reported = self.reported.max(flushed);
        Ok(())
    }
}

/// Returns the flush position to report, or 0 for a reply that has no new one. A server that is shutting down asks for
/// replies until the flush position reaches the end of its log, which would take until the next offset commit. If a
/// reply has no flush position, the server uses the received position instead and leaves the slot unchanged.
fn flushed_position(confirmed: Lsn, reported: Lsn, is_reply: bool) -> Lsn {
    if is_reply && confirmed == reported {
        Lsn(0)
    } else {
        confirmed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unchanged_flush_lsn_is_omitted_only_in_keepalive_replies() {
        assert_eq!(flushed_position(Lsn(8), Lsn(8), true), Lsn(0));
        assert_eq!(flushed_position(Lsn(16), Lsn(8), true), Lsn(16));
        assert_eq!(flushed_position(Lsn(8), Lsn(8), false), Lsn(8));
    }
}
