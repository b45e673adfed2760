//! The handle through which other code uses a connected worker's session.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::Duration;

use tokio::sync::{Notify, Semaphore, mpsc, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::Status;
use towpath_state::Reporter;
use towpath_types::ProcessId;
use towpath_wire::v1::control_message::Message;
use towpath_wire::v1::worker_answer::Answer;
use towpath_wire::v1::worker_request::Request;
use towpath_wire::{previous_release, v1};

use super::questions::{AskError, Questions};
use super::registration::{Offer, WorkerPort};
use crate::health::Observations;

pub(crate) type Outbound = mpsc::Sender<Result<v1::ControlMessage, Status>>;

/// The most requests about runs and verifications that are pending at once, which leaves most of a worker's pending
/// requests to users.
const MAX_RUN_CHECKS: usize = 64;
/// The most pending background requests for which the worker opens Kafka clients.
const MAX_KAFKA_CHECKS: usize = 16;
/// How long after a metrics scrape a worker still counts as being scraped. Prometheus's default interval is one minute.
const SCRAPED_FOR: Duration = Duration::from_secs(90);

#[derive(Debug)]
pub(crate) struct LiveSession {
    pub(crate) reporter: Reporter,
    /// The worker's process ID. `None` if the worker does not report one.
    pub(super) process: Option<ProcessId>,
    pub(crate) offer: Offer,
    pub(crate) observations: Observations,
    pub(super) questions: Questions,
    /// Notified when the worker's shares of rate limits may have changed, although its assignment has not.
    pub(super) shares_due: Notify,
    /// The number of times that [`Self::flush_assignment`] was called, and how many of those calls are complete.
    pub(super) requested_flushes: watch::Sender<u64>,
    pub(super) completed_flushes: watch::Sender<u64>,
    /// Cancelled to end the session, when a newer session replaces it or this node loses leadership.
    pub(super) over: CancellationToken,
    outbound: Outbound,
    run_checks: Semaphore,
    kafka_checks: Semaphore,
    /// The port at which the worker responded to a probe.
    port: OnceLock<WorkerPort>,
    is_kafka_verified: AtomicBool,
    /// When the worker's verdicts were last scraped. A std mutex: never held across an await.
    scraped_at: Mutex<Option<Instant>>,
}

impl LiveSession {
    pub(super) fn new(
        reporter: Reporter,
        process: Option<ProcessId>,
        offer: Offer,
        outbound: Outbound,
    ) -> Self {
        Self {
            reporter,
            process,
            offer,
            observations: Observations::default(),
            questions: Questions::default(),
            shares_due: Notify::new(),
            requested_flushes: watch::Sender::new(0),
            completed_flushes: watch::Sender::new(0),
            over: CancellationToken::new(),
            outbound,
            run_checks: Semaphore::new(MAX_RUN_CHECKS),
            kafka_checks: Semaphore::new(MAX_KAFKA_CHECKS),
            port: OnceLock::new(),
            is_kafka_verified: AtomicBool::new(false),
            scraped_at: Mutex::default(),
        }
    }

    /// Waits until the worker has been sent its assignment as of now. Never returns if the session ends first.
    pub(super) async fn flush_assignment(&self) {
        self.requested_flushes.send_modify(|count| *count += 1);
        let requested = *self.requested_flushes.borrow();
        let mut completed = self.completed_flushes.subscribe();
        drop(completed.wait_for(|count| *count >= requested).await);
    }

    /// Records that the worker has reached Kafka and seen the expected cluster ID. Returns true the first time.
    pub(super) fn mark_kafka_verified(&self) -> bool {
        !self.is_kafka_verified.swap(true, Ordering::Relaxed)
    }

    /// Whether the worker must still verify its Kafka cluster ID before it gets units. Always false for a standalone
    /// worker, which has no group and so cannot take another worker's tasks.
    pub(super) fn awaits_kafka(&self) -> bool {
        !self.offer.group_id.is_empty() && !self.is_kafka_verified.load(Ordering::Relaxed)
    }

    pub(super) fn mark_scraped(&self) {
        *self.scraped_at.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
    }

    pub(crate) fn is_scraped(&self) -> bool {
        let scraped_at = self.scraped_at.lock().unwrap_or_else(PoisonError::into_inner);
        scraped_at.is_some_and(|at| at.elapsed() < SCRAPED_FOR)
    }

    pub(super) fn note_port(&self, port: WorkerPort) {
        self.port.get_or_init(|| port);
    }

    pub(super) fn port(&self) -> Option<WorkerPort> {
        self.port.get().copied()
    }

    /// Sends a request to the worker and waits for the response.
    pub(crate) async fn ask(&self, request: Request, deadline: Duration) -> Result<Answer, AskError> {
        self.ask_for(None, request, deadline).await
    }

    /// Like [`Self::ask`], for a request to which a tenant's allowlists may apply.
    pub(crate) async fn ask_for(
        &self,
        tenant: Option<v1::TenantRules>,
        request: Request,
        deadline: Duration,
    ) -> Result<Answer, AskError> {
        self.ask_for_both(tenant, None, request, deadline).await
    }

    /// Like [`Self::ask_for`], for a request that also carries the configuration of a sink.
    pub(crate) async fn ask_for_both(
        &self,
        tenant: Option<v1::TenantRules>,
        sink_tenant: Option<v1::TenantRules>,
        request: Request,
        deadline: Duration,
    ) -> Result<Answer, AskError> {
        let queue = match request {
            Request::CheckRun(_)
            | Request::CheckPositions(_)
            | Request::CheckReadiness(_)
            | Request::Verify(_)
            | Request::RequestCommit(_) => Some(&self.run_checks),
            Request::CheckBacklog(_) | Request::ReadSinkOffsets(_) => Some(&self.kafka_checks),
            _ => None,
        };

        let _turn = match queue {
            Some(queue) => {
                let turn = tokio::time::timeout(deadline, queue.acquire()).await;
                Some(turn.map_err(|_| AskError::Busy)?)
            }
            None => None,
        };

        let question = self.questions.pose()?;
        let request = v1::WorkerRequest {
            request_id: question.id,
            deadline_ms: u32::try_from(deadline.as_millis()).unwrap_or(u32::MAX),
            request: Some(request),
            tenant,
            sink_tenant,
        };

        let asked = async {
            self.send(Message::Request(request)).await?;
            question.answered(deadline).await
        };
        tokio::time::timeout(deadline, asked)
            .await
            .unwrap_or(Err(AskError::TimedOut))
    }

    /// Queues a message. Waits while the queue is full.
    pub(super) async fn send(&self, mut message: Message) -> Result<(), AskError> {
        previous_release::flag_message(&mut message);
        let message = v1::ControlMessage {
            message: Some(message),
        };
        self.outbound.send(Ok(message)).await.map_err(|_| AskError::Gone)
    }

    /// Ends the stream with this status, if the worker is still reading.
    pub(super) fn say_goodbye(&self, status: Status) {
        if self.outbound.try_send(Err(status)).is_err() {
            tracing::debug!(worker = %self.reporter.worker, "worker was gone or busy when its session ended");
        }
    }
}
