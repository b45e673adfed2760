//! The plugins of a worker, together with the classes that it failed to load.

use std::ops::Deref;

use towpath_connect::{LookupError, PluginSet};
use towpath_types::missing_class::{LoadFailures, install_advice, load_failure};

use crate::InstalledPlugin;

const INSTALL_ADVICE: &str = "Install it with `towpath plugin install`, or put it on `plugin.path`.";

/// Every plugin of a worker.
#[derive(Clone, Debug)]
pub struct InstalledPlugins {
    usable: PluginSet<InstalledPlugin>,
    /// The classes that failed to load. They are used only to explain failed lookups, so a broken jar never hides a
    /// working one or causes tasks to be assigned to this worker.
    pub load_failures: LoadFailures,
}

impl InstalledPlugins {
    /// Creates a set without load failures.
    pub fn of(plugins: impl IntoIterator<Item = impl Into<InstalledPlugin>>) -> Self {
        Self {
            usable: PluginSet::of(plugins),
            load_failures: LoadFailures::new(),
        }
    }

    /// Returns the text to append to Kafka Connect's error for a class that was not found.
    pub fn advice(&self, name: &str) -> String {
        let failure = load_failure(&self.load_failures, name).map(str::to_owned);
        let specific = failure.or_else(|| install_advice(name));
        specific.unwrap_or_else(|| INSTALL_ADVICE.to_owned())
    }

    /// Describes a failed lookup of a transform, predicate or converter.
    pub fn explain(&self, error: &LookupError) -> String {
        if let LookupError::NotFound { name, .. } = error {
            return format!("{error} {}", self.advice(name));
        }
        error.to_string()
    }
}

impl Deref for InstalledPlugins {
    type Target = PluginSet<InstalledPlugin>;

    fn deref(&self) -> &Self::Target {
        &self.usable
    }
}
