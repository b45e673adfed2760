//! Moves the position of assigned partitions.
//!
//! A partition without a committed offset starts with a lookup of its first or end offset. If a seek overtakes that
//! lookup, librdkafka discards the response, repeats the lookup after [`LOOKUP_RETRY`], and then moves to its result,
//! which undoes the seek. A second seek cancels that retry, once the discarded response has arrived.

use std::sync::Arc;
use std::time::Duration;

use rdkafka::consumer::Consumer as _;
use rdkafka::error::KafkaError;
use tokio::time::Instant;

use super::partitions::{ends, list_with_offsets};
use super::{BatchConsumer, TopicPartition, blocking};
use crate::ErrorCode;
use crate::error::ConsumerError;
use crate::rebootstrap::ResilientConsumer;

/// The timeout for a seek, which is a round trip to librdkafka's main thread.
const SEEK_TIMEOUT: Duration = Duration::from_secs(10);
/// The backoff between seek attempts. A newly assigned partition cannot seek until librdkafka has started to fetch it.
const SEEK_RETRY: Duration = Duration::from_millis(10);
/// librdkafka's fixed backoff before it repeats an offset lookup.
const LOOKUP_RETRY: Duration = Duration::from_millis(500);
/// How long to wait for a lookup in flight.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
/// Extra time for the delay of librdkafka's main thread.
const MARGIN: Duration = Duration::from_millis(100);

impl BatchConsumer {
    /// Sets the next offset to read from each of these partitions. Their prefetched records and errors are dropped.
    pub async fn seek(&mut self, offsets: &[(TopicPartition, i64)]) -> Result<(), ConsumerError> {
        let mut starting = offsets.to_vec();
        starting.retain(|(partition, _)| self.positions.starts_with_lookup(partition));

        let began = Instant::now();
        seek_each(&self.inner, offsets).await?;
        if !starting.is_empty() {
            await_lookups(&self.inner, &starting).await?;
            seek_each(&self.inner, &starting).await?;
            if began.elapsed() + MARGIN >= LOOKUP_RETRY {
                // The second seek may have overtaken the lookup's retry too, so wait for the next retry to complete and
                // seek again.
                await_lookups(&self.inner, &starting).await?;
                tokio::time::sleep(LOOKUP_RETRY + MARGIN).await;
                await_lookups(&self.inner, &starting).await?;
                seek_each(&self.inner, &starting).await?;
            }
        }

        let is_sought = |partition: &TopicPartition| offsets.iter().any(|(sought, _)| sought == partition);
        self.reader.discard_errors(is_sought);
        let starts = offsets.iter().cloned();
        self.positions
            .set(starts.map(|(partition, offset)| (partition, rdkafka::Offset::Offset(offset))));
        Ok(())
    }
}

/// Seeks to where these partitions already are, which clears librdkafka's stale [position](super::positions).
#[cold]
pub(super) fn correct_positions(consumer: &ResilientConsumer, positions: &[(TopicPartition, i64)]) {
    // With a timeout of zero the call does not block, and a later pause is still applied after it.
    let sought = list_with_offsets(positions).and_then(|list| consumer.seek_partitions(list, Duration::ZERO));
    if let Err(error) = sought {
        tracing::warn!(%error, "could not seek after an offset reset");
    }
}

/// Waits for the lookups in flight by sending another one, because a broker responds in order.
async fn await_lookups(
    consumer: &Arc<ResilientConsumer>,
    offsets: &[(TopicPartition, i64)],
) -> Result<(), ConsumerError> {
    let partitions: Vec<_> = offsets.iter().map(|(partition, _)| partition.clone()).collect();
    let inner = Arc::clone(consumer);
    // Ignore the result, because an unavailable partition leader must not fail the seek. In that case the lookup is
    // waiting for a retry, which the next seek cancels.
    let _unused = blocking(move || ends(&inner, &partitions, LOOKUP_TIMEOUT)).await?;
    Ok(())
}

async fn seek_each(
    consumer: &Arc<ResilientConsumer>,
    offsets: &[(TopicPartition, i64)],
) -> Result<(), ConsumerError> {
    for (partition, offset) in offsets {
        seek_one(consumer, partition, *offset).await?;
    }
    Ok(())
}

async fn seek_one(
    consumer: &Arc<ResilientConsumer>,
    partition: &TopicPartition,
    offset: i64,
) -> Result<(), ConsumerError> {
    let failed = |source| ConsumerError::Seek {
        topic: Arc::clone(&partition.topic),
        partition: partition.partition,
        offset,
        source,
    };

    let deadline = Instant::now() + SEEK_TIMEOUT;
    loop {
        let list = list_with_offsets(&[(partition.clone(), offset)]).map_err(failed)?;
        let inner = Arc::clone(consumer);
        let sought = blocking(move || inner.seek_partitions(list, SEEK_TIMEOUT)).await?;
        let outcome = sought.and_then(|list| list.elements().into_iter().try_for_each(|entry| entry.error()));
        match outcome {
            Err(KafkaError::OffsetFetch(ErrorCode::State | ErrorCode::PreviousInProgress))
                if Instant::now() < deadline =>
            {
                tokio::time::sleep(SEEK_RETRY).await;
            }
            Ok(()) => return Ok(()),
            Err(source) => return Err(failed(source)),
        }
    }
}
