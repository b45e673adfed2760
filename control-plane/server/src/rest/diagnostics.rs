//! The JSON of `GET /connectors/{name}/diagnostics`, which Kafka Connect does not have.

use serde::Serialize;
use serde_json::value::RawValue;
use towpath_wire::v1;

use crate::clock::iso;

#[derive(Debug, Serialize)]
pub(super) struct ConnectorDiagnostics<'a> {
    name: &'a str,
    units: Vec<UnitDiagnostics<'a>>,
}

#[derive(Debug, Serialize)]
struct UnitDiagnostics<'a> {
    /// `null` for the connector instance.
    task: Option<u32>,
    failures: Vec<Failure<'a>>,
    next_start: Option<String>,
    stall: Option<Stall<'a>>,
    record_errors: Vec<RecordError<'a>>,
    record_error_count: u64,
}

#[derive(Debug, Serialize)]
struct Failure<'a> {
    time: Option<String>,
    message: &'a str,
}

#[derive(Debug, Serialize)]
struct Stall<'a> {
    since: Option<String>,
    reason: &'a str,
}

#[derive(Debug, Serialize)]
struct RecordError<'a> {
    time: Option<String>,
    stage: &'a str,
    class: &'a str,
    message: &'a str,
    outcome: Option<&'static str>,
    topic: &'a str,
    partition: Option<i32>,
    offset: Option<i64>,
    source_partition: Option<Box<RawValue>>,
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
