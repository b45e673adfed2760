//! Opens the stream and registers.

use std::time::Duration;

use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use towpath_transport::Dialer;
use towpath_wire::v1;
use towpath_wire::v1::control_message::Message as FromControlPlane;
use towpath_wire::v1::worker_message::Message as FromWorker;
use towpath_wire::v1::worker_sessions_client::WorkerSessionsClient;

use super::{REGISTRATION_TIMEOUT, SessionError};

/// After this time another node of the control plane is tried.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Interval and time-out of keep-alives while a request of a user waits.
const KEEPALIVE: Duration = Duration::from_secs(2);
/// Largest message taken: the whole desired set of a worker with thousands of large configurations.
const MAX_MESSAGE_BYTES: usize = 256 * 1024 * 1024;

/// An address as a URI.
pub(super) fn with_scheme(address: &str, dialer: &Dialer) -> String {
    if address.contains("://") {
        address.to_owned()
    } else if dialer.has_tls() {
        format!("https://{address}")
    } else {
        format!("http://{address}")
    }
}

type Messages = (mpsc::Sender<v1::WorkerMessage>, mpsc::Receiver<v1::WorkerMessage>);

/// A connection of its own for requests of users, which may be long. It is made when the first of them comes.
pub(super) fn for_users(dialer: &Dialer, endpoint: &str) -> Option<Channel> {
    let endpoint = dialer.endpoint(endpoint).ok()?;
    let endpoint = endpoint
        .connect_timeout(CONNECT_TIMEOUT)
        .tcp_nodelay(true)
        .http2_keep_alive_interval(KEEPALIVE)
        .keep_alive_timeout(KEEPALIVE);
    Some(dialer.connect_lazy(&endpoint))
}

/// A stream that was opened.
pub(super) struct Opened {
    /// The connection, for requests beside the stream: to the node that leads.
    pub(super) channel: Channel,
    pub(super) incoming: tonic::Streaming<v1::ControlMessage>,
    pub(super) registered: v1::Registered,
}

/// Opens a stream, sends the registration and waits for its answer.
pub(super) async fn open(
    dialer: &Dialer,
    endpoint: &str,
    (outgoing, receiver): Messages,
    register: FromWorker,
) -> Result<Opened, SessionError> {
    let connect = |source| SessionError::Connect {
        endpoint: endpoint.to_owned(),
        source,
    };
    let refused = |status| SessionError::from_status(endpoint, status);
    let target = dialer
        .endpoint(endpoint)
        .map_err(connect)?
        .connect_timeout(CONNECT_TIMEOUT)
        .tcp_nodelay(true);
    let channel = dialer.connect(&target).await.map_err(connect)?;
    let mut client = WorkerSessionsClient::new(channel.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES);
    say(&outgoing, register).await?;
    let registration = async {
        let mut incoming = client
            .open(ReceiverStream::new(receiver))
            .await
            .map_err(refused)?
            .into_inner();
        let mut answer = incoming.message().await.map_err(refused)?;
        // A control plane of an older version does not ask.
        if is_question(answer.as_ref()) {
            say(&outgoing, FromWorker::Confirmed(v1::Confirmed {})).await?;
            answer = incoming.message().await.map_err(refused)?;
        }
        match answer.and_then(|message| message.message) {
            Some(FromControlPlane::Registered(registered)) => Ok(Opened {
                channel,
                incoming,
                registered,
            }),
            Some(_) | None => Err(SessionError::Closed),
        }
    };
    tokio::time::timeout(REGISTRATION_TIMEOUT, registration)
        .await
        .map_err(|_| SessionError::NotRegistered)?
}

async fn say(outgoing: &mpsc::Sender<v1::WorkerMessage>, message: FromWorker) -> Result<(), SessionError> {
    let message = v1::WorkerMessage {
        message: Some(message),
    };
    outgoing.send(message).await.map_err(|_| SessionError::Closed)
}

/// Whether the control plane asks if this connection is still used.
fn is_question(message: Option<&v1::ControlMessage>) -> bool {
    let said = message.and_then(|message| message.message.as_ref());
    matches!(said, Some(FromControlPlane::Confirm(_)))
}
