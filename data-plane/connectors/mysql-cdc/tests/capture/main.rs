//! Tests the connector's task against real MySQL and MariaDB servers. The tests take the runtime's place, so that they
//! decide exactly which offsets are stored before a task is killed.
#![cfg(test)]

mod ad_hoc_snapshots;
mod auto_backfill;
mod envelopes;
mod filters;
mod findings;
mod formats;
mod generated;
mod keys;
mod locks;
mod losses;
mod mariadb;
mod ordered;
mod private_servers;
mod restarts;
mod restores;
mod runs;
mod schemas;
mod snapshots;
mod support;
mod validation;
mod verify;
mod yielding;
