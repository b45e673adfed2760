//! The startup configuration of a control plane node. The binary decides where the values come from.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use towpath_config_files::text;
use towpath_raft::{ClusterStore, DEFAULT_ELECTION_TIMEOUT, Member};
use towpath_transport::Protection;
use towpath_types::{NodeId, SettingError};

use crate::placement::PlacementSettings;
use crate::security::Security;
use crate::sessions::Lease;

pub(crate) const DEFAULT_REST_ADDRESS: &str = "127.0.0.1:8083";
pub(crate) const DEFAULT_GRPC_ADDRESS: &str = "127.0.0.1:7083";
pub(crate) const DEFAULT_PEER_ADDRESS: &str = "127.0.0.1:7084";
pub(crate) const DEFAULT_LEASE: Duration = Duration::from_secs(3);
/// How long requests in progress may take after the node was asked to stop.
pub(crate) const DEFAULT_DRAIN_DEADLINE: Duration = Duration::from_secs(10);

/// The message with which a node refuses a worker or another node if [`Config::lacks_kafka`] is set.
pub(crate) const NEEDS_KAFKA: &str = "a server without Kafka runs alone, because its log is on one machine: for further \
    workers or nodes, start `towpath server` with `bootstrap.servers` instead of `--no-kafka`";

/// The shortest allowed lease. A shorter one would expire healthy workers that are merely waiting for CPU time.
const MIN_LEASE: Duration = Duration::from_millis(200);
/// The allowed election timeouts: from the shortest that a healthy disk can sustain to the longest that a client would
/// wait for a leader.
const ELECTION_TIMEOUTS: RangeInclusive<Duration> = Duration::from_millis(200)..=Duration::from_secs(60);
/// The grace period after a lease expires is the lease divided by this value.
const MARGIN: u32 = 6;

#[derive(Debug, Clone)]
pub struct Config {
    /// `host:port`. Port 0 picks a free port.
    pub rest_address: String,
    pub grpc_address: String,
    pub storage: Storage,
    /// How long a worker may miss heartbeats before its units are reassigned.
    pub lease: Duration,
    /// Whether the ports of a disconnected worker are probed, so that the units of a dead process move before its lease ends.
    pub probes_workers: bool,
    pub placement: PlacementSettings,
    /// How long the leader may be unresponsive before another is elected.
    pub election_timeout: Duration,
    pub drain_deadline: Duration,
    /// Whether `/health` reports "starting" until [`Running::started`](crate::Running::started) is called. For a
    /// process that has more startup work than this node.
    pub reports_start: bool,
    /// Whether this process's worker uses a local log instead of Kafka, so that other workers and nodes are refused.
    pub lacks_kafka: bool,
    pub security: Security,
    /// Addresses at which to serve REST instead of `rest_address`, each with its own TLS settings. Ignored if empty.
    /// Implements the `listeners` setting of a standalone worker.
    pub rest_listeners: Vec<(String, Protection)>,
}

#[derive(Debug, Clone)]
pub enum Storage {
    /// The state is lost when the process exits.
    Memory,
    Disk {
        data_dir: PathBuf,
        node: NodeId,
        peer_address: String,
        /// The host name or address at which other nodes, workers and clients reach this node. Defaults to the host of
        /// `peer_address`.
        advertised_host: Option<String>,
        group: Group,
        /// The backup from which the group starts, if this node forms it.
        restore: Option<Backup>,
    },
    /// A store that the embedding process has opened. It is shut down with the node.
    Given(Arc<dyn ClusterStore>),
}

/// A backup to restore.
#[derive(Debug, Clone)]
pub struct Backup {
    pub file: PathBuf,
    /// Whether no connector runs until a user resumes it.
    pub stops_connectors: bool,
}

impl Storage {
    /// Whether these settings name no other node.
    pub fn is_alone(&self) -> bool {
        match self {
            Self::Disk { group, .. } => match group {
                Group::Alone => true,
                Group::Members(members) | Group::Managed { members, .. } => members.len() <= 1,
                Group::Join(_) => false,
            },
            Self::Memory | Self::Given(_) => true,
        }
    }
}

