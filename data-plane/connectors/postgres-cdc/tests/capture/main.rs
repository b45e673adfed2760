//! Tests the connector's task against a real PostgreSQL server. The tests take the runtime's place, so that they decide
//! exactly which offsets are stored before a task is killed.
#![cfg(test)]

mod ad_hoc_snapshot_limits;
mod ad_hoc_snapshots;
mod advice;
mod auto_backfill;
mod failover;
mod findings;
mod generated;
mod hidden;
mod identity_trigger;
mod keys;
mod metrics;
mod migrations;
mod ordered;
mod partitions;
mod records;
mod releases;
mod restarts;
mod restores;
mod runs;
mod slots;
mod snapshots;
mod support;
mod validation;
mod verify;
mod warnings;
mod yielding;
