//! Checks that a consumer group's assignment covers all subscribed partitions.
//!
//! A static member that rejoins gets its previous partitions without a rebalance. If that member was the group leader,
//! librdkafka is not told that it still leads (Java clients are, through a newer request version), so no member watches
//! for topic changes. Topics created or unsubscribed since the last rebalance would go unnoticed. Each static member
//! therefore describes the group, and rejoins to trigger a rebalance if the assignment is wrong.

use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::Instant;
use towpath_connect::error::Chain;
use towpath_librdkafka::{BatchConsumer, ConsumerError, Coverage, TopicPartition};

use crate::errors::is_permanent;

/// The delay before the first check, so that fetching records starts first.
const FIRST_CHECK_DELAY: Duration = Duration::from_secs(1);
/// The delay before a check is repeated.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// The timeout for one check.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Schedules and evaluates the coverage check of one consumer.
pub(crate) struct GroupCheck {
    state: State,
}

enum State {
    /// Waiting for the first assignment.
    Joining,
    /// The next check is due at this time.
    Due(Instant),
    Asking(BoxFuture<'static, Result<Coverage, ConsumerError>>),
    /// All partitions are covered, or the group cannot be described.
    Done,
}

impl GroupCheck {
    /// Creates the check. It runs only for static members, because only they keep an assignment across a restart.
    pub(crate) fn new(is_static: bool) -> Self {
        let state = if is_static { State::Joining } else { State::Done };
        Self { state }
    }

    /// Schedules the check after the first assignment, which may be left over from the member's previous run.
    pub(crate) fn assigned(&mut self) {
        if matches!(self.state, State::Joining) {
            self.state = State::Due(Instant::now() + FIRST_CHECK_DELAY);
        }
    }

    pub(crate) fn is_in_progress(&self) -> bool {
        matches!(self.state, State::Due(_) | State::Asking(_))
    }

    /// Waits until the check is due and runs it. Returns whether the consumer must rejoin the group. Cancel safe.
    pub(crate) async fn must_rejoin(
        &mut self,
        consumer: &BatchConsumer,
        topics: &[String],
        own: &[TopicPartition],
    ) -> bool {
        loop {
            match &mut self.state {
                State::Joining | State::Done => std::future::pending().await,
                State::Due(at) => {
                    tokio::time::sleep_until(*at).await;
                    let asked = consumer.coverage(topics.to_vec(), own.to_vec(), TIMEOUT);
                    self.state = State::Asking(Box::pin(asked));
                }
                State::Asking(answer) => {
                    let answer = answer.await;
                    return self.judge(answer, topics, own);
                }
            }
        }
    }

    fn judge(
        &mut self,
        answer: Result<Coverage, ConsumerError>,
        topics: &[String],
        own: &[TopicPartition],
    ) -> bool {
        self.state = State::Due(Instant::now() + RETRY_INTERVAL);
        match answer {
            Ok(Coverage::Rebalancing) => false,
            Ok(Coverage::Unread(unread)) => {
                let is_unwanted =
                    |entry: &&TopicPartition| !topics.iter().any(|topic| **topic == *entry.topic);
                let unwanted = own.iter().filter(is_unwanted).count();
                if unread.is_empty() && unwanted == 0 {
                    self.state = State::Done;
                    return false;
                }

                tracing::info!(
                    unread = unread.len(),
                    unwanted,
                    "the assignment that this task inherited does not match its subscription; rejoining the group"
                );
                true
            }
            Err(ConsumerError::Coverage { source })
                if source.rdkafka_error_code().is_some_and(is_permanent) =>
            {
                tracing::debug!(error = %source, "the group's assignment cannot be checked");
                self.state = State::Done;
                false
            }
            Err(error) => {
                tracing::debug!(error = %Chain(&error), "could not fetch the group's assignment; retrying");
                false
            }
        }
    }
}
