//! Delivers one bulk: sends it, checks each entry's outcome, and retries until every entry is resolved.

mod judgement;

use std::time::Duration;

use rand::RngExt;
use reqwest::Method;
use towpath_connect::{ConnectorError, Result, SinkTaskContext};
use towpath_http_client::RequestTrace;
use towpath_search_client::client::{self, Body, Client, HttpResponse, Request, TransportError};
use towpath_search_client::reason::EngineError;
use towpath_search_client::retry::{Retries, RetryCause};
use tracing::debug;

use self::judgement::Judgement;
use crate::bulk::{Bulk, Response, Sharing, Verdict};
use crate::config::Settings;
use crate::rejections::RejectionHandler;
use crate::repeats::{self, Candidate};
use crate::stalls::StallHandle;

/// The bulk API path. `filter_path` limits the response to the fields that the connector reads.
const BULK_PATH: &str = "/_bulk?filter_path=errors,items.*.status,items.*.error.type,items.*.error.reason,items.*.error.caused_by.reason";
/// The bulk API path for data streams. It adds each item's backing index (`_index`), which is needed to fetch an
/// existing document with the same ID.
const STREAM_BULK_PATH: &str = "/_bulk?filter_path=errors,items.*.status,items.*._index,items.*.error.type,items.*.error.reason,items.*.error.caused_by.reason";

/// How many times an update is retried after conflicts with concurrent writers before it is skipped.
const CONTENDED_TRIES: u32 = 10;
/// The maximum delay before retrying an update that conflicted with a concurrent writer.
const CONTENDED_WAIT: Duration = Duration::from_millis(200);

/// Retry limits, timeouts and the handling of rejected records.
#[derive(Clone, Debug)]
pub(crate) struct Policy {
    pub(crate) rejections: RejectionHandler,
    context: SinkTaskContext,
    max_retries: u32,
    retry_backoff: Duration,
    read_timeout: Duration,
    max_read_timeout: Duration,
}

impl Policy {
    pub(crate) fn new(settings: &Settings, context: SinkTaskContext) -> Self {
        let connection = &settings.connection;
        Self {
            rejections: RejectionHandler::new(context.clone(), settings),
            context,
            max_retries: connection.max_retries,
            retry_backoff: connection.retry_backoff,
            read_timeout: connection.read_timeout,
            max_read_timeout: connection.max_read_timeout,
        }
    }
}

/// The state of one bulk's delivery.
#[derive(Debug)]
pub(crate) struct Delivery<'a> {
    client: &'a Client,
    policy: &'a Policy,
    stall: StallHandle,
    retries: Retries,
    timeout: Duration,
    contended: u32,
    /// The number of bulk requests so far.
    requests: u32,
}

/// The next step after a bulk request.
#[derive(Debug, PartialEq, Eq)]
enum Step {
    /// Retry the remaining entries. Holds the cause and its message.
    Again(RetryCause, String),
    /// Retry the remaining entries, which conflicted with concurrent updates.
    Contended,
    /// The request was rejected as a whole, so retry it in two halves.
    Split,
    Done,
}

impl<'a> Delivery<'a> {
    pub(crate) fn new(client: &'a Client, policy: &'a Policy, stall: StallHandle) -> Self {
        Self {
            client,
            policy,
            stall,
            retries: Retries::new(policy.max_retries, policy.retry_backoff),
            timeout: policy.read_timeout,
            contended: 0,
            requests: 0,
        }
    }

