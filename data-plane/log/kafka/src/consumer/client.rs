//! Owns the librdkafka consumer, and turns its use after `close` into an error.

use towpath_kafka_api::ClientError;
use towpath_librdkafka::BatchConsumer;

/// The librdkafka consumer, or `None` once it is closed. Invariant: a closed client never opens again.
pub(super) struct Client(Option<BatchConsumer>);

impl Client {
    pub(super) fn new(consumer: BatchConsumer) -> Self {
        Self(Some(consumer))
    }

    pub(super) fn get(&mut self) -> Result<&mut BatchConsumer, ClientError> {
        self.if_open_mut()
            .ok_or_else(|| ClientError::Fatal("the consumer was closed".to_owned()))
    }

    pub(super) fn if_open(&self) -> Option<&BatchConsumer> {
        self.0.as_ref()
    }

    pub(super) fn if_open_mut(&mut self) -> Option<&mut BatchConsumer> {
        self.0.as_mut()
    }

    /// Marks the client as closed, and returns the consumer for the caller to shut down.
    pub(super) fn take(&mut self) -> Option<BatchConsumer> {
        self.0.take()
    }
}
