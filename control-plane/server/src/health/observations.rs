//! What the leader remembers of one worker's units in addition to the replicated state: their findings, and the timing
//! of their state changes. It belongs to the worker's session, and ends with it.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;
use towpath_state::{ClusterState, UnitReport};
use towpath_types::{Epoch, Revision, UnitId, UnitState, WorkerId};
use towpath_wire::convert::required_unit;
use towpath_wire::v1;

use super::text::{causes, truncated};
use super::verdict::UNAVAILABLE;
use crate::clock::now_ms;

/// The most findings kept for a unit. The least severe are dropped.
pub(super) const MAX_FINDINGS: usize = 20;
/// The maximum length of a finding's message, and of its fix.
pub(crate) const MAX_TEXT_BYTES: usize = 2_048;
/// The maximum length of a finding's code, and of its key.
const MAX_NAME_BYTES: usize = 256;
/// How much longer than its previous attempt an automatically restarted unit must run to count as recovered.
const RECOVERY_MARGIN: Duration = Duration::from_secs(3);
/// A failure after an attempt of this length is a new failure, and does not continue a crash loop.
const MAX_ATTEMPT: Duration = Duration::from_secs(60);
/// How long a restarted unit must run before the outage of its previous epoch counts as over. A worker reports an
/// outage after five seconds of retries, and a sink first has to join its group.
const OUTAGE_CHECK: Duration = Duration::from_secs(10);

/// The observations of the units in the worker's assignment. The std mutex is never held across an await.
#[derive(Debug, Default)]
pub(crate) struct Observations(Mutex<HashMap<UnitId, (Epoch, Observed)>>);

/// What a worker has reported about one unit in one epoch.
#[derive(Debug, Clone, Default)]
pub(super) struct Observed {
    /// The unit's findings, or `None` until the worker has reported them.
    pub(super) findings: Option<Arc<[v1::HealthReason]>>,
    /// The last reported state, and since when the unit has had it.
    pub(super) state: Option<(UnitState, Instant)>,
    pub(super) failure: Option<Failure>,
    outage: Option<Outage>,
}

/// The latest outage of a unit. It outlasts the epoch, so that a restart does not make the unit look healthy.
#[derive(Debug, Clone)]
struct Outage {
    reason: v1::HealthReason,
    /// The connector's configuration at the time. A new one may have removed the cause.
    revision: Revision,
    is_from_earlier_epoch: bool,
}

/// The latest failure of a unit. The status forgets it at every automatic restart, so a crash loop would look healthy
/// during each attempt.
#[derive(Debug, Clone)]
pub(super) struct Failure {
    pub(super) cause: Arc<str>,
    /// The time of the first failure of the loop.
    pub(super) since_ms: u64,
    restarted: Option<Instant>,
    /// How long the previous restart lasted. Zero after the first failure.
    last_attempt: Duration,
}

impl Failure {
    /// Whether the unit has been restarted and has outlasted its previous attempt.
    pub(super) fn is_over(&self, now: Instant) -> bool {
        self.restarted
            .is_some_and(|restarted| now >= restarted + self.last_attempt + RECOVERY_MARGIN)
    }
}

impl Observations {
    pub(crate) fn note_findings(&self, state: &ClusterState, worker: &WorkerId, reports: v1::HealthReports) {
        for report in reports.units {
            if let Ok(unit) = required_unit(report.unit)
                && let Some(connector) = state.connector(unit.connector_name().as_str())
            {
                self.update(state, worker, (&unit, Epoch(report.epoch)), |observed| {
                    observed.note_findings(bounded(report.findings), connector.config_revision);
                });
            }
        }
    }

    pub(crate) fn note_states(&self, state: &ClusterState, worker: &WorkerId, reports: &[UnitReport]) {
        let now = Instant::now();
        for report in reports {
            self.update(state, worker, (&report.unit, report.epoch), |observed| {
                observed.note_state(report.state, report.trace.as_deref(), now);
            });
        }
    }

    /// Forgets the units that have left the worker's assignment.
    pub(crate) fn retain(&self, is_assigned: impl Fn(&UnitId) -> bool) {
        self.lock().retain(|unit, _| is_assigned(unit));
    }

    pub(super) fn get(&self, unit: &UnitId, epoch: Epoch) -> Option<Observed> {
        let units = self.lock();
        let (known, observed) = units.get(unit)?;
        Some(if *known == epoch {
            observed.clone()
        } else {
            observed.for_next_epoch()
        })
    }

