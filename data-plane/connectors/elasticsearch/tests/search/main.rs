//! Integration tests against a real search engine. They drive the sink as the runtime does: retry `put` until it
//! succeeds, then commit the written offsets.

#![cfg(test)]

mod conformance;
mod events;
mod failures;
mod harness;
mod logins;
mod ordered;
mod outage;
mod tls_and_auth;
mod topic_changes;
mod validation;
mod writing;
