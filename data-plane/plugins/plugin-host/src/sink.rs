//! A sink task that runs in the plugin host process.

mod reports;

use async_trait::async_trait;
use towpath_connect::error::Chain;
use towpath_connect::sink::{ConsumerGroup, SinkCalls};
use towpath_connect::{
    ConfigMap, ConnectorError, Result, SinkRecord, SinkTask, SinkTaskContext, TopicPartition,
    TopicPartitionOffsets,
};

use self::reports::Reports;
use crate::HostedPlugin;
use crate::failure;
use crate::link::{Frame, Link};
use crate::messages::{FromHost, PartitionOffset, PluginSpec, ToHost, named, partition};
use crate::records::{PlainSinkRecord, SinkRecordWriter};
use crate::stages::messages::PipelineLink;

/// Marks a connector as a sink.
pub(crate) struct Sink;

pub(crate) struct HostedSinkTask {
    plugin: HostedPlugin,
    /// The link to the task's Java transforms and converters, if any. The task must run in the same JVM as they do.
    pipeline: Option<PipelineLink>,
    running: Option<Running>,
}

struct Running {
    link: Link,
    context: SinkTaskContext,
    records: SinkRecordWriter,
    /// Whether the task wants records as JSON rather than in the binary format.
    wants_json: bool,
    calls: SinkCalls,
    reports: Reports,
    /// Whether `pre_commit` is in progress.
    is_committing: bool,
}

impl HostedSinkTask {
    pub(crate) fn new(plugin: HostedPlugin, pipeline: Option<PipelineLink>) -> Self {
        Self {
            plugin,
            pipeline,
            running: None,
        }
    }

    fn running(&mut self) -> Result<&mut Running> {
        self.running
            .as_mut()
            .ok_or_else(|| ConnectorError::bug("a sink task was called while it is not running"))
    }
}

impl Running {
    /// Waits for the response to the last request, serving the task's context calls in the meantime.
    async fn answer(&mut self) -> Result<FromHost> {
        // If reporting an errant record fails, keep reading until the response arrives. Otherwise the next call would
        // mistake that response for its own.
        let mut reported = Ok(());
        loop {
            let message = match self.link.next().await.map_err(failure::process_exited)? {
                Frame::Message(message) => message,
                Frame::Records(_) => return Err(ConnectorError::bug("a sink task has sent records")),
            };
            match message {
                FromHost::Seek { offsets } => {
                    let offsets = offsets.into_iter();
                    self.context.seek(
                        &offsets
                            .map(|(topic, number, offset)| (partition((topic, number)), offset))
                            .collect(),
                    );
                }
                FromHost::Pause { partitions } => self.context.pause(&all(partitions)),
                FromHost::Resume { partitions } => self.context.resume(&all(partitions)),
                FromHost::Timeout { ms } => {
                    // Ignore a timeout that is not positive, as Kafka Connect does.
                    if let Ok(wait @ 1..) = u64::try_from(ms) {
                        self.context.timeout(std::time::Duration::from_millis(wait));
                    }
                }
                // Ignore a commit request during a commit, which already satisfies it, as in Kafka Connect. Some sinks
                // request a commit in every flush.
                FromHost::RequestCommit if self.is_committing => {}
                FromHost::RequestCommit => self.context.request_commit(),
                FromHost::FlushReports => self.link.send(&self.reports.flush().await),
                FromHost::ReadGroupMetadata => {
                    let answer = group_metadata(&self.context).await;
                    self.link.send(&answer.unwrap_or_else(ToHost::unanswered));
                }
                FromHost::ReadCommittedOffsets { partitions } => {
                    let answer = committed_offsets(&self.context, &all(partitions)).await;
                    self.link.send(&answer.unwrap_or_else(ToHost::unanswered));
                }
                FromHost::Report(report) => reported = reported.and(self.reports.report(*report)),
                FromHost::Error(thrown) => return reported.and(Err(failure::thrown(thrown))),
                answer => return reported.map(|()| answer),
            }
        }
    }

    async fn done(&mut self) -> Result<()> {
        match self.answer().await? {
            FromHost::Done => Ok(()),
            other => Err(failure::unexpected(&other)),
        }
    }
}

fn group(context: &SinkTaskContext) -> Result<&dyn ConsumerGroup> {
    let group = context.consumer_group();
    group.ok_or_else(|| ConnectorError::external("the task has no consumer until it has started"))
}

async fn group_metadata(context: &SinkTaskContext) -> Result<ToHost<'static>> {
    let found = group(context)?.metadata().await?;
    Ok(ToHost::GroupMetadata {
        group_id: found.group_id,
        generation_id: found.generation_id,
        member_id: found.member_id,
        group_instance_id: found.group_instance_id,
    })
}

