//! Resolves config provider references, and masks a configuration's secrets for as long as it is in use. Hiding values
//! by type is not enough, because plugins and servers quote their input in messages.

mod mask;
mod passwords;
mod scope;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use towpath_connect::{ConfigMap, ConnectorError, Result};
use towpath_plugin_catalog::InstalledPlugins;

use crate::worker_config::config_providers;

pub use mask::{Masking, masked};
pub use scope::SecretScope;

pub(crate) const HIDDEN: &str = "[hidden]";
/// A secret of at least this length is unlikely to occur inside another value by chance.
const DISTINCTIVE_BYTES: usize = 12;

/// Resolves `${provider:path:key}` references in values. This happens only on the worker, so secrets never leave it.
pub type Resolve = dyn Fn(&ConfigMap) -> Result<Substituted> + Send + Sync;

/// The result of [`Resolve`].
#[derive(Debug)]
pub struct Substituted {
    pub config: ConfigMap,
    pub ttls: Ttls,
}

impl From<ConfigMap> for Substituted {
    fn from(config: ConfigMap) -> Self {
        Self {
            config,
            ttls: Ttls::new(),
        }
    }
}

/// The time after which a provided value expires, keyed by reference. Values that do not expire are omitted.
pub type Ttls = BTreeMap<String, Duration>;

/// Values from config providers, keyed by `${provider:path:key}` reference. An unresolved reference maps to itself.
pub type Provided = BTreeMap<String, String>;

/// A configuration with its references resolved. Its secrets are masked until this is dropped.
pub struct Resolved {
    pub config: ConfigMap,
    pub masking: Masking,
    pub provided: Provided,
    pub ttls: Ttls,
}

impl Resolved {
    /// Resolves `raw`. `plugins` determines which keys are passwords.
    ///
    /// # Errors
    /// When a config provider cannot read a referenced value.
    pub fn new(raw: &ConfigMap, resolve: &Resolve, plugins: &InstalledPlugins) -> Result<Self> {
        // Resolve the configuration and each of its references in a single call, because a provider may issue new
        // credentials on every call.
        let mut asked = raw.clone();
        let values = raw.iter().filter_map(|(_, value)| value);
        for reference in values.flat_map(references) {
            if !raw.contains_key(reference) {
                asked.insert(reference, reference);
            }
        }

        let substituted = resolve(&asked)?;
        let mut config = raw.clone();
        let mut provided = Provided::new();
        let mut masking = Masking::default();
        for (key, value) in substituted.config.iter() {
            let Some(value) = value else { continue };
            if raw.contains_key(key) {
                config.insert(key, value);
            } else {
                masking.add(value, key);
                provided.insert(key.to_owned(), value.to_owned());
            }
        }

        for password in passwords::find_all(&config, plugins) {
            if !provided.contains_key(password) {
                masking.add(password, HIDDEN);
            }
        }

        Ok(Self {
            config,
            masking,
            provided,
            ttls: substituted.ttls,
        })
    }
}

/// Checks that the providers which `worker` declares have resolved their references in `raw`. Any other `${…:…}` stays
/// literal text, because a password or a template may look like a reference.
///
/// # Errors
/// `Retriable`, because the value may still be on its way to the worker.
pub fn check_provided(raw: &ConfigMap, provided: &Provided, worker: &ConfigMap) -> Result<()> {
    let providers = config_providers(worker);
    for (key, value) in raw.iter() {
        for reference in references(value.unwrap_or_default()) {
            if provided.get(reference).is_some_and(|value| value == reference)
                && let Some(provider) = providers.iter().find(|provider| provider.is_named_in(reference))
            {
                return Err(ConnectorError::retriable(format!(
                    "`{key}` needs `{reference}`, but config provider `{}` has no value for it, or may not read it; \
                     provide the value on every worker, or correct the reference",
                    provider.alias
                )));
            }
        }
    }
    Ok(())
}

impl std::fmt::Debug for Resolved {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.config.fmt(f)
    }
}

/// Iterates over the `${provider:…}` references in a value.
pub fn references(value: &str) -> impl Iterator<Item = &str> {
    value.split_inclusive('}').filter_map(|part| {
        let reference = part.get(part.find("${")?..)?;
        (reference.ends_with('}') && reference.contains(':')).then_some(reference)
    })
}

/// Removes the entries of `provided` whose value contains none of the passwords in the resolved `config`.
pub fn only_passwords(mut provided: Provided, config: &ConfigMap, plugins: &InstalledPlugins) -> Provided {
    let passwords = passwords::find_all(config, plugins);
    provided.retain(|_, value| {
        passwords
            .iter()
            .any(|password| !password.is_empty() && value.contains(password))
    });
    provided
}

/// Replaces each resolved secret in `value`, such as a URL that a connector built, with its `${…}` reference.
pub fn with_references(value: &str, provided: &Provided) -> String {
    let is_meant = |secret: &str| {
        secret.len() >= DISTINCTIVE_BYTES || (secret == value && secret.len() >= mask::SHORTEST_BYTES)
    };
    let mut found = Vec::new();
    for (reference, secret) in provided.iter().filter(|(_, secret)| is_meant(secret)) {
        let places = value.match_indices(secret.as_str());
        found.extend(places.map(|(start, _)| (start..start + secret.len(), reference.as_str())));
    }
    mask::replaced(value, found)
}
