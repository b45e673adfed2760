//! Runs consumed records through a sink's converters and transforms. The caller handles failures.

use std::sync::Arc;

use towpath_connect::SinkRecord;
use towpath_kafka_api::ConsumedRecord;

use super::ahead::ConvertedAhead;
use super::consumer::Consumer;
use super::side_output::original_of;
use super::traced::SinkTraces;
use crate::meter::{Step, StepTimer, TaskMeter};
use crate::pipeline::{Failure, Reached, SinkPipeline};
use crate::unit::supervise::UnitContext;
use crate::unit::tries::Tries;

pub(super) struct Processing {
    pub(super) pipeline: SinkPipeline,
    meter: Arc<TaskMeter>,
    /// Whether each record keeps its consumed bytes, which its dead letter needs if the task reports it as errant.
    keeps_originals: bool,
    /// `None` unless the pipeline is stateless.
    ahead: Option<ConvertedAhead>,
}

/// A record that could not be processed, and its retry state.
pub(super) struct FailedRecord {
    pub(super) record: ConsumedRecord,
    /// The stage at which a retry resumes. `None` means the first stage.
    pub(super) reached: Option<Box<Reached>>,
    pub(super) tries: Tries,
}

impl FailedRecord {
    pub(super) fn new(record: ConsumedRecord) -> Self {
        Self {
            record,
            reached: None,
            tries: Tries::begin(),
        }
    }
}

impl Processing {
    pub(super) fn new(mut pipeline: SinkPipeline, context: &UnitContext, keeps_originals: bool) -> Self {
        pipeline.time_transforms(&context.monitor.meter.steps);
        // Do not convert encoded batches ahead. They need no conversion, so holding a second poll would only use
        // memory.
        let works_ahead = pipeline.is_stateless() && !context.handling.has_encoded_batches;
        Self {
            ahead: works_ahead.then(ConvertedAhead::default),
            pipeline,
            meter: Arc::clone(&context.monitor.meter),
            keeps_originals,
        }
    }

    pub(super) fn time(&self) -> StepTimer {
        self.meter.steps.time(Step::Process)
    }

    /// See [`ConvertedAhead::fill`].
    pub(super) async fn convert_ahead(&mut self, consumer: &mut Consumer) {
        if let Some(ahead) = &mut self.ahead {
            ahead.fill(&mut self.pipeline, consumer, &self.meter.steps).await;
        }
    }

    /// Appends the converted record to `records`, or returns the record with its failure. The consumed record is dropped
    /// here, while it is still in the CPU cache.
    #[inline]
    pub(super) fn convert(
        &mut self,
        consumed: ConsumedRecord,
        records: &mut Vec<SinkRecord>,
        traces: Option<&mut SinkTraces>,
    ) -> Option<(ConsumedRecord, Failure)> {
        let before = records.len();
        let is_converted = self
            .ahead
            .as_mut()
            .is_some_and(|ahead| ahead.take(&consumed, records));
        // Only records with headers can be traced.
        let processed = match traces.filter(|_| !consumed.headers.is_empty()) {
            _ if is_converted => Ok(()),

            None => self.pipeline.process(&consumed, records),
            Some(traces) => traces.process(&mut self.pipeline, &consumed, records),
        };

        match processed {
            Ok(()) => {
                self.converted(&consumed, records, before);
                None
            }
            Err(failure) => Some((consumed, failure)),
        }
    }

    /// Retries a record from the stage that failed.
    pub(super) fn convert_again(
        &mut self,
        failed: &mut FailedRecord,
        records: &mut Vec<SinkRecord>,
        traces: Option<&mut SinkTraces>,
    ) -> Result<(), Failure> {
        self.meter.retries.add(1);
        let before = records.len();

        let processed = self
            .pipeline
            .process_again(&failed.record, failed.reached.take(), records);
        if let Some(traces) = traces {
            traces.retried(&failed.record, processed.as_ref().err(), records.len() > before);
        }

        processed.inspect_err(|_| failed.tries.add())?;
        self.converted(&failed.record, records, before);
        Ok(())
    }

    /// Counts a filtered record, or attaches the consumed bytes. `before` is the length of `records` before the
    /// conversion.
    #[inline]
    fn converted(&self, consumed: &ConsumedRecord, records: &mut Vec<SinkRecord>, before: usize) {
        if records.len() == before {
            self.meter.filtered.add(1);
        } else if self.keeps_originals {
            let original = Arc::new(original_of(consumed));
            let record = records.pop().map(|record| record.with_original(original));
            records.extend(record);
        }
    }
}
