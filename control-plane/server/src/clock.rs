//! The wall clock and timers.

use tokio::time::Instant;
use towpath_state::Origin;

pub(crate) fn now_ms() -> u64 {
    towpath_clock::now_ms().cast_unsigned()
}

/// The origin of a change that the cluster issues automatically, without a caller.
pub(crate) fn automatic_origin() -> Origin {
    Origin {
        at_ms: now_ms(),
        by: None,
    }
}

/// Sleeps until `at`, or forever if it is `None`.
pub(crate) async fn sleep_until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}
