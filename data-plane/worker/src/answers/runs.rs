//! Answers the control plane's questions about a run: the progress of the units, and a sink's backlog and offsets.

use std::sync::Arc;
use std::time::Duration;

use towpath_config::secrets::masked;
use towpath_connect::error::Chain;
use towpath_connect::{TopicPartition, TopicPartitionOffsets};
use towpath_kafka_api::{ClientError, Mark, OffsetRanges, ReadAs, Subscription, TopicReader};
use towpath_runtime::diagnostics::RunProgress;
use towpath_runtime::offsets::saved::{self, SavedTopic};
use towpath_runtime::requests::RunGoal;
use towpath_types::{ConnectorName, TaskNumber};
use towpath_wire::v1;
use towpath_wire::v1::worker_answer::Answer;

use super::group_lag::{LagError, SinkGroup};
use super::{Answering, error};
use crate::session::{config_map, saved_topics};

impl Answering {
    pub(super) fn check_run(&self, question: &v1::CheckRun) -> Answer {
        let goal = RunGoal {
            run: question.run,
            idle: Duration::from_millis(question.idle_ms),
            is_blocked_idle: question.is_blocked_idle,
        };
        let units = ConnectorName::new(&question.connector)
            .map(|name| self.environment.diagnostics.check_run(&name, goal))
            .unwrap_or_default();
        // Only a source has an idle period.
        let units = units.into_iter().map(|unit| wire(unit, question.idle_ms > 0));
        Answer::RunChecked(v1::RunChecked {
            units: units.collect(),
        })
    }

    pub(super) async fn check_backlog(&self, question: v1::CheckBacklog, deadline: Duration) -> Answer {
        within(deadline, async {
            self.backlog(question).await.map(Answer::Backlog)
        })
        .await
    }

    pub(super) async fn read_sink_offsets(
        &self,
        question: v1::ReadSinkOffsets,
        deadline: Duration,
    ) -> Answer {
        let environment = &self.environment;
        let read = async {
            let config = config_map(question.config.unwrap_or_default());
            let mut group = SinkGroup::read(environment, &question.connector, &config).await?;
            group
                .restore(environment, &saved_topics(question.saved_offsets))
                .await?;
            let topics = saved::copy(&*environment.clients, &group.owner, &group.committed).await?;
            let topics = topics.into_iter().map(wire_topic).collect();
            Ok(Answer::SinkOffsetsRead(v1::SinkOffsetsRead { topics }))
        };
        within(deadline, read).await
    }

    async fn backlog(&self, question: v1::CheckBacklog) -> Result<v1::SinkBacklog, LagError> {
        let config = config_map(question.config.unwrap_or_default());
        let mut group = SinkGroup::read(&self.environment, &question.connector, &config).await?;
        if question.previous.is_none() {
            group
                .restore(&self.environment, &saved_topics(question.saved_offsets))
                .await?;
        }
        if question.with_all_partitions {
            // Read uncommitted offsets, because the last stable offset can still precede a transaction that has just
            // been committed.
            group
                .owner
                .overrides
                .insert("isolation.level", "read_uncommitted");
        }

        let clients = Arc::clone(&self.environment.clients);
        tokio::task::spawn_blocking(move || {
            let reader = || clients.reader(&group.owner, ReadAs::Consumer);
            let Some(previous) = question.previous else {
                let reader = reader()?;
                let mut backlog = initial(&*reader, &group)?;
                if question.with_all_partitions {
                    skip_final_markers(&*reader, &mut backlog.partitions)?;
                } else {
                    backlog.partitions.retain(|entry| entry.next < entry.end);
                }
                return Ok(backlog);
            };

            let (mut backlog, stalled) = advance(previous.partitions, &group.committed);
            if !stalled.is_empty() {
                let known = reader()?.have_records(&stalled)?;
                backlog.retain_mut(|entry| match known.get(&partition_of(entry)) {
                    Some(has_record) => {
                        entry.has_record = *has_record;
                        *has_record
                    }
                    None => true,
                });
            }

            Ok(v1::SinkBacklog {
                partitions: backlog,
                missing_input: previous.missing_input,
            })
        })
        .await?
    }
}

