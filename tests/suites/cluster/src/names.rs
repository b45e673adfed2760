//! The name server through which nodes and workers find the nodes. It listens on the run's bridge, and forwards nothing.

use std::collections::BTreeMap;
use std::io;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::net::UdpSocket;
use tokio::task::JoinSet;

use crate::plan::Machine;

const PORT: u16 = 53;
/// The sizes and codes of RFC 1035.
const MAX_MESSAGE_BYTES: usize = 512;
const HEADER_BYTES: usize = 12;
const TYPE_A: u16 = 1;
const CLASS_INTERNET: u16 = 1;
const AUTHORITATIVE_RESPONSE: u16 = 0x8400;
const NO_SUCH_NAME: u16 = 3;
/// A compressed name that points to the name in the question.
const NAME_OF_QUESTION: u16 = 0xc00c;

/// Replaces the resolver's files with those in the folder `$0`, and then becomes the program.
const USE_RESOLVER: &str = "mount --bind \"$0/resolv.conf\" /etc/resolv.conf && \
                            mount --bind \"$0/nsswitch.conf\" /etc/nsswitch.conf && exec \"$@\"";

#[derive(Debug, Default)]
struct Zone {
    addresses: BTreeMap<String, Ipv4Addr>,
    delay: Duration,
}

/// A running name server. Dropping it stops the server.
#[derive(Debug)]
pub struct NameServer {
    /// A std mutex: never held across an await.
    zone: Arc<Mutex<Zone>>,
    folder: PathBuf,
    _serving: JoinSet<()>,
}

impl NameServer {
    /// # Errors
    /// If it cannot listen at `address`, or write the resolver's files into `folder`.
    pub async fn start(address: Ipv4Addr, folder: &Path) -> io::Result<Self> {
        std::fs::write(folder.join("resolv.conf"), format!("nameserver {address}\n"))?;
        std::fs::write(folder.join("nsswitch.conf"), "hosts: files dns\n")?;

        let socket = UdpSocket::bind((address, PORT)).await?;
        let zone = Arc::default();
        let mut serving = JoinSet::new();
        serving.spawn(serve(Arc::new(socket), Arc::clone(&zone)));
        Ok(Self {
            zone,
            folder: folder.to_owned(),
            _serving: serving,
        })
    }

    /// The command prefix that makes a program use this server, in a mount namespace of its own.
    pub fn enter(&self) -> Vec<String> {
        let folder = self.folder.to_string_lossy();
        let words = ["unshare", "--mount", "sh", "-c", USE_RESOLVER, &folder];
        words.map(str::to_owned).to_vec()
    }

    pub fn set_address(&self, node: usize, address: Ipv4Addr) {
        lock(&self.zone).addresses.insert(host_name(node), address);
    }

    /// Delays the response to each query that arrives from now on.
    pub fn set_delay(&self, delay: Duration) {
        lock(&self.zone).delay = delay;
    }
}

pub fn host_name(node: usize) -> String {
    format!("{}.towpath.test", Machine::Node(node))
}

fn lock(zone: &Mutex<Zone>) -> MutexGuard<'_, Zone> {
    zone.lock().unwrap_or_else(PoisonError::into_inner)
}

async fn serve(socket: Arc<UdpSocket>, zone: Arc<Mutex<Zone>>) {
    let mut responses = JoinSet::new();
    let mut query = [0; MAX_MESSAGE_BYTES];
    while let Ok((length, client)) = socket.recv_from(&mut query).await {
        while responses.try_join_next().is_some() {}

        let zone = lock(&zone);
        let Some(response) = zone.respond(&query[..length]) else {
            continue;
        };
        let delay = zone.delay;
        let socket = Arc::clone(&socket);
        responses.spawn(async move {
            tokio::time::sleep(delay).await;
            // The client may have moved or died in the meantime.
            socket.send_to(&response, client).await.ok();
        });
    }
}

impl Zone {
    /// Returns `None` for a truncated query.
    fn respond(&self, query: &[u8]) -> Option<Vec<u8>> {
        let (name, name_end) = name_in(query)?;
        let (kind, _class) = query.get(name_end..name_end + 4)?.split_at(2);
        let known = self.addresses.get(&name);
        let address = known.filter(|_| kind == TYPE_A.to_be_bytes());

        let flags = AUTHORITATIVE_RESPONSE | if known.is_some() { 0 } else { NO_SUCH_NAME };
        let counts = [1, u16::from(address.is_some()), 0, 0];
        let mut response = query[..2].to_vec();
        response.extend(flags.to_be_bytes());
        response.extend(counts.into_iter().flat_map(u16::to_be_bytes));
        response.extend(&query[HEADER_BYTES..name_end + 4]);

        if let Some(address) = address {
            // The two zeros are the time to live, and 4 is the address's length.
            let record = [NAME_OF_QUESTION, TYPE_A, CLASS_INTERNET, 0, 0, 4];
            response.extend(record.into_iter().flat_map(u16::to_be_bytes));
            response.extend(address.octets());
        }
        Some(response)
    }
}

/// Returns the name that a query asks for, and the offset after it.
fn name_in(query: &[u8]) -> Option<(String, usize)> {
    let mut labels = Vec::new();
    let mut offset = HEADER_BYTES;
    loop {
        let length = usize::from(*query.get(offset)?);
        offset += 1;
        if length == 0 {
            return Some((labels.join("."), offset));
        }

        labels.push(String::from_utf8_lossy(query.get(offset..offset + length)?));
        offset += length;
    }
}
