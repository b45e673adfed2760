//! Separates the state that a user wants from the target state that schedules and runs set. Tools that enforce a
//! declared state can then do so without starting or cancelling runs.

use towpath_state::{Change, ClusterState, Connector, Origin, RunChange, RunStep, TargetUpdate};
use towpath_types::{ConnectorConfig, ConnectorName, TargetState};

use super::settings_of;

/// A connector's new target state, and the user's state to record with it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TargetChange {
    pub(crate) target: TargetState,
    pub(crate) user_state: Option<TargetState>,
}

/// Whether a request that repeats the user's state overrules the connector's schedule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Repetition {
    /// Like `Forced`, unless the connector has `run.ignore.repeated.requests`. The setting is needed because the server
    /// cannot distinguish a script that wants a run from Strimzi's operator, which repeats its request whenever the
    /// status differs from its resource.
    AsConfigured,
    /// `stop` cancels the scheduled run, and `resume` starts a run.
    Forced,
}

impl TargetChange {
    /// Returns the state of a new connector. A connector with a schedule waits for its first scheduled time.
    pub(crate) fn at_creation(config: &ConnectorConfig, requested: TargetState) -> Self {
        let user_state = has_schedule(config).then_some(requested);
        let target = match user_state {
            Some(TargetState::Running) => TargetState::Stopped,
            _ => requested,
        };
        Self { target, user_state }
    }

    /// Returns the effect of a pause, resume or stop, or `None` if the schedule keeps control of the target state.
    pub(crate) fn by_user(
        connector: &Connector,
        requested: TargetState,
        repetition: Repetition,
    ) -> Option<Self> {
        let has_schedule = has_schedule(&connector.config);
        let run = connector.run_in_progress();
        let overrules_schedule = match (requested, connector.target) {
            (TargetState::Running, TargetState::Stopped) => has_schedule,
            (TargetState::Stopped, TargetState::Running) => run.is_some_and(|run| run.scheduled_ms.is_some()),
            _ => false,
        };

        let is_repeated = connector.recorded_user_state == Some(requested);
        let ignores_repetition = repetition == Repetition::AsConfigured
            && settings_of(&connector.config).is_ok_and(|settings| settings.ignores_repeated_requests);
        if overrules_schedule && is_repeated && ignores_repetition {
            return None;
        }

        // A connector that had no schedule stays stopped after a manual run, even if it is resumed during the run.
        let is_losing_schedule = run.is_some() && connector.recorded_user_state.is_some();
        Some(Self {
            target: requested,
            user_state: (has_schedule || is_losing_schedule).then_some(requested),
        })
    }

    /// Starts or stops a run. If an earlier release stored the schedule, the user's state stays unrecorded, so that the
    /// next request is not taken for a repetition.
    pub(crate) fn by_run(connector: &Connector, target: TargetState) -> Self {
        Self {
            target,
            user_state: connector.recorded_user_state,
        }
    }

    /// Records the user's state before a schedule first changes the target state.
    pub(super) fn for_new_schedule(connector: &Connector) -> Self {
        Self {
            target: connector.target,
            user_state: Some(connector.user_state()),
        }
    }

    /// Restores the user's state once the schedule has been removed. No run may be in progress.
    pub(super) fn back_to_user(connector: &Connector) -> Option<Self> {
        let target = connector.recorded_user_state?;
        (!has_schedule(&connector.config)).then_some(Self {
            target,
            user_state: None,
        })
    }

    /// Returns the update that sets these states together with the run `steps`.
    pub(crate) fn into_update(self, name: ConnectorName, steps: Vec<RunStep>) -> TargetUpdate {
        TargetUpdate {
            user_state: self.user_state,
            runs: run_changes(&name, steps),
            ..TargetUpdate::new(name, self.target)
        }
    }
}

/// Stops a connector in a state that no node runs yet. A stopped connector's schedule still starts runs, so such a
/// connector is then paused.
pub(crate) fn stop_until_resumed(state: &mut ClusterState, name: &ConnectorName, origin: &Origin) {
    for target in [TargetState::Stopped, TargetState::Paused] {
        let connector = state.connector(name.as_str()).expect("a listed connector exists");
        if target == TargetState::Paused && !has_schedule(&connector.config) {
            return;
        }

        let change = TargetChange::by_user(connector, target, Repetition::Forced);
        let update = change
            .expect("a forced change takes effect")
            .into_update(name.clone(), Vec::new());
        let outcome = state.apply_from(&Change::SetTargetState(update), Some(origin));
        outcome.expect("any connector can be stopped or paused");
    }
}

pub(super) fn run_changes(connector: &ConnectorName, steps: Vec<RunStep>) -> Vec<RunChange> {
    let change = |step| RunChange {
        connector: connector.clone(),
        step,
    };
    steps.into_iter().map(change).collect()
}

pub(crate) fn has_schedule(config: &ConnectorConfig) -> bool {
    settings_of(config).is_ok_and(|settings| settings.schedule.is_some())
}
