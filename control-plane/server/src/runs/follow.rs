//! Follows one run by asking the workers about it. The follower is a task of the run controller, and ends when the run
//! has stopped or nobody watches its progress. Its state is only in memory and may be lost at any time: a new leader
//! starts over with later end offsets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::sync::watch;
use tokio::time::Instant;
use towpath_raft::{ClusterStore, Reads as _};
use towpath_schedule::IDLE;
use towpath_state::{Connector, RunOutcome, Unit, cause_in};
use towpath_types::{ConnectorKind, ConnectorName, Epoch, Revision, TargetState, WorkerId};
use towpath_wire::v1;
use towpath_wire::v1::worker_answer::Answer;
use towpath_wire::v1::worker_request::Request;

use super::decide::{Progress, has_settled, settings_of};
use super::saved_offsets::{save, saved_offsets};
use crate::copies::{source_name, source_of};
use crate::losses::{hold_of, run_failure};
use crate::sessions::{Directory, LiveSession};
use crate::tenants::Tenant;

/// The time between two checks.
const INTERVAL: Duration = Duration::from_secs(1);
/// The time after which a sink's backlog is read again although its tasks have not committed. Each read opens Kafka
/// clients.
const BACKLOG_INTERVAL: Duration = Duration::from_secs(15);
/// How often to check whether the tasks of a stopped sink have ended.
const SETTLE_INTERVAL: Duration = Duration::from_millis(100);
/// The deadline for a worker's answer from memory.
const CHECK_DEADLINE: Duration = Duration::from_secs(5);
/// The deadline for an answer that takes several Kafka requests.
const BACKLOG_DEADLINE: Duration = Duration::from_secs(45);
/// How long the sink of an ordered copy waits for a source that it needs, whose run may be about to start.
const SOURCE_TIMEOUT: Duration = Duration::from_secs(15);

const NO_WORKER: &str = "the connector has no worker";

/// Why a run has not succeeded.
enum Unfinished {
    Waiting(String),
    Failed(String),
}

struct Follower {
    store: Arc<dyn ClusterStore>,
    directory: Arc<Directory>,
    name: ConnectorName,
    /// The latest report of each unit in each of its epochs, so that the counts of a task that has moved are kept.
    reports: BTreeMap<(Option<u32>, Epoch), v1::UnitRunProgress>,
    /// The partitions that a sink has yet to commit, and the configuration that they belong to.
    backlog: Option<(Revision, v1::SinkBacklog)>,
    last_read: Option<BacklogRead>,
    /// The run of an ordered copy's source that this run waits for. A sink's run waits for only one source run, so that
    /// it is certain to end.
    source_run: Option<u64>,
}

/// An attempt to read a sink's backlog.
struct BacklogRead {
    at: Instant,
    /// The configuration and the number of the tasks' commits before the attempt.
    revision: Revision,
    commits: u64,
    error: Option<String>,
}

impl BacklogRead {
    fn is_outdated(&self, commits: u64, may_be_finished: bool) -> bool {
        let has_committed = commits != self.commits;
        has_committed || (may_be_finished && self.error.is_none()) || self.at.elapsed() >= BACKLOG_INTERVAL
    }
}

pub(super) async fn follow(
    store: Arc<dyn ClusterStore>,
    directory: Arc<Directory>,
    name: ConnectorName,
    progress: watch::Sender<Progress>,
) {
    let mut follower = Follower {
        store: Arc::clone(&store),
        directory: Arc::clone(&directory),
        name: name.clone(),
        reports: BTreeMap::new(),
        backlog: None,
        last_read: None,
        source_run: None,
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
                // Read again, because a task may have stored or repaired a loss during the check.
                Ok(()) => match store.read_local(|state| run_failure(&name, state.connector(name.as_str())?))
                {
                    None => (Some(RunOutcome::Succeeded), None),
                    failure => (Some(RunOutcome::Failed), failure),
                },
                Err(Unfinished::Failed(reason)) => (Some(RunOutcome::Failed), Some(reason)),
                // A sink cannot catch up with a topic that it holds.
                Err(Unfinished::Waiting(_))
                    if store.read_local(|state| {
                        hold_of(state, name.as_str()).is_some_and(|hold| !hold.is_suspended)
                    }) =>
                {
                    (Some(RunOutcome::Failed), run_failure(&name, &connector))
                }
                Err(Unfinished::Waiting(reason)) => (None, Some(reason)),
            };

            progress.send_replace(Progress {
                outcome,
                reason,
                records_read: follower.total(|unit| unit.records_read),
                records_written: follower.total(|unit| unit.records_written),
                records_skipped: follower.total(|unit| unit.records_skipped),
                is_saved: false,
            });
            if outcome.is_some() {
                return;
            }
            tokio::time::sleep(INTERVAL).await;
        }
    };

    let follow_and_save = async {
        // Abandon the checks once the run has stopped, because a check can be waiting for Kafka when the run is
        // cancelled or times out.
        tokio::select! { () = checks => {}, _ = stopped_sink(&*store, &name) => {} }
        if let Some(sink) = stopped_sink(&*store, &name).await {
            save(&*store, &directory, &name, &sink).await;
            progress.send_modify(|progress| progress.is_saved = true);
        }
    };

    tokio::select! { () = progress.closed() => {}, () = follow_and_save => {} }
}

