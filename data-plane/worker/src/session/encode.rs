//! Converts between the worker's types and the session's protobuf messages.

use std::collections::HashMap;
use std::sync::Arc;

use towpath_config::tenant::{Allowlists, Tenant};
use towpath_connect::{ConfigMap, ConnectorError, OffsetMap, Topic};
use towpath_runtime::offsets::saved::SavedTopic;
use towpath_runtime::offsets::{KafkaOffsetMarks, KeptOffsets, OffsetCommit, PartitionMap};
use towpath_runtime::unit::{AssignedRun, FenceOrder, Hold, TaskConfigsReport, UnitReport, UnitSpec};
use towpath_telemetry::{PropagatedContext, SpanContext};
use towpath_types::missing_class::LoadFailures;
use towpath_types::{ConnectorKind, Epoch, Protocol, Revision, TargetState, UnitId};
use towpath_wire::convert::{WireError, required_unit};
use towpath_wire::parts::parts;
use towpath_wire::v1::worker_message::Message as FromWorker;
use towpath_wire::{previous_release, v1};

use super::Identity;
use crate::outbox::CommitAnswer;
use crate::reconcile::Desired;

/// The maximum size of a source offset including its partition, about the size limit of a Kafka record.
const MAX_OFFSET_BYTES: usize = 1024 * 1024;
/// The approximate overhead of one entry in a message, in addition to its text.
pub(super) const FRAME_BYTES: usize = 200;

pub(super) fn register(
    identity: &Identity,
    load_failures: LoadFailures,
    held: &HashMap<UnitId, Epoch>,
    failed_after_ms: Option<u64>,
) -> v1::Register {
    let mut register = v1::Register {
        worker_id: identity.worker_id.clone(),
        version: identity.version.clone(),
        labels: identity.labels.clone(),
        plugins: identity.plugins.clone(),
        load_failures: load_failures.into_iter().collect(),
        kafka_cluster_id: identity.kafka_cluster_id.get().cloned().unwrap_or_default(),
        running: held
            .iter()
            .map(|(unit, epoch)| v1::RunningUnit {
                unit: Some(unit.into()),
                epoch: epoch.get(),
            })
            .collect(),
        group_id: identity.group_id.clone(),
        member_tag: identity.member_tag.clone(),
        process_id: identity.process_id.clone(),
        ports: identity.ports.clone(),
        failed_after_ms,
        protocol: Protocol::CURRENT.get(),
        ..v1::Register::default()
    };
    previous_release::flag_registration(&mut register);
    register
}

/// Splits the reports into messages of limited size, because traces can be long.
pub(super) fn unit_reports(reports: &[UnitReport]) -> impl Iterator<Item = FromWorker> {
    let bytes_of = |report: &&UnitReport| FRAME_BYTES + report.trace.as_ref().map_or(0, String::len);
    parts(reports, bytes_of).into_iter().map(|reports| {
        let reports = reports.into_iter().map(unit_report).collect();
        FromWorker::UnitReports(v1::UnitReports { reports })
    })
}

fn unit_report(report: &UnitReport) -> v1::UnitReport {
    v1::UnitReport {
        unit: Some((&report.unit).into()),
        epoch: report.epoch.get(),
        state: v1::UnitState::from(report.state).into(),
        trace: report.trace.clone(),
        version: report.version.clone(),
        ended: report.ended,
    }
}

/// Encodes a connector's task configurations, in as many parts as they need.
pub(super) fn task_configs(report: &TaskConfigsReport) -> Vec<FromWorker> {
    let configs = |configs: Vec<&ConfigMap>| v1::TaskConfigs {
        connector: Some((&report.connector).into()),
        epoch: report.epoch.get(),
        configs: configs.into_iter().map(config).collect(),
        connector_revision: report.revision.get(),
    };

    let mut parts = parts(&report.configs, |config| FRAME_BYTES + text_bytes(config));
    // A connector without tasks still sends one empty part.
    let last = parts.pop().unwrap_or_default();
    let part = |(part, more)| {
        FromWorker::TaskConfigsPart(v1::TaskConfigsPart {
            configs: Some(configs(part)),
            more,
        })
    };
    let others = parts.into_iter().map(|part| (part, true));
    others.chain([(last, false)]).map(part).collect()
}

fn text_bytes(config: &ConfigMap) -> usize {
    let bytes = config
        .iter()
        .map(|(key, value)| key.len() + value.map_or(0, str::len));
    bytes.sum()
}

