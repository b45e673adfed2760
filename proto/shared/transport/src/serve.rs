//! Serves a port. One task accepts connections until its token is cancelled, and one task per connection handles TLS
//! and HTTP. Every wait for a client has a timeout, so slow and half-open connections are closed.

use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONTENT_TYPE, WWW_AUTHENTICATE};
use http::{HeaderMap, Request, Response, StatusCode};
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tower::util::BoxCloneSyncService;
use tower::{Service, ServiceExt as _};

use crate::cors::is_from_other_site;
use crate::route::Route;
use crate::stream::{Stream, Verified};
use crate::{BasicLogin, Cors, PasswordFile, Subject, Tls};

/// Maximum connections per port. Further clients wait in the kernel's backlog.
const MAX_CONNECTIONS: usize = 8_192;
/// Maximum concurrent streams per HTTP/2 connection. A node forwards all its clients' requests over one connection.
const MAX_STREAMS: u32 = 4_096;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for the headers of each subsequent HTTP/1 request. Longer than common clients keep an idle connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
const PING_INTERVAL: Duration = Duration::from_secs(10);
/// How long a rejected client has to read the reason.
const LINGER: Duration = Duration::from_secs(1);
/// Delay after `accept` fails, for example when the process is out of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(200);
/// The first byte of a TLS handshake. No HTTP request starts with it.
const TLS_HANDSHAKE: u8 = 0x16;
const TLS_REQUIRED: &str = "this port requires TLS: use https:// or grpcs://, `control.plane.ssl.*` on a worker, or `--tls-cert` on a node";
const OTHER_SITE: &str = "this loopback port has no login, so it refuses the web pages of other sites: require a login, or \
    list the site in the worker key `access.control.allow.origin`";

/// What a port requires of its clients. By default it requires nothing.
#[derive(Debug, Clone, Default)]
pub struct Protection {
    pub tls: Option<Tls>,
    /// Whether plain text is accepted in addition to TLS.
    pub allows_plain_text: bool,
    /// The password file. If set, every request needs credentials from it, as with Kafka Connect's basic-auth
    /// extension.
    pub passwords: Option<PasswordFile>,
    /// The other origins that may call this port from a browser.
    pub cors: Option<Arc<Cors>>,
}

/// The connection on which a request arrived. It is added to the extensions of every request.
#[derive(Debug, Clone)]
pub struct Connection {
    pub address: IpAddr,
    pub is_tls: bool,
    /// The subject of the verified client certificate, if any.
    pub subject: Option<Subject>,
    pub route: Option<Route>,
}

type OnRefusal = Arc<dyn Fn(&Connection, &str) + Send + Sync>;

#[derive(Clone)]
pub struct Server {
    service: BoxCloneSyncService<Request<Incoming>, Response<Body>, Infallible>,
    protection: Protection,
    is_grpc: bool,
    /// Whether the service checks logins itself.
    has_logins: bool,
    /// Whether only its loopback address protects the port. A browser on this machine reaches it for any site.
    relies_on_loopback: bool,
    on_refusal: OnRefusal,
}

impl Protection {
    fn accepts_plain_text(&self) -> bool {
        self.tls.is_none() || self.allows_plain_text
    }

    pub fn is_open(&self) -> bool {
        self.accepts_plain_text() && self.passwords.is_none()
    }

    /// Whether every client must present a password or a certificate.
    pub fn requires_login(&self) -> bool {
        let requires_certificate = |tls: &Tls| tls.configs().client_auth == crate::tls::ClientAuth::Required;
        self.passwords.is_some()
            || (!self.allows_plain_text && self.tls.as_ref().is_some_and(requires_certificate))
    }

    /// Warns if other machines can use this address without TLS. `remedy` names the setting that turns it on.
    pub fn warn_if_exposed(&self, address: SocketAddr, remedy: &str) {
        if self.accepts_plain_text() && !address.ip().to_canonical().is_loopback() {
            tracing::warn!(%address, remedy, "this port accepts plain text from other machines");
        }
    }
}

impl Server {
    pub fn new<S, B>(service: S, protection: Protection) -> Self
    where
        S: Service<Request<Incoming>, Response = Response<B>, Error = Infallible>
            + Clone
            + Send
            + Sync
            + 'static,
        S::Future: Send,
        B: http_body::Body<Data = Bytes> + Send + 'static,
        B::Error: Into<tower::BoxError>,
    {
        Self {
            service: BoxCloneSyncService::new(
                service.map_response(|response: Response<B>| response.map(Body::new)),
            ),
            protection,
            is_grpc: false,
            has_logins: false,
            relies_on_loopback: false,
            on_refusal: Arc::new(
                |from, reason| tracing::info!(address = %from.address, reason, "client refused"),
            ),
        }
    }

    /// Restricts the server to HTTP/2.
    pub fn for_grpc(self) -> Self {
        Self {
            is_grpc: true,
            ..self
        }
    }

