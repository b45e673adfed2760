//! Tests the crate under load, against librdkafka's mock cluster for fault injection and against real Kafka.

#![cfg(test)]

mod consuming;
mod distant_broker;
mod fake_broker;
mod mock_broker;
mod prefetching;
mod producer_ids;
mod producing;
mod rebalances;
mod rebootstrap;
mod restarts;
mod shared_producer;
mod spreading;
mod sticky_partitioning;
mod support;
mod transactions;
