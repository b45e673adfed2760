//! The plugins that the connected workers offer.

use std::cmp::Ordering;
use std::sync::Arc;

use serde_json::value::RawValue;
use towpath_pipelines::DeclaredTarget;
use towpath_rest::plugins::PluginInfo;
use towpath_types::{Implementation, LATEST_VERSION, PluginKind, VersionRange, compare_versions, release};

use super::App;
use crate::error::ApiError;
use crate::sessions::{LiveSession, OfferedPlugin};

const BOTH: &str = "both";

/// The simple names and kinds of Kafka Connect plugins that a configuration may name, but whose keys cannot be listed.
const OTHER_KINDS: [(&str, &str); 8] = [
    ("FileConfigProvider", "ConfigProvider"),
    ("DirectoryConfigProvider", "ConfigProvider"),
    ("EnvVarConfigProvider", "ConfigProvider"),
    ("BasicAuthSecurityRestExtension", "RestExtension"),
    (
        "AllConnectorClientConfigOverridePolicy",
        "ConnectorClientConfigOverridePolicy",
    ),
    (
        "NoneConnectorClientConfigOverridePolicy",
        "ConnectorClientConfigOverridePolicy",
    ),
    (
        "PrincipalConnectorClientConfigOverridePolicy",
        "ConnectorClientConfigOverridePolicy",
    ),
    (
        "AllowlistConnectorClientConfigOverridePolicy",
        "ConnectorClientConfigOverridePolicy",
    ),
];

impl App {
    /// Lists the plugins, sorted by kind, class and version. Empty while no worker is connected.
    pub(crate) async fn plugins(&self, connectors_only: bool) -> Result<Vec<PluginInfo>, ApiError> {
        self.await_workers(|_| true).await?;
        let workers = self.node.directory.sessions();
        let mut plugins: Vec<&OfferedPlugin> = offered(&workers)
            .filter(|plugin| !connectors_only || plugin.kind.is_connector())
            .collect();
        let by_class = |a: &OfferedPlugin, b: &OfferedPlugin| (a.kind, &a.class).cmp(&(b.kind, &b.class));
        plugins.sort_by(|a, b| by_class(a, b).then_with(|| by_version(a, b)));
        let classes = plugins.chunk_by(|a, b| by_class(a, b).is_eq());
        Ok(classes.flat_map(views_of).collect())
    }

    /// Lists the targets that plugins declare, sorted by class. The newest version of a class takes precedence.
    pub(super) async fn declared_targets(&self) -> Result<Vec<DeclaredTarget>, ApiError> {
        self.await_workers(|_| true).await?;
        Ok(self.connected_targets())
    }

    /// Like [`Self::declared_targets`], without waiting for a worker.
    pub(super) fn connected_targets(&self) -> Vec<DeclaredTarget> {
        let workers = self.node.directory.sessions();
        let mut plugins: Vec<_> = offered(&workers)
            .filter(|plugin| plugin.target.is_some())
            .collect();
        plugins.sort_by(|a, b| a.class.cmp(&b.class).then_with(|| by_version(b, a)));
        plugins.dedup_by(|a, b| a.class == b.class);

        let targets = plugins.into_iter().filter_map(|plugin| {
            Some(DeclaredTarget {
                class: plugin.class.clone(),
                declaration: plugin.target.clone()?,
            })
        });
        targets.collect()
    }

