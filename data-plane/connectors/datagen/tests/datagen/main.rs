//! The test data source, driven through the plugin traits.

#![cfg(test)]

mod schemas;
mod source;
