//! Black-box tests of the replicated state.

#![cfg(test)]

mod autoscaling;
mod backups;
mod balancing;
mod cluster;
mod config_history;
mod connectors;
mod events;
mod fencing;
mod golden;
mod histories;
mod implementations;
mod kafka_offsets;
mod offsets;
mod parts;
mod placement;
mod properties;
mod restarts;
mod scale;
mod selectors;
mod workers;
