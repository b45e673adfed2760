//! A worker session: one task that runs from the worker's first message to its last. The session ends when the worker
//! disconnects, a newer session replaces it, its lease expires, or this node loses leadership or stops.

use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tonic::{Code, Streaming};
use towpath_raft::Reads as _;
use towpath_state::{Change, Registration, Replaces};
use towpath_types::{Chain, Protocol, SessionId};
use towpath_wire::v1;
use towpath_wire::v1::control_message::Message as ToWorker;
use towpath_wire::v1::worker_message::Message as FromWorker;

use super::admission::{self, Claim};
use super::end::{REGISTRATION_DEADLINE, SessionEnd};
use super::live::{LiveSession, Outbound};
use super::log::SessionLog;
use super::registration::{self, Registered, RegistrationError};
use super::reports::{self, Report};
use super::{Sessions, assignments, copy_relay, messages, ports, task_sets};
use crate::clock::automatic_origin;
use crate::guard::Permit;

/// Maximum reports queued for the log. When the queue is full, the session stops reading from the worker.
const MAX_REPORTS: usize = 1_024;
/// Maximum task set parts queued for assembly, which is fast.
const MAX_PARTS: usize = 16;
/// How long to keep writing a worker's queued reports after it has disconnected.
const LAST_REPORTS_DEADLINE: Duration = Duration::from_secs(2);
/// Heartbeats per lease period, so that losing one is harmless.
const HEARTBEATS_PER_LEASE: u32 = 3;

type Inbound = Streaming<v1::WorkerMessage>;

/// The remote end of a session. Both fields are `None` in the simulation, which has no ports.
pub(super) struct Caller {
    pub(super) host: Option<IpAddr>,
    pub(super) permit: Option<Arc<Permit>>,
}

pub(super) async fn run(sessions: Sessions, mut inbound: Inbound, outbound: Outbound, caller: Caller) {
    let begun = tokio::select! {
        biased;
        begun = begin(&sessions, &mut inbound, caller, &outbound) => begun,
        () = sessions.stop.cancelled() => Err(SessionEnd::Stopping),
    };
    let session = match begun {
        Ok(session) => session,
        Err(SessionEnd::Unused) => return,
        Err(ending) => {
            tracing::warn!(error = %Chain(&ending), "worker session refused");
            if let Some(status) = ending.to_status() {
                // The worker may have disconnected already.
                let _told = outbound.try_send(Err(status)).is_ok();
            }
            return;
        }
    };

    let worker = &session.reporter.worker;
    tracing::info!(%worker, session = %session.reporter.session, "worker registered");
    let ending = Box::pin(serve(&sessions, &session, inbound)).await;

    session.questions.end();
    sessions.directory.close(&session);
    tracing::info!(%worker, session = %session.reporter.session, reason = %Chain(&ending), "worker session ended");
    if let Some(status) = ending.to_status() {
        session.say_goodbye(status);
    }

    if matches!(ending, SessionEnd::Closed | SessionEnd::Lost(_)) {
        tokio::select! {
            biased;
            () = sessions.stop.cancelled() => {}
            () = ports::watch(&sessions, &session) => {}
        }
    }
}

