//! Defines, parses and validates configuration keys. Error messages match Kafka Connect's `ConfigDef`.

mod claim;
mod key;
mod parse;
mod parsed;
mod validator;
mod warning;

pub use claim::{Claim, ClaimCheck, ClaimProbe};
pub use key::{ConfigKey, ConfigType, Default, Importance, Recommend, Width};
pub use parse::{KeyResult, parse_value};
pub use parsed::{ConfigValue, ParsedConfig};
pub use validator::{Validator, invalid};
pub use warning::{ConfigWarning, UnsupportedKey, WarningCheck};

use crate::config::ConfigMap;
use crate::error::{ConnectorError, Result};

/// Selects keys by name, for [`ConfigDef::read_as_null`].
pub type KeyFilter = fn(&str) -> bool;

/// An ordered set of key definitions.
#[derive(Clone, Debug, Default)]
pub struct ConfigDef {
    keys: Vec<ConfigKey>,
    unsupported: Vec<UnsupportedKey>,
    checks: Vec<WarningCheck>,
    claims: Option<ClaimCheck>,
    claim_probe: Option<ClaimProbe>,
    open_prefixes: Vec<String>,
    null_keys: Option<KeyFilter>,
}

impl ConfigDef {
    /// Creates an empty definition.
    pub fn new() -> Self {
        Self {
            keys: Vec::new(),
            unsupported: Vec::new(),
            checks: Vec::new(),
            claims: None,
            claim_probe: None,
            open_prefixes: Vec::new(),
            null_keys: None,
        }
    }

    /// Adds a key. An existing key with the same name is replaced and keeps its position.
    pub fn define(mut self, key: ConfigKey) -> Self {
        if let Some(ignored) = &key.ignored {
            // Use the key's current name, because a plugin that embeds another plugin's keys renames them.
            self.unsupported.push(ignored.with_name(&key.name));
        }

        match self.keys.iter_mut().find(|k| k.name == key.name) {
            Some(old) => *old = key,
            None => self.keys.push(key),
        }
        self
    }

    /// Declares a key of the original Java plugin that has no effect in Towpath. To list the key in the REST API,
    /// define it with [`ConfigKey::without_effect`] instead.
    pub fn unsupported(mut self, key: UnsupportedKey) -> Self {
        self.unsupported.push(key);
        self
    }

    /// Adds a custom check. [`ConfigDef::warnings`] includes its results.
    pub fn warn_with(mut self, check: WarningCheck) -> Self {
        self.checks.push(check);
        self
    }

    /// Declares the resources that a connector cannot share with other connectors.
    pub fn claim_with(mut self, claims: ClaimCheck) -> Self {
        self.claims = Some(claims);
        self
    }

    /// Sets a function that asks the external system for more claims, in addition to those of [`Self::claim_with`].
    /// These claims detect a conflict between connectors that reach one system through different addresses.
    pub fn probe_claims_with(mut self, probe: ClaimProbe) -> Self {
        self.claim_probe = Some(probe);
        self
    }

    /// Returns the function that [`Self::probe_claims_with`] has set.
    pub fn claim_probe(&self) -> Option<ClaimProbe> {
        self.claim_probe
    }

    /// Whether any configuration can have claims.
    pub fn has_claims(&self) -> bool {
        self.claims.is_some()
    }

    /// Returns the resources that a connector with this configuration claims.
    pub fn claims(&self, config: &ConfigMap) -> Vec<Claim> {
        self.claims.map(|claims| claims(config)).unwrap_or_default()
    }

    /// Declares that the plugin reads every key with this prefix, for example to pass it on to a database driver. Such keys
    /// are not reported as unknown.
    pub fn pass_through(mut self, prefix: impl Into<String>) -> Self {
        self.open_prefixes.push(prefix.into());
        self
    }

    /// Whether the key has a prefix that was declared with [`ConfigDef::pass_through`].
    pub fn passes_through(&self, name: &str) -> bool {
        self.open_prefixes.iter().any(|prefix| name.starts_with(prefix))
    }

    /// Declares undefined keys that the plugin reads all the same, because it shares code with a class that defines
    /// them. They read as null. Reading any other undefined key panics in a debug build, the only one that calls `keys`.
    pub fn read_as_null(mut self, keys: KeyFilter) -> Self {
        self.null_keys = Some(keys);
        self
    }

    /// Returns the function that [`Self::read_as_null`] has set.
    pub fn null_keys(&self) -> Option<KeyFilter> {
        self.null_keys
    }

    /// The keys that are declared as unsupported.
    pub fn unsupported_keys(&self) -> &[UnsupportedKey] {
        &self.unsupported
    }

    /// Whether the key is defined or declared as unsupported. Any other key is probably misspelled.
    pub fn knows(&self, name: &str) -> bool {
        self.key(name).is_some() || self.unsupported.iter().any(|key| key.matches(name))
    }

    /// Returns warnings for the settings in `config` that the plugin does not honor. Unknown keys are not included.
    pub fn warnings(&self, config: &ConfigMap) -> Vec<ConfigWarning> {
        let unsupported = config.iter().filter_map(|(name, value)| {
            let key = self.unsupported.iter().find(|key| key.matches(name))?;
            key.warning(name, value?)
        });
        let checked = self.checks.iter().flat_map(|check| check(config));
        unsupported.chain(checked).collect()
    }

    /// The keys in the order they were defined.
    pub fn keys(&self) -> &[ConfigKey] {
        &self.keys
    }

    /// Looks up a key by name.
    pub fn key(&self, name: &str) -> Option<&ConfigKey> {
        self.keys.iter().find(|key| key.name == name)
    }

    /// Parses and validates every key and collects all errors per key, for the response of `…/config/validate`.
    pub fn validate(&self, config: &ConfigMap) -> Vec<KeyResult> {
        self.keys
            .iter()
            .map(|key| parse::validate_key(key, config))
            .collect()
    }

    /// Parses and validates every key.
    ///
    /// # Errors
    /// `Config`, listing all errors of all keys, one per line.
    pub fn parse(&self, config: &ConfigMap) -> Result<ParsedConfig> {
        let results: Vec<KeyResult> = self
            .keys
            .iter()
            .map(|key| parse::parse_key(key, config))
            .collect();
        let errors: Vec<String> = results
            .iter()
            .flat_map(|result| result.errors.iter().cloned())
            .collect();
        if !errors.is_empty() {
            return Err(ConnectorError::config(errors.join("\n")));
        }
        Ok(ParsedConfig::new(
            results.into_iter().map(|result| (result.name, result.value)),
            self.null_keys,
        ))
    }
}

#[cfg(test)]
mod tests;
