//! The worker's session with the control plane: one gRPC stream, reopened whenever it breaks or another node has
//! replaced a silent leader. The session runs on its own thread, and is stopped after all connectors and tasks have ended.

mod assigned;
mod copies;
mod departure;
mod encode;
mod gaps;
mod health;
mod lease;
mod limits;
mod nodes;
mod open;
mod stream;

use std::collections::HashMap;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::CancellationToken;
use tonic::Code;
use tonic::transport::Channel;
use towpath_backoff::Backoff;
use towpath_connect::error::Chain;
use towpath_kafka_api::KafkaClients;
use towpath_plugin_catalog::InstalledPlugins;
use towpath_transport::Dialer;
use towpath_wire::v1;
use towpath_wire::v1::control_message::Message as FromControlPlane;
use towpath_wire::v1::worker_message::Message as FromWorker;
use tracing::{debug, info, warn};

use crate::answers::Answers;
use crate::metrics::{Membership, Verdicts};
use crate::outbox::Outbox;
use crate::reconcile::{Departure, Wanted};
pub(crate) use assigned::Assigned;
pub(crate) use copies::CopyRelay;
pub(crate) use encode::{config_map, json, kept_offsets, saved_topics, tenant};
use gaps::GapReporter;
pub(crate) use health::HealthReporter;
use lease::Lease;
pub(crate) use lease::Term;
pub(crate) use limits::LimitReports;
pub(crate) use nodes::Nodes;
use nodes::Search;
use open::Leader;
use stream::Stream;

/// The initial reconnect backoff.
const FIRST_RECONNECT: Duration = Duration::from_millis(50);
/// The maximum reconnect backoff while the lease is valid. It is short because a new leader is elected within a second,
/// and connectors or tasks may be waiting for this worker.
const MAX_RECONNECT_IN_LEASE: Duration = Duration::from_millis(100);
/// The maximum reconnect backoff after the lease has expired.
const MAX_RECONNECT: Duration = Duration::from_secs(1);
/// The maximum number of distinct errors that are logged between two sessions.
const MAX_REPORTED: usize = 32;
/// How long the control plane may take to answer the registration.
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(5);

/// The gRPC metadata key in which a follower gives the leader's address when it rejects a session.
const LEADER_METADATA: &str = "towpath-leader";
/// The gRPC metadata key that marks a worker as rejected for its `group.id`, Kafka cluster or release.
const FOREIGN_WORKER_METADATA: &str = "towpath-foreign-worker";

/// The details with which a worker registers.
#[derive(Clone, Debug)]
pub struct Identity {
    /// The `host:port` that appears in connector and task statuses.
    pub worker_id: String,
    pub version: String,
    pub group_id: String,
    /// The Kafka cluster id. It is fetched in the background, so that startup does not wait for a broker.
    pub kafka_cluster_id: Arc<OnceLock<String>>,
    /// Marks this worker's members of consumer groups.
    pub member_tag: String,
    pub labels: HashMap<String, String>,
    /// A random id that changes with each start of the process.
    pub process_id: String,
    pub plugins: Vec<v1::RegisteredPlugin>,
    /// The ports that serve `/health` for as long as the process lives.
    pub ports: Vec<u32>,
}

/// The state that the session publishes to the rest of the worker.
#[derive(Debug)]
pub(crate) struct SessionOutputs {
    pub(crate) wanted: watch::Sender<Arc<Wanted>>,
    pub(crate) lease: watch::Sender<Option<Term>>,
    pub(crate) registered: watch::Sender<bool>,
    /// A channel to the leader for proxied REST requests, or `None` while there is no session.
    pub(crate) control_plane: watch::Sender<Option<Channel>>,
    /// The membership metrics, which the session updates.
    pub(crate) membership: Arc<Membership>,
    pub(crate) verdicts: Arc<Verdicts>,
}

