//! Runs the real binary against in-process fake servers: REST with responses recorded from Kafka Connect 4.3.1, and
//! gRPC with the same data. Tests compare its complete output and exit code.

#![expect(
    clippy::unwrap_used,
    reason = "a test may panic, also in the functions that its tests share"
)]

mod apply;
mod backfill;
mod completion;
mod connector_lifecycle;
mod contexts;
mod describe;
mod diagnostics;
mod errors;
mod events;
mod failover;
mod get;
mod gitops;
mod grpc;
mod grpc_server;
mod health;
mod kcctl;
mod loggers;
mod member_service;
mod members;
mod migrate;
mod migrate_debezium;
mod monitoring;
mod monitoring_service;
mod offsets;
mod pipeline_names;
mod pipeline_service;
mod recording;
mod replicate;
mod rest_server;
mod verdict_service;
mod verify;
mod warnings;
mod worker;
mod worker_service;
