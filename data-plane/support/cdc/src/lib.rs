//! The parts of change data capture (CDC) that do not depend on the database: Debezium's common settings, filters,
//! names and records. A connector reads its database's log, and passes each change to an [`Emitter`].

pub mod auto_backfill;
mod batch;
pub mod claims;
pub mod debezium1;
mod emitter;
mod failures;
pub mod filter;
mod filter_history;
mod heartbeat;
mod intern;
pub mod java_key;
pub mod keys;
mod layout;
mod masks;
mod metrics;
pub mod modes;
pub mod naming;
mod notifications;
mod polls;
mod release;
pub mod requests;
mod reselect;
pub mod schemas;
mod settings;
pub mod signals;
pub mod snapshot;
mod source;
mod state;
mod table;
mod task;
pub mod temporal;
#[cfg(test)]
mod tests;
pub mod text;
mod timeout;
mod transactions;
pub mod validation;

pub use batch::Batch;
pub use emitter::{Change, Emitter, Operation};
pub use filter_history::FilterHistory;
pub use heartbeat::Heartbeats;
pub use intern::intern;
pub use layout::{Layout, Row};
pub use metrics::{EventCounts, Metrics};
pub use notifications::{Notifier, Scan};
pub use polls::Polls;
pub use release::{RELEASE_KEY, Release};
pub use reselect::Reselect;
pub use settings::{CommonSettings, SnapshotMode, SnapshotSettings, SnapshotWhen, TableOrder};
pub use source::{Marker, SourceBlock};
pub use state::CommonState;
pub use table::{Column, Table, TableId};
pub use task::{CaptureTask, Running};
pub use timeout::QueryTimeout;
pub use transactions::{Transactions, block_schema as transaction_block_schema};
