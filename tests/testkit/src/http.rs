//! A mock HTTP/1 server on a loopback port. It runs on its own thread until it is dropped, so it also serves tests that
//! block or pause their clock. If a handler panics, dropping the server resumes the panic and so fails the test.

mod client;

use std::any::Any;
use std::fmt;
use std::future::{Ready, poll_fn, ready};
use std::net::SocketAddr;
use std::path::Path;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use hyper::body::{Body as _, Bytes, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{HeaderMap, Method, StatusCode, Uri};
use hyper_util::rt::TokioIo;
use tokio::io::AsyncReadExt as _;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tokio::task::{JoinError, JoinSet};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};

pub use client::{client, client_builder, get};

type Panic = Box<dyn Any + Send>;

#[derive(Debug)]
pub struct Mock {
    pub address: SocketAddr,
    /// The scheme and the address, without a trailing slash.
    pub url: String,
    requests: Arc<Mutex<Vec<Request>>>,
    running: Option<(oneshot::Sender<()>, JoinHandle<Option<Panic>>)>,
}

#[derive(Debug, Default)]
pub struct Options {
    pub tls: Option<ServerConfig>,
    /// A request that announces more bytes gets this response before its body is read.
    pub body_limit: Option<(u64, Response)>,
    /// Saves memory in long runs by recording no requests.
    pub discards_requests: bool,
}

/// A received request. It displays as on the wire, with lowercase header names.
#[derive(Clone, Debug)]
pub struct Request {
    pub method: Method,
    pub uri: Uri,
    pub headers: HeaderMap,
    pub body: Bytes,
    /// How many recorded requests had the same body.
    pub repeats: usize,
    pub at: Instant,
}

#[derive(Clone, Debug, Default)]
pub struct Response {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: Bytes,
    delay: Duration,
}

impl Mock {
    /// Starts a server. `handler` returns a [`Response`] or a future of one, and must not block.
    pub fn start<R: Reply>(handler: impl FnMut(Request) -> R + Send + 'static) -> Self {
        Self::with_options(Options::default(), handler)
    }

    pub fn with_tls<R: Reply>(
        tls: Option<ServerConfig>,
        handler: impl FnMut(Request) -> R + Send + 'static,
    ) -> Self {
        Self::with_options(
            Options {
                tls,
                ..Options::default()
            },
            handler,
        )
    }

    pub fn with_options<R: Reply>(
        options: Options,
        handler: impl FnMut(Request) -> R + Send + 'static,
    ) -> Self {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a loopback port is free");
        listener.set_nonblocking(true).expect("the socket is open");
        let address = listener.local_addr().expect("the socket is bound");
        let scheme = if options.tls.is_some() { "https" } else { "http" };

        let server = Arc::new(Server {
            options,
            handler: Mutex::new(handler),
            requests: Arc::default(),
        });
        let requests = Arc::clone(&server.requests);

        let (stop, stopped) = oneshot::channel();
        let thread = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            let runtime = runtime.expect("file descriptors are available");
            runtime.block_on(server.run(listener, stopped))
        });

        Self {
            address,
            url: format!("{scheme}://{address}"),
            requests,
            running: Some((stop, thread)),
        }
    }

    /// The requests so far. Each is recorded before it is answered.
    pub fn requests(&self) -> Vec<Request> {
        lock(&self.requests).clone()
    }

    /// The requests since the last call.
    pub fn take_requests(&self) -> Vec<Request> {
        std::mem::take(&mut lock(&self.requests))
    }
}

impl Drop for Mock {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.running.take() {
            drop(stop);
            // Resume the handler's panic only if this thread is not already panicking, because a second panic during
            // unwinding would abort the process.
            if let Ok(Some(panic)) | Err(panic) = thread.join()
                && !std::thread::panicking()
            {
                std::panic::resume_unwind(panic);
            }
        }
    }
}

impl Request {
    /// The method and the URI, such as `POST /events`.
    pub fn line(&self) -> String {
        format!("{} {}", self.method, self.uri)
    }

    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    pub fn text(&self) -> &str {
        str::from_utf8(&self.body).expect("the body is UTF-8")
    }

