//! An in-memory network for gRPC. A paused clock would skip ahead while a message is in a real socket.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::join;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, ReadHalf, WriteHalf, duplex, split};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use towpath_transport::MemoryNetwork;

const BACKLOG: usize = 128;
const BUFFER_BYTES: usize = 1024 * 1024;
const PACKET_BYTES: usize = 16 * 1024;

/// Limits a connection to 16 MB/s. It also lets all disk work finish before the next packet arrives, and keeps the
/// clock moving while nodes exchange messages without a pause.
const DELAY_PER_PACKET: Duration = Duration::from_millis(1);

/// The incoming connections of one address. Dropping it also breaks those that it has accepted.
pub(crate) type Listener = ReceiverStream<io::Result<DuplexStream>>;

#[derive(Debug, Default)]
pub(crate) struct Network {
    delay_per_byte: Duration,
    listeners: Mutex<BTreeMap<String, mpsc::Sender<io::Result<DuplexStream>>>>,
    connections: Mutex<JoinSet<()>>,
    /// Cancelled when the address is cut off.
    cuts: Mutex<BTreeMap<String, CancellationToken>>,
}

/// The network as seen from one address.
#[derive(Debug)]
pub(crate) struct Interface {
    pub(crate) network: Arc<Network>,
    pub(crate) address: String,
}

impl MemoryNetwork for Interface {
    fn connect(&self, address: &str) -> io::Result<DuplexStream> {
        self.network.connect(&self.address, address)
    }
}

impl Network {
    pub(crate) fn with_delay_per_byte(delay_per_byte: Duration) -> Self {
        Self {
            delay_per_byte,
            ..Self::default()
        }
    }

    pub(crate) fn listen(&self, address: &str) -> Listener {
        let (sender, receiver) = mpsc::channel(BACKLOG);
        self.listeners.lock().unwrap().insert(address.to_owned(), sender);
        Listener::new(receiver)
    }

    /// Silences all connections from and to the address, without closing them.
    pub(crate) fn cut_off(&self, address: &str) {
        self.cut(address).cancel();
    }

    /// Silences the existing connections from and to the address, as when its machine is lost. New ones work.
    pub(crate) fn move_away(&self, address: &str) {
        self.cut_off(address);
        self.cuts.lock().unwrap().remove(address);
    }

    pub(crate) fn is_cut_off(&self, address: &str) -> bool {
        self.cut(address).is_cancelled()
    }

    /// Makes new connections to `address` reach the listener of `other`, as an outdated DNS record does.
    pub(crate) fn misdirect(&self, address: &str, other: &str) {
        let mut listeners = self.listeners.lock().unwrap();
        let listener = listeners[other].clone();
        listeners.insert(address.to_owned(), listener);
    }

    fn cut(&self, address: &str) -> CancellationToken {
        self.cuts
            .lock()
            .unwrap()
            .entry(address.to_owned())
            .or_default()
            .clone()
    }

    fn connect(&self, from: &str, address: &str) -> io::Result<DuplexStream> {
        let listener = self.listeners.lock().unwrap().get(address).cloned();
        let listener = listener.ok_or(io::ErrorKind::ConnectionRefused)?;
        let ((client, client_link), (server, server_link)) = (duplex(BUFFER_BYTES), duplex(BUFFER_BYTES));
        if listener.try_send(Ok(server)).is_err() {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        let ((from_client, to_client), (from_server, to_server)) = (split(client_link), split(server_link));
        let requests = relay(from_client, to_server, self.delay_per_byte);
        let responses = relay(from_server, to_client, self.delay_per_byte);
        let from_cut = self.cut(from);
        let to_cut = self.cut(address);
        self.connections.lock().unwrap().spawn(async move {
            let mut relayed = std::pin::pin!(join(requests, responses));
            tokio::select! {
                biased;
                () = listener.closed() => {}
                () = from_cut.cancelled() => std::future::pending().await,
                () = to_cut.cancelled() => std::future::pending().await,
                _ = &mut relayed => {}
            }
        });
        Ok(client)
    }
}

async fn relay(
    mut from: ReadHalf<DuplexStream>,
    mut to: WriteHalf<DuplexStream>,
    delay_per_byte: Duration,
) -> io::Result<()> {
    let mut packet = vec![0; PACKET_BYTES];
    while let count @ 1.. = from.read(&mut packet).await? {
        tokio::time::sleep(DELAY_PER_PACKET + delay_per_byte * u32::try_from(count).unwrap()).await;
        to.write_all(&packet[..count]).await?;
    }
    to.shutdown().await
}
