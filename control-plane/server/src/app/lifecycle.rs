//! Pause, resume, stop, restart.

use towpath_raft::Reads as _;
use towpath_state::{ApplyError, Change, ClusterState, Detail, RestartFilter, RestartScope, TargetUpdate};
use towpath_types::{ConnectorName, TargetState, TaskNumber, UnitState};

use super::{App, StatusView, unexpected};
use crate::error::ApiError;
use crate::runs::{Repetition, TargetChange};

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct RestartOptions {
    pub(crate) include_tasks: bool,
    pub(crate) only_failed: bool,
}

impl App {
    pub(crate) async fn set_target(
        &self,
        name: &str,
        target: TargetState,
        repetition: Repetition,
    ) -> Result<(), ApiError> {
        let change = self.change_target(name, target, repetition);
        match target {
            TargetState::Running | TargetState::Paused => self.start_unless_in_conflict(name, change).await,
            TargetState::Stopped => change.await,
        }
    }

    async fn change_target(
        &self,
        name: &str,
        target: TargetState,
        repetition: Repetition,
    ) -> Result<(), ApiError> {
        let unknown = || ApiError::UnknownConnector(name.to_owned());
        let known = ConnectorName::new(name).map_err(|_| unknown())?;
        let _shared = self.node.runs.target_changes.read().await;
        let found =
            self.read(|state| Some(TargetChange::by_user(state.connector(name)?, target, repetition)));
        let Some(change) = found.await?.ok_or_else(unknown)? else {
            return Ok(());
        };
        self.node.backfills.note_user_change(name);
        self.propose_target(change.into_update(known, Vec::new())).await
    }

    /// Changes a connector's target state. The caller holds `target_changes`.
    pub(super) async fn propose_target(&self, update: TargetUpdate) -> Result<(), ApiError> {
        let name = update.name.clone();
        let is_stop = update.target == TargetState::Stopped;
        if is_stop {
            let claims = &self.node.directory.claims;
            let store = &self.node.store;
            store.read_local(|state| claims.note_running_conflicts(state));
        }

        let is_stop_unconfirmed = self
            .node
            .store
            .read_local(|state| is_stop_unconfirmed(state, &name));

        match self.propose(Change::SetTargetState(update)).await? {
            // A failed instance reports nothing, so it must restart to reach STOPPED.
            Ok(_) if is_stop => self.restart_instance(name, RestartFilter::OnlyFailed).await,
            // Restart the instance, because the stop has removed the tasks, and an instance that never learns of the
            // stop would not generate them again.
            Ok(_) if is_stop_unconfirmed => self.restart_instance(name, RestartFilter::All).await,
            Ok(_) => Ok(()),
            Err(ApplyError::ConnectorNotFound { .. }) => Err(ApiError::UnknownConnector(name.into())),
            Err(other) => Err(unexpected(other)),
        }
    }

    async fn restart_instance(&self, name: ConnectorName, filter: RestartFilter) -> Result<(), ApiError> {
        let scope = RestartScope::Connector;
        let change = Change::RestartUnits { name, scope, filter };
        // No origin: the user did not request a restart, so no event is recorded.
        let outcome = self.node.store.propose(change).await?;
        match outcome {
            // The connector may have been deleted concurrently.
            Ok(_) | Err(ApplyError::ConnectorNotFound { .. }) => Ok(()),
            Err(other) => Err(unexpected(other)),
        }
    }

    /// Restarts the selected units and returns the status, with those units shown as RESTARTING. Returns `None` if
    /// neither option is set.
    pub(crate) async fn restart(
        &self,
        name: &str,
        options: RestartOptions,
    ) -> Result<Option<StatusView>, ApiError> {
        let (connector, status) = self
            .read(|state| (known(state, name), state.status(name).map(StatusView::from)))
            .await?;
        let connector = connector?;
        let before = if options.include_tasks || options.only_failed {
            Some(status.ok_or_else(|| ApiError::NoStatusToRestart(name.to_owned()))?)
        } else {
            None
        };

        let scope = if options.include_tasks {
            RestartScope::ConnectorAndTasks
        } else {
            RestartScope::Connector
        };
        let filter = if options.only_failed {
            RestartFilter::OnlyFailed
        } else {
            RestartFilter::All
        };

        let detail = self.restart_units(connector, scope, filter).await?;
        Ok(before.map(|mut status| {
            if let Detail::Restarting(units) = &detail {
                status.show_restarting(units);
            }
            // Apply the overlay here too, because Strimzi's operator takes the resource's readiness from this response
            // after an automatic restart.
            let overlay = self.node.directory.overlay();
            self.node.store.read_local(|state| overlay.apply(status, state))
        }))
    }

    pub(crate) async fn restart_task(&self, name: &str, task: i64) -> Result<(), ApiError> {
        let connector = self.read(|state| known(state, name)).await??;
        let number = u32::try_from(task).map_err(|_| ApiError::UnknownTask(format!("{name}-{task}")))?;
        let scope = RestartScope::Task(TaskNumber(number));
        self.restart_units(connector, scope, RestartFilter::All)
            .await
            .map(drop)
    }

    async fn restart_units(
        &self,
        name: ConnectorName,
        scope: RestartScope,
        filter: RestartFilter,
    ) -> Result<Detail, ApiError> {
        match self.propose(Change::RestartUnits { name, scope, filter }).await? {
            Ok(applied) => Ok(applied.detail),
            Err(ApplyError::ConnectorNotFound { connector }) => {
                Err(ApiError::NothingToRestart(connector.into()))
            }
            Err(ApplyError::TaskNotFound { unit }) => Err(ApiError::UnknownTask(unit.to_string())),
            Err(other) => Err(unexpected(other)),
        }
    }
}

fn is_stop_unconfirmed(state: &ClusterState, name: &ConnectorName) -> bool {
    state.connector(name.as_str()).is_some_and(|connector| {
        let reported = connector.unit.status.as_ref().map(|status| status.state);
        connector.target == TargetState::Stopped && reported == Some(UnitState::Running)
    })
}

fn known(state: &ClusterState, name: &str) -> Result<ConnectorName, ApiError> {
    let info = state.connector_info(name);
    info.map(|info| info.name.clone())
        .ok_or_else(|| ApiError::NothingToRestart(name.to_owned()))
}
