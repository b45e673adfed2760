//! The recent failures, stalls and record errors of a connector.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Map, Value};
use towpath_wire::v1;

use crate::load::SourceProgress;

use crate::iso;

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ConnectorDiagnostics {
    pub name: String,
    pub units: Vec<UnitDiagnostics>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct UnitDiagnostics {
    /// `null` for the connector instance.
    pub task: Option<u32>,
    /// Recent failures, oldest first.
    #[serde(default)]
    #[schemars(!default)]
    pub failures: Vec<Failure>,
    /// When a FAILED unit will be restarted automatically.
    #[schemars(extend("format" = "date-time"))]
    pub next_start: Option<String>,
    /// Set if the unit has work to do, but has made no progress for a while.
    pub stall: Option<Stall>,
    /// Recent records that could not be processed, oldest first, without their keys and values.
    #[serde(default)]
    #[schemars(!default)]
    pub record_errors: Vec<RecordError>,
    /// The number of record errors since the unit started.
    #[serde(default)]
    #[schemars(!default)]
    pub record_error_count: u64,
    /// Present if a source task reports its progress.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub progress: Option<SourceProgress>,
    /// The rate limit or memory budget that has recently slowed the task down.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub throttled_by: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct Failure {
    #[schemars(with = "String", extend("format" = "date-time"))]
    pub time: Option<String>,
    pub message: String,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct Stall {
    #[schemars(with = "String", extend("format" = "date-time"))]
    pub since: Option<String>,
    pub reason: String,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct RecordError {
    #[schemars(with = "String", extend("format" = "date-time"))]
    pub time: Option<String>,
    /// For example `VALUE_CONVERTER`.
    pub stage: String,
    pub class: String,
    pub message: String,
    #[schemars(extend("enum" = ["DEAD_LETTER", "SKIPPED", "FAILED", null]))]
    pub outcome: Option<String>,
    pub topic: String,
    pub partition: Option<i32>,
    pub offset: Option<i64>,
    #[schemars(with = "Option<Map<String, Value>>")]
    pub source_partition: Option<Box<RawValue>>,
    #[schemars(with = "Option<Map<String, Value>>")]
    pub source_offset: Option<Box<RawValue>>,
}

impl UnitDiagnostics {
    /// Whether the unit has any failure, pending restart, stall, record error, progress or throttling to report.
    pub fn has_findings(&self) -> bool {
        !self.failures.is_empty()
            || self.next_start.is_some()
            || self.stall.is_some()
            || self.progress.is_some()
            || self.throttled_by.is_some()
            || self.record_error_count > 0
            || !self.record_errors.is_empty()
    }
}

impl From<v1::ConnectorDiagnostics> for ConnectorDiagnostics {
    fn from(message: v1::ConnectorDiagnostics) -> Self {
        Self {
            name: message.name,
            units: message.units.into_iter().map(Into::into).collect(),
        }
    }
}

impl From<v1::UnitDiagnostics> for UnitDiagnostics {
    fn from(unit: v1::UnitDiagnostics) -> Self {
        let failure = |failure: v1::Failure| Failure {
            time: iso(failure.time_ms),
            message: failure.message,
        };
        Self {
            task: unit.task,
            failures: unit.failures.into_iter().map(failure).collect(),
            next_start: unit.next_start_ms.and_then(iso),
            stall: unit.stall.map(|stall| Stall {
                since: iso(stall.since_ms),
                reason: stall.reason,
            }),
            record_errors: unit.record_errors.into_iter().map(Into::into).collect(),
            record_error_count: unit.record_error_count,
            progress: unit.progress.map(Into::into),
            throttled_by: unit.throttled_by,
        }
    }
}

impl From<v1::RecordError> for RecordError {
    fn from(error: v1::RecordError) -> Self {
        let outcome = match error.outcome() {
            v1::RecordOutcome::Unspecified => None,
            v1::RecordOutcome::DeadLetter => Some("DEAD_LETTER"),
            v1::RecordOutcome::Skipped => Some("SKIPPED"),
            v1::RecordOutcome::Failed => Some("FAILED"),
        };
        let json = |text: Option<String>| RawValue::from_string(text?).ok();
        Self {
            time: iso(error.time_ms),
            stage: error.stage,
            class: error.class,
            message: error.message,
            outcome: outcome.map(str::to_owned),
            topic: error.topic,
            partition: error.partition,
            offset: error.offset,
            source_partition: json(error.source_partition_json),
            source_offset: json(error.source_offset_json),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn diagnostics_serialize_with_iso_timestamps_and_nested_json() {
        let message = v1::ConnectorDiagnostics {
            name: "orders".to_owned(),
            units: vec![v1::UnitDiagnostics {
                task: Some(3),
                failures: vec![v1::Failure {
                    time_ms: 1_700_000_000_123,
                    message: "away".to_owned(),
                }],
                next_start_ms: Some(1_700_000_060_000),
                stall: None,
                progress: None,
                throttled_by: None,
                record_errors: vec![v1::RecordError {
                    outcome: v1::RecordOutcome::DeadLetter.into(),
                    source_partition_json: Some(r#"{"table":"t"}"#.to_owned()),
                    ..v1::RecordError::default()
                }],
                record_error_count: 1,
            }],
        };

        let shown = serde_json::to_string(&ConnectorDiagnostics::from(message)).unwrap();
        assert_eq!(
            shown,
            concat!(
                r#"{"name":"orders","units":[{"task":3,"failures":[{"time":"2023-11-14T22:13:20.123Z","message":"away"}],"#,
                r#""next_start":"2023-11-14T22:14:20.000Z","stall":null,"record_errors":[{"time":"1970-01-01T00:00:00.000Z","#,
                r#""stage":"","class":"","message":"","outcome":"DEAD_LETTER","topic":"","partition":null,"offset":null,"#,
                r#""source_partition":{"table":"t"},"source_offset":null}],"record_error_count":1}]}"#
            )
        );
    }
}
