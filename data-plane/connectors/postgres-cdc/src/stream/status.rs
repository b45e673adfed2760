//! Reports the confirmed position to the server. It runs in its own Tokio task, because the server disconnects a client
//! that stays silent, and a paused or throttled task is not polled.

use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use towpath_postgres_wire::{Lsn, StatusWriter};

/// The shortest interval between reports. A server that is shutting down asks again after every reply.
const MIN_INTERVAL: Duration = Duration::from_millis(100);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Default)]
struct Report {
    received: Lsn,
    confirmed: Lsn,
}

pub(super) struct Status {
    report: watch::Sender<Report>,
    sender: JoinSet<()>,
}

impl Status {
    /// Every periodic report asks for a reply, so that a silent connection is a broken one.
    pub(super) fn start(mut writer: StatusWriter, interval: Duration) -> Self {
        let (report, mut reports) = watch::channel(Report::default());
        let mut sender = JoinSet::new();
        sender.spawn(async move {
            let mut reported = Lsn(0);
            loop {
                let changed = timeout(interval, reports.changed()).await;
                let Report { received, confirmed } = *reports.borrow_and_update();
                let is_reply = matches!(changed, Ok(Ok(())));
                let flushed = flushed_position(confirmed, reported, is_reply);
                reported = confirmed;
                // The reader notices a broken connection too, and reports it.
                if writer
                    .send(received.max(confirmed), flushed, changed.is_err())
                    .await
                    .is_err()
                {
                    return;
                }
                if matches!(changed, Ok(Err(_))) {
                    return writer.close().await;
                }
                sleep(MIN_INTERVAL).await;
            }
        });
        Self { report, sender }
    }

    /// Notes the server's position, and replies at once if the server asked for that.
    pub(super) fn received(&self, wal_end: Lsn, wants_reply: bool) {
        self.report.send_if_modified(|report| {
            report.received = report.received.max(wal_end);
            wants_reply
        });
    }

    /// Lets the server discard the transactions that commit before `lsn`.
    pub(super) fn confirm(&self, lsn: Lsn) {
        self.report.send_if_modified(|report| {
            let is_newer = lsn > report.confirmed;
            report.confirmed = report.confirmed.max(lsn);
            is_newer
        });
    }

    /// Sends the last report and ends the session.
    pub(super) async fn close(self) {
        let Self { report, mut sender } = self;
        drop(report);
        if timeout(CLOSE_TIMEOUT, sender.join_next()).await.is_err() {
            tracing::debug!("the last position report timed out");
        }
    }
}

/// A server that is shutting down asks for replies until the flushed position reaches the end of its log, which would take
/// until the next offset commit. If a reply has no such position, the server uses the received one and keeps the slot as it is.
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
