//! Checks which plugins a tenant's connector runs. A plugin in a plugin host can open its own files, sockets and Kafka
//! clients, so no other allowlist restricts it.

use towpath_connect::{ConfigMap, PluginKind};
use towpath_plugin_catalog::versions::{self, PLUGIN_VERSION};
use towpath_plugin_catalog::{
    CONNECTOR_CLASS, CONNECTOR_VERSION, InstalledPlugin, InstalledPlugins, JAVA_HOST, JAVA_OPTIONS, debezium,
    find_hosted,
};
use towpath_types::SettingError;

use super::{Tenant, matches_any, violation};
use crate::validation::{CONVERTERS, DELEGATE};

/// Native connectors that can reach the worker's files or standard streams in ways that `files` does not cover.
const NEED_EXACT_ENTRY: [&str; 3] = [
    "FileStreamSourceConnector",
    "FileStreamSinkConnector",
    "DatagenConnector",
];

impl Tenant {
    /// Finds the plugins that the tenant may not run. `connector` is the implementation that would run `resolved`.
    pub fn plugin_violations(
        &self,
        raw: &ConfigMap,
        resolved: &ConfigMap,
        connector: &InstalledPlugin,
        plugins: &InstalledPlugins,
    ) -> Vec<SettingError> {
        let mut violations = Vec::new();
        let mut add = |key: &str, reason: Option<String>| {
            violations.extend(reason.map(|reason| violation(key, &reason)));
        };

        add(CONNECTOR_CLASS, self.connector_denial(connector, plugins));
        for (key, name) in resolved.iter() {
            let stage = name.and_then(|name| find_stage(key, name, resolved, plugins));
            add(key, stage.and_then(|plugin| self.hosted_denial(plugin)));
            let avro = stage
                .and_then(|plugin| debezium::avro_delegate(plugin, &resolved.with_prefix(&format!("{key}."))))
                .and_then(|class| plugins.find(PluginKind::Converter, class).ok());
            add(key, avro.and_then(|plugin| self.hosted_denial(plugin)));
        }

        let name = &self.name;
        let options = resolved.get(JAVA_OPTIONS);
        add(
            JAVA_OPTIONS,
            options.map(|_| {
                format!(
                    "tenant \"{name}\" may not set JVM options, which can run any program; remove the key"
                )
            }),
        );

        // Reject config provider references in these keys. A task chooses its plugin before references are resolved, so
        // it could run a different plugin from the one that was checked.
        for key in [CONNECTOR_CLASS, CONNECTOR_VERSION, JAVA_HOST] {
            let reason = || {
                format!(
                    "tenant \"{name}\" may not choose a plugin through a config provider; write the value"
                )
            };
            add(key, (raw.get(key) != resolved.get(key)).then(reason));
        }
        violations
    }

    /// Whether the tenant may run this class in a plugin host.
    pub(crate) fn allows_hosted(&self, class: &str) -> bool {
        lists_class(&self.allow.java_classes, class)
    }

    fn connector_denial(&self, plugin: &InstalledPlugin, plugins: &InstalledPlugins) -> Option<String> {
        let class = plugin.class;
        // Also accept a native plugin whose Java counterpart is allowed. Taps and offset requests do not know that a
        // connector runs in Java, so they find its native implementation.
        if plugin.is_hosted() || (self.allows_hosted(class) && find_hosted(plugins, class).is_ok()) {
            return self.hosted_denial(plugin);
        }

        let classes = &self.allow.classes;
        let simple = simple_name(class);
        if NEED_EXACT_ENTRY.contains(&simple) {
            let action =
                format!("run `{class}`, which can access the worker's files and so matches no wildcard");
            let is_listed = classes.iter().any(|entry| entry == class || entry == simple);
            return (!is_listed).then(|| self.denial(&action, "classes"));
        }
        (!lists_class(classes, class)).then(|| self.denial(&format!("run `{class}`"), "classes"))
    }

    fn hosted_denial(&self, plugin: &InstalledPlugin) -> Option<String> {
        let class = plugin.class;
        (plugin.is_hosted() && !self.allows_hosted(class)).then(|| {
            self.denial(
                &format!("run `{class}` in Java or another plugin host"),
                "java_classes",
            )
        })
    }
}

/// Finds the converter, transform or predicate that a setting names, in the version that a pipeline would choose.
fn find_stage<'p>(
    key: &str,
    name: &str,
    config: &ConfigMap,
    plugins: &'p InstalledPlugins,
) -> Option<&'p InstalledPlugin> {
    let (prefix, kind) = match key.strip_suffix(".type") {
        Some(prefix) if key.starts_with("transforms.") => (prefix, PluginKind::Transformation),
        Some(prefix) if key.starts_with("predicates.") => (prefix, PluginKind::Predicate),
        _ if key.ends_with(DELEGATE) => (key, PluginKind::Converter),
        _ => CONVERTERS.into_iter().find(|(converter, _)| *converter == key)?,
    };
    let newest = plugins.find(kind, name.trim()).ok()?;
    let version = config.get(&format!("{prefix}.{PLUGIN_VERSION}"));
    let selected = versions::select(plugins, newest, version).unwrap_or(newest);
    let own = config.with_prefix(&format!("{prefix}."));
    Some(debezium::preferred_converter(plugins, selected, config, &own))
}

fn lists_class(patterns: &[String], class: &str) -> bool {
    matches_any(patterns, class) || matches_any(patterns, simple_name(class))
}

fn simple_name(class: &str) -> &str {
    class.rsplit('.').next().unwrap_or(class)
}
