//! Resolves references to config providers, and masks the secrets of a configuration for as long as it is in use. Plugins
//! and servers quote what they were given, so hiding values by type is not enough.

mod mask;
mod passwords;
mod scope;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use towpath_connect::{ConfigMap, Result};

pub use mask::{Masking, masked};
pub use scope::SecretScope;

use crate::plugin::InstalledPlugins;
use crate::unit::Resolve;

pub(crate) const HIDDEN: &str = "[hidden]";
/// A value of this length does not occur inside another by chance.
const DISTINCTIVE_BYTES: usize = 12;

/// Values by their reference, `${provider:path:key}`. A reference without a value stands for itself.
pub(crate) type Provided = BTreeMap<String, String>;

/// A configuration with the values of its references. Its secrets are masked until this is dropped.
pub struct Resolved {
    pub config: ConfigMap,
    pub masking: Masking,
    pub(crate) provided: Provided,
}

impl Resolved {
    /// `plugins` say which keys are passwords.
    ///
    /// # Errors
    /// When a provider cannot read what it is asked for.
    pub fn of(raw: &ConfigMap, resolve: &Resolve, plugins: &InstalledPlugins) -> Result<Self> {
        // One call for the configuration and for each reference alone: a provider may issue new credentials at each call.
        let mut asked = raw.clone();
        let values = raw.iter().filter_map(|(_, value)| value);
        for reference in values.flat_map(references) {
            if !raw.contains_key(reference) {
                asked.insert(reference, reference);
            }
        }
        let (mut config, mut provided) = (raw.clone(), Provided::new());
        let mut masking = Masking::default();
        for (key, value) in resolve(&asked)?.iter() {
            let Some(value) = value else { continue };
            if raw.contains_key(key) {
                config.insert(key, value);
            } else {
                masking.add(value, key);
                provided.insert(key.to_owned(), value.to_owned());
            }
        }
        for password in passwords::of(&config, plugins) {
            if !provided.contains_key(password) {
                masking.add(password, HIDDEN);
            }
        }
        Ok(Self {
            config,
            masking,
            provided,
        })
    }
}

impl std::fmt::Debug for Resolved {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.config.fmt(f)
    }
}

/// Each `${provider:…}` in a value.
pub fn references(value: &str) -> impl Iterator<Item = &str> {
    value.split_inclusive('}').filter_map(|part| {
        let reference = part.get(part.find("${")?..)?;
        (reference.ends_with('}') && reference.contains(':')).then_some(reference)
    })
}

/// Those of the provided values that hold a password of this resolved configuration.
pub(crate) fn only_passwords(
    mut provided: Provided,
    config: &ConfigMap,
    plugins: &InstalledPlugins,
) -> Provided {
    let passwords = passwords::of(config, plugins);
    provided.retain(|_, value| {
        passwords
            .iter()
            .any(|password| !password.is_empty() && value.contains(password))
    });
    provided
}

/// Puts references back into a value that a connector has built from them.
pub(crate) fn with_references(value: &str, provided: &Provided) -> String {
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
