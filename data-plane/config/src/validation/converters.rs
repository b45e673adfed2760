//! Validates a connector's converters: the keys that select them, which default to the worker's, and the settings of
//! any converter that the connector selects itself.

use towpath_connect::config_def::ConfigValue;
use towpath_connect::{ConfigKey, ConfigMap, ConverterRole, PluginKind};
use towpath_plugin_catalog::versions::VersionError;
use towpath_plugin_catalog::{InstalledPlugin, InstalledPlugins, debezium};

use super::WorkerDefaults;
use super::java_hash::{buckets_when_grown, in_map_order};
use super::plugin_keys::{self, Named};
use super::remote;
use super::report::{Checked, Part, Report, evaluate};

const TYPE: &str = "converter.type";

/// One of a connector's three converters.
#[derive(Clone, Copy, Debug)]
pub(super) struct Slot {
    pub(super) key: &'static str,
    role: ConverterRole,
    kind: PluginKind,
}

/// The converters in the order of the framework's keys.
pub(super) const SLOTS: [Slot; 3] = [
    Slot {
        key: "key.converter",
        role: ConverterRole::Key,
        kind: PluginKind::Converter,
    },
    Slot {
        key: "value.converter",
        role: ConverterRole::Value,
        kind: PluginKind::Converter,
    },
    Slot {
        key: "header.converter",
        role: ConverterRole::Header,
        kind: PluginKind::HeaderConverter,
    },
];

/// The order in which the response lists the converters' own keys.
pub(super) const PART_ORDER: [&str; 3] = ["header.converter", "key.converter", "value.converter"];

/// The validation results for a converter's class and version keys.
pub(super) struct Converter<'p> {
    pub(super) slot: Slot,
    class: Checked,
    version: Checked,
    plugin: Option<&'p InstalledPlugin>,
}

impl Slot {
    /// Validates the converter's class and version keys. Pass `worker: None` if the requested connector version is not
    /// installed: as in Kafka Connect, default converters and version checks are then skipped.
    pub(super) fn check<'p>(
        self,
        keys: (ConfigKey, ConfigKey),
        config: &ConfigMap,
        plugins: &'p InstalledPlugins,
        worker: Option<&WorkerDefaults>,
    ) -> Converter<'p> {
        let (mut class_key, mut version_key) = keys;
        let default = worker.map(|worker| worker.converter(self.role));
        let default_plugin = default.and_then(|name| plugins.find(self.kind, name).ok());
        if let Some(name) = default {
            let offered = plugins.classes(self.kind).map(str::to_owned).collect();
            class_key = class_key
                .default(default_plugin.map_or(name, |plugin| plugin.class))
                .recommended(offered);
        }

        let Named {
            result: mut class,
            mut plugin,
            problem,
        } = plugin_keys::look_up(&class_key, self.kind, config, plugins);
        let own = config.with_prefix(&format!("{}.", self.key));
        plugin = plugin.map(|found| debezium::preferred_converter(plugins, found, config, &own));
        class.errors.extend(problem);
        class
            .errors
            .extend(plugin.and(whitespace_error(config.get(self.key))));

        if default.is_some() {
            version_key = match (plugin, default_plugin) {
                (Some(_), _) => plugin_keys::with_version_of(version_key, plugin, plugins),
                // The key is null, which selects the worker's converter. Use its version, but recommend none.
                (None, Some(default)) if config.get(self.key).is_none() => {
                    version_key.default(default.version)
                }
                (None, _) => version_key,
            };
        }

        let mut version = evaluate(&version_key, config);
        // The version key applies only if the connector sets the converter itself.
        if worker.is_some() && config.contains_key(self.key) {
            match plugin_keys::in_version(&version, config, plugin, plugins) {
                Ok(found) => plugin = found,
                Err(VersionError::NotARange(message)) => version.errors.push(message),
                Err(unmet @ VersionError::NotInstalled { .. }) => {
                    class.errors.push(unmet.to_string());
                    version.errors.push(unmet.to_string());
                }
            }
        }

        let visible = class.value != ConfigValue::Null;
        Converter {
            slot: self,
            class: Checked::new(class_key, class),
            version: Checked {
                visible,
                ..Checked::new(version_key, version)
            },
            plugin,
        }
    }
}

impl Converter<'_> {
    pub(super) fn add_to(&self, report: &mut Report) {
        report.put(self.class.clone());
        report.put(self.version.clone());
    }

    /// Validates the converter's own keys, if the connector sets a converter with a valid class and version.
    pub(super) async fn own_keys(&self, report: &mut Report, config: &ConfigMap) -> Option<Part> {
        config.get(self.slot.key)?;
        let plugin = self.plugin?;
        let keys = [&self.class.key.name, &self.version.key.name];
        if keys.into_iter().any(|key| report.has_errors(key)) {
            return None;
        }

        let prefix = format!("{}.", self.slot.key);
        let mut own = config.with_prefix(&prefix);
        if !own.contains_key(TYPE) {
            own.insert(TYPE, self.slot.role.name());
        }

        let def = plugin.config_def();
        let mut part = Part::default();
        let keys: Vec<&ConfigKey> = def.keys().iter().filter(|key| !key.internal).collect();
        for key in in_map_order(keys, buckets_when_grown(def.keys().len()), |key| &key.name) {
            part.put(&prefix, Some(key), evaluate(key, &own));
        }

        let results = remote::results(plugin, "", &own, report, self.slot.key).await;
        for result in results.into_iter().flatten() {
            part.revise(&prefix, result);
        }
        Some(part)
    }
}

/// Returns an error if a class name has surrounding whitespace, which passes parsing but prevents class loading.
fn whitespace_error(name: Option<&str>) -> Option<String> {
    name.filter(|name| name.trim() != *name)
        .map(|name| format!("Failed to load class {name}: {name}"))
}
