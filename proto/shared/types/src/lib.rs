//! Names, IDs and states shared by all parts of Towpath. They are validated once, when parsed. This crate does no I/O
//! and reads no clock.

mod chain;
mod config;
pub mod copy;
pub mod database_url;
pub mod debezium;
pub mod defaults;
mod error_code;
mod ids;
mod labels;
mod log_levels;
pub mod missing_class;
mod name;
mod patterns;
pub mod previous_release;
mod protocol;
pub mod quoted;
mod rate_limit;
pub mod references;
pub mod release;
pub mod secrets;
mod setting_error;
pub mod spelling;
pub mod sql;
mod states;
pub mod target;
mod trace;
mod version_range;
mod versions;

pub use chain::Chain;
pub use config::ConnectorConfig;
pub use error_code::ErrorCode;
pub use ids::{Epoch, NodeId, ProcessId, Revision, SessionId, TaskNumber, UnitId, WorkerId};
pub use labels::{LabelError, Labels, Requirement, Selector, SelectorError, parse_labels};
pub use log_levels::{LogLevels, LogLevelsError};
pub use name::{ConnectorName, NameError};
pub use patterns::{matches_pattern, patterns_overlap};
pub use protocol::Protocol;
pub use rate_limit::{BYTE_RATE_LIMIT, RECORD_RATE_LIMIT, RateLimit};
pub use setting_error::{KeyErrors, SettingError};
pub use states::{ConnectorKind, Implementation, PluginKind, TargetState, UnitState, UnknownWord};
pub use trace::{MAX_TRACE_BYTES, shortened_trace};
pub use version_range::{LATEST_VERSION, VersionRange};
pub use versions::compare_versions;
