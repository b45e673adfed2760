//! Tests the Kafka clients against real Kafka, and against librdkafka's mock cluster where a broker must misbehave.

#[cfg(test)]
mod administration;
#[cfg(test)]
mod batches;
#[cfg(test)]
mod connector_boundaries;
#[cfg(test)]
mod consuming;
#[cfg(test)]
mod invalid_records;
#[cfg(test)]
mod membership;
#[cfg(test)]
mod outages;
#[cfg(test)]
mod partitioners;
#[cfg(test)]
mod polls;
#[cfg(test)]
mod producing;
#[cfg(test)]
mod restrictions;
#[cfg(test)]
mod security;
#[cfg(test)]
mod settings;
#[cfg(test)]
mod support;
#[cfg(test)]
mod token_logins;
#[cfg(test)]
mod topic_logs;
#[cfg(test)]
mod transactions;
