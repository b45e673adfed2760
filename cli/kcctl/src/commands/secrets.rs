//! Hides secret values in `describe`, `patch`, `diff` and `history`, unless `--show-secrets` is given.

use std::collections::BTreeSet;

use serde_json::Value;
use towpath_rest::events::KeyChange;
use towpath_types::ConnectorConfig;
use towpath_types::secrets::{HIDDEN, is_secret};

use crate::api::ApiError;
use crate::session::Session;
use crate::untrusted_text::sanitize_line;

pub(super) struct Secrets(BTreeSet<String>);

impl Secrets {
    /// Collects the keys that the connector class declares as passwords, and those that look like secrets in any of
    /// `configs`. If the class cannot be described, all keys count as secrets.
    pub(super) async fn fetch(session: &Session<'_>, configs: &[&ConnectorConfig]) -> Self {
        let mut secrets = Self::guess(configs);
        let classes: BTreeSet<_> = configs
            .iter()
            .filter_map(|config| config.get("connector.class"))
            .collect();
        for class in classes {
            if secrets.add_declared(session, class).await.is_err() {
                session.printer.warning(&format!(
                    "all values are hidden, because the cluster does not describe `{}`; `--show-secrets` shows them",
                    sanitize_line(class)
                ));
                let keys = configs.iter().flat_map(|config| config.keys());
                return Self(keys.map(str::to_owned).collect());
            }
        }
        secrets
    }

    /// Collects the keys that look like secrets in any of `configs`.
    pub(super) fn guess(configs: &[&ConnectorConfig]) -> Self {
        let entries = configs.iter().flat_map(|config| config.iter());
        let guessed = entries.filter(|(key, value)| is_secret(key, value.unwrap_or_default()));
        Self(guessed.map(|(key, _)| key.to_owned()).collect())
    }

    /// Adds the keys that a connector class declares as passwords.
    pub(super) async fn add_declared(&mut self, session: &Session<'_>, class: &str) -> Result<(), ApiError> {
        let described = session.cluster.plugin_keys(class.trim()).await?;
        let passwords = described
            .iter()
            .filter(|key| key.get("type").and_then(Value::as_str) == Some("PASSWORD"));
        self.0
            .extend(passwords.filter_map(|key| Some(key.get("name")?.as_str()?.to_owned())));
        Ok(())
    }

    pub(super) fn hide_in_config(&self, config: &mut ConnectorConfig) {
        for key in &self.0 {
            if config.contains_key(key) {
                config.insert(key, HIDDEN);
            }
        }
    }

    pub(super) fn hide_in_changes(&self, changes: &mut [KeyChange]) {
        for change in changes.iter_mut().filter(|change| self.0.contains(&change.key)) {
            for value in change.before.iter_mut().chain(&mut change.after) {
                HIDDEN.clone_into(value);
            }
        }
    }
}