/// Waits until the run has stopped and the tasks have made their last commits. Returns the connector if it is a sink.
async fn stopped_sink(store: &dyn ClusterStore, name: &ConnectorName) -> Option<Connector> {
    loop {
        let stopped = store.read_local(|state| {
            let connector = state.connector(name.as_str())?;
            let has_result = connector.run_in_progress()?.result.is_some();
            (has_result && has_settled(state, name, connector)).then(|| connector.clone())
        });
        if let Some(connector) = stopped {
            return (connector.kind == ConnectorKind::Sink).then_some(connector);
        }
        tokio::time::sleep(SETTLE_INTERVAL).await;
    }
}

/// Sends a request to the worker that runs the connector instance, because that worker matches the selector and can
/// resolve the secrets. On failure, returns the text of the cause.
pub(crate) async fn ask_instance_worker(
    directory: &Directory,
    name: &ConnectorName,
    connector: &Connector,
    request: Request,
    deadline: Duration,
) -> Result<Answer, String> {
    let session = instance_session(&directory.sessions(), connector).ok_or(NO_WORKER)?;
    // The tenant's allowlist decides which topics a `topics.regex` includes.
    let tenants = directory.tenants.current();
    let rules = tenants.owner_of(name.as_str()).and_then(Tenant::rules);
    match session.ask_for(rules, request, deadline).await {
        Ok(Answer::Error(error)) => Err(first_cause(&error.message)),
        answer => answer.map_err(|error| error.to_string()),
    }
}

fn instance_session(sessions: &[Arc<LiveSession>], connector: &Connector) -> Option<Arc<LiveSession>> {
    let is_holder = |session: &&Arc<LiveSession>| Some(&session.reporter.worker) == holder(&connector.unit);
    sessions.iter().find(is_holder).cloned()
}

impl Follower {
    async fn check(
        &mut self,
        connector: &Connector,
        run: u64,
        sessions: &[Arc<LiveSession>],
    ) -> Result<(), Unfinished> {
        let read_before = self.total(|unit| unit.records_read);
        self.ask_workers(connector, run, sessions).await;

        let mut backlog = Ok(());
        if connector.kind == ConnectorKind::Sink {
            let mut awaited = self.note_source(connector);
            if awaited.is_none() {
                backlog = self.check_backlog(connector, sessions, read_before).await;
                awaited = self.note_source(connector);
            }
            if let Some(reason) = awaited {
                // Discard the backlog, because its end offsets are valid only once the source has written its records.
                self.backlog = None;
                self.last_read = None;
                backlog = Err(Unfinished::Waiting(reason));
            }
            if backlog.is_ok() {
                // Ask again, so that the counts include every record that the backlog shows as committed.
                self.ask_workers(connector, run, sessions).await;
            }
        }

        // Fail for a missing topic whatever the tasks are doing, because a missing topic can keep a task waiting.
        let missing_topic = self
            .backlog
            .as_ref()
            .and_then(|(_, backlog)| backlog.missing_input.clone());
        if let Some(missing) = missing_topic.filter(|_| backlog.is_ok()) {
            return Err(Unfinished::Failed(missing));
        }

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
        if self.awaits_first_record(connector) {
            let others = waiting.map(|reason| format!(" ({reason})")).unwrap_or_default();
            waiting = Some(format!(
                "the source has no offset yet, and may be preparing its first record; if it has no data, set `{IDLE}`{others}"
            ));
        }
        waiting.map_or(backlog, |reason| Err(Unfinished::Waiting(reason)))?;
        self.check_loads(connector)?;
        self.failure(connector)
            .map_or(Ok(()), |reason| Err(Unfinished::Failed(reason)))
    }

