//! Runs a task's transforms and converters together in the JVM, one batch at a time.

pub(crate) mod messages;

use std::fmt;

use bytes::BytesMut;
use towpath_connect::error::Chain;
use towpath_connect::{ConfigMap, ConnectorError, Result, SinkRecord, SinkTask, SourceTask};
use towpath_plugin_catalog::stages::{
    Direction, HostedStages, PipelineError, Placement, StageHost, StagePlan, StageResult, held_number,
};

use self::messages::{DescribedStage, PipelineLink};
use crate::link::{self, Frame, LinkError};
use crate::messages::{FromHost, HostedKind, PluginSpec, Thrown, ToHost};
use crate::records::SinkRecordWriter;
use crate::round_trip::{RoundTrips, fails_again, unreachable_process};
use crate::sink::HostedSinkTask;
use crate::source::HostedSourceTask;
use crate::{HostedPlugin, failure};

struct JvmStages {
    /// The plugin whose JVM runs the stages: the connector if it is a Java plugin, or else one of the stages.
    plugin: HostedPlugin,
    link: PipelineLink,
    /// Whether the Java task is a source or a sink. `None` if the task is native.
    java_task: Option<Direction>,
    /// The encoded `start_stages` message. It may hold secrets.
    start: BytesMut,
    /// The connection to the JVM. `None` until a record needs the JVM, and after the JVM has exited.
    connection: Option<RoundTrips>,
    /// Whether the next request must tell the JVM that a new batch has begun.
    begins_batch: bool,
    /// Whether this batch has placeholders for records in the JVM. Those records are lost if the JVM restarts.
    has_held: bool,
}

/// A failed start, with the configuration key of the responsible plugin if the JVM names one.
type StartError = (Option<String>, ConnectorError);

impl StageHost for HostedPlugin {
    fn start(&self, plan: &StagePlan<'_>) -> Result<Box<dyn HostedStages>, PipelineError> {
        let owner = plan.owner;
        let link = PipelineLink::new(plan);
        let name = format!("{}-{}", owner.connector, owner.task);

        let mut start = BytesMut::new();
        let message = ToHost::StartStages {
            wanted: PluginSpec::new(self, &name, &ConfigMap::new()),
            kind: match plan.direction {
                Direction::Source => HostedKind::Source,
                Direction::Sink => HostedKind::Sink,
            },
            pipeline: &link,
            stages: plan.stages.iter().map(DescribedStage::new).collect(),
            retries: plan.retries,
        };
        link::put_message(&mut start, &message);

        let mut stages = JvmStages {
            plugin: self.for_connector(owner.connector, owner.config),
            link,
            java_task: plan.has_java_task.then_some(plan.direction),
            start,
            connection: None,
            begins_batch: false,
            has_held: false,
        };

        if let Some(first) = plan.stages.iter().find(|spec| spec.placement == Placement::Jvm) {
            let connection = stages
                .connect()
                .map_err(|(key, source)| PipelineError::Configure {
                    key: key.unwrap_or_else(|| first.plugin.key.clone()),
                    source,
                })?;
            stages.connection = Some(connection);
        }
        Ok(Box::new(stages))
    }
}

impl JvmStages {
    fn connect(&self) -> Result<RoundTrips, StartError> {
        let opened = RoundTrips::open(&self.plugin.host, SinkRecordWriter::with_held_numbers());
        let mut connection = opened.map_err(|error| (None, error))?;
        connection.outgoing.extend_from_slice(&self.start);
        match connection.exchange() {
            Ok(Frame::Message(FromHost::Started(_))) => Ok(connection),
            Ok(Frame::Message(FromHost::Error(mut thrown))) => {
                Err((thrown.key.take(), failure::thrown(thrown)))
            }
            Ok(other) => Err((None, failure::unexpected(&other))),
            Err(cause) => Err((None, unreachable_process(&cause))),
        }
    }

