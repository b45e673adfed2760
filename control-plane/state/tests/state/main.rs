//! Black-box tests of the replicated state.

#![cfg(test)]

mod autoscaling;
mod backups;
mod balancing;
mod cluster;
mod config_history;
mod connectors;
mod crashes;
mod events;
mod fencing;
mod golden;
mod histories;
mod invariants;
mod kafka_offsets;
mod native_or_java;
mod offsets;
mod placement;
mod predecessors;
mod protocols;
mod restarts;
mod scale;
mod selectors;
mod split_commands;
mod verifications;
mod workers;