/// How a node finds its group while its data directory is empty. Later starts read the membership from disk.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Group {
    /// Forms a single-node group, which others may join.
    #[default]
    Alone,
    /// Joins or forms a group of these members, which include this node.
    Members(BTreeMap<NodeId, Member>),
    /// Joins an existing group through the node with this gRPC address (`host:port`).
    Join(String),
    /// Like `Members`, but a supervisor keeps the list in `file` current, and the membership follows it.
    Managed {
        file: PathBuf,
        members: BTreeMap<NodeId, Member>,
    },
}

/// An invalid entry in the list of initial members.
#[derive(Debug, thiserror::Error)]
#[error(
    "`{entry}` does not describe a member: write NUMBER=HOST:PEER_PORT/GRPC_PORT, for example `1=10.0.0.1:7084/7083`"
)]
pub struct MemberError {
    entry: String,
}

/// Why a file of members cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum MembersFileError {
    #[error(transparent)]
    Read(#[from] std::io::Error),
    #[error(transparent)]
    Member(#[from] MemberError),
    #[error("it lists no member")]
    Empty,
}

pub(crate) fn read_members(file: &Path) -> Result<BTreeMap<NodeId, Member>, MembersFileError> {
    let members = parse_members(&text::read(file)?)?;
    if members.is_empty() {
        return Err(MembersFileError::Empty);
    }
    Ok(members)
}

/// Parses `1=HOST:PEER_PORT/GRPC_PORT,2=…`. Line breaks separate entries too.
pub(crate) fn parse_members(text: &str) -> Result<BTreeMap<NodeId, Member>, MemberError> {
    let entries = text
        .split([',', '\n'])
        .map(str::trim)
        .filter(|entry| !entry.is_empty());
    entries.map(parse_member).collect()
}

/// Parses `NUMBER=HOST:PEER_PORT/GRPC_PORT`.
fn parse_member(entry: &str) -> Result<(NodeId, Member), MemberError> {
    let read = || {
        let (number, address) = entry.split_once('=')?;
        let (peer, api_port) = address.trim().split_once('/')?;
        let (host, peer_port) = peer.rsplit_once(':')?;
        let (_, _): (u16, u16) = (peer_port.parse().ok()?, api_port.parse().ok()?);
        let member = Member {
            peer_address: peer.to_owned(),
            api_address: format!("{host}:{api_port}"),
        };
        (!host.is_empty()).then_some((NodeId(number.trim().parse().ok()?), member))
    };
    read().ok_or_else(|| MemberError {
        entry: entry.to_owned(),
    })
}

#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("the lease of {lease:?} cannot be used: it must be at least {MIN_LEASE:?}, for example 3s")]
    LeaseTooShort { lease: Duration },
    #[error("the election timeout of {timeout:?} cannot be used: it must be within {ELECTION_TIMEOUTS:?}")]
    ElectionTimeout { timeout: Duration },
    #[error("{NEEDS_KAFKA}")]
    NeedsKafka,
    #[error(transparent)]
    Security(#[from] SettingError),
}

impl Config {
    /// A configuration with in-memory storage that listens on the loopback interface.
    pub fn in_memory() -> Self {
        Self {
            rest_address: DEFAULT_REST_ADDRESS.to_owned(),
            grpc_address: DEFAULT_GRPC_ADDRESS.to_owned(),
            storage: Storage::Memory,
            lease: DEFAULT_LEASE,
            probes_workers: true,
            placement: PlacementSettings::default(),
            election_timeout: DEFAULT_ELECTION_TIMEOUT,
            drain_deadline: DEFAULT_DRAIN_DEADLINE,
            reports_start: false,
            lacks_kafka: false,
            security: Security::default(),
            rest_listeners: Vec::new(),
        }
    }
}

pub(crate) fn checked_lease(duration: Duration) -> Result<Lease, ConfigError> {
    if duration < MIN_LEASE {
        return Err(ConfigError::LeaseTooShort { lease: duration });
    }
    Ok(Lease {
        duration,
        margin: duration / MARGIN,
    })
}

pub(crate) fn check_election_timeout(timeout: Duration) -> Result<(), ConfigError> {
    if ELECTION_TIMEOUTS.contains(&timeout) {
        Ok(())
    } else {
        Err(ConfigError::ElectionTimeout { timeout })
    }
}

/// Returns the default worker lease. It grows with the election timeout, because a lease that expired during an
/// election would stop source tasks on every leader failure.
pub(crate) fn default_lease(election_timeout: Duration) -> Duration {
    DEFAULT_LEASE.max(election_timeout.saturating_mul(15) / 4)
}
