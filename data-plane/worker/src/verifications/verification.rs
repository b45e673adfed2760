//! What one verification's threads share with the control plane's polls: its result, and its requests to tasks.

use std::borrow::Cow;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use towpath_config::secrets::{SecretScope, masked};
use towpath_connect::error::Chain;
use towpath_connect::verify::Repair;
use towpath_connect::{ConnectorError, Result};
use towpath_verify::{Progress, Side};
use towpath_wire::v1;
use tracing::info;

const FAILED: &str = "FAILED";
const CANCELLED: &str = "CANCELLED";

#[derive(Debug)]
pub(super) struct Verification {
    /// The source connector.
    pub(super) connector: String,
    /// The sink connector. Empty if only the topics are compared.
    pub(super) sink: String,
    pub(super) id: String,
    pub(super) progress: Progress,
    /// Cancelled once there is a result.
    pub(super) ended: CancellationToken,
    /// The scopes of both connectors.
    scopes: Vec<SecretScope>,
    /// The reason for the first cancellation.
    cancel_reason: OnceLock<&'static str>,
    /// The final result, with its secrets masked.
    result: OnceLock<v1::VerificationResult>,
    /// A std mutex: never held across an await.
    requests: Mutex<Requests>,
}

#[derive(Debug)]
struct Requests {
    polled_at: Instant,
    wants_source_commit: bool,
    wants_sink_commit: bool,
    /// The number of repairs so far.
    sequence: u64,
    /// The repair in progress, and the channel for its error.
    repair: Option<(v1::RepairRows, oneshot::Sender<Option<String>>)>,
}

impl Verification {
    pub(super) fn new(connector: String, sink: String, id: String, scopes: Vec<SecretScope>) -> Self {
        Self {
            connector,
            sink,
            id,
            progress: Progress::default(),
            ended: CancellationToken::new(),
            scopes,
            cancel_reason: OnceLock::new(),
            result: OnceLock::new(),
            requests: Mutex::new(Requests {
                polled_at: Instant::now(),
                wants_source_commit: false,
                wants_sink_commit: false,
                sequence: 0,
                repair: None,
            }),
        }
    }

    /// Calls `verify` and keeps its result. An error or a panic becomes FAILED.
    pub(super) fn run(&self, verify: impl FnOnce() -> Result<v1::VerificationResult>) {
        let connector = self.connector.as_str();
        info!(connector, "verification started");

        let outcome = catch_unwind(AssertUnwindSafe(verify)).unwrap_or_else(|_panic| {
            tracing::error!(connector, "the verification panicked");
            Err(ConnectorError::bug(
                "the verification ended with an internal error; see the worker's log",
            ))
        });
        let mut result = outcome.unwrap_or_else(|error| v1::VerificationResult {
            state: FAILED.to_owned(),
            reason: Some(Chain(&error).to_string()),
            counts: self.progress.snapshot().counts,
            ..v1::VerificationResult::default()
        });

        // Report a failure after a cancellation as that cancellation, because an interrupted call returns an error.
        if let Some(reason) = self.cancel_reason.get()
            && [FAILED, CANCELLED].contains(&result.state.as_str())
        {
            result.state = CANCELLED.to_owned();
            result.reason = Some((*reason).to_owned());
        }
        self.mask(&mut result);

        info!(connector, state = result.state.as_str(), "verification ended");
        self.result.get_or_init(|| result);
        self.ended.cancel();
    }

    /// Cancels the verification, unless it has already ended.
    pub(super) fn cancel(&self, reason: &'static str) {
        self.cancel_reason.get_or_init(|| reason);
        self.progress.cancel();
    }

    pub(super) fn unpolled_for(&self) -> Duration {
        self.lock().polled_at.elapsed()
    }

