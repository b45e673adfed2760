//! Collects a unit's findings: those of its plugin, of its configuration and of the runtime. The control plane makes
//! the verdict from them.

use std::collections::BTreeMap;
use std::sync::Weak;
use std::time::Duration;

use tokio::time::Instant;
use towpath_config::handling::Handling;
use towpath_config::validation::{Warning, WarningKind};
use towpath_connect::{ConfigMap, Finding, FindingKind, GapState, Severity};
use towpath_types::{Epoch, UnitId, UnitState};

use super::Diagnostics;
use super::gaps::stored_gaps;
use super::waits::UNAVAILABLE_AFTER;
use crate::meter::TaskMeter;

/// How often a task's loop asks its plugin and its consumer for their findings.
pub(crate) const FINDINGS_INTERVAL: Duration = Duration::from_secs(1);
/// How long a sink's topic must be missing before it is reported. The delay gives a broker time to auto-create the
/// topic. It also gives a source that was created together with the sink time to write to the topic.
const MISSING_AFTER: Duration = Duration::from_secs(7);
/// How long a connector instance or task may take to start. An ordered sink may receive nothing for the same time.
const SLOW_START_AFTER: Duration = Duration::from_secs(30);

/// The current findings of a connector instance or task.
#[derive(Clone, Debug)]
pub struct UnitFindings {
    pub unit: UnitId,
    pub epoch: Epoch,
    pub findings: Vec<UnitFinding>,
}

/// Like [`Finding`], with the codes that only the runtime reports. Secrets in its texts are not masked yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnitFinding {
    pub code: &'static str,
    pub severity: Severity,
    pub message: String,
    pub fix: String,
    pub key: Option<String>,
}

impl UnitFinding {
    pub(super) fn new(code: &'static str, severity: Severity, message: String, fix: &str) -> Self {
        Self {
            code,
            severity,
            message,
            fix: fix.to_owned(),
            key: None,
        }
    }

    pub(super) fn unavailable(message: String) -> Self {
        let fix = "fix the cause; Towpath retries automatically";
        Self::new(FindingKind::Unavailable.code(), Severity::Failing, message, fix)
    }

    /// Converts a warning to a finding. Returns `None` for a warning about the worker configuration, which the
    /// connector's owner cannot fix.
    pub(super) fn from_warning(warning: Warning) -> Option<Self> {
        let (code, severity, fix) = match warning.kind {
            WarningKind::Worker => return None,
            WarningKind::Unresolved => (
                "unresolved-reference",
                Severity::Degraded,
                "correct the reference, or provide its value on the workers and restart the connector and its tasks",
            ),
            WarningKind::Unknown | WarningKind::Advisory | WarningKind::Blocking => {
                (FindingKind::Setting.code(), Severity::Notice, "")
            }
        };
        Some(Self {
            key: Some(warning.key),
            ..Self::new(code, severity, warning.message, fix)
        })
    }
}

impl From<&Finding> for UnitFinding {
    fn from(finding: &Finding) -> Self {
        let message = finding.message.clone();
        Self {
            key: finding.key.clone(),
            ..Self::new(finding.kind.code(), finding.severity, message, &finding.fix)
        }
    }
}

/// The problems that a unit's loop has reported.
#[derive(Debug, Default)]
pub(super) struct Observed {
    plugin: Vec<Finding>,
    settings: Vec<UnitFinding>,
    /// The finding about a sink's missing topics, and the time since which at least one topic has been missing.
    missing_topics: Option<(Instant, Finding)>,
    /// An error that the unit retries without showing it in its status, and since when.
    retried_error: Option<(Instant, String)>,
    /// The latest data loss that the runtime has found, by cause. [`is_shown`] selects those that the worker reports
    /// itself. The entries survive automatic restarts.
    losses: BTreeMap<&'static str, Finding>,
}

impl Observed {
    /// Replaces the plugin's findings, and returns whether they have changed.
    pub(super) fn set_plugin_findings(&mut self, findings: Vec<Finding>) -> bool {
        let has_changed = self.plugin != findings;
        if has_changed {
            self.plugin = findings;
        }
        has_changed
    }

    pub(super) fn has_plugin_outage(&self) -> bool {
        self.plugin
            .iter()
            .any(|finding| finding.kind == FindingKind::Unavailable)
    }

    pub(super) fn set_settings(&mut self, findings: Vec<UnitFinding>) {
        self.settings = findings;
    }

    pub(super) fn add_notice(&mut self, key: &str, message: String) {
        let finding = Finding::new(FindingKind::Setting, Severity::Notice, message, "").with_key(key);
        self.settings.push((&finding).into());
    }

    pub(super) fn set_missing_topics(&mut self, finding: Option<Finding>) {
        continue_with(&mut self.missing_topics, finding);
    }

    pub(super) fn set_retried_error(&mut self, message: Option<String>) {
        continue_with(&mut self.retried_error, message);
    }

    pub(super) fn add_loss(&mut self, finding: Finding) {
        let cause = finding.gaps.as_ref().map_or("", |gaps| gaps.cause);
        self.losses.insert(cause, finding);
    }

    /// Clears what an ended run of the unit has reported.
    pub(super) fn clear_run(&mut self) {
        self.plugin.clear();
        self.missing_topics = None;
        self.retried_error = None;
    }

