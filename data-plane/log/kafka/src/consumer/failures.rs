//! Decides which errors of the consumer are transient, and which restart or fail the task.

use towpath_connect::error::Chain;
use towpath_kafka_api::ClientError;
use towpath_librdkafka::{BatchConsumer, ConsumerError, ErrorCode, GroupError};

use super::TaskConsumer;
use crate::errors::{client_error, is_unrecoverable, kafka_error};
use crate::membership::OnClose;

impl TaskConsumer {
    /// Converts `error` to a `ClientError`. If the consumer has had a fatal error, returns that instead, because it
    /// makes every later call fail.
    pub(super) fn cause_of(&mut self, error: ConsumerError) -> ClientError {
        let fatal = self.consumer.as_ref().and_then(BatchConsumer::fatal_error);
        match fatal.map(|fatal| self.judge(fatal)) {
            Some(Err(cause)) => cause,
            Some(Ok(())) | None => from_consumer_error(error),
        }
    }

    /// Fails on a permanent error, and logs a transient one.
    pub(super) fn judge(&mut self, error: GroupError) -> Result<(), ClientError> {
        // These errors fail the task: an unreadable record must not be skipped, and without a valid offset nothing can
        // be read.
        let ends = matches!(
            error.code,
            ErrorCode::BadMessage
                | ErrorCode::BadCompression
                | ErrorCode::InvalidMessage
                | ErrorCode::AutoOffsetReset
        );
        self.is_lost |= error.code == ErrorCode::PollExceeded;
        // Being fenced restarts the task, but is fatal if the user set `group.instance.id`, which must be unique. Still
        // restart if the consumer was dropped from the group: librdkafka rejoins without a member id and can fence
        // itself.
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
            self.watched.mark_topic_missing();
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
