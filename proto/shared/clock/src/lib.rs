//! The wall clock, for timestamps. It can jump, so measure durations and deadlines with `Instant`.

use std::time::{SystemTime, UNIX_EPOCH};

#[expect(
    clippy::disallowed_methods,
    reason = "the only place that reads the wall clock"
)]
#[inline]
pub fn now() -> SystemTime {
    SystemTime::now()
}

/// Returns the current time in milliseconds since the Unix epoch.
#[inline]
pub fn now_ms() -> i64 {
    unix_ms(now())
}

/// Converts a time to milliseconds since the Unix epoch. A time before the epoch becomes 0.
#[inline]
pub fn unix_ms(time: SystemTime) -> i64 {
    let since_epoch = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since_epoch.as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn milliseconds_are_rounded_down_and_never_negative() {
        assert_eq!(unix_ms(UNIX_EPOCH + Duration::from_micros(1_999)), 1);
        assert_eq!(unix_ms(UNIX_EPOCH - Duration::from_secs(1)), 0);
    }
}
