//! Explains how to run a converter's Java class when its native implementation rejects a setting. The worker never
//! switches automatically, because that would change the format of a connector that already runs natively.

use towpath_plugin_catalog::versions::PLUGIN_VERSION;
use towpath_types::Implementation;

use super::{CONVERTERS, SettingsCheck, Warning, WarningKind};

/// The package of Kafka's own converters. They get no advice, because they are not loaded from `plugin.path`.
const KAFKA_PACKAGE: &str = "org.apache.kafka.connect.";

/// Appends the advice to the blocking warnings about converters.
pub(super) fn suggest(warnings: &mut [Warning], check: &SettingsCheck<'_>) {
    for (key, kind) in CONVERTERS {
        let own = check.config().get(key);
        let name = own.or_else(|| check.worker.config?.get(key));
        let native = name.and_then(|name| check.plugins.find(kind, name.trim()).ok());
        let Some(native) = native.filter(|native| !native.class.starts_with(KAFKA_PACKAGE)) else {
            continue;
        };

        let jar = check.plugins.list(false).iter().rfind(|plugin| {
            plugin.class == native.class && plugin.implementation == Some(Implementation::Java)
        });
        let select = match jar {
            Some(jar) => format!("set `{key}.{PLUGIN_VERSION}={}`", jar.version),
            None => {
                format!("put its jars on `plugin.path` and set `{key}.{PLUGIN_VERSION}` to their version")
            }
        };
        // Advise copying an inherited converter's keys into the connector first, because `plugin.version` has no effect
        // on the worker's default converters.
        let copy = match own {
            Some(_) => String::new(),
            None => format!("copy the `{key}` keys into the connector, then "),
        };

        let prefix = format!("{key}.");
        for warning in warnings.iter_mut() {
            if warning.kind == WarningKind::Blocking && warning.key.starts_with(&prefix) {
                warning.message = format!(
                    "{}. To run the Java class instead, {copy}{select}",
                    warning.message
                );
            }
        }
    }
}
