//! Follows one run by asking the workers about it. Runs as a task of the run controller until the run has an outcome or
//! nobody watches its progress. Its memory may be lost at any time: a new leader starts over with later end offsets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::sync::watch;
use towpath_raft::{ClusterStore, Reads as _};
use towpath_state::{Connector, RunOutcome, Unit, cause_in};
use towpath_types::{ConnectorKind, ConnectorName, Epoch, Revision, WorkerId};
use towpath_wire::v1;
use towpath_wire::v1::worker_answer::Answer;
use towpath_wire::v1::worker_request::Request;

use super::decide::{Progress, settings_of};
use crate::sessions::{Directory, LiveSession};
use crate::tenants::Tenant;

/// The time between two checks. Checking a sink opens Kafka clients.
const INTERVAL: Duration = Duration::from_secs(1);
/// The deadline for a worker's answer from memory.
const CHECK_DEADLINE: Duration = Duration::from_secs(5);
/// The deadline for an answer that takes several Kafka requests.
const BACKLOG_DEADLINE: Duration = Duration::from_secs(45);

/// Why a run has not succeeded.
enum Unfinished {
    Waiting(String),
    Failed(String),
}

struct Follower {
    directory: Arc<Directory>,
    name: ConnectorName,
    /// The latest report of each unit in each of its epochs, so that the counts of a task that has moved are kept.
    reports: BTreeMap<(Option<u32>, Epoch), v1::UnitRunProgress>,
    /// The partitions that a sink has yet to commit, and the configuration that they belong to.
    backlog: Option<(Revision, v1::SinkBacklog)>,
}

pub(super) async fn follow(
    store: Arc<dyn ClusterStore>,
    directory: Arc<Directory>,
    name: ConnectorName,
    progress: watch::Sender<Progress>,
) {
    let mut follower = Follower {
        directory: Arc::clone(&directory),
        name,
        reports: BTreeMap::new(),
        backlog: None,
    };
    let checks = async {
        while let Some(connector) = store.read_local(|state| state.connector(follower.name.as_str()).cloned())
        {
            let Some(run) = connector.run_in_progress().filter(|run| run.result.is_none()) else {
                return;
            };
            let (outcome, reason) = match follower
                .check(&connector, run.number, &directory.sessions())
                .await
            {
                Ok(()) => (Some(RunOutcome::Succeeded), None),
                Err(Unfinished::Failed(reason)) => (Some(RunOutcome::Failed), Some(reason)),
                Err(Unfinished::Waiting(reason)) => (None, Some(reason)),
            };
            progress.send_replace(Progress {
                outcome,
                reason,
                records_read: follower.reports.values().map(|unit| unit.records_read).sum(),
                records_written: follower.reports.values().map(|unit| unit.records_written).sum(),
            });
            if outcome.is_some() {
                return;
            }
            tokio::time::sleep(INTERVAL).await;
        }
    };
    tokio::select! { () = progress.closed() => {}, () = checks => {} }
}

impl Follower {
    async fn check(
        &mut self,
        connector: &Connector,
        run: u64,
        sessions: &[Arc<LiveSession>],
    ) -> Result<(), Unfinished> {
        // The backlog is read first, so that the counts include every record that it shows as committed.
        let backlog = match connector.kind {
            ConnectorKind::Sink => self.check_backlog(connector, sessions).await,
            _ => Ok(()),
        };
        self.ask_workers(connector, run, sessions).await?;
        let mut waiting = None;
        for (task, unit) in units(connector) {
            let subject = task.map_or_else(|| "the connector".to_owned(), |task| format!("task {task}"));
            let report = self.reports.get(&(task, unit.epoch));
            if let Some(failure) = report.and_then(|report| report.failure.as_deref()) {
                return Err(Unfinished::Failed(format!(
                    "{subject} failed: {}",
                    first_cause(failure)
                )));
            }
            let activity = match report {
                Some(report) => report.waiting_for.as_deref().map(first_cause),
                None if unit.holder.is_some() => Some("starting".to_owned()),
                None => Some("waiting for a worker".to_owned()),
            };
            waiting = waiting.or(activity.map(|activity| format!("{subject}: {activity}")));
        }
        if !connector.has_current_tasks() {
            waiting.get_or_insert_with(|| "the connector has generated no tasks yet".to_owned());
        }
        waiting.map_or(backlog, |reason| Err(Unfinished::Waiting(reason)))
    }

