//! Keys of a connector that a user would expect to have an effect, and that have none, most of them misspelled. Kafka
//! Connect ignores them in silence; here they are named in the log when the connector starts.

use towpath_connect::{ConfigMap, PluginKind};

use super::framework::{self, PREDICATES, TOPIC_CREATION_PREFIX, TRANSFORMS};
use super::{Client, own_keys};
use crate::plugin::{InstalledPlugin, InstalledPlugins};

pub(crate) const CONVERTERS: [(&str, PluginKind); 3] = [
    ("key.converter", PluginKind::Converter),
    ("value.converter", PluginKind::Converter),
    ("header.converter", PluginKind::HeaderConverter),
];
/// Keys of each transform or predicate beside its own.
const OF_EACH_STEP: [&str; 4] = ["type", "plugin.version", "predicate", "negate"];
/// Keys of ReplaceField that Kafka Connect has renamed. The transform itself says so, and heeds them.
const RENAMED: [&str; 2] = ["blacklist", "whitelist"];
const UNKNOWN: &str = "there is no such key; is it misspelled?";

/// Each with the reason, in the order of the configuration.
pub(crate) fn keys_without_effect(
    config: &ConfigMap,
    plugin: &InstalledPlugin,
    plugins: &InstalledPlugins,
) -> Vec<(String, String)> {
    let def = plugin.config_def();
    // Dead letters are not listed among the keys of a source, but work there.
    let of_sinks = framework::keys(PluginKind::Sink).into_iter();
    let dead_letters = of_sinks.filter(|key| key.name.starts_with("errors.deadletterqueue."));
    let framework: Vec<_> = framework::keys(plugin.kind())
        .into_iter()
        .chain(dead_letters)
        .chain(own_keys::keys())
        .collect();
    let is_known = |key: &str| {
        let clients = [Client::Producer, Client::Consumer, Client::Admin];
        def.knows(key)
            || framework.iter().any(|known| known.name == key)
            || clients
                .iter()
                .any(|client| key.starts_with(client.override_prefix()))
            || key.starts_with("metrics.context.")
    };
    let parts = Parts { config, plugins };
    let reason = |key: &str| {
        if is_known(key) {
            return None;
        }
        match parts.reason(key) {
            Some(reason) => reason,
            // Java plugins read many keys that they do not declare.
            None => (!plugin.is_hosted() && !def.keys().is_empty()).then(|| UNKNOWN.to_owned()),
        }
    };
    let keys = config.iter().map(|(key, _)| key);
    keys.filter_map(|key| Some((key.to_owned(), reason(key)?)))
        .collect()
}

/// Keys of converters, transforms and predicates that have no effect, each with the reason. Needs no connector class.
pub fn pipeline_keys_without_effect(config: &ConfigMap, plugins: &InstalledPlugins) -> Vec<(String, String)> {
    let parts = Parts { config, plugins };
    let keys = config.iter().map(|(key, _)| key);
    keys.filter(|key| !key.starts_with(TOPIC_CREATION_PREFIX) && !key.ends_with(".plugin.version"))
        .filter_map(|key| Some((key.to_owned(), parts.reason(key)??)))
        .collect()
}

/// Keys of the converters that a worker's file names, with the reason why each has no effect.
pub(crate) fn converter_keys_without_effect(
    file: &ConfigMap,
    plugins: &InstalledPlugins,
) -> Vec<(String, String)> {
    let parts = Parts {
        config: file,
        plugins,
    };
    let named = CONVERTERS
        .iter()
        .filter(|(converter, _)| file.contains_key(converter));
    let reason = |(converter, kind): &(&str, PluginKind), key: &str| {
        let reason = parts.of_converter(converter, *kind, below(key, converter)?)?;
        Some((key.to_owned(), reason))
    };
    named
        .flat_map(|named| file.iter().filter_map(move |(key, _)| reason(named, key)))
        .collect()
}

/// The keys of converters, transforms, predicates and created topics in a configuration.
struct Parts<'a> {
    config: &'a ConfigMap,
    plugins: &'a InstalledPlugins,
}

