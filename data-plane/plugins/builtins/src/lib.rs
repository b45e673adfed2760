//! The plugins built into every worker: converters, header converters, transforms, predicates and config providers.
//! Connectors are in separate crates.

pub mod config_providers;
pub mod converters;
#[cfg(test)]
mod describe;
pub mod transforms;

use towpath_connect::Plugin;

/// The plugins of this crate.
pub fn plugins() -> Vec<Plugin> {
    let mut plugins = converters::plugins();
    plugins.extend(transforms::plugins());
    plugins
}

#[cfg(test)]
mod tests;