async fn committed_offsets(
    context: &SinkTaskContext,
    partitions: &[TopicPartition],
) -> Result<ToHost<'static>> {
    let offsets = listed(&group(context)?.committed(partitions).await?);
    Ok(ToHost::CommittedOffsets { offsets })
}

fn listed(offsets: &TopicPartitionOffsets) -> Vec<PartitionOffset> {
    let entries = offsets.iter();
    entries
        .map(|(at, offset)| (at.topic.to_string(), at.partition, *offset))
        .collect()
}

fn all(partitions: Vec<crate::messages::Partition>) -> Vec<TopicPartition> {
    partitions.into_iter().map(partition).collect()
}

#[async_trait]
impl SinkTask for HostedSinkTask {
    async fn start(&mut self, context: SinkTaskContext, config: &ConfigMap) -> Result<()> {
        let name = format!("{}-{}", context.connector(), context.task());
        if self.pipeline.is_none() {
            self.plugin = self.plugin.for_connector(context.connector(), config);
        }

        let wanted = PluginSpec::new(&self.plugin, &name, config);
        let first = ToHost::StartSinkTask {
            wanted,
            pipeline: self.pipeline.as_ref(),
            reports_errors: context.keeps_reports(),
            tolerates_errors: context.tolerates_errors(),
            flushes_reports: true,
        };

        let mut running = Running {
            link: self.plugin.host.open(&first).await?,
            reports: Reports::new(context.clone()),
            context,
            records: match self.pipeline {
                Some(_) => SinkRecordWriter::with_held_numbers(),
                None => SinkRecordWriter::default(),
            },
            wants_json: false,
            calls: SinkCalls::Native,
            is_committing: false,
        };

        match running.answer().await? {
            FromHost::Started(started) => {
                running.wants_json = started.json_records;
                if started.kafka_connect_calls {
                    running.calls = SinkCalls::KafkaConnect;
                }
                self.running = Some(running);
                Ok(())
            }
            other => Err(failure::unexpected(&other)),
        }
    }

    async fn open(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        let running = self.running()?;
        running.link.send(&ToHost::Open {
            partitions: partitions.iter().map(named).collect(),
        });
        running.done().await
    }

    async fn put(&mut self, records: &[SinkRecord]) -> Result<()> {
        let running = self.running()?;
        running.reports.keep_originals(records);
        if running.wants_json {
            let records = records.iter().map(PlainSinkRecord::new);
            let records = records.collect::<Result<_>>()?;
            running.link.send(&ToHost::Put { records });
        } else {
            let writer = &mut running.records;
            running
                .link
                .send_records(|target| writer.write(records.iter(), target));
        }
        running.done().await
    }

    async fn pre_commit(&mut self, delivered: &TopicPartitionOffsets) -> Result<TopicPartitionOffsets> {
        let running = self.running()?;
        running.link.send(&ToHost::PreCommit {
            offsets: listed(delivered),
        });
        running.is_committing = true;
        let answer = running.answer().await;
        running.is_committing = false;

        match answer? {
            FromHost::Committable { offsets } => {
                let offset = |(topic, number, offset)| (partition((topic, number)), offset);
                let written = offsets.into_iter().map(offset).collect();
                running.reports.forget_written(&written).await;
                Ok(written)
            }
            other => Err(failure::unexpected(&other)),
        }
    }

    async fn try_close(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        let running = self.running()?;
        let has_kafka_connect_calls = running.calls == SinkCalls::KafkaConnect;
        if has_kafka_connect_calls && partitions.is_empty() {
            return Ok(());
        }

        running.link.send(&ToHost::Close {
            partitions: partitions.iter().map(named).collect(),
        });
        let closed = running.done().await;
        running.reports.forget_partitions(partitions);

        match closed {
            Err(error) if !has_kafka_connect_calls => {
                tracing::warn!(error = %Chain(&error), "the task failed to close its partitions");
                Ok(())
            }
            closed => closed,
        }
    }

    fn calls(&self) -> SinkCalls {
        let running = self.running.as_ref();
        running.map_or(SinkCalls::Native, |running| running.calls)
    }

    async fn stop(&mut self) {
        let Some(mut running) = self.running.take() else {
            return;
        };
        running.link.send(&ToHost::Stop);
        // Keep serving requests until the task has stopped, because it may still send some. The host logs any exception
        // from `stop`.
        while !matches!(running.answer().await, Ok(FromHost::Stopped) | Err(_)) {}
    }
}
