//! The recent failures, stalls and record errors of a connector.

use schemars::JsonSchema;
use serde::Serialize;
use serde_json::value::RawValue;
use serde_json::{Map, Value};
use towpath_wire::v1;

use super::operation::{Answer, Call, NO_CONNECTOR, Operation};
use crate::clock::iso;
use crate::guard::Need;
use crate::guard::Role::Viewer;
use crate::rest::reply;

pub(super) fn operations() -> Vec<Operation> {
    vec![
        Operation::new("connector.status", Need::Connector(Viewer))
            .grpc("Connectors/GetDiagnostics")
            .rest(
                "GET /connectors/{name}/diagnostics",
                "getConnectorDiagnostics",
                get,
            )
            .summary("Get the recent failures, pending restarts, stalls and record errors of a connector")
            .not_in_kafka_connect()
            .returns::<ConnectorDiagnostics<'_>>(200, "Units whose worker does not respond are omitted.")
            .error(404, NO_CONNECTOR),
    ]
}

async fn get(call: Call) -> Answer {
    let diagnostics = call.app.diagnostics(&call.name).await?;
    Ok(reply::ok(&ConnectorDiagnostics::from(&diagnostics)))
}

#[derive(Debug, Serialize, JsonSchema)]
struct ConnectorDiagnostics<'a> {
    name: &'a str,
    units: Vec<UnitDiagnostics<'a>>,
}

#[derive(Debug, Serialize, JsonSchema)]
struct UnitDiagnostics<'a> {
    /// `null` for the connector instance.
    task: Option<u32>,
    /// Recent failures, oldest first.
    failures: Vec<Failure<'a>>,
    /// When a FAILED unit will be restarted automatically.
    #[schemars(extend("format" = "date-time"))]
    next_start: Option<String>,
    /// Set if the unit has work to do, but has made no progress for a while.
    stall: Option<Stall<'a>>,
    /// Recent records that could not be processed, oldest first, without their keys and values.
    record_errors: Vec<RecordError<'a>>,
    /// The number of record errors since the unit started.
    record_error_count: u64,
}

#[derive(Debug, Serialize, JsonSchema)]
#[schemars(inline)]
struct Failure<'a> {
    #[schemars(with = "String", extend("format" = "date-time"))]
    time: Option<String>,
    message: &'a str,
}

#[derive(Debug, Serialize, JsonSchema)]
#[schemars(inline)]
struct Stall<'a> {
    #[schemars(with = "String", extend("format" = "date-time"))]
    since: Option<String>,
    reason: &'a str,
}

#[derive(Debug, Serialize, JsonSchema)]
struct RecordError<'a> {
    #[schemars(with = "String", extend("format" = "date-time"))]
    time: Option<String>,
    /// For example `VALUE_CONVERTER`.
    stage: &'a str,
    class: &'a str,
    message: &'a str,
    #[schemars(extend("enum" = ["DEAD_LETTER", "SKIPPED", "FAILED", null]))]
    outcome: Option<&'static str>,
    topic: &'a str,
    partition: Option<i32>,
    offset: Option<i64>,
    #[schemars(with = "Option<Map<String, Value>>")]
    source_partition: Option<Box<RawValue>>,
    #[schemars(with = "Option<Map<String, Value>>")]
    source_offset: Option<Box<RawValue>>,
}

impl<'a> From<&'a v1::ConnectorDiagnostics> for ConnectorDiagnostics<'a> {
    fn from(message: &'a v1::ConnectorDiagnostics) -> Self {
        Self {
            name: &message.name,
            units: message.units.iter().map(Into::into).collect(),
        }
    }
}

impl<'a> From<&'a v1::UnitDiagnostics> for UnitDiagnostics<'a> {
    fn from(unit: &'a v1::UnitDiagnostics) -> Self {
        let failure = |failure: &'a v1::Failure| Failure {
            time: iso(failure.time_ms),
            message: &failure.message,
        };
        Self {
            task: unit.task,
            failures: unit.failures.iter().map(failure).collect(),
            next_start: unit.next_start_ms.and_then(iso),
            stall: unit.stall.as_ref().map(|stall| Stall {
                since: iso(stall.since_ms),
                reason: &stall.reason,
            }),
            record_errors: unit.record_errors.iter().map(Into::into).collect(),
            record_error_count: unit.record_error_count,
        }
    }
}

impl<'a> From<&'a v1::RecordError> for RecordError<'a> {
    fn from(error: &'a v1::RecordError) -> Self {
        let json = |text: &Option<String>| RawValue::from_string(text.clone()?).ok();
        Self {
            time: iso(error.time_ms),
            stage: &error.stage,
            class: &error.class,
            message: &error.message,
            outcome: match error.outcome() {
                v1::RecordOutcome::Unspecified => None,
                v1::RecordOutcome::DeadLetter => Some("DEAD_LETTER"),
                v1::RecordOutcome::Skipped => Some("SKIPPED"),
                v1::RecordOutcome::Failed => Some("FAILED"),
            },
            topic: &error.topic,
            partition: error.partition,
            offset: error.offset,
            source_partition: json(&error.source_partition_json),
            source_offset: json(&error.source_offset_json),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_text_and_what_is_json_stays_json() {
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
                record_errors: vec![v1::RecordError {
                    outcome: v1::RecordOutcome::DeadLetter.into(),
                    source_partition_json: Some(r#"{"table":"t"}"#.to_owned()),
                    ..v1::RecordError::default()
                }],
                record_error_count: 1,
            }],
        };
        let shown = serde_json::to_string(&ConnectorDiagnostics::from(&message)).unwrap();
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