pub(crate) struct Session {
    pub(crate) nodes: Nodes,
    pub(crate) dialer: Dialer,
    pub(crate) identity: Identity,
    pub(crate) clients: Arc<dyn KafkaClients>,
    pub(crate) failed_after_ms: Option<u64>,
    pub(crate) plugins: watch::Receiver<Arc<InstalledPlugins>>,
    pub(crate) outbox: Arc<Outbox>,
    pub(crate) departure: Departure,
    pub(crate) answers: Answers,
    pub(crate) limits: LimitReports,
    pub(crate) health: HealthReporter,
    pub(crate) copies: CopyRelay,
    /// Why Kafka is unavailable, if it is.
    pub(crate) kafka_error: watch::Receiver<Option<String>>,
    pub(crate) assigned: Assigned,
    pub(crate) outputs: SessionOutputs,
}

/// Why a session ended.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SessionError {
    #[error("the control plane at {endpoint} cannot be reached")]
    Connect {
        endpoint: String,
        #[source]
        source: tonic::transport::Error,
    },
    #[error("the control plane at {endpoint} refused the session")]
    Refused {
        endpoint: String,
        #[source]
        source: Box<tonic::Status>,
    },
    #[error("the control plane at {endpoint} refused the session: {reason}")]
    Foreign { endpoint: String, reason: String },
    #[error(
        "{endpoint} is not a control plane's gRPC port (7083 by default): correct `control.plane.endpoints`"
    )]
    WrongPort { endpoint: String },
    #[error(
        "the control plane at {endpoint} is more than one release behind this worker: upgrade the nodes first, one release \
         at a time"
    )]
    TooOld { endpoint: String },
    #[error("the control plane closed the session")]
    Closed,
    #[error("the control plane did not answer the registration within {} s", REGISTRATION_TIMEOUT.as_secs())]
    NotRegistered,
    #[error("the control plane sent an invalid message")]
    Message(#[from] towpath_wire::convert::WireError),
}

impl SessionError {
    fn from_status(endpoint: &str, status: tonic::Status) -> Self {
        let endpoint = endpoint.to_owned();
        if status.metadata().contains_key(FOREIGN_WORKER_METADATA) {
            let reason = status.message().to_owned();
            return Self::Foreign { endpoint, reason };
        }
        if status.code() == Code::Unimplemented || towpath_transport::is_not_grpc(&status) {
            return Self::WrongPort { endpoint };
        }
        let source = Box::new(status);
        Self::Refused { endpoint, source }
    }

    /// The leader's address, if a follower has given it.
    fn named_leader(&self) -> Option<&str> {
        let Self::Refused { source, .. } = self else {
            return None;
        };
        source.metadata().get(LEADER_METADATA)?.to_str().ok()
    }
}

/// Why the worker itself ended a session.
enum Ended {
    /// The worker has stopped, so there is no next session.
    Left,
    /// The plugins have changed, so the worker registers again. Connectors and tasks keep running.
    PluginsChanged,
    /// The leader is silent, and another node has replaced it.
    Replaced(Box<Leader>),
}

/// The backoff and the logged errors since the last session.
struct Retries {
    quick: Backoff,
    slow: Backoff,
    reported: Vec<String>,
    has_reported_outage: bool,
}

impl Retries {
    fn new() -> Self {
        Self {
            quick: Backoff::new(FIRST_RECONNECT, MAX_RECONNECT_IN_LEASE),
            slow: Backoff::new(FIRST_RECONNECT, MAX_RECONNECT),
            reported: Vec::new(),
            has_reported_outage: false,
        }
    }
}