    /// Sends the records to the JVM and returns their results. The inner error means that the connection broke.
    fn request(
        &mut self,
        stage: usize,
        records: &[&SinkRecord],
    ) -> Result<Result<Vec<StageResult>, LinkError>> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => self.connect().map_err(|(_, cause)| unreachable_process(&cause))?,
        };

        let begins_batch = std::mem::take(&mut self.begins_batch);
        let RoundTrips { writer, outgoing, .. } = &mut connection;
        link::put_message(outgoing, &ToHost::Process { stage, begins_batch });
        link::put_records(outgoing, |target| writer.write(records.iter().copied(), target));

        let (next_stages, failures) = match connection.exchange() {
            Ok(Frame::Message(FromHost::Processed {
                next_stages,
                failures,
            })) => (next_stages, failures),
            // A record's errors arrive in `failures`, so an `Error` message means that the whole request failed.
            Ok(Frame::Message(FromHost::Error(thrown))) => {
                return Err(unreachable_process(&failure::thrown(thrown)));
            }
            Ok(other) => return Err(failure::unexpected(&other)),
            Err(cause) => return Ok(Err(cause)),
        };

        let processed = match connection.exchange() {
            Ok(Frame::Records(bytes)) => connection
                .reader
                .read(bytes)
                .map_err(|cause| unreadable(&cause))?,
            Ok(other) => return Err(failure::unexpected(&other)),
            Err(cause) => return Ok(Err(cause)),
        };

        self.connection = Some(connection);
        self.has_held |= processed
            .iter()
            .any(|source| held_number(&source.record).is_some());
        results(next_stages, failures, processed).map(Ok)
    }
}

/// Returns the error for an undecodable frame. `errors.tolerance` does not apply, since the bad record is unknown.
fn unreadable(cause: &ConnectorError) -> ConnectorError {
    ConnectorError::config(format!("a record from the JVM cannot be read: {}", Chain(cause)))
}

fn results(
    next_stages: Vec<Option<usize>>,
    failures: Vec<(usize, Thrown)>,
    records: Vec<towpath_connect::SourceRecord>,
) -> Result<Vec<StageResult>> {
    let mut records = records.into_iter();
    let mut failures = failures.into_iter().peekable();
    let results = next_stages.into_iter().enumerate().map(|(index, stage)| {
        let Some(stage) = stage else {
            return Ok(StageResult::Dropped);
        };
        let record = records
            .next()
            .ok_or_else(|| failure::unexpected(&"too few records"))?;
        Ok(match failures.next_if(|(failed, _)| *failed == index) {
            Some((_, thrown)) => StageResult::Failed(record.record, stage, failure::thrown(thrown)),
            None => StageResult::Reached(record.record, stage),
        })
    });
    results.collect()
}

impl HostedStages for JvmStages {
    fn begin_batch(&mut self) {
        self.begins_batch = true;
        self.has_held = false;
    }

    fn run(&mut self, stage: usize, records: &[&SinkRecord]) -> Result<Vec<StageResult>> {
        match self.request(stage, records)? {
            Ok(results) => Ok(results),
            Err(cause) if self.java_task.is_some() || self.has_held => Err(unreachable_process(&cause)),
            // No record was lost with the JVM, so retry the batch once in a new JVM.
            Err(_) => self.request(stage, records)?.map_err(fails_again),
        }
    }

    fn source_task(&self) -> Option<Box<dyn SourceTask>> {
        let task = HostedSourceTask::new(self.plugin.clone(), Some(self.link.clone()));
        (self.java_task == Some(Direction::Source)).then(|| Box::new(task) as _)
    }

    fn sink_task(&self) -> Option<Box<dyn SinkTask>> {
        let task = HostedSinkTask::new(self.plugin.clone(), Some(self.link.clone()));
        (self.java_task == Some(Direction::Sink)).then(|| Box::new(task) as _)
    }
}

impl fmt::Debug for JvmStages {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JvmStages")
            .field("link", &self.link)
            .finish_non_exhaustive()
    }
}