    /// Declares whether the service checks logins itself.
    pub fn with_logins(self, has_logins: bool) -> Self {
        Self { has_logins, ..self }
    }

    /// Reports rejected clients and the reason to this function instead of the log.
    pub fn on_refusal(self, report: impl Fn(&Connection, &str) + Send + Sync + 'static) -> Self {
        Self {
            on_refusal: Arc::new(report),
            ..self
        }
    }

    /// Serves until `stop` is cancelled and all in-flight requests have finished.
    pub async fn run(mut self, listener: TcpListener, stop: CancellationToken) {
        // A gRPC port gets only relayed requests of browsers, which the first port has checked.
        self.relies_on_loopback = !(self.is_grpc || self.has_logins || self.protection.requires_login())
            && listener
                .local_addr()
                .is_ok_and(|address| address.ip().to_canonical().is_loopback());

        let server = Arc::new(self);
        let mut connections = JoinSet::new();
        loop {
            let accepted = tokio::select! {
                () = stop.cancelled() => break,
                Some(_) = connections.join_next() => continue,
                accepted = listener.accept(), if connections.len() < MAX_CONNECTIONS => accepted,
            };
            match accepted {
                Ok((socket, from)) => {
                    connections.spawn(Arc::clone(&server).connection(socket, from, stop.clone()));
                }
                Err(error) if error.kind() == std::io::ErrorKind::ConnectionAborted => {}
                Err(error) => {
                    tracing::warn!(%error, "a connection could not be accepted");
                    sleep(ACCEPT_PAUSE).await;
                }
            }
        }
        drop(listener);
        while connections.join_next().await.is_some() {}
    }

    async fn connection(self: Arc<Self>, socket: TcpStream, from: SocketAddr, stop: CancellationToken) {
        // A dual-stack listener sees IPv4 clients as IPv4-mapped IPv6 addresses.
        let handshake = timeout(
            HANDSHAKE_TIMEOUT,
            Box::pin(self.handshake(socket, from.ip().to_canonical())),
        );
        if let Some(Ok(Some((stream, from)))) = stop.run_until_cancelled(handshake).await {
            self.http(stream, from, stop).await;
        }
    }

    async fn handshake(&self, socket: TcpStream, address: IpAddr) -> Option<(Stream, Connection)> {
        socket.set_nodelay(true).ok()?;
        let mut from = Connection {
            address,
            is_tls: false,
            subject: None,
            route: Route::from_server_socket(&socket).ok(),
        };

        let mut first = [0];
        if self.protection.tls.is_some() {
            socket.peek(&mut first).await.ok()?;
        }
        let (Some(tls), [TLS_HANDSHAKE]) = (&self.protection.tls, first) else {
            return Some((Stream::new(socket, None), from));
        };

        from.is_tls = true;
        let configs = tls.configs();
        let mut config = configs.server.clone()?;
        if self.is_grpc {
            config.alpn_protocols = vec![b"h2".to_vec()];
        }

        let stream = match TlsAcceptor::from(Arc::new(config))
            .accept(socket)
            .into_fallible()
            .await
        {
            Ok(stream) => stream,
            Err((error, mut socket)) => {
                // Any other error means that the client disconnected.
                if error.kind() == std::io::ErrorKind::InvalidData {
                    (self.on_refusal)(&from, &format!("the TLS handshake failed: {error}"));
                }
                // Drain the socket, because closing it with unread data would reset the connection before the client
                // has read the TLS alert.
                socket.shutdown().await.ok()?;
                let _drained = timeout(LINGER, tokio::io::copy(&mut socket, &mut tokio::io::sink())).await;
                return None;
            }
        };

        let chain = stream
            .get_ref()
            .1
            .peer_certificates()
            .unwrap_or_default()
            .to_vec();
        from.subject = chain.first().and_then(|own| Subject::from_certificate(own));

        let report = Arc::clone(&self.on_refusal);
        let client = from.clone();
        let verified = (!chain.is_empty()).then(|| Verified {
            tls: tls.clone(),
            with: configs,
            at: Instant::now(),
            chain,
            server: None,
            on_failure: Box::new(move |error| {
                report(&client, &format!("the connection was closed: {error}"));
            }),
        });
        Some((Stream::new(stream, verified), from))
    }

