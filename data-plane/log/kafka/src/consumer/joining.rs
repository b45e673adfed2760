//! Finds out whether the consumer has joined its group, and whether it must join again.

use towpath_connect::error::Chain;
use towpath_librdkafka::{BatchConsumer, TopicPartition};

use crate::coverage::GroupCheck;

/// Tracks whether the consumer has joined its group. Invariant: `has_joined` is set only with
/// `group.protocol=consumer`, and is never cleared.
pub(super) struct Joining {
    check: GroupCheck,
    /// Whether `group.protocol` is `consumer`.
    has_new_protocol: bool,
    /// See [`Self::check_epoch`].
    has_joined: bool,
}

impl Joining {
    pub(super) fn new(check: GroupCheck, protocol: Option<&str>) -> Self {
        Self {
            check,
            has_new_protocol: protocol == Some("consumer"),
            has_joined: false,
        }
    }

    pub(super) fn note_assigned(&mut self) {
        self.check.assigned();
    }

    /// Whether [`Self::check_epoch`] has found the consumer in its group.
    pub(super) fn has_joined(&self) -> bool {
        self.has_joined
    }

    /// Whether the consumer uses `group.protocol=consumer`, and is not known to have joined.
    pub(super) fn awaits_epoch(&self) -> bool {
        self.has_new_protocol && !self.has_joined
    }

    /// Sets `has_joined` from the member epoch. With `group.protocol=consumer`, only the epoch shows that a consumer
    /// without partitions has joined its group, because librdkafka reports no empty assignment and its statistics omit
    /// heartbeats.
    pub(super) async fn check_epoch(&mut self, consumer: &BatchConsumer) {
        if self.awaits_epoch() {
            let group = consumer.group_view();
            self.has_joined = group
                .metadata()
                .await
                .is_ok_and(|member| member.generation_id > 0);
        }
    }

    /// Waits for the [`GroupCheck`], and returns whether the consumer must [`rejoin`]. Cancel safe.
    pub(super) async fn must_rejoin(
        &mut self,
        consumer: &BatchConsumer,
        topics: &[String],
        own: &[TopicPartition],
    ) -> bool {
        self.check.must_rejoin(consumer, topics, own).await
    }

    /// Advances the [`GroupCheck`] without waiting, so that the check also runs while records keep arriving.
    pub(super) async fn advance_check(
        &mut self,
        consumer: &mut BatchConsumer,
        topics: &[String],
        own: &[TopicPartition],
    ) {
        if !self.check.is_in_progress() {
            return;
        }

        let must_rejoin = tokio::select! {
            biased;
            must = self.check.must_rejoin(consumer, topics, own) => must,
            () = std::future::ready(()) => false,
        };
        if must_rejoin {
            rejoin(consumer, topics);
        }
    }
}

pub(super) fn rejoin(consumer: &mut BatchConsumer, topics: &[String]) {
    if let Err(error) = consumer.rejoin(topics.iter().map(String::as_str)) {
        tracing::warn!(error = %Chain(&error), "could not rejoin the consumer group; retrying later");
    }
}