fn config(config: &ConfigMap) -> v1::Config {
    let entry = |(key, value): (&str, Option<&str>)| v1::ConfigEntry {
        key: key.to_owned(),
        value: value.map(str::to_owned),
    };
    v1::Config {
        entries: config.iter().map(entry).collect(),
    }
}

pub(crate) fn config_map(config: v1::Config) -> ConfigMap {
    let mut map = ConfigMap::new();
    for entry in config.entries {
        match entry.value {
            Some(value) => map.insert(entry.key, value),
            None => map.insert_null(entry.key),
        }
    }
    map
}

pub(super) fn topics(task: &UnitId, topics: &[Topic]) -> v1::TopicsUsed {
    v1::TopicsUsed {
        connector: task.connector_name().as_str().to_owned(),
        task: task.task_number().map_or(0, towpath_types::TaskNumber::get),
        topics: topics.iter().map(ToString::to_string).collect(),
    }
}

/// Groups commits into messages of limited size, with one entry per task. Each message comes with the channels that
/// notify its tasks of the result. An oversized offset fails only its own task.
pub(super) fn commits(
    commits: Vec<(OffsetCommit, CommitAnswer)>,
) -> impl Iterator<Item = (Vec<v1::UnitOffsets>, Vec<(UnitId, CommitAnswer)>)> {
    let encoded = commits.into_iter().filter_map(|(commit, answer)| {
        let offsets: Vec<v1::Offset> = commit
            .offsets
            .iter()
            .map(|(partition, offset)| v1::Offset {
                partition_json: json(partition),
                offset_json: offset.as_ref().map(json),
            })
            .collect();

        if let Some(bytes) = offsets.iter().map(bytes_of_offset).find(|bytes| *bytes > MAX_OFFSET_BYTES) {
            // If the task has stopped waiting, it will commit again.
            let _gone = answer.send(Err(ConnectorError::external(format!(
                "a source offset of {} takes {bytes} bytes with its partition, and at most {MAX_OFFSET_BYTES} can be kept",
                commit.unit
            ))));
            return None;
        }

        let unit = v1::UnitOffsets {
            unit: Some((&commit.unit).into()),
            epoch: commit.epoch.get(),
            offsets,
            in_kafka: commit.in_kafka,
            without_transactions: commit.without_transactions,
        };
        Some((unit, (commit.unit, answer)))
    });

    let bytes_of = |(unit, _): &(v1::UnitOffsets, _)| {
        FRAME_BYTES + unit.offsets.iter().map(bytes_of_offset).sum::<usize>()
    };
    parts(encoded, bytes_of)
        .into_iter()
        .map(|part| part.into_iter().unzip())
}

fn bytes_of_offset(offset: &v1::Offset) -> usize {
    offset.partition_json.len() + offset.offset_json.as_ref().map_or(0, String::len)
}

pub(crate) fn json(map: &OffsetMap) -> String {
    serde_json::to_string(map).expect("a map of primitives with text keys has a JSON form")
}

pub(super) fn offsets_found(answer: v1::OffsetsFound) -> towpath_connect::Result<KeptOffsets> {
    if let Some(error) = answer.error {
        return Err(ConnectorError::retriable(error));
    }
    let notes = answer.notes.into_iter().map(|note| (note.key, note.value));
    Ok(KeptOffsets {
        notes: notes.collect(),
        ..kept_offsets(answer.offsets, answer.in_kafka)?
    })
}

/// Decodes the offsets that the control plane stores. The null partition is skipped, because no task can request it.
pub(crate) fn kept_offsets(
    offsets: Vec<v1::Offset>,
    in_kafka: Option<v1::KafkaOffsets>,
) -> towpath_connect::Result<KeptOffsets> {
    let mut kept = KeptOffsets::default();
    for offset in offsets {
        let Some(text) = &offset.offset_json else { continue };
        if let Some(partition) = partition_of(&offset.partition_json)? {
            // An unreadable offset must be an error. If it counted as missing, the task would silently start over.
            let offset =
                serde_json::from_str(text).map_err(|cause| unreadable(&offset.partition_json, cause))?;
            kept.offsets.insert(partition, offset);
        }
    }

    let Some(in_kafka) = in_kafka else { return Ok(kept) };
    let mut newer_here = PartitionMap::default();
    for newer in in_kafka.newer_here {
        if let Some(partition) = partition_of(&newer.partition_json)? {
            newer_here.insert(partition, Epoch(newer.epoch));
        }
    }
    kept.in_kafka = Some(KafkaOffsetMarks {
        topics: in_kafka.topics,
        tasks: in_kafka.tasks,
        newer_here,
    });
    Ok(kept)
}

