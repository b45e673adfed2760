//! Sums up a verification that has ended, and chooses the next step.

use towpath_rest::shell_word;
use towpath_wire::v1::{StartVerificationRequest, Verification, VerificationCounts, VerificationResult};

use crate::args::durations;
use crate::failure::listed;
use crate::untrusted_text::{sanitize, sanitize_line};

/// The server's default for `max_deletes`.
const DEFAULT_MAX_DELETES: u32 = 100;

/// The outcome of a verification. All of its texts are sanitized.
pub(super) enum Conclusion {
    Equal(String),
    Different(String),
    Undecided { outcome: String, hint: String },
}

impl Conclusion {
    /// Sums up a verification. Hints use the name of `pipeline`, if the request's sink is that pipeline's only target.
    pub(super) fn new(
        request: &StartVerificationRequest,
        result: &VerificationResult,
        pipeline: Option<&str>,
    ) -> Self {
        let counts = result.counts.unwrap_or_default();
        let things = match counts.schema_differences {
            0 => "key(s)",
            _ => "table(s), column(s) or key(s)",
        };
        let repaired = match counts.repaired {
            0 => String::new(),
            count => format!(", and {count} {things} were repaired"),
        };

        let (outcome, advice) = match result.state.as_str() {
            "EQUAL" => {
                return Self::Equal(format!(
                    "Equal: {} row(s) were compared{repaired}",
                    counts.source_rows
                ));
            }
            "DIFFERENT" => {
                let left = count_differences(&counts).saturating_sub(counts.repaired);
                let step = next_step(request, result, pipeline);
                let unchecked = match counts.unchecked {
                    0 => String::new(),
                    count => format!(", {count} more were not checked again"),
                };
                return Self::Different(format!(
                    "Different: {left} {things} differ{unchecked}{repaired}; {step}"
                ));
            }
            "INCONCLUSIVE" => (
                "is inconclusive".to_owned(),
                "when the cause is resolved,".to_owned(),
            ),
            "FAILED" => ("failed".to_owned(), "when the cause is resolved,".to_owned()),
            "CANCELLED" => ("was cancelled".to_owned(), "to start over,".to_owned()),
            other => (
                format!("ended as {}", sanitize_line(other)),
                "to start over,".to_owned(),
            ),
        };

        Self::Undecided {
            outcome: match &result.reason {
                Some(reason) => format!("{outcome}: {}", sanitize(reason)),
                None => outcome,
            },
            hint: format!("{advice} run `{}`", short_command_line(request.clone(), pipeline)),
        }
    }
}

/// One sanitized line for `describe pipeline`. It names the tables unless all were compared.
pub(in crate::commands) fn summary(verification: &Verification) -> String {
    let request = verification.request.clone().unwrap_or_default();
    let result = verification
        .result
        .as_ref()
        .filter(|result| result.state != "RUNNING");
    let text = match result.map(|result| Conclusion::new(&request, result, None)) {
        None => "In progress".to_owned(),
        Some(Conclusion::Equal(text) | Conclusion::Different(text)) => text,
        Some(Conclusion::Undecided { outcome, .. }) => format!("It {outcome}"),
    };
    if request.tables.is_empty() {
        return sanitize_line(&text);
    }
    sanitize_line(&format!("{text} (only {})", listed(&request.tables)))
}

/// The keys, tables and columns that differ, including those that were repaired.
pub(super) fn count_differences(counts: &VerificationCounts) -> u64 {
    counts
        .missing
        .saturating_add(counts.extra)
        .saturating_add(counts.changed)
        .saturating_add(counts.schema_differences)
}

fn next_step(
    request: &StartVerificationRequest,
    result: &VerificationResult,
    pipeline: Option<&str>,
) -> String {
    let counts = result.counts.unwrap_or_default();
    // Any of the unchecked keys may be extra too.
    let unchecked = if counts.extra > 0 { counts.unchecked } else { 0 };
    let extra = u32::try_from(counts.extra.saturating_add(unchecked)).unwrap_or(u32::MAX);
    let is_over_limit = extra > request.max_deletes.unwrap_or(DEFAULT_MAX_DELETES);
    let repair = StartVerificationRequest {
        repair: true,
        delete_extra: request.delete_extra || extra > 0,
        max_deletes: if is_over_limit {
            Some(extra)
        } else {
            request.max_deletes
        },
        ..request.clone()
    };

    if repair == *request {
        let names = [&request.connector, &request.sink]
            .into_iter()
            .filter(|name| !name.is_empty());
        return format!(
            "the repair did not fix them, so read the notes above, or look for errors with `{}`",
            command("describe connector", names)
        );
    }

    let deletes = match extra {
        0 => String::new(),
        count if unchecked > 0 => format!(", which deletes up to {count} extra row(s)"),
        count => format!(", which deletes {count} extra row(s)"),
    };
    format!(
        "to repair them, run `{}`{deletes}",
        short_command_line(repair, pipeline)
    )
}

pub(super) fn short_command_line(mut request: StartVerificationRequest, pipeline: Option<&str>) -> String {
    if let Some(pipeline) = pipeline {
        pipeline.clone_into(&mut request.connector);
        request.sink.clear();
    }
    command_line(&request)
}

/// The sanitized command that makes this request.
pub(in crate::commands) fn command_line(request: &StartVerificationRequest) -> String {
    let mut line = command(
        "verify",
        std::iter::once(&request.connector).chain(&request.tables),
    );
    let lag_timeout = request
        .lag_timeout_ms
        .map(|millis| std::time::Duration::from_millis(millis.into()));
    let options = [
        (!request.sink.is_empty()).then(|| format!(" --sink {}", sanitize_line(&shell_word(&request.sink)))),
        request.repair.then(|| " --repair".to_owned()),
        request.delete_extra.then(|| " --delete-extra".to_owned()),
        request.max_deletes.map(|limit| format!(" --max-deletes {limit}")),
        request.rate_limit.map(|limit| format!(" --rate-limit {limit}")),
        lag_timeout.map(|timeout| format!(" --lag-timeout {}", durations::show(timeout))),
    ];
    line.extend(options.into_iter().flatten());
    line
}

fn command<'a>(verb: &str, arguments: impl Iterator<Item = &'a String>) -> String {
    let words: Vec<String> = arguments.map(|argument| shell_word(argument)).collect();
    sanitize_line(&format!("kcctl {verb} {}", words.join(" ")))
}
