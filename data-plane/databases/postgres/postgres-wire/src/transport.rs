//! The socket and its TLS layer.

use std::io;
use std::path::Path;

use bytes::BytesMut;
use openssl::hash::MessageDigest;
use openssl::nid::Nid;
use openssl::ssl::{SslConnector, SslRef};
use postgres_protocol::message::frontend;
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt};
use towpath_database::lookup::is_unknown_host;
use towpath_database::socket::{self, Address, HandshakeError, Stream};
use towpath_database::tls::TlsMode;

use crate::error::{self, Error};
use crate::inbox::{Frame, Inbox};
use crate::settings::{Host, Settings};

/// Everything that is needed to reach one server. A cancel request takes the same route as its session.
#[derive(Clone)]
pub(crate) struct Route {
    pub(crate) address: Address,
    pub(crate) host_name: String,
    /// `None` for an unencrypted connection.
    pub(crate) tls: Option<SslConnector>,
    pub(crate) tls_mode: TlsMode,
    pub(crate) has_keepalive: bool,
}

/// An open connection that sends and receives protocol messages.
pub(crate) struct Transport {
    pub(crate) stream: Box<dyn Stream>,
    pub(crate) inbox: Inbox,
    /// Encoded messages that have not been sent yet.
    pub(crate) outbox: BytesMut,
    pub(crate) is_encrypted: bool,
    /// The `tls-server-end-point` data for SCRAM channel binding.
    pub(crate) certificate_hash: Option<Vec<u8>>,
}

/// Resolves a host name, within the connect timeout.
pub(crate) async fn resolve(host: &Host, settings: &Settings) -> Result<Vec<Address>, Error> {
    if socket::is_path(&host.name) {
        let file = format!(".s.PGSQL.{}", host.port);
        return Ok(vec![Address::Unix(Path::new(&host.name).join(file))]);
    }

    let lookup = tokio::net::lookup_host((host.name.as_str(), host.port));
    let result = tokio::time::timeout(settings.connect_timeout, lookup).await;
    match result.unwrap_or_else(|elapsed| Err(elapsed.into())) {
        Ok(addresses) => Ok(addresses.map(Address::Tcp).collect()),
        Err(error) if is_unknown_host(&error) => {
            Err(Error::transient(format!("{error}; check `database.hostname`")).with_key("database.hostname"))
        }
        Err(error) => Err(unreachable_server(&error)),
    }
}

pub(crate) fn unreachable_server(error: &io::Error) -> Error {
    Error::transient(format!(
        "{error}; check `database.hostname` and `database.port`, and that the server is up"
    ))
}

pub(crate) fn not_postgres() -> Error {
    Error::setting(
        "database.port",
        "the server does not use PostgreSQL's protocol; check `database.hostname` and `database.port`",
    )
}

impl Transport {
    pub(crate) async fn open(route: &Route) -> Result<Self, Error> {
        let socket = socket::connect(&route.address, route.has_keepalive).await;
        let mut socket = socket.map_err(|error| unreachable_server(&error))?;
        let Some(connector) = &route.tls else {
            return Ok(Self::new(socket));
        };
        match request_tls(&mut socket)
            .await
            .map_err(|error| error::from_io(&error))?
        {
            b'S' => {
                let stream = socket::handshake(socket, connector, route.tls_mode, &route.host_name).await;
                let stream = stream.map_err(handshake_error)?;
                Ok(Self {
                    is_encrypted: true,
                    certificate_hash: certificate_hash(stream.ssl()),
                    ..Self::new(Box::new(stream))
                })
            }
            b'N' if route.tls_mode == TlsMode::Prefer => Ok(Self::new(socket)),
            b'N' => Err(Error::setting(
                "database.sslmode",
                "the server does not support TLS; set `ssl = on` on the server, or change `database.sslmode`",
            )),
            // Do not show the server's error text, because it is not authenticated.
            b'E' => Err(Error::transient(
                "the server could not start a session; see its log",
            )),
            _ => Err(not_postgres()),
        }
    }

    fn new(stream: Box<dyn Stream>) -> Self {
        Self {
            stream,
            inbox: Inbox::default(),
            outbox: BytesMut::new(),
            is_encrypted: false,
            certificate_hash: None,
        }
    }

    pub(crate) async fn flush(&mut self) -> Result<(), Error> {
        flush(&mut self.stream, &mut self.outbox).await
    }

    pub(crate) async fn fill(&mut self) -> Result<(), Error> {
        self.inbox.fill(&mut self.stream).await
    }

    pub(crate) async fn next(&mut self) -> Result<Frame, Error> {
        loop {
            match self.inbox.try_next()? {
                Some(frame) => return Ok(frame),
                None => self.fill().await?,
            }
        }
    }
}

/// Sends `outbox`. If the future is dropped, the unsent part stays in `outbox`, so no message is ever cut short.
pub(crate) async fn flush(
    stream: &mut (impl AsyncWrite + Unpin),
    outbox: &mut BytesMut,
) -> Result<(), Error> {
    let failed = |error| error::from_io(&error);
    stream.write_all_buf(outbox).await.map_err(failed)?;
    stream.flush().await.map_err(failed)
}

/// Asks the server for TLS, and returns its answer. Exactly one byte is read, so no unencrypted data can be mistaken
/// for encrypted data.
async fn request_tls(socket: &mut Box<dyn Stream>) -> io::Result<u8> {
    let mut request = BytesMut::new();
    frontend::ssl_request(&mut request);
    socket.write_all(&request).await?;
    socket.read_u8().await
}

fn handshake_error(error: HandshakeError) -> Error {
    match error {
        HandshakeError::Untrusted(_) => Error::setting(
            "database.sslrootcert",
            format!(
                "{error}; set `database.sslrootcert` to the CA that signed it, and with `verify-full` set \
                 `database.hostname` to a name in the certificate"
            ),
        ),
        HandshakeError::Failed(_) => Error::setting(
            "database.sslmode",
            format!("{error}; check the TLS settings of the server"),
        ),
        HandshakeError::Lost(_) => Error::transient(error.to_string()),
    }
}

/// Hashes the server's certificate as RFC 5929 specifies. `None` if its signature algorithm names no hash function.
fn certificate_hash(session: &SslRef) -> Option<Vec<u8>> {
    let certificate = session.peer_certificate()?;
    let signature = certificate.signature_algorithm().object().nid();
    let named = signature.signature_algorithms()?.digest;
    let is_weak = [Nid::MD5, Nid::SHA1].contains(&named);
    let digest = MessageDigest::from_nid(if is_weak { Nid::SHA256 } else { named })?;
    Some(certificate.digest(digest).ok()?.to_vec())
}
