//! The health verdict of connectors. This module collects the evidence from the leader's memory, and `verdict` judges
//! it. Neither contacts a worker or an external system.

mod copies;
mod differences;
mod observations;
mod overlay;
mod partial;
#[cfg(test)]
mod tests;
mod text;
mod tracker;
mod verdict;

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use tokio::time::Instant;
use towpath_state::{ClusterState, PlacementError, Unit, WithoutKafka};
use towpath_telemetry::metrics::{Kind, Samples};
use towpath_types::{ConnectorName, UnitId, WorkerId};
use towpath_wire::v1;

use self::copies::Resync;
use self::differences::Unresolved;
use self::observations::Observed;
pub(crate) use self::observations::{MAX_TEXT_BYTES, Observations};
pub(crate) use self::overlay::Overlay;
pub(crate) use self::text::truncated;
pub(crate) use self::tracker::track;
use self::verdict::{Evidence, UnitEvidence, verdict};
pub(crate) use self::verdict::{UNAVAILABLE, UNRESOLVED_REFERENCE};
use crate::app::slots::stopped_slot;
use crate::clock::now_ms;
use crate::conflicts::Conflict;
use crate::losses::Pipelines;
use crate::missing_class;
use crate::placement::is_starting;
use crate::sessions::{Directory, LiveSession};

/// The cluster as the leader knows it now. Create one for each request, so that listing many connectors stays linear.
pub(crate) struct Verdicts<'a> {
    state: &'a ClusterState,
    directory: &'a Directory,
    sessions: HashMap<WorkerId, Arc<LiveSession>>,
    without_kafka: WithoutKafka,
    conflicts: BTreeMap<ConnectorName, Vec<Conflict>>,
    unresolved: BTreeMap<&'a str, Vec<Unresolved<'a>>>,
    pipelines: Pipelines<'a>,
    overlay: Arc<Overlay>,
    now: Instant,
}

impl<'a> Verdicts<'a> {
    pub(crate) fn new(state: &'a ClusterState, directory: &'a Directory) -> Self {
        let by_worker = |session: Arc<LiveSession>| (session.reporter.worker.clone(), session);
        Self {
            state,
            directory,
            sessions: directory.sessions().into_iter().map(by_worker).collect(),
            without_kafka: directory.without_kafka(),
            conflicts: directory.claims.conflicts(state),
            unresolved: differences::by_connector(state),
            pipelines: Pipelines::new(state),
            overlay: directory.overlay(),
            now: Instant::now(),
        }
    }

    /// Returns `None` for an unknown connector. A reason names another connector only if `may_view` allows it.
    pub(crate) fn get(
        &self,
        name: &ConnectorName,
        may_view: impl Fn(&str) -> bool,
    ) -> Option<v1::ConnectorHealth> {
        let connector = self.state.connector(name.as_str())?;
        let evidence = |id: UnitId, unit: &'a Unit| UnitEvidence {
            unit,
            observed: self.observed(&id, unit).unwrap_or_default(),
        };
        let instance = evidence(UnitId::Connector(name.clone()), &connector.unit);
        let tasks: Vec<_> = (0..)
            .zip(&connector.tasks)
            .map(|(number, task)| evidence(UnitId::task(name, number), &task.unit))
            .collect();

        let lacks_worker = tasks
            .iter()
            .chain([&instance])
            .any(|one| one.unit.holder.is_none());
        let obstacle = || self.state.obstacle_given(connector, None, &self.without_kafka);

        let conflicts = self.conflicts.get(name).into_iter().flatten();
        let unresolved = self.unresolved.get(name.as_str()).into_iter().flatten();
        let mut stored = self.pipelines.reasons((name, connector), &may_view);
        stored.extend(unresolved.filter_map(|one| one.reason(&may_view)));
        stored.extend(differences::unverified(self.state, name.as_str(), &may_view));
        stored.extend(verdict::delayed_backfill(name, connector, now_ms()));
        stored.extend(self.copy_reason((name, connector), &may_view));
        stored.extend(stopped_slot(self.state, name.as_str()));
        let resync = self.resync((name, connector));
        stored.extend(resync.to_reason());

        let mut health = verdict(Evidence {
            name,
            connector,
            instance,
            tasks,
            placement_error: lacks_worker.then(obstacle).flatten(),
            without_kafka: &self.without_kafka,
            uses_local_log: self.uses_local_log(),
            conflicts: conflicts
                .filter_map(|conflict| conflict.reason(&may_view))
                .collect(),
            stored,
            awaits_resync_report: resync == Resync::Unknown,
            overdue_since_ms: self.overlay.overdue.get(name).copied(),
            now: self.now,
        });

        if let Some(reason) = health
            .reasons
            .iter_mut()
            .find(|reason| reason.code == verdict::UNASSIGNED)
            && let Some(
                PlacementError::NoPlugin { class, draining: 0 }
                | PlacementError::NoJar { class, draining: 0 },
            ) = obstacle()
        {
            reason.fix = missing_class::advice(self.sessions.values(), &class);
        }

        let tasks = (0..)
            .zip(&connector.tasks)
            .map(|(number, task)| (Some(number), &task.unit));
        let units = std::iter::once((None, &connector.unit)).chain(tasks);
        let starting = units.filter_map(|(task, unit)| {
            let worker_id = self.starting_worker(unit)?.to_owned();
            Some(v1::StartingUnit { task, worker_id })
        });
        health.starting = starting.collect();
        Some(health)
    }

    /// Whether a connected worker is starting the unit.
    pub(crate) fn is_starting(&self, id: &UnitId) -> bool {
        self.state
            .unit(id)
            .and_then(|unit| self.starting_worker(unit))
            .is_some()
    }

    /// Returns the address of the connected worker that is starting the unit.
    fn starting_worker(&self, unit: &Unit) -> Option<&'a str> {
        let id = &unit.holder.as_ref().filter(|_| is_starting(unit))?.worker;
        let worker = self.state.workers().get(id)?;
        self.sessions.contains_key(id).then_some(&*worker.address)
    }

    /// Returns the unit's findings, or `None` if its worker has not reported on its current assignment.
    pub(crate) fn findings(&self, id: &UnitId) -> Option<Arc<[v1::HealthReason]>> {
        self.observed(id, self.state.unit(id)?)?.findings
    }

    fn uses_local_log(&self) -> bool {
        self.directory.lacks_kafka.load(Ordering::Relaxed)
    }

    fn observed(&self, id: &UnitId, unit: &Unit) -> Option<Observed> {
        let session = self.sessions.get(&unit.holder.as_ref()?.worker)?;
        session.observations.get(id, unit.epoch)
    }
}

/// Writes one series for each connector, unless it is scraped from a worker. Only the leader has the findings.
pub(crate) fn write_metrics(out: &mut dyn Samples, state: &ClusterState, directory: &Directory) {
    out.family(
        "towpath_connector_health",
        Kind::Gauge,
        "The health verdict: 0 healthy, 1 degraded, 2 failing",
    );
    let verdicts = Verdicts::new(state, directory);
    let overlay = directory.overlay();
    let exported: HashSet<&str> = (verdicts.sessions.iter())
        .filter(|(_, session)| session.is_scraped())
        .filter_map(|(worker, _)| overlay.workers.get(worker))
        .flat_map(|sent| sent.connectors.iter().map(|health| health.name.as_str()))
        .collect();
    let names = state.list().filter(|name| !exported.contains(name.as_str()));
    for health in names.filter_map(|name| verdicts.get(name, |_| false)) {
        let value = health.verdict().to_gauge();
        out.sample(&[("connector", Cow::Owned(health.name))], value);
    }
}
