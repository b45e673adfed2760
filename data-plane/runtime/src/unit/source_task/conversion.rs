//! Converts a batch of source records for Kafka, in order. This is the only loop over a batch's records: it serves tasks
//! with and without exactly-once, tracing and helpers. It is generic, so that none of them pays for another per record.

use std::vec::IntoIter;

use towpath_connect::{ConnectorError, SourceRecord};

use super::following::Following;
use super::processing::{Attempt, Processed, Processing, Recovered, Unprocessed};
use super::topics::TaskTopics;
use super::traced::TraceHooks;
use crate::meter::Step;
use crate::unit::supervise::UnitContext;

const HAS_NEXT: &str = "the loop checks that a record is left";

/// The side of a task's loop that receives the converted records.
pub(super) trait Output {
    /// The converted records that have not been sent yet.
    type Batch;
    type Error: From<ConnectorError>;

    fn parts(&mut self) -> TaskParts<'_>;

    /// Adds a converted record, or its dead letter, to the batch.
    fn push(
        &mut self,
        processed: Processed,
        batch: &mut Self::Batch,
        hooks: &mut impl TraceHooks,
    ) -> Result<(), Self::Error>;

    /// Accounts for a record that was filtered or skipped.
    fn skip(&mut self, batch: &mut Self::Batch);

    /// Called before a failed record is handled, which may take a while. Returns false if the task is stopping.
    async fn before_recovery(
        &mut self,
        unprocessed: &Unprocessed,
        batch: &mut Self::Batch,
    ) -> Result<bool, Self::Error>;
}

/// What [`convert`] borrows from its [`Output`]. It borrows them for one step at a time, because the output uses them too.
pub(super) struct TaskParts<'t> {
    pub(super) context: &'t UnitContext,
    pub(super) processing: &'t mut Processing,
    pub(super) topics: &'t mut TaskTopics,
    pub(super) following: Option<&'t mut Following>,
}

/// A polled record, or the [`Attempt`] of a record that was run through the pipeline in advance.
pub(super) trait Input: Sized {
    fn begin_batch(inputs: &mut [Self], processing: &mut Processing);

    /// Takes the first of `rest`, which must not be empty. The result is that of [`Processing::process`].
    fn process_next(
        rest: &mut IntoIter<Self>,
        processing: &mut Processing,
        hooks: &mut impl TraceHooks,
    ) -> Result<Option<Processed>, Box<Unprocessed>>;
}

/// Converts `inputs` into `batch`. Returns false if the task is stopping, and `batch` must then not be sent.
pub(super) async fn convert<I: Input, O: Output>(
    output: &mut O,
    mut inputs: Vec<I>,
    batch: &mut O::Batch,
    hooks: &mut impl TraceHooks,
) -> Result<bool, O::Error> {
    let task = output.parts();
    let _timer = task.context.monitor.meter.steps.time(Step::Process);
    task.topics.follow_resets(task.context);
    I::begin_batch(&mut inputs, task.processing);

    let mut rest = inputs.into_iter();
    while !rest.as_slice().is_empty() {
        let task = output.parts();
        if let Some(following) = task.following {
            following.take_next();
        }

        match I::process_next(&mut rest, task.processing, hooks) {
            Ok(Some(processed)) => output.push(processed, batch, hooks)?,
            Ok(None) => output.skip(batch),
            Err(unprocessed) => {
                if !recover(output, unprocessed, batch, hooks).await? {
                    return Ok(false);
                }
            }
        }
    }
    Ok(true)
}

/// Handles a failed record. Returns false if the task is stopping.
async fn recover<O: Output>(
    output: &mut O,
    unprocessed: Box<Unprocessed>,
    batch: &mut O::Batch,
    hooks: &mut impl TraceHooks,
) -> Result<bool, O::Error> {
    if !output.before_recovery(&unprocessed, batch).await? {
        return Ok(false);
    }

    let task = output.parts();
    match task.processing.recover(unprocessed, task.context).await? {
        Recovered::Record(processed) => output.push(*processed, batch, hooks)?,
        Recovered::Skipped => output.skip(batch),
        Recovered::Stopped => return Ok(false),
    }
    Ok(true)
}

impl Input for SourceRecord {
    fn begin_batch(records: &mut [Self], processing: &mut Processing) {
        processing.begin_batch(records);
    }

    #[inline(always)]
    fn process_next(
        rest: &mut IntoIter<Self>,
        processing: &mut Processing,
        hooks: &mut impl TraceHooks,
    ) -> Result<Option<Processed>, Box<Unprocessed>> {
        // Peeking at the record before taking it avoids a copy.
        if hooks.try_skip_tracing(rest.as_slice().first().expect(HAS_NEXT)) {
            processing.process(rest.next().expect(HAS_NEXT))
        } else {
            hooks.process(processing, rest.next().expect(HAS_NEXT))
        }
    }
}

/// Attempts are never traced, because a task that traces its records has no helpers.
impl Input for Attempt {
    fn begin_batch(_attempts: &mut [Self], _processing: &mut Processing) {}

    #[inline(always)]
    fn process_next(
        rest: &mut IntoIter<Self>,
        processing: &mut Processing,
        _hooks: &mut impl TraceHooks,
    ) -> Result<Option<Processed>, Box<Unprocessed>> {
        processing.accept(rest.next().expect(HAS_NEXT))
    }
}
