//! Handlers for what users request: creating, updating and deleting connectors, target states and restarts.

use std::collections::BTreeSet;
use std::sync::Arc;

use towpath_types::previous_release::LATEST_BEHAVIOR_VERSION;
use towpath_types::{
    ConnectorConfig, ConnectorKind, ConnectorName, Implementation, RateLimit, TargetState, UnitId,
};

use super::events::Happened;
use super::units::request_restart;
use super::{Effect, Handled};
use crate::history::History;
use crate::{
    ApplyError, ClusterState, Connector, Detail, Expect, Losses, Notes, Origin, RestartFilter, RestartScope,
    TargetUpdate, Unit,
};

pub(super) struct Submitted<'a> {
    pub(super) config: &'a Arc<ConnectorConfig>,
    pub(super) kind: ConnectorKind,
    pub(super) initial_state: TargetState,
    pub(super) implementation: Option<Implementation>,
    pub(super) user_state: Option<TargetState>,
    pub(super) origin: Option<&'a Origin>,
}

impl ClusterState {
    pub(super) fn put_connector(
        &mut self,
        name: &ConnectorName,
        submitted: &Submitted<'_>,
        expect: Expect,
    ) -> Handled {
        let existing = self.tables.connectors.get(name);
        match (expect, existing) {
            (Expect::MustNotExist, Some(_)) => Err(ApplyError::AlreadyExists {
                connector: name.clone(),
            }),
            (Expect::ConfigRevision(_), None) => Err(ApplyError::ConnectorNotFound {
                connector: name.clone(),
            }),
            (Expect::ConfigRevision(read), Some(connector)) if connector.config_revision != read => {
                Err(ApplyError::RevisionConflict {
                    connector: name.clone(),
                    current: connector.config_revision,
                })
            }
            (Expect::Any | Expect::ConfigRevision(_), Some(_)) => Ok(self.update_connector(name, submitted)),
            (Expect::Any | Expect::MustNotExist, None) => Ok(self.create_connector(name, submitted)),
        }
    }

    fn create_connector(&mut self, name: &ConnectorName, submitted: &Submitted<'_>) -> Effect {
        let (revision, epoch) = self.next();
        let connector = Connector {
            config: submitted.config.clone(),
            config_revision: revision,
            kind: submitted.kind,
            target: submitted.initial_state,
            recorded_user_state: submitted.user_state,
            unit: Unit::new(epoch),
            tasks: Vec::new(),
            tasks_made_from: None,
            only_limits_changed_since: None,
            task_set: epoch,
            most_tasks: 0,
            topics: BTreeSet::new(),
            implementation: submitted.implementation,
            history: History::after(Vec::new(), submitted.config, submitted.origin),
            runs: None,
            behavior_version: submitted.origin.map(|_| LATEST_BEHAVIOR_VERSION),
            losses: Losses::default(),
            notes: Notes::default(),
            backfill: None,
            predecessor: None,
            crashes: None,
        };

        self.tables.connectors.insert(name.clone(), connector);
        Effect::LAYOUT.with(Detail::Created)
    }

    fn update_connector(&mut self, name: &ConnectorName, submitted: &Submitted<'_>) -> Effect {
        let (revision, epoch) = self.next();
        let connector = self.tables.connectors.get_mut(name).expect("the caller found it");
        let replaced = Happened::Replaced(connector.config_revision);
        if connector.config != *submitted.config {
            let since = connector
                .only_limits_changed_since
                .unwrap_or(connector.config_revision);
            connector.only_limits_changed_since =
                RateLimit::is_only_difference(&connector.config, submitted.config).then_some(since);
            connector.history = History::after(connector.revisions(), submitted.config, submitted.origin);
            connector.config_revision = revision;

            // Withheld tasks wait for their new configurations, because the old ones may crash a worker again.
            if connector.has_current_tasks() {
                connector.retry(epoch);
            } else {
                connector.retry_instance(epoch);
            }
        }
        // Replace the configuration even if it is equal: the key order may differ, and it is displayed as submitted.
        connector.config = submitted.config.clone();
        connector.kind = submitted.kind;
        connector.implementation = submitted.implementation;
        // Restart the instance even for an equal configuration, as Kafka Connect does. Tasks restart only if their own
        // configurations change.
        request_restart(&mut connector.unit, epoch);
        self.index.touch_holders(connector, revision);
        Effect::LAYOUT.with(Detail::Updated).after(replaced)
    }

