//! The sink pipeline, which turns consumed bytes into sink records.

use std::sync::Arc;

use towpath_clock::now;
use towpath_connect::record::SinkPlace;
use towpath_connect::transform::RecordOrigin;
use towpath_connect::{ConnectRecord, Converter, Headers, Lookup, SinkRecord, SinkTask};
use towpath_kafka_api::{ConsumedRecord, RawHeaders};
use towpath_plugin_catalog::stages::Stage;

use super::headers::HeaderStage;
use super::lookup::lookup_for;
use super::staged::{Outcome, Staged, WorkerStages};
use super::{Failure, Reached, TransformChain, serialized};
use crate::meter::StepClock;
use crate::traces::{Period, StageTimes};

/// Converters and transforms of one sink task.
#[derive(Debug)]
pub struct SinkPipeline {
    pub(super) transforms: TransformChain,
    pub(super) key: Box<dyn Converter>,
    pub(super) value: Box<dyn Converter>,
    pub(super) header: HeaderStage,
    pub(super) classes: super::build::ConverterClasses,
    /// The batch runner for the JVM stages. `None` if all stages run in the worker.
    pub(super) staged: Option<Box<Staged>>,
}

/// The number of stages before the transforms: the key, value and header converters.
const CONVERTERS: usize = 3;

impl SinkPipeline {
    /// Makes each [`Failure`] include the record and the stage at which a retry resumes.
    pub(crate) fn keep_records(&mut self) {
        self.transforms.keep_records();
    }

    /// Makes the pipeline report the time that its transforms take.
    pub(crate) fn time_transforms(&mut self, clock: &StepClock) {
        self.transforms.time_with(clock);
        if let Some(staged) = &mut self.staged {
            staged.clock = Some(clock.clone());
        }
    }

    /// Whether a record may be converted early, or twice.
    pub(crate) fn is_stateless(&self) -> bool {
        let are_converters =
            self.key.is_stateless() && self.value.is_stateless() && self.header.is_stateless();
        self.staged.is_none() && are_converters && self.transforms.is_stateless()
    }

    /// Returns a Java sink task that takes records directly from the stages in its JVM. Use it instead of the
    /// connector's task.
    pub(crate) fn linked_task(&self) -> Option<Box<dyn SinkTask>> {
        self.staged.as_ref()?.jvm.sink_task()
    }

    /// Announces the records that [`SinkPipeline::process`] will receive next, so that the JVM can process them as one
    /// batch. The task must be finished with the previous batch.
    pub(crate) fn begin_batch(&mut self, consumed: &[ConsumedRecord]) {
        if let Some(staged) = &mut self.staged {
            staged.begin_batch(consumed.iter().map(unconverted));
        }
    }

    fn process_staged(
        &mut self,
        records: &mut Vec<SinkRecord>,
        run: impl FnOnce(&mut Staged, &mut Self) -> Outcome,
    ) -> Result<(), Failure> {
        let mut staged = self.staged.take().expect("only a pipeline with a JVM needs one");
        let outcome = run(&mut staged, self);
        self.staged = Some(staged);
        records.extend(outcome?);
        Ok(())
    }

    /// Converts and transforms a record and appends it to `records`, unless a transform drops it. The caller keeps the
    /// bytes, so that it can retry them or send them to the dead letter topic.
    ///
    /// # Errors
    /// When a stage fails. Nothing is appended.
    pub fn process(
        &mut self,
        consumed: &ConsumedRecord,
        records: &mut Vec<SinkRecord>,
    ) -> Result<(), Failure> {
        if self.staged.is_some() {
            return self.process_staged(records, |staged, worker| {
                staged.skip_to(|record| {
                    (record.original_offset(), record.original_partition())
                        == (consumed.offset, consumed.partition)
                        && *record.original_topic() == consumed.topic
                });
                let announced = staged.take_next(worker);
                announced.unwrap_or_else(|| staged.run_one(unconverted(consumed), 0, worker))
            });
        }
        let record = self.convert(consumed)?;
        self.transform(consumed, 0, record, records)
    }

    /// Like [`SinkPipeline::process`], but also records the duration of the stages.
    pub(crate) fn process_timed(
        &mut self,
        consumed: &ConsumedRecord,
        records: &mut Vec<SinkRecord>,
        times: &mut StageTimes,
    ) -> Result<(), Failure> {
        if self.staged.is_some() {
            return self.process(consumed, records);
        }
        let began = now();
        let converted = self.convert(consumed);
        times.converters = Some(Period::since(began));
        let began = now();
        let transformed = self.transform(consumed, 0, converted?, records);
        if !self.transforms.is_empty() {
            times.transforms = Some(Period::since(began));
        }
        transformed
    }

    /// Retries a record from the stage that failed.
    ///
    /// # Errors
    /// The same as [`SinkPipeline::process`].
    pub(crate) fn process_again(
        &mut self,
        consumed: &ConsumedRecord,
        reached: Option<Box<Reached>>,
        records: &mut Vec<SinkRecord>,
    ) -> Result<(), Failure> {
        if self.staged.is_some() {
            let (record, stage) = match reached {
                Some(reached) => (
                    SinkRecord::at(place_of(consumed), reached.record),
                    reached.stages_done,
                ),
                None => (unconverted(consumed), 0),
            };
            return self.process_staged(records, |staged, worker| staged.run_one(record, stage, worker));
        }
        match reached {
            Some(reached) => self.transform(consumed, reached.stages_done, reached.record, records),
            None => self.process(consumed, records),
        }
    }

