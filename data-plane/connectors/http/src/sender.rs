//! A task's send queue. Only one request is in flight at a time, which preserves order. A record leaves the queue only
//! once it is delivered or reported as failed, so the offsets of queued records must not be committed.
//!
//! A 500 or a timeout can mean a bad record or an outage. Before such a record is skipped, a later request is sent as a
//! *probe*. The record is bad if it fails again right after a probe has succeeded. If it is delivered instead, the probes
//! are sent again, so that the endpoint gets the latest records last.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use reqwest::Method;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout_at};
use towpath_connect::error::Chain;
use towpath_connect::record::SinkPlace;
use towpath_connect::{ConnectorError, Finding, FindingKind, Result, Severity, SinkRecord, SinkTaskContext};
use towpath_connector_kit::IgnoredTombstones;
use towpath_http_client::find_cause;
use tracing::debug;

use crate::addresses::DisallowedAddressError;
use crate::client::Response;
use crate::endpoint::{Request, RequestError};
use crate::message::Message;
use crate::reporter::{Attempt, Origin};
use crate::settings::Settings;

/// The length of a turn (one call to `work`). After this time, the call waits up to the same time again for the last
/// response. Turns are short because the runtime must regain control to stay in the consumer group, commit offsets and
/// stop the task.
const TURN: Duration = Duration::from_secs(1);
/// The task pauses consumption if this many records or bytes are still queued after a call to `work`.
const FULL_RECORDS: usize = 500;
const FULL_BYTES: usize = 8 << 20;
/// How long a request may go unanswered before a finding reports it. The request's own timeout is 30 seconds by
/// default.
const REPORTED_WAIT: Duration = Duration::from_secs(10);

pub(crate) struct Sender {
    settings: Settings,
    context: SinkTaskContext,
    queue: VecDeque<Entry>,
    current: Option<Batch>,
    doubt: Option<Doubt>,
    /// No entry from this index on has been delivered by a probe.
    probed_end: usize,
    /// How long the last attempt took.
    latency: Duration,
}

/// Which requests a turn may start, unless the connector is paused. A turn always waits for the request that is already
/// in flight.
#[derive(Clone, Copy)]
pub(crate) enum NewRequests {
    Any,
    /// Only requests that are expected to finish within the turn.
    WithinTurn,
}

struct Entry {
    origin: Origin,
    /// The encoded record, or its encoding error. Errors are queued so that earlier records are delivered first.
    message: Result<Message>,
    /// The response to a probe that has delivered this record ahead of its turn.
    probed: Option<Response>,
}

/// The first request of the queue has used up its retries, but an outage may be the cause.
struct Doubt {
    failure: String,
    /// The index in the queue from which the next probe is taken.
    next_probe: usize,
    has_probe_succeeded: bool,
}

/// The request for `count` entries of the queue.
struct Batch {
    /// The index of the first entry, which is 0 unless this is a probe.
    start: usize,
    count: usize,
    request: Request,
    due_at: Instant,
    last_failure: Option<String>,
    /// Whether the TLS handshake was rejected in any attempt since the last response. The last attempt alone does not
    /// show this, because writing a large body can fail before the server's alert is read.
    is_handshake_rejected: bool,
    /// The attempt in flight, if any. It outlives calls to `work` and is cancelled when the batch is dropped.
    in_flight: JoinSet<Result<Response, RequestError>>,
}

impl Sender {
    pub(crate) fn new(settings: Settings, context: SinkTaskContext) -> Self {
        Self {
            settings,
            context,
            queue: VecDeque::new(),
            current: None,
            doubt: None,
            probed_end: 0,
            latency: Duration::ZERO,
        }
    }

    pub(crate) fn enqueue(&mut self, records: &[SinkRecord]) {
        for record in records {
            if let Some(message) = self.settings.encoder.encode(record).transpose() {
                self.queue.push_back(Entry {
                    origin: Origin::from_record(record),
                    message,
                    probed: None,
                });
            } else {
                if let Some(tombstones) = &mut self.settings.tombstones {
                    tombstones.add(record);
                }
                self.context.mark_written([record.place()]);
            }
        }
    }

    pub(crate) fn pending(&self) -> impl Iterator<Item = &SinkPlace> {
        self.queue.iter().map(|entry| entry.origin.reference.place())
    }

    pub(crate) fn is_full(&self) -> bool {
        let messages = self.queue.iter().flat_map(|entry| &entry.message);
        self.queue.len() >= FULL_RECORDS
            || messages.map(|message| message.body.len()).sum::<usize>() >= FULL_BYTES
    }

    /// If a request is being retried, returns the last error and the time until the next attempt.
    pub(crate) fn retrying(&self) -> Option<(&str, Duration)> {
        let batch = self.current.as_ref()?;
        Some((
            batch.last_failure.as_ref()?,
            batch.due_at.saturating_duration_since(Instant::now()),
        ))
    }