    async fn ask_workers(
        &mut self,
        connector: &Connector,
        run: u64,
        sessions: &[Arc<LiveSession>],
    ) -> Result<(), Unfinished> {
        let settings = settings_of(&connector.config).unwrap_or_default();
        let request = Request::CheckRun(v1::CheckRun {
            connector: self.name.to_string(),
            run,
            idle_ms: match connector.kind {
                ConnectorKind::Sink => 0,
                _ => settings.idle.as_millis().try_into().unwrap_or(u64::MAX),
            },
            is_blocked_idle: settings.is_blocked_idle,
        });
        let holders: BTreeSet<&WorkerId> = units(connector).filter_map(|(_, unit)| holder(unit)).collect();
        let mut asked = sessions.to_vec();
        asked.retain(|session| holders.contains(&session.reporter.worker));
        let mut answers = Vec::new();
        for session in &asked {
            answers.push(session.ask(request.clone(), CHECK_DEADLINE));
        }
        for (session, answer) in asked.iter().zip(join_all(answers).await) {
            match answer {
                Ok(Answer::RunChecked(checked)) => {
                    let reports = checked.units.into_iter();
                    self.reports
                        .extend(reports.map(|unit| ((unit.task, Epoch(unit.epoch)), unit)));
                }
                // This is how a worker answers an unknown request. A busy worker answers with 503.
                Ok(Answer::Error(error)) if error.status == 500 => {
                    let worker = &session.reporter.worker;
                    let reason = format!("worker \"{worker}\" does not support runs: upgrade it");
                    return Err(Unfinished::Failed(reason));
                }
                // The next check asks again, or finds the units on another worker.
                Ok(_) | Err(_) => {}
            }
        }
        Ok(())
    }

    /// Asks the worker of the connector instance, which matches the selector and can resolve the secrets.
    async fn check_backlog(
        &mut self,
        connector: &Connector,
        sessions: &[Arc<LiveSession>],
    ) -> Result<(), Unfinished> {
        self.backlog
            .take_if(|(revision, _)| *revision != connector.config_revision);
        let previous = self.backlog.as_ref().map(|(_, backlog)| backlog.clone());
        if previous
            .as_ref()
            .is_some_and(|backlog| backlog.partitions.is_empty())
        {
            return Ok(());
        }
        let unknown = |cause: &str| Unfinished::Waiting(format!("the offsets cannot be read: {cause}"));
        let session = sessions
            .iter()
            .find(|session| Some(&session.reporter.worker) == holder(&connector.unit))
            .ok_or_else(|| unknown("the connector has no worker"))?;
        let request = Request::CheckBacklog(v1::CheckBacklog {
            connector: self.name.to_string(),
            config: Some((&*connector.config).into()),
            previous,
        });
        // The tenant's allowlist decides which topics a `topics.regex` includes.
        let tenants = self.directory.tenants.current();
        let rules = tenants.owner_of(self.name.as_str()).and_then(Tenant::rules);
        let backlog = match session.ask_for(rules, request, BACKLOG_DEADLINE).await {
            Ok(Answer::Backlog(backlog)) => backlog,
            Ok(Answer::Error(error)) => return Err(unknown(&first_cause(&error.message))),
            Ok(_) => return Err(unknown("the worker sent an unexpected answer")),
            Err(error) => return Err(unknown(&error.to_string())),
        };
        let waiting = backlog.partitions.first().map(|first| {
            let offsets: i64 = backlog
                .partitions
                .iter()
                .map(|entry| entry.end - entry.next)
                .sum();
            format!(
                "{offsets} offsets are not committed yet, such as {} to {} of topic \"{}\", partition {}",
                first.next,
                first.end - 1,
                first.topic,
                first.partition
            )
        });
        self.backlog = Some((connector.config_revision, backlog));
        waiting.map_or(Ok(()), |reason| Err(Unfinished::Waiting(reason)))
    }
}

/// Returns the connector instance and the tasks, with their task numbers.
fn units(connector: &Connector) -> impl Iterator<Item = (Option<u32>, &Unit)> {
    let tasks = (0..).zip(&connector.tasks);
    std::iter::once((None, &connector.unit)).chain(tasks.map(|(number, task)| (Some(number), &task.unit)))
}

fn holder(unit: &Unit) -> Option<&WorkerId> {
    unit.holder.as_ref().map(|holder| &holder.worker)
}

fn first_cause(trace: &str) -> String {
    cause_in(trace).as_deref().unwrap_or_default().to_owned()
}
