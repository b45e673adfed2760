//! Enforces the log's byte limits. openraft only counts entries, whose sizes can differ a thousandfold.

use std::sync::Arc;

use openraft::RaftMetrics;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::LogLimits;
use crate::disk::LogSize;
use crate::types::{Member, Raft};

/// Runs until the store stops. Checks the limits whenever openraft's metrics change, which happens after each entry.
pub(crate) async fn run(raft: Raft, size: Arc<LogSize>, limits: LogLimits, stop: CancellationToken) {
    let mut metrics = raft.metrics();
    let mut trimming = Trimming {
        size,
        limits,
        asked_after: None,
        purged_for: None,
    };

    loop {
        let due = trimming.due(&metrics.borrow_and_update());
        let asked = async {
            if due.snapshot {
                raft.trigger().snapshot().await?;
            }
            match due.purge {
                Some(upto) => raft.trigger().purge_log(upto).await,
                None => Ok(()),
            }
        };
        if asked.await.is_err() || !changed(&mut metrics, &stop).await {
            return;
        }
    }
}

async fn changed(metrics: &mut watch::Receiver<RaftMetrics<u64, Member>>, stop: &CancellationToken) -> bool {
    tokio::select! {
        () = stop.cancelled() => false,
        changed = metrics.changed() => changed.is_ok(),
    }
}

#[derive(Debug)]
struct Trimming {
    size: Arc<LogSize>,
    limits: LogLimits,
    /// The snapshot that was current when a new one was last requested. Prevents repeated requests.
    asked_after: Option<Option<u64>>,
    /// The snapshot for which the log was last purged. The retained log may grow until the next snapshot.
    purged_for: Option<u64>,
}

#[derive(Debug, Default, PartialEq)]
struct Due {
    snapshot: bool,
    /// The index of the last entry to purge.
    purge: Option<u64>,
}

impl Trimming {
    fn due(&mut self, metrics: &RaftMetrics<u64, Member>) -> Due {
        let last = metrics.snapshot.map(|log_id| log_id.index);
        let applied = metrics.last_applied.map(|log_id| log_id.index);
        let limit = self.limits.snapshot_every_bytes.max(self.size.snapshot_bytes());
        let snapshot = applied > last && self.size.after(last) > limit && self.asked_after != Some(last);
        if snapshot {
            self.asked_after = Some(last);
        }
        let is_new = last > self.purged_for;
        self.purged_for = last;
        let purge = self.size.last_beyond(self.limits.keep_bytes).min(last);
        Due {
            snapshot,
            purge: purge.filter(|_| is_new),
        }
    }
}
