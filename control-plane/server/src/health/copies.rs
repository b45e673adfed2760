//! The health reasons that concern the other connector of an ordered copy, which a task cannot know.

use std::time::Duration;

use tokio::time::Instant;
use towpath_rest::shell_word;
use towpath_types::copy::SOURCE;
use towpath_types::{ConnectorKind, ConnectorName, TargetState, UnitId, UnitState};
use towpath_wire::v1::{HealthReason, Severity, Verdict};

use super::Verdicts;
use super::verdict::{MISSING_INPUT, has_problem, reason};
use crate::copies::{
    Named, SinkReport, connectors, feeds, last_resync, sinks_of, source_name, source_of, topic_of,
};

const NO_PROGRESS: &str = "no-progress";
/// How long a sink may receive nothing. A running source sends a record every second.
const MAX_SILENCE: Duration = Duration::from_secs(30);

/// What the source's last resync adds to a sink's verdict.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Resync {
    /// There is none, it has finished, or the task's own findings describe it.
    Covered,
    Unfinished,
    /// The sink is about to report.
    Unknown,
}

impl Resync {
    pub(super) fn to_reason(self) -> Option<HealthReason> {
        (self == Self::Unfinished).then(|| {
            let message = "a resync was requested, and the sink has not reloaded the tables yet";
            reason(
                "needs-backfill",
                Severity::Degraded,
                message,
                "keep the source and the sink running",
            )
        })
    }
}

impl Verdicts<'_> {
    /// Returns what the source's last resync adds to the sink's verdict. A resync means that the operator considers the
    /// copy wrong, but the task learns of it only after its backlog.
    pub(super) fn resync(&self, own: Named<'_>) -> Resync {
        let (name, sink) = own;
        let copies = &self.directory.copies;
        let source = source_of(self.state, &self.directory.tenants.current(), own);
        let requested = source.map_or(0, |source| last_resync(self.state, source));
        if requested == 0 {
            return Resync::Covered;
        }

        let report = copies.get(self.state, name.as_str());
        let is_described = report
            .as_ref()
            .is_some_and(|report| report.progress.request >= requested)
            && self
                .findings(&UnitId::task(name, 0))
                .is_some_and(|findings| has_problem(&findings));
        match copies.finished_resync(name.as_str()) {
            Some(finished) if finished < requested && !is_described => Resync::Unfinished,
            None if report.is_none() && sink.target == TargetState::Running => Resync::Unknown,
            Some(_) | None => Resync::Covered,
        }
    }

    /// Returns a health reason that concerns the other connector of the copy. A sink's `copy.source` is visible to its
    /// viewers, but the source's state is shown only if `may_view` allows it.
    pub(super) fn copy_reason(
        &self,
        own: Named<'_>,
        may_view: &dyn Fn(&str) -> bool,
    ) -> Option<HealthReason> {
        let (name, connector) = own;
        if !connector.config.is_ordered_copy() || connector.target != TargetState::Running {
            return None;
        }

        let tenants = self.directory.tenants.current();
        if connector.kind != ConnectorKind::Sink {
            return sinks_of(self.state, &tenants, own).is_empty().then(|| {
                let fix = format!("create a sink that reads its topic, with `{SOURCE}={name}`");
                reason(
                    "setting",
                    Severity::Notice,
                    "the source has no sink, so it loads no table",
                    fix,
                )
            });
        }

        let Some(source) = source_of(self.state, &tenants, own) else {
            let writer = connectors(self.state)
                .find(|other| feeds(&tenants, *other, own) && may_view(other.0.as_str()));
            return Some(wrong_source(own, writer.map(|(name, _)| name)));
        };

        let report = self.directory.copies.get(self.state, name.as_str());
        let mut found = if source.1.target == TargetState::Running {
            self.failing_source(source.0)
                .or_else(|| self.silence(source.0, name, report.as_deref()))?
        } else {
            idle_source(source, report.as_deref())?
        };

        if !may_view(source.0.as_str()) {
            found.message = format!("the copy gets no changes from its source \"{}\"", source.0);
            found.fix = "ask that connector's owner to check it".to_owned();
        }
        Some(found)
    }

    fn failing_source(&self, source: &ConnectorName) -> Option<HealthReason> {
        (self.get(source, |_| false)?.verdict() == Verdict::Failing).then(|| {
            let message = format!("source \"{source}\" is failing, so the copy gets no changes");
            reason(
                NO_PROGRESS,
                Severity::Degraded,
                message,
                format!("see {}", describe(source)),
            )
        })
    }

    fn silence(
        &self,
        source: &ConnectorName,
        sink: &ConnectorName,
        report: Option<&SinkReport>,
    ) -> Option<HealthReason> {
        let running_since = self.running_since(source)?.max(self.running_since(sink)?);
        let since = report.map_or(running_since, |report| report.advanced_at.max(running_since));
        let is_limited = |name: &ConnectorName| {
            self.directory
                .rate_limits
                .limit_of(self.state, name.as_str())
                .is_set()
        };

        let is_expected = self.now.saturating_duration_since(since) < MAX_SILENCE
            || report.is_some_and(|report| report.progress.activity.is_some())
            || has_problem(&self.findings(&UnitId::task(sink, 0))?);
        if is_expected {
            return None;
        }

        // Name the rate limit as the cause, because under a low limit one record can take minutes.
        if let Some(limited) = [sink, source].into_iter().find(|name| is_limited(name)) {
            let message =
                format!("the sink is waiting for its next change, and \"{limited}\" has a rate limit");
            return Some(reason(
                NO_PROGRESS,
                Severity::Notice,
                message,
                "raise the limit if the copy is too slow",
            ));
        }

        let message = format!(
            "the sink has received nothing from source \"{source}\" for more than {} seconds",
            MAX_SILENCE.as_secs()
        );
        let fix = if self.uses_local_log() {
            "check the source database for overload, locks and long transactions".to_owned()
        } else {
            format!(
                "see {}, and check that both connectors use the same Kafka cluster",
                describe(source)
            )
        };
        Some(reason(NO_PROGRESS, Severity::Degraded, message, fix))
    }

    fn running_since(&self, connector: &ConnectorName) -> Option<Instant> {
        let task = UnitId::task(connector, 0);
        let (state, since) = self.observed(&task, self.state.unit(&task)?)?.state?;
        (state == UnitState::Running).then_some(since)
    }
}

