//! The loop that asks the workers what their tasks use, and feeds the planner and the autoscalers. Each node runs it
//! as long as its reconcile loop, but it acts only on the leader.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::Instant;
use towpath_raft::{ClusterStore, Reads as _};
use towpath_state::{Change, ClusterState, Notice, Usage};
use towpath_types::{Chain, UnitId};
use towpath_wire::convert::required_unit;
use towpath_wire::v1;
use towpath_wire::v1::worker_answer::Answer;
use towpath_wire::v1::worker_request::Request;

use super::autoscaling::{Autoscalers, ScaleOrder};
use crate::clock::automatic_origin;
use crate::sessions::{Directory, LiveSession};

/// Timeout for a worker's response, which it computes from memory.
const DEADLINE: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(crate) struct Sampler {
    store: Arc<dyn ClusterStore>,
    directory: Arc<Directory>,
    autoscalers: Autoscalers,
    began: Instant,
}

impl Sampler {
    pub(crate) fn new(store: Arc<dyn ClusterStore>, directory: Arc<Directory>) -> Self {
        Self {
            store,
            directory,
            autoscalers: Autoscalers::default(),
            began: Instant::now(),
        }
    }

    pub(crate) async fn run(mut self) -> Infallible {
        loop {
            tokio::time::sleep(self.directory.placement.settings.load_interval).await;
            if self.directory.is_leading() {
                self.round().await;
            } else {
                self.directory.placement.forget();
                self.autoscalers = Autoscalers::default();
            }
        }
    }

    async fn round(&mut self) {
        let sessions = self.directory.sessions();
        let answers = join_all(sessions.iter().map(|session| measure(session))).await;
        let at_ms = u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX);
        let (is_due, orders) = self.store.read_local(|state| {
            let tasks = current_tasks(state, &sessions, answers);
            let samples = tasks.iter().map(|(unit, task)| (unit.clone(), usage(task)));
            let is_due = self.directory.placement.record(state, samples);
            (is_due, self.autoscalers.observe(state, &tasks, at_ms))
        });

        if is_due {
            self.directory.notify();
        }

        let scaled = join_all(orders.into_iter().map(|order| scale(&sessions, order))).await;
        let notices: Vec<Notice> = scaled.into_iter().flatten().collect();
        if notices.is_empty() {
            return;
        }

        self.directory.placement.lock().scalings += notices.len();
        let change = Change::Notices(notices);
        if let Err(error) = self.store.propose_from(change, automatic_origin()).await {
            tracing::warn!(error = %Chain(&error), "could not record the events of autoscaling");
        }
    }
}

/// Returns nothing if the worker does not respond.
async fn measure(session: &LiveSession) -> Vec<v1::TaskUsage> {
    match session
        .ask(Request::MeasureUsage(v1::MeasureUsage {}), DEADLINE)
        .await
    {
        Ok(Answer::UsageMeasured(measured)) => measured.tasks,
        Ok(_) | Err(_) => Vec::new(),
    }
}

/// Keeps only the usage that each task's assigned worker reported, because another worker may still be stopping a
/// reassigned task.
fn current_tasks(
    state: &ClusterState,
    sessions: &[Arc<LiveSession>],
    answers: Vec<Vec<v1::TaskUsage>>,
) -> BTreeMap<UnitId, v1::TaskUsage> {
    let mut current = BTreeMap::new();
    for (session, tasks) in sessions.iter().zip(answers) {
        for mut task in tasks {
            if let Ok(unit) = required_unit(task.unit.take())
                && state.owner_of(&unit) == Some(&session.reporter.worker)
            {
                current.insert(unit, task);
            }
        }
    }
    current
}

fn usage(task: &v1::TaskUsage) -> Usage {
    Usage {
        cpu_cores: task.cpu_cores,
        bytes_per_second: task.bytes_per_second,
        memory_bytes: task.memory_bytes,
    }
}

/// Asks a connector instance for another number of tasks. Returns the event if the worker accepts. Otherwise the
/// autoscaler decides again after another window.
async fn scale(sessions: &[Arc<LiveSession>], order: ScaleOrder) -> Option<Notice> {
    let ScaleOrder {
        connector, scaling, ..
    } = &order;
    let session = sessions
        .iter()
        .find(|session| session.reporter.worker == order.worker)?;
    let request = Request::ScaleTasks(v1::ScaleTasks {
        connector: connector.as_str().to_owned(),
        epoch: order.epoch.get(),
        tasks: scaling.tasks,
    });

    if !matches!(session.ask(request, DEADLINE).await, Ok(Answer::ScaleAccepted(_))) {
        tracing::warn!(%connector, worker = %order.worker, "the worker did not accept a new number of tasks");
        return None;
    }

    tracing::info!(%connector, "scaling {}", scaling.reason);
    let kind = if order.adds_tasks {
        "SCALED_UP"
    } else {
        "SCALED_DOWN"
    };
    Some(Notice::for_connector(kind, connector, scaling.reason.clone()))
}
