//! Records an event when a worker comes close to its memory budget, and when it recovers.

use std::sync::Arc;

use towpath_state::{Change, Notice};
use towpath_types::{Chain, WorkerId};
use towpath_wire::v1;

use super::Sessions;
use crate::clock::automatic_origin;

const MIB: u64 = 1024 * 1024;

/// Writes the event in the background, because the session must keep answering heartbeats.
pub(super) fn record(sessions: &Sessions, worker: &WorkerId, pressure: v1::MemoryPressure) {
    let (kind, advice) = if pressure.is_under_pressure {
        (
            "MEMORY_PRESSURE",
            "; its tasks buffer less and may slow down, so add memory or workers",
        )
    } else {
        ("MEMORY_RECOVERED", "")
    };

    let used = pressure.used_bytes / MIB;
    let budget = pressure.budget_bytes / MIB;
    let notice = Notice {
        kind: kind.to_owned(),
        worker: Some(worker.as_str().into()),
        reason: Some(format!(
            "the worker uses {used} MiB of its budget of {budget} MiB{advice}"
        )),
        ..Notice::default()
    };
    let change = Change::Notices(vec![notice]);
    let origin = automatic_origin();

    let store = Arc::clone(&sessions.store);
    let stop = sessions.stop.clone();
    sessions.tracker.spawn(async move {
        if let Some(Err(error)) = stop.run_until_cancelled(store.propose_from(change, origin)).await {
            tracing::warn!(error = %Chain(&error), kind, "could not record an event");
        }
    });
}
