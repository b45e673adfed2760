//! Follows one verification: finds its worker, polls it, relays its requests to the connectors' tasks, and stores its
//! end. Runs as a task of the controller until the verification has ended or this node no longer leads.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use http::StatusCode;
use tokio::sync::watch;
use tokio::time::Instant;
use towpath_raft::{ClusterStore, Reads as _};
use towpath_state::{
    ClusterState, LossChange, Verification, VerificationChange, VerificationOutcome, VerificationRequest,
    VerificationResult, VerificationStep, VerifiedTables,
};
use towpath_types::{Chain, ConnectorName, RateLimit, UnitState, WorkerId};
use towpath_wire::v1;
use towpath_wire::v1::verify_question::Wanted;
use towpath_wire::v1::worker_answer::Answer;
use towpath_wire::v1::worker_request::Request;

use super::messages::{stored_counts, stored_tables, wire_request};
use super::requirements::{able_workers, check_aliases, check_scheduled_sink, check_sole_writer};
use super::{Progress, RUNNING, propose};
use crate::error::ApiError;
use crate::health::truncated;
use crate::losses::cleared_by_verification;
use crate::sessions::{AskError, Directory, LiveSession};
use crate::tenants::{Tenant, TenantSet};

/// The time between two polls. Each of the verification's waits for a commit can take this much longer.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The time between two attempts to find a worker.
const BEGIN_INTERVAL: Duration = Duration::from_secs(1);
/// How long a verification waits for a worker that can run it and is not busy.
const BEGIN_TIMEOUT: Duration = Duration::from_secs(600);
/// How long polls may fail. A worker cancels a verification that has not been polled for a minute.
const POLL_TIMEOUT: Duration = Duration::from_secs(90);
/// How long a repair waits for the source task to run again.
const MOVE_TIMEOUT: Duration = Duration::from_secs(120);
/// The deadline for a worker's answer from memory.
const QUICK_DEADLINE: Duration = Duration::from_secs(5);
/// The deadline for an answer that involves a config provider or a task. No poll is sent meanwhile.
const SLOW_DEADLINE: Duration = Duration::from_secs(30);
/// The maximum length of a stored reason.
const MAX_REASON_BYTES: usize = 2_000;
/// Stored in place of a worker's error, whose text comes from plugins, databases or Kafka.
const ERROR_NOT_STORED: &str = "its error is not stored, because it may quote a key or value; `kcctl verify` with \
                                `--last` shows it to an operator of both connectors while the worker still has it";

pub(super) struct Follower {
    store: Arc<dyn ClusterStore>,
    directory: Arc<Directory>,
    source: ConnectorName,
    id: String,
    progress: watch::Sender<Progress>,
    /// The worker that may still be running the verification.
    busy_worker: Option<WorkerId>,
    /// When a worker last answered, or else when this follower started.
    last_answer: Instant,
    /// The sequence number of the latest repair that this follower has handled.
    last_repair: u64,
    /// The outcome of that repair, until the worker has received it.
    repair_outcome: Option<v1::RepairOutcome>,
    /// When a repair first found the source task without a worker.
    moving_since: Option<Instant>,
    /// The known loss that the result clears, until it is logged with the end.
    cleared: Vec<LossChange>,
}

/// A request to begin, with the workers to offer it to.
struct Begin {
    workers: Vec<Arc<LiveSession>>,
    request: Request,
    tenant: Option<v1::TenantRules>,
    sink_tenant: Option<v1::TenantRules>,
}

impl Follower {
    pub(super) fn new(
        store: Arc<dyn ClusterStore>,
        directory: Arc<Directory>,
        source: ConnectorName,
        id: String,
        progress: watch::Sender<Progress>,
    ) -> Self {
        Self {
            store,
            directory,
            source,
            id,
            progress,
            busy_worker: None,
            last_answer: Instant::now(),
            last_repair: 0,
            repair_outcome: None,
            moving_since: None,
            cleared: Vec::new(),
        }
    }

    pub(super) async fn run(mut self) {
        let progress = self.progress.clone();
        tokio::select! { () = progress.closed() => {}, () = self.follow() => {} }
    }