    /// Sends the request to the server at `origin`, with its `Host` header unchanged so that signatures stay valid.
    pub async fn forward(self, origin: String) -> Response {
        let onward = client().request(self.method, format!("{origin}{}", self.uri));
        let response = onward.headers(self.headers).body(self.body).send().await;
        let mut response = response.expect("the server responds");
        response.headers_mut().remove("transfer-encoding");
        Response {
            status: response.status(),
            headers: response.headers().clone(),
            body: response.bytes().await.expect("the response is complete"),
            delay: Duration::ZERO,
        }
    }
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} HTTP/1.1\r\n", self.line())?;
        for (name, value) in &self.headers {
            write!(f, "{name}: {}\r\n", String::from_utf8_lossy(value.as_bytes()))?;
        }
        write!(f, "\r\n{}", String::from_utf8_lossy(&self.body))
    }
}

pub fn reply(status: u16, body: impl AsRef<[u8]>) -> Response {
    Response {
        status: StatusCode::from_u16(status).expect("a status has three digits"),
        body: Bytes::copy_from_slice(body.as_ref()),
        ..Response::default()
    }
}

pub fn reply_json(status: u16, body: impl fmt::Display) -> Response {
    reply(status, body.to_string()).header("content-type", "application/json")
}

impl Response {
    /// Keeps the connection open without responding.
    pub fn never() -> Self {
        Self::default().after(Duration::MAX)
    }

    pub fn after(self, delay: Duration) -> Self {
        Self { delay, ..self }
    }

    pub fn header(mut self, name: &'static str, value: &str) -> Self {
        self.headers
            .insert(name, value.parse().expect("the header value is valid"));
        self
    }
}

/// A [`Response`] or a future of one.
pub trait Reply: IntoFuture<Output = Response, IntoFuture: Send> + Send + 'static {}

impl<T: IntoFuture<Output = Response, IntoFuture: Send> + Send + 'static> Reply for T {}

impl IntoFuture for Response {
    type Output = Self;
    type IntoFuture = Ready<Self>;

    fn into_future(self) -> Ready<Self> {
        ready(self)
    }
}

/// Creates a certificate like that of `openssl req -x509 -subj /CN=localhost`, which is marked as a CA.
pub fn self_signed(alternative_name: Option<&str>) -> (CertificateDer<'static>, ServerConfig) {
    let names = Vec::from_iter(alternative_name.map(str::to_owned));
    let mut params = rcgen::CertificateParams::new(names).expect("the name is valid");
    params
        .distinguished_name
        .push(rcgen::DnType::CommonName, "localhost");
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);

    let key = rcgen::KeyPair::generate().expect("the system has a random source");
    let certificate = params.self_signed(&key).expect("the key can sign").der().clone();
    let key = PrivateKeyDer::Pkcs8(key.serialize_der().into());
    (certificate.clone(), tls_config(vec![certificate], key))
}

/// Reads a certificate chain and its key from one PEM file.
pub fn tls_from_pem(path: &Path) -> ServerConfig {
    let chain = CertificateDer::pem_file_iter(path).and_then(Iterator::collect);
    let key = PrivateKeyDer::from_pem_file(path).expect("the file has a key");
    tls_config(chain.expect("the file has certificates"), key)
}

fn tls_config(chain: Vec<CertificateDer<'static>>, key: PrivateKeyDer<'static>) -> ServerConfig {
    let builder = ServerConfig::builder_with_provider(Arc::new(towpath_tls_roots::crypto_provider()))
        .with_safe_default_protocol_versions()
        .expect("the default versions are supported")
        .with_no_client_auth();
    builder.with_single_cert(chain, key).expect("the key matches")
}

struct Server<H> {
    options: Options,
    handler: Mutex<H>,
    requests: Arc<Mutex<Vec<Request>>>,
}

