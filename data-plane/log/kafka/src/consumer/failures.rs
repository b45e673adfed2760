//! Decides which errors of the consumer are transient, and which restart or fail the task.

use towpath_connect::error::Chain;
use towpath_kafka_api::ClientError;
use towpath_librdkafka::{BatchConsumer, ConsumerError, ErrorCode, GroupError};

use crate::errors::{client_error, is_unrecoverable, kafka_error};
use crate::membership::{InstanceId, OnClose};
use crate::outage::ConnectionState;
use crate::subscription::SubscriptionWatcher;

/// A consumer's earlier errors, which determine how the next error is handled.
///
/// Invariants:
/// - A transient error that recurs is logged as a warning only once, until a record or another error arrives.
/// - A fencing error is recorded against the instance ID only while the consumer is a member of its group.
pub(super) struct Failures {
    instance: InstanceId,
    connection: ConnectionState,
    /// Whether the consumer was dropped from its group and has not rejoined yet.
    is_lost: bool,
    has_exceeded_poll_interval: bool,
    last_error: Option<ErrorCode>,
}

impl Failures {
    pub(super) fn new(instance: InstanceId, connection: ConnectionState) -> Self {
        Self {
            instance,
            connection,
            is_lost: false,
            has_exceeded_poll_interval: false,
            last_error: None,
        }
    }

    pub(super) fn note_assigned(&mut self) {
        self.is_lost = false;
        self.has_exceeded_poll_interval = false;
        self.connection.mark_connected();
    }

    pub(super) fn note_revoked(&mut self, is_lost: bool) {
        self.is_lost = is_lost;
    }

    /// Whether the consumer has left its group since its last assignment, because it was not polled in time.
    pub(super) fn has_exceeded_poll_interval(&self) -> bool {
        self.has_exceeded_poll_interval
    }

    pub(super) fn note_records(&mut self) {
        self.last_error = None;
        self.connection.mark_connected();
    }

    pub(super) fn connection(&self) -> &ConnectionState {
        &self.connection
    }

    pub(super) fn is_reachable(&self) -> bool {
        self.connection.connection_failure().is_none()
    }

    /// See [`ConnectionState::wait_until_reachable`].
    pub(super) async fn wait_until_reachable(&mut self, consumer: &BatchConsumer, topic: Option<&String>) {
        self.connection.wait_until_reachable(consumer, topic).await;
    }

    pub(super) fn on_close(&self) -> OnClose {
        self.instance.on_close
    }

    /// Fails on a permanent error, and logs a transient one.
    pub(super) fn judge(
        &mut self,
        error: GroupError,
        watched: &mut SubscriptionWatcher,
    ) -> Result<(), ClientError> {
        // These errors fail the task: an unreadable record must not be skipped, and without a valid offset nothing can
        // be read.
        let ends = matches!(
            error.code,
            ErrorCode::BadMessage
                | ErrorCode::BadCompression
                | ErrorCode::InvalidMessage
                | ErrorCode::AutoOffsetReset
        );
        if error.code == ErrorCode::PollExceeded {
            self.is_lost = true;
            self.has_exceeded_poll_interval = true;
        }

        // Being fenced restarts the task if the instance ID is generated. It is fatal if the user set
        // `group.instance.id`, which must be unique. The exception is a consumer that was dropped from its group: it
        // always restarts, because librdkafka rejoins without a member id and can fence itself.
        let is_generated = self.instance.on_close == OnClose::Leave;
        if error.code == ErrorCode::FencedInstanceId && (is_generated || self.is_lost) {
            if !self.is_lost {
                self.instance.mark_fenced();
            }
            return Err(ClientError::RestartTask(error.to_string()));
        }

        if error.fatal || ends || is_unrecoverable(error.code, &error.text) {
            return Err(ClientError::Fatal(error.to_string()));
        }

        if error.code == ErrorCode::UnknownTopicOrPartition {
            watched.mark_topic_missing();
        }
        let is_connection_error = self.connection.note(error.code, &error.text);
        if is_connection_error || self.last_error.replace(error.code) == Some(error.code) {
            tracing::debug!(%error, "transient consumer error; continuing");
        } else {
            tracing::warn!(%error, "transient consumer error; continuing");
        }
        Ok(())
    }
}

pub(super) fn from_consumer_error(error: ConsumerError) -> ClientError {
    match error {
        ConsumerError::Commit { partitions, code } => client_error(
            format_args!("the offsets of {partitions} partitions could not be committed"),
            code,
        ),
        ConsumerError::Committed { partitions, source } => kafka_error(
            format_args!("the committed offsets of {partitions} partitions could not be read"),
            &source,
        ),
        ConsumerError::NoOffset { .. } => ClientError::Fatal(error.to_string()),
        other => ClientError::Retriable(Chain(&other).to_string()),
    }
}
