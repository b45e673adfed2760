//! Plans pipelines in an in-memory cluster.

#![cfg(test)]

mod changes;
mod checks;
mod command_line;
mod creation;
mod declared;
mod exposure;
mod memory;
mod ordered;
mod properties;
mod requests;
mod shaping;
mod sockets;
mod switch;
