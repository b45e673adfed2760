//! Tests that the session and the admin port keep working while tasks block every thread of the task runtime.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::pin::Pin;
use std::sync::mpsc;

use futures::future::ready;
use futures::{Stream, StreamExt as _};
use tokio_stream::wrappers::TcpListenerStream;
use tonic::transport::Server;
use tonic::{Request, Response, Status, Streaming};
use towpath_config::worker_config::WorkerKind;
use towpath_memory_kafka::MemoryKafka;
use towpath_wire::v1;
use towpath_wire::v1::control_message::Message as Said;
use towpath_wire::v1::worker_message::Message as Heard;
use towpath_wire::v1::worker_sessions_server::{WorkerSessions, WorkerSessionsServer};

use super::*;

const DEADLINE: Duration = Duration::from_secs(10);

/// A control plane that assigns nothing and reports each heartbeat to the test.
struct Idle {
    heartbeats: mpsc::Sender<u64>,
}

#[tonic::async_trait]
impl WorkerSessions for Idle {
    type OpenStream = Pin<Box<dyn Stream<Item = Result<v1::ControlMessage, Status>> + Send>>;

    async fn open(
        &self,
        request: Request<Streaming<v1::WorkerMessage>>,
    ) -> Result<Response<Self::OpenStream>, Status> {
        let heartbeats = self.heartbeats.clone();
        let heard = request.into_inner().map(|message| message.ok()?.message);
        let heard = heard.take_while(|heard| ready(!matches!(heard, None | Some(Heard::Goodbye(_)))));

        let answers = heard.filter_map(move |heard| {
            let said = match heard {
                Some(Heard::Register(_)) => Some(Said::Registered(v1::Registered {
                    lease_ms: 3_000,
                    heartbeat_interval_ms: 20,
                    protocol: towpath_types::Protocol::CURRENT.get(),
                    ..v1::Registered::default()
                })),
                Some(Heard::Heartbeat(v1::Heartbeat { sequence, .. })) => {
                    // The receiver is gone once the test is over.
                    let _over = heartbeats.send(sequence);
                    Some(Said::HeartbeatAck(v1::HeartbeatAck {
                        sequence,
                        member_tags: Vec::new(),
                    }))
                }
                _ => None,
            };
            let message = |said| Ok(v1::ControlMessage { message: Some(said) });
            ready(said.map(message))
        });
        Ok(Response::new(Box::pin(answers)))
    }
}

/// Starts the fake control plane on its own thread.
fn serve(heartbeats: mpsc::Sender<u64>) -> SocketAddr {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        runtime.block_on(async {
            let listener = tokio::net::TcpListener::from_std(listener).unwrap();
            Server::builder()
                .add_service(WorkerSessionsServer::new(Idle { heartbeats }))
                .serve_with_incoming(TcpListenerStream::new(listener))
                .await
        })
    });
    address
}

fn settings(control_plane: SocketAddr) -> WorkerSettings {
    let string = "org.apache.kafka.connect.storage.StringConverter";
    let endpoint = control_plane.to_string();
    let file = [
        ("bootstrap.servers", "localhost:1"),
        ("group.id", "test"),
        ("key.converter", string),
        ("value.converter", string),
        ("worker.admin.listener", "127.0.0.1:0"),
        ("control.plane.endpoints", endpoint.as_str()),
    ];
    WorkerSettings::new(file.into_iter().collect(), WorkerKind::Distributed).unwrap()
}

/// Requests `/health` with blocking I/O, independently of the test's runtime.
fn health(address: SocketAddr) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(DEADLINE)).unwrap();
    stream
        .write_all(b"GET /health HTTP/1.1\r\nHost: w\r\nConnection: close\r\n\r\n")
        .unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer
}

#[tokio::test]
async fn heartbeats_continue_while_a_plugin_blocks_every_task_thread() {
    let (heartbeats, heard) = mpsc::channel();
    let mut worker = Worker {
        settings: settings(serve(heartbeats)),
        clients: Arc::new(MemoryKafka::new()),
    }
    .start()
    .unwrap();
    worker.wait_registered().await;

    // From here on, the test blocks the only thread that connectors and tasks can run on.
    while heard.try_recv().is_ok() {}
    for _ in 0..10 {
        heard.recv_timeout(DEADLINE).expect("a heartbeat");
    }
    let health = health(worker.admin_address.unwrap());
    assert!(health.starts_with("HTTP/1.1 200 "), "{health}");

    worker.stop().await;
}