fn wire(unit: RunProgress, is_source: bool) -> v1::UnitRunProgress {
    let task = unit.unit.task_number().map(TaskNumber::get);
    let waiting_for = match unit.source_activity {
        _ if !is_source || task.is_none() => unit.obstacle,
        Some(activity) => unit.obstacle.or_else(|| Some(activity.to_owned())),
        None => None,
    };
    v1::UnitRunProgress {
        task,
        epoch: unit.epoch.get(),
        waiting_for: waiting_for.map(|text| masked(&text).into_owned()),
        failure: unit.failure.map(|text| masked(&text).into_owned()),
        records_read: unit.records_read,
        records_written: unit.records_written,
        records_skipped: unit.records_skipped,
        skip_cause: unit.skip_cause.map(|text| masked(&text).into_owned()),
        missing_input: unit.missing_input.map(|text| masked(&text).into_owned()),
        commits: Some(unit.commits),
    }
}

fn wire_topic(saved: SavedTopic) -> v1::SavedTopic {
    let offsets = saved.offsets.into_iter();
    v1::SavedTopic {
        topic: saved.topic.to_string(),
        topic_id: saved.id,
        offsets: offsets
            .map(|(partition, offset)| v1::SavedOffset { partition, offset })
            .collect(),
    }
}

/// Awaits an answer that requires requests to Kafka, until the deadline.
async fn within(deadline: Duration, answer: impl Future<Output = Result<Answer, LagError>>) -> Answer {
    match tokio::time::timeout(deadline, answer).await {
        Ok(Ok(answer)) => answer,
        Ok(Err(cause)) => error(500, Chain(&cause).to_string()),
        Err(_) => error(500, "Kafka did not answer in time".to_owned()),
    }
}

/// Describes the subscribed topics that do not exist.
fn missing_input(subscription: &Subscription, partitions: &[TopicPartition]) -> Option<String> {
    let missing = subscription.missing_input(partitions.iter().map(|partition| &*partition.topic))?;
    let text = format!("{}; {}", missing.message, missing.fix);
    Some(masked(&text).into_owned())
}

/// Reads the end offsets of all partitions.
fn initial(reader: &dyn TopicReader, group: &SinkGroup) -> Result<v1::SinkBacklog, ClientError> {
    let partitions = reader.partitions(&group.subscription)?;
    let starts = reader.offsets(&partitions, Mark::Start)?;
    let ends = reader.offsets(&partitions, Mark::End)?;
    let backlog = ends.iter().map(|(partition, end)| v1::PartitionBacklog {
        topic: partition.topic.to_string(),
        partition: partition.partition,
        next: group.next_offset(partition, &starts, *end),
        end: *end,
        has_record: false,
    });
    Ok(v1::SinkBacklog {
        partitions: backlog.collect(),
        missing_input: missing_input(&group.subscription, &partitions),
    })
}

/// Skips the transaction markers that end partitions, because a sink may not commit them.
fn skip_final_markers(
    reader: &dyn TopicReader,
    partitions: &mut [v1::PartitionBacklog],
) -> Result<(), ClientError> {
    let last = partitions
        .iter()
        .filter(|entry| entry.next > 0 && entry.next + 1 == entry.end);
    let ranges: OffsetRanges = last
        .map(|entry| (partition_of(entry), entry.next..entry.end))
        .collect();
    if ranges.is_empty() {
        return Ok(());
    }
    let known = reader.have_records(&ranges)?;
    for entry in partitions {
        if known.get(&partition_of(entry)) == Some(&false) {
            entry.next = entry.end;
        }
    }
    Ok(())
}

/// Applies the committed offsets. Also returns the ranges that have not moved and may hold no record: a sink may not
/// commit past transaction markers or compacted offsets at the end of a partition.
fn advance(
    mut backlog: Vec<v1::PartitionBacklog>,
    committed: &TopicPartitionOffsets,
) -> (Vec<v1::PartitionBacklog>, OffsetRanges) {
    let mut stalled = OffsetRanges::new();
    backlog.retain_mut(|entry| {
        let partition = partition_of(entry);
        match committed.get(&partition) {
            Some(next) if *next > entry.next => (entry.next, entry.has_record) = (*next, false),
            _ if entry.has_record => {}
            _ => stalled.extend([(partition, entry.next..entry.end)]),
        }
        entry.next < entry.end
    });
    (backlog, stalled)
}

fn partition_of(entry: &v1::PartitionBacklog) -> TopicPartition {
    TopicPartition {
        topic: entry.topic.as_str().into(),
        partition: entry.partition,
    }
}
