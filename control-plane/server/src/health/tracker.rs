//! Follows the verdicts over time, and publishes the [`Overlay`]. Runs for as long as the scheduler.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use towpath_raft::{ClusterStore, Reads as _};
use towpath_state::{ClusterState, Connector};
use towpath_types::{ConnectorName, Epoch, TargetState, UnitId, UnitState};
use towpath_wire::v1;

use super::Verdicts;
use super::overlay::{Failure, Overlay, intent};
use super::partial::PartialVerdicts;
use crate::copies::connectors;
use crate::sessions::Directory;

/// The interval between updates. Workers collect their findings at the same interval.
const INTERVAL: Duration = Duration::from_secs(1);
/// How long an instance with tasks is shown as RESTARTING during an outage. Clients expect that state to be brief.
const MAX_RESTARTING: Duration = Duration::from_secs(30);

#[derive(Default)]
struct Tracker {
    /// `status.failed.after.ms`. It is kept while no worker is connected.
    delay: Option<Duration>,
    outages: BTreeMap<ConnectorName, Outage>,
    /// Since when each instance has been RESTARTING.
    restarts: BTreeMap<(ConnectorName, Epoch), Instant>,
    partial: PartialVerdicts,
}

/// A period of failing verdicts. It bridges short gaps, because a restarted task looks healthy until its attempt fails.
struct Outage {
    began: Instant,
    /// When the verdict was last failing or partial.
    last_seen: Instant,
    is_reported: bool,
    failure: Failure,
}

pub(crate) async fn track(store: Arc<dyn ClusterStore>, directory: Arc<Directory>) -> Infallible {
    let mut tracker = Tracker::default();
    loop {
        tokio::time::sleep(INTERVAL).await;
        let overlay = if directory.is_leading() {
            store.read_local(|state| tracker.update(state, &directory))
        } else {
            tracker = Tracker::default();
            Overlay::default()
        };
        if *directory.overlay() != overlay {
            directory.overlays.send_replace(Arc::new(overlay));
        }
    }
}

impl Tracker {
    fn update(&mut self, state: &ClusterState, directory: &Directory) -> Overlay {
        let verdicts = std::cell::LazyCell::new(|| Verdicts::new(state, directory));
        let is_partial = |name: &_| {
            (*verdicts)
                .get(name, |_| false)
                .is_some_and(|health| health.is_partial)
        };
        let mut overlay = Overlay {
            overdue: self.partial.update(state.list(), is_partial),
            ..Overlay::default()
        };

        let sessions = directory.sessions();
        if !sessions.is_empty() {
            self.delay = sessions
                .iter()
                .filter_map(|session| session.offer.failed_after)
                .min();
        }

        let mut earlier = std::mem::take(&mut self.outages);
        let Some(delay) = self.delay else {
            overlay.waiting = self.waiting_instances(state, directory);
            return overlay;
        };

        overlay.is_enabled = true;
        for session in sessions
            .iter()
            .filter(|session| session.offer.failed_after.is_some())
        {
            overlay
                .workers
                .entry(session.reporter.worker.clone())
                .or_default();
        }

        let verdicts = &*verdicts;
        for (name, connector) in connectors(state) {
            // Every viewer of the connector reads the trace, so it must name no other connector.
            let Some(health) = verdicts.get(name, |_| false) else {
                continue;
            };
            if let Some(outage) = Outage::next(earlier.remove(name), connector, &health, delay, verdicts.now)
            {
                if outage.is_reported {
                    overlay.failures.insert(name.clone(), outage.failure.clone());
                }
                self.outages.insert(name.clone(), outage);
            }
            assign_metrics(&mut overlay, state, name, health);
        }

        overlay
    }

    fn waiting_instances(
        &mut self,
        state: &ClusterState,
        directory: &Directory,
    ) -> BTreeMap<ConnectorName, Epoch> {
        let earlier = std::mem::take(&mut self.restarts);
        for (name, connector) in connectors(state) {
            let reported = connector.unit.status.as_ref().map(|status| status.state);
            if reported == Some(UnitState::Restarting) && connector.has_current_tasks() {
                let key = (name.clone(), connector.unit.epoch);
                let since = earlier.get(&key).copied().unwrap_or_else(Instant::now);
                self.restarts.insert(key, since);
            }
        }
        let verdicts = std::cell::LazyCell::new(|| Verdicts::new(state, directory));
        let waiting = self.restarts.iter().filter(|((name, _), since)| {
            since.elapsed() >= MAX_RESTARTING
                && (*verdicts)
                    .get(name, |_| false)
                    .is_some_and(|health| is_failing(&health))
        });
        waiting.map(|(key, _)| key.clone()).collect()
    }
}

impl Outage {
    fn next(
        earlier: Option<Self>,
        connector: &Connector,
        health: &v1::ConnectorHealth,
        delay: Duration,
        now: Instant,
    ) -> Option<Self> {
        match connector.user_state() {
            TargetState::Running => {}
            // Also cover a paused connector whose instance has failed, because Strimzi's operator would not resume a
            // FAILED instance.
            TargetState::Paused if connector.unit.is_failed() => {}
            TargetState::Paused | TargetState::Stopped => return None,
        }

        let earlier = earlier.filter(|outage| outage.failure.intent == intent(connector));
        if is_failing(health) {
            let began = earlier.map_or(now, |outage| outage.began);
            return Some(Self {
                began,
                last_seen: now,
                is_reported: now - began >= delay,
                failure: Failure::new(connector, health),
            });
        }

        let mut outage = earlier?;
        if health.is_partial {
            outage.last_seen = now;
        }
        (now - outage.last_seen <= delay).then_some(outage)
    }
}

fn is_failing(health: &v1::ConnectorHealth) -> bool {
    health.verdict() == v1::Verdict::Failing
}

/// Assigns the verdict's metric to one worker, preferably the instance's, and each failed task's metric to that task's
/// worker. The instance's worker stands in for a task that has none.
fn assign_metrics(
    overlay: &mut Overlay,
    state: &ClusterState,
    name: &ConnectorName,
    health: v1::ConnectorHealth,
) {
    let instance = UnitId::Connector(name.clone());
    let workers = &mut overlay.workers;
    for number in overlay
        .failures
        .get(name)
        .into_iter()
        .flat_map(|failure| failure.traces.keys())
    {
        let task = UnitId::task(name, *number);
        let unit = if state.owner_of(&task).is_some() {
            &task
        } else {
            &instance
        };
        if let Some(message) = state.owner_of(unit).and_then(|owner| workers.get_mut(owner)) {
            message.failed.push(unit.into());
        }
    }

    let exporter = match state.owner_of(&instance) {
        Some(owner) if workers.contains_key(owner) => workers.get_mut(owner),
        Some(_) | None => workers.values_mut().next(),
    };
    if let Some(message) = exporter {
        message.connectors.push(v1::ConnectorHealth {
            reasons: Vec::new(),
            starting: Vec::new(),
            ..health
        });
    }
}
