//! The checks that sources and sinks share: key definitions, validation, and splitting the work into tasks.

use std::sync::Arc;

use towpath_connect::config_def::{ConfigType, Default};
use towpath_connect::connector::ConnectorEvents;
use towpath_connect::{
    ConfigMap, ConnectorContext, ConnectorError, ErrorKind, Plugin, PluginFactory, Result,
};

use super::{NAME, Violation, require};

/// Prefixes of the keys that the runtime reads, not the connector.
const RUNTIME_KEYS: [&str; 8] = [
    "connector.class",
    "errors.",
    "key.converter",
    "tasks.max",
    "topic.creation.",
    "topics",
    "transforms",
    "value.converter",
];

struct NoEvents;

impl ConnectorEvents for NoEvents {
    fn request_task_reconfiguration(&self) {}
    fn raise_error(&self, _error: ConnectorError) {}
}

/// Validates a configuration and returns the errors as pairs of key and message. Some connectors connect to their
/// external system to do so.
pub async fn validate(plugin: &Plugin, config: &ConfigMap) -> Vec<(String, String)> {
    let mut results = (plugin.config_def)().validate(config);
    match plugin.factory {
        PluginFactory::Source(new) => new().validate(config, &mut results).await,
        PluginFactory::Sink(new) => new().validate(config, &mut results).await,
        _ => {}
    }
    let wrong = results.into_iter().filter(|result| !result.errors.is_empty());
    wrong
        .map(|result| (result.name, result.errors.join("\n")))
        .collect()
}

/// Starts the connector, asks it for its tasks and stops it.
pub async fn task_configs(plugin: &Plugin, config: &ConfigMap, max_tasks: usize) -> Result<Vec<ConfigMap>> {
    // Use a macro, because the source and sink traits have these methods in common, but no supertrait.
    macro_rules! ask {
        ($connector:expr) => {{
            let mut connector = $connector;
            let context = ConnectorContext::new(NAME, Arc::new(NoEvents));
            let configs = match connector.start(context, config).await {
                Ok(()) => connector.task_configs(max_tasks).await,
                Err(error) => Err(error),
            };
            connector.stop().await;
            configs
        }};
    }
    match plugin.factory {
        PluginFactory::Source(new) => ask!(new()),
        PluginFactory::Sink(new) => ask!(new()),
        _ => Err(ConnectorError::bug(format!(
            "{} is not a connector",
            plugin.class
        ))),
    }
}

/// Checks that the connector starts with each configuration in `lines` (JSON, one per line), and returns the keys that it
/// does not know. No task is started and `validate` is not called, since both may connect to the hosts named there.
pub async fn examples(plugins: Vec<Plugin>, lines: &str) -> Result<Vec<String>, Violation> {
    let plugins = towpath_connect::PluginSet::new(plugins);
    let mut undefined = Vec::new();
    for (line, number) in lines.lines().zip(1..) {
        let refused = |error: &dyn std::fmt::Display| Violation::Rule(format!("line {number}: {error}"));
        let entries: std::collections::BTreeMap<String, String> =
            serde_json::from_str(line).map_err(|error| refused(&error))?;
        let config: ConfigMap = entries.into_iter().collect();
        let class = config.get("connector.class").unwrap_or_default();
        let plugin = plugins.find_connector(class).map_err(|error| refused(&error))?;
        task_configs(plugin, &config, 1)
            .await
            .map_err(|error| refused(&error))?;
        let definition = (plugin.config_def)();
        for (key, _) in config.iter() {
            if !definition.knows(key) && !RUNTIME_KEYS.iter().any(|prefix| key.starts_with(prefix)) {
                undefined.push(key.to_owned());
            }
        }
    }
    Ok(undefined)
}

/// Checks that the plugin defines each key of the Java plugin that it replaces, or declares it as unsupported. Otherwise users
/// are told that a real key is misspelled. `keys` is separated by white space.
pub fn original_keys(plugin: &Plugin, keys: &str) -> Result<(), Violation> {
    let definition = (plugin.config_def)();
    let keys = keys.split_whitespace();
    let unknown: Vec<&str> = keys.filter(|key| !definition.knows(key)).collect();
    require(
        unknown.is_empty(),
        format!("these keys must be defined or declared as unsupported: {unknown:?}"),
    )
}

pub(super) async fn only_task(plugin: &Plugin, config: &ConfigMap) -> Result<ConfigMap> {
    let last = task_configs(plugin, config, 1).await?.pop();
    last.ok_or_else(|| ConnectorError::bug("the connector has no task"))
}

pub(super) async fn check(plugin: &Plugin, config: &ConfigMap) -> Result<(), Violation> {
    keys_are_well_defined(plugin)?;
    let problems = validate(plugin, config).await;
    require(
        problems.is_empty(),
        format!("a working configuration must validate: {problems:?}"),
    )?;
    for max_tasks in [1, 3] {
        let count = task_configs(plugin, config, max_tasks).await?.len();
        require(
            (1..=max_tasks).contains(&count),
            format!("`tasks.max` is {max_tasks}, but there are {count} tasks"),
        )?;
    }
    bad_values_are_refused_by_name(plugin, config).await
}

fn keys_are_well_defined(plugin: &Plugin) -> Result<(), Violation> {
    let definition = (plugin.config_def)();
    for (key, unset) in definition
        .keys()
        .iter()
        .zip(definition.validate(&ConfigMap::new()))
    {
        let name = &key.name;
        require(
            key.internal || !key.documentation.is_empty(),
            format!("`{name}` must have a description"),
        )?;
        require(
            key.default == Default::Required || unset.errors.is_empty(),
            format!("the default of `{name}` must be valid"),
        )?;

        let is_secret = ["password", "secret", "token"]
            .iter()
            .any(|word| name.ends_with(word));
        require(
            !is_secret || key.kind == ConfigType::Password,
            format!("`{name}` must have the type PASSWORD, so that it is hidden"),
        )?;
    }
    Ok(())
}

async fn bad_values_are_refused_by_name(plugin: &Plugin, config: &ConfigMap) -> Result<(), Violation> {
    for key in (plugin.config_def)().keys() {
        let mut broken = config.clone();
        if key.default == Default::Required {
            broken.remove(&key.name);
        } else if matches!(key.kind, ConfigType::Boolean | ConfigType::Int | ConfigType::Long) {
            broken.insert(&key.name, "plenty");
        } else {
            continue;
        }
        let started = task_configs(plugin, &broken, 1).await;
        require(
            started
                .is_err_and(|error| error.kind() == ErrorKind::Config && error.message().contains(&key.name)),
            format!(
                "a missing or bad `{}` must be a `Config` error that names the key",
                key.name
            ),
        )?;
    }
    Ok(())
}