async fn begin(
    sessions: &Sessions,
    inbound: &mut Inbound,
    caller: Caller,
    outbound: &Outbound,
) -> Result<Arc<LiveSession>, SessionEnd> {
    let deadline = tokio::time::Instant::now() + REGISTRATION_DEADLINE;
    let introduced = tokio::time::timeout_at(deadline, introduce(sessions, inbound, caller, outbound));
    let registered = introduced.await.map_err(|_| SessionEnd::NeverRegistered)??;

    let reporter = registered.reporter();
    let claim = Claim {
        worker: &reporter.worker,
        group_id: &registered.offer.group_id,
        kafka_cluster_id: &registered.kafka_cluster_id,
    };
    let protocol = registered.offer.protocol;
    sessions
        .store
        .read_local(|state| admission::check_protocol(state, &reporter.worker, protocol))?;
    admission::admit(sessions, claim).await?;
    if let Some(process) = &registered.registration.process
        && sessions.directory.is_taken(&reporter.worker, process)
    {
        let worker = reporter.worker;
        return Err(SessionEnd::Taken { worker });
    }

    // Renew the lease first, so that it does not expire while the registration is being written.
    sessions.directory.heard(&reporter.worker);
    register(sessions, &registered.registration).await?;

    let mut offer = registered.offer;
    sessions.directory.share_keys(&mut offer.plugins);
    let session = Arc::new(LiveSession::new(
        reporter,
        registered.registration.process,
        offer,
        outbound.clone(),
    ));
    if !registered.kafka_cluster_id.is_empty() {
        session.mark_kafka_verified();
    }
    sessions.directory.open(&session);
    Ok(session)
}

/// Reads the registration, and asks the worker to confirm that it still uses this connection.
async fn introduce(
    sessions: &Sessions,
    inbound: &mut Inbound,
    caller: Caller,
    outbound: &Outbound,
) -> Result<Registered, SessionEnd> {
    let first = match inbound.message().await {
        Ok(Some(first)) => first,
        // An oversized or malformed message is an error to report, unlike a stream that the worker has dropped.
        Err(status) if matches!(status.code(), Code::OutOfRange | Code::Internal) => {
            return Err(SessionEnd::Lost(status));
        }
        Ok(None) | Err(_) => return Err(SessionEnd::Unused),
    };

    let id = SessionId::from(uuid::Uuid::new_v4().to_string());
    let mut registered = registration::read(first, id, caller.host).map_err(SessionEnd::BadRegistration)?;
    let registration = &mut registered.registration;
    if let Some(permit) = &caller.permit {
        permit
            .admit_worker(registration.worker.as_str())
            .map_err(SessionEnd::Denied)?;
    }
    // Read the worker's current session before asking for confirmation, so that any registration applied after the
    // worker confirms counts as newer than this one.
    let known = sessions.store.read_local(|state| {
        let known = state.workers().get(&registration.worker);
        known.map(|known| known.session.clone())
    });
    if !registration.held.is_empty() {
        // A worker that still runs units is the same process, reconnecting after a lost connection.
        registration.resumes.clone_from(&known);
    }
    registration.replaces = known.map_or(Replaces::Nobody, Replaces::Session);

    confirm(inbound, outbound).await?;
    Ok(registered)
}

async fn confirm(inbound: &mut Inbound, outbound: &Outbound) -> Result<(), SessionEnd> {
    let question = v1::ControlMessage {
        message: Some(ToWorker::Confirm(v1::Confirm {})),
    };
    outbound
        .send(Ok(question))
        .await
        .map_err(|_| SessionEnd::Closed)?;
    let answer = inbound.message().await.map_err(SessionEnd::Lost)?;
    match answer.ok_or(SessionEnd::Closed)?.message {
        Some(FromWorker::Confirmed(v1::Confirmed {})) => Ok(()),
        _ => Err(SessionEnd::BadRegistration(RegistrationError::NotConfirmed)),
    }
}

async fn register(sessions: &Sessions, registration: &Registration) -> Result<(), SessionEnd> {
    let outcome = sessions
        .store
        .propose_from(Change::RegisterWorker(registration.clone()), automatic_origin())
        .await;
    match outcome.map_err(SessionEnd::NotWritten)? {
        Ok(_) => Ok(()),
        Err(refusal) => Err(SessionEnd::Outdated(refusal)),
    }
}

