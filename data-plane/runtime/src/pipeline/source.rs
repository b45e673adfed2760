//! The source pipeline, which turns source records into bytes for Kafka.

use std::sync::Arc;

use bytes::Bytes;
use towpath_clock::now;
use towpath_config::tenant::{Tenant, TopicAccess};
use towpath_connect::transform::RecordOrigin;
use towpath_connect::{
    ConnectRecord, ConnectorError, Converter, Headers, Lookup, SchemaRef, SinkRecord, SourceRecord,
    SourceTask, TimestampType, Topic, Value,
};
use towpath_kafka_api::{OutgoingRecord, RawHeaders};
use towpath_plugin_catalog::stages::{Stage, held_number};

use super::headers::HeaderStage;
use super::lookup::lookup_for;
use super::staged::{Staged, WorkerStages};
use super::{Failure, Reached, TransformChain, serialized};
use crate::meter::StepClock;
use crate::traces::{Period, StageTimes};

/// The class name reported for producer errors.
pub(crate) const PRODUCER: &str = "org.apache.kafka.clients.producer.KafkaProducer";

/// The schemas, key, value and headers of a record that has been serialized.
pub(crate) type Spent = ([Option<SchemaRef>; 2], [Value; 2], Headers);

/// The serialized parts of a record.
#[derive(Default)]
struct Converted {
    headers: RawHeaders,
    key: Option<Bytes>,
    value: Option<Bytes>,
    timestamp: Option<i64>,
}

/// Transforms and converters of one source task.
#[derive(Debug)]
pub struct SourcePipeline {
    pub(super) transforms: TransformChain,
    pub(super) key: Box<dyn Converter>,
    pub(super) value: Box<dyn Converter>,
    pub(super) header: HeaderStage,
    pub(super) classes: super::build::ConverterClasses,
    pub(super) client_stamps: bool,
    /// The batch runner for the JVM stages. `None` if neither the task nor any stage runs in a JVM.
    pub(super) staged: Option<Box<Staged>>,
    /// The topics that the connector may write to, or `None` if it may write to every topic.
    pub(super) writable: Option<WritableTopics>,
}

/// The topics that a tenant may write to.
#[derive(Debug)]
pub(super) struct WritableTopics {
    tenant: Arc<Tenant>,
    last_allowed: Option<Topic>,
}

impl WritableTopics {
    fn contains(&mut self, topic: &Topic) -> bool {
        if self.last_allowed.as_ref() == Some(topic) {
            return true;
        }
        let is_allowed = self.tenant.allows_topic(topic, TopicAccess::Write);
        self.last_allowed = is_allowed.then(|| Topic::clone(topic));
        is_allowed
    }
}

impl SourcePipeline {
    /// Lets the Kafka client set the timestamps, which is cheaper than passing one with each record. Call this if the
    /// task uses the current time for every record. Has no effect if a transform might use the
    /// timestamp.
    pub(crate) fn use_client_timestamps(&mut self) {
        self.client_stamps = self.transforms.ignores_timestamps();
    }

    /// Restricts the pipeline to the tenant's topics. A record for any other topic is left empty, because a converter
    /// could register a schema for that topic. The caller must reject such records.
    pub fn restrict_to(&mut self, tenant: Arc<Tenant>) {
        self.writable = Some(WritableTopics {
            tenant,
            last_allowed: None,
        });
    }

    #[inline]
    fn is_denied(&mut self, topic: &Topic) -> bool {
        self.writable
            .as_mut()
            .is_some_and(|topics| !topics.contains(topic))
    }

    /// Whether records may be processed in any order, and by several pipelines with this configuration.
    pub(crate) fn is_stateless(&self) -> bool {
        let are_converters =
            self.key.is_stateless() && self.value.is_stateless() && self.header.is_stateless();
        self.staged.is_none() && are_converters && self.transforms.is_stateless()
    }

    /// Returns whether the pipeline has any transforms.
    pub(crate) fn has_transforms(&self) -> bool {
        !self.transforms.is_empty()
    }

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

    /// Returns a Java source task that passes records directly to the stages in its JVM. Use it instead of the
    /// connector's task.
    pub(crate) fn linked_task(&self) -> Option<Box<dyn SourceTask>> {
        self.staged.as_ref()?.jvm.source_task()
    }

