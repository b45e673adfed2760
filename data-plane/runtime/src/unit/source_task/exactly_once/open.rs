//! Prepares an exactly-once task to start, by fencing other writers and then reading its offsets.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use towpath_connect::ConnectorError;
use towpath_kafka_api::{ClientError, TransactionalProducer};
use towpath_types::UnitState;

use super::stored::StoredOffsets;
use super::{Ended, SOURCE};
use crate::errors::trace;
use crate::offsets::topics::{OffsetsTopics, TopicsError};
use crate::unit::rerun::confirm_assignment;
use crate::unit::source_task::offsets::read_from_store;
use crate::unit::supervise::UnitContext;
use crate::unit::task_start::TaskStart;

/// How long a task waits before its status reports the wait. One request to an unavailable broker can take a minute.
const REPORT_AFTER: Duration = Duration::from_secs(15);
const WAITING: &str = "the task cannot begin exactly-once delivery yet: it waits for its transaction coordinator, its offsets \
                       topic or the control plane. Check that enough brokers are available, and that no other \
                       transaction is open on the offsets topic";

pub(super) struct Opened {
    pub(super) producer: Box<dyn TransactionalProducer>,
    pub(super) stored: Arc<StoredOffsets>,
}

/// Fences other writers, then reads the offsets, which are final only after the fencing. Waits while the brokers or the
/// control plane are unavailable.
pub(super) async fn open(context: &UnitContext, start: &TaskStart, version: &str) -> Result<Opened, Ended> {
    let mut opening = pin!(fence_and_read(context, start));
    if let Ok(opened) = tokio::time::timeout(REPORT_AFTER, &mut opening).await {
        return opened;
    }
    let waiting = ConnectorError::retriable(WAITING);
    context.report_reason(UnitState::Restarting, &trace::from_error(&waiting), version);
    context.monitor.set_waiting(&waiting);
    opening.await
}

async fn fence_and_read(context: &UnitContext, start: &TaskStart) -> Result<Opened, Ended> {
    let topics = OffsetsTopics::for_task(&context.environment, start).ok_or_else(|| {
        ConnectorError::bug("an exactly-once task was started on a worker without exactly-once support")
    })?;
    let wanted = topics.settings.topics(&start.config);
    topics.ensure(&wanted).await.map_err(start_error)?;

    if let Some(order) = context.spec.fence {
        topics.fence(order).await.map_err(start_error)?;
    }
    // If this producer is fenced, two runs are starting concurrently. The control plane decides which continues.
    let producer = topics.producer().await.map_err(start_error)?;

    // Confirm the assignment, which may be stale if the worker was suspended. This also registers the offsets topics,
    // so that any later run fences this one and reads its offsets from them.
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
