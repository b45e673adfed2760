//! Brings one bulk to the search engine: sends it, looks at what became of each entry, and sends again what is to be
//! sent again, until every entry is decided.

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

/// Only what is looked at, so that the answer is short.
const BULK_PATH: &str = "/_bulk?filter_path=errors,items.*.status,items.*.error.type,items.*.error.reason,items.*.error.caused_by.reason";
/// With the index behind a data stream, where a document of the same id can be looked at.
const STREAM_BULK_PATH: &str = "/_bulk?filter_path=errors,items.*.status,items.*._index,items.*.error.type,items.*.error.reason,items.*.error.caused_by.reason";

/// How often an update that met others is tried again before it is given up.
const CONTENDED_TRIES: u32 = 10;
/// The longest wait before such a try.
const CONTENDED_WAIT: Duration = Duration::from_millis(200);

/// How long is tried, and what is done with what the search engine does not take.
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

/// Sends bulks.
#[derive(Debug)]
pub(crate) struct Delivery<'a> {
    client: &'a Client,
    policy: &'a Policy,
    obstacle: Obstacle,
    retries: Retries,
    timeout: Duration,
    contended: u32,
}

/// What one request led to.
#[derive(Debug, PartialEq, Eq)]
enum Step {
    /// Whatever is left of the bulk is to be sent again, and why.
    Again(Trouble, String),
    /// What is left met others, and is to be sent again.
    Contended,
    /// The bulk was too much for one request.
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

    /// Returns when every entry is written, or will never be; each is marked done as soon as it is.
    ///
    /// # Errors
    /// When the task has to fail.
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

    /// A bulk that takes longer than the read timeout would be sent for ever if it were not given longer.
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
            // Not an error of a search engine: a proxy refuses the request, whatever its documents are.
            400 if error.kind.is_empty() => Err(client::refusal("a bulk request", answer)),
            // One entry may be what is wrong with the request; the others must not suffer for it.
            400 | 413 if bulk.operations.len() > 1 => Ok(Step::Split),
            400 | 413 => self.judge(bulk, vec![Verdict::Malformed(problem())]),
            _ => Err(client::refusal("a bulk request", answer)),
        }
    }

    /// The verdicts, after a look at the documents that data streams have already.
    async fn looked_at(&self, bulk: &Bulk, mut verdicts: Vec<Verdict>) -> Result<Vec<Verdict>, Failure> {
        let mut candidates = Vec::new();
        for (number, verdict) in verdicts.iter_mut().enumerate() {
            let Verdict::Exists { index } = verdict else {
                continue;
            };
            let index = index.take();
            // Mostly it is this very document.
            *verdict = Verdict::Written;
            candidates.push(Candidate { number, index });
        }
        for number in repeats::taken_by_others(self.client, self.timeout, bulk, &candidates).await? {
            verdicts[number] = Verdict::Exists { index: None };
        }
        Ok(verdicts)
    }

    /// Decides every entry that can be decided and keeps the others.
    fn judge(&mut self, bulk: &mut Bulk, verdicts: Vec<Verdict>) -> Result<Step> {
        let mut judgement = Judgement::new(&self.policy.refusals, self.contended >= CONTENDED_TRIES);
        let mut verdicts = verdicts.into_iter();
        bulk.retain(|_, operation| {
            verdicts
                .next()
                .is_none_or(|verdict| judgement.is_open(operation, verdict))
        });
        // What is written is done, even if the task fails of the rest.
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

/// Another task writes what is of a partition that is no longer ours, and perhaps something newer; and what a later record
/// has replaced must not come back.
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