    pub(crate) fn findings(&self) -> Vec<Finding> {
        let tombstones = self
            .settings
            .tombstones
            .as_ref()
            .and_then(IgnoredTombstones::finding);
        self.delay().into_iter().chain(tombstones).collect()
    }

    fn delay(&self) -> Option<Finding> {
        let Some(doubt) = &self.doubt else {
            return self.unanswered();
        };
        let message = format!(
            "{}; the record is retried until a later one shows whether the endpoint is down",
            doubt.failure
        );
        let fix = "check the endpoint; to skip such records at once, set `behavior.on.error=log` in Confluent's class";
        Some(Finding::new(
            FindingKind::Unavailable,
            Severity::Degraded,
            message,
            fix,
        ))
    }

    /// Returns a finding if a request's first attempt has no response yet; the server may just be slow. Once an attempt
    /// has failed, `put` returns that attempt's error instead.
    fn unanswered(&self) -> Option<Finding> {
        let is_waiting =
            |batch: &&Batch| batch.last_failure.is_none() && batch.due_at.elapsed() >= REPORTED_WAIT;
        let batch = self.current.as_ref().filter(is_waiting)?;
        let server = batch.request.target.url.origin().ascii_serialization();
        let message = format!(
            "{server} has not answered a request for {} seconds",
            REPORTED_WAIT.as_secs()
        );
        let fix = "check the endpoint, and the network between it and the worker";
        Some(Finding::new(
            FindingKind::Unavailable,
            Severity::Degraded,
            message,
            fix,
        ))
    }

    /// Drops the records of revoked partitions, which another task will send.
    pub(crate) fn forget(&mut self, is_revoked: impl Fn(&SinkPlace) -> bool) {
        let count = self.current.as_ref().map_or(0, |batch| batch.start + batch.count);
        if self.pending().take(count).any(&is_revoked) {
            self.current = None;
            self.doubt = None;
        }
        self.queue
            .retain(|entry| !is_revoked(entry.origin.reference.place()));
    }

    /// Sends requests for up to [`TURN`], or until the queue is empty. Must not be called again after an error.
    pub(crate) async fn work(&mut self, new_requests: NewRequests) -> Result<()> {
        let end = Instant::now() + TURN;
        while Instant::now() < end {
            let may_start = match new_requests {
                NewRequests::Any => true,
                NewRequests::WithinTurn => Instant::now() + self.latency < end,
            };
            let is_idle = self
                .current
                .as_ref()
                .is_none_or(|batch| batch.in_flight.is_empty());
            if is_idle && (!may_start || self.context.is_paused_by_user()) {
                break;
            }

            if self.current.is_none() {
                self.current = self.next_batch()?;
            }
            let Some(batch) = self.current.as_mut().filter(|batch| batch.due_at < end) else {
                break;
            };

            if batch.in_flight.is_empty() {
                // Avoid sleeping when the batch is due, because even an expired timer can take a millisecond.
                if batch.due_at > Instant::now() {
                    sleep_until(batch.due_at).await;
                }
                let endpoint = Arc::clone(&self.settings.endpoint);
                let request = batch.request.clone();
                if self.settings.retry.is_exhausted(batch.request.retries) {
                    batch
                        .in_flight
                        .spawn(async move { endpoint.send_last(&request).await });
                } else {
                    batch
                        .in_flight
                        .spawn(async move { endpoint.send(&request).await });
                }
            }

            if let Ok(Some(joined)) = timeout_at(end + TURN, batch.in_flight.join_next()).await {
                self.settle(joined.map_err(|cause| {
                    ConnectorError::bug("a request ended abnormally").with_source(cause)
                })?)?;
            }
        }
        Ok(())
    }

    fn next_batch(&mut self) -> Result<Option<Batch>> {
        while let Some(entry) = self.queue.front() {
            let reporter = &self.settings.reporter;
            match (&entry.message, &entry.probed) {
                (Err(error), _) => {
                    let error = ConnectorError::new(error.kind(), Chain(error).to_string());
                    reporter.failed(&self.context, &entry.origin, error, Attempt::default())?;
                }
                (Ok(_), Some(response)) => reporter.delivered(&self.context, &entry.origin, response),
                (Ok(_), None) => break,
            }
            self.queue.pop_front();
        }
        Ok(self.batch_at(0))
    }

    fn batch_at(&self, start: usize) -> Option<Batch> {
        let messages = self.queue.range(start..).map_while(Entry::unsent_message);
        let Message { target, .. } = messages.clone().next()?;
        let (count, body) = if target.method == Method::DELETE {
            (1, bytes::Bytes::new())
        } else {
            let framing = &self.settings.framing;
            let alike = messages
                .take(framing.max_records)
                .take_while(|message| message.target == *target);
            let values: Vec<&[u8]> = alike.map(|message| &message.body[..]).collect();
            (values.len(), framing.join(&values))
        };

        Some(Batch {
            start,
            count,
            request: Request {
                target: target.clone(),
                body,
                trace: self.context.trace(self.pending().skip(start).take(count)),
                retries: 0,
            },
            due_at: Instant::now(),
            last_failure: None,
            is_handshake_rejected: false,
            in_flight: JoinSet::new(),
        })
    }

