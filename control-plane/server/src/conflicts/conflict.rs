//! One conflict as a connector sees it, and its wording as an error, a warning and a health reason.

use towpath_schedule::SCHEDULE;
use towpath_types::ConnectorName;
use towpath_wire::v1::{self, ResourceClaim};

/// Whether a connector uses the resources that it claims.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Usage {
    Stopped,
    /// Running or paused.
    Started,
    Scheduled,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Claimant<'a> {
    pub(super) name: &'a ConnectorName,
    pub(super) claim: &'a ResourceClaim,
    pub(super) usage: Usage,
}

#[derive(Debug, Clone)]
pub(crate) struct Conflict {
    claim: ResourceClaim,
    is_active: bool,
    /// Whether a write would introduce the conflict.
    pub(super) is_new: bool,
    other: ConnectorName,
    other_usage: Usage,
}

impl Conflict {
    pub(super) fn new(claim: &ResourceClaim, is_active: bool, other: Claimant<'_>) -> Self {
        Self {
            claim: claim.clone(),
            is_active,
            is_new: false,
            other: other.name.clone(),
            other_usage: other.usage,
        }
    }

    pub(crate) fn key(&self) -> &str {
        &self.claim.key
    }

    /// Whether the write or the start that would cause this conflict must be rejected.
    pub(crate) fn is_forbidden(&self) -> bool {
        self.is_new && self.is_harmful()
    }

    pub(super) fn is_harmful(&self) -> bool {
        self.is_active && self.other_usage != Usage::Stopped
    }

    /// Returns the message for a rejected request. `may_view` decides whether the other connector is named. kcctl
    /// omits the start of this message when it warns of a stopped connector's conflict.
    pub(crate) fn error(&self, may_view: impl Fn(&str) -> bool) -> String {
        let (message, fix) = self.describe(may_view);
        format!("`{}` is in use: {message}; {fix}", self.key())
    }

    pub(crate) fn warning(&self, may_view: impl Fn(&str) -> bool) -> v1::ConfigWarning {
        let (message, fix) = self.describe(may_view);
        v1::ConfigWarning {
            key: self.key().to_owned(),
            message: format!("{message}; {fix}"),
            kind: v1::ConfigWarningKind::Advisory.into(),
        }
    }

    /// Returns the reason for a verdict, or `None` if the other connector is stopped.
    pub(crate) fn reason(&self, may_view: impl Fn(&str) -> bool) -> Option<v1::HealthReason> {
        let severity = match (self.other_usage, self.is_active) {
            (Usage::Stopped, _) => return None,
            (Usage::Started | Usage::Scheduled, true) => v1::Severity::Degraded,
            (Usage::Started | Usage::Scheduled, false) => v1::Severity::Notice,
        };
        let (message, fix) = self.describe(may_view);
        Some(v1::HealthReason {
            code: "conflict".to_owned(),
            severity: severity.into(),
            message,
            fix,
            key: Some(self.key().to_owned()),
            ..v1::HealthReason::default()
        })
    }

    /// Returns what is wrong, and what to do.
    fn describe(&self, may_view: impl Fn(&str) -> bool) -> (String, String) {
        let kind = &self.claim.kind;
        let key = self.key();
        let consequence = &self.claim.consequence;
        let other = if may_view(self.other.as_str()) {
            format!("connector \"{}\"", self.other)
        } else {
            "another connector".to_owned()
        };

        let stop = match self.other_usage {
            Usage::Stopped => {
                return (
                    format!("{other} has the same {kind} but is stopped, and only one of the two can run"),
                    format!(
                        "delete the one that is no longer needed, or set another `{key}`. A replacement does not inherit \
                         the offsets; `kcctl get offsets` shows them, and `kcctl patch offsets` sets them"
                    ),
                );
            }
            Usage::Started => "stop that connector".to_owned(),
            Usage::Scheduled => format!("remove that connector's `{SCHEDULE}` and stop it"),
        };

        let message = if self.is_active {
            format!("{other} uses the same {kind}, and {consequence}")
        } else {
            format!("{other} uses the same {kind}, so this connector should stay stopped")
        };
        let fix = format!("set another `{key}`, or, if this connector replaces the other, first {stop}");
        (message, fix)
    }
}

/// Keeps one conflict for each key, and prefers one that is forbidden, and then one with an active connector.
pub(super) fn keep_worst_per_key(conflicts: &mut Vec<Conflict>) {
    let rank = |conflict: &Conflict| (!conflict.is_forbidden(), conflict.other_usage == Usage::Stopped);
    conflicts.sort_by(|a, b| (a.key(), rank(a), &a.other).cmp(&(b.key(), rank(b), &b.other)));
    conflicts.dedup_by(|a, b| a.key() == b.key());
}