    /// Returns the converter lookup that must complete before the failed record can be retried, if any. The lookup also
    /// prefetches for the later records in `behind`, so that they do not each need their own.
    pub fn lookup<'a>(
        &mut self,
        failure: &Failure,
        behind: impl Iterator<Item = &'a ConsumedRecord>,
    ) -> Option<Lookup<'_>> {
        drop(lookup_for(failure, &mut *self.key, &mut *self.value)?);

        for record in behind {
            let topic = &record.topic;
            let headers = &record.headers;
            // Discard the results: these calls only make the converters queue their lookups.
            let _key = self
                .key
                .to_connect_with_headers(topic, headers, record.key.as_ref());
            let _value = self
                .value
                .to_connect_with_headers(topic, headers, record.value.as_ref());
        }
        lookup_for(failure, &mut *self.key, &mut *self.value)
    }

    fn transform(
        &mut self,
        consumed: &ConsumedRecord,
        done: usize,
        record: ConnectRecord,
        records: &mut Vec<SinkRecord>,
    ) -> Result<(), Failure> {
        let index = records.len();
        // Push the record first, so that the transforms modify it in place.
        records.push(SinkRecord::at(place_of(consumed), record));
        if self.transforms.is_empty() {
            return Ok(());
        }

        let origin = RecordOrigin::Sink {
            offset: consumed.offset,
        };
        let outcome = self
            .transforms
            .apply_from(done, &mut records[index].record, origin);
        if !matches!(outcome, Ok(true)) {
            records.truncate(index);
        }
        outcome.map(|_is_kept| ())
    }

    fn convert(&mut self, consumed: &ConsumedRecord) -> Result<ConnectRecord, Failure> {
        let topic = &consumed.topic;
        let classes = &self.classes;

        // In Kafka Connect's order: key, value, headers.
        let key = self
            .key
            .to_connect_with_headers(topic, &consumed.headers, consumed.key.as_ref())
            .map_err(|error| Failure::new(Stage::KeyConverter, classes.key, error))?;
        let value = self
            .value
            .to_connect_with_headers(topic, &consumed.headers, consumed.value.as_ref())
            .map_err(|error| Failure::new(Stage::ValueConverter, classes.value, error))?;
        let headers = self.headers(topic, &consumed.headers)?;

        Ok(ConnectRecord {
            topic: Arc::clone(topic),
            partition: Some(consumed.partition),
            key_schema: key.schema,
            key: key.value,
            value_schema: value.schema,
            value: value.value,
            timestamp: consumed.timestamp,
            headers,
        })
    }

    /// Deserializes one part of the record in place. `converter` is 0 for the key, 1 for the value and 2 for the
    /// headers.
    fn deserialize_part(&mut self, converter: usize, record: &mut ConnectRecord) -> Result<(), Failure> {
        let headers = serialized::raw_headers(&record.headers);
        let (converter, stage, class, schema, value) = match converter {
            0 => (
                &mut self.key,
                Stage::KeyConverter,
                self.classes.key,
                &mut record.key_schema,
                &mut record.key,
            ),
            1 => (
                &mut self.value,
                Stage::ValueConverter,
                self.classes.value,
                &mut record.value_schema,
                &mut record.value,
            ),
            _ => {
                record.headers = self.headers(&record.topic, &headers.into())?;
                return Ok(());
            }
        };

        let converted = converter
            .to_connect_with_headers(&record.topic, &headers, serialized::bytes_of(value).as_ref())
            .map_err(|error| Failure::new(stage, class, error))?;
        *schema = converted.schema;
        *value = converted.value;
        Ok(())
    }

    fn headers(&mut self, topic: &str, raw: &RawHeaders) -> Result<Headers, Failure> {
        self.header
            .deserialize(topic, raw)
            .map_err(|error| Failure::new(Stage::HeaderConverter, self.classes.header, error))
    }
}

impl WorkerStages for SinkPipeline {
    fn run_stage(&mut self, index: usize, record: &mut SinkRecord) -> Result<bool, Failure> {
        let offset = record.original_offset();
        let record = &mut record.record;
        let Some(step) = index.checked_sub(CONVERTERS) else {
            let converted = self.deserialize_part(index, record);
            return converted
                .map(|()| true)
                .map_err(|failure| failure.resuming_at(index, record.clone()));
        };
        let mut outcome = self
            .transforms
            .apply_range(step..step + 1, record, RecordOrigin::Sink { offset });
        if let Err(Failure {
            reached: Some(reached),
            ..
        }) = &mut outcome
        {
            reached.stages_done = index;
        }
        outcome
    }
}

/// Wraps the consumed bytes as the input of the first converter.
fn unconverted(consumed: &ConsumedRecord) -> SinkRecord {
    let record = ConnectRecord {
        topic: Arc::clone(&consumed.topic),
        partition: Some(consumed.partition),
        key_schema: None,
        key: serialized::value_of(consumed.key.clone()),
        value_schema: None,
        value: serialized::value_of(consumed.value.clone()),
        timestamp: consumed.timestamp,
        headers: serialized::headers_of(consumed.headers.iter().cloned()),
    };
    SinkRecord::at(place_of(consumed), record)
}

/// Returns a record's position in Kafka.
pub(crate) fn place_of(consumed: &ConsumedRecord) -> SinkPlace {
    SinkPlace {
        topic: Arc::clone(&consumed.topic),
        partition: consumed.partition,
        offset: consumed.offset,
        timestamp_type: consumed.timestamp_type,
    }
}
