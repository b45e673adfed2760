//! The worker's session with the control plane: one gRPC stream, reopened whenever it breaks. The session runs on its
//! own thread, and is stopped after all connectors and tasks have ended.

mod assigned;
mod copies;
mod departure;
mod encode;
mod gaps;
mod health;
mod lease;
mod limits;
mod open;
mod stream;

use std::collections::HashMap;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::CancellationToken;
use tonic::Code;
use tonic::transport::Channel;
use towpath_backoff::Backoff;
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
use stream::Stream;

/// The capacity of the outgoing channel. It is small because a heartbeat has to queue behind these messages.
const OUTGOING_LIMIT: usize = 4;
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
/// The gRPC metadata key that marks a worker as rejected for having a different `group.id` or Kafka cluster.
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
    pub(crate) endpoints: Vec<String>,
    pub(crate) dialer: Dialer,
    pub(crate) identity: Identity,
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

    fn is_redirect(&self) -> bool {
        matches!(self, Self::Refused { source, .. } if source.metadata().contains_key(LEADER_METADATA))
    }
}

/// Why the worker itself ended a session.
enum Ended {
    /// The worker has stopped, so there is no next session.
    Left,
    /// The plugins have changed, so the worker registers again. Connectors and tasks keep running.
    PluginsChanged,
}

