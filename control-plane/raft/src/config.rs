//! Configuration of a Raft node.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use openraft::SnapshotPolicy;
use towpath_transport::Dialer;
use towpath_types::NodeId;

use crate::logins::GroupLogins;
use crate::types::Member;

#[derive(Debug, Clone)]
pub struct RaftConfig {
    pub node: NodeId,
    pub member: Member,
    /// The data directory. It must not be shared with another node.
    pub dir: PathBuf,
    pub timing: Timing,
    pub log: LogLimits,
    /// Opens connections to the other nodes.
    pub dialer: Dialer,
    pub logins: Arc<GroupLogins>,
}

impl RaftConfig {
    pub fn new(node: NodeId, member: Member, dir: impl Into<PathBuf>) -> Self {
        Self {
            node,
            member,
            dir: dir.into(),
            timing: Timing::default(),
            log: LogLimits::default(),
            dialer: Dialer::default(),
            logins: Arc::default(),
        }
    }
}

/// Raft timeouts. By default, a killed leader is replaced in about a second: one election timeout plus one round of
/// votes.
#[derive(Debug, Clone)]
pub struct Timing {
    /// The interval of heartbeats and lease renewals. Also the timeout for a heartbeat, which may wait for an
    /// `fdatasync` on the other node.
    pub heartbeat: Duration,
    /// The election timeout: how long followers wait for the leader before they elect another. A leader stops acting as
    /// one after this long without a response from a majority. It spans several heartbeats, so that a late one does not
    /// start an election.
    pub election_timeout: Duration,
    /// Timeout for sending one snapshot chunk or one message with log entries. For the last chunk, it includes
    /// installing the snapshot.
    pub snapshot_part: Duration,
    /// How long a proposal or a linearizable read may wait for a majority.
    pub quorum: Duration,
}

pub const DEFAULT_ELECTION_TIMEOUT: Duration = Duration::from_millis(800);

impl Timing {
    /// Derives all timeouts from the election timeout. A disk write must take less than a quarter of it.
    pub fn with_election_timeout(election_timeout: Duration) -> Self {
        let long_operation = Duration::from_secs(10).max(4 * election_timeout);
        Self {
            heartbeat: election_timeout / 4,
            election_timeout,
            snapshot_part: long_operation,
            quorum: long_operation,
        }
    }

    /// Returns how long a leader relies on the voters' promise to elect nobody else for `promised`. The result is
    /// shorter than `promised`, to allow for clocks that run at different rates.
    pub fn leader_lease(promised: Duration) -> Duration {
        promised * 3 / 4
    }
}

impl Default for Timing {
    fn default() -> Self {
        Self::with_election_timeout(DEFAULT_ELECTION_TIMEOUT)
    }
}

/// When to write a snapshot and how much log to keep. The first limit reached applies.
#[derive(Debug, Clone)]
pub struct LogLimits {
    /// Number of entries between snapshots. An entry is usually under a kilobyte and is read in microseconds, so
    /// restarts stay fast.
    pub snapshot_every: u64,
    /// Bytes of log between snapshots. If the last snapshot is larger, its size is the limit instead, so that writing
    /// snapshots never costs more than writing the log.
    pub snapshot_every_bytes: u64,
    /// Number of entries to keep after a snapshot includes them, for followers that lag slightly.
    pub keep: u64,
    pub keep_bytes: u64,
}

impl Default for LogLimits {
    fn default() -> Self {
        Self {
            snapshot_every: 5_000,
            snapshot_every_bytes: 32 * 1024 * 1024,
            keep: 1_000,
            keep_bytes: 8 * 1024 * 1024,
        }
    }
}

/// Maximum size of a snapshot chunk sent to another node.
const SNAPSHOT_PART_BYTES: u64 = 1024 * 1024;

/// Maximum entries per message to a follower. The byte limit is applied when the entries are read from disk.
const ENTRIES_PER_MESSAGE: u64 = 300;

impl RaftConfig {
    pub(crate) fn to_openraft(&self) -> Result<openraft::Config, Box<openraft::ConfigError>> {
        let Timing {
            heartbeat,
            election_timeout,
            snapshot_part,
            quorum: _,
        } = &self.timing;

        let config = openraft::Config {
            cluster_name: "towpath".to_owned(),
            heartbeat_interval: millis(*heartbeat),
            // `election.rs` decides when to start an election. openraft uses these timeouts only for a vote request,
            // and for how long it refuses votes after hearing from a leader. That refusal period must end before our
            // election timeout.
            enable_elect: false,
            election_timeout_min: millis(*election_timeout / 2),
            election_timeout_max: millis(*election_timeout * 3 / 4),
            install_snapshot_timeout: millis(*snapshot_part),
            max_payload_entries: ENTRIES_PER_MESSAGE,
            snapshot_policy: SnapshotPolicy::LogsSinceLast(self.log.snapshot_every),
            max_in_snapshot_log_to_keep: self.log.keep,
            snapshot_max_chunk_size: SNAPSHOT_PART_BYTES,
            // A follower that lags further gets a snapshot. Below this lag, the entries are still in the log.
            replication_lag_threshold: self.log.snapshot_every + self.log.keep,
            ..openraft::Config::default()
        };
        config.validate().map_err(Box::new)
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