fn partition_of(text: &str) -> towpath_connect::Result<Option<OffsetMap>> {
    serde_json::from_str(text).map_err(|cause| unreadable(text, cause))
}

fn unreadable(partition: &str, cause: serde_json::Error) -> ConnectorError {
    let what = format!("the stored source offset of partition {partition} cannot be read");
    ConnectorError::data(what).with_source(cause)
}

pub(super) fn desired(unit: v1::DesiredUnit, connector_config: ConfigMap) -> Result<Desired, WireError> {
    let target = TargetState::from(unit.target_state());
    let kind = ConnectorKind::from(unit.kind());
    let spec = UnitSpec {
        unit: required_unit(unit.unit)?,
        epoch: Epoch(unit.epoch),
        target,
        connector_config,
        revision: Revision(unit.connector_revision),
        task_config: unit.task_config.map(config_map),
        fence: unit.fence.map(|fence| FenceOrder {
            task_set: Epoch(fence.task_set),
            below: fence.below,
        }),
        task_count: unit.task_count,
        trace: unit.trace_context.and_then(span_context),
        tenant: unit.tenant.map(tenant),
        run: unit.run.map(|run| AssignedRun {
            number: run.number,
            saved_offsets: saved_topics(run.saved_offsets),
        }),
        hold: Hold {
            topics: unit.held_topics.into_iter().map(Into::into).collect(),
            is_suspended: unit.is_hold_suspended,
        },
    };
    Ok(Desired { spec, kind })
}

pub(crate) fn saved_topics(topics: Vec<v1::SavedTopic>) -> Vec<SavedTopic> {
    let topic = |topic: v1::SavedTopic| SavedTopic {
        topic: topic.topic.into(),
        id: topic.topic_id,
        offsets: topic
            .offsets
            .iter()
            .map(|saved| (saved.partition, saved.offset))
            .collect(),
    };
    topics.into_iter().map(topic).collect()
}

pub(crate) fn tenant(rules: v1::TenantRules) -> Arc<Tenant> {
    let allow = rules.allow.unwrap_or_default();
    Arc::new(Tenant {
        name: rules.name,
        allow: Allowlists {
            topics: allow.topics,
            read_only_topics: allow.read_only_topics,
            groups: allow.groups,
            classes: allow.classes,
            java_classes: allow.java_classes,
            secrets: allow.secrets,
            files: allow.files,
            hosts: allow.hosts,
            client_overrides: allow.client_overrides,
            identities: allow.identities,
        },
    })
}

/// Decodes a trace context. Returns `None` if it is invalid, so that the connector or task starts untraced.
fn span_context(context: v1::TraceContext) -> Option<SpanContext> {
    let carried = PropagatedContext {
        traceparent: context.traceparent,
        tracestate: context.tracestate,
    };
    carried.context()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offset(partition: &str, offset: &str) -> v1::Offset {
        v1::Offset {
            partition_json: partition.to_owned(),
            offset_json: Some(offset.to_owned()),
        }
    }

    #[test]
    fn stored_offsets_are_decoded_without_the_null_partition() {
        let newer = |partition: &str, epoch| v1::NewerOffset {
            partition_json: partition.to_owned(),
            epoch,
        };
        let in_kafka = v1::KafkaOffsets {
            topics: vec!["own".to_owned()],
            tasks: 2,
            newer_here: vec![newer("null", 1), newer(r#"{"p":2}"#, 7)],
        };
        let kept = [offset("null", r#"{"n":1}"#), offset(r#"{"p":1}"#, r#"{"n":2}"#)];
        let kept = kept_offsets(kept.into(), Some(in_kafka)).unwrap();
        let partition = |n: i64| OffsetMap::new().with("p", n);
        assert_eq!(
            kept.offsets.into_vec(),
            [(partition(1), OffsetMap::new().with("n", 2))]
        );
        let marks = kept.in_kafka.unwrap();
        assert_eq!((marks.topics, marks.tasks), (vec!["own".to_owned()], 2));
        assert_eq!(marks.newer_here.into_vec(), [(partition(2), Epoch(7))]);
    }

    #[test]
    fn malformed_stored_offset_is_an_error() {
        let refused = kept_offsets(vec![offset(r#"{"p":1}"#, "[]")], None).unwrap_err();
        assert_eq!(
            refused.to_string(),
            r#"the stored source offset of partition {"p":1} cannot be read"#
        );
        assert!(kept_offsets(vec![offset("[", "{}")], None).is_err());
    }
}
