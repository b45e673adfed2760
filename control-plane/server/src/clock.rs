//! The wall clock, time formatting and timers.

use chrono::{DateTime, SecondsFormat};
use tokio::time::Instant;
use towpath_state::Origin;

pub(crate) fn now_ms() -> u64 {
    towpath_clock::now_ms().cast_unsigned()
}

/// The origin of a command that the cluster issues automatically, without a caller.
pub(crate) fn automatic_origin() -> Origin {
    Origin {
        at_ms: now_ms(),
        ..Origin::default()
    }
}

/// Formats a time as `2026-01-31T12:00:00.000Z`. Returns `None` if it is out of range.
pub(crate) fn iso(time_ms: i64) -> Option<String> {
    let time = DateTime::from_timestamp_millis(time_ms)?;
    Some(time.to_rfc3339_opts(SecondsFormat::Millis, true))
}

/// Sleeps until `at`, or forever if it is `None`.
pub(crate) async fn sleep_until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}
