//! Waits for a condition, with a deadline. Tests should never sleep for a fixed time, which is slow when all is well
//! and flaky when the machine is busy.

use std::fmt::{Debug, Display};
use std::future::Future;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};

/// The limits of the pause between polls. Within them it is twice as long as the last poll, so that an expensive poll,
/// such as one that reads a whole topic, does not starve the work that it waits for.
const MIN_PAUSE: Duration = Duration::from_millis(50);
const MAX_PAUSE: Duration = Duration::from_secs(1);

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
    loop {
        let begun = Instant::now();
        let Ok(seen) = timeout_at(end, look()).await else {
            break;
        };
        match seen.outcome() {
            Ok(value) => return Ok(value),
            Err(seen) => last_seen = seen,
        }

        let pause = pause_after(begun);
        if Instant::now() + pause > end {
            break;
        }
        sleep(pause).await;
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

/// Polls until a growing count is at least `target`. The timeout restarts whenever the count grows, so that bulk work
/// fails when it stalls, and not when the machine is slow.
pub async fn wait_for_count<F, Fut>(
    what: &str,
    timeout: Duration,
    target: u64,
    count: F,
) -> Result<(), TimedOut>
where
    F: Fn() -> Fut,
    Fut: Future<Output = u64>,
{
    let what = format!("{what} to grow towards {target}");
    let mut reached = 0;
    loop {
        let grown = || async {
            let seen = count().await;
            if seen > reached || seen >= target {
                Ok(seen)
            } else {
                Err(seen)
            }
        };

        let begun = Instant::now();
        reached = wait_until(&what, timeout, grown).await?;
        if reached >= target {
            return Ok(());
        }
        sleep(pause_after(begun)).await;
    }
}

fn pause_after(poll_start: Instant) -> Duration {
    (2 * poll_start.elapsed()).clamp(MIN_PAUSE, MAX_PAUSE)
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

    #[tokio::test(start_paused = true)]
    async fn wait_for_count_times_out_only_when_the_count_stalls() {
        let begun = Instant::now();
        let count = || async { begun.elapsed().as_secs().min(60) };
        wait_for_count("rows", DEADLINE, 50, count).await.unwrap();
        let error = wait_for_count("rows", DEADLINE, 70, count).await.unwrap_err();
        assert_eq!(
            error.to_string(),
            "timed out after waiting 10s for rows to grow towards 70; last seen: 60"
        );
    }
}