    /// Whether a Java source's empty polls say nothing yet. Some work in the background for minutes before their first
    /// record, as Debezium does before a snapshot.
    fn awaits_first_record(&self, connector: &Connector) -> bool {
        connector.kind == ConnectorKind::Source
            && connector.runs_in_java()
            && !connector.config.contains_key(IDLE)
            && self.total(|unit| unit.records_read) == 0
            && self
                .store
                .read_local(|state| state.offsets(self.name.as_str()).next().is_none())
    }

    /// Returns what the sink of an ordered copy awaits from its source. With one schedule for both connectors, the sink
    /// would otherwise always be one run behind.
    fn note_source(&mut self, sink: &Connector) -> Option<String> {
        let name = source_name(sink)?;
        let tenants = self.directory.tenants.current();
        let (run, target) = self.store.read_local(|state| {
            let (_, source) = source_of(state, &tenants, (&self.name, sink))?;
            Some((source.run_in_progress().map(|run| run.number), source.target))
        })?;

        if let Some(run) = run.filter(|run| *self.source_run.get_or_insert(*run) == *run) {
            return Some(format!("run {run} of source \"{name}\" has not ended yet"));
        }
        let lacks_topic = self.backlog.as_ref()?.1.missing_input.is_some();
        (lacks_topic && target == TargetState::Running)
            .then(|| format!("source \"{name}\" has not created its topic yet"))
    }

    /// Checks an ordered copy's loads. The sink requests them during the run, so they are not part of its backlog.
    fn check_loads(&self, sink: &Connector) -> Result<(), Unfinished> {
        let Some(source) = source_name(sink) else {
            return Ok(());
        };

        let tenants = self.directory.tenants.current();
        let (report, is_source_running) = self.store.read_local(|state| {
            let source = source_of(state, &tenants, (&self.name, sink));
            let is_running = source.is_some_and(|(_, source)| {
                source.target == TargetState::Running || source.backfill.is_some()
            });
            (self.directory.copies.get(state, self.name.as_str()), is_running)
        });
        let report = report.ok_or_else(|| Unfinished::Waiting("task 0: starting".to_owned()))?;

        let lacking = match report.loading().next() {
            Some(table) => format!("table \"{}\" is not loaded yet", table.name),
            None if !report.has_all_tables() => "the sink does not know the source's tables yet".to_owned(),
            // Wait for any activity to end, because stopping the sink would cancel the index build or merge of a parked
            // table.
            None => match &report.progress.activity {
                Some(activity) => format!("task 0: {activity}"),
                None => return Ok(()),
            },
        };

        if !is_source_running
            && report.needs_source()
            && report.progress.activity.is_none()
            && report.advanced_at.elapsed() >= SOURCE_TIMEOUT
        {
            return Err(Unfinished::Failed(format!(
                "{lacking}, and source \"{source}\" is not running: run both at the same time"
            )));
        }
        Err(Unfinished::Waiting(lacking))
    }

    /// Returns why a run has failed although it has caught up.
    fn failure(&self, connector: &Connector) -> Option<String> {
        let mut current = units(connector).filter_map(|(task, unit)| self.reports.get(&(task, unit.epoch)));
        if let Some(missing) = current.find_map(|unit| unit.missing_input.clone()) {
            return Some(missing);
        }
        let skipped = self.total(|unit| unit.records_skipped);
        if skipped == 0 || self.total(|unit| unit.records_written) > 0 {
            return None;
        }
        let cause = self.reports.values().find_map(|unit| unit.skip_cause.as_deref());
        Some(format!(
            "no record was written, and {skipped} were skipped because of errors; the next run may not read them \
             again unless the offsets are reset. One error: {}",
            cause.and_then(|cause| cause.lines().next()).unwrap_or_default()
        ))
    }

    fn total(&self, count: impl Fn(&v1::UnitRunProgress) -> u64) -> u64 {
        self.reports.values().map(count).sum()
    }