    /// Announces the records that [`SourcePipeline::process`] will receive next, in order, so that the JVM can process
    /// them as one batch. `content` either moves or copies the key and value out of each record.
    pub(crate) fn begin_batch(&mut self, records: &mut [SourceRecord], content: fn(&mut Value) -> Value) {
        let Some(staged) = &mut self.staged else { return };
        // Send either the whole batch through `staged` or none of it, so that every stage sees the records in order.
        let is_staged =
            staged.has_jvm_stages() || records.iter().any(|source| held_number(&source.record).is_some());

        let taken = if is_staged { records } else { &mut [] };
        staged.begin_batch(taken.iter_mut().map(|SourceRecord { record, .. }| {
            let key = content(&mut record.key);
            let value = content(&mut record.value);
            let key_schema = record.key_schema.clone();
            let value_schema = record.value_schema.clone();
            to_jvm_record(ConnectRecord {
                topic: Arc::clone(&record.topic),
                key_schema,
                key,
                value_schema,
                value,
                headers: record.headers.clone(),
                ..*record
            })
        }));
    }

    #[inline]
    fn needs_jvm(&self) -> bool {
        let staged = self.staged.as_ref();
        staged.is_some_and(|staged| staged.has_records() || staged.has_jvm_stages())
    }

    /// Processes a record through the JVM. `resumed` is the stage at which a retry resumes, or `None` for a new record.
    fn process_staged(
        &mut self,
        record: ConnectRecord,
        resumed: Option<usize>,
    ) -> Result<Option<OutgoingRecord>, Failure> {
        let mut staged = self.staged.take().expect("only a pipeline with a JVM needs one");
        let announced = if resumed.is_none() {
            staged.take_next(self)
        } else {
            None
        };
        let outcome =
            announced.unwrap_or_else(|| staged.run_one(to_jvm_record(record), resumed.unwrap_or(0), self));
        self.staged = Some(staged);

        let Some(SinkRecord { record, .. }) = outcome? else {
            return Ok(None);
        };
        Ok(Some(OutgoingRecord {
            timestamp: self.timestamp(record.timestamp)?,
            key: serialized::bytes_of(&record.key),
            value: serialized::bytes_of(&record.value),
            owns_value: false,
            headers: serialized::raw_headers(&record.headers).into(),
            topic: record.topic,
            partition: record.partition,
            token: 0,
        }))
    }

    /// Transforms and serializes a record, or returns `None` if a transform drops it. The caller must set the token.
    ///
    /// # Errors
    /// When a stage fails.
    #[inline]
    pub fn process(&mut self, record: ConnectRecord) -> Result<Option<OutgoingRecord>, Failure> {
        self.process_with(record, drop)
    }

    /// Like [`SourcePipeline::process`], but passes what is left of a serialized record to `dispose`.
    #[inline]
    pub(crate) fn process_with(
        &mut self,
        mut record: ConnectRecord,
        dispose: impl FnOnce(Spent),
    ) -> Result<Option<OutgoingRecord>, Failure> {
        if self.needs_jvm() {
            return self.process_staged(record, None);
        }
        if !self.transforms.is_empty() && !self.transforms.apply(&mut record, RecordOrigin::Source)? {
            return Ok(None);
        }
        self.convert(record, dispose).map(Some)
    }

    /// Like [`SourcePipeline::process`], but also records the duration of the stages.
    pub(crate) fn process_timed(
        &mut self,
        mut record: ConnectRecord,
        times: &mut StageTimes,
    ) -> Result<Option<OutgoingRecord>, Failure> {
        if self.needs_jvm() {
            return self.process_staged(record, None);
        }
        let began = now();
        let is_kept = self.transforms.apply(&mut record, RecordOrigin::Source);
        if !self.transforms.is_empty() {
            times.transforms = Some(Period::since(began));
        }
        if !is_kept? {
            return Ok(None);
        }
        let began = now();
        let converted = self.convert(record, drop);
        times.converters = Some(Period::since(began));
        converted.map(Some)
    }

    /// Retries a record from the stage that failed.
    ///
    /// # Errors
    /// The same as [`SourcePipeline::process`].
    pub fn process_again(&mut self, reached: Reached) -> Result<Option<OutgoingRecord>, Failure> {
        let Reached {
            mut record,
            stages_done,
        } = reached;
        if self.staged.is_some() {
            return self.process_staged(record, Some(stages_done));
        }
        let is_kept = self
            .transforms
            .apply_from(stages_done, &mut record, RecordOrigin::Source)?;
        is_kept.then(|| self.convert(record, drop)).transpose()
    }

