//! Delays planned moves until they cost the shortest pause. A running unit moves once its destination has started the
//! connector's plugin processes, and a unit that is still starting is not rebalanced.
//!
//! The gate only removes moves from a plan. The planner is level-triggered, so it proposes them again, and a new leader
//! needs none of this state.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::Instant;
use towpath_state::{Change, ClusterState, Revocation, Unit};
use towpath_types::{ConnectorName, Epoch, Revision, SessionId, UnitId, UnitState, WorkerId};

use super::preparation::PREPARE_TIMEOUT;
use super::revocations;

/// How long a destination counts as prepared, from the request on.
const PREPARED_FOR: Duration = PREPARE_TIMEOUT.saturating_mul(2);
/// How long a unit's start may delay a rebalance. A start that hangs must not block it forever.
const START_TIMEOUT: Duration = Duration::from_secs(300);
/// While moves are delayed, changes of the state cause a plan at most this often.
const REPLAN_INTERVAL: Duration = Duration::from_millis(250);

/// A worker's session, and the configuration that it prepares for.
type Destination = (SessionId, ConnectorName, Revision);

/// How the moves of a rebalance depend on each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rebalance {
    /// Each move is an improvement.
    ByCount,
    /// Tasks may be exchanged, so only all moves together are an improvement.
    ByLoad,
}

#[derive(Debug, Default)]
pub(crate) struct MoveGate {
    /// When each destination was asked to prepare, and whether it has finished.
    destinations: BTreeMap<Destination, (Instant, bool)>,
    preparations: JoinSet<Destination>,
    /// Since when each start has delayed its unit's move.
    starts: BTreeMap<(UnitId, Epoch), Instant>,
    /// When the last plan was made, if the gate removed moves from it.
    delayed_at: Option<Instant>,
}

impl MoveGate {
    /// Removes the moves that must wait, and returns whether there were any. `prepare` returns the request that prepares
    /// a worker for a connector, or `None` if the worker needs none.
    pub(crate) fn filter<F: Future<Output = ()> + Send + 'static>(
        &mut self,
        state: &ClusterState,
        changes: &mut Vec<Change>,
        rebalance: Rebalance,
        prepare: impl Fn(&ConnectorName, &WorkerId) -> Option<F>,
    ) -> bool {
        self.destinations
            .retain(|_, (asked_at, _)| asked_at.elapsed() < PREPARED_FOR);
        self.starts.retain(|(id, epoch), _| {
            state
                .unit(id)
                .is_some_and(|unit| unit.epoch == *epoch && is_starting(unit))
        });

        let mut delayed = Vec::new();
        let mut is_rebalance_delayed = false;
        for revocation in revocations(changes) {
            if self.must_wait(state, revocation, &prepare) == Some(true) {
                delayed.push(revocation.unit.clone());
                is_rebalance_delayed |= is_rebalancing(state, revocation);
            }
        }
        self.delayed_at = (!delayed.is_empty()).then(Instant::now);

        let delays_all = is_rebalance_delayed && rebalance == Rebalance::ByLoad;
        changes.retain_mut(|change| {
            let Change::UnassignUnits { revocations, settled } = change else {
                return true;
            };
            revocations
                .retain(|one| !(delayed.contains(&one.unit) || (delays_all && is_rebalancing(state, one))));
            !(revocations.is_empty() && settled.is_empty())
        });
        !delayed.is_empty()
    }

    /// Whether delayed moves should be planned again, because a unit may have started.
    pub(crate) fn needs_plan(&self) -> bool {
        self.delayed_at.is_some_and(|at| at.elapsed() >= REPLAN_INTERVAL)
    }

    /// Waits until a destination has finished its preparation. Cancel safe.
    pub(crate) async fn prepared(&mut self) {
        let Some(finished) = self.preparations.join_next().await else {
            return std::future::pending().await;
        };
        if let Some((_, is_done)) = finished.ok().and_then(|key| self.destinations.get_mut(&key)) {
            *is_done = true;
        }
    }

    /// Returns `None` if there is nothing to wait for. Starts the destination's preparation if it is due.
    fn must_wait<F: Future<Output = ()> + Send + 'static>(
        &mut self,
        state: &ClusterState,
        revocation: &Revocation,
        prepare: impl Fn(&ConnectorName, &WorkerId) -> Option<F>,
    ) -> Option<bool> {
        let to = revocation.to.as_ref()?;
        let name = revocation.unit.connector_name();
        let connector = state.connector(name.as_str())?;
        let unit = state.unit(&revocation.unit)?;
        if !ClusterState::can_run(connector, state.workers().get(&revocation.worker)?) {
            return None;
        }

        if is_starting(unit) && is_rebalancing(state, revocation) {
            let since = self.starts.entry((revocation.unit.clone(), unit.epoch));
            return Some(since.or_insert_with(Instant::now).elapsed() < START_TIMEOUT);
        }
        if unit.status.as_ref()?.state != UnitState::Running {
            return None;
        }

        let key = (
            state.workers().get(to)?.session.clone(),
            name.clone(),
            connector.config_revision,
        );
        if let Some((asked_at, is_done)) = self.destinations.get(&key) {
            return Some(!is_done && asked_at.elapsed() < PREPARE_TIMEOUT);
        }
        let preparation = prepare(name, to)?;
        self.destinations.insert(key.clone(), (Instant::now(), false));
        self.preparations.spawn(async move {
            preparation.await;
            key
        });
        Some(true)
    }
}

/// Whether a worker has the unit, but has not reported the end of its start.
pub(crate) fn is_starting(unit: &Unit) -> bool {
    let state = unit.status.as_ref().map(|status| status.state);
    unit.holder.is_some() && matches!(state, None | Some(UnitState::Unassigned))
}

/// Whether a move only evens out the workers, as opposed to following a drain, a pin or a selector.
fn is_rebalancing(state: &ClusterState, revocation: &Revocation) -> bool {
    let pin = state.unit(&revocation.unit).and_then(|unit| unit.pin.as_ref());
    let follows_pin = pin.is_some_and(|pin| Some(&pin.worker) == revocation.to.as_ref());

    let connector = state.connector(revocation.unit.connector_name().as_str());
    let holder = state.workers().get(&revocation.worker);
    let may_stay = connector
        .zip(holder)
        .is_some_and(|(connector, holder)| !holder.draining && ClusterState::can_run(connector, holder));
    may_stay && !follows_pin
}

#[cfg(test)]
mod tests;
