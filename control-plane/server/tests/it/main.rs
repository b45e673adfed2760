//! Integration tests of the control plane over real ports, with scripted workers.

#![cfg(test)]

mod admission;
mod cluster;
mod connectors;
mod durability;
mod events;
mod group;
mod grpc;
mod grpc_typed;
mod guarded;
mod limits;
mod loggers;
mod metrics;
mod monitoring;
mod offset_changes;
mod overview;
mod placement;
mod replay;
mod reports;
mod script;
mod secrets;
mod sessions;
mod transport;
mod worker;
mod worker_log;
mod workers;
