//! Detects whether a disconnected worker has died by probing its port. A live process keeps listening however busy it
//! is, and the OS refuses connections once it has exited. Only a port at which the worker has responded directly is
//! probed: behind a proxy or NAT, a refused connection may only mean that the forwarder is down. Other failures, such
//! as a lost machine or network, are left to the lease.

use std::fmt::Debug;
use std::future::pending;
use std::io::ErrorKind;
use std::time::Duration;

use async_trait::async_trait;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};
use towpath_backoff::{Backoff, Jitter};
use towpath_transport::{DIRECT_ROUTE, ROUTE_HEADER, Route};

use super::Sessions;
use super::end::SessionEnd;
use super::live::LiveSession;
use super::registration::WorkerPort;

/// Timeout for one probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// Initial delay before probing an open port again. A killed process closes its sockets one at a time.
const FIRST_PAUSE: Duration = Duration::from_millis(10);
/// Maximum delay before probing an open port again.
const MAX_PAUSE: Duration = Duration::from_millis(160);
/// Read limit for a probe response, which is much smaller.
const MAX_ANSWER_BYTES: u64 = 4_096;

/// Probes workers' ports.
#[async_trait]
pub trait WorkerPorts: Debug + Send + Sync {
    /// Whether the worker with this ID responds at the port directly, with no proxy or NAT in between.
    async fn answers(&self, at: WorkerPort, worker: &str) -> bool;

    /// Whether the host is reachable and refuses connections to the port.
    async fn is_closed(&self, at: WorkerPort) -> bool;
}

/// Probes ports over TCP.
#[derive(Debug)]
pub(crate) struct TcpPorts;

#[async_trait]
impl WorkerPorts for TcpPorts {
    async fn answers(&self, at: WorkerPort, worker: &str) -> bool {
        let Some(host) = at.host else { return false };
        let asked = async {
            let mut stream = TcpStream::connect((host, at.port)).await?;
            let route = Route::from_client_socket(&stream)?.to_header_value();
            let question = format!(
                "GET /health HTTP/1.1\r\nHost: worker\r\nConnection: close\r\n{ROUTE_HEADER}: {route}\r\n\r\n"
            );
            stream.write_all(question.as_bytes()).await?;
            let mut answer = String::new();
            stream.take(MAX_ANSWER_BYTES).read_to_string(&mut answer).await?;
            Ok::<_, std::io::Error>(answer)
        };
        let name = format!(r#""worker_id":{}"#, serde_json::Value::from(worker));
        let direct = format!("\r\n{ROUTE_HEADER}: {DIRECT_ROUTE}\r\n");
        let answer = timeout(PROBE_TIMEOUT, asked).await;
        matches!(answer, Ok(Ok(answer)) if answer.contains(&name) && answer.contains(&direct))
    }

    async fn is_closed(&self, at: WorkerPort) -> bool {
        let Some(host) = at.host else { return false };
        let tried = timeout(PROBE_TIMEOUT, TcpStream::connect((host, at.port))).await;
        matches!(tried, Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused)
    }
}

/// Implements `--probe-workers=false`: a disconnected worker always gets its full lease.
#[derive(Debug)]
pub(crate) struct NoProbe;

#[async_trait]
impl WorkerPorts for NoProbe {
    async fn answers(&self, _at: WorkerPort, _worker: &str) -> bool {
        false
    }

    async fn is_closed(&self, _at: WorkerPort) -> bool {
        false
    }
}

/// Probes the worker's ports and records the first one that responds. Never returns; drop the future when the session
/// ends.
pub(super) async fn find(sessions: &Sessions, session: &LiveSession) -> SessionEnd {
    for port in &session.offer.ports {
        if sessions
            .ports
            .answers(*port, session.reporter.worker.as_str())
            .await
        {
            session.note_port(*port);
            break;
        }
    }
    pending().await
}

/// Probes a disconnected worker until it reconnects, its lease expires, or it is known to be dead.
pub(super) async fn watch(sessions: &Sessions, session: &LiveSession) {
    let Some(port) = session.port() else { return };
    let until = Instant::now() + sessions.directory.lease().duration;
    let mut backoff = Backoff::new(FIRST_PAUSE, MAX_PAUSE).with_jitter(Jitter::None);
    while Instant::now() < until && sessions.directory.is_missing(session) {
        if sessions.ports.is_closed(port).await {
            sessions.directory.note_death(session);
            return;
        }
        sleep(backoff.next_wait()).await;
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn port_probe_verifies_the_worker_id_and_detects_a_closed_port() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let at = WorkerPort {
            host: Some(address.ip()),
            port: address.port(),
        };

        let answer = async {
            for header in ["towpath-route: direct\r\n", "towpath-route: direct\r\n", ""] {
                let (mut stream, _) = listener.accept().await.unwrap();
                assert!(stream.read(&mut [0; 256]).await.unwrap() > 0, "a question");
                let answer =
                    format!("HTTP/1.1 503 Service Unavailable\r\n{header}\r\n{{\"worker_id\":\"w1:8083\"}}");
                stream.write_all(answer.as_bytes()).await.unwrap();
            }
        };

        let asked = async {
            (
                TcpPorts.answers(at, "w1:8083").await,
                TcpPorts.answers(at, "w1").await,
                TcpPorts.answers(at, "w1:8083").await,
            )
        };

        assert_eq!(tokio::join!(asked, answer).0, (true, false, false));
        assert!(
            !TcpPorts.is_closed(at).await,
            "a process that is stopped accepts nothing, and listens"
        );
        drop(listener);
        assert!(TcpPorts.is_closed(at).await);
    }
}
