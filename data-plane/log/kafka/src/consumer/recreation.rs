//! Decides when a task restarts because one of its topics was deleted and created again. It does no I/O.

use std::time::Duration;

use tokio::time::Instant;
use towpath_kafka_api::ClientError;
use towpath_librdkafka::TopicPartition;

use super::identities::{Identities, TopicState};

/// How long a task waits for partitions of a recreated topic before it restarts.
const REASSIGNMENT_WAIT: Duration = Duration::from_secs(10);

/// Invariant: a scheduled restart is never canceled, and a second recreated topic does not postpone it.
pub(super) struct Recreation {
    identities: Identities,
    /// When the task restarts at the latest.
    restart_at: Option<Instant>,
}

impl Recreation {
    pub(super) fn new(identities: Identities) -> Self {
        Self {
            identities,
            restart_at: None,
        }
    }

    /// Schedules the restart the first time that a recreated topic is found. Returns whether this call scheduled it.
    pub(super) fn schedule_restart(&mut self) -> bool {
        let is_new = self.restart_at.is_none() && !self.identities.names(TopicState::Recreated).is_empty();
        if is_new {
            self.restart_at = Some(Instant::now() + REASSIGNMENT_WAIT);
        }
        is_new
    }

    pub(super) fn is_restart_scheduled(&self) -> bool {
        self.restart_at.is_some()
    }

    /// Returns offset 0 for each of these partitions whose topic was recreated.
    pub(super) fn beginnings(&self, own: &[TopicPartition]) -> Vec<(TopicPartition, i64)> {
        own.iter()
            .filter(|own| self.identities.state(&own.topic) == TopicState::Recreated)
            .map(|own| (own.clone(), 0))
            .collect()
    }

    /// Returns the [`Self::beginnings`] if the restart is due: the task has a partition of a recreated topic, or has
    /// waited long enough for one.
    pub(super) fn due_restart(&self, own: &[TopicPartition]) -> Option<Vec<(TopicPartition, i64)>> {
        let restart_at = self.restart_at?;
        let beginnings = self.beginnings(own);
        (!beginnings.is_empty() || Instant::now() >= restart_at).then_some(beginnings)
    }

    /// Keeps the restart due after the task has given up its partitions.
    pub(super) fn stop_waiting(&mut self) {
        self.restart_at = Some(Instant::now());
    }

    pub(super) fn restart_error(&self) -> ClientError {
        ClientError::RestartTask(format!(
            "topic \"{}\" was deleted and created again, so the task restarts and reads it from the beginning",
            self.identities.names(TopicState::Recreated).join("\", \"")
        ))
    }
}
