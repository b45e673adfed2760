//! Tests the crate under load, against librdkafka's mock cluster for fault injection and against real Kafka.

#[cfg(test)]
mod consuming;
#[cfg(test)]
mod distant_broker;
#[cfg(test)]
mod fake_broker;
#[cfg(test)]
mod mock_broker;
#[cfg(test)]
mod prefetching;
#[cfg(test)]
mod producer_ids;
#[cfg(test)]
mod producing;
#[cfg(test)]
mod rebalances;
#[cfg(test)]
mod rebootstrap;
#[cfg(test)]
mod restarts;
#[cfg(test)]
mod sharing;
#[cfg(test)]
mod sticky;
#[cfg(test)]
mod support;
#[cfg(test)]
mod transactions;
