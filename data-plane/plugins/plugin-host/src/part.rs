//! Transformations, predicates and converters that run in the plugin host process, with one blocking round trip per
//! record. Most Java plugins are run in batches by the `stages` module instead.

mod session;

use std::sync::Arc;

use bytes::Bytes;
use towpath_connect::converter::RawHeader;
use towpath_connect::transform::RecordOrigin;
use towpath_connect::{
    ConfigMap, ConnectRecord, ConnectorError, Converter, HeaderConverter, Predicate, Result, SchemaAndValue,
    SchemaRef, Transform, Value,
};
use tracing::{error, warn};

use self::session::{RequestError, Session};
use crate::HostedPlugin;
use crate::failure;
use crate::messages::{HostedKind, PluginSpec};
use crate::process::Host;
use crate::round_trip::{fails_again, unreachable_process};

/// A transformation, predicate or converter instance of one task.
#[derive(Debug)]
pub(crate) struct Part {
    plugin: HostedPlugin,
    kind: HostedKind,
    config: ConfigMap,
    /// `None` after the connection has broken; the next request opens a new one.
    session: Option<Session>,
    /// Whether the plugin has accepted its configuration once.
    has_started: bool,
    has_logged_stack: bool,
}

impl Part {
    pub(crate) fn start(plugin: &HostedPlugin, kind: HostedKind, config: &ConfigMap) -> Result<Self> {
        let mut part = Self {
            plugin: plugin.current(),
            kind,
            config: config.clone(),
            session: None,
            has_started: false,
            has_logged_stack: false,
        };
        part.request(|_| Ok(()))?;
        part.has_started = true;
        Ok(part)
    }

    /// Runs a request, and repeats it once if the connection breaks.
    fn request<T>(&mut self, request: impl Fn(&mut Session) -> Result<T, RequestError>) -> Result<T> {
        let shared = Arc::clone(&self.plugin.host);
        let mut outcome = self.attempt(&shared, &request);

        if matches!(outcome, Err(RequestError::Link(_))) {
            outcome = if shared.is_java() {
                self.attempt(&shared, &request)
            } else {
                self.attempt_isolated(&request)
            };
        }

        outcome.map_err(|error| match error {
            RequestError::Link(cause) => fails_again(cause),
            RequestError::Thrown(thrown) => {
                self.log_stack(thrown.stack.as_deref());
                failure::thrown(thrown)
            }
            RequestError::Other(error) => error,
        })
    }

    fn attempt<T>(
        &mut self,
        host: &Host,
        request: &impl Fn(&mut Session) -> Result<T, RequestError>,
    ) -> Result<T, RequestError> {
        let mut session = match self.session.take() {
            Some(session) => session,
            None => self.connect(host)?,
        };
        let outcome = request(&mut session);
        if !matches!(outcome, Err(RequestError::Link(_))) {
            self.session = Some(session);
        }
        outcome
    }

    /// Runs a request in a temporary process, and logs what that process prints if it fails. The shared process has
    /// printed the same traceback, but its output may also contain the records of other connectors.
    fn attempt_isolated<T>(
        &mut self,
        request: &impl Fn(&mut Session) -> Result<T, RequestError>,
    ) -> Result<T, RequestError> {
        let host = self.plugin.host.isolated();
        let outcome = self.attempt(&host, request);
        self.session = None;

        if matches!(outcome, Err(RequestError::Link(_)))
            && let Some(output) = host.last_output()
        {
            error!(
                class = &*self.plugin.class,
                "the plugin failed, and printed:\n{output}"
            );
        }
        outcome
    }

    fn connect(&self, host: &Host) -> Result<Session, RequestError> {
        let wanted = PluginSpec::new(&self.plugin, &self.plugin.class, &self.config);
        // Turn a failed restart into an error that cannot be tolerated, because the record is not at fault.
        Session::start(host, wanted, self.kind, &self.config).map_err(|error| match error {
            RequestError::Thrown(thrown) if self.has_started => {
                unreachable_process(&failure::thrown(thrown)).into()
            }
            error => error,
        })
    }

    /// Logs the stack trace of the first error only, so that tolerated errors do not flood the log. As in Kafka Connect,
    /// a Java plugin's errors are left to `errors.log.enable`.
    fn log_stack(&mut self, stack: Option<&str>) {
        if let Some(stack) = stack
            && !self.has_logged_stack
            && !self.plugin.host.is_java()
        {
            warn!(
                class = &*self.plugin.class,
                "the plugin's first error:\n{}",
                stack.trim_end()
            );
            self.has_logged_stack = true;
        }
    }

    fn convert(&mut self, record: &ConnectRecord, origin: RecordOrigin) -> Result<ConnectRecord> {
        let converted = self.request(|session| session.apply(record, origin))?;
        converted.ok_or_else(|| ConnectorError::bug("a converter has not converted a value"))
    }

    fn bytes_of(&mut self, record: &ConnectRecord) -> Result<Option<Bytes>> {
        bytes_in(&self.convert(record, RecordOrigin::Source)?.value)
    }

    fn value_of_bytes(&mut self, mut record: ConnectRecord, bytes: Option<&Bytes>) -> Result<SchemaAndValue> {
        record.value = bytes.map_or(Value::Null, |bytes| Value::Bytes(bytes.clone()));
        let converted = self.convert(&record, RecordOrigin::Sink { offset: 0 })?;
        Ok(SchemaAndValue {
            schema: converted.value_schema,
            value: converted.value,
        })
    }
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

fn value_of(topic: &str, schema: Option<&SchemaRef>, value: &Value) -> ConnectRecord {
    ConnectRecord::of_value(topic.into(), schema.cloned(), value.clone())
}

impl Transform for Part {
    fn apply(&mut self, record: ConnectRecord, origin: RecordOrigin) -> Result<Option<ConnectRecord>> {
        self.request(|session| session.apply(&record, origin))
    }
}

impl Predicate for Part {
    fn test(&mut self, record: &ConnectRecord) -> Result<bool> {
        self.request(|session| session.test(record))
    }
}

impl Converter for Part {
    fn from_connect(
        &mut self,
        topic: &str,
        schema: Option<&SchemaRef>,
        value: &Value,
    ) -> Result<Option<Bytes>> {
        self.bytes_of(&value_of(topic, schema, value))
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
        let record = with_headers(value_of(topic, schema, value), headers);
        let converted = self.convert(&record, RecordOrigin::Source)?;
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
        self.bytes_of(&record)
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
