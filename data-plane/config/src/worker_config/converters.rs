//! Checks the settings of the worker's default converters. Kafka Connect reports such errors only when a task uses the
//! converter, if at all.

use towpath_connect::ConfigMap;
use towpath_connect::error::Chain;
use towpath_plugin_catalog::InstalledPlugins;

use super::WorkerConfig;
use crate::validation::{CONVERTERS, converter_warnings};

impl WorkerConfig {
    /// Returns the misspelled or invalid settings of the worker's default converters, each with a reason. The worker
    /// can still run, because connectors may set their own converters.
    pub fn converter_problems(&self, plugins: &InstalledPlugins) -> Vec<(String, String)> {
        let warnings = converter_warnings(&self.file, plugins).into_iter();
        let mut problems: Vec<_> = warnings.map(|warning| (warning.key, warning.message)).collect();
        for (converter, kind) in CONVERTERS {
            let class = self.file.get(converter).unwrap_or_default().trim();
            let Ok(plugin) = plugins.find(kind, class) else {
                continue;
            };
            let mut own: ConfigMap = self.file.with_prefix(&format!("{converter}."));
            let role = converter.strip_suffix(".converter").unwrap_or_default();
            own.insert("converter.type", role);
            if let Err(error) = plugin.config_def().parse(&own) {
                let reason = format!(
                    "connectors without a `{converter}` of their own will fail: {}",
                    Chain(&error)
                );
                problems.push((converter.to_owned(), reason));
            }
        }
        problems
    }
}
