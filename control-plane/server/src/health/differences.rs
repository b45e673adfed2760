//! The health reasons that verifications cause: `copy-differs` for the source and the sink of an unresolved
//! verification, and `unverified` for a source whose scheduled verification had no result.

use std::collections::BTreeMap;

use towpath_rest::shell_word;
use towpath_state::{ClusterState, Verification, VerificationOutcome, VerificationRequest};
use towpath_types::TargetState;
use towpath_wire::v1::{HealthReason, Severity};

use crate::verifications::{scheduled_request, settings_of};

/// The maximum number of tables in a suggested command. With more, the command names no table, and so compares all of
/// them.
const MAX_TABLES: usize = 10;

#[derive(Clone, Copy)]
pub(super) struct Unresolved<'a> {
    source: &'a str,
    verification: &'a Verification,
}

/// Returns the unresolved verifications by the names of their sources and of their sinks.
pub(super) fn by_connector(state: &ClusterState) -> BTreeMap<&str, Vec<Unresolved<'_>>> {
    let mut found: BTreeMap<&str, Vec<Unresolved<'_>>> = BTreeMap::new();
    for (source, verifications) in state.all_verifications() {
        let source = source.as_str();
        for verification in &verifications.unresolved {
            for name in std::iter::once(source).chain(verification.request.sink.as_deref()) {
                found
                    .entry(name)
                    .or_default()
                    .push(Unresolved { source, verification });
            }
        }
    }
    found
}

impl Unresolved<'_> {
    /// Returns the health reason. It names the connectors and tables only if `may_view` allows both connectors.
    pub(super) fn reason(&self, may_view: impl Fn(&str) -> bool) -> Option<HealthReason> {
        let counts = self.verification.result.as_ref()?.counts;
        let sink = self.verification.request.sink.as_deref();
        let (subject, fix) = if sink.into_iter().chain([self.source]).all(may_view) {
            let number = self.verification.number;
            let source = self.source;
            let command = command(source, &self.verification.request);
            let repair = match counts.extra {
                0 => "`--repair` to send their rows again".to_owned(),
                extra => format!(
                    "`--repair --delete-extra --max-deletes {extra}` to send their rows again and delete the extra ones"
                ),
            };
            (
                format!("verification {number} of connector \"{source}\""),
                format!("run `{command}` to list the keys, and add {repair}"),
            )
        } else {
            let fix = "ask an operator of both the source and the sink to run `kcctl verify` again";
            ("a verification".to_owned(), fix.to_owned())
        };

        let mut message = format!(
            "{subject} found that the copy differs: {} missing, {} extra and {} changed keys",
            counts.missing, counts.extra, counts.changed
        );
        if counts.schema_differences > 0 {
            message = format!("{message}, and {} tables or columns", counts.schema_differences);
        }
        if counts.repaired > 0 {
            message = format!("{message}, of which it repaired {}", counts.repaired);
        }
        if counts.unchecked > 0 {
            message = format!(
                "{message}; {} more mismatches were not checked again",
                counts.unchecked
            );
        }

        Some(HealthReason {
            code: "copy-differs".to_owned(),
            severity: Severity::Degraded.into(),
            message,
            fix,
            since_ms: self.verification.ended_ms.map(u64::cast_signed),
            ..HealthReason::default()
        })
    }
}

/// Reports the last scheduled verification if it failed or was inconclusive, until another verification has compared
/// what the schedule names. The reason is only a notice while a connector is paused or stopped, because nothing can be
/// verified then.
pub(super) fn unverified(
    state: &ClusterState,
    source: &str,
    may_view: impl Fn(&str) -> bool,
) -> Option<HealthReason> {
    let recent = &state.verifications(source)?.recent;
    let settings = settings_of(&state.connector(source)?.config).ok()?;
    settings.schedule.as_ref()?;

    let wanted = scheduled_request(settings);
    let is_covered_by = |request: &VerificationRequest| {
        let has_named =
            !wanted.tables.is_empty() && wanted.tables.iter().all(|table| request.includes(table));
        (wanted.sink.is_none() || wanted.sink == request.sink) && (request.tables.is_empty() || has_named)
    };

    let mut ended = recent.iter().filter_map(|one| Some((one, one.result.as_ref()?)));
    let (last, result) = ended.rfind(|(one, result)| match result.outcome {
        VerificationOutcome::Equal | VerificationOutcome::Different => {
            one.by.is_none() || is_covered_by(&one.request)
        }
        VerificationOutcome::Inconclusive | VerificationOutcome::Failed => one.by.is_none(),
        VerificationOutcome::Cancelled => false,
    })?;
    let outcome = match result.outcome {
        VerificationOutcome::Inconclusive => "was inconclusive",
        VerificationOutcome::Failed => "failed",
        VerificationOutcome::Equal | VerificationOutcome::Different | VerificationOutcome::Cancelled => {
            return None;
        }
    };

    let mut message = format!("scheduled verification {} {outcome}", last.number);
    if let Some(cause) = result
        .reason
        .as_ref()
        .filter(|_| last.request.sink.as_deref().is_none_or(&may_view))
    {
        message = format!("{message}: {cause}");
    }

    let mut fix =
        "fix the cause, or correct `verify.sink` or `verify.tables`; then wait for the next scheduled time"
            .to_owned();
    if wanted.sink.as_deref().is_none_or(&may_view) {
        fix = format!("{fix}, or run `{}`", command(source, &wanted));
    }

    let mut ends = wanted
        .sink
        .as_deref()
        .into_iter()
        .chain([source])
        .filter_map(|name| state.connector(name));
    let is_running = ends.all(|connector| connector.user_state() == TargetState::Running);
    let severity = if is_running {
        Severity::Degraded
    } else {
        Severity::Notice
    };
    Some(HealthReason {
        code: "unverified".to_owned(),
        severity: severity.into(),
        message,
        fix,
        since_ms: last.ended_ms.map(u64::cast_signed),
        ..HealthReason::default()
    })
}

fn command(source: &str, request: &VerificationRequest) -> String {
    let mut words = vec![shell_word(source)];
    if request.tables.len() <= MAX_TABLES {
        words.extend(request.tables.iter().map(String::as_str).map(shell_word));
    }
    if let Some(sink) = &request.sink {
        words.extend(["--sink".to_owned(), shell_word(sink)]);
    }
    format!("kcctl verify {}", words.join(" "))
}
