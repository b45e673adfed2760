//! Tests the schema history through files, and against real servers.

#![cfg(test)]

mod format;
mod ordering;
mod server;
mod support;
