//! Plans pipelines in an in-memory cluster.

#![cfg(test)]

mod changes;
mod checks;
mod creation;
mod declared;
mod memory;
mod ordered;
mod properties;
mod requests;
mod shaping;
mod switch;
