//! Runs connectors and tasks.

pub mod alteration;
pub mod blocking;
pub mod copy_reports;
mod dead_letters;
pub mod debezium;
pub mod diagnostics;
pub mod errors;
pub mod limits;
pub mod meter;
pub mod offsets;
pub mod pipeline;
pub mod requests;
pub mod resources;
pub mod topic_creation;
pub mod topic_logs;
pub mod traces;
pub mod tracker;
pub mod unit;