    async fn http(&self, stream: Stream, from: Connection, stop: CancellationToken) {
        let mut builder = Builder::new(TokioExecutor::new());
        if self.is_grpc {
            builder = builder.http2_only();
        }
        builder
            .http1()
            .timer(TokioTimer::new())
            .header_read_timeout(IDLE_TIMEOUT);
        builder
            .http2()
            .timer(TokioTimer::new())
            .keep_alive_interval(PING_INTERVAL)
            .max_concurrent_streams(MAX_STREAMS);

        let is_used = Arc::new(AtomicBool::new(false));
        let server = self.clone();
        let used = Arc::clone(&is_used);
        let service = hyper::service::service_fn(move |request: Request<Incoming>| {
            server.answer(request, &from, &used)
        });
        let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), service));

        let unused = async {
            sleep(FIRST_REQUEST_TIMEOUT).await;
            if is_used.load(Ordering::Relaxed) {
                std::future::pending::<()>().await;
            }
        };
        tokio::select! {
            _ended = connection.as_mut() => return,
            () = unused => {}
            () = stop.cancelled() => {}
        }

        connection.as_mut().graceful_shutdown();
        if timeout(LINGER, connection.as_mut()).await.is_err() && is_used.load(Ordering::Relaxed) {
            let _ended = connection.await;
        }
    }

    fn answer(&self, mut request: Request<Incoming>, from: &Connection, is_used: &AtomicBool) -> Answer {
        let is_accepted = from.is_tls || self.protection.accepts_plain_text();
        let cors = self.protection.cors.as_ref().filter(|_| is_accepted);
        let cors = cors.map(|cors| cors.respond(&request));
        // Browsers send a preflight without credentials, so it is answered before any login.
        let answer: Answer = if cors.as_ref().is_some_and(|cors| cors.is_preflight) {
            Box::pin(std::future::ready(Ok(Response::new(Body::empty()))))
        } else if let Some(refusal) = self.refusal(from, request.headers()) {
            Box::pin(std::future::ready(Ok(refusal)))
        } else {
            is_used.store(true, Ordering::Relaxed);
            request.extensions_mut().insert(from.clone());
            Box::pin(self.service.clone().oneshot(request))
        };

        let Some(cors) = cors else {
            return answer;
        };
        Box::pin(async move {
            let Ok(mut response) = answer.await;
            for (name, value) in &cors.headers {
                response.headers_mut().append(name, value.clone());
            }
            Ok(response)
        })
    }

    fn refusal(&self, from: &Connection, headers: &HeaderMap) -> Option<Response<Body>> {
        let (head, body) = if !from.is_tls && !self.protection.accepts_plain_text() {
            (self.on_refusal)(from, TLS_REQUIRED);
            // A REST port serves gRPC calls too, and their clients cannot read a JSON error.
            let content_type = headers.get(CONTENT_TYPE);
            if self.is_grpc
                || content_type.is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"))
            {
                return Some(tonic::Status::failed_precondition(TLS_REQUIRED).into_http());
            }
            json_error(StatusCode::BAD_REQUEST, TLS_REQUIRED)
        } else if self.relies_on_loopback && is_from_other_site(headers, self.protection.cors.as_deref()) {
            (self.on_refusal)(from, OTHER_SITE);
            json_error(StatusCode::FORBIDDEN, OTHER_SITE)
        } else {
            let passwords = self.protection.passwords.as_ref()?;
            if BasicLogin::from_headers(headers).is_some_and(|login| passwords.accepts(&login)) {
                return None;
            }
            (self.on_refusal)(from, "the user name or password is missing or wrong");
            let head = Response::builder()
                .status(StatusCode::UNAUTHORIZED)
                .header(WWW_AUTHENTICATE, BasicLogin::CHALLENGE);
            // The same body as in Kafka Connect.
            (head, "User cannot access the resource.".to_owned())
        };
        Some(head.body(Body::new(body)).expect("the headers are constants"))
    }
}

type Answer = std::pin::Pin<Box<dyn Future<Output = Result<Response<Body>, Infallible>> + Send>>;

impl std::fmt::Debug for Server {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Server")
            .field("protection", &self.protection)
            .finish_non_exhaustive()
    }
}

fn json_error(status: StatusCode, message: &str) -> (http::response::Builder, String) {
    let head = Response::builder()
        .status(status)
        .header(CONTENT_TYPE, "application/json");
    let body = serde_json::json!({"error_code": status.as_u16(), "message": message});
    (head, body.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn connection_with_an_incomplete_request_times_out() {
        let hello = tower::service_fn(|_| async { Ok(Response::new("hello".to_owned())) });
        let server = Server::new(hello, Protection::default());
        for sent in [
            "",
            "GET / HT",
            "PRI * HTTP/2.0\r\n",
            "GET / HTTP/1.1\r\n\r\nGET / HTTP/1.1\r\nHo",
        ] {
            let (ours, mut theirs) = tokio::io::duplex(1024);
            theirs.write_all(sent.as_bytes()).await.unwrap();
            let from = Connection {
                address: [127, 0, 0, 1].into(),
                is_tls: false,
                subject: None,
                route: None,
            };
            let served = server.http(Stream::new(ours, None), from, CancellationToken::new());
            assert!(timeout(2 * IDLE_TIMEOUT, served).await.is_ok(), "{sent:?}");
        }
    }
}
