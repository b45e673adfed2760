//! The diagnostics section of `describe connector`: a source's progress, recent restarts, stalls, and records that could
//! not be processed.

use serde_json::json;
use towpath_rest::diagnostics::{RecordError, UnitDiagnostics};
use towpath_rest::health::HealthReason;

use super::progress;

/// The maximum number of record errors listed. `-o json` lists all.
const SHOWN_ERRORS: usize = 5;
/// The codes of the reasons that report a stall.
const STALL_CODES: [&str; 2] = ["unavailable", "no-progress"];

/// Returns the diagnostic lines for a unit, each prefixed with `indent`. A healthy unit shows only its progress. A
/// stall is omitted if one of the verdict's `reasons` already reports it.
pub(super) fn lines(unit: &UnitDiagnostics, reasons: &[HealthReason], indent: &str) -> Vec<String> {
    let mut lines = Vec::new();
    if let Some(reported) = unit.progress {
        lines.extend(
            reported
                .snapshot
                .map(|snapshot| format!("Snapshot:  {}", progress::snapshot(snapshot))),
        );
        for (title, bytes) in [
            ("Source lag", reported.lag_bytes),
            ("Retained log", reported.retained_bytes),
        ] {
            lines.extend(bytes.map(|bytes| format!("{title}:  {}", progress::size(bytes))));
        }
    }

    lines.extend(
        unit.throttled_by
            .iter()
            .map(|limit| format!("Throttled:  by {limit}")),
    );

    if let Some(last) = unit.failures.last() {
        let time = last.time.as_deref().unwrap_or_default();
        let next = match &unit.next_start {
            Some(next) => format!("; next start {next}"),
            None => String::new(),
        };
        lines.push(format!(
            "Failures:  {}, the last {time}: {}{next}",
            unit.failures.len(),
            cause(&last.message)
        ));
    } else if let Some(next) = &unit.next_start {
        lines.push(format!("Next start:  {next}"));
    }

    if let Some(stall) = &unit.stall
        && !reasons.iter().any(|reason| reports_stall(reason, unit))
    {
        let since = stall.since.as_deref().unwrap_or_default();
        lines.push(format!("Stalled:  since {since}: {}", stall.reason));
    }

    if !unit.record_errors.is_empty() || unit.record_error_count > 0 {
        lines.push(format!(
            "Record errors:  {} since it was started",
            unit.record_error_count
        ));
        let newest = unit.record_errors.iter().rev().take(SHOWN_ERRORS);
        lines.extend(newest.map(|error| format!("  {}", record_error(error))));
    }

    lines.iter().map(|line| format!("{indent}{line}")).collect()
}

fn reports_stall(reason: &HealthReason, unit: &UnitDiagnostics) -> bool {
    let is_affected = unit
        .task
        .map_or(reason.tasks.is_empty(), |task| reason.tasks.contains(&task));
    is_affected && STALL_CODES.contains(&reason.code.as_str())
}

/// Formats a record error like `2026-01-31T12:00:00.000Z  orders-0@17  VALUE_CONVERTER  DEAD_LETTER: message (class)`.
fn record_error(error: &RecordError) -> String {
    let time = error.time.as_deref().unwrap_or_default();
    let outcome = error.outcome.as_deref().unwrap_or("UNKNOWN");
    let RecordError { stage, class, .. } = error;
    let message = error.message.lines().next().unwrap_or_default();
    format!(
        "{time}  {}  {stage}  {outcome}: {message} ({class})",
        place(error)
    )
}

/// Formats where the record was read: the Kafka position for a sink, or the source partition and offset, if known, for
/// a source.
fn place(error: &RecordError) -> String {
    let topic = &error.topic;
    // Reformat the connector's JSON compactly, on one line.
    let [source_partition, source_offset] =
        [&error.source_partition, &error.source_offset].map(|raw| raw.as_ref().map(|raw| json!(raw)));
    match (error.partition, error.offset, source_partition) {
        (Some(partition), Some(offset), _) => format!("{topic}-{partition}@{offset}"),
        (_, _, Some(partition)) => match source_offset {
            Some(offset) => format!("{partition} {offset}"),
            None => partition.to_string(),
        },
        _ => topic.clone(),
    }
}

/// Returns the message of the root cause of a trace, without the exception class. The preceding output already says
/// what failed.
fn cause(trace: &str) -> &str {
    let last = trace
        .lines()
        .rfind(|line| !line.trim().is_empty())
        .unwrap_or_default();
    without_class(last.trim().trim_start_matches("Caused by: "))
}

/// Removes the exception class from a line of a trace.
pub fn without_class(line: &str) -> &str {
    match line.split_once(": ") {
        Some((class, message)) if class.contains('.') && !class.contains(' ') => message,
        _ => line,
    }
}

/// Returns the messages of a status trace, which has the format of a Java stack trace.
pub fn causes(trace: &str) -> String {
    let causes = trace.split("\nCaused by: ");
    let messages: Vec<_> = causes.map(|cause| without_class(cause).trim()).collect();
    messages.join(": ")
}