impl Parts<'_> {
    /// Why a key has no effect, if it has none. The outer `None`: it is of no part.
    fn reason(&self, key: &str) -> Option<Option<String>> {
        for (converter, kind) in CONVERTERS {
            if let Some(own) = below(key, converter) {
                return Some(self.of_converter(converter, kind, own));
            }
        }
        if let Some(rest) = below(key, TRANSFORMS) {
            return Some(self.of_step(TRANSFORMS, PluginKind::Transformation, rest));
        }
        if let Some(rest) = below(key, PREDICATES) {
            return Some(self.of_step(PREDICATES, PluginKind::Predicate, rest));
        }
        let rest = key.strip_prefix(TOPIC_CREATION_PREFIX)?;
        let group = rest.split('.').next().unwrap_or_default();
        let is_there = group == "default" || self.lists("topic.creation.groups", group);
        Some((!is_there).then(|| format!("`topic.creation.groups` does not list `{group}`")))
    }

    fn of_converter(&self, converter: &str, kind: PluginKind, own: &str) -> Option<String> {
        match self.config.get(converter).map(str::trim) {
            Some(class) if !class.is_empty() => self.unknown(kind, class, own),
            _ => Some(format!(
                "the converter is the worker's, with the worker's settings; set `{converter}` in the connector's \
                 configuration too"
            )),
        }
    }

    /// `rest` is the alias and the key of a transform or predicate.
    fn of_step(&self, list: &str, kind: PluginKind, rest: &str) -> Option<String> {
        let (alias, own) = rest.split_once('.')?;
        if !self.lists(list, alias) {
            return Some(format!("`{list}` does not list `{alias}`"));
        }
        if OF_EACH_STEP.contains(&own) || RENAMED.contains(&own) {
            return None;
        }
        let class = self.config.get(&format!("{list}.{alias}.type"))?.trim();
        self.unknown(kind, class, own)
    }

    fn unknown(&self, kind: PluginKind, class: &str, own: &str) -> Option<String> {
        let plugin = self.plugins.find(kind, class).ok();
        let def = plugin.filter(|plugin| !plugin.is_hosted())?.config_def();
        let is_header = own.starts_with("request.header.") && def.key("schema.registry.url").is_some();
        let is_known =
            own == "plugin.version" || def.keys().is_empty() || def.key(own).is_some() || is_header;
        (!is_known).then(|| UNKNOWN.to_owned())
    }

    fn lists(&self, list: &str, alias: &str) -> bool {
        let text = self.config.get(list).unwrap_or_default();
        text.split(',').any(|listed| listed.trim() == alias)
    }
}

fn below<'k>(key: &'k str, prefix: &str) -> Option<&'k str> {
    key.strip_prefix(prefix)?.strip_prefix('.')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn misspelled_keys_are_named_wherever_they_are() {
        let plugins = InstalledPlugins::of(
            towpath_file::plugins()
                .into_iter()
                .chain(towpath_builtins::plugins()),
        );
        let plugin = plugins.find_connector("FileStreamSource").unwrap();
        let of = |entries: &[(&str, &str)]| -> Vec<String> {
            let config = entries.iter().copied().collect();
            let found = keys_without_effect(&config, plugin, &plugins);
            found.into_iter().map(|(key, _)| key).collect()
        };
        let replace = (
            "transforms.m.type",
            "org.apache.kafka.connect.transforms.ReplaceField$Value",
        );
        let json = ("value.converter", "org.apache.kafka.connect.json.JsonConverter");
        for misspelled in [
            ("flie", "in"),
            ("errors.deadletterqueue.topic.nam", "dead"),
            ("transforms.m.exlude", "secret"),
            ("transforms.n.exclude", "secret"),
            ("value.converter.schema.enable", "false"),
            ("key.converter.schemas.enable", "false"),
            ("topic.creation.group", "a"),
        ] {
            assert_eq!(
                of(&[("transforms", "m"), replace, json, misspelled]),
                [misspelled.0]
            );
        }
        let right = [
            ("name", "c"),
            ("file", "out"),
            ("topic", "t"),
            ("errors.deadletterqueue.topic.name", "dead"),
            ("restart.policy", "none"),
            ("transforms", "m"),
            replace,
            ("transforms.m.exclude", "a"),
            ("transforms.m.predicate", "p"),
            json,
            ("value.converter.schemas.enable", "false"),
            ("producer.override.linger.ms", "1"),
            ("topic.creation.groups", "a"),
            ("topic.creation.a.include", "x"),
        ];
        assert!(of(&right).is_empty(), "{:?}", of(&right));
    }
}