    async fn follow(&mut self) {
        while let Some(verification) = self.in_progress() {
            let (step, interval) = match verification.worker.clone() {
                Some(worker) => (self.poll(worker, &verification).await, POLL_INTERVAL),
                None => (self.begin(&verification).await, BEGIN_INTERVAL),
            };
            let Some(step) = step else {
                tokio::time::sleep(interval).await;
                continue;
            };

            let connector = self.source.clone();
            let changes = vec![VerificationChange { connector, step }];
            if let Err(error) = propose(&*self.store, changes, std::mem::take(&mut self.cleared)).await {
                let connector = &self.source;
                let error = Chain(&error);
                tracing::warn!(%connector, %error, "could not store the state of a verification; retrying");
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }

        if let Some(worker) = &self.busy_worker {
            let stop = question(
                self.source.as_str(),
                &self.id,
                Wanted::Stop(v1::StopVerification {}),
            );
            // If this request is lost, the worker stops because it is no longer polled.
            if let Err(error) = ask(&self.directory, worker, stop, QUICK_DEADLINE).await {
                tracing::debug!(connector = %self.source, %error, "could not tell a worker to stop a verification");
            }
        }
    }

    /// Returns the verification, or `None` once it has ended. The state machine also ends a verification if one of its
    /// connectors is changed.
    fn in_progress(&self) -> Option<Verification> {
        self.store.read_local(|state| {
            let running = state.verifications(self.source.as_str())?.in_progress()?;
            (running.id == self.id).then(|| running.clone())
        })
    }

    /// Offers the verification to each worker that can run it. If a worker accepts but its answer is lost, that worker
    /// is never polled, so it repairs nothing and stops on its own timeout.
    async fn begin(&mut self, verification: &Verification) -> Option<VerificationStep> {
        let tenants = self.directory.tenants.current();
        let begin = match self
            .store
            .read_local(|state| self.prepare(state, &tenants, verification))
        {
            Ok(begin) => begin,
            Err(error) if error.status() == StatusCode::SERVICE_UNAVAILABLE => {
                return self.wait_for_worker(&error.to_string());
            }
            Err(error) => return Some(self.end(VerificationOutcome::Failed, &error.to_string())),
        };

        let mut cause = String::new();
        for worker in &begin.workers {
            let tenant = begin.tenant.clone();
            let sink_tenant = begin.sink_tenant.clone();
            let asked = worker.ask_for_both(tenant, sink_tenant, begin.request.clone(), SLOW_DEADLINE);
            cause = match asked.await {
                Ok(Answer::Verified(_)) => {
                    let id = self.id.clone();
                    let worker = worker.reporter.worker.clone();
                    self.busy_worker = Some(worker.clone());
                    self.last_answer = Instant::now();
                    return Some(VerificationStep::Assign { id, worker });
                }
                // With 409, the source's previous verification is still stopping there.
                Ok(Answer::Error(error)) if matches!(error.status, 409 | 503) => error.message,
                Ok(other) => return Some(self.end(VerificationOutcome::Failed, &failure(Ok(other)))),
                Err(error) => error.to_string(),
            };
        }
        self.wait_for_worker(&cause)
    }

    fn prepare(
        &self,
        state: &ClusterState,
        tenants: &TenantSet,
        verification: &Verification,
    ) -> Result<Begin, ApiError> {
        let source = self.source.as_str();
        let stored = &*verification.request;
        if verification.by.is_none() {
            check_scheduled_sink(tenants, source, stored)?;
        }
        let workers = able_workers(state, &self.directory, source, stored)?;

        let sink = stored.sink.as_deref();
        let tenant = tenants.owner_of(source);
        let sink_tenant = sink.and_then(|sink| tenants.owner_of(sink));

        // Workers get configurations without rate limits, so the default is applied here.
        let default = || RateLimit::from_config(&state.connector(source)?.config).records;
        let quotas = tenant
            .into_iter()
            .chain(sink_tenant)
            .filter_map(|tenant| tenant.quotas.record_rate);
        let request = v1::StartVerificationRequest {
            rate_limit: quotas.chain(stored.rate_limit.or_else(default)).min(),
            ..wire_request(source, stored)
        };

        let config = |name: &str| Some(v1::Config::from(&*state.connector(name)?.config_for_workers()));
        let begin = v1::BeginVerification {
            request: Some(request),
            source_config: config(source),
            sink_config: sink.and_then(config),
        };
        Ok(Begin {
            workers,
            request: question(source, &self.id, Wanted::Begin(begin)),
            tenant: tenant.and_then(Tenant::rules),
            sink_tenant: sink_tenant.and_then(Tenant::rules),
        })
    }

    fn wait_for_worker(&self, cause: &str) -> Option<VerificationStep> {
        let phase = format!("waiting for a worker: {cause}");
        self.progress.send_modify(|progress| progress.phase = Some(phase));
        (self.last_answer.elapsed() >= BEGIN_TIMEOUT).then(|| {
            let reason = format!(
                "no worker accepted it within {} s: {cause}",
                BEGIN_TIMEOUT.as_secs()
            );
            self.end(VerificationOutcome::Failed, &reason)
        })
    }

    async fn poll(&mut self, worker: WorkerId, verification: &Verification) -> Option<VerificationStep> {
        let request = &*verification.request;
        self.busy_worker = Some(worker.clone());
        if self
            .store
            .read_local(|state| !state.workers().contains_key(&worker))
        {
            return Some(self.lost(&worker, "was lost"));
        }

        let poll = Wanted::Poll(v1::PollVerification {
            wants_details: false,
            repair: self.repair_outcome.clone(),
        });
        let poll = question(self.source.as_str(), &self.id, poll);
        let mut answer = match ask(&self.directory, &worker, poll, QUICK_DEADLINE).await {
            Ok(Answer::Verified(answer)) if answer.result.is_some() => answer,
            Ok(Answer::Error(v1::AnswerError { status: 404, .. })) => {
                return Some(self.lost(
                    &worker,
                    "no longer knows the verification, probably after a restart",
                ));
            }
            other => {
                let is_overdue = self.last_answer.elapsed() >= POLL_TIMEOUT;
                return is_overdue
                    .then(|| self.lost(&worker, &format!("stopped reporting: {}", failure(other))));
            }
        };

        let result = answer.result.take()?;
        let counts = stored_counts(result.counts.unwrap_or_default());
        let reason = result
            .reason
            .as_ref()
            .map(|reason| truncated(reason, MAX_REASON_BYTES));
        if result.state == RUNNING {
            self.progress.send_replace(Progress {
                phase: reason,
                counts,
            });
            self.relay(answer, request).await;
            self.last_answer = Instant::now();
            return None;
        }

        let outcome = match result.state.as_str() {
            "EQUAL" => VerificationOutcome::Equal,
            "DIFFERENT" => VerificationOutcome::Different,
            "INCONCLUSIVE" => VerificationOutcome::Inconclusive,
            "FAILED" => VerificationOutcome::Failed,
            // The worker cancelled on its own, because a user's cancellation is stored before the worker learns of it.
            _ => return Some(self.lost(&worker, "gave up, because it was stopping or had lost the leader")),
        };

        self.busy_worker = None;
        let reason = if outcome == VerificationOutcome::Failed {
            Some(ERROR_NOT_STORED.to_owned())
        } else {
            reason
        };
        let tables = self.store.read_local(|state| {
            self.cleared = cleared_by_verification(state, &self.source, verification, &result);
            stored_tables(&result.tables, request, state.verifications(self.source.as_str()))
        });

        let result = VerificationResult {
            outcome,
            reason,
            counts,
            tables,
        };
        let id = self.id.clone();
        Some(VerificationStep::End { id, result })
    }

    async fn relay(&mut self, answer: v1::VerifyAnswer, request: &VerificationRequest) {
        if answer.wants_source_commit {
            self.request_commit(self.source.as_str()).await;
        }
        if let Some(sink) = request.sink.as_deref().filter(|_| answer.wants_sink_commit) {
            self.request_commit(sink).await;
        }
        match answer.repair {
            // The worker offers the repair again with each answer, so it can wait for a task that is moving.
            Some(repair) if repair.sequence > self.last_repair && !self.awaits_source_task() => {
                let sequence = repair.sequence;
                self.last_repair = sequence;
                let error = self.repair(repair, request).await.err();
                self.repair_outcome = Some(v1::RepairOutcome { sequence, error });
            }
            Some(_) => {}
            None => self.repair_outcome = None,
        }
    }

    /// Whether the source task is between two workers, and has been so for less than [`MOVE_TIMEOUT`].
    fn awaits_source_task(&mut self) -> bool {
        let is_moving = self.store.read_local(|state| {
            let source = state.connector(self.source.as_str());
            source
                .and_then(|source| source.tasks.first())
                .is_some_and(|task| {
                    let holder = task.unit.holder.as_ref();
                    let is_connected =
                        holder.is_some_and(|holder| self.directory.session(&holder.worker).is_some());
                    let reported = task.unit.status.as_ref().map(|status| status.state);
                    !is_connected
                        || matches!(
                            reported,
                            None | Some(UnitState::Unassigned | UnitState::Restarting)
                        )
                })
        });
        self.moving_since = is_moving.then(|| self.moving_since.unwrap_or_else(Instant::now));
        self.moving_since
            .is_some_and(|since| since.elapsed() < MOVE_TIMEOUT)
    }

    /// Asks a connector's tasks to commit. Ignores failures, because the verification asks again, and tasks also commit
    /// at their own interval.
    async fn request_commit(&self, connector: &str) {
        let workers = self.task_workers(connector);
        let request = Request::RequestCommit(v1::RequestCommit {
            connector: connector.to_owned(),
        });
        let mut asked = Vec::new();
        for worker in &workers {
            asked.push(ask(&self.directory, worker, request.clone(), QUICK_DEADLINE));
        }
        join_all(asked).await;
    }

    async fn repair(&self, mut repair: v1::RepairRows, request: &VerificationRequest) -> Result<(), String> {
        // Allow only what the request asked for, because the caller's roles were checked only for that.
        if !request.repair || (repair.deletes && !request.delete_extra) {
            return Err("the request does not allow this repair".to_owned());
        }
        let verification = self.in_progress().ok_or("the verification has ended")?;

        if repair.deletes {
            let source = self.source.as_str();
            let progress = details(&self.directory, source, &verification).await;
            let tables = progress
                .ok_or("the worker did not name the table's topic and target; repair again")?
                .tables;
            let sink = request.sink.as_deref();
            let namesakes = self
                .store
                .read_local(|state| check_sole_writer(state, source, sink, &tables, &repair.table))?;
            check_aliases(
                &*self.store,
                &self.directory,
                sink.unwrap_or_default(),
                &namesakes,
            )
            .await?;
        }

        repair.connector = self.source.to_string();
        let worker = self.task_workers(self.source.as_str()).pop_first();
        let worker = worker.ok_or("the source task has no worker; repair again when it is running")?;

        match ask(
            &self.directory,
            &worker,
            Request::RepairRows(repair),
            SLOW_DEADLINE,
        )
        .await
        {
            Ok(Answer::TaskNotified(_)) => Ok(()),
            other => Err(failure(other)),
        }
    }

    fn task_workers(&self, connector: &str) -> BTreeSet<WorkerId> {
        self.store.read_local(|state| {
            let tasks = state
                .connector(connector)
                .into_iter()
                .flat_map(|found| &found.tasks);
            tasks
                .filter_map(|task| Some(task.unit.holder.as_ref()?.worker.clone()))
                .collect()
        })
    }

    fn lost(&self, worker: &WorkerId, cause: &str) -> VerificationStep {
        let reason = format!("worker \"{worker}\" {cause}; run the verification again");
        self.end(VerificationOutcome::Inconclusive, &reason)
    }

    fn end(&self, outcome: VerificationOutcome, reason: &str) -> VerificationStep {
        let result = VerificationResult {
            outcome,
            reason: Some(truncated(reason, MAX_REASON_BYTES)),
            counts: self.progress.borrow().counts,
            tables: VerifiedTables::default(),
        };
        let id = self.id.clone();
        VerificationStep::End { id, result }
    }
}

pub(super) async fn details(
    directory: &Directory,
    source: &str,
    verification: &Verification,
) -> Option<v1::VerificationResult> {
    let poll = Wanted::Poll(v1::PollVerification {
        wants_details: true,
        repair: None,
    });
    let poll = question(source, &verification.id, poll);
    match ask(directory, verification.worker.as_ref()?, poll, QUICK_DEADLINE).await {
        Ok(Answer::Verified(answer)) => answer.result,
        _ => None,
    }
}

fn question(source: &str, id: &str, wanted: Wanted) -> Request {
    Request::Verify(v1::VerifyQuestion {
        connector: source.to_owned(),
        id: id.to_owned(),
        wanted: Some(wanted),
    })
}

async fn ask(
    directory: &Directory,
    worker: &WorkerId,
    request: Request,
    deadline: Duration,
) -> Result<Answer, AskError> {
    let session = directory.session(worker).ok_or(AskError::Gone)?;
    session.ask(request, deadline).await
}

/// Describes a response other than the expected one.
fn failure(response: Result<Answer, AskError>) -> String {
    match response {
        Ok(Answer::Error(error)) => error.message,
        Ok(_) => "the worker sent a response of an unexpected type".to_owned(),
        Err(error) => error.to_string(),
    }
}
