//! Tests the descriptions and values of columns against a real server.

#![cfg(test)]

mod catalog;
mod database;
mod debezium_parity;
mod lossless;
mod random;
