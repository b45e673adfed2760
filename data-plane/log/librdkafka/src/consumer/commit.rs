//! An offset commit as a future. Each commit has its own reply queue, so responses cannot be mixed up. That is cheap,
//! because commits are rare.

use std::any::Any;
use std::pin::Pin;
use std::ptr::{self, NonNull};
use std::sync::Arc;
use std::task::{Context, Poll};

use rdkafka::consumer::Consumer;
use rdkafka::error::KafkaResult;
use rdkafka::{Offset, TopicPartitionList};
use rdkafka_sys as sys;
use rdkafka_sys::types::RDKafkaErrorCode;
use tokio::sync::Notify;

use super::TopicPartition;
use crate::error::ConsumerError;
use crate::native::{self, Event, Queue};
use crate::rebootstrap::ResilientConsumer;

const NO_ERROR: sys::rd_kafka_resp_err_t = sys::rd_kafka_resp_err_t::RD_KAFKA_RESP_ERR_NO_ERROR;

type Answer = Result<(), RDKafkaErrorCode>;

/// A group's offset, and the text that Kafka stores with it.
#[derive(Clone, Debug)]
pub struct CommittedOffset {
    pub partition: TopicPartition,
    pub offset: i64,
    pub metadata: String,
}

fn list_with_metadata(offsets: &[CommittedOffset]) -> KafkaResult<TopicPartitionList> {
    let mut list = TopicPartitionList::with_capacity(offsets.len());
    for committed in offsets {
        let mut entry = list.add_partition(&committed.partition.topic, committed.partition.partition);
        entry.set_offset(Offset::Offset(committed.offset))?;
        if !committed.metadata.is_empty() {
            entry.set_metadata(&committed.metadata);
        }
    }
    Ok(list)
}

/// Returns the entries that have an offset. Reads the list directly, because the `rdkafka` crate would panic on
/// metadata that is not UTF-8.
pub(super) fn committed_in(list: &TopicPartitionList) -> Vec<CommittedOffset> {
    // SAFETY: the list is alive.
    let first = unsafe { (*list.ptr()).elems };
    // SAFETY: the list owns this many entries.
    let entries = unsafe { native::elements(first, list.count()) };
    let known = entries.iter().filter(|entry| entry.offset >= 0).map(|entry| {
        // SAFETY: a C string that the entry owns.
        let topic = unsafe { native::text(entry.topic) }.into();
        // SAFETY: the entry owns this many bytes.
        let metadata = unsafe { native::elements(entry.metadata.cast::<u8>(), entry.metadata_size) };
        CommittedOffset {
            partition: TopicPartition {
                topic,
                partition: entry.partition,
            },
            offset: entry.offset,
            metadata: String::from_utf8_lossy(metadata).into_owned(),
        }
    });
    known.collect()
}

/// An offset commit that resolves when the coordinator has responded.
pub struct Commit {
    partitions: usize,
    answer: Pin<Box<dyn Future<Output = Answer> + Send>>,
}

impl std::fmt::Debug for Commit {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Commit")
            .field("partitions", &self.partitions)
            .finish_non_exhaustive()
    }
}

impl Commit {
    pub(super) fn start(consumer: &Arc<ResilientConsumer>, offsets: &[CommittedOffset]) -> Self {
        let partitions = offsets.len();
        if offsets.is_empty() {
            return Self {
                partitions,
                answer: Box::pin(std::future::ready(Ok(()))),
            };
        }
        let started = list_with_metadata(offsets).map_err(|_| RDKafkaErrorCode::InvalidArgument);
        match started.and_then(|list| send(consumer, &list)) {
            Ok(queue) => Self {
                partitions,
                answer: Box::pin(answer(queue)),
            },
            Err(code) => Self {
                partitions,
                answer: Box::pin(std::future::ready(Err(code))),
            },
        }
    }
}

impl Future for Commit {
    type Output = Result<(), ConsumerError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let partitions = self.partitions;
        self.answer
            .as_mut()
            .poll(context)
            .map_err(|code| ConsumerError::Commit { partitions, code })
    }
}

fn send(consumer: &Arc<ResilientConsumer>, offsets: &TopicPartitionList) -> Result<Queue, RDKafkaErrorCode> {
    let client = consumer.client().native_ptr();
    // SAFETY: the client is alive.
    let queue = unsafe { sys::rd_kafka_queue_new(client) };
    let queue = NonNull::new(queue).expect("librdkafka aborts when it has no memory");
    let keep = Arc::clone(consumer) as Arc<dyn Any + Send + Sync>;
    // SAFETY: we own the queue, and `keep` keeps the client alive.
    let queue = unsafe { Queue::new(queue, Arc::new(Notify::new()), keep) };
    // SAFETY: the client, list and queue are alive, and the list is copied. Without a callback, the result arrives as
    // an event.
    let error =
        unsafe { sys::rd_kafka_commit_queue(client, offsets.ptr(), queue.ptr(), None, ptr::null_mut()) };
    if error == NO_ERROR {
        Ok(queue)
    } else {
        Err(RDKafkaErrorCode::from(error))
    }
}

async fn answer(queue: Queue) -> Answer {
    loop {
        while let Some(event) = queue.poll() {
            if event.kind() == sys::RD_KAFKA_EVENT_OFFSET_COMMIT {
                return outcome(&event);
            }
        }
        queue.ready().notified().await;
    }
}

/// Returns the result of a commit. Checks each partition too, because one can fail although the request as a whole
/// succeeded.
fn outcome(event: &Event) -> Answer {
    if event.error() != NO_ERROR {
        return Err(RDKafkaErrorCode::from(event.error()));
    }
    match event.partitions().iter().find(|entry| entry.err != NO_ERROR) {
        None => Ok(()),
        Some(entry) => Err(RDKafkaErrorCode::from(entry.err)),
    }
}