    /// Returns the converter lookup that must complete before the failed record can be retried, if any.
    pub fn lookup(&mut self, failure: &Failure) -> Option<Lookup<'_>> {
        lookup_for(failure, &mut *self.key, &mut *self.value)
    }

    #[inline]
    fn convert(
        &mut self,
        record: ConnectRecord,
        dispose: impl FnOnce(Spent),
    ) -> Result<OutgoingRecord, Failure> {
        let bytes = match self.bytes_of(&record) {
            Ok(bytes) => bytes,
            Err(failure) => return Err(failure.resuming_at(self.transforms.len(), record)),
        };

        // Determine whether the serialized value has its own buffer. Text and bytes may pass through as slices of the
        // source's buffers. `is_unique` is false for such a slice, because the input record is still alive.
        let owns_value =
            matches!(record.value, Value::Struct(_)) || bytes.value.as_ref().is_some_and(Bytes::is_unique);
        dispose((
            [record.key_schema, record.value_schema],
            [record.key, record.value],
            record.headers,
        ));

        Ok(OutgoingRecord {
            topic: record.topic,
            partition: record.partition,
            key: bytes.key,
            value: bytes.value,
            owns_value,
            timestamp: bytes.timestamp,
            headers: bytes.headers,
            token: 0,
        })
    }

    #[inline]
    fn bytes_of(&mut self, record: &ConnectRecord) -> Result<Converted, Failure> {
        if self.is_denied(&record.topic) {
            return Ok(Converted::default());
        }

        // In Kafka Connect's order: headers, key, value.
        let classes = &self.classes;
        let topic = &record.topic;
        self.header
            .begin(topic, &record.headers)
            .map_err(|error| Failure::new(Stage::HeaderConverter, classes.header, error))?;
        let headers = &mut self.header.current;
        let key = self
            .key
            .from_connect_with_headers(topic, headers, record.key_schema.as_ref(), &record.key)
            .map_err(|error| Failure::new(Stage::KeyConverter, classes.key, error))?;
        let value = self
            .value
            .from_connect_with_headers(topic, headers, record.value_schema.as_ref(), &record.value)
            .map_err(|error| Failure::new(Stage::ValueConverter, classes.value, error))?;

        Ok(Converted {
            headers: self.header.finish(),
            key,
            value,
            timestamp: self.timestamp(record.timestamp)?,
        })
    }

    #[inline]
    fn timestamp(&self, timestamp: Option<i64>) -> Result<Option<i64>, Failure> {
        match timestamp {
            Some(-1) => Ok(None),
            Some(_) if self.client_stamps => Ok(None),
            Some(timestamp) if timestamp < 0 => {
                let error = ConnectorError::data(format!("Invalid record timestamp {timestamp}"));
                Err(Failure::new(Stage::KafkaProduce, PRODUCER, error))
            }
            other => Ok(other),
        }
    }

    /// Serializes one part of the record in place. `converter` is 0 for the headers, 1 for the key and 2 for the value.
    fn serialize_part(&mut self, converter: usize, record: &mut ConnectRecord) -> Result<(), Failure> {
        if self.is_denied(&record.topic) {
            *record = ConnectRecord::of_value(Topic::clone(&record.topic), None, Value::Null);
            return Ok(());
        }

        let (converter, stage, class, schema, value) = match converter {
            0 => {
                let headers = self.header.serialize(&record.topic, &record.headers);
                let fail = |error| Failure::new(Stage::HeaderConverter, self.classes.header, error);
                record.headers = serialized::headers_of(headers.map_err(fail)?);
                return Ok(());
            }
            1 => (
                &mut self.key,
                Stage::KeyConverter,
                self.classes.key,
                &mut record.key_schema,
                &mut record.key,
            ),
            _ => (
                &mut self.value,
                Stage::ValueConverter,
                self.classes.value,
                &mut record.value_schema,
                &mut record.value,
            ),
        };

        let mut headers = serialized::raw_headers(&record.headers);
        let bytes = converter
            .from_connect_with_headers(&record.topic, &mut headers, schema.as_ref(), value)
            .map_err(|error| Failure::new(stage, class, error))?;
        *schema = None;
        *value = serialized::value_of(bytes);
        record.headers = serialized::headers_of(headers);
        Ok(())
    }
}

impl WorkerStages for SourcePipeline {
    fn run_stage(&mut self, index: usize, record: &mut SinkRecord) -> Result<bool, Failure> {
        let record = &mut record.record;
        let Some(converter) = index.checked_sub(self.transforms.len()) else {
            return self
                .transforms
                .apply_range(index..index + 1, record, RecordOrigin::Source);
        };
        let converted = self.serialize_part(converter, record);
        converted
            .map(|()| true)
            .map_err(|failure| failure.resuming_at(index, record.clone()))
    }
}

/// Wraps a source record for the JVM, with -1 as its Kafka partition and offset.
fn to_jvm_record(record: ConnectRecord) -> SinkRecord {
    SinkRecord::new(record, -1, -1, TimestampType::CreateTime)
}
