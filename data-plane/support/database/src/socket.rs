//! The socket, its TLS layer and its read buffer, for the clients that implement a wire protocol themselves.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::pin::{Pin, pin};
use std::task::Poll;
use std::time::Duration;
use std::{fmt, io};

use bytes::BytesMut;
use openssl::ssl::SslConnector;
use openssl::x509::X509VerifyResult;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, BufReader};
use tokio::net::{TcpStream, UnixStream};
use tokio_openssl::SslStream;

use crate::postgres::options::TCP_KEEPALIVE;
use crate::tls::{self, TlsMode};

/// The size of a read buffer.
pub const READ_BYTES: usize = 256 * 1024;
/// A buffer with less free space than this is replaced.
const MIN_READ_BYTES: usize = 16 * 1024;
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
const KEEPALIVE_PROBES: u32 = 3;

/// A connection with or without TLS.
pub trait Stream: AsyncRead + AsyncWrite + Send + Sync + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Sync + Unpin> Stream for S {}

/// Why a TLS handshake failed. Only `Lost` is transient.
#[derive(Debug, thiserror::Error)]
pub enum HandshakeError {
    #[error("the server's certificate is not trusted ({0})")]
    Untrusted(X509VerifyResult),
    #[error("the TLS handshake failed: {0}")]
    Failed(String),
    #[error("lost the connection during the TLS handshake: {0}")]
    Lost(String),
}

/// Where a server listens.
#[derive(Clone, Debug)]
pub enum Address {
    Tcp(SocketAddr),
    Unix(PathBuf),
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(address) => write!(f, "{address}"),
            Self::Unix(path) => write!(f, "{}", path.display()),
        }
    }
}

/// Whether a configured host is the path of a Unix socket, or for PostgreSQL, of the socket's directory.
pub fn is_path(host: &str) -> bool {
    host.starts_with('/')
}

pub async fn connect(address: &Address, has_keepalive: bool) -> io::Result<Box<dyn Stream>> {
    match address {
        Address::Tcp(address) => Ok(Box::new(connect_tcp(*address, has_keepalive).await?)),
        Address::Unix(path) => Ok(Box::new(UnixStream::connect(path).await?)),
    }
}

async fn connect_tcp(address: SocketAddr, has_keepalive: bool) -> io::Result<TcpStream> {
    let socket = TcpStream::connect(address).await?;
    socket.set_nodelay(true)?;
    if has_keepalive {
        let keepalive = TcpKeepalive::new()
            .with_time(TCP_KEEPALIVE)
            .with_interval(KEEPALIVE_INTERVAL)
            .with_retries(KEEPALIVE_PROBES);
        SockRef::from(&socket).set_tcp_keepalive(&keepalive)?;
        // Set a TCP user timeout too, because keepalive probes only an idle connection, and an unacknowledged query
        // would be retransmitted for 15 minutes.
        #[cfg(target_os = "linux")]
        SockRef::from(&socket)
            .set_tcp_user_timeout(Some(TCP_KEEPALIVE + KEEPALIVE_INTERVAL * KEEPALIVE_PROBES))?;
    }
    Ok(socket)
}

/// Starts TLS on a socket whose server expects it.
pub async fn handshake(
    socket: Box<dyn Stream>,
    connector: &SslConnector,
    mode: TlsMode,
    host_name: &str,
) -> Result<SslStream<BufReader<Box<dyn Stream>>>, HandshakeError> {
    let session = connector.configure().and_then(|configuration| {
        configuration
            .verify_hostname(mode == TlsMode::VerifyHost)
            .into_ssl(host_name)
    });

    // Buffer the socket, because OpenSSL would otherwise make two system calls for each TLS record.
    let socket = BufReader::with_capacity(READ_BYTES, socket);
    let mut stream = session
        .and_then(|session| SslStream::new(session, socket))
        .map_err(|error| HandshakeError::Failed(error.to_string()))?;

    let Err(error) = Pin::new(&mut stream).connect().await else {
        return Ok(stream);
    };
    let verdict = stream.ssl().verify_result();
    let message = error.to_string();
    if tls::is_certificate_error(&error) && verdict != X509VerifyResult::OK {
        Err(HandshakeError::Untrusted(verdict))
    } else if error.ssl_error().is_some() && !message.contains("unexpected eof") {
        Err(HandshakeError::Failed(message))
    } else {
        Err(HandshakeError::Lost(message))
    }
}

/// Waits for data, and reads as much of it as fits. `missing` is the number of bytes that the first message in the buffer
/// still lacks, if known. Returns the number of bytes read, which is 0 at the end of the stream. Cancel-safe.
pub async fn fill(
    stream: &mut (dyn AsyncRead + Send + Unpin),
    buffer: &mut BytesMut,
    missing: usize,
) -> io::Result<usize> {
    reserve(buffer, missing);
    let held = buffer.len();
    if stream.read_buf(buffer).await? == 0 {
        return Ok(0);
    }
    // Keep reading while data is ready, because each read returns only one TLS record. The end of the stream or an
    // error can be ignored here, because it recurs on the next call.
    poll_fn(|context| {
        while buffer.len() < buffer.capacity()
            && matches!(pin!(stream.read_buf(buffer)).poll(context), Poll::Ready(Ok(1..)))
        {}
        Poll::Ready(Ok(buffer.len() - held))
    })
    .await
}

/// Replaces a buffer that is nearly full. The old one is freed when its last message is dropped.
fn reserve(buffer: &mut BytesMut, missing: usize) {
    let held = buffer.len();
    let free = buffer.capacity() - held;
    if free >= MIN_READ_BYTES || (1..=free).contains(&missing) {
        return;
    }
    // An oversized message gets a buffer that ends with it, so later messages do not keep that buffer alive. It grows in
    // steps, so that a corrupt length allocates little.
    let additional = if missing > 0 && held + missing > READ_BYTES {
        missing.min(held.saturating_mul(3).max(READ_BYTES))
    } else {
        READ_BYTES.saturating_sub(held).max(READ_BYTES / 2)
    };
    let mut larger = BytesMut::with_capacity(held + additional);
    larger.extend_from_slice(buffer);
    *buffer = larger;
}
