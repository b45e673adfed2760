//! Asks the workers whether a connector's tasks have begun to move data with its current configuration.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use futures::future::join_all;
use towpath_state::Connector;
use towpath_types::{Epoch, TargetState, UnitState, WorkerId};
use towpath_wire::v1;
use towpath_wire::v1::worker_answer::Answer;
use towpath_wire::v1::worker_request::Request;

use super::App;
use crate::error::ApiError;

/// Timeout for a worker's response, which comes from its memory.
const DEADLINE: Duration = Duration::from_secs(5);

/// A connector's tasks at one moment.
struct Tasks {
    is_current: bool,
    /// The worker and epoch of each task, by task number. Empty unless the tasks are current and should be running.
    runs: Vec<(Option<WorkerId>, Epoch)>,
}

impl Tasks {
    fn new(connector: &Connector) -> Self {
        let should_run = connector.target == TargetState::Running;
        let are_generated =
            !connector.tasks.is_empty() && connector.tasks_made_from == Some(connector.config_revision);
        // An edit restarts the instance, so its failure is about the current configuration.
        let has_failed = connector
            .unit
            .status
            .as_ref()
            .is_some_and(|status| status.state == UnitState::Failed);

        let running = connector.tasks.iter().filter(|_| should_run && are_generated);
        let runs = running.map(|task| {
            let worker = task.unit.holder.as_ref().map(|holder| holder.worker.clone());
            (worker, task.unit.epoch)
        });
        Self {
            is_current: !should_run || are_generated || has_failed,
            runs: runs.collect(),
        }
    }
}

impl App {
    /// Returns the readiness of the connector's tasks. If the connector was just stopped, first waits for its tasks'
    /// final commits.
    pub(crate) async fn readiness(&self, name: &str) -> Result<v1::ConnectorReadiness, ApiError> {
        self.leader_only()?;
        match self.await_stopped(name).await {
            Ok(_) | Err(ApiError::NotStopped(_)) => {}
            Err(error) => return Err(error),
        }

        let tasks = self.read(|state| state.connector(name).map(Tasks::new)).await?;
        let tasks = tasks.ok_or_else(|| ApiError::ConnectorNotFound(name.to_owned()))?;

        let workers: HashSet<_> = tasks
            .runs
            .iter()
            .filter_map(|(worker, _)| worker.as_ref())
            .collect();
        let sessions = self.node.directory.sessions();
        let asked = sessions
            .iter()
            .filter(|session| workers.contains(&session.reporter.worker));
        let request = Request::CheckReadiness(v1::CheckReadiness {
            connector: name.to_owned(),
        });
        let answers = join_all(asked.map(|session| session.ask(request.clone(), DEADLINE))).await;

        // Key the reports by epoch, which identifies a run, so that the report of a task that is being replaced matches
        // nothing.
        let mut reports = HashMap::new();
        for answer in answers {
            if let Ok(Answer::ReadinessChecked(checked)) = answer {
                let by_run = |task: v1::TaskReadiness| ((task.task, Epoch(task.epoch)), task.pending);
                reports.extend(checked.tasks.into_iter().map(by_run));
            }
        }
        let pending = (0..).zip(&tasks.runs).filter_map(|(task, (_, epoch))| {
            let unreported = || Some("starting, or its worker does not respond".to_owned());
            let activity = reports.remove(&(task, *epoch)).unwrap_or_else(unreported)?;
            Some(v1::PendingTask { task, activity })
        });

        Ok(v1::ConnectorReadiness {
            name: name.to_owned(),
            is_current: tasks.is_current,
            pending: pending.collect(),
            is_partial: false,
        })
    }
}
