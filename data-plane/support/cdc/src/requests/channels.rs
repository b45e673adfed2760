//! How far the signal file and the signal topic have been read. It does not carry out signals.

use tokio::time::Instant;

use crate::signals::topic::{Delivery, TopicPosition};
use crate::signals::{Signal, SignalSettings};

/// Invariant: the position in the topic advances only when the signals before it are handed to the caller, which puts
/// both into the same offset.
#[derive(Debug, Default)]
pub(super) struct Channels {
    file_read_at: Option<Instant>,
    /// The position after the signals that were received from the signal topic.
    topic_position: Option<TopicPosition>,
    /// Whether the signal topic may have signals that have not been received. A run must not end before it has them.
    awaits_topic: bool,
}

impl Channels {
    /// Takes the signals in `signal.file`, unless it was read within `signal.poll.interval.ms`.
    pub(super) async fn poll_file(&mut self, settings: &SignalSettings) -> Vec<Signal> {
        let is_recent = |at: Instant| at.elapsed() < settings.poll_interval;
        if settings.file.is_none() || self.file_read_at.is_some_and(is_recent) {
            return Vec::new();
        }

        self.file_read_at = Some(Instant::now());
        settings.take_from_file().await
    }

    pub(super) fn restore_topic_position(&mut self, position: Option<TopicPosition>) {
        self.topic_position = position;
    }

    pub(super) fn note_topic_opened(&mut self) {
        self.awaits_topic = true;
    }

    /// Returns the delivered signals, or `None` if the position in the topic has not changed.
    pub(super) fn accept(&mut self, delivery: Delivery) -> Option<Vec<Signal>> {
        self.awaits_topic = delivery.has_more;
        if delivery.position.is_none() || delivery.position == self.topic_position {
            return None;
        }

        self.topic_position = delivery.position;
        Some(delivery.signals)
    }

    pub(super) fn topic_position(&self) -> Option<&TopicPosition> {
        self.topic_position.as_ref()
    }

    pub(super) fn awaits_topic(&self) -> bool {
        self.awaits_topic
    }
}
