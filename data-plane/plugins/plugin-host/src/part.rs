//! Transformations, predicates and converters that run in the plugin host process, with one blocking round trip per
//! record. Most Java plugins are run in batches by the `stages` module instead.

use std::sync::Arc;

use bytes::Bytes;
use towpath_connect::converter::RawHeader;
use towpath_connect::transform::RecordOrigin;
use towpath_connect::{
    ConfigMap, ConnectRecord, ConnectorError, Converter, HeaderConverter, Predicate, Result, SchemaAndValue,
    SchemaRef, SinkRecord, TimestampType, Transform, Value,
};

use crate::HostedPlugin;
use crate::failure;
use crate::link::{self, Frame, LinkError};
use crate::messages::{FromHost, HostedKind, PluginSpec, ToHost};
use crate::records::SinkRecordWriter;
use crate::round_trip::{RoundTrips, crashes_again, unreachable_process};

/// The offset and partition sent for a record that does not come from Kafka.
const NO_OFFSET: i64 = -1;
const NO_PARTITION: i32 = -1;

/// A transformation, predicate or converter instance of one task.
#[derive(Debug)]
pub(crate) struct Part {
    plugin: HostedPlugin,
    kind: HostedKind,
    config: ConfigMap,
    /// The connection to the process. `None` after the process has exited; the next call restarts it.
    running: Option<RoundTrips>,
}

impl Part {
    pub(crate) fn start(plugin: &HostedPlugin, kind: HostedKind, config: &ConfigMap) -> Result<Self> {
        let mut part = Self {
            plugin: plugin.current(),
            kind,
            config: config.clone(),
            running: None,
        };
        part.running = Some(part.run()?);
        Ok(part)
    }

    fn run(&self) -> Result<RoundTrips> {
        let mut running = RoundTrips::open(&self.plugin.host, SinkRecordWriter::default())?;
        let first = ToHost::StartPart {
            wanted: PluginSpec::new(&self.plugin, &self.plugin.class, &self.config),
            kind: self.kind,
        };
        link::put_message(&mut running.outgoing, &first);
        match running.exchange().map_err(|cause| unreachable_process(&cause))? {
            Frame::Message(FromHost::Started(_)) => Ok(running),
            Frame::Message(FromHost::Error(thrown)) => Err(failure::thrown(thrown)),
            other => Err(failure::unexpected(&other)),
        }
    }

    /// Sends a record and returns the response. If the process has exited, retries once with a new process.
    fn ask(&mut self, record: &SinkRecord) -> Result<Frame> {
        let answer = match self.running.as_mut().map(|running| send(running, record)) {
            Some(Ok(answer)) => answer,
            Some(Err(_)) | None => {
                self.running = None;
                // Map a failure to restart or resend to an error that cannot be tolerated, because the record is not at
                // fault and must not be skipped.
                let mut running = self.run().map_err(|cause| unreachable_process(&cause))?;
                let answer = send(&mut running, record).map_err(crashes_again)?;
                self.running = Some(running);
                answer
            }
        };
        match answer {
            Frame::Message(FromHost::Error(thrown)) => Err(failure::thrown(thrown)),
            answer => Ok(answer),
        }
    }

    /// Returns the processed record, or `None` if it was dropped.
    fn changed(&mut self, record: &SinkRecord) -> Result<Option<ConnectRecord>> {
        match self.ask(record)? {
            Frame::Records(bytes) => {
                let running = self.running.as_mut();
                let reader = running.map(|running| &mut running.reader);
                let records = reader.map_or(Ok(Vec::new()), |reader| reader.read(bytes))?;
                Ok(records.into_iter().next().map(|source| source.record))
            }
            other => Err(failure::unexpected(&other)),
        }
    }

    fn convert(&mut self, record: ConnectRecord, offset: i64) -> Result<ConnectRecord> {
        let converted = self.changed(&sink_record(record, offset))?;
        converted.ok_or_else(|| ConnectorError::bug("a converter has not converted a value"))
    }

    fn bytes_of(&mut self, record: ConnectRecord) -> Result<Option<Bytes>> {
        bytes_in(&self.convert(record, NO_OFFSET)?.value)
    }