impl<R: Reply, H: FnMut(Request) -> R + Send + 'static> Server<H> {
    /// Serves connections until `stopped` resolves. Returns the first panic of a handler.
    async fn run(
        self: Arc<Self>,
        listener: std::net::TcpListener,
        mut stopped: oneshot::Receiver<()>,
    ) -> Option<Panic> {
        let listener = TcpListener::from_std(listener).expect("the runtime has I/O enabled");
        let mut connections = JoinSet::new();
        let mut panics = Vec::new();

        loop {
            tokio::select! {
                accepted = listener.accept() => {
                    let Ok((stream, _)) = accepted else { break };
                    connections.spawn(Arc::clone(&self).serve(stream));
                }
                Some(ended) = connections.join_next() => panics.extend(panic_of(ended)),
                _stopped = &mut stopped => break,
            }
        }

        // A connection may have panicked without being joined yet.
        connections.abort_all();
        while let Some(ended) = connections.join_next().await {
            panics.extend(panic_of(ended));
        }
        panics.into_iter().next()
    }

    /// Serves one connection. Ignores connection errors, which many tests provoke.
    async fn serve(self: Arc<Self>, stream: TcpStream) -> Option<()> {
        stream.set_nodelay(true).ok()?;
        let tls = self.options.tls.clone();
        let http = http1::Builder::new();
        let service = service_fn(move |request| Arc::clone(&self).respond(request));
        let Some(tls) = tls else {
            return http.serve_connection(TokioIo::new(stream), service).await.ok();
        };
        match TlsAcceptor::from(Arc::new(tls))
            .accept(stream)
            .into_fallible()
            .await
        {
            Ok(stream) => http.serve_connection(TokioIo::new(stream), service).await.ok(),
            // Read the remaining input, because closing with unread bytes would reset the connection before the client
            // has read the TLS alert.
            Err((_, mut stream)) => stream.read_to_end(&mut Vec::new()).await.map(drop).ok(),
        }
    }

    async fn respond(
        self: Arc<Self>,
        request: hyper::Request<Incoming>,
    ) -> hyper::Result<hyper::Response<reqwest::Body>> {
        let response = match &self.options.body_limit {
            Some((limit, response)) if request.size_hint().lower() > *limit => response.clone(),
            _ => {
                let request = self.receive(request).await?;
                let pending = lock(&self.handler)(request);
                pending.await
            }
        };
        if !response.delay.is_zero() {
            tokio::time::sleep(response.delay).await;
        }
        let mut sent = hyper::Response::new(response.body.into());
        *sent.status_mut() = response.status;
        *sent.headers_mut() = response.headers;
        Ok(sent)
    }

    async fn receive(&self, request: hyper::Request<Incoming>) -> hyper::Result<Request> {
        let (head, mut incoming) = request.into_parts();
        let mut body = Vec::new();
        while let Some(frame) = poll_fn(|context| Pin::new(&mut incoming).poll_frame(context)).await {
            body.extend_from_slice(&frame?.into_data().unwrap_or_default());
        }
        let mut requests = lock(&self.requests);
        let request = Request {
            method: head.method,
            uri: head.uri,
            headers: head.headers,
            repeats: requests.iter().filter(|earlier| earlier.body == body).count(),
            body: body.into(),
            at: Instant::now(),
        };
        if !self.options.discards_requests {
            requests.push(request.clone());
        }
        Ok(request)
    }
}

fn panic_of<T>(ended: Result<T, JoinError>) -> Option<Panic> {
    ended.err()?.try_into_panic().ok()
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn mock_with_a_failed_assertion() -> Mock {
        let mock = Mock::start(|request| {
            assert_eq!(request.line(), "GET /expected", "the handler failed");
            reply(200, "")
        });
        let client = client_builder().no_proxy().build().unwrap();
        // The panic closes the connection. Ignore the error, as a client that retries would.
        client.get(&mock.url).send().await.ok();
        mock
    }

    #[tokio::test]
    #[should_panic(expected = "the handler failed")]
    async fn handler_panic_fails_the_test_when_the_mock_is_dropped() {
        drop(mock_with_a_failed_assertion().await);
    }

    #[tokio::test]
    #[should_panic(expected = "the test failed")]
    async fn handler_panic_does_not_abort_a_test_that_is_already_panicking() {
        let _mock = mock_with_a_failed_assertion().await;
        panic!("the test failed");
    }
}