/// Returns the reason for a sink whose `copy.source` does not write its topic. A connector of another tenant is
/// reported like a missing one.
fn wrong_source((name, sink): Named<'_>, writer: Option<&ConnectorName>) -> HealthReason {
    let named = source_name(sink).unwrap_or_default();
    let topic = topic_of(sink);
    let message = format!(
        "\"{named}\" is not a source that writes an ordered copy to topic \"{topic}\", so no table can be loaded"
    );
    let fix = match writer {
        Some(writer) => format!(
            "run `kcctl patch connector {} --set {SOURCE}={}`",
            shell_word(name.as_str()),
            shell_word(writer.as_str())
        ),
        None => format!(
            "create that source, in the sink's tenant if it has one, or correct `{SOURCE}` and `topics`"
        ),
    };

    HealthReason {
        key: Some(SOURCE.to_owned()),
        ..reason(MISSING_INPUT, Severity::Failing, message, fix)
    }
}

/// Returns the reason for a source that is not running. That state is what its user asked for, so it is a problem only
/// if it leaves the copy incomplete.
fn idle_source((name, source): Named<'_>, report: Option<&SinkReport>) -> Option<HealthReason> {
    let is_needed = report.is_some_and(SinkReport::needs_source);
    let (state, command) = match source.target {
        // Ignore a source that is stopped for a backfill request. It restarts in a moment, and its own verdict reports
        // it if it does not.
        _ if source.backfill.is_some() => return None,
        TargetState::Paused => ("paused", "resume connector"),
        _ if source.config.contains_key(towpath_schedule::SCHEDULE) => {
            is_needed.then_some(("between runs", "run"))?
        }
        TargetState::Stopped | TargetState::Running => ("stopped", "resume connector"),
    };

    let (severity, effect) = if is_needed {
        (
            Severity::Degraded,
            "the tables that the copy lacks are not loaded",
        )
    } else {
        (Severity::Notice, "the copy gets no changes")
    };
    let fix = format!("run `kcctl {command} {}`", shell_word(name.as_str()));
    Some(reason(
        NO_PROGRESS,
        severity,
        format!("source \"{name}\" is {state}, so {effect}"),
        fix,
    ))
}

fn describe(connector: &ConnectorName) -> String {
    format!("`kcctl describe connector {}`", shell_word(connector.as_str()))
}
