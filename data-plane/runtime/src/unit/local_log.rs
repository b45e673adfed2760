//! Decides which connectors use the worker's local log instead of Kafka.

use std::sync::Arc;

use towpath_config::handling::Handling;
use towpath_connect::{ConfigMap, ConnectorError, Result};

use super::Environment;

const BROKER_OVERRIDES: [&str; 2] = [
    "producer.override.bootstrap.servers",
    "consumer.override.bootstrap.servers",
];

impl Environment {
    /// Returns the environment whose `clients` read and write this connector's records.
    #[must_use]
    pub fn for_connector(mut self, config: &ConfigMap) -> Self {
        if self.uses_local_log(config)
            && let Some(log) = &self.local_log
        {
            self.clients = Arc::clone(log);
            self.offsets_in_kafka = None;
            self.settings.has_built_in_broker = false;
        }
        self
    }

    /// Whether a connector's records are in the local log.
    pub fn uses_local_log(&self, config: &ConfigMap) -> bool {
        self.local_log.is_some()
            && Handling::from_config(config).has_private_topic
            && !BROKER_OVERRIDES.iter().any(|key| config.contains_key(key))
    }

    /// Checks that this worker has a transport for a connector's records.
    ///
    /// # Errors
    /// `Config` if the connector needs Kafka, and the worker has none.
    pub fn check_transport(&self, config: &ConfigMap) -> Result<()> {
        if !self.settings.lacks_kafka || self.uses_local_log(config) {
            return Ok(());
        }
        Err(ConnectorError::config(
            "this connector needs Kafka, but the server runs only ordered copies on its local log: use \
             `kcctl replicate --ordered`, or start `towpath server` with `bootstrap.servers` instead of `--no-kafka`",
        ))
    }
}
