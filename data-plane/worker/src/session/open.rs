//! Opens a stream to the leader, and registers on it.

use std::time::Duration;

use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use towpath_transport::Dialer;
use towpath_types::Protocol;
use towpath_wire::v1::control_message::Message as FromControlPlane;
use towpath_wire::v1::worker_message::Message as FromWorker;
use towpath_wire::v1::worker_sessions_client::WorkerSessionsClient;
use towpath_wire::{previous_release, v1};

use super::{REGISTRATION_TIMEOUT, SessionError};

/// The connection timeout, after which the node is asked again.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The keepalive interval and timeout while a proxied request is waiting.
const KEEPALIVE: Duration = Duration::from_secs(2);
/// The maximum incoming message size. It must fit the whole assignment of a worker with thousands of large
/// configurations.
const MAX_MESSAGE_BYTES: usize = 256 * 1024 * 1024;
/// The capacity of the outgoing channel. It is small because a heartbeat has to queue behind these messages.
const OUTGOING_LIMIT: usize = 4;
/// The gRPC metadata key in which the leader gives its Raft term.
const TERM_METADATA: &str = "towpath-term";

/// Returns a separate channel for proxied REST requests, which may be large. It connects on first use.
pub(super) fn for_users(dialer: &Dialer, endpoint: &str) -> Option<Channel> {
    let endpoint = dialer.endpoint(endpoint).ok()?;
    let endpoint = endpoint
        .connect_timeout(CONNECT_TIMEOUT)
        .http2_keep_alive_interval(KEEPALIVE)
        .keep_alive_timeout(KEEPALIVE);
    Some(dialer.connect_lazy(&endpoint))
}

/// A stream that a leader has accepted.
pub(super) struct Leader {
    pub(super) endpoint: String,
    /// The leader's Raft term.
    pub(super) term: Option<u64>,
    /// The connection to the leader, for requests outside the stream.
    pub(super) channel: Channel,
    pub(super) outgoing: mpsc::Sender<v1::WorkerMessage>,
    pub(super) incoming: tonic::Streaming<v1::ControlMessage>,
}

/// Opens a stream without sending anything on it. Fails unless the node is the leader.
pub(super) async fn open(dialer: &Dialer, endpoint: &str) -> Result<Leader, SessionError> {
    let connect = |source| SessionError::Connect {
        endpoint: endpoint.to_owned(),
        source,
    };
    let target = dialer
        .endpoint(endpoint)
        .map_err(connect)?
        .connect_timeout(CONNECT_TIMEOUT);
    let channel = dialer.connect(&target).await.map_err(connect)?;

    let mut client = WorkerSessionsClient::new(channel.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES);
    let (outgoing, receiver) = mpsc::channel(OUTGOING_LIMIT);
    let response = tokio::time::timeout(REGISTRATION_TIMEOUT, client.open(ReceiverStream::new(receiver)))
        .await
        .map_err(|_| SessionError::NotRegistered)?
        .map_err(|status| SessionError::from_status(endpoint, status))?;

    let term = response.metadata().get(TERM_METADATA);
    Ok(Leader {
        endpoint: endpoint.to_owned(),
        term: term.and_then(|term| term.to_str().ok()?.parse().ok()),
        channel,
        outgoing,
        incoming: response.into_inner(),
    })
}

impl Leader {
    /// Sends the registration and waits for its answer.
    pub(super) async fn register(&mut self, register: v1::Register) -> Result<v1::Registered, SessionError> {
        let registration = async {
            // Ignore a send error. If the leader has already closed the stream, the next receive returns its reason.
            let _closed = send(&self.outgoing, FromWorker::Register(register)).await;
            loop {
                match self.receive().await?.message {
                    Some(FromControlPlane::Confirm(_)) => {
                        send(&self.outgoing, FromWorker::Confirmed(v1::Confirmed {})).await?;
                    }
                    Some(FromControlPlane::Registered(registered)) => return Ok(registered),
                    Some(_) | None => return Err(SessionError::Closed),
                }
            }
        };
        let registered = tokio::time::timeout(REGISTRATION_TIMEOUT, registration)
            .await
            .map_err(|_| SessionError::NotRegistered)??;

        if previous_release::leader_protocol(&registered) < Protocol::PREVIOUS {
            let endpoint = self.endpoint.clone();
            return Err(SessionError::TooOld { endpoint });
        }
        Ok(registered)
    }

    /// Waits for the leader's next message. Cancel safe.
    pub(super) async fn receive(&mut self) -> Result<v1::ControlMessage, SessionError> {
        let message = self.incoming.message().await;
        message
            .map_err(|status| SessionError::from_status(&self.endpoint, status))?
            .ok_or(SessionError::Closed)
    }
}

async fn send(outgoing: &mpsc::Sender<v1::WorkerMessage>, message: FromWorker) -> Result<(), SessionError> {
    let message = v1::WorkerMessage {
        message: Some(message),
    };
    outgoing.send(message).await.map_err(|_| SessionError::Closed)
}