    async fn ask_workers(&mut self, connector: &Connector, run: u64, sessions: &[Arc<LiveSession>]) {
        let settings = settings_of(&connector.config).unwrap_or_default();
        let request = Request::CheckRun(v1::CheckRun {
            connector: self.name.to_string(),
            run,
            idle_ms: match connector.kind {
                ConnectorKind::Sink => 0,
                _ if self.awaits_first_record(connector) => u64::MAX,
                _ => settings.idle.as_millis().try_into().unwrap_or(u64::MAX),
            },
            is_blocked_idle: settings.is_blocked_idle,
            ..v1::CheckRun::default()
        });

        let holders: BTreeSet<&WorkerId> = units(connector).filter_map(|(_, unit)| holder(unit)).collect();
        let mut asked = sessions.to_vec();
        asked.retain(|session| holders.contains(&session.reporter.worker));
        let mut answers = Vec::new();
        for session in &asked {
            answers.push(session.ask(request.clone(), CHECK_DEADLINE));
        }

        // After a failure, the next check asks again, or finds the units on another worker.
        for answer in join_all(answers).await {
            if let Ok(Answer::RunChecked(checked)) = answer {
                let reports = checked.units.into_iter();
                self.reports
                    .extend(reports.map(|unit| ((unit.task, Epoch(unit.epoch)), unit)));
            }
        }
    }

    /// Checks whether the sink has committed its backlog. `read_before` is the number of records that the tasks had
    /// read at the previous check.
    async fn check_backlog(
        &mut self,
        connector: &Connector,
        sessions: &[Arc<LiveSession>],
        read_before: u64,
    ) -> Result<(), Unfinished> {
        let revision = connector.config_revision;
        self.backlog.take_if(|(known, _)| *known != revision);
        self.last_read.take_if(|read| read.revision != revision);

        let unknown = |cause: &str| Unfinished::Waiting(format!("the offsets cannot be read: {cause}"));
        if self.is_backlog_due(read_before) {
            instance_session(sessions, connector).ok_or_else(|| unknown(NO_WORKER))?;
            let commits = self.commits();
            let error = self.read_backlog(connector).await.err();
            self.last_read = Some(BacklogRead {
                at: Instant::now(),
                revision,
                commits,
                error,
            });
        }
        if let Some(error) = self.last_read.as_ref().and_then(|read| read.error.as_deref()) {
            return Err(unknown(error));
        }

        let partitions = self
            .backlog
            .as_ref()
            .map_or(&[][..], |(_, backlog)| &backlog.partitions);
        let Some(first) = partitions.first() else {
            return Ok(());
        };
        let offsets: i64 = partitions.iter().map(|entry| entry.end - entry.next).sum();
        Err(Unfinished::Waiting(format!(
            "{offsets} offsets are not committed yet, such as {} to {} of topic \"{}\", partition {}",
            first.next,
            first.end - 1,
            first.topic,
            first.partition
        )))
    }

    /// Whether reading the backlog could show something new.
    fn is_backlog_due(&self, read_before: u64) -> bool {
        let partitions = self.backlog.as_ref().map(|(_, backlog)| &backlog.partitions);
        if partitions.is_some_and(Vec::is_empty) {
            return false;
        }
        // The sink may be finished without a further commit, if only transaction markers remain. The next read of the
        // backlog detects that.
        let may_be_finished = self.total(|unit| unit.records_read) == read_before
            && partitions.into_iter().flatten().all(|entry| !entry.has_record);
        let is_outdated = |last: &BacklogRead| last.is_outdated(self.commits(), may_be_finished);
        self.last_read.as_ref().is_none_or(is_outdated)
    }

    fn commits(&self) -> u64 {
        self.total(v1::UnitRunProgress::commits)
    }

    async fn read_backlog(&mut self, connector: &Connector) -> Result<(), String> {
        let request = Request::CheckBacklog(v1::CheckBacklog {
            connector: self.name.to_string(),
            config: Some((&*connector.config).into()),
            previous: self.backlog.as_ref().map(|(_, backlog)| backlog.clone()),
            saved_offsets: saved_offsets(connector),
            with_all_partitions: false,
        });
        let answer = ask_instance_worker(&self.directory, &self.name, connector, request, BACKLOG_DEADLINE);
        let Answer::Backlog(backlog) = answer.await? else {
            return Err("the worker sent an unexpected answer".to_owned());
        };
        self.backlog = Some((connector.config_revision, backlog));
        Ok(())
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

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn backlog_is_read_again_only_if_it_may_have_changed() {
        let mut read = BacklogRead {
            at: Instant::now(),
            revision: Revision(1),
            commits: 3,
            error: None,
        };
        tokio::time::advance(BACKLOG_INTERVAL - INTERVAL).await;
        assert!(!read.is_outdated(3, false));
        assert!(read.is_outdated(4, false));
        assert!(read.is_outdated(3, true));
        read.error = Some("not authorized".to_owned());
        assert!(!read.is_outdated(3, true));
        tokio::time::advance(INTERVAL).await;
        assert!(read.is_outdated(3, false));
    }
}
