//! Connector diagnostics (recent failures, stalls and record errors), in the format of Towpath's REST API.

use chrono::{DateTime, SecondsFormat};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use towpath_wire::v1;

use super::ApiError;
use super::cluster::Cluster;
use super::rest::connector_path;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Diagnostics {
    pub(crate) units: Vec<UnitDiagnostics>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct UnitDiagnostics {
    /// The task number, or `None` for the connector instance.
    pub(crate) task: Option<u32>,
    /// Recent failures, oldest first.
    #[serde(default)]
    pub(crate) failures: Vec<UnitFailure>,
    /// The time of the next automatic restart.
    pub(crate) next_start: Option<String>,
    pub(crate) stall: Option<Stall>,
    /// Recent record errors, oldest first.
    #[serde(default)]
    pub(crate) record_errors: Vec<RecordError>,
    /// The total number of record errors since the unit started.
    #[serde(default)]
    pub(crate) record_error_count: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct UnitFailure {
    pub(crate) time: Option<String>,
    pub(crate) message: String,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Stall {
    pub(crate) since: Option<String>,
    pub(crate) reason: String,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct RecordError {
    pub(crate) time: Option<String>,
    pub(crate) stage: String,
    pub(crate) class: String,
    pub(crate) message: String,
    pub(crate) outcome: Option<String>,
    pub(crate) topic: String,
    pub(crate) partition: Option<i32>,
    pub(crate) offset: Option<i64>,
    pub(crate) source_partition: Option<Value>,
    pub(crate) source_offset: Option<Value>,
}

impl UnitDiagnostics {
    /// Whether the unit has any failure, pending restart, stall or record error to report.
    pub(crate) fn has_findings(&self) -> bool {
        !self.failures.is_empty()
            || self.next_start.is_some()
            || self.stall.is_some()
            || self.record_error_count > 0
            || !self.record_errors.is_empty()
    }
}

impl Cluster {
    /// Returns `None` if the server keeps no diagnostics, as is the case for Kafka Connect.
    pub(crate) async fn diagnostics(&self, name: &str) -> Result<Option<Diagnostics>, ApiError> {
        match self {
            Self::Rest(rest) => match rest.get(&connector_path(name, "/diagnostics")).await {
                Ok(diagnostics) => Ok(Some(diagnostics)),
                Err(error) if error.is_not_found() => Ok(None),
                Err(error) => Err(error),
            },
            Self::Grpc(grpc) => {
                let request = v1::GetDiagnosticsRequest {
                    name: name.to_owned(),
                };
                let answer = grpc.ask(request, async |r| grpc.connectors().get_diagnostics(r).await);
                match answer.await {
                    Ok(diagnostics) => Ok(Some(diagnostics.into())),
                    Err(ApiError::NoSuchMethod { .. }) => Ok(None),
                    Err(error) => Err(error),
                }
            }
        }
    }
}

impl From<v1::ConnectorDiagnostics> for Diagnostics {
    fn from(diagnostics: v1::ConnectorDiagnostics) -> Self {
        Self {
            units: diagnostics.units.into_iter().map(Into::into).collect(),
        }
    }
}

impl From<v1::UnitDiagnostics> for UnitDiagnostics {
    fn from(unit: v1::UnitDiagnostics) -> Self {
        let failure = |failure: v1::Failure| UnitFailure {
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
        let json = |text: Option<String>| serde_json::from_str(&text?).ok();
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

/// Formats a timestamp like `2026-01-31T12:00:00.000Z`. Returns `None` if it is out of range.
pub(super) fn iso(time_ms: i64) -> Option<String> {
    let time = DateTime::from_timestamp_millis(time_ms)?;
    Some(time.to_rfc3339_opts(SecondsFormat::Millis, true))
}