    fn settle(&mut self, outcome: Result<Response, RequestError>) -> Result<()> {
        let mut batch = self
            .current
            .take()
            .expect("an outcome belongs to the current batch");
        self.latency = batch.due_at.elapsed();

        if batch.start > 0 {
            self.settle_probe(&batch, outcome.ok());
            return Ok(());
        }

        let failure = match outcome {
            Ok(response) => {
                if let Some(trace) = &batch.request.trace {
                    trace.mark_written();
                }
                for entry in self.queue.drain(..batch.count) {
                    self.settings
                        .reporter
                        .delivered(&self.context, &entry.origin, &response);
                }
                self.doubt = None;
                self.queue
                    .iter_mut()
                    .take(self.probed_end)
                    .for_each(|entry| entry.probed = None);
                self.probed_end = 0;
                return Ok(());
            }
            Err(failure) => failure,
        };

        if matches!(&failure, RequestError::NoResponse(cause) if find_cause::<DisallowedAddressError>(cause).is_some())
        {
            return Err(ConnectorError::config(failure.describe(&batch.request)));
        }
        batch.is_handshake_rejected =
            failure.response().is_none() && (batch.is_handshake_rejected || failure.is_handshake_rejected());
        let wait = self
            .settings
            .retry
            .wait(batch.request.retries, failure.response());
        let Some(wait) = wait.filter(|_| self.doubt.is_none()) else {
            return self.give_up(&batch, &failure);
        };

        let error = failure.describe(&batch.request);
        debug!(error, records = batch.count, "request will be retried");
        batch.request.retries += 1;
        batch.due_at = Instant::now() + wait;
        batch.last_failure = Some(error);
        self.current = Some(batch);
        Ok(())
    }

    fn give_up(&mut self, batch: &Batch, failure: &RequestError) -> Result<()> {
        let reason = format!(
            "{} (attempt {})",
            failure.describe(&batch.request),
            batch.request.retries + 1
        );
        // Without an OAuth2 token the records were never sent, so fail the task instead of skipping them.
        if matches!(failure, RequestError::NoToken(_)) {
            return Err(ConnectorError::external(reason));
        }

        let attempt = Attempt {
            request: Some(&batch.request),
            response: failure.response(),
            breaks_pipeline: batch.is_handshake_rejected || failure.breaks_pipeline(&batch.request.target),
        };
        let doubt = self.doubt.take();
        let is_server_up = doubt.as_ref().is_some_and(|doubt| doubt.has_probe_succeeded);
        // An outage that has begun with an ambiguous failure can continue with any other.
        let may_be_outage = if attempt.breaks_pipeline {
            doubt.is_some()
        } else {
            failure.is_ambiguous()
        };
        if may_be_outage && !is_server_up && self.settings.reporter.skips_bad_records(&self.context) {
            let next_probe = doubt.map_or(0, |doubt| doubt.next_probe);
            self.probe(batch, failure.describe(&batch.request), next_probe);
            return Ok(());
        }

        for entry in self.queue.range(..batch.count) {
            self.settings.reporter.failed(
                &self.context,
                &entry.origin,
                ConnectorError::external(&reason),
                attempt,
            )?;
        }
        self.queue.drain(..batch.count);
        Ok(())
    }

    /// Schedules a probe, or else the failed request again. The probes take turns, because they can be bad records too.
    fn probe(&mut self, failed: &Batch, failure: String, next_probe: usize) {
        let mut starts =
            (next_probe.max(failed.count)..self.queue.len()).chain(failed.count..self.queue.len());
        let probe = starts.find_map(|start| self.batch_at(start));
        self.current = probe.or_else(|| self.batch_at(0));

        let mut next_probe = 0;
        if let Some(batch) = &mut self.current {
            batch.due_at += self.settings.retry.probe_wait();
            next_probe = batch.start + batch.count;
        }
        self.doubt = Some(Doubt {
            failure,
            next_probe,
            has_probe_succeeded: false,
        });
    }

    /// Records the outcome of a probe. The first request of the queue follows at once.
    fn settle_probe(&mut self, probe: &Batch, response: Option<Response>) {
        let Some((doubt, response)) = self.doubt.as_mut().zip(response) else {
            return;
        };

        doubt.has_probe_succeeded = true;
        let end = probe.start + probe.count;
        self.probed_end = self.probed_end.max(end);
        for entry in self.queue.range_mut(probe.start..end) {
            entry.probed = Some(response.clone());
        }
    }
}

impl Entry {
    fn unsent_message(&self) -> Option<&Message> {
        self.message.as_ref().ok().filter(|_| self.probed.is_none())
    }
}
