//! Creates all gRPC channels to control plane nodes.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use http::Uri;
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use tokio::io::DuplexStream;
use tokio::net::TcpStream;
use tokio::time::Instant;
use tokio_rustls::TlsConnector;
use tonic::transport::{Channel, Endpoint, Error};

use crate::stream::{Stream, Verified};
use crate::{Subject, Tls};

const HTTPS_PORT: u16 = 443;

/// Whether a gRPC call got an HTTP 404 page, as it does from the REST port. tonic reports this only in the message.
pub fn is_not_grpc(status: &tonic::Status) -> bool {
    status.code() == tonic::Code::Internal
        && status.message().ends_with("response with status: 404 Not Found")
}

/// Opens gRPC channels. The default connects without TLS.
#[derive(Debug, Clone, Default)]
pub struct Dialer(Option<Connector>);

/// A replacement for TCP within one process, for tests on a paused clock.
pub trait MemoryNetwork: std::fmt::Debug + Send + Sync {
    /// Opens a connection to `host:port`.
    fn connect(&self, address: &str) -> io::Result<DuplexStream>;
}

#[derive(Debug, Clone)]
enum Connector {
    Tls(TlsClient),
    Memory(Arc<dyn MemoryNetwork>),
}

#[derive(Debug, Clone)]
struct TlsClient {
    tls: Tls,
    accepts: Accepts,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Accepts {
    AnyServer,
    Node,
    NodeOrPlainText,
}

impl Dialer {
    /// A dialer for clients, which may connect through a gateway. Accepts any trusted certificate for the host.
    pub fn to_server(tls: Tls) -> Self {
        Self::with_tls(tls, Accepts::AnyServer)
    }

    /// A dialer for workers and nodes. The server must also present a node certificate.
    pub fn to_node(tls: Tls) -> Self {
        Self::with_tls(tls, Accepts::Node)
    }

    /// A dialer for migrating a cluster to TLS. Falls back to plain text if a node has no TLS yet.
    pub fn to_node_or_plain_text(tls: Tls) -> Self {
        Self::with_tls(tls, Accepts::NodeOrPlainText)
    }

    fn with_tls(tls: Tls, accepts: Accepts) -> Self {
        Self(Some(Connector::Tls(TlsClient { tls, accepts })))
    }

    /// A dialer that connects through `network`, without TLS.
    pub fn in_memory(network: Arc<dyn MemoryNetwork>) -> Self {
        Self(Some(Connector::Memory(network)))
    }

    pub fn has_tls(&self) -> bool {
        matches!(self.0, Some(Connector::Tls(_)))
    }

    /// Creates an endpoint for `host:port` or a URL. Set its timeouts, then pass it to [`Self::connect`] or
    /// [`Self::connect_lazy`].
    pub fn endpoint(&self, address: &str) -> Result<Endpoint, Error> {
        let (scheme, rest) = address.split_once("://").unwrap_or(("http", address));
        if !self.has_tls() {
            return Endpoint::from_shared(format!("{scheme}://{rest}"));
        }
        // Give tonic an `http` address, because for `https` it would add its own TLS, which cannot reload certificates.
        let origin = Endpoint::from_shared(format!("https://{rest}"))?.uri().clone();
        Ok(Endpoint::from_shared(format!("http://{rest}"))?.origin(origin))
    }

    pub async fn connect(&self, endpoint: &Endpoint) -> Result<Channel, Error> {
        match &self.0 {
            Some(connector) => endpoint.connect_with_connector(connector.clone()).await,
            None => endpoint.connect().await,
        }
    }

    /// Connects when the first request is sent.
    pub fn connect_lazy(&self, endpoint: &Endpoint) -> Channel {
        match &self.0 {
            Some(connector) => endpoint.connect_with_connector_lazy(connector.clone()),
            None => endpoint.connect_lazy(),
        }
    }
}

impl Connector {
    async fn open(self, uri: Uri) -> io::Result<Stream> {
        match self {
            Self::Tls(client) => client.open(uri).await,
            Self::Memory(network) => {
                let address = uri.authority().ok_or(io::ErrorKind::InvalidInput)?;
                Ok(Stream::new(network.connect(address.as_str())?, None))
            }
        }
    }
}

impl TlsClient {
    async fn open(self, uri: Uri) -> io::Result<Stream> {
        let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
        let port = uri.port_u16().unwrap_or(HTTPS_PORT);
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;

        let configs = self.tls.configs();
        let mut config = configs.client.clone();
        config.alpn_protocols = vec![b"h2".to_vec()];

        let socket = tcp(host, port).await?;
        let stream = match TlsConnector::from(Arc::new(config))
            .connect(name.clone(), socket)
            .await
        {
            Ok(stream) => stream,
            Err(error) if speaks_tls(&error) => return Err(error),
            Err(_) if self.accepts == Accepts::NodeOrPlainText => {
                return Ok(Stream::new(tcp(host, port).await?, None));
            }
            Err(error) => {
                return Err(io::Error::other(format!(
                    "the server did not answer with TLS ({error})"
                )));
            }
        };

        let chain = stream
            .get_ref()
            .1
            .peer_certificates()
            .unwrap_or_default()
            .to_vec();
        let subject = chain.first().and_then(|own| Subject::from_certificate(own));
        if self.accepts != Accepts::AnyServer && !subject.as_ref().is_some_and(Subject::is_node) {
            return Err(io::Error::other(
                "the server's certificate is not a node's: its common name must start with `node:`",
            ));
        }

        let address = format!("{host}:{port}");
        let verified = Verified {
            tls: self.tls,
            with: configs,
            at: Instant::now(),
            chain,
            server: Some(name),
            on_failure: Box::new(move |error| tracing::warn!(address, %error, "connection to a node closed")),
        };
        Ok(Stream::new(stream, Some(verified)))
    }
}

impl tower::Service<Uri> for Connector {
    type Response = TokioIo<Stream>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let connector = self.clone();
        Box::pin(async move { connector.open(uri).await.map(TokioIo::new) })
    }
}

async fn tcp(host: &str, port: u16) -> io::Result<TcpStream> {
    let stream = TcpStream::connect((host, port)).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Whether a failed handshake came from a TLS server. A plain-text server closes the connection or sends something that
/// is not a TLS record.
fn speaks_tls(error: &io::Error) -> bool {
    let cause = error
        .get_ref()
        .and_then(|cause| cause.downcast_ref::<rustls::Error>());
    cause.is_some_and(|cause| !matches!(cause, rustls::Error::InvalidMessage(_)))
}
