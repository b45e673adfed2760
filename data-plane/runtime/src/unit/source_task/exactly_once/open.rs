//! Prepares an exactly-once task to start, by fencing other writers and then reading its offsets.

use std::sync::Arc;

use towpath_connect::ConnectorError;
use towpath_kafka_api::{ClientError, TransactionalProducer};

use super::stored::StoredOffsets;
use super::{Ended, SOURCE};
use crate::offsets::topics::{OffsetsTopics, TopicsError};
use crate::unit::rerun::confirm_assignment;
use crate::unit::source_task::offsets::read_from_store;
use crate::unit::supervise::UnitContext;
use crate::unit::task_start::TaskStart;

pub(super) struct Opened {
    pub(super) producer: Box<dyn TransactionalProducer>,
    pub(super) stored: Arc<StoredOffsets>,
}

/// Waits while the brokers or the control plane are unavailable. The order of steps matters, because the offsets are
/// final only after every possible writer has been fenced.
pub(super) async fn open(context: &UnitContext, start: &TaskStart) -> Result<Opened, Ended> {
    let topics = OffsetsTopics::for_task(&context.environment, start).ok_or_else(|| {
        ConnectorError::bug("an exactly-once task was started on a worker without exactly-once support")
    })?;
    let wanted = topics.settings.topics(&start.config);
    topics.ensure(&wanted).await.map_err(start_error)?;
    if let Some(order) = context.spec.fence {
        topics.fence(order).await.map_err(start_error)?;
    }
    // Being fenced here means that two runs are starting concurrently. The control plane decides which one continues.
    let producer = topics.producer().await.map_err(start_error)?;
    // A worker that was suspended may be acting on a stale assignment, so confirm it. From then on, any later run
    // fences this one and reads its offsets from these topics.
    let names = wanted.iter().map(|topic| topic.name.clone()).collect();
    confirm_assignment(context, SOURCE, names).await?;
    let found = topics.read(&wanted).await.map_err(|error| match error {
        TopicsError::Client(error) => start_error(error),
        TopicsError::Offset(error) => error.into(),
    })?;
    // The control plane has the offsets from at-least-once runs, and knows which of them are newer than Kafka's.
    let kept = read_from_store(&context.environment, &start.connector).await?;
    let connector = Arc::clone(&start.connector);
    let stored = StoredOffsets::new(connector, found, kept, context.spec.epoch);
    Ok(Opened {
        producer,
        stored: Arc::new(stored),
    })
}

fn start_error(error: ClientError) -> Ended {
    Ended::from_client_error(error, "The task cannot initialize exactly-once delivery", "")
}