    pub(super) fn delete_connector(&mut self, name: &ConnectorName) -> Handled {
        self.retain_losses(name);
        let Some(connector) = self.tables.connectors.remove(name) else {
            return Err(ApplyError::ConnectorNotFound {
                connector: name.clone(),
            });
        };
        self.forget_verifications(name);
        self.revoke(
            UnitId::Connector(name.clone()),
            connector.unit.holder,
            connector.unit.epoch,
        );
        for (number, task) in (0..).zip(connector.tasks) {
            self.revoke(UnitId::task(name, number), task.unit.holder, task.unit.epoch);
        }
        Ok(Effect::LAYOUT)
    }

    pub(super) fn set_target_state(&mut self, update: &TargetUpdate) -> Handled {
        let name = &update.name;
        let target = update.target;
        let (revision, epoch) = self.next();
        let connector = self.connector_mut(name)?;
        connector.recorded_user_state = update.user_state;
        connector.backfill.clone_from(&update.backfill);
        if connector.target == target {
            return Ok(Effect::NOTHING);
        }

        connector.target = target;
        // A paused task starts too, and would crash another worker.
        if target != TargetState::Paused {
            connector.retry(epoch);
        }

        let tasks = match target {
            // As in Kafka Connect, a stopped connector has no tasks.
            TargetState::Stopped => std::mem::take(&mut connector.tasks),
            TargetState::Running | TargetState::Paused => Vec::new(),
        };
        for (number, task) in (0..).zip(tasks) {
            self.revoke(UnitId::task(name, number), task.unit.holder, task.unit.epoch);
        }

        self.index.touch_holders(&self.tables.connectors[name], revision);
        Ok(Effect::LAYOUT)
    }

    pub(super) fn restart_units(
        &mut self,
        name: &ConnectorName,
        scope: RestartScope,
        filter: RestartFilter,
    ) -> Handled {
        let (_, epoch) = self.next();
        let connector = self.connector_mut(name)?;
        let tasks = (0..)
            .zip(&connector.tasks)
            .map(|(number, task)| (UnitId::task(name, number), &task.unit));
        let instance = (UnitId::Connector(name.clone()), &connector.unit);
        let candidates: Vec<(UnitId, &Unit)> = match scope {
            RestartScope::Connector => vec![instance],
            RestartScope::ConnectorAndTasks => std::iter::once(instance).chain(tasks).collect(),
            RestartScope::Task(number) => {
                let unit = UnitId::Task(name.clone(), number);
                let Some(task) = connector.tasks.get(number.get() as usize) else {
                    return Err(ApplyError::TaskNotFound { unit });
                };
                vec![(unit, &task.unit)]
            }
        };

        let chosen: Vec<UnitId> = candidates
            .into_iter()
            .filter(|(_, unit)| match filter {
                RestartFilter::All => true,
                RestartFilter::OnlyFailed => unit.is_failed(),
            })
            .map(|(id, _)| id)
            .collect();

        if !chosen.is_empty() {
            connector.retry(epoch);
        }
        Ok(self.restart_chosen(chosen))
    }

    fn restart_chosen(&mut self, chosen: Vec<UnitId>) -> Effect {
        if chosen.is_empty() {
            return Effect::NOTHING.with(Detail::Restarting(chosen));
        }
        let (revision, epoch) = self.next();
        for id in &chosen {
            let unit = self.tables.unit_mut(id).expect("the caller found it");
            request_restart(unit, epoch);
            if let Some(holder) = &unit.holder {
                self.index.touch(&holder.worker, revision);
            }
        }
        Effect::LAYOUT.with(Detail::Restarting(chosen))
    }

    pub(super) fn connector_mut(&mut self, name: &ConnectorName) -> Result<&mut Connector, ApplyError> {
        let found = self.tables.connectors.get_mut(name);
        found.ok_or_else(|| ApplyError::ConnectorNotFound {
            connector: name.clone(),
        })
    }
}
