//! Whether a worker whose connection has broken is dead. A process listens at its ports for as long as it lives, whatever it
//! is busy with, and the system refuses connections to them once it is gone. That counts only of a port at which the worker
//! was seen to answer directly: behind a proxy or NAT, a refused connection may only mean that the forwarder has gone. What
//! cannot be told like this, a lost machine or network, is for the lease.

use std::fmt::Debug;
use std::future::pending;
use std::io::ErrorKind;
use std::net::IpAddr;
use std::time::Duration;

use async_trait::async_trait;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};
use towpath_transport::{DIRECT_ROUTE, ROUTE_HEADER, Route};

use super::Sessions;
use super::live::LiveSession;
use super::session::Ending;

/// How long a worker may take to answer at a port.
const PATIENCE: Duration = Duration::from_secs(1);
/// First wait before a port that is still open is looked at again: a process that is killed loses its connections one by one.
const FIRST_PAUSE: Duration = Duration::from_millis(10);
/// Longest wait before a port that is still open is looked at again.
const MAX_PAUSE: Duration = Duration::from_millis(160);
/// More than the answer has.
const MAX_ANSWER_BYTES: u64 = 4_096;

/// Where a worker says that it listens.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WorkerPort {
    /// The other end of its session.
    pub host: Option<IpAddr>,
    pub port: u16,
}

/// Looks at ports of workers.
#[async_trait]
pub trait WorkerPorts: Debug + Send + Sync {
    /// Whether the worker of this id answers there, with no proxy or NAT in between.
    async fn answers(&self, at: WorkerPort, worker: &str) -> bool;

    /// Whether the machine is there, and nobody listens at the port.
    async fn is_closed(&self, at: WorkerPort) -> bool;
}

/// Over the network.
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
        let answer = timeout(PATIENCE, asked).await;
        matches!(answer, Ok(Ok(answer)) if answer.contains(&name) && answer.contains(&direct))
    }

    async fn is_closed(&self, at: WorkerPort) -> bool {
        let Some(host) = at.host else { return false };
        let tried = timeout(PATIENCE, TcpStream::connect((host, at.port))).await;
        matches!(tried, Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused)
    }
}

/// For `--probe-workers=false`: every lost worker gets its whole lease.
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

/// Notes a port at which the worker answers, then waits for the end of the session.
pub(super) async fn find(sessions: &Sessions, session: &LiveSession) -> Ending {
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

/// To be called when the connection has broken: until the worker is back, its lease is over, or it is known to be dead.
pub(super) async fn watch(sessions: &Sessions, session: &LiveSession) {
    let Some(port) = session.port() else { return };
    let until = Instant::now() + sessions.directory.lease().duration;
    let mut pause = FIRST_PAUSE;
    while Instant::now() < until && sessions.directory.is_missing(session) {
        if sessions.ports.is_closed(port).await {
            sessions.directory.note_death(session);
            return;
        }
        sleep(pause).await;
        pause = (pause * 2).min(MAX_PAUSE);
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn only_the_worker_itself_answers_directly_and_a_port_is_closed_when_nobody_listens() {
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
