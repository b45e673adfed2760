//! Connector diagnostics. This data is not replicated, so it is requested from the workers that run the connector.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use towpath_raft::Reads as _;
use towpath_state::ClusterState;
use towpath_types::{Chain, ConnectorName, TaskNumber, UnitId, WorkerId};
use towpath_wire::diagnostics::shorten;
use towpath_wire::v1;
use towpath_wire::v1::worker_answer::Answer;
use towpath_wire::v1::worker_request::Request;

use super::App;
use crate::error::ApiError;
use crate::sessions::LiveSession;

/// Timeout for a worker to describe its units. The data is in its memory.
const DEADLINE: Duration = Duration::from_secs(5);

/// A connector and the workers that run its instance and tasks.
pub(super) struct Runs {
    name: ConnectorName,
    workers: BTreeSet<WorkerId>,
}

impl App {
    /// Returns the diagnostics of the connector's units, omitting those whose worker does not respond.
    pub(crate) async fn diagnostics(&self, name: &str) -> Result<v1::ConnectorDiagnostics, ApiError> {
        self.leader_only()?;
        let runs = self.read(|state| runs(state, name)).await?;
        let runs = runs.ok_or_else(|| ApiError::ConnectorNotFound(name.to_owned()))?;
        if !runs.workers.is_empty() {
            // Wait for the workers, which reconnect within moments after a leader change.
            self.await_workers(|_| true).await?;
        }
        let asked = self.connected(&runs);
        let described = join_all(asked.iter().map(|session| describe(session, &runs.name))).await;
        let mut units = self.reported_by_owners(&runs.name, described);
        units.sort_by_key(|unit| unit.task);
        shorten(&mut units);
        Ok(v1::ConnectorDiagnostics {
            name: runs.name.into(),
            units,
        })
    }

    /// Tells the connector's tasks to report their topics again after a topic reset. Otherwise they report each topic
    /// only once.
    pub(super) async fn forget_topics(&self, name: &str) {
        let Some(runs) = self.node.store.read_local(|state| runs(state, name)) else {
            return;
        };
        let question = Request::ForgetTopics(v1::ForgetTopics {
            connector: name.to_owned(),
        });
        let told = self.connected(&runs);
        let answers = join_all(told.iter().map(|session| session.ask(question.clone(), DEADLINE))).await;
        for (session, answer) in told.iter().zip(answers) {
            if let Err(error) = answer {
                let worker = &session.reporter.worker;
                tracing::warn!(%worker, connector = name, error = %Chain(&error), "could not notify a worker of the topic reset: topics in use may be missing from the list");
            }
        }
    }

    pub(super) fn connected(&self, runs: &Runs) -> Vec<Arc<LiveSession>> {
        let sessions = self.node.directory.sessions().into_iter();
        sessions
            .filter(|session| runs.workers.contains(&session.reporter.worker))
            .collect()
    }

    /// Keeps only the units reported by their current owner. A worker may still hold a unit that has been reassigned.
    fn reported_by_owners(
        &self,
        name: &ConnectorName,
        described: Vec<(WorkerId, Vec<v1::UnitDiagnostics>)>,
    ) -> Vec<v1::UnitDiagnostics> {
        self.node.store.read_local(|state| {
            let owned = described.into_iter().flat_map(|(worker, units)| {
                units.into_iter().filter(move |unit| {
                    let id = match unit.task {
                        None => UnitId::Connector(name.clone()),
                        Some(number) => UnitId::Task(name.clone(), TaskNumber(number)),
                    };
                    state.owner_of(&id) == Some(&worker)
                })
            });
            owned.collect()
        })
    }
}

pub(super) fn runs(state: &ClusterState, name: &str) -> Option<Runs> {
    let connector = state.connector(name)?;
    let tasks = connector.tasks.iter().map(|task| &task.unit);
    let holders = std::iter::once(&connector.unit)
        .chain(tasks)
        .filter_map(|unit| Some(unit.holder.as_ref()?.worker.clone()));
    Some(Runs {
        name: state.connector_info(name)?.name.clone(),
        workers: holders.collect(),
    })
}

async fn describe(session: &LiveSession, name: &ConnectorName) -> (WorkerId, Vec<v1::UnitDiagnostics>) {
    let worker = session.reporter.worker.clone();
    let question = Request::DescribeUnits(v1::DescribeUnits {
        connector: name.as_str().to_owned(),
    });
    let units = match session.ask(question, DEADLINE).await {
        Ok(Answer::UnitsDescribed(answer)) => answer.units,
        Ok(_) => Vec::new(),
        Err(error) => {
            tracing::debug!(%worker, connector = %name, error = %Chain(&error), "a worker did not describe its units");
            Vec::new()
        }
    };
    (worker, units)
}
