//! Creates all gRPC channels to control plane nodes.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use http::Uri;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::dns::Name;
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use tokio::io::DuplexStream;
use tokio::net::TcpStream;
use tokio::time::Instant;
use tokio_rustls::TlsConnector;
use tonic::transport::{Channel, Endpoint, Error};
use tower::{BoxError, ServiceExt as _};

use crate::resolve::resolve;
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
pub struct Dialer(Connector);

/// A replacement for TCP within one process, for tests on a paused clock.
pub trait MemoryNetwork: std::fmt::Debug + Send + Sync {
    /// Opens a connection to `host:port`.
    fn connect(&self, address: &str) -> io::Result<DuplexStream>;
}

#[derive(Debug, Clone, Default)]
enum Connector {
    #[default]
    PlainText,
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
        Self(Connector::Tls(TlsClient { tls, accepts }))
    }

    /// A dialer that connects through `network`, without TLS.
    pub fn in_memory(network: Arc<dyn MemoryNetwork>) -> Self {
        Self(Connector::Memory(network))
    }

    pub fn has_tls(&self) -> bool {
        matches!(self.0, Connector::Tls(_))
    }

    pub fn tls(&self) -> Option<&Tls> {
        match &self.0 {
            Connector::Tls(client) => Some(&client.tls),
            Connector::PlainText | Connector::Memory(_) => None,
        }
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
        endpoint.connect_with_connector(self.0.clone()).await
    }

    /// Connects when the first request is sent.
    pub fn connect_lazy(&self, endpoint: &Endpoint) -> Channel {
        endpoint.connect_with_connector_lazy(self.0.clone())
    }
}

impl Connector {
    async fn open(self, uri: Uri) -> Result<Stream, BoxError> {
        match self {
            Self::PlainText => Ok(Stream::new(tcp(uri).await?, None)),
            Self::Tls(client) => client.open(uri).await,
            Self::Memory(network) => {
                let address = uri.authority().ok_or("the address has no host")?;
                Ok(Stream::new(network.connect(address.as_str())?, None))
            }
        }
    }
}

impl TlsClient {
    async fn open(self, uri: Uri) -> Result<Stream, BoxError> {
        let host = uri.host().unwrap_or_default();
        let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned())?;
        let address = format!("{host}:{}", uri.port_u16().unwrap_or(HTTPS_PORT));
        let uri: Uri = format!("https://{address}").parse()?;

        let configs = self.tls.configs();
        let mut config = configs.client.clone();
        config.alpn_protocols = vec![b"h2".to_vec()];

        let socket = tcp(uri.clone()).await?;
        let stream = match TlsConnector::from(Arc::new(config))
            .connect(name.clone(), socket)
            .await
        {
            Ok(stream) => stream,
            Err(error) if speaks_tls(&error) => return Err(error.into()),
            Err(_) if self.accepts == Accepts::NodeOrPlainText => {
                return Ok(Stream::new(tcp(uri).await?, None));
            }
            Err(error) => return Err(format!("the server did not answer with TLS ({error})").into()),
        };

        let chain = stream
            .get_ref()
            .1
            .peer_certificates()
            .unwrap_or_default()
            .to_vec();
        let subject = chain.first().and_then(|own| Subject::from_certificate(own));
        if self.accepts != Accepts::AnyServer && !subject.as_ref().is_some_and(Subject::is_node) {
            return Err(
                "the server's certificate is not a node's: its common name must start with `node:`".into(),
            );
        }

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
    type Error = BoxError;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, BoxError>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let connector = self.clone();
        Box::pin(async move { connector.open(uri).await.map(TokioIo::new) })
    }
}

async fn tcp(uri: Uri) -> Result<TcpStream, BoxError> {
    let resolver =
        tower::service_fn(|name: Name| async move { resolve(name.as_str()).await.map(Vec::into_iter) });
    let mut connector = HttpConnector::new_with_resolver(resolver);
    connector.enforce_http(false);
    connector.set_nodelay(true);
    Ok(connector.oneshot(uri).await?.into_inner())
}

/// Whether a failed handshake came from a TLS server. A plain-text server closes the connection or sends something that
/// is not a TLS record.
fn speaks_tls(error: &io::Error) -> bool {
    let cause = error
        .get_ref()
        .and_then(|cause| cause.downcast_ref::<rustls::Error>());
    cause.is_some_and(|cause| !matches!(cause, rustls::Error::InvalidMessage(_)))
}
