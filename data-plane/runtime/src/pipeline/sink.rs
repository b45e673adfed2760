//! Bytes from Kafka to sink records.

use std::sync::Arc;

use towpath_connect::record::SinkPlace;
use towpath_connect::transform::RecordOrigin;
use towpath_connect::{ConnectRecord, Converter, HeaderConverter, Headers, Lookup, SinkRecord, SinkTask};

use super::lookup::lookup_for;
use super::staged::{Outcome, Staged, WorkerStages};
use super::{Failure, Reached, TransformChain, serialized};
use crate::clients::{ConsumedRecord, RawHeader};
use crate::clock::now;
use crate::errors::Stage;
use crate::traces::{Period, StageTimes};

/// Converters and transforms of one sink task.
#[derive(Debug)]
pub struct SinkPipeline {
    pub(super) transforms: TransformChain,
    pub(super) key: Box<dyn Converter>,
    pub(super) value: Box<dyn Converter>,
    pub(super) header: Box<dyn HeaderConverter>,
    pub(super) classes: super::build::ConverterClasses,
    /// Set if a stage runs in a JVM.
    pub(super) staged: Option<Box<Staged>>,
}

/// The key, value and header converters come before the transforms.
const CONVERTERS: usize = 3;

impl SinkPipeline {
    /// Failures will say where the next try goes on.
    pub fn keep_records(&mut self) {
        self.transforms.keep_records();
    }

    /// The task to run instead of the connector's usual one, because it shares records with the stages in its JVM.
    pub(crate) fn linked_task(&self) -> Option<Box<dyn SinkTask>> {
        self.staged.as_ref()?.jvm.sink_task()
    }

    /// Announces the records that [`SinkPipeline::process`] gets next, so that the JVM can take them all at once. The task
    /// must not need the records of the previous batch any more.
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

    /// Appends the record for the task, or nothing when a transform dropped it. The bytes stay with the caller, so that
    /// it can try again or hand them to a dead letter topic.
    ///
    /// # Errors
    /// The stage that could not process it; nothing is appended.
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

    /// As [`SinkPipeline::process`], and says how long the stages took.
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

    /// Tries a record again, at the stage that failed.
    ///
    /// # Errors
    /// As [`SinkPipeline::process`].
    pub fn process_again(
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

    /// What a converter has to ask before the record that failed can be tried again; `None` when there is nothing. What
    /// has to be asked for the records `behind` it is asked too, so that they do not wait one after another.
    pub fn lookup<'a>(
        &mut self,
        failure: &Failure,
        behind: impl Iterator<Item = &'a ConsumedRecord>,
    ) -> Option<Lookup<'_>> {
        drop(lookup_for(failure, &mut *self.key, &mut *self.value)?);
        for record in behind {
            let (topic, headers) = (&record.topic, &record.headers);
            // Only the questions count: each of them is converted when its turn comes.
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
        // Transforms change it where it is to be.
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

    /// Replaces the bytes of one part of the record with its value. `converter` counts from 0: key, value, headers.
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
                record.headers = self.headers(&record.topic, &headers)?;
                return Ok(());
            }
        };
        let converted = converter
            .to_connect_with_headers(&record.topic, &headers, serialized::bytes_of(value).as_ref())
            .map_err(|error| Failure::new(stage, class, error))?;
        (*schema, *value) = (converted.schema, converted.value);
        Ok(())
    }

    fn headers(&mut self, topic: &str, raw: &[RawHeader]) -> Result<Headers, Failure> {
        let mut headers = Headers::new();
        for (key, bytes) in raw {
            let converted = self
                .header
                .to_connect_header(topic, key, bytes.as_ref())
                .map_err(|error| Failure::new(Stage::HeaderConverter, self.classes.header, error))?;
            headers.add(Arc::clone(key), converted.schema, converted.value);
        }
        Ok(headers)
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

/// The record before the first converter.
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

/// Where a record was read.
pub(crate) fn place_of(consumed: &ConsumedRecord) -> SinkPlace {
    SinkPlace {
        topic: Arc::clone(&consumed.topic),
        partition: consumed.partition,
        offset: consumed.offset,
        timestamp_type: consumed.timestamp_type,
    }
}
