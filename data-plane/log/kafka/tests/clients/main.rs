//! Tests the Kafka clients against real Kafka, and against librdkafka's mock cluster where a broker must misbehave.

#![cfg(test)]

mod acls_and_quotas;
mod administration;
mod batches;
mod connector_boundaries;
mod consuming;
mod invalid_records;
mod loading_coordinator;
mod membership;
mod outages;
mod partitioners;
mod polls;
mod producing;
mod readers;
mod replicated;
mod security;
mod settings;
mod support;
mod token_logins;
mod topic_changes;
mod topic_logs;
mod transactions;
