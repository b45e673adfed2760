//! Reports the diagnostics of a connector's instance and tasks on this worker.

use towpath_clock::unix_ms;
use towpath_runtime::diagnostics::{RecordError, RecordOutcome, RecordSource, UnitDiagnostics};
use towpath_types::{ConnectorName, TaskNumber};
use towpath_wire::diagnostics::shorten;
use towpath_wire::v1;
use towpath_wire::v1::worker_answer::Answer;

use super::Answering;
use crate::session::json;

impl Answering {
    pub(super) fn describe(&self, connector: &str) -> Answer {
        // Return an empty list for an invalid connector name.
        let units =
            ConnectorName::new(connector).map(|name| self.environment.diagnostics.for_connector(&name));
        let mut units: Vec<_> = units.iter().flatten().map(unit).collect();
        shorten(&mut units);
        Answer::UnitsDescribed(v1::UnitsDescribed { units })
    }
}

fn unit(unit: &UnitDiagnostics) -> v1::UnitDiagnostics {
    let failures = unit.failures.iter().map(|failure| v1::Failure {
        time_ms: unix_ms(failure.time),
        message: failure.message.clone(),
    });
    v1::UnitDiagnostics {
        task: unit.unit.task_number().map(TaskNumber::get),
        failures: failures.collect(),
        next_start_ms: unit.next_start.map(unix_ms),
        stall: unit.stall.as_ref().map(|stall| v1::Stall {
            since_ms: unix_ms(stall.since),
            reason: stall.reason.clone(),
        }),
        record_errors: unit.record_errors.iter().map(record_error).collect(),
        record_error_count: unit.record_error_count,
        progress: unit.progress.map(super::load::progress),
        throttled_by: unit.throttled_by.map(|by| by.to_string()),
    }
}

fn record_error(error: &RecordError) -> v1::RecordError {
    let message = v1::RecordError {
        time_ms: unix_ms(error.time),
        stage: error.stage.name().to_owned(),
        class: error.class.clone(),
        message: error.message.clone(),
        outcome: match error.outcome {
            RecordOutcome::DeadLetter => v1::RecordOutcome::DeadLetter,
            RecordOutcome::Skipped => v1::RecordOutcome::Skipped,
            RecordOutcome::Failed => v1::RecordOutcome::Failed,
        }
        .into(),
        ..v1::RecordError::default()
    };

    match &error.origin {
        RecordSource::Sink(place) => v1::RecordError {
            topic: place.topic.to_string(),
            partition: Some(place.partition),
            offset: Some(place.offset),
            ..message
        },
        RecordSource::Source {
            topic,
            partition,
            offset,
        } => v1::RecordError {
            topic: topic.as_ref().map(ToString::to_string).unwrap_or_default(),
            source_partition_json: partition.as_deref().map(json),
            source_offset_json: offset.as_ref().map(json),
            ..message
        },
    }
}
