//! Formats configuration key definitions as tables.

use towpath_connect::config_def::{ConfigType, Default as KeyDefault, Recommend, Validator};
use towpath_connect::{ConfigDef, ConfigKey, ConfigMap, Plugin};

use crate::manual::markdown::{code, code_list, sentences, table, text};

const KEY_COLUMNS: [&str; 4] = ["key", "type", "default", "description"];
const UNSUPPORTED_COLUMNS: [&str; 3] = ["unsupported key", "result", "explanation"];
const ALIAS_PREFIX: &str = "schema.registry.";

/// The keys that a section lists. Two plugins have a key in common if its table rows are equal.
pub(super) struct Keys {
    pub(super) supported: Vec<ConfigKey>,
    unsupported: Vec<[String; 3]>,
}

impl Keys {
    pub(super) fn from_plugin(plugin: &Plugin) -> Self {
        let def = (plugin.config_def)();
        // The worker sets `converter.type`, as the converters' page says once.
        let keys = supported(&def)
            .into_iter()
            .filter(|key| key.name != "converter.type");
        Self {
            supported: keys.cloned().collect(),
            unsupported: unsupported_rows(&def),
        }
    }

    pub(super) fn intersection(mut self, other: &Self) -> Self {
        self.supported.retain(|key| other.contains(key));
        self.unsupported.retain(|row| other.unsupported.contains(row));
        self
    }

    pub(super) fn difference(mut self, other: &Self) -> Self {
        self.supported.retain(|key| !other.contains(key));
        self.unsupported.retain(|row| !other.unsupported.contains(row));
        self
    }

    fn contains(&self, key: &ConfigKey) -> bool {
        self.supported
            .iter()
            .any(|own| own.name == key.name && key_row(own) == key_row(key))
    }

    pub(super) fn unsupported_table(&self) -> String {
        table(UNSUPPORTED_COLUMNS, merged(self.unsupported.iter().cloned()))
    }

    pub(super) fn tables(&self) -> String {
        key_table(&self.supported) + &self.unsupported_table()
    }
}

pub(super) fn key_table<'a>(keys: impl IntoIterator<Item = &'a ConfigKey>) -> String {
    let (aliases, keys): (Vec<&ConfigKey>, Vec<&ConfigKey>) = keys.into_iter().partition(|key| {
        let plain = key.name.strip_prefix(ALIAS_PREFIX);
        plain.is_some_and(|plain| key.documentation == format!("Another name for `{plain}`."))
    });
    let mut block = table(KEY_COLUMNS, merged(keys.into_iter().map(key_row)));
    if !aliases.is_empty() {
        let names = code_list(aliases.iter().map(|key| key.name.as_str()));
        block += &format!("These are aliases of the keys without `{ALIAS_PREFIX}`: {names}.\n\n");
    }
    block
}

pub(super) fn key_row(key: &ConfigKey) -> [String; 4] {
    let default = match &key.default {
        KeyDefault::Required => "**required**".to_owned(),
        KeyDefault::Text(value) if !value.is_empty() => code(value),
        KeyDefault::Text(_) | KeyDefault::Null => String::new(),
    };
    let description = sentences([text(&key.documentation), valid_values(key)]);
    [
        code(&key.name),
        key.kind.name().to_lowercase(),
        default,
        description,
    ]
}

fn valid_values(key: &ConfigKey) -> String {
    match (key.validator, &key.recommend) {
        (Some(Validator::AtLeast(min)), _) => format!("At least {min}"),
        (Some(Validator::Between(min, max)), _) => format!("From {min} to {max}"),
        (Some(Validator::OneOf(values) | Validator::OneOfIgnoreCase(values)), _) => choices(key, values),
        (_, Recommend::Values(values)) if key.kind != ConfigType::Boolean => choices(key, values),
        _ => String::new(),
    }
}

/// Lists a key's values, unless its description already names them all.
fn choices(key: &ConfigKey, values: &[impl AsRef<str>]) -> String {
    let description = key.documentation.to_lowercase();
    let is_named = |value: &str| description.contains(&code(&value.to_lowercase()));
    if values.iter().all(|value| is_named(value.as_ref())) {
        return String::new();
    }
    format!("Values: {}", code_list(values))
}

/// Returns the keys that users can set, without those that the table of unsupported keys describes fully. A key of which
/// only some values are unsupported is in both tables.
fn supported(def: &ConfigDef) -> Vec<&ConfigKey> {
    let is_unsupported = |key: &ConfigKey| {
        let description = key.documentation.to_lowercase();
        def.unsupported_keys()
            .iter()
            .any(|other| other.name() == key.name)
            && (description.contains("no effect") || description.contains("not supported"))
    };
    let keys = def.keys().iter();
    keys.filter(|key| !key.internal && !is_unsupported(key)).collect()
}

/// Describes the unsupported keys by the warnings that they cause.
fn unsupported_rows(def: &ConfigDef) -> Vec<[String; 3]> {
    let row = |name: &str| {
        let config: ConfigMap = [(name, "any value")].into_iter().collect();
        // The warning for an unsupported key comes before those of the plugin's own checks.
        let warning = def.warnings(&config).remove(0);
        let (_, advice) = warning.message.split_once(": ").unwrap();
        let is_listed = supported(def).iter().any(|key| key.name == name);
        let result = match (warning.is_blocking, is_listed) {
            (true, true) => "rejected, depending on the value",
            (true, false) => "rejected",
            (false, _) => "ignored",
        };
        let explanation = if advice.starts_with("it is from Debezium 1;") {
            "it is [from Debezium 1](../cdc-differences.md#keys-of-debezium-1), and its warning says what to use".to_owned()
        } else {
            text(advice)
        };
        [code(name), result.to_owned(), explanation]
    };
    let mut rows: Vec<_> = def.unsupported_keys().iter().map(|key| row(key.name())).collect();
    rows.sort();
    rows.dedup();
    rows
}

/// Merges the rows that differ only in their first cell, which then lists all their names.
pub(super) fn merged<const N: usize>(rows: impl IntoIterator<Item = [String; N]>) -> Vec<[String; N]> {
    let mut merged: Vec<[String; N]> = Vec::new();
    for row in rows {
        match merged.iter_mut().find(|earlier| earlier[1..] == row[1..]) {
            Some(earlier) => earlier[0] += &format!(", {}", row[0]),
            None => merged.push(row),
        }
    }
    merged
}
