//! Integration tests of the store as the server uses it, with real files, an in-memory network and a paused clock.
//!
//! The clock advances only when every task waits and no `spawn_blocking` call runs. Computation and disk access
//! therefore take no time, and a busy machine cannot cause a timeout.

#![cfg(test)]

mod crash_durability;
mod election;
mod group;
mod handover;
mod large_commands;
mod lease;
mod log_corruption;
mod members;
mod moved_nodes;
mod network;
mod restoring;
mod single_node;
mod slow_link;
mod supervised;
mod support;
mod versions;
mod wiped_nodes;