impl Session {
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        let mut retries = Retries::new();
        let mut successor = None;
        while !stop.is_cancelled() {
            let leader = match successor.take() {
                Some(leader) => leader,
                None => tokio::select! {
                    leader = self.find_leader(&mut retries) => leader,
                    () = stop.cancelled() => break,
                },
            };

            let served = self.serve(leader, &stop).await;
            self.copies.end_session();
            self.outputs.verdicts.replace(v1::WorkerVerdicts::default());

            match served {
                Ok(Ended::Left) => break,
                Ok(Ended::PluginsChanged) => {
                    self.identity.plugins = crate::registry::registered(&self.plugins.borrow_and_update());
                }
                Ok(Ended::Replaced(leader)) => {
                    warn!(
                        endpoint = leader.endpoint,
                        "the leader does not answer; registering with its successor"
                    );
                    self.mark_disconnected(&mut retries);
                    successor = Some(*leader);
                }
                Err(error) => {
                    self.handle_loss(&error, &mut retries);
                    let wait = self.next_wait(&mut retries);
                    tokio::select! { () = tokio::time::sleep(wait) => {}, () = stop.cancelled() => {} }
                }
            }
        }
    }

    async fn find_leader(&mut self, retries: &mut Retries) -> Leader {
        let mut search = Search::default();
        loop {
            let period = self.next_wait(retries);
            match self.nodes.ask_all(&mut search, period).await {
                Ok(leader) => return leader,
                Err(errors) => errors.iter().for_each(|error| self.report(error, retries)),
            }
        }
    }

    fn next_wait(&self, retries: &mut Retries) -> Duration {
        // Reconnect quickly: a new leader waits only one lease period before it reassigns this worker's units.
        if self.has_lease() {
            retries.quick.next_wait()
        } else {
            retries.slow.next_wait()
        }
    }

    fn handle_loss(&self, error: &SessionError, retries: &mut Retries) {
        if self.mark_disconnected(retries) {
            warn!(error = %Chain(error), "lost the control plane; reconnecting");
        } else {
            self.report(error, retries);
        }

        if matches!(error, SessionError::Foreign { .. }) && !self.has_lease() {
            self.give_up_units();
        }
    }

    /// Publishes that there is no session, and returns whether the worker was registered.
    fn mark_disconnected(&self, retries: &mut Retries) -> bool {
        self.outputs.membership.disconnected();
        self.outputs.control_plane.send_replace(None);

        let was_registered = self.outputs.registered.send_replace(false);
        if was_registered {
            *retries = Retries::new();
        }
        was_registered
    }

    /// Logs why an attempt to open a session failed, unless that is known already.
    fn report(&self, error: &SessionError, retries: &mut Retries) {
        if self.may_be_denial(error) {
            // Log each distinct error, because each node may have its own.
            let error = Chain(error).to_string();
            if retries.reported.len() < MAX_REPORTED && !retries.reported.contains(&error) {
                warn!(error, "no session with the control plane; trying again");
                retries.reported.push(error);
            }
        } else if !retries.has_reported_outage && error.named_leader().is_none() && !self.has_lease() {
            warn!(error = %Chain(error), "the control plane is not reachable yet; retrying");
            retries.has_reported_outage = true;
        }
    }

    /// Stops all connectors and tasks after the cluster has rejected this worker. Lease expiry is not enough, because
    /// sinks and exactly-once sources keep running without a lease.
    fn give_up_units(&self) {
        if !self.outputs.wanted.borrow().units.is_empty() {
            warn!("the cluster has rejected this worker, so it stops all connectors and tasks");
            self.outputs.wanted.send_replace(Arc::default());
        }
    }

    /// Whether the session may have failed because of a certificate or the worker configuration, which an operator must
    /// fix.
    fn may_be_denial(&self, ended: &SessionError) -> bool {
        let SessionError::Refused { source, .. } = ended else {
            return self.dialer.has_tls()
                || matches!(
                    ended,
                    SessionError::Foreign { .. }
                        | SessionError::WrongPort { .. }
                        | SessionError::TooOld { .. }
                );
        };
        let is_rejection = matches!(
            source.code(),
            Code::FailedPrecondition | Code::AlreadyExists | Code::InvalidArgument
        );
        is_rejection || (self.dialer.has_tls() && ended.named_leader().is_none())
    }

    fn has_lease(&self) -> bool {
        let lease = *self.outputs.lease.borrow();
        lease.is_some_and(|term| term.until > Instant::now())
    }

    /// Registers with the leader, and runs the session until it ends.
    async fn serve(&mut self, mut leader: Leader, stop: &CancellationToken) -> Result<Ended, SessionError> {
        let held = self.outbox.begin_session();
        let failures = self.plugins.borrow().load_failures.clone();
        let register = encode::register(&self.identity, failures, &held, self.failed_after_ms);

        let first_sent = Instant::now();
        let term = leader.term;
        let mut search = Search::default();
        let registered = tokio::select! {
            registered = leader.register(register) => registered?,
            next = self.nodes.successor(&mut search, term, Some(first_sent)) => return Ok(Ended::Replaced(Box::new(next))),
            () = stop.cancelled() => return Ok(Ended::Left),
        };
        drop(search);

        info!(
            endpoint = leader.endpoint,
            lease_ms = registered.lease_ms,
            units = held.len(),
            "registered with the control plane"
        );
        self.mark_registered(&leader.endpoint);
        self.exchange(leader, &registered, first_sent, stop).await
    }

    /// Exchanges messages with the leader until the session ends. The registration was sent at `first_sent`.
    async fn exchange(
        &mut self,
        mut leader: Leader,
        registered: &v1::Registered,
        first_sent: Instant,
        stop: &CancellationToken,
    ) -> Result<Ended, SessionError> {
        let mut gaps = self.health.begin_session();
        let lease = Lease::new(Duration::from_millis(u64::from(registered.lease_ms)), first_sent);
        let mut stream = Stream::new(leader.outgoing.clone(), lease);
        stream.kafka_state(self.kafka_error.borrow_and_update().clone());
        let mut heartbeat = beats(registered.heartbeat_interval_ms);
        let departure = self.departure.clone();
        let mut announced = pin!(departure::announce(
            leader.channel.clone(),
            self.identity.worker_id.clone(),
            self.identity.process_id.clone(),
            departure.clone()
        ));
        let term = leader.term;
        let mut search = Search::default();

        loop {
            tokio::select! {
                message = leader.receive() => self.receive(&mut stream, &gaps, message?)?,
                _tick = heartbeat.tick() => self.heartbeat(&mut stream),
                room = stream.room(), if stream.has_messages() => {
                    stream.send_next(room.map_err(|_| SessionError::Closed)?);
                }
                // Announce the departure while the session keeps running, because stopping tasks still have to commit.
                () = &mut announced, if !departure.noted.is_cancelled() => {}
                () = self.outbox.news(), if stream.is_free() => self.take_news(&mut stream, gaps.take()),
                reports = gaps.next(), if stream.is_free() => stream.enqueue_each(reports),
                answer = self.answers.next() => stream.enqueue(FromWorker::Answer(answer)),
                report = self.limits.next(), if stream.is_free() => stream.enqueue(report),
                reports = self.health.next(), if stream.is_free() => stream.enqueue_each(reports),
                reports = self.copies.next(), if stream.is_free() => stream.enqueue_each(reports),
                Ok(()) = self.kafka_error.changed() => {
                    let error = self.kafka_error.borrow_and_update().clone();
                    if error.is_none() {
                        // Send a heartbeat now: it carries the Kafka cluster id, without which nothing is assigned.
                        self.heartbeat(&mut stream);
                    }
                    stream.kafka_state(error);
                }
                Ok(()) = self.plugins.changed(), if !stream.has_commit_in_flight() => return Ok(Ended::PluginsChanged),
                next = self.nodes.successor(&mut search, term, stream.unanswered_since()) => {
                    return Ok(Ended::Replaced(Box::new(next)));
                }
                // Treat the connection as dead if no heartbeat is acknowledged within one lease period.
                () = stream.silent_for_too_long() => return Err(SessionError::Closed),
                () = stop.cancelled() => return self.leave(stream, gaps, leader.incoming).await,
            }
        }
    }

    fn mark_registered(&mut self, endpoint: &str) {
        self.outputs.membership.registered(endpoint);
        self.outputs.registered.send_replace(true);
        self.outputs
            .control_plane
            .send_replace(open::for_users(&self.dialer, endpoint));
        self.assigned = Assigned::default();
        self.answers.forget();
        self.copies.begin_session();
    }

    fn heartbeat(&self, stream: &mut Stream) {
        stream.heartbeat(self.identity.kafka_cluster_id.get().cloned().unwrap_or_default());
        if self.outputs.verdicts.take_scraped() {
            stream.enqueue(FromWorker::VerdictsScraped(v1::VerdictsScraped {}));
        }
    }

    /// Takes the pending messages. The gaps are sent first, so that each gap is stored before any offset that moves
    /// past it.
    fn take_news(&self, stream: &mut Stream, gaps: Vec<FromWorker>) {
        stream.enqueue_each(gaps);
        stream.enqueue_all(self.outbox.take(stream.has_commit_in_flight()));
    }

    /// Sends the remaining messages and `Goodbye`, and waits until the control plane has stored the `Goodbye`.
    async fn leave(
        &mut self,
        mut stream: Stream,
        gaps: GapReporter,
        mut incoming: tonic::Streaming<v1::ControlMessage>,
    ) -> Result<Ended, SessionError> {
        self.take_news(&mut stream, gaps.finish());
        stream.send_last(FromWorker::Goodbye(v1::Goodbye {})).await?;
        // The control plane closes the stream once `Goodbye` is written. Ignore any other messages.
        while let Ok(Some(_late)) = incoming.message().await {}
        Ok(Ended::Left)
    }

    fn receive(
        &mut self,
        stream: &mut Stream,
        gaps: &GapReporter,
        message: v1::ControlMessage,
    ) -> Result<(), SessionError> {
        let Some(message) = message.message else {
            return Ok(());
        };
        match message {
            FromControlPlane::Registered(_) | FromControlPlane::Confirm(_) => {}
            FromControlPlane::RateShares(shares) => self.limits.apply(shares),
            FromControlPlane::GapReportHandled(response) => gaps.handle(response)?,
            FromControlPlane::CopyReport(report) => self.copies.receive(report),
            FromControlPlane::Verdicts(verdicts) => self.outputs.verdicts.replace(verdicts),
            FromControlPlane::HeartbeatAck(ack) => {
                self.outputs.membership.heartbeat_acknowledged();
                self.clients.add_member_tags(ack.member_tags);
                if stream.heartbeat_answered(ack.sequence) {
                    self.renew_lease(stream);
                }
            }
            FromControlPlane::AssignmentChange(change) => {
                if let Some(wanted) = self.assigned.change(change)? {
                    self.want(stream, wanted);
                }
            }
            FromControlPlane::OffsetCommitted(answer) => {
                stream.commit_answered(&answer);
                // Send the commits that were queued in the meantime.
                self.outbox.wake_session();
            }
            FromControlPlane::OffsetsFound(answer) => stream.read_answered(answer),
            FromControlPlane::Request(request) => self.answers.start(request),
        }
        Ok(())
    }

    fn want(&self, stream: &mut Stream, wanted: Wanted) {
        debug!(units = wanted.units.len(), "assignment received");
        self.outputs.wanted.send_replace(Arc::new(wanted));
        // Publish the lease after the assignment, so that the reconciler never sees the new lease with the old
        // assignment.
        stream.lease.assigned();
        self.renew_lease(stream);
    }

    fn renew_lease(&self, stream: &Stream) {
        if let Some(term) = stream.lease.term() {
            self.outputs.lease.send_replace(Some(term));
        }
    }
}

fn beats(interval_ms: u32) -> tokio::time::Interval {
    let mut beats = tokio::time::interval(Duration::from_millis(u64::from(interval_ms.max(1))));
    beats.set_missed_tick_behavior(MissedTickBehavior::Delay);
    beats
}