    /// Returns a plugin's configuration keys as a JSON array. `version` may be a range.
    pub(crate) async fn plugin_keys(
        &self,
        name: &str,
        version: Option<&str>,
    ) -> Result<Arc<RawValue>, ApiError> {
        let version = version.unwrap_or(LATEST_VERSION);
        let range =
            VersionRange::parse(version).map_err(|_| ApiError::InvalidVersionRange(version.to_owned()))?;

        let workers = self.connected_workers().await?;
        let mut named: Vec<&OfferedPlugin> = offered(&workers)
            .filter(|plugin| plugin.is_called(name))
            .collect();
        // If plugins of two kinds share a name, the first in list order wins. Within a class, prefer the native plugin,
        // then the newest.
        named.sort_by(|a, b| {
            (a.kind, &a.class)
                .cmp(&(b.kind, &b.class))
                .then_with(|| is_native(b).cmp(&is_native(a)))
                .then_with(|| by_version(b, a))
        });

        let first = *named.first().ok_or_else(|| lookup_error(&workers, name))?;
        let Some(range) = range else {
            return Ok(Arc::clone(&first.keys));
        };

        let found = named.iter().find(|plugin| satisfies(plugin, &range));
        let found = found.ok_or_else(|| ApiError::NoSuchPluginVersion {
            class: first.class.clone(),
            range: range.to_string(),
            available: versions_of(&first.class, &named),
        })?;
        Ok(Arc::clone(&found.keys))
    }
}

/// Returns Kafka Connect's error for a name that matches no offered plugin.
fn lookup_error(workers: &[Arc<LiveSession>], name: &str) -> ApiError {
    let is_abstract = offered(workers)
        .filter(|plugin| plugin.kind == PluginKind::Transformation)
        .filter_map(|plugin| plugin.class.rsplit_once('$'))
        .any(|(outer, _)| outer == name);
    if is_abstract {
        return ApiError::AbstractPlugin;
    }
    let simple = name.rsplit('.').next().unwrap_or(name);
    let is_other_kind = OTHER_KINDS
        .iter()
        .any(|(class, kind)| *class == simple || class.strip_suffix(*kind) == Some(simple));
    if is_other_kind {
        ApiError::UnsupportedPluginKind(name.to_owned())
    } else {
        ApiError::UnknownPlugin(name.to_owned())
    }
}

fn is_native(plugin: &OfferedPlugin) -> bool {
    plugin.implementation == Some(Implementation::Native)
}

fn satisfies(plugin: &OfferedPlugin, range: &VersionRange) -> bool {
    match plugin.version.as_deref() {
        Some(version) if is_native(plugin) => release::native_version_satisfies(version, range),
        Some(version) => range.contains(version),
        None => false,
    }
}

fn by_version(a: &OfferedPlugin, b: &OfferedPlugin) -> Ordering {
    let [a, b] = [a, b].map(|plugin| plugin.version.as_deref().unwrap_or("undefined"));
    compare_versions(a, b).then(a.cmp(b))
}

/// Returns one entry for each version of a class.
fn views_of(class: &[&OfferedPlugin]) -> Vec<PluginInfo> {
    let has_both = implementation_of(class) == Some(BOTH);
    let versions = class.chunk_by(|a, b| a.version == b.version);
    versions
        .map(|same| PluginInfo {
            kind: same[0].kind.to_string(),
            class: same[0].class.clone(),
            version: same[0].version.clone(),
            implementation: implementation_of(same).filter(|_| has_both).map(str::to_owned),
            target_url: same
                .iter()
                .find_map(|plugin| Some(plugin.target.as_ref()?.example.clone())),
        })
        .collect()
}

fn implementation_of(plugins: &[&OfferedPlugin]) -> Option<&'static str> {
    let mut all = plugins.iter().filter_map(|plugin| plugin.implementation);
    let first = all.next()?;
    Some(if all.all(|other| other == first) {
        first.as_str()
    } else {
        BOTH
    })
}

fn offered(workers: &[Arc<LiveSession>]) -> impl Iterator<Item = &OfferedPlugin> {
    workers.iter().flat_map(|worker| &worker.offer.plugins)
}

/// Lists the versions of a class. A class with two plugin kinds is listed twice, as in Kafka Connect.
fn versions_of(class: &str, named: &[&OfferedPlugin]) -> String {
    let same = named.iter().filter(|plugin| plugin.class == class);
    let mut versions: Vec<(&PluginKind, &str)> = same
        .map(|plugin| (&plugin.kind, plugin.version.as_deref().unwrap_or("undefined")))
        .collect();
    versions.sort();
    versions.dedup();
    versions
        .into_iter()
        .map(|(_, version)| version)
        .collect::<Vec<_>>()
        .join(", ")
}
