//! Tests of the files that a worker starts with: properties, worker configurations and connector files.
#![cfg(test)]

mod connector_files;
mod listeners;
mod properties;
mod warnings;
mod worker_keys;
