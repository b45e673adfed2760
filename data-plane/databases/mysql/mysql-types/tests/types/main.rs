//! Tests the schemas and values of columns, without a server and against real ones.

#![cfg(test)]

mod cells;
mod lossless;
mod random;
mod schemas;
mod servers;
mod table;
