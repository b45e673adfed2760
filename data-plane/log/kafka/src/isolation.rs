//! Prevents the worker's credentials from being sent to other clusters. An isolated client inherits nothing from the
//! worker configuration, but like every Java client it falls back on the JAAS file that `KAFKA_OPTS` names.

use towpath_kafka_api::ClientError;

use crate::config::{JAAS_OPTION, Layer, client_entry};

pub(crate) struct Isolation {
    /// The worker's `bootstrap.servers`.
    worker_brokers: Vec<String>,
}

impl Isolation {
    pub(crate) fn new(worker_brokers: &str) -> Self {
        Self {
            worker_brokers: brokers(worker_brokers).collect(),
        }
    }

    /// Fails if the client has no brokers of its own, or would use the worker's JAAS file with other brokers.
    pub(crate) fn check(&self, layers: &[Layer<'_>]) -> Result<(), ClientError> {
        self.check_with(layers, matches!(client_entry(), Ok(Some(_))))
    }

    fn check_with(&self, layers: &[Layer<'_>], has_jaas_file: bool) -> Result<(), ClientError> {
        let get = |key| {
            let value = layers.iter().rev().find_map(|layer| layer.settings.get(key));
            value.unwrap_or_default().trim()
        };
        if get("bootstrap.servers").is_empty() {
            return Err(ClientError::Config("`bootstrap.servers` must be set".to_owned()));
        }
        let uses_jaas_file = has_jaas_file
            && get("security.protocol").to_ascii_uppercase().starts_with("SASL_")
            && get("sasl.jaas.config").is_empty();
        match brokers(get("bootstrap.servers")).find(|broker| !self.worker_brokers.contains(broker)) {
            Some(broker) if uses_jaas_file => Err(ClientError::Config(format!(
                "`sasl.jaas.config` must be set: the login in `{JAAS_OPTION}` is used only for the worker's \
                 `bootstrap.servers`, which do not include `{broker}`"
            ))),
            _ => Ok(()),
        }
    }
}

/// Returns each `host:port` of a list, without a prefix such as `SASL_SSL://`.
fn brokers(list: &str) -> impl Iterator<Item = String> {
    list.split(',')
        .map(|broker| broker.split_once("://").map_or(broker, |(_, address)| address))
        .map(|broker| broker.trim().to_ascii_lowercase())
        .filter(|broker| !broker.is_empty())
}

#[cfg(test)]
mod tests {
    use towpath_connect::ConfigMap;

    use super::*;

    #[test]
    fn the_workers_jaas_file_is_used_only_for_the_workers_brokers() {
        let is_allowed = |servers: &str, protocol: &str, jaas: &str| {
            let settings = [
                ("bootstrap.servers", servers),
                ("security.protocol", protocol),
                ("sasl.jaas.config", jaas),
            ];
            let settings: ConfigMap = settings.into_iter().collect();
            let layer = Layer {
                prefix: "",
                settings: &settings,
            };
            Isolation::new("a:9092, b:9092")
                .check_with(&[layer], true)
                .is_ok()
        };
        assert!(is_allowed("SASL_SSL://B:9092", "SASL_SSL", ""));
        assert!(!is_allowed("a:9092,c:9092", "sasl_plaintext", " "));
        assert!(is_allowed("c:9092", "SASL_SSL", "its own login"));
        assert!(is_allowed("c:9092", "SSL", ""));
        assert!(!is_allowed("", "SSL", ""));
    }
}
