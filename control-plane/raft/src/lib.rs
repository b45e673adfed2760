//! The replicated log behind the control plane. Other crates see only [`ClusterStore`]. [`RaftStore`] replicates with
//! openraft over sled. [`MemoryStore`] keeps everything in memory, for tests and for single processes that need no
//! disk.
//!
//! openraft and sled are named in this crate only.
//!
//! ```text
//! propose ─▶ proposals (batches) ─▶ openraft ─▶ log_store ─▶ disk (sled + fdatasync)
//!                                      │ ▲
//!                            peers (gRPC)│ └─▶ machine ─▶ ClusterState in memory, snapshots on disk
//! ```

#![expect(
    clippy::result_large_err,
    reason = "openraft's traits require its error types"
)]

mod channels;
mod config;
mod departure;
mod disk;
mod election;
mod error_mapper;
mod forming;
#[cfg(test)]
mod golden;
mod handover;
mod joining;
mod lead;
mod log_store;
mod logins;
mod machine;
mod members;
mod memory;
mod network;
mod node;
mod opening;
mod peer_disks;
mod peers;
mod polling;
mod previous_release;
mod promise;
mod proposals;
mod pruning;
mod purging;
mod reachability;
mod recovery;
mod replication;
mod service;
mod standing;
mod store;
#[cfg(test)]
mod suite;
mod summary;
mod trimming;
mod types;

pub use config::{DEFAULT_ELECTION_TIMEOUT, LogLimits, RaftConfig, Timing};
pub use disk::DiskError;
pub use joining::{Contacts, JoinSupport};
pub use logins::GroupLogins;
pub use machine::LoadError;
pub use memory::MemoryStore;
pub use node::RaftStore;
pub use opening::OpenError;
pub use peer_disks::IdentityError;
pub use peers::failure_reason;
pub use proposals::MAX_CHANGE_BYTES;
pub use recovery::recover_state;
pub use replication::NotReplicating;
pub use service::PeerService;
pub use store::{ClusterStore, GroupMember, Leader, Reads, Role, StoreError, StoreMetrics};
pub use types::Member;
