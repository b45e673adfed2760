//! Config providers resolve `${provider:path:key}` placeholders from files or environment variables. The values may be
//! secrets, so they are stored only in a [`ConfigMap`].

mod allowed_paths;
mod directory;
mod env_var;
mod file;
mod placeholder;

pub use directory::DirectoryConfigProvider;
pub use env_var::{EnvVarConfigProvider, Environment};
pub use file::FileConfigProvider;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;
use std::time::Duration;

use indexmap::IndexMap;
use placeholder::{Piece, pieces};
use towpath_connect::{ConfigMap, ConnectorError, Result};

const PROVIDERS: &str = "config.providers";
/// The largest file that a provider reads.
const MAX_FILE_BYTES: u64 = 1024 * 1024;

/// Looks up the values for placeholders. Called when a configuration is resolved, possibly concurrently.
pub trait ConfigProvider: Send + Sync + fmt::Debug {
    /// Returns the values of `keys` at `path`. Missing keys are omitted.
    ///
    /// # Errors
    /// `Config` if the path cannot be read.
    fn get(&self, path: &str, keys: &BTreeSet<&str>) -> Result<ConfigData>;
}

/// A provider's values at one path, by key. `Debug` omits the values, which may be secrets.
#[derive(Default)]
pub struct ConfigData {
    pub values: HashMap<String, String>,
    /// The time after which the values expire, if they do.
    pub ttl: Option<Duration>,
}

impl fmt::Debug for ConfigData {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConfigData")
            .field("ttl", &self.ttl)
            .finish_non_exhaustive()
    }
}

impl From<HashMap<String, String>> for ConfigData {
    fn from(values: HashMap<String, String>) -> Self {
        Self { values, ttl: None }
    }
}

/// A worker's config providers, by their configured names.
#[derive(Debug, Default)]
pub struct ConfigProviders {
    providers: IndexMap<String, Box<dyn ConfigProvider>>,
}

impl ConfigProviders {
    /// Creates an empty set, which resolves no placeholders.
    pub fn none() -> Self {
        Self::default()
    }

    /// Creates the providers from the worker keys `config.providers`, `config.providers.<name>.class` and
    /// `config.providers.<name>.param.<key>`. A name without a class is skipped.
    ///
    /// # Errors
    /// `Config` if a class is unknown or its parameters are invalid.
    pub fn from_worker(config: &ConfigMap, environment: &Environment) -> Result<Self> {
        Self::from_worker_with(config, environment, |_class, _params| Ok(None))
    }

    /// Like [`ConfigProviders::from_worker`], but calls `others` for classes that are not built in. `others` returns
    /// `None` if it does not know the class either.
    ///
    /// # Errors
    /// See [`ConfigProviders::from_worker`].
    pub fn from_worker_with(
        config: &ConfigMap,
        environment: &Environment,
        others: impl Fn(&str, &ConfigMap) -> Result<Option<Box<dyn ConfigProvider>>>,
    ) -> Result<Self> {
        let names = config
            .get(PROVIDERS)
            .unwrap_or_default()
            .split(',')
            .map(str::trim);

        let mut providers = IndexMap::new();
        for name in names.filter(|name| !name.is_empty()) {
            let class_key = format!("{PROVIDERS}.{name}.class");
            let Some(class) = config.get(&class_key) else {
                continue;
            };

            let params = config.with_prefix(&format!("{PROVIDERS}.{name}.param."));
            let known = match new_provider(class.trim(), &params, environment)? {
                Some(known) => Some(known),
                None => others(class.trim(), &params)?,
            };
            let provider = known.ok_or_else(|| {
                ConnectorError::config(format!(
                    "Invalid value {class} for configuration {class_key}: Class {class} could not be found."
                ))
            })?;
            providers.insert(name.to_owned(), provider);
        }

        Ok(Self { providers })
    }

    /// Adds a provider, replacing any provider with the same name.
    pub fn add(&mut self, name: impl Into<String>, provider: Box<dyn ConfigProvider>) {
        self.providers.insert(name.into(), provider);
    }

    /// Replaces each placeholder with its value. Unknown placeholders are left unchanged, and substituted values are
    /// not resolved again. Also returns the TTL of each placeholder whose value expires.
    ///
    /// # Errors
    /// `Config` if a provider fails to read a path.
    pub fn resolve(&self, config: &ConfigMap) -> Result<(ConfigMap, BTreeMap<String, Duration>)> {
        let found = self.look_up(config)?;
        let mut resolved = ConfigMap::new();
        for (key, value) in config.iter() {
            match value {
                Some(value) => resolved.insert(key, substitute(value, &found)),
                None => resolved.insert_null(key),
            }
        }

        let values = config.iter().filter_map(|(_, value)| value);
        let ttls = values.flat_map(pieces).filter_map(|piece| match piece {
            Piece::Text(_) => None,
            Piece::Placeholder {
                whole,
                provider,
                path,
                ..
            } => Some((whole.to_owned(), found.get(&(provider, path))?.ttl?)),
        });
        Ok((resolved, ttls.collect()))
    }

    /// Looks up all placeholders, with one call per provider and path.
    fn look_up<'c>(&self, config: &'c ConfigMap) -> Result<Found<'c>> {
        let mut wanted: BTreeMap<(&str, &str), BTreeSet<&str>> = BTreeMap::new();
        for piece in config.iter().filter_map(|(_, value)| value).flat_map(pieces) {
            if let Piece::Placeholder {
                provider, path, key, ..
            } = piece
            {
                wanted.entry((provider, path)).or_default().insert(key);
            }
        }
        let mut found = Found::new();
        for ((name, path), keys) in wanted {
            if let Some(provider) = self.providers.get(name) {
                found.insert((name, path), provider.get(path, &keys)?);
            }
        }
        Ok(found)
    }
}

/// Values by provider and path.
type Found<'c> = HashMap<(&'c str, &'c str), ConfigData>;

fn substitute(value: &str, found: &Found<'_>) -> String {
    pieces(value)
        .map(|piece| match piece {
            Piece::Text(text) => text,
            Piece::Placeholder {
                whole,
                provider,
                path,
                key,
            } => found
                .get(&(provider, path))
                .and_then(|data| data.values.get(key))
                .map_or(whole, String::as_str),
        })
        .collect()
}

fn new_provider(
    class: &str,
    params: &ConfigMap,
    environment: &Environment,
) -> Result<Option<Box<dyn ConfigProvider>>> {
    const PACKAGE: &str = "org.apache.kafka.common.config.provider.";
    let simple = class.strip_prefix(PACKAGE).unwrap_or(class);
    let provider: Box<dyn ConfigProvider> = match simple.strip_suffix("ConfigProvider").unwrap_or(simple) {
        "File" => Box::new(FileConfigProvider::new(params)?),
        "Directory" => Box::new(DirectoryConfigProvider::new(params)?),
        "EnvVar" => Box::new(EnvVarConfigProvider::new(params, environment.clone())?),
        _ => return Ok(None),
    };
    Ok(Some(provider))
}

#[cfg(test)]
mod tests;