impl Session {
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        let mut quick = Backoff::new(FIRST_RECONNECT, MAX_RECONNECT_IN_LEASE);
        let mut backoff = Backoff::new(FIRST_RECONNECT, MAX_RECONNECT);
        let mut endpoint = 0;
        let mut reported = Vec::new();
        while !stop.is_cancelled() {
            let address = self.endpoints[endpoint % self.endpoints.len()].clone();
            let served = self.serve(&address, &stop).await;
            self.copies.end_session();
            self.outputs.verdicts.replace(v1::WorkerVerdicts::default());
            let ended = match served {
                Ok(Ended::Left) => break,
                Ok(Ended::PluginsChanged) => {
                    self.identity.plugins = crate::registry::registered(&self.plugins.borrow_and_update());
                    continue;
                }
                Err(ended) => ended,
            };
            self.outputs.membership.disconnected();
            self.outputs.control_plane.send_replace(None);
            if self.outputs.registered.send_replace(false) {
                quick.reset();
                backoff.reset();
                reported.clear();
                warn!(error = %towpath_connect::error::Chain(&ended), "lost the control plane; reconnecting");
            } else if self.may_be_denial(&ended) {
                // Log each distinct error, not only the first, which may just be a follower's redirect.
                let error = towpath_connect::error::Chain(&ended).to_string();
                if reported.len() < MAX_REPORTED && !reported.contains(&error) {
                    warn!(error, "no session with the control plane; trying again");
                    reported.push(error);
                }
            } else if backoff.attempts() == 0 && !self.has_lease() {
                warn!(error = %towpath_connect::error::Chain(&ended), "the control plane is not reachable yet; retrying");
            }
            if matches!(ended, SessionError::Foreign { .. }) && !self.has_lease() {
                self.give_up_units();
            }
            endpoint = self.follow_hint(&ended, endpoint);
            // Reconnect quickly: a new leader waits only one lease period before it reassigns this worker's units.
            let wait = if self.has_lease() || ended.is_redirect() {
                quick.next_wait()
            } else {
                backoff.next_wait()
            };
            tokio::select! { () = tokio::time::sleep(wait) => {}, () = stop.cancelled() => {} }
        }
    }

    /// Stops all connectors and tasks after the cluster has rejected this worker. Lease expiry is not enough, because
    /// sinks and exactly-once sources keep running without a lease.
    fn give_up_units(&self) {
        if !self.outputs.wanted.borrow().units.is_empty() {
            warn!("this worker does not belong to the cluster, so it stops all connectors and tasks");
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
                    SessionError::Foreign { .. } | SessionError::WrongPort { .. }
                );
        };
        let is_rejection = matches!(
            source.code(),
            Code::FailedPrecondition | Code::AlreadyExists | Code::InvalidArgument
        );
        is_rejection || (self.dialer.has_tls() && !ended.is_redirect())
    }

    fn has_lease(&self) -> bool {
        let lease = *self.outputs.lease.borrow();
        lease.is_some_and(|term| term.until > Instant::now())
    }

    /// Returns the index of the endpoint to try next: the leader if a follower has named it, or else the next in the
    /// list.
    fn follow_hint(&mut self, ended: &SessionError, endpoint: usize) -> usize {
        let SessionError::Refused { source, .. } = ended else {
            return endpoint + 1;
        };
        let Some(leader) = source
            .metadata()
            .get(LEADER_METADATA)
            .and_then(|leader| leader.to_str().ok())
        else {
            return endpoint + 1;
        };
        let leader = open::with_scheme(leader, &self.dialer);
        self.endpoints
            .iter()
            .position(|known| *known == leader)
            .unwrap_or_else(|| {
                self.endpoints.push(leader);
                self.endpoints.len() - 1
            })
    }

    /// Runs one session until it ends.
    async fn serve(&mut self, endpoint: &str, stop: &CancellationToken) -> Result<Ended, SessionError> {
        let (outgoing, receiver) = mpsc::channel(OUTGOING_LIMIT);
        let held = self.outbox.begin_session();
        let failures = self.plugins.borrow().load_failures.clone();
        let register = encode::register(&self.identity, failures, &held, self.failed_after_ms);
        let register = FromWorker::Register(register);
        let first_sent = Instant::now();
        let open::Opened {
            channel,
            mut incoming,
            registered,
        } = tokio::select! {
            opened = open::open(&self.dialer, endpoint, (outgoing.clone(), receiver), register) => opened?,
            () = stop.cancelled() => return Ok(Ended::Left),
        };
        info!(
            endpoint,
            lease_ms = registered.lease_ms,
            units = held.len(),
            "registered with the control plane"
        );
        self.mark_registered(endpoint, &registered);
        let mut gaps = self.health.begin_session(&registered);
        let lease = Lease::new(Duration::from_millis(u64::from(registered.lease_ms)), first_sent);
        let mut stream = Stream::new(outgoing, lease, registered.takes_parts);
        stream.kafka_state(self.kafka_error.borrow_and_update().clone());
        let mut heartbeat = beats(registered.heartbeat_interval_ms);
        let departure = self.departure.clone();
        let mut announced = pin!(departure::announce(
            channel,
            self.identity.worker_id.clone(),
            self.identity.process_id.clone(),
            departure.clone()
        ));
        loop {
            tokio::select! {
                message = incoming.message() => {
                    let message = message
                        .map_err(|status| SessionError::from_status(endpoint, status))?
                        .ok_or(SessionError::Closed)?;
                    self.receive(&mut stream, &mut gaps, message)?;
                }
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
                // Treat the connection as dead if no heartbeat is acknowledged within one lease period.
                () = stream.silent_for_too_long() => return Err(SessionError::Closed),
                () = stop.cancelled() => return self.leave(stream, gaps, incoming).await,
            }
        }
    }

    fn mark_registered(&mut self, endpoint: &str, registered: &v1::Registered) {
        self.outputs.membership.registered(endpoint);
        self.outputs.registered.send_replace(true);
        self.outputs
            .control_plane
            .send_replace(open::for_users(&self.dialer, endpoint));
        self.assigned = Assigned::default();
        self.answers.forget();
        self.copies.begin_session(registered.takes_copy_reports);
    }

    fn heartbeat(&self, stream: &mut Stream) {
        stream.heartbeat(self.identity.kafka_cluster_id.get().cloned().unwrap_or_default());
        if self.outputs.verdicts.take_scraped() {
            stream.enqueue(FromWorker::VerdictsScraped(v1::VerdictsScraped {}));
        }
    }

    /// The gaps are sent first, so that they are stored before the offsets past them.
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
        gaps: &mut GapReporter,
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
                if stream.heartbeat_answered(ack.sequence) {
                    self.renew_lease(stream);
                }
            }
            FromControlPlane::Assignment(assignment) => {
                self.want(stream, Assigned::whole(assignment)?);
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