async fn serve(sessions: &Sessions, session: &LiveSession, inbound: Inbound) -> SessionEnd {
    let lease = sessions.directory.lease().duration;
    let greeting = ToWorker::Registered(v1::Registered {
        session_id: session.reporter.session.as_str().to_owned(),
        lease_ms: millis(lease),
        heartbeat_interval_ms: millis(lease / HEARTBEATS_PER_LEASE),
        protocol: Protocol::CURRENT.get(),
        ..v1::Registered::default()
    });
    if session.send(greeting).await.is_err() {
        return SessionEnd::Closed;
    }

    let log = SessionLog {
        store: &sessions.store,
        directory: &sessions.directory,
        session,
    };
    let (reports_in, reports) = mpsc::channel(MAX_REPORTS);
    let (parts_in, parts) = mpsc::channel(MAX_PARTS);
    let mut writing = pin!(reports::write(log, reports));
    let lanes = Lanes {
        reports: reports_in,
        task_sets: parts_in,
    };

    // Biased, so that the simulation is reproducible from its seed. No branch completes before the session ends, so
    // none starves the others.
    let ending = tokio::select! {
        biased;
        ending = listen(sessions, session, inbound, lanes) => ending,
        ending = &mut writing => ending,
        ending = task_sets::write(log, parts) => ending,
        ending = assignments::tell(sessions, session) => ending,
        ending = copy_relay::relay(sessions, session) => ending,
        ending = send_verdicts(sessions, session) => ending,
        ending = ports::find(sessions, session) => ending,
        () = session.over.cancelled() => SessionEnd::Over,
        () = sessions.stop.cancelled() => SessionEnd::Stopping,
    };

    if matches!(ending, SessionEnd::Closed | SessionEnd::Lost(_))
        && tokio::time::timeout(LAST_REPORTS_DEADLINE, writing)
            .await
            .is_err()
    {
        tracing::warn!(worker = %session.reporter.worker, "timed out writing the worker's last reports");
    }
    ending
}

async fn send_verdicts(sessions: &Sessions, session: &LiveSession) -> SessionEnd {
    let mut overlays = sessions.directory.overlays.subscribe();
    let mut sent = v1::WorkerVerdicts::default();
    loop {
        let due = overlays
            .borrow_and_update()
            .workers
            .get(&session.reporter.worker)
            .cloned();
        if let Some(due) = due.filter(|due| session.offer.failed_after.is_some() && *due != sent) {
            sent.clone_from(&due);
            if session.send(ToWorker::Verdicts(due)).await.is_err() {
                return SessionEnd::Closed;
            }
        }
        if overlays.changed().await.is_err() {
            return SessionEnd::Stopping;
        }
    }
}

fn millis(duration: Duration) -> u32 {
    u32::try_from(duration.as_millis()).unwrap_or(u32::MAX)
}

/// Queues for the messages that must be written to the log.
struct Lanes {
    reports: mpsc::Sender<Report>,
    task_sets: mpsc::Sender<v1::TaskConfigsPart>,
}

/// Reads the worker's messages. Answers heartbeats immediately, and queues everything that goes to the log.
async fn listen(
    sessions: &Sessions,
    session: &LiveSession,
    mut inbound: Inbound,
    lanes: Lanes,
) -> SessionEnd {
    loop {
        let message = match inbound.message().await {
            Ok(Some(message)) => message,
            Ok(None) => return SessionEnd::Closed,
            Err(status) => return SessionEnd::Lost(status),
        };
        // Invariant 5: a heartbeat that arrives after the lease has expired is not acknowledged.
        if !sessions.directory.renew_lease(session) {
            return SessionEnd::Over;
        }
        if let Err(ending) = hear(sessions, session, message, &lanes).await {
            return ending;
        }
    }
}

