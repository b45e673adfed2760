//! Delivers one bulk: sends it, checks each entry's outcome, and retries until every entry is resolved.

mod judgement;

use std::time::Duration;

use rand::Rng;
use reqwest::Method;
use towpath_connect::{ConnectorError, Result, SinkTaskContext};
use tracing::debug;

use self::judgement::Judgement;
use crate::bulk::{Bulk, Response, Sharing, Verdict};
use crate::client::{self, Answer, Body, Client, Failure, Request};
use crate::config::Settings;
use crate::obstacles::Obstacle;
use crate::reason::EngineError;
use crate::refusals::Refusals;
use crate::repeats::{self, Candidate};
use crate::retry::{Retries, Trouble};

/// `filter_path` keeps the response small by selecting only the fields that the connector reads.
const BULK_PATH: &str = "/_bulk?filter_path=errors,items.*.status,items.*.error.type,items.*.error.reason,items.*.error.caused_by.reason";
/// Also requests each item's backing index, which is needed to fetch a data stream's existing document with the same
/// ID.
const STREAM_BULK_PATH: &str = "/_bulk?filter_path=errors,items.*.status,items.*._index,items.*.error.type,items.*.error.reason,items.*.error.caused_by.reason";

/// How many times an update is retried after conflicts with concurrent writers before it is skipped.
const CONTENDED_TRIES: u32 = 10;
/// The maximum delay before retrying such a conflicting update.
const CONTENDED_WAIT: Duration = Duration::from_millis(200);

/// Retry limits, timeouts and the handling of rejected records.
#[derive(Clone, Debug)]
pub(crate) struct Policy {
    pub(crate) refusals: Refusals,
    max_retries: u32,
    retry_backoff: Duration,
    read_timeout: Duration,
    longest_read_timeout: Duration,
}

impl Policy {
    pub(crate) fn new(settings: &Settings, context: SinkTaskContext) -> Self {
        let connection = &settings.connection;
        Self {
            refusals: Refusals::new(context, settings),
            max_retries: connection.max_retries,
            retry_backoff: connection.retry_backoff,
            read_timeout: connection.read_timeout,
            longest_read_timeout: connection.longest_read_timeout,
        }
    }
}

/// The state of one bulk's delivery.
#[derive(Debug)]
pub(crate) struct Delivery<'a> {
    client: &'a Client,
    policy: &'a Policy,
    obstacle: Obstacle,
    retries: Retries,
    timeout: Duration,
    contended: u32,
}

/// The next step after a bulk request.
#[derive(Debug, PartialEq, Eq)]
enum Step {
    /// Retry the remaining entries. Holds the cause and its message.
    Again(Trouble, String),
    /// Retry the remaining entries, which conflicted with concurrent updates.
    Contended,
    /// The request was rejected as a whole, so retry it in two halves.
    Split,
    Done,
}

impl<'a> Delivery<'a> {
    pub(crate) fn new(client: &'a Client, policy: &'a Policy, obstacle: Obstacle) -> Self {
        Self {
            client,
            policy,
            obstacle,
            retries: Retries::new(policy.max_retries, policy.retry_backoff),
            timeout: policy.read_timeout,
            contended: 0,
        }
    }

    /// Returns once every entry has been written or abandoned. Each entry is marked as soon as its outcome is known.
    ///
    /// # Errors
    /// Any error that must fail the task.
    pub(crate) async fn run(mut self, bulk: Bulk) -> Result<()> {
        let mut todo = vec![bulk];
        while let Some(mut bulk) = todo.pop() {
            leave_void(&mut bulk);
            if bulk.operations.is_empty() {
                continue;
            }
            match self.send(&mut bulk).await? {
                Step::Done => self.obstacle.is_over(),
                Step::Split => {
                    let later = bulk.split_half();
                    todo.extend(later);
                    todo.push(bulk);
                }
                Step::Again(trouble, problem) => {
                    let Some(wait) = self.retries.next_wait(trouble) else {
                        return Err(self.gives_up(&bulk, problem));
                    };
                    debug!(
                        ?trouble,
                        entries = bulk.operations.len(),
                        problem,
                        "sending a bulk again"
                    );
                    self.obstacle.is(&problem);
                    tokio::time::sleep(wait).await;
                    todo.push(bulk);
                }
                Step::Contended => {
                    self.contended += 1;
                    let wait = CONTENDED_WAIT.mul_f64(rand::rng().random_range(0.0..=1.0));
                    tokio::time::sleep(wait).await;
                    todo.push(bulk);
                }
            }
        }
        Ok(())
    }

