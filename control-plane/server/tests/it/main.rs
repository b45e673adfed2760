//! Integration tests of the control plane over real ports, with scripted workers.

#![cfg(test)]

mod admission;
mod backfill;
mod cluster;
mod conflicts;
mod connectors;
mod copies;
mod durability;
mod events;
mod grpc;
mod grpc_typed;
mod guarded;
mod limits;
mod loggers;
mod metrics;
mod monitoring;
mod multi_node;
mod offset_changes;
mod overview;
mod placement;
mod plugin_keys;
mod recorded_responses;
mod report_size_limits;
mod script;
mod secrets;
mod sessions;
mod transport;
mod upgrade;
mod verdicts;
mod verifications;
mod worker;
mod worker_log;
mod workers;