    /// Whether a topic has been missing for so long that the connector's verdict shows it.
    pub(super) fn has_reported_missing_topics(&self) -> bool {
        let missing = self.missing_topics.as_ref();
        missing.is_some_and(|(since, _)| since.elapsed() >= MISSING_AFTER + 2 * FINDINGS_INTERVAL)
    }

    /// Describes the plugin's findings that a task's status shows.
    pub(super) fn incomplete_copy(&self) -> Option<String> {
        let shown = self
            .plugin
            .iter()
            .filter(|finding| finding.kind != FindingKind::MissingInput && !finding.is_being_repaired);
        missing_data(shown)
    }

    /// Describes the missing data that makes a run fail. For an ordered copy, findings under repair are excluded,
    /// because its run waits for the repairs.
    pub(super) fn missing_data(&self, config: &ConfigMap) -> Option<String> {
        let awaits_repairs = Handling::from_config(config).checks_own_delivery;
        let lasting = self
            .plugin
            .iter()
            .filter(|finding| !(finding.is_being_repaired && awaits_repairs));
        missing_data(self.losses.values().chain(lasting))
    }

    pub(super) fn findings(&self, state: UnitState) -> Vec<UnitFinding> {
        let is_current = |finding: &&Finding| match state {
            UnitState::Running => true,
            // Hide these findings while the task is paused, because it does not retry and so would not notice that they
            // are fixed.
            UnitState::Paused => !matches!(
                finding.kind,
                FindingKind::Unavailable | FindingKind::MissingInput | FindingKind::NoProgress
            ),
            UnitState::Stopped | UnitState::Failed | UnitState::Unassigned | UnitState::Restarting => false,
        };

        let current = self.plugin.iter().filter(is_current).chain(self.losses.values());
        let mut findings: Vec<_> = current
            .filter(|finding| is_shown(finding))
            .map(UnitFinding::from)
            .collect();

        if let Some((since, finding)) = &self.missing_topics
            && since.elapsed() >= MISSING_AFTER
            && is_current(&finding)
        {
            findings.push(finding.into());
        }
        if let Some((since, error)) = &self.retried_error
            && since.elapsed() >= UNAVAILABLE_AFTER
            && state == UnitState::Running
        {
            findings.push(UnitFinding::unavailable(error.clone()));
        }

        findings.extend_from_slice(&self.settings);
        findings
    }
}

/// Whether the worker shows a finding. Gaps that the leader stores are shown by the leader instead, because only the
/// leader knows which gaps are cleared.
fn is_shown(finding: &Finding) -> bool {
    let is_repair = finding
        .gaps
        .as_ref()
        .is_some_and(|gaps| gaps.state == GapState::Repaired);
    let is_stored = stored_gaps(finding).is_some();
    !is_repair && (!is_stored || finding.severity == Severity::Failing)
}

/// Describes those findings that fail a run.
pub(super) fn missing_data<'a>(findings: impl Iterator<Item = &'a Finding>) -> Option<String> {
    let missing = findings.filter(|finding| finding.means_missing_data() && is_shown(finding));
    let texts = missing.map(Finding::to_string);
    texts.reduce(|first, second| format!("{first}\n{second}"))
}

/// Replaces a problem, and keeps the time at which it began.
fn continue_with<T>(problem: &mut Option<(Instant, T)>, latest: Option<T>) {
    let since = problem.take().map(|(since, _)| since);
    *problem = latest.map(|latest| (since.unwrap_or_else(Instant::now), latest));
}

impl Diagnostics {
    /// Returns the findings of each unit on this worker, in no particular order. Units without findings are included.
    pub fn findings(&self) -> Vec<UnitFindings> {
        let monitors: Vec<_> = self.lock().values().filter_map(Weak::upgrade).collect();
        monitors.iter().filter_map(|monitor| monitor.findings()).collect()
    }
}

/// Returns a finding if a connector instance or task is slow to start, because it moves no data until it has started.
pub(super) fn slow_start(
    meter: &TaskMeter,
    config: &ConfigMap,
    state: UnitState,
    time: Duration,
) -> Option<UnitFinding> {
    if time < SLOW_START_AFTER {
        return None;
    }

    let backfills = config.get("auto.backfill").unwrap_or_default();
    let is_copy =
        Handling::from_config(config).exchanges_reports || backfills.trim().eq_ignore_ascii_case("true");
    let is_starting = match state {
        UnitState::Unassigned | UnitState::Restarting => true,
        // A CDC task connects in its first polls. Until it reads, it reports no lag and a snapshot without tables.
        UnitState::Running if is_copy => {
            let metrics = meter.source_metrics()?;
            metrics.capture_status()?.lag.is_none() && metrics.progress().snapshot?.tables == 0
        }
        UnitState::Running | UnitState::Paused | UnitState::Stopped | UnitState::Failed => false,
    };

    is_starting.then(|| {
        let seconds = SLOW_START_AFTER.as_secs();
        let effect = if is_copy { "the copy gets no changes" } else { "it moves no data" };
        let message = format!("it is still starting after {seconds} seconds, so {effect}");
        let fix = "check the servers that it uses for overload, locks and long transactions, and that the worker can reach them";
        UnitFinding::new(FindingKind::NoProgress.code(), Severity::Degraded, message, fix)
    })
}