async fn hear(
    sessions: &Sessions,
    session: &LiveSession,
    message: v1::WorkerMessage,
    lanes: &Lanes,
) -> Result<(), SessionEnd> {
    let store = &sessions.store;
    let worker = &session.reporter.worker;
    let report = match message.message {
        Some(FromWorker::Heartbeat(heartbeat)) => {
            return answer_heartbeat(sessions, session, heartbeat).await;
        }
        Some(FromWorker::Answer(v1::WorkerAnswer { request_id, answer })) => {
            if let Some(answer) = answer {
                session.questions.answer(request_id, answer);
            }
            return Ok(());
        }
        Some(FromWorker::KafkaState(state)) => {
            sessions.directory.note_kafka_state(session, state.error);
            return Ok(());
        }
        Some(FromWorker::Register(_)) => return Err(SessionEnd::BadRegistration(RegistrationError::Twice)),
        Some(FromWorker::TaskConfigsPart(part)) => return send(&lanes.task_sets, part).await,
        Some(FromWorker::UnitReports(reports)) => {
            let reports = messages::unit_reports(reports).map_err(SessionEnd::BadMessage)?;
            store.read_local(|state| session.observations.note_states(state, worker, &reports));
            Report::Units(reports)
        }
        Some(FromWorker::HealthReports(reports)) => {
            store.read_local(|state| session.observations.note_findings(state, worker, reports));
            return Ok(());
        }
        Some(FromWorker::CopyReport(report)) => {
            store.read_local(|state| sessions.directory.copies.note(state, &session.reporter, report));
            return Ok(());
        }
        Some(FromWorker::VerdictsScraped(_)) => {
            session.mark_scraped();
            return Ok(());
        }
        Some(FromWorker::GapReport(report)) => Report::Gaps(report),
        Some(FromWorker::TopicsUsed(topics)) => Report::Topics(topics),
        Some(FromWorker::OffsetCommit(commit)) => Report::Commit(commit),
        Some(FromWorker::OffsetRead(read)) => Report::Read(read),
        Some(FromWorker::Goodbye(v1::Goodbye {})) => Report::Goodbye,
        Some(FromWorker::RateUsage(usage)) => {
            sessions.directory.rate_limits.note_usage(worker, &usage);
            session.shares_due.notify_one();
            return Ok(());
        }
        Some(FromWorker::MemoryPressure(pressure)) => {
            super::memory_pressure::record(sessions, worker, pressure);
            return Ok(());
        }
        // Ignore unknown messages, which a newer worker may send.
        Some(FromWorker::Confirmed(v1::Confirmed {})) | None => return Ok(()),
    };
    send(&lanes.reports, report).await
}

async fn send<T>(lane: &mpsc::Sender<T>, message: T) -> Result<(), SessionEnd> {
    lane.send(message).await.map_err(|_| SessionEnd::Over)
}

async fn answer_heartbeat(
    sessions: &Sessions,
    session: &LiveSession,
    heartbeat: v1::Heartbeat,
) -> Result<(), SessionEnd> {
    let sequence = heartbeat.sequence;
    // Check on every heartbeat: the worker may have learned the Kafka cluster ID since, or an operator may have changed
    // the identity.
    let claim = Claim {
        worker: &session.reporter.worker,
        group_id: &session.offer.group_id,
        kafka_cluster_id: &heartbeat.kafka_cluster_id,
    };
    admission::admit(sessions, claim).await?;
    if !heartbeat.kafka_cluster_id.is_empty() && session.mark_kafka_verified() {
        sessions.directory.notify();
    }

    // Invariant 5: do not acknowledge unless this node is certainly still the leader. Otherwise a new leader could
    // reassign units while the worker believes that its lease was renewed. A late acknowledgement is safe, because the
    // worker counts its lease from when it sent the heartbeat.
    if !sessions.store.leads_now() {
        tracing::debug!(worker = %session.reporter.worker, sequence, "heartbeat not answered: another node may lead");
        return Ok(());
    }
    let ack = ToWorker::HeartbeatAck(v1::HeartbeatAck {
        sequence,
        member_tags: sessions.directory.member_tags(),
    });
    session.send(ack).await.map_err(|_| SessionEnd::Closed)
}
