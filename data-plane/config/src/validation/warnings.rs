//! Finds the connector settings that have no effect or an unexpected one. Validation, `kcctl`, the web UI and the log
//! all get their warnings from here. The checks make no connections and create no plugin instances.

mod clients;
mod debezium_jars;
mod filters;
mod java_converters;
mod keys;
mod mirror;
mod runs;

use towpath_connect::config_def::ConfigWarning;
use towpath_connect::{ConfigMap, PluginKind};
use towpath_kafka_api::KafkaClients;
pub(crate) use towpath_plugin_catalog::debezium::DELEGATE;
use towpath_plugin_catalog::debezium::{DEBEZIUM_VERSION, is_debezium, release_of};
use towpath_plugin_catalog::{
    CONNECTOR_CLASS, CONNECTOR_VERSION, ConfigValueInfo, InstalledPlugin, InstalledPlugins, find_connector,
    versions,
};

use super::infos::{ConfigInfo, ConfigInfos};
use super::secrets;
use crate::secrets::references;
use crate::worker_config::config_providers;
use crate::written_files;

pub(crate) const CONVERTERS: [(&str, PluginKind); 3] = [
    ("key.converter", PluginKind::Converter),
    ("value.converter", PluginKind::Converter),
    ("header.converter", PluginKind::HeaderConverter),
];

/// A setting that does not do what the user expects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Warning {
    /// The full key, as the user wrote it.
    pub key: String,
    pub message: String,
    pub kind: WarningKind,
}

/// The kind of a warning, which determines where it is shown and whether it blocks the connector.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WarningKind {
    /// Nothing reads the key.
    Unknown,
    /// The key is known, but is unsupported or has a surprising effect.
    Advisory,
    /// The key is unsupported, and ignoring it would change the data or its destination. A new connector is rejected.
    Blocking,
    /// The value has a `${provider:…}` reference that was not resolved.
    Unresolved,
    /// A non-blocking warning about a setting that the connector inherits from the worker configuration.
    Worker,
}

/// The worker that would run the connector.
#[derive(Clone, Copy, Default)]
pub struct WorkerContext<'a> {
    /// The worker configuration. Without it, inherited settings are not checked.
    pub config: Option<&'a ConfigMap>,
    /// The client factory that checks Kafka client settings. `None` skips those checks.
    pub clients: Option<&'a dyn KafkaClients>,
    /// Whether source tasks write in transactions.
    pub is_exactly_once: bool,
}

impl std::fmt::Debug for WorkerContext<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("WorkerContext").finish_non_exhaustive()
    }
}

/// A connector configuration to check.
#[derive(Clone, Copy, Debug)]
pub struct SettingsCheck<'a> {
    /// The configuration as submitted.
    pub raw: &'a ConfigMap,
    /// The configuration with references resolved. `None` if a provider failed, in which case references are not
    /// checked.
    pub resolved: Option<&'a ConfigMap>,
    pub plugins: &'a InstalledPlugins,
    pub worker: WorkerContext<'a>,
}

impl Warning {
    fn new(key: impl Into<String>, message: impl Into<String>, kind: WarningKind) -> Self {
        Self {
            key: key.into(),
            message: message.into(),
            kind,
        }
    }

    fn from_plugin(prefix: &str, warning: ConfigWarning) -> Self {
        let kind = if warning.is_blocking {
            WarningKind::Blocking
        } else {
            WarningKind::Advisory
        };
        Self::new(format!("{prefix}{}", warning.key), warning.message, kind)
    }

    /// Marks the warning as being about a key in the worker configuration.
    fn inherited(self) -> Self {
        let kind = if self.kind == WarningKind::Blocking {
            WarningKind::Blocking
        } else {
            WarningKind::Worker
        };
        let message = format!("{} (set in the worker configuration)", self.message);
        Self::new(self.key, message, kind)
    }
}

