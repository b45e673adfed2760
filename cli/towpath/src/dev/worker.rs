//! The worker settings of `towpath dev`: a properties file and flags, on top of defaults that need no setup.

use std::path::PathBuf;

use clap::Args;
use towpath_connect::ConfigMap;
use towpath_worker::{SettingsError, read_properties};

pub(super) const BOOTSTRAP_SERVERS: &str = "bootstrap.servers";
/// The prefixes of the keys that configure ports and the control plane, which `towpath dev` sets up by itself.
const UNUSED_PREFIXES: [&str; 4] = ["listeners", "admin.listeners", "rest.", "control.plane."];
/// The config provider that resolves the passwords in the output of `kcctl replicate --dry-run`. The provider can read
/// no other variable, because the API has no login.
const DEFAULT_PROVIDER: [(&str, &str); 3] = [
    ("config.providers", "env"),
    (
        "config.providers.env.class",
        "org.apache.kafka.common.config.provider.EnvVarConfigProvider",
    ),
    (
        "config.providers.env.param.allowlist.pattern",
        ".+_(SOURCE_DATABASE|SINK_CONNECTION)_PASSWORD",
    ),
];

#[derive(Debug, Args)]
pub(super) struct WorkerArgs {
    /// Worker settings that replace the defaults; flags take precedence
    #[arg(value_name = "worker.properties")]
    file: Option<PathBuf>,
    /// A Kafka cluster to use instead of the built-in broker. That broker is in memory, keeps only the newest 5 MB or
    /// 100,000 records of a partition, and supports neither topic settings nor `read_committed`. With it,
    /// `kcctl replicate` creates only ordered copies. They use a temporary log on disk, and the slots and publications that
    /// they create are dropped on exit
    #[arg(long, value_name = "HOST:PORT,…")]
    bootstrap_servers: Option<String>,
    /// Directories with Java plugins, besides those of `towpath plugin install`
    #[arg(long, value_name = "DIR,…")]
    plugin_path: Option<String>,
    /// A worker setting, such as `value.converter.schemas.enable=false`; can be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_setting)]
    set: Vec<(String, String)>,
}

fn parse_setting(text: &str) -> Result<(String, String), &'static str> {
    text.split_once('=')
        .map(|(key, value)| (key.trim().to_owned(), value.to_owned()))
        .filter(|(key, _)| !key.is_empty())
        .ok_or("write a key, `=` and a value")
}

impl WorkerArgs {
    /// Returns the settings that the user chose.
    pub(super) fn settings(&self) -> Result<ConfigMap, SettingsError> {
        let mut settings = self
            .file
            .as_deref()
            .map(read_properties)
            .transpose()?
            .unwrap_or_default();
        for (key, value) in &self.set {
            settings.insert(key, value);
        }
        for (key, flag) in [
            (BOOTSTRAP_SERVERS, &self.bootstrap_servers),
            ("plugin.path", &self.plugin_path),
        ] {
            if let Some(value) = flag {
                settings.insert(key, value);
            }
        }
        Ok(settings)
    }
}

/// Adds the `chosen` settings to `config`. Returns the keys that it left out because `towpath dev` cannot honor them.
pub(super) fn apply<'a>(chosen: &'a ConfigMap, config: &mut ConfigMap) -> Vec<&'a str> {
    if !chosen.contains_key("config.providers") {
        for (key, value) in DEFAULT_PROVIDER {
            config.insert(key, value);
        }
    }
    let mut unused = Vec::new();
    for (key, value) in chosen.iter() {
        if UNUSED_PREFIXES.iter().any(|prefix| key.starts_with(prefix)) {
            unused.push(key);
        } else {
            config.insert(key, value.unwrap_or_default());
        }
    }
    unused
}