    /// Returns the result so far without its details, and leaves pending requests in place. Once the verification has
    /// ended, the summary includes the state of each table.
    pub(super) fn summary(&self) -> v1::VerifyAnswer {
        self.answer(|result| {
            let ended = result.tables.iter().filter(|table| table.state != "RUNNING");
            let tables = ended.map(|table| v1::TableVerification {
                table: table.table.clone(),
                topic: table.topic.clone(),
                target: table.target.clone(),
                state: table.state.clone(),
                counts: table.counts,
                ..v1::TableVerification::default()
            });
            v1::VerificationResult {
                state: result.state.clone(),
                reason: result.reason.clone(),
                counts: result.counts,
                tables: tables.collect(),
                ..v1::VerificationResult::default()
            }
        })
    }

    pub(super) fn poll(&self, poll: v1::PollVerification) -> v1::VerifyAnswer {
        if let Some(outcome) = poll.repair {
            let pending = self
                .lock()
                .repair
                .take_if(|(rows, _)| rows.sequence == outcome.sequence);
            if let Some((_, answer)) = pending {
                let _timed_out = answer.send(outcome.error);
            }
        }

        if poll.wants_details {
            return self.answer(v1::VerificationResult::clone);
        }

        let summary = self.summary();
        let mut requests = self.lock();
        requests.polled_at = Instant::now();
        requests.repair.take_if(|(_, answer)| answer.is_closed());
        v1::VerifyAnswer {
            wants_source_commit: std::mem::take(&mut requests.wants_source_commit),
            wants_sink_commit: std::mem::take(&mut requests.wants_sink_commit),
            repair: requests.repair.as_ref().map(|(rows, _)| rows.clone()),
            ..summary
        }
    }

    pub(super) fn request_commit(&self, side: Side) {
        let mut requests = self.lock();
        match side {
            Side::Source => requests.wants_source_commit = true,
            Side::Sink => requests.wants_sink_commit = true,
        }
    }

    /// Includes a repair in the answers to the next polls, until a poll brings its outcome or the future is dropped. It
    /// replaces any repair that is still in progress.
    pub(super) async fn repair(&self, repair: Repair) -> Result<()> {
        let (answer, outcome) = oneshot::channel();
        {
            let mut requests = self.lock();
            requests.sequence += 1;
            let keys = repair.keys.into_iter();
            let rows = v1::RepairRows {
                connector: self.connector.clone(),
                sequence: requests.sequence,
                table: repair.table,
                keys: keys.map(|columns| v1::RepairKey { columns }).collect(),
                deletes: repair.deletes,
            };
            requests.repair = Some((rows, answer));
        }
        match outcome.await {
            Ok(None) => Ok(()),
            Ok(Some(error)) => Err(ConnectorError::external(error)),
            Err(_replaced) => Err(ConnectorError::bug("two repairs were requested concurrently")),
        }
    }

    fn answer(&self, show: fn(&v1::VerificationResult) -> v1::VerificationResult) -> v1::VerifyAnswer {
        let result = self.result.get().map(show).unwrap_or_else(|| {
            let mut result = show(&self.progress.snapshot());
            self.mask(&mut result);
            result
        });
        v1::VerifyAnswer {
            result: Some(result),
            ..v1::VerifyAnswer::default()
        }
    }

    fn mask(&self, result: &mut v1::VerificationResult) {
        let mut texts = Vec::from_iter(&mut result.reason);
        for table in &mut result.tables {
            texts.extend([&mut table.table, &mut table.topic, &mut table.target]);
            texts.extend(table.gaps.iter_mut().chain(&mut table.notes));
        }
        for difference in &mut result.differences {
            texts.extend([&mut difference.table, &mut difference.key]);
            texts.extend(&mut difference.columns);
        }

        for scope in &self.scopes {
            scope
                .clone()
                .enter(|| texts.iter_mut().for_each(|text| mask_in_place(text)));
        }
    }

    fn lock(&self) -> MutexGuard<'_, Requests> {
        self.requests.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn mask_in_place(text: &mut String) {
    let Cow::Owned(changed) = masked(text) else { return };
    *text = changed;
}