    /// Updates a unit's observations. Ignores the report unless the unit is assigned to `worker` in this epoch.
    fn update(
        &self,
        state: &ClusterState,
        worker: &WorkerId,
        (unit, epoch): (&UnitId, Epoch),
        change: impl FnOnce(&mut Observed),
    ) {
        if state.owner_of(unit) != Some(worker) || state.unit(unit).map(|unit| unit.epoch) != Some(epoch) {
            return;
        }
        let mut units = self.lock();
        let (known, observed) = units.entry(unit.clone()).or_default();
        if std::mem::replace(known, epoch) != epoch {
            *observed = observed.for_next_epoch();
        }
        change(observed);
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<UnitId, (Epoch, Observed)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Observed {
    pub(super) fn for_next_epoch(&self) -> Self {
        let mut outage = self
            .outage
            .clone()
            .filter(|_| !self.has_passed_outage_check(Instant::now()));
        if let Some(outage) = &mut outage {
            outage.is_from_earlier_epoch = true;
        }
        Self {
            outage,
            ..Self::default()
        }
    }

    /// Returns the outage of an earlier epoch, until the unit has had time to report it again.
    pub(super) fn earlier_outage(&self, revision: Revision, now: Instant) -> Option<v1::HealthReason> {
        let outage = self.outage.as_ref()?;
        (outage.is_from_earlier_epoch && outage.revision == revision && !self.has_passed_outage_check(now))
            .then(|| outage.reason.clone())
    }

    fn has_passed_outage_check(&self, now: Instant) -> bool {
        self.outage
            .as_ref()
            .is_some_and(|outage| outage.is_from_earlier_epoch)
            && matches!(self.state, Some((UnitState::Running, since)) if now >= since + OUTAGE_CHECK)
    }

    pub(super) fn note_findings(&mut self, findings: Arc<[v1::HealthReason]>, revision: Revision) {
        let current = findings
            .iter()
            .find(|finding| finding.code == UNAVAILABLE && finding.severity() == v1::Severity::Failing)
            .map(|reason| Outage {
                reason: reason.clone(),
                revision,
                is_from_earlier_epoch: false,
            });
        let earlier = self.outage.take().filter(|outage| outage.is_from_earlier_epoch);
        self.outage = current.or(earlier);
        self.findings = Some(findings);
    }

    pub(super) fn note_state(&mut self, state: UnitState, trace: Option<&str>, now: Instant) {
        if self.has_passed_outage_check(now) || state == UnitState::Stopped {
            self.outage = None;
        }
        if self.state.is_none_or(|(last, _)| last != state) {
            self.state = Some((state, now));
        }
        match state {
            UnitState::Failed => self.note_failure(trace.unwrap_or_default(), now),
            UnitState::Running | UnitState::Paused => {
                if let Some(failure) = &mut self.failure {
                    failure.restarted.get_or_insert(now);
                }
            }
            UnitState::Restarting => {}
            UnitState::Stopped | UnitState::Unassigned => self.failure = None,
        }
    }

    fn note_failure(&mut self, trace: &str, now: Instant) {
        let continued = self.failure.take().and_then(|earlier| {
            let attempt = earlier
                .restarted
                .map_or(earlier.last_attempt, |restarted| now - restarted);
            (attempt < MAX_ATTEMPT).then_some((earlier.since_ms, attempt))
        });
        let (since_ms, last_attempt) = continued.unwrap_or_else(|| (now_ms(), Duration::ZERO));
        self.failure = Some(Failure {
            cause: causes(trace).into(),
            since_ms,
            restarted: None,
            last_attempt,
        });
    }
}

fn bounded(findings: Vec<v1::HealthReason>) -> Arc<[v1::HealthReason]> {
    let bound = |finding: v1::HealthReason| v1::HealthReason {
        code: truncated(&finding.code, MAX_NAME_BYTES),
        severity: match finding.severity() {
            // Treat an unknown severity from a later release as degraded, so that it does not read as healthy.
            v1::Severity::Unspecified => v1::Severity::Degraded.into(),
            known => known.into(),
        },
        message: truncated(&finding.message, MAX_TEXT_BYTES),
        fix: truncated(&finding.fix, MAX_TEXT_BYTES),
        key: finding.key.map(|key| truncated(&key, MAX_NAME_BYTES)),
        tasks: Vec::new(),
        since_ms: finding.since_ms,
    };
    let mut findings: Vec<_> = findings.into_iter().map(bound).collect();
    findings.sort_by_key(|finding| Reverse(finding.severity));
    findings.truncate(MAX_FINDINGS);
    findings.into()
}
