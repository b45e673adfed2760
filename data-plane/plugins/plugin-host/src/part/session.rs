//! One connection on which a transformation, predicate or converter has been started, in either record format.

use towpath_connect::transform::RecordOrigin;
use towpath_connect::{ConfigMap, ConnectRecord, ConnectorError, SinkRecord, TimestampType};

use crate::failure;
use crate::link::{self, Frame, LinkError};
use crate::messages::{FromHost, HostedKind, PluginSpec, Thrown, ToHost};
use crate::process::Host;
use crate::records::{EditedRecords, PlainPartRecord, SinkRecordWriter};
use crate::round_trip::RoundTrips;

/// The offset and partition that the binary format has for a record that does not come from Kafka.
const NO_OFFSET: i64 = -1;
const NO_PARTITION: i32 = -1;

/// Why a request has no result.
#[derive(Debug)]
pub(super) enum RequestError {
    /// The connection cannot be used any more.
    Link(LinkError),
    /// The plugin responded with an error.
    Thrown(Thrown),
    Other(ConnectorError),
}

impl From<ConnectorError> for RequestError {
    fn from(error: ConnectorError) -> Self {
        Self::Other(error)
    }
}

#[derive(Debug)]
pub(super) struct Session {
    connection: RoundTrips,
    /// The reader of returned records, if the plugin wants records as JSON rather than in the binary format.
    json: Option<EditedRecords>,
}

impl Session {
    pub(super) fn start(
        host: &Host,
        wanted: PluginSpec<'_>,
        kind: HostedKind,
        config: &ConfigMap,
    ) -> Result<Self, RequestError> {
        let mut session = Self {
            connection: RoundTrips::open(host, SinkRecordWriter::default())?,
            json: None,
        };
        let started = match session.ask(&ToHost::StartPart { wanted, kind })? {
            Frame::Message(FromHost::Started(started)) => started,
            other => return Err(failure::unexpected(&other).into()),
        };

        if started.json_records {
            if !matches!(kind, HostedKind::Transformation | HostedKind::Predicate) {
                let message =
                    "a converter cannot ask for `json_records`; it must use the binary record format";
                return Err(ConnectorError::config(message).into());
            }
            session.json = Some(EditedRecords::new(config, &started.schemas)?);
        }
        Ok(session)
    }

    /// Returns the transformed or converted record, or `None` if it was dropped.
    pub(super) fn apply(
        &mut self,
        record: &ConnectRecord,
        origin: RecordOrigin,
    ) -> Result<Option<ConnectRecord>, RequestError> {
        let offset = match origin {
            RecordOrigin::Source => None,
            RecordOrigin::Sink { offset } => Some(offset),
        };
        let response = self.send(record, offset, |record| ToHost::Apply { record })?;

        match (response, &mut self.json) {
            (Frame::Message(FromHost::Applied(edited)), Some(json)) => Ok(json.read(record, edited)?),
            (Frame::Records(bytes), None) => {
                let records = self.connection.reader.read(bytes)?;
                Ok(records.into_iter().next().map(|source| source.record))
            }
            (other, _) => Err(failure::unexpected(&other).into()),
        }
    }

    pub(super) fn test(&mut self, record: &ConnectRecord) -> Result<bool, RequestError> {
        match self.send(record, None, |record| ToHost::Test { record })? {
            Frame::Message(FromHost::Tested { results }) if results.len() == 1 => Ok(results[0]),
            other => Err(failure::unexpected(&other).into()),
        }
    }

    fn send<'a>(
        &mut self,
        record: &'a ConnectRecord,
        offset: Option<i64>,
        json_request: impl FnOnce(PlainPartRecord<'a>) -> ToHost<'a>,
    ) -> Result<Frame, RequestError> {
        if self.json.is_some() {
            return self.ask(&json_request(PlainPartRecord::new(record, offset)?));
        }

        let partition = record.partition.unwrap_or(NO_PARTITION);
        let offset = offset.unwrap_or(NO_OFFSET);
        let record = SinkRecord::new(record.clone(), partition, offset, TimestampType::CreateTime);
        let RoundTrips { writer, outgoing, .. } = &mut self.connection;
        link::put_records(outgoing, |target| writer.write(std::iter::once(&record), target));
        self.exchange()
    }

    fn ask(&mut self, request: &ToHost<'_>) -> Result<Frame, RequestError> {
        link::put_message(&mut self.connection.outgoing, request);
        self.exchange()
    }

    fn exchange(&mut self) -> Result<Frame, RequestError> {
        match self.connection.exchange().map_err(RequestError::Link)? {
            Frame::Message(FromHost::Error(thrown)) => Err(RequestError::Thrown(thrown)),
            response => Ok(response),
        }
    }
}
