//! Implements the runtime's client traits with librdkafka: shared producers, group consumers and admin operations.
//!
//! Clients are configured with the keys of Kafka's Java clients; see [`config`]. The per-record work is done in
//! `towpath-librdkafka`.

pub mod admin;
mod batches;
mod clients;
mod compacted;
pub mod config;
pub mod config_topic;
mod consumer;
mod coverage;
mod errors;
mod fetch_size;
mod group_reader;
mod groups;
mod isolation;
mod kafka_connect;
mod kerberos;
mod membership;
mod outage;
mod pool;
mod producer;
mod quota;
mod reader;
mod scheduled;
mod screening;
mod setting_warnings;
mod shared_request;
mod startup;
mod statistics;
mod subscription;
mod takeovers;
mod topic_ids;
mod transactions;
mod watcher;

pub use admin::Admin;
pub use clients::RdKafkaClients;
pub use groups::Group;
pub use kerberos::KerberosLogin;
pub use startup::prepare_logins;
pub use towpath_librdkafka::{MockBroker, MockBrokerError};
pub use watcher::TopicWatcher;
