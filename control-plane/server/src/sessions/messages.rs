//! Converts session messages between wire and domain types.

use towpath_state::{
    ClusterState, DesiredUnit, JsonTextError, OffsetChange, OffsetCommit, Release, SourceOffset,
    SourcePartition, TaskTopics, UnitReport,
};
use towpath_types::copy::row_key;
use towpath_types::{ConnectorConfig, Epoch, TaskNumber, UnitId, UnitState, shortened_trace};
use towpath_wire::convert::{WireError, connector_name, required_unit};
use towpath_wire::v1;

#[derive(Debug, thiserror::Error)]
pub(crate) enum MessageError {
    #[error("a message of the worker cannot be read")]
    Wire(#[from] WireError),
    #[error("a source offset of the worker cannot be read")]
    Offset(#[from] JsonTextError),
}

pub(super) fn unit_reports(reports: v1::UnitReports) -> Result<Vec<UnitReport>, MessageError> {
    let read = reports.reports.into_iter().map(|report| {
        let state = if report.ended {
            UnitState::Unassigned
        } else {
            report.state().into()
        };
        Ok(UnitReport {
            unit: required_unit(report.unit)?,
            epoch: Epoch(report.epoch),
            state,
            // Viewers can read a status, so it must not name a row.
            trace: report.trace.map(|trace| shortened_trace(row_key::redact(&trace))),
            version: report.version,
        })
    });
    read.collect()
}

/// Converts a topics report. The message has no epoch, so topics from a replaced run count too.
pub(super) fn topics_used(
    message: v1::TopicsUsed,
    state: &ClusterState,
) -> Result<Option<TaskTopics>, MessageError> {
    let unit = UnitId::Task(connector_name(&message.connector)?, TaskNumber(message.task));
    let epoch = state.unit(&unit).map(|unit| unit.epoch);
    Ok(epoch.map(|epoch| TaskTopics {
        unit,
        epoch,
        topics: message.topics,
    }))
}

pub(super) fn offset_commits(units: Vec<v1::UnitOffsets>) -> Result<Vec<OffsetCommit>, MessageError> {
    let commits = units.into_iter().map(|unit| {
        let offsets = unit
            .offsets
            .into_iter()
            .map(offset_change)
            .collect::<Result<_, _>>()?;
        Ok(OffsetCommit {
            unit: required_unit(unit.unit)?,
            epoch: Epoch(unit.epoch),
            offsets,
            in_kafka: unit.in_kafka,
            without_transactions: unit.without_transactions,
        })
    });
    commits.collect()
}

pub(crate) fn offset_change(offset: v1::Offset) -> Result<OffsetChange, MessageError> {
    let value = offset.offset_json.filter(|text| text.trim() != "null");
    Ok(OffsetChange {
        partition: SourcePartition::parse(offset.partition_json)?,
        offset: value.map(SourceOffset::parse).transpose()?,
    })
}

/// Returns the offsets that a task can read. They include the null partition, which the API hides.
pub(crate) fn offsets_of(state: &ClusterState, connector: &str) -> Vec<v1::Offset> {
    let stored = state.source_offsets(connector).into_iter().flatten();
    stored
        .map(|(partition, offset)| v1::Offset {
            partition_json: partition.as_str().to_owned(),
            offset_json: Some(offset.as_str().to_owned()),
        })
        .collect()
}

/// Returns which Kafka topics hold the connector's source offsets. `None` if it has never stored offsets in Kafka.
pub(crate) fn kafka_offsets_of(state: &ClusterState, connector: &str) -> Option<v1::KafkaOffsets> {
    let offsets = state.kafka_offsets(connector)?;
    let newer = offsets.newer_here.iter();
    Some(v1::KafkaOffsets {
        topics: offsets.topics.clone(),
        tasks: offsets.tasks,
        newer_here: newer
            .map(|(partition, epoch)| v1::NewerOffset {
                partition_json: partition.as_str().to_owned(),
                epoch: epoch.get(),
            })
            .collect(),
    })
}

pub(super) fn desired_unit(desired: &DesiredUnit) -> v1::DesiredUnit {
    v1::DesiredUnit {
        unit: Some((&desired.unit).into()),
        epoch: desired.epoch.get(),
        target_state: v1::TargetState::from(desired.target).into(),
        connector_config: Some((&*desired.config).into()),
        connector_revision: desired.config_revision.get(),
        task_config: desired.task_config.as_deref().map(Into::into),
        kind: v1::ConnectorKind::from(desired.kind).into(),
        fence: desired.fence.map(|fence| v1::FenceOrder {
            task_set: fence.task_set.get(),
            below: fence.below,
        }),
        task_count: desired.task_count,
        trace_context: None,
        tenant: None,
        run: None,
        held_topics: Vec::new(),
        is_hold_suspended: false,
    }
}

pub(super) fn release(release: &Release) -> v1::Release {
    v1::Release {
        unit: Some((&release.unit).into()),
        epoch: release.epoch.get(),
    }
}

/// The size of all keys and values.
pub(super) fn text_bytes(config: &ConnectorConfig) -> usize {
    let bytes = config
        .iter()
        .map(|(key, value)| key.len() + value.map_or(0, str::len));
    bytes.sum()
}
