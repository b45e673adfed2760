//! Reads delivery reports from librdkafka's events.

use std::borrow::Cow;
use std::ptr;
use std::time::Duration;

use rdkafka_sys as sys;
use rdkafka_sys::types::RDKafkaErrorCode;

use super::Position;
use super::enqueue::{NO_ERROR, of_known_partition};
use super::layout::PROBE;
use super::returned::Returned;
use crate::native::{Event, Loans, message, text};

/// How many reports are read from an event at a time.
const REPORTS: usize = 256;

/// librdkafka's `RD_KAFKA_OFFSET_INVALID`.
const NO_OFFSET: i64 = -1001;

/// The delivery report of one message.
pub(super) struct Report<'a> {
    pub(super) opaque: u64,
    /// The size of the key and value.
    pub(super) bytes: usize,
    pub(super) result: Result<Position, RDKafkaErrorCode>,
    message: &'a sys::rd_kafka_message_t,
}

impl Report<'_> {
    pub(super) fn partition(&self) -> i32 {
        self.message.partition
    }

    /// How long ago the message was enqueued.
    pub(super) fn latency(&self) -> Duration {
        // SAFETY: the message is alive.
        let micros = unsafe { sys::rd_kafka_message_latency(self.message) };
        Duration::from_micros(u64::try_from(micros).unwrap_or(0))
    }

    /// Whether the record failed only because the client's queues were purged. This includes an out-of-order sequence
    /// number, because a purge leaves gaps in the sequence.
    pub(super) fn is_purged(&self) -> bool {
        use RDKafkaErrorCode as Code;
        matches!(
            self.result,
            Err(Code::PurgeQueue | Code::PurgeInflight | Code::OutOfOrderSequenceNumber)
        )
    }

    #[cold]
    pub(super) fn copy(&self) -> Returned {
        Returned {
            position: self.result.ok(),
            opaque: self.opaque,
            partition: self.partition(),
            key: message::key(self.message).map(<[u8]>::to_vec),
            value: message::value(self.message).map(<[u8]>::to_vec),
            timestamp: message::timestamp(self.message).map(|timestamp| timestamp.millis),
            headers: message::headers(self.message, None)
                .expect("a produced message has its headers in parsed form"),
        }
    }

    pub(super) fn topic(&self) -> Cow<'_, str> {
        // SAFETY: the message is alive and keeps its topic.
        let name = unsafe { sys::rd_kafka_topic_name(self.message.rkt) };
        // SAFETY: a topic's name is a C string that lives as long as the topic.
        unsafe { text(name) }
    }
}

/// Calls `each` with the report of every record of a delivery event. All records belong to one topic. `loans` are
/// those of the event's client.
pub(super) fn read(event: &Event, loans: &Loans, is_idempotent: bool, mut each: impl FnMut(Report<'_>)) {
    // SAFETY: the event is alive. It holds the messages of one batch.
    let is_alone = unsafe { sys::rd_kafka_event_message_count(event.ptr()) } == 1;
    let mut messages = [ptr::null::<sys::rd_kafka_message_t>(); REPORTS];
    loop {
        // SAFETY: the event is alive and the array has the length that is passed.
        let count =
            unsafe { sys::rd_kafka_event_message_array(event.ptr(), messages.as_mut_ptr(), messages.len()) };
        if count == 0 {
            return;
        }

        for &message in messages.iter().take(count) {
            // librdkafka hides the timestamp of a message that has an error, so take the error out.
            // SAFETY: the message is on the heap, and only this thread has the event that owns it.
            let error = std::mem::replace(unsafe { &mut (*message.cast_mut()).err }, NO_ERROR);
            // SAFETY: the event owns the message and outlives this loop.
            let message = unsafe { &*message };
            let opaque = message._private.addr() as u64;
            if opaque == PROBE {
                continue;
            }

            let result = if error == NO_ERROR && is_idempotent && message.offset == NO_OFFSET {
                // Report a failure, because no broker has acknowledged the record. librdkafka assumes that it was
                // written because a later batch was, which is wrong if the broker had lost the producer's sequence
                // number.
                Err(RDKafkaErrorCode::OutOfOrderSequenceNumber)
            } else if error == NO_ERROR {
                Ok(Position {
                    partition: message.partition,
                    offset: message.offset,
                })
            } else {
                Err(match of_known_partition(error.into()) {
                    // librdkafka gives these codes to all records of a batch that has exactly one invalid record, so only a
                    // record that was sent alone is known to be invalid.
                    RDKafkaErrorCode::InvalidRecord | RDKafkaErrorCode::InvalidTimestamp if !is_alone => {
                        RDKafkaErrorCode::InvalidDifferentRecord
                    }
                    code => code,
                })
            };

            each(Report {
                opaque,
                bytes: message.len + message.key_len,
                result,
                message,
            });
        }

        // SAFETY: the event owns the messages and outlives this loop.
        loans.end(messages.iter().take(count).map(|&message| unsafe { &*message }));
    }
}
