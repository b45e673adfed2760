//! Pipelines: a CDC source and the sinks that keep copies of its tables. A pipeline is not stored, but derived from its
//! connectors, so it does not matter which tool has created them.

pub mod members;

mod adapt;
mod change;
mod check;
mod cluster;
mod columns;
mod command_line;
mod compare;
mod create;
mod derived;
mod endpoint;
mod error;
mod glob;
mod leftovers;
mod parameters;
mod pipeline;
mod removed;
mod repeat;
mod report;
mod request;
mod searchable;
mod settings;
mod shaping;
mod switch;
mod tables;
mod targets;
mod types;
mod validation;
mod wording;

pub use adapt::is_validated_by;
pub use change::change;
pub use cluster::{
    Cluster, ClusterError, DeclaredTarget, PartitionEnd, Step, StoredConnector, StoredConnectors,
};
pub use endpoint::encoded_host;
pub use leftovers::{LeftoverSearch, SourceUrlError, is_generated_name};
pub use pipeline::{only_schema, slot_prefix};
pub use request::{check, create};
pub use wording::with_globs;
