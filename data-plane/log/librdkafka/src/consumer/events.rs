//! Reads the events of a consumer's own queue: rebalances, errors, log lines.

use std::ffi::c_char;
use std::ptr;
use std::sync::Arc;

use rdkafka_sys as sys;
use rdkafka_sys::types::RDKafkaErrorCode;

use super::TopicPartition;
use crate::native::{self, Event};

/// A change of the group membership, or an error.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GroupEvent {
    /// Partitions were assigned. Confirm with [`take_over`](super::BatchConsumer::take_over).
    Assigned(Vec<TopicPartition>),
    /// Partitions are being revoked. Confirm with [`release`](super::BatchConsumer::release). The member owns them
    /// until it confirms, unless they are `lost`. Another member may already own lost partitions, and a commit would
    /// fail.
    Revoked {
        partitions: Vec<TopicPartition>,
        lost: bool,
    },
    Error(GroupError),
}

/// An error that librdkafka reports. librdkafka retries automatically unless the error is `fatal`. The caller decides
/// whether waiting can help; for an authorization error it cannot.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("could not consume: {code}: {text}")]
pub struct GroupError {
    pub code: RDKafkaErrorCode,
    pub text: String,
    pub fatal: bool,
    /// The partition with whose records the error arrived. The error is obsolete after a seek or revocation.
    pub partition: Option<TopicPartition>,
}

impl GroupError {
    /// Whether the error belongs to one of the selected partitions.
    pub fn concerns(&self, is_selected: impl FnOnce(&TopicPartition) -> bool) -> bool {
        self.partition.as_ref().is_some_and(is_selected)
    }
}

/// A decoded event.
#[derive(Debug)]
pub(super) enum Seen {
    Assigned(Vec<TopicPartition>),
    Revoked(Vec<TopicPartition>),
    Error(GroupError),
    /// The partition no longer has this offset, so librdkafka has applied `auto.offset.reset`.
    Reset(TopicPartition, i64),
    /// A log line, which has already been logged, or an irrelevant event.
    Nothing,
}

pub(super) fn read(event: &Event) -> Seen {
    match event.kind() {
        sys::RD_KAFKA_EVENT_REBALANCE => rebalance(event),
        sys::RD_KAFKA_EVENT_ERROR => error(event),
        sys::RD_KAFKA_EVENT_LOG => log_line(event),
        // Report an error, because partitions are forwarded before they are assigned, so no record should arrive here.
        // A record that did would be lost, so the consumer must restart from the committed offsets.
        sys::RD_KAFKA_EVENT_FETCH => Seen::Error(GroupError {
            code: RDKafkaErrorCode::Inconsistent,
            text: String::from("a record arrived outside the data queue"),
            fatal: true,
            partition: None,
        }),
        _ => Seen::Nothing,
    }
}

fn rebalance(event: &Event) -> Seen {
    match RDKafkaErrorCode::from(event.error()) {
        RDKafkaErrorCode::AssignPartitions => Seen::Assigned(partitions(event)),
        RDKafkaErrorCode::RevokePartitions => Seen::Revoked(partitions(event)),
        code => Seen::Error(GroupError {
            code,
            text: String::from("the rebalance did not succeed"),
            fatal: false,
            partition: None,
        }),
    }
}

fn partitions(event: &Event) -> Vec<TopicPartition> {
    let mut partitions: Vec<TopicPartition> = Vec::new();
    for entry in event.partitions() {
        // SAFETY: a topic's name is a C string that lives as long as the event.
        let name = unsafe { native::text(entry.topic) };
        let topic = match partitions.last() {
            Some(last) if *last.topic == *name => Arc::clone(&last.topic),
            _ => Arc::from(name),
        };
        partitions.push(TopicPartition {
            topic,
            partition: entry.partition,
        });
    }
    partitions
}

fn error(event: &Event) -> Seen {
    // SAFETY: the event is alive.
    let fatal = unsafe { sys::rd_kafka_event_error_is_fatal(event.ptr()) } != 0;
    Seen::Error(GroupError {
        code: RDKafkaErrorCode::from(event.error()),
        text: event.error_text(),
        fatal,
        partition: None,
    })
}

fn log_line(event: &Event) -> Seen {
    let mut facility = ptr::null::<c_char>();
    let mut line = ptr::null::<c_char>();
    let mut level = 0;
    // SAFETY: the event is alive and owns the two C strings that it returns.
    let failed =
        unsafe { sys::rd_kafka_event_log(event.ptr(), &raw mut facility, &raw mut line, &raw mut level) };
    if failed == 0 {
        // SAFETY: C strings, and the event outlives this function.
        let facility = unsafe { native::text(facility) };
        // SAFETY: as above.
        let line = unsafe { native::text(line) };
        native::log(level, "consumer", &facility, &line);
        if let Some((partition, offset)) = parse_reset(&line) {
            return Seen::Reset(partition, offset);
        }
    }
    Seen::Nothing
}

/// Parses `[thrd:main]: orders [0]: offset reset (at offset 7 (leader epoch 0), broker 1) to …`. This warning is the only
/// sign of an automatic reset: a gap in the offsets can also be due to compaction or transactions.
fn parse_reset(line: &str) -> Option<(TopicPartition, i64)> {
    let (before, after) = line.split_once("]: offset reset (at offset ")?;
    let (topic, partition) = before.rsplit_once(" [")?;
    let partition = TopicPartition {
        topic: topic.rsplit(' ').next()?.into(),
        partition: partition.parse().ok()?,
    };
    Some((partition, after.split(' ').next()?.parse().ok()?))
}
