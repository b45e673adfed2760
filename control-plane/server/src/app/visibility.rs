//! Filters connectors and masks configuration values according to the caller's roles. Any key may hold a password, so
//! only editors see all values.

use std::sync::Arc;

use towpath_types::ConnectorConfig;
use towpath_types::secrets::is_secret;

use super::shown::HIDDEN;
use super::{App, ConnectorView, ListedConnector};
use crate::guard::Permit;

/// The keys whose values every viewer sees.
const PUBLIC_KEYS: [&str; 18] = [
    "name",
    "connector.class",
    "task.class",
    "tasks.max",
    towpath_types::RECORD_RATE_LIMIT,
    towpath_types::BYTE_RATE_LIMIT,
    towpath_types::copy::ORDERED,
    towpath_types::copy::SOURCE,
    towpath_types::copy::DEFAULT_SCHEMA,
    "topic",
    "topics",
    "topics.regex",
    "key.converter",
    "value.converter",
    "header.converter",
    "transforms",
    "predicates",
    "worker.selector",
];

impl App {
    pub(crate) fn permit(&self) -> &Permit {
        &self.permit
    }

    pub(super) fn visible_config(
        &self,
        connector: &str,
        config: &Arc<ConnectorConfig>,
    ) -> Arc<ConnectorConfig> {
        let may_edit = self.permit.may_edit(connector);
        if may_edit && self.permit.may_read_secrets() {
            return Arc::clone(config);
        }

        let mut masked = ConnectorConfig::clone(config);
        for (key, value) in config.iter().filter(|(key, _)| !PUBLIC_KEYS.contains(key)) {
            if !may_edit || value.is_some_and(|value| is_secret(key, value)) {
                masked.insert(key, HIDDEN);
            }
        }
        Arc::new(masked)
    }

    pub(super) fn visible(&self, view: ConnectorView) -> ConnectorView {
        ConnectorView {
            config: self.visible_config(view.name.as_str(), &view.config),
            ..view
        }
    }

    pub(super) fn visible_in_list(&self, listed: ListedConnector) -> ListedConnector {
        ListedConnector {
            info: listed.info.map(|view| self.visible(view)),
            ..listed
        }
    }
}