    /// Sends the bulk until every entry is written or abandoned, marking each entry as soon as its outcome is known.
    ///
    /// # Errors
    /// Any error that must fail the task.
    pub(crate) async fn run(mut self, bulk: Bulk) -> Result<()> {
        let mut todo = vec![bulk];
        while let Some(mut bulk) = todo.pop() {
            drop_obsolete(&mut bulk);
            if bulk.operations.is_empty() {
                continue;
            }

            match self.send(&mut bulk).await? {
                Step::Done => self.stall.clear(),
                Step::Split => {
                    let later = bulk.split_half();
                    todo.extend(later);
                    todo.push(bulk);
                }
                Step::Again(retry_cause, problem) => {
                    let Some(wait) = self.retries.next_wait(retry_cause) else {
                        return Err(self.retries_exhausted(&bulk, problem));
                    };
                    debug!(
                        trouble = ?retry_cause,
                        entries = bulk.operations.len(),
                        problem,
                        "sending a bulk again"
                    );
                    self.stall.set(&problem);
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
        let places = bulk.operations.iter().map(|operation| operation.record.place());
        let trace = self.policy.context.trace(places);
        let resend_count = self.requests;
        self.requests = resend_count.saturating_add(1);

        let request = Request {
            method: &Method::POST,
            path: if into_stream { STREAM_BULK_PATH } else { BULK_PATH },
            body: Body::Lines(&bulk.body),
            timeout: self.timeout,
            trace: trace.as_deref().map(|records| RequestTrace {
                records,
                resend_count,
            }),
        };

        match self.client.send(request).await {
            Ok(answer) => self.on_response(bulk, &answer).await,
            Err(failure) => self.on_transport_error(failure),
        }
    }

    /// Handles a request that got no response. Each timeout doubles the read timeout, because a slow bulk would
    /// otherwise be retried forever.
    fn on_transport_error(&mut self, failure: TransportError) -> Result<Step> {
        if !failure.is_transient() {
            return Err(failure.into_error());
        }
        if failure.is_timeout() {
            self.timeout = self.timeout.saturating_mul(2).min(self.policy.max_read_timeout);
        }
        Ok(Step::Again(RetryCause::Unreachable, failure.to_string()))
    }

    async fn on_response(&mut self, bulk: &mut Bulk, answer: &HttpResponse) -> Result<Step> {
        let status = answer.status;
        if (200..=299).contains(&status) {
            let verdicts = Response::parse(&answer.body, bulk.operations.len())?.verdicts(&bulk.operations);
            return match self.resolve_existing(bulk, verdicts).await {
                Ok(verdicts) => self.judge(bulk, verdicts),
                Err(failure) => self.on_transport_error(failure),
            };
        }

        let error = EngineError::from_body(&answer.body);
        let problem = || format!("the search engine responded with status {status}: {error}");
        match status {
            429 | 502..=504 => Ok(Step::Again(RetryCause::Busy, problem())),
            _ if error.is_full_disk() => Ok(Step::Again(RetryCause::Busy, problem())),
            500..=599 => Ok(Step::Again(RetryCause::ServerError, problem())),
            // Fail the task. The body is not a search engine error, so a proxy rejected the request regardless of its
            // documents.
            400 if error.kind.is_empty() => Err(client::rejection_error("a bulk request", answer)),
            // A single bad entry can fail the whole request. Split the bulk so that the other entries are still
            // written.
            400 | 413 if bulk.operations.len() > 1 => Ok(Step::Split),
            400 | 413 => self.judge(bulk, vec![Verdict::Malformed(problem())]),
            _ => Err(client::rejection_error("a bulk request", answer)),
        }
    }

    /// Resolves `Exists` verdicts by comparing each entry with the document that the data stream already has.
    async fn resolve_existing(
        &self,
        bulk: &Bulk,
        mut verdicts: Vec<Verdict>,
    ) -> Result<Vec<Verdict>, TransportError> {
        let mut candidates = Vec::new();
        for (number, verdict) in verdicts.iter_mut().enumerate() {
            let Verdict::Exists { index } = verdict else {
                continue;
            };
            let index = index.take();
            // Assume that the entry is written, because the existing document is usually an earlier write of the same
            // record.
            *verdict = Verdict::Written;
            candidates.push(Candidate { number, index });
        }
        for number in repeats::owned_by_other_records(self.client, self.timeout, bulk, &candidates).await? {
            verdicts[number] = Verdict::Exists { index: None };
        }
        Ok(verdicts)
    }

    /// Resolves the entries that have a final outcome and keeps the rest in the bulk for a retry.
    fn judge(&mut self, bulk: &mut Bulk, verdicts: Vec<Verdict>) -> Result<Step> {
        let outcomes = bulk.operations.iter().zip(&verdicts);
        let written = outcomes.filter(|(_, verdict)| matches!(verdict, Verdict::Written));
        self.policy
            .context
            .mark_written(written.map(|(operation, _)| operation.record.place()));

        let mut judgement = Judgement::new(&self.policy.rejections, self.contended >= CONTENDED_TRIES);
        let mut verdicts = verdicts.into_iter();
        bulk.retain(|_, operation| {
            verdicts
                .next()
                .is_none_or(|verdict| judgement.apply_verdict(operation, verdict))
        });

        // Written entries are already marked as done, even if another entry now fails the task.
        if let Some(failure) = judgement.failure {
            return Err(failure);
        }
        if judgement.written > 0 {
            self.retries.progressed();
            self.stall.clear();
        }

        Ok(match judgement.retry {
            Some((retry_cause, problem)) => Step::Again(retry_cause, problem),
            None if bulk.operations.is_empty() => Step::Done,
            None => Step::Contended,
        })
    }

    fn retries_exhausted(&self, bulk: &Bulk, problem: String) -> ConnectorError {
        ConnectorError::external(format!(
            "the search engine did not accept {} documents in {} tries; check its error, or increase `max.retries` or `retry.backoff.ms`",
            bulk.operations.len(),
            u64::from(self.policy.max_retries) + 1
        ))
        .with_source(ConnectorError::external(problem))
    }
}

/// Drops entries that must no longer be sent: those of revoked partitions, whose new owner may have written newer data,
/// and those superseded by a later record, which would restore an old document.
fn drop_obsolete(bulk: &mut Bulk) {
    bulk.retain(|_, operation| {
        let is_obsolete = operation.is_obsolete();
        if is_obsolete {
            operation.mark_abandoned();
        }
        !is_obsolete
    });
}

#[cfg(test)]
mod tests;
