//! The intermediate state of a settings translation.

use std::collections::BTreeMap;

use towpath_connect::SettingError;
use towpath_kafka_api::Client;

use super::{ConfigError, Layer, LocalSettings, Settings, Translated, Warning};

/// The keys that can supply the key store, and those for the trust store. A layer that sets one key of a group discards
/// the earlier layers' keys in that group.
const STORES: [&[&str]; 2] = [
    &[
        "ssl.keystore.location",
        "ssl.keystore.key",
        "ssl.keystore.certificate.chain",
    ],
    &["ssl.truststore.location", "ssl.truststore.certificates"],
];

impl Layer<'_> {
    fn has_any(&self, keys: &[&str]) -> bool {
        let is_set = |key: &&str| {
            self.settings
                .get(key)
                .is_some_and(|value| !value.trim().is_empty())
        };
        keys.iter().any(is_set)
    }
}

/// A value and the prefix under which it was set.
#[derive(Clone, Copy, Debug)]
struct Given<'a> {
    value: &'a str,
    prefix: &'a str,
    is_default: bool,
}

pub(super) struct Draft<'a> {
    pub(super) client: Client,
    given: BTreeMap<&'a str, Given<'a>>,
    /// The options in `KAFKA_OPTS` that supplied keys, by key.
    inherited: BTreeMap<&'a str, &'a str>,
    pub(super) settings: Settings,
    pub(super) local: LocalSettings,
    warnings: Vec<Warning>,
    problems: Vec<SettingError>,
}

impl<'a> Draft<'a> {
    pub(super) fn new(client: Client, defaults: &[(&'a str, &'a str)], layers: &[Layer<'a>]) -> Self {
        let mut given = BTreeMap::new();
        for &(key, value) in defaults {
            given.insert(
                key,
                Given {
                    value,
                    prefix: "",
                    is_default: true,
                },
            );
        }

        for layer in layers {
            for store in STORES.iter().filter(|store| layer.has_any(store)) {
                // Do not combine a certificate from one layer with a private key from another.
                for key in *store {
                    given.remove(key);
                }
            }
            for (key, value) in layer.settings.iter() {
                // Java's parser trims values too. A null value counts as unset.
                let Some(value) = value.map(str::trim) else {
                    continue;
                };
                given.insert(
                    key,
                    Given {
                        value,
                        prefix: layer.prefix,
                        is_default: false,
                    },
                );
            }
        }

        let settings = Settings::default();
        let local = LocalSettings::default();
        Self {
            client,
            given,
            inherited: BTreeMap::new(),
            settings,
            local,
            warnings: Vec::new(),
            problems: Vec::new(),
        }
    }

    /// Gives `key` the value of an option in `KAFKA_OPTS`. Messages about the key then name the option.
    pub(super) fn inherit(&mut self, key: &'a str, value: &'a str, option: &'a str) {
        let given = Given {
            value,
            prefix: "",
            is_default: true,
        };
        self.given.insert(key, given);
        self.inherited.insert(key, option);
    }

    pub(super) fn keys(&self) -> Vec<&'a str> {
        self.given.keys().copied().collect()
    }

    pub(super) fn get(&self, key: &str) -> Option<&'a str> {
        self.given.get(key).map(|given| given.value)
    }

    /// Whether the key was set by a connector override.
    pub(super) fn is_override(&self, key: &str) -> bool {
        let given = self.given.get(key);
        given.is_some_and(|given| given.prefix.ends_with("override."))
    }

    /// Returns the value if the user set it, ignoring Towpath's defaults.
    pub(super) fn chosen(&self, key: &str) -> Option<&'a str> {
        self.given
            .get(key)
            .filter(|given| !given.is_default)
            .map(|given| given.value)
    }

    /// Returns the value unless it is empty.
    pub(super) fn filled(&self, key: &str) -> Option<&'a str> {
        self.get(key).filter(|value| !value.is_empty())
    }

    pub(super) fn set(&mut self, name: &str, value: impl Into<String>) {
        self.settings.set(name, value);
    }

    /// Records a warning about `key`, unless its value is one of Towpath's defaults.
    pub(super) fn warn(&mut self, key: &str, what_happens: impl Into<String>) {
        if self.chosen(key).is_some() || self.inherited.contains_key(key) {
            let key = self.full(key);
            let what_happens = what_happens.into();
            self.warnings.push(Warning { key, what_happens });
        }
    }

    pub(super) fn problem(&mut self, key: &str, message: impl Into<String>) {
        self.reject(SettingError::new(key, message.into()));
    }

    /// Records an error whose key has no prefix yet.
    pub(super) fn reject(&mut self, mut error: SettingError) {
        error.key = self.full(&error.key);
        self.problems.push(error);
    }

    pub(super) fn finish(self) -> Result<Translated, ConfigError> {
        if !self.problems.is_empty() {
            return Err(ConfigError {
                problems: self.problems,
            });
        }
        Ok(Translated {
            librdkafka: self.settings,
            local: self.local,
            warnings: self.warnings,
        })
    }

    /// Returns the key as the user wrote it.
    pub(super) fn full(&self, key: &str) -> String {
        if let Some(option) = self.inherited.get(key) {
            return (*option).to_owned();
        }
        let prefix = self.given.get(key).map_or("", |given| given.prefix);
        format!("{prefix}{key}")
    }
}
