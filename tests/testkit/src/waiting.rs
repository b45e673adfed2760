//! Waits for a condition, with a deadline. Tests should never sleep for a fixed time, which is slow when all is well
//! and flaky when the machine is busy.

use std::fmt::{Debug, Display};
use std::future::Future;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};

/// The delay between polls: short enough not to slow tests down, and long enough not to load the polled server.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A condition was not met in time. Describes what was awaited and what was last observed.
#[derive(Debug, thiserror::Error)]
#[error("timed out after waiting {deadline:?} for {what}; last seen: {last_seen}")]
pub struct TimedOut {
    pub what: String,
    pub deadline: Duration,
    pub last_seen: String,
}

/// The result of polling a condition once: the awaited value, or what was observed instead. Implemented for `bool`,
/// `Option` and `Result`. An error counts as transient, such as a server that is not responding yet.
pub trait Look {
    type Value;

    /// The value, or a description of what was seen instead.
    fn outcome(self) -> Result<Self::Value, String>;
}

impl Look for bool {
    type Value = ();

    fn outcome(self) -> Result<(), String> {
        if self { Ok(()) } else { Err("false".to_owned()) }
    }
}

impl<T> Look for Option<T> {
    type Value = T;

    fn outcome(self) -> Result<T, String> {
        self.ok_or_else(|| "nothing".to_owned())
    }
}

impl<T, E: Display> Look for Result<T, E> {
    type Value = T;

    fn outcome(self) -> Result<T, String> {
        self.map_err(|seen| seen.to_string())
    }
}

/// Polls until the condition holds, and returns its value. `what` completes the message "waiting 10s for …". A poll that
/// hangs is also cancelled at the deadline.
pub async fn wait_until<L, F, Fut>(what: &str, deadline: Duration, mut look: F) -> Result<L::Value, TimedOut>
where
    L: Look,
    F: FnMut() -> Fut,
    Fut: Future<Output = L>,
{
    let end = Instant::now() + deadline;
    let mut last_seen = "no answer".to_owned();
    while let Ok(seen) = timeout_at(end, look()).await {
        match seen.outcome() {
            Ok(value) => return Ok(value),
            Err(seen) => last_seen = seen,
        }
        if Instant::now() + POLL_INTERVAL > end {
            break;
        }
        sleep(POLL_INTERVAL).await;
    }
    Err(TimedOut {
        what: what.to_owned(),
        deadline,
        last_seen,
    })
}

/// Polls until the result equals `expected`.
pub async fn wait_until_eq<T, F, Fut>(
    what: &str,
    deadline: Duration,
    expected: T,
    mut look: F,
) -> Result<(), TimedOut>
where
    T: PartialEq + Debug,
    F: FnMut() -> Fut,
    Fut: Future<Output = T>,
{
    let what = format!("{what} to be {expected:?}");
    let expected = &expected;
    wait_until(&what, deadline, || {
        let looked = look();
        async move {
            let seen = looked.await;
            if seen == *expected {
                Ok(())
            } else {
                Err(format!("{seen:?}"))
            }
        }
    })
    .await
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::future::pending;

    use super::*;

    const DEADLINE: Duration = Duration::from_secs(10);

    #[tokio::test(start_paused = true)]
    async fn wait_until_returns_on_the_first_successful_check() {
        let looks = Cell::new(0);
        let value = wait_until("the third look", DEADLINE, || async {
            looks.set(looks.get() + 1);
            (looks.get() == 3).then_some("there")
        });
        assert_eq!(value.await.unwrap(), "there");
        assert_eq!(looks.get(), 3);
    }

    #[tokio::test(start_paused = true)]
    async fn timeout_error_names_the_expected_and_last_seen_state() {
        let error = wait_until_eq("the count", DEADLINE, 10, || async { 9 })
            .await
            .unwrap_err();
        assert_eq!(
            error.to_string(),
            "timed out after waiting 10s for the count to be 10; last seen: 9"
        );

        let error = wait_until("an answer", DEADLINE, || async {
            Err::<(), _>("connection refused")
        })
        .await;
        assert_eq!(error.unwrap_err().last_seen, "connection refused");
    }

    #[tokio::test(start_paused = true)]
    async fn hanging_check_times_out_at_the_deadline() {
        let error = wait_until("an answer", DEADLINE, pending::<bool>)
            .await
            .unwrap_err();
        assert_eq!(error.last_seen, "no answer");
    }
}
