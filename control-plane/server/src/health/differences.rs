//! The reason `copy-differs`, which the source and the sink of an unresolved verification have.

use std::collections::BTreeMap;

use towpath_rest::shell_word;
use towpath_state::{ClusterState, Verification};
use towpath_wire::v1::{HealthReason, Severity};

/// The most tables in a suggested command. With more, it names none and so compares all.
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
    /// Names the connectors and tables only if `may_view` allows both connectors.
    pub(super) fn reason(&self, may_view: impl Fn(&str) -> bool) -> Option<HealthReason> {
        let counts = self.verification.result.as_ref()?.counts;
        let sink = self.verification.request.sink.as_deref();
        let (subject, fix) = if sink.into_iter().chain([self.source]).all(may_view) {
            let (number, source, command) = (self.verification.number, self.source, self.command());
            (
                format!("verification {number} of connector \"{source}\""),
                format!("run `{command}` to list the keys, and add `--repair` to send their rows again"),
            )
        } else {
            let fix = "ask an operator of both the source and the sink to run `kcctl verify` again";
            ("a verification".to_owned(), fix.to_owned())
        };
        let mut message = format!(
            "{subject} found that the copy differs: {} missing, {} extra and {} changed keys",
            counts.missing, counts.extra, counts.changed
        );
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

    fn command(&self) -> String {
        let request = &self.verification.request;
        let mut words = vec![shell_word(self.source)];
        if request.tables.len() <= MAX_TABLES {
            words.extend(request.tables.iter().map(String::as_str).map(shell_word));
        }
        if let Some(sink) = &request.sink {
            words.extend(["--sink".to_owned(), shell_word(sink)]);
        }
        format!("kcctl verify {}", words.join(" "))
    }
}