    async fn send(&mut self, bulk: &mut Bulk) -> Result<Step> {
        let is_for_stream = |sharing| matches!(sharing, Sharing::FirstOnly);
        let into_stream = bulk
            .operations
            .iter()
            .any(|operation| is_for_stream(operation.entry.sharing));
        let request = Request {
            method: &Method::POST,
            path: if into_stream { STREAM_BULK_PATH } else { BULK_PATH },
            body: Body::Lines(&bulk.body),
            timeout: self.timeout,
        };
        match self.client.send(request).await {
            Ok(answer) => self.answered(bulk, &answer).await,
            Err(failure) => self.lost(failure),
        }
    }

    /// Handles a request that got no response. Each timeout doubles the read timeout, because a slow bulk would
    /// otherwise be retried forever.
    fn lost(&mut self, failure: Failure) -> Result<Step> {
        if !failure.is_lost() {
            return Err(failure.into_error());
        }
        if failure.is_timeout() {
            self.timeout = self
                .timeout
                .saturating_mul(2)
                .min(self.policy.longest_read_timeout);
        }
        Ok(Step::Again(Trouble::Lost, failure.to_string()))
    }

    async fn answered(&mut self, bulk: &mut Bulk, answer: &Answer) -> Result<Step> {
        let status = answer.status;
        if (200..=299).contains(&status) {
            let verdicts = Response::parse(&answer.body, bulk.operations.len())?.verdicts(&bulk.operations);
            return match self.looked_at(bulk, verdicts).await {
                Ok(verdicts) => self.judge(bulk, verdicts),
                Err(failure) => self.lost(failure),
            };
        }
        let error = EngineError::of(&answer.body);
        let problem = || format!("the search engine answered with status {status}: {error}");
        match status {
            429 | 502..=504 => Ok(Step::Again(Trouble::Busy, problem())),
            _ if error.is_full_disk() => Ok(Step::Again(Trouble::Busy, problem())),
            500..=599 => Ok(Step::Again(Trouble::Broken, problem())),
            // The body is not a search engine error, so a proxy rejected the request regardless of its documents.
            400 if error.kind.is_empty() => Err(client::refusal("a bulk request", answer)),
            // A single bad entry can fail the whole request. Split the bulk so that the other entries are still
            // written.
            400 | 413 if bulk.operations.len() > 1 => Ok(Step::Split),
            400 | 413 => self.judge(bulk, vec![Verdict::Malformed(problem())]),
            _ => Err(client::refusal("a bulk request", answer)),
        }
    }

    /// Resolves `Exists` verdicts by comparing each entry with the document that the data stream already has.
    async fn looked_at(&self, bulk: &Bulk, mut verdicts: Vec<Verdict>) -> Result<Vec<Verdict>, Failure> {
        let mut candidates = Vec::new();
        for (number, verdict) in verdicts.iter_mut().enumerate() {
            let Verdict::Exists { index } = verdict else {
                continue;
            };
            let index = index.take();
            // Usually the existing document is an earlier write of the same record.
            *verdict = Verdict::Written;
            candidates.push(Candidate { number, index });
        }
        for number in repeats::taken_by_others(self.client, self.timeout, bulk, &candidates).await? {
            verdicts[number] = Verdict::Exists { index: None };
        }
        Ok(verdicts)
    }

    /// Resolves the entries that have a final outcome and keeps the rest in the bulk for a retry.
    fn judge(&mut self, bulk: &mut Bulk, verdicts: Vec<Verdict>) -> Result<Step> {
        let mut judgement = Judgement::new(&self.policy.refusals, self.contended >= CONTENDED_TRIES);
        let mut verdicts = verdicts.into_iter();
        bulk.retain(|_, operation| {
            verdicts
                .next()
                .is_none_or(|verdict| judgement.is_open(operation, verdict))
        });
        // Written entries are already marked as done, even if another entry now fails the task.
        if let Some(failure) = judgement.failure {
            return Err(failure);
        }
        if judgement.written > 0 {
            self.retries.progressed();
        }
        Ok(match judgement.hindrance {
            Some((trouble, problem)) => Step::Again(trouble, problem),
            None if bulk.operations.is_empty() => Step::Done,
            None => Step::Contended,
        })
    }

    fn gives_up(&self, bulk: &Bulk, problem: String) -> ConnectorError {
        ConnectorError::external(format!(
            "the search engine did not take {} documents in {} tries; see what it says, or raise `max.retries` or `retry.backoff.ms`",
            bulk.operations.len(),
            u64::from(self.policy.max_retries) + 1
        ))
        .with_source(ConnectorError::external(problem))
    }
}

/// Drops obsolete entries. A revoked partition now belongs to another task, which may have written newer data. An entry
/// that a later record superseded must not restore the old document.
fn leave_void(bulk: &mut Bulk) {
    bulk.retain(|_, operation| {
        let is_void = operation.is_void();
        if is_void {
            operation.given_up();
        }
        !is_void
    });
}

#[cfg(test)]
mod tests;