impl SettingsCheck<'_> {
    /// Returns the warnings for the configuration, or none if its connector class or version is not installed.
    pub fn warnings(&self) -> Vec<Warning> {
        let config = self.config();
        let class = config.get(CONNECTOR_CLASS).unwrap_or_default().trim();
        let newest = find_connector(self.plugins, class, config).ok();
        let asked = config.get(CONNECTOR_VERSION);
        let plugin = newest.and_then(|newest| versions::select_stored(self.plugins, newest, asked).ok());
        plugin.map_or_else(Vec::new, |plugin| self.warnings_for(plugin))
    }

    pub fn warnings_for(&self, connector: &InstalledPlugin) -> Vec<Warning> {
        let config = self.config();
        let mut warnings = keys::check_connector(config, connector, self.plugins, self.worker.config);
        warnings.extend(self.unmet_version(connector));
        warnings.extend(self.other_debezium_release(connector));
        warnings.extend(debezium_jars::check(config, connector, self.plugins));
        warnings.extend(self.unresolved_references());
        warnings.extend(clients::check(config, connector.kind(), self.worker));
        warnings.extend(runs::check(config, connector.kind(), connector.implementation));
        warnings.extend(mirror::check(config, connector.class, self.worker.config));
        warnings.extend(filters::check(config));
        warnings.extend(written_files::warnings(config, connector.kind()));
        warnings.extend(self.inherited_converters());
        java_converters::suggest(&mut warnings, self);
        for warning in &mut warnings {
            let values = self.raw.get(&warning.key).zip(config.get(&warning.key));
            warning.message = secrets::redact(&warning.message, values);
        }
        warnings
    }

    /// Converts a warning from the connector's own validation.
    pub(super) fn advisory(&self, warning: ConfigWarning) -> Warning {
        let values = self.raw.get(&warning.key).zip(self.config().get(&warning.key));
        let message = secrets::redact(&warning.message, values);
        Warning::new(warning.key, message, WarningKind::Advisory)
    }

    fn config(&self) -> &ConfigMap {
        self.resolved.unwrap_or(self.raw)
    }

    /// Checks the worker's converters that the connector uses.
    fn inherited_converters(&self) -> Vec<Warning> {
        let (config, Some(worker)) = (self.config(), self.worker.config) else {
            return Vec::new();
        };

        CONVERTERS
            .into_iter()
            .filter(|(key, _)| config.get(key).is_none() && !config.is_ordered_copy())
            .flat_map(|converter| keys::check_converter(worker, converter, self.plugins))
            .map(Warning::inherited)
            .collect()
    }

    /// Warns if a native connector runs in place of the requested version of the original.
    fn unmet_version(&self, connector: &InstalledPlugin) -> Option<Warning> {
        let range = versions::VersionRange::parse(self.config().get(CONNECTOR_VERSION)?).ok()??;
        let message = "Towpath's native connector runs instead of this version; to run the original, put its JARs on \
                       `plugin.path` and set `java.host=shared`";
        (!connector.satisfies(&range))
            .then(|| Warning::new(CONNECTOR_VERSION, message, WarningKind::Advisory))
    }

    /// Warns if Debezium's JAR runs, and is not the release that `debezium.version` names.
    fn other_debezium_release(&self, connector: &InstalledPlugin) -> Option<Warning> {
        let asked = release_of(self.config().get(DEBEZIUM_VERSION)?)?;
        let is_other =
            is_debezium(connector) && connector.is_hosted() && release_of(connector.version)? != asked;
        is_other.then(|| {
            let message = format!(
                "the connector runs in Java and writes the records of the installed Debezium {}; this key affects only \
                 its native transforms",
                connector.version
            );
            Warning::new(DEBEZIUM_VERSION, message, WarningKind::Advisory)
        })
    }

    /// Warns about unresolved references. The message does not quote the value, because a password may look like a
    /// reference.
    fn unresolved_references(&self) -> Vec<Warning> {
        let providers = self.worker.config.map(config_providers).unwrap_or_default();
        let check = |(key, raw): (&str, Option<&str>)| {
            let resolved = self.resolved?.get(key)?;
            let reference = references(raw?).find(|reference| resolved.contains(reference))?;
            let effect = match providers.iter().find(|provider| provider.is_named_in(reference)) {
                Some(provider) => format!(
                    ", so the connector cannot start: config provider `{}` has no value for it, or may not read it",
                    provider.alias
                ),
                None => " and is used as text: `config.providers` of the worker does not list its provider"
                    .to_owned(),
            };
            let message = format!("a `${{provider:…}}` reference is not resolved{effect}");
            Some(Warning::new(key, message, WarningKind::Unresolved))
        };
        self.raw.iter().filter_map(check).collect()
    }
}

/// Warnings about converters, transforms and predicates. Needs no connector class.
pub fn pipeline_warnings(config: &ConfigMap, plugins: &InstalledPlugins) -> Vec<Warning> {
    keys::check_pipeline(config, plugins)
}

/// Warnings about the converters that a worker configuration names.
pub(crate) fn converter_warnings(worker: &ConfigMap, plugins: &InstalledPlugins) -> Vec<Warning> {
    let of_one = |converter| keys::check_converter(worker, converter, plugins);
    CONVERTERS.into_iter().flat_map(of_one).collect()
}

/// Adds an error for each blocking warning, except for the `accepted` keys.
pub(super) fn refuse_blocking(infos: &mut ConfigInfos, warnings: &[Warning], accepted: &[String]) {
    let refused = warnings
        .iter()
        .filter(|warning| warning.kind == WarningKind::Blocking && !accepted.contains(&warning.key));
    for Warning { key, message, .. } in refused {
        let error = format!("Invalid configuration {key}: {message}");
        infos.error_count += 1;

        let mut values = infos
            .configs
            .iter_mut()
            .filter_map(|config| config.value.as_mut());
        if let Some(value) = values.find(|value| value.name == *key) {
            value.errors.push(error);
            continue;
        }

        infos.configs.push(ConfigInfo {
            definition: None,
            value: Some(ConfigValueInfo {
                name: key.clone(),
                value: None,
                recommended_values: Vec::new(),
                errors: vec![error],
                visible: true,
            }),
        });
    }
}
