//! Tests for the HTTP client, against servers that the tests start on the loopback interface.

#![cfg(test)]

mod certificates;
mod environment;
mod oauth;
mod server;
