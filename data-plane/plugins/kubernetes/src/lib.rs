//! Native versions of Strimzi's config providers, which read Secrets and ConfigMaps from the Kubernetes API, and a
//! client that updates Secrets.

mod api;
mod cache;
mod keys;
mod object;
mod secrets;
mod settings;
#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, HashMap};
use std::fmt;

use tokio::runtime::{Handle, RuntimeFlavor};
use towpath_builtins::config_providers::{ConfigData, ConfigProvider};
use towpath_connect::{ConfigMap, Result};

use api::Api;
use cache::Cache;
pub use object::Kind;
use object::ObjectName;
pub use secrets::{Secret, SecretClient};
pub use settings::ApiSettings;

/// Resolves `${alias:namespace/name:key}` and `${alias:name:key}`. The key may be a glob pattern.
pub struct KubernetesConfigProvider {
    kind: Kind,
    /// The separator between the values when several keys match a pattern.
    separator: String,
    api: Api,
    cache: Cache,
}

impl KubernetesConfigProvider {
    /// Creates a provider without reading a file or connecting. The only parameter is `separator`.
    pub fn new(kind: Kind, params: &ConfigMap, settings: ApiSettings) -> Self {
        Self {
            kind,
            separator: params.get("separator").unwrap_or("\n").to_owned(),
            api: Api::new(settings),
            cache: Cache::default(),
        }
    }

    fn read(&self, path: &str, keys: &BTreeSet<&str>) -> Result<HashMap<String, String>> {
        let object = ObjectName::parse(self.kind, path, || self.api.settings.namespace())?;
        let data = self.cache.get(&object, || self.api.get(&object))?;
        let mut found = HashMap::new();
        for &key in keys {
            let values = keys::select(&data, key)?;
            // A missing key resolves to an empty string, as in Strimzi's provider. Warn about it once.
            if values.is_empty() && self.cache.mark_missing(&object, key) {
                tracing::warn!("{object} has no key `{key}`; the reference resolves to an empty string");
            }
            found.insert(key.to_owned(), values.join(&self.separator));
        }
        Ok(found)
    }
}

impl ConfigProvider for KubernetesConfigProvider {
    fn get(&self, path: &str, keys: &BTreeSet<&str>) -> Result<ConfigData> {
        // Use `block_in_place` where possible, because a starting task calls this on a Tokio worker thread, whose other
        // Tokio tasks must keep running.
        let values = match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
            Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(|| self.read(path, keys)),
            _ => self.read(path, keys),
        };
        values.map(ConfigData::from)
    }
}

impl fmt::Debug for KubernetesConfigProvider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KubernetesConfigProvider")
            .field("kind", &self.kind)
            .finish_non_exhaustive()
    }
}
