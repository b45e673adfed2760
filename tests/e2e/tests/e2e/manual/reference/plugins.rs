//! The keys of the native plugins, and those that all connectors have.

use std::collections::BTreeMap;

use towpath_config::validation::{kafka_connect_keys, towpath_keys};
use towpath_connect::{ConfigKey, Plugin, PluginKind};

use super::Blocks;
use super::families::{FAMILIES, find_plugin};
use super::keys::{Keys, key_row, key_table};
use crate::manual::markdown::{code, code_list, table};

/// Each connector has a block that is named after its class.
pub(super) fn blocks() -> Blocks {
    let (source, sink) = (
        kafka_connect_keys(PluginKind::Source),
        kafka_connect_keys(PluginKind::Sink),
    );
    let has = |keys: &[ConfigKey], key: &ConfigKey| keys.iter().any(|other| other.name == key.name);
    let blocks = [
        (
            "common keys",
            key_table(source.iter().filter(|key| has(&sink, key))),
        ),
        (
            "source keys",
            key_table(source.iter().filter(|key| !has(&sink, key))),
        ),
        (
            "sink keys",
            key_table(sink.iter().filter(|key| !has(&source, key))),
        ),
        ("Towpath's keys", key_table(&towpath_keys())),
        (
            "converters",
            sections(&[PluginKind::Converter, PluginKind::HeaderConverter]),
        ),
        ("transforms", sections(&[PluginKind::Transformation])),
        ("predicates", sections(&[PluginKind::Predicate])),
    ];
    let connectors = of_kinds(&[PluginKind::Source, PluginKind::Sink]).into_iter();
    let connectors = connectors.map(|plugin| (plugin.class, connector(&plugin)));
    let families = FAMILIES
        .iter()
        .map(|family| (family.name, family.keys().tables()));
    let blocks = blocks.into_iter().chain(connectors).chain(families);
    blocks.map(|(name, block)| (name.to_owned(), block)).collect()
}

fn of_kinds(kinds: &[PluginKind]) -> Vec<Plugin> {
    let mut plugins = towpath_worker::plugins();
    plugins.retain(|plugin| kinds.contains(&plugin.kind()));
    plugins
}

/// The plugin's full class names. Short names work for every plugin, so they are not listed.
fn classes(plugin: &Plugin) -> Vec<&'static str> {
    let aliases = plugin.aliases.iter().copied().filter(|alias| alias.contains('.'));
    std::iter::once(plugin.class).chain(aliases).collect()
}

/// Returns a paragraph that links to the keys of the plugin's families, and the remaining keys.
fn own_keys(plugin: &Plugin) -> (String, Keys) {
    let (mut links, mut keys) = (Vec::new(), Keys::from_plugin(plugin));
    for family in FAMILIES.iter().filter(|family| family.contains(plugin.class)) {
        links.push(format!("the [{}]({})", family.name, family.target));
        keys = keys.difference(&family.keys());
    }
    if links.is_empty() {
        return (String::new(), keys);
    }
    (format!("It has {}, and these:\n\n", links.join(", ")), keys)
}

fn connector(plugin: &Plugin) -> String {
    let (links, own) = own_keys(plugin);
    let mut groups: Vec<(&str, Vec<&ConfigKey>)> = Vec::new();
    for key in &own.supported {
        let group = key.group.as_deref().unwrap_or("Other");
        match groups.iter_mut().find(|(name, _)| *name == group) {
            Some((_, keys)) => keys.push(key),
            None => groups.push((group, vec![key])),
        }
    }
    groups.sort_by_key(|(name, _)| *name == "Other");
    let mut block = format!("Class: {}\n\n{links}", code_list(classes(plugin)));
    for (name, keys) in &groups {
        if groups.len() > 1 {
            block += &format!("### {name}\n\n");
        }
        block += &key_table(keys.iter().copied());
    }
    let unsupported = own.unsupported_table();
    if !unsupported.is_empty() {
        block += &format!("### Unsupported keys\n\n{unsupported}");
    }
    block
}

/// Describes a connector by its differences from a similar one. A key with only another name or default is not described again.
pub(super) fn differences(class: &str, base_class: &str) -> String {
    let plugin = find_plugin(class);
    let (def, base) = ((plugin.config_def)(), Keys::from_plugin(&find_plugin(base_class)));
    let mut absent: Vec<&str> = base.supported.iter().map(|key| key.name.as_str()).collect();
    absent.retain(|name| !def.knows(name));

    let mut own = Keys::from_plugin(&plugin).difference(&base);
    let mut variants = Vec::new();
    own.supported.retain(|key| {
        let [name, kind, default, description] = key_row(key);
        let original = base.supported.iter().find(|other| {
            let row = key_row(other);
            let is_replaced = other.name == key.name || absent.contains(&other.name.as_str());
            is_replaced && row[1] == kind && row[3] == description
        });
        if let Some(original) = original {
            absent.retain(|name| *name != original.name);
            let old_name = if original.name == key.name {
                String::new()
            } else {
                code(&original.name)
            };
            variants.push([name, old_name, default]);
        }
        original.is_none()
    });
    let mut changes = table(["key", "replaces", "default"], variants) + &own.tables();
    if !absent.is_empty() {
        changes += &format!("This class does not have {}.\n", code_list(absent));
    }
    let end = if changes.is_empty() {
        "."
    } else {
        ", with these differences:"
    };
    let classes = code_list(classes(&plugin));
    format!(
        "Class: {classes}\n\nIt has the keys of {}{end}\n\n{changes}",
        code(base_class)
    )
}

/// Writes a section for each plugin. Variants with the same name and keys, such as `$Key` and `$Value`, share one.
fn sections(kinds: &[PluginKind]) -> String {
    let mut sections: BTreeMap<(&str, &str, String), Vec<Plugin>> = BTreeMap::new();
    for plugin in of_kinds(kinds) {
        let outer = plugin.class.split('$').next().unwrap();
        let (package, name) = outer.rsplit_once('.').unwrap();
        let (links, own) = own_keys(&plugin);
        let keys = links + &own.tables();
        sections.entry((name, package, keys)).or_default().push(plugin);
    }
    let mut block = String::new();
    for ((name, package, keys), plugins) in &sections {
        let is_ambiguous = sections
            .keys()
            .any(|other| other.0 == *name && other.1 != *package);
        let suffix = if is_ambiguous {
            format!(" ({package})")
        } else {
            String::new()
        };
        let mut names: Vec<_> = plugins.iter().flat_map(classes).collect();
        names.sort_unstable();
        names.dedup();
        let has = |kind| plugins.iter().any(|plugin| plugin.kind() == kind);
        let usage = match (has(PluginKind::Converter), has(PluginKind::HeaderConverter)) {
            (true, true) => ", for keys, values and headers",
            (true, false) => ", for keys and values",
            (false, true) => ", for headers",
            (false, false) => "",
        };
        let keys = if keys.is_empty() {
            "It has no keys.\n\n"
        } else {
            keys.as_str()
        };
        block += &format!(
            "## {name}{suffix}\n\nClass: {}{usage}\n\n{keys}",
            code_list(names)
        );
    }
    block
}