    fn value_of_bytes(&mut self, mut record: ConnectRecord, bytes: Option<&Bytes>) -> Result<SchemaAndValue> {
        record.value = bytes.map_or(Value::Null, |bytes| Value::Bytes(bytes.clone()));
        let converted = self.convert(record, 0)?;
        Ok(SchemaAndValue {
            schema: converted.value_schema,
            value: converted.value,
        })
    }
}

fn send(running: &mut RoundTrips, record: &SinkRecord) -> Result<Frame, LinkError> {
    let RoundTrips { writer, outgoing, .. } = running;
    link::put_records(outgoing, |target| writer.write(std::iter::once(record), target));
    running.exchange()
}

fn bytes_in(value: &Value) -> Result<Option<Bytes>> {
    match value {
        Value::Null => Ok(None),
        Value::Bytes(bytes) => Ok(Some(bytes.clone())),
        other => Err(failure::unexpected(&other.java_class())),
    }
}

fn with_headers(mut record: ConnectRecord, headers: &[RawHeader]) -> ConnectRecord {
    for (name, bytes) in headers {
        record.headers.add(
            Arc::clone(name),
            None,
            bytes.clone().map_or(Value::Null, Value::Bytes),
        );
    }
    record
}

fn sink_record(record: ConnectRecord, offset: i64) -> SinkRecord {
    let partition = record.partition.unwrap_or(NO_PARTITION);
    SinkRecord::new(record, partition, offset, TimestampType::CreateTime)
}

fn offset_of(origin: RecordOrigin) -> i64 {
    match origin {
        RecordOrigin::Source => NO_OFFSET,
        RecordOrigin::Sink { offset } => offset,
    }
}

fn value_of(topic: &str, schema: Option<&SchemaRef>, value: &Value) -> ConnectRecord {
    ConnectRecord::of_value(topic.into(), schema.cloned(), value.clone())
}

impl Transform for Part {
    fn apply(&mut self, record: ConnectRecord, origin: RecordOrigin) -> Result<Option<ConnectRecord>> {
        self.changed(&sink_record(record, offset_of(origin)))
    }
}

impl Predicate for Part {
    fn test(&mut self, record: &ConnectRecord) -> Result<bool> {
        match self.ask(&sink_record(record.clone(), NO_OFFSET))? {
            Frame::Message(FromHost::Tested { results }) => Ok(results.first().copied().unwrap_or_default()),
            other => Err(failure::unexpected(&other)),
        }
    }
}

impl Converter for Part {
    fn from_connect(
        &mut self,
        topic: &str,
        schema: Option<&SchemaRef>,
        value: &Value,
    ) -> Result<Option<Bytes>> {
        self.bytes_of(value_of(topic, schema, value))
    }

    fn to_connect(&mut self, topic: &str, bytes: Option<&Bytes>) -> Result<SchemaAndValue> {
        self.value_of_bytes(value_of(topic, None, &Value::Null), bytes)
    }

    fn from_connect_with_headers(
        &mut self,
        topic: &str,
        headers: &mut Vec<RawHeader>,
        schema: Option<&SchemaRef>,
        value: &Value,
    ) -> Result<Option<Bytes>> {
        let converted = self.convert(with_headers(value_of(topic, schema, value), headers), NO_OFFSET)?;
        // Keep the existing headers if none came back, as happens with a converter that ignores headers.
        if !converted.headers.is_empty() {
            headers.clear();
            for header in converted.headers.iter() {
                headers.push((Arc::clone(&header.key), bytes_in(&header.value)?));
            }
        }
        bytes_in(&converted.value)
    }

    fn to_connect_with_headers(
        &mut self,
        topic: &str,
        headers: &[RawHeader],
        bytes: Option<&Bytes>,
    ) -> Result<SchemaAndValue> {
        self.value_of_bytes(with_headers(value_of(topic, None, &Value::Null), headers), bytes)
    }
}

impl HeaderConverter for Part {
    fn from_connect_header(
        &mut self,
        topic: &str,
        header: &str,
        schema: Option<&SchemaRef>,
        value: &Value,
    ) -> Result<Option<Bytes>> {
        let mut record = value_of(topic, schema, value);
        record.key = Value::string(header);
        self.bytes_of(record)
    }

    fn to_connect_header(
        &mut self,
        topic: &str,
        header: &str,
        bytes: Option<&Bytes>,
    ) -> Result<SchemaAndValue> {
        let mut record = value_of(topic, None, &Value::Null);
        record.key = Value::string(header);
        self.value_of_bytes(record, bytes)
    }
}
