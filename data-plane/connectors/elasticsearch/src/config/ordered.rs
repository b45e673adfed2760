//! The sink's keys for `copy.ordered=true`, and the keys that have no effect with it.

use towpath_connect::config_def::{ConfigValue, Default, Validator, invalid};
use towpath_connect::{ConfigDef, ConfigMap, ConfigWarning};
use towpath_connector_kit::key::{DefineAll, flag, optional, text};
use towpath_copy::keys::{CHECK_TABLES, EMBED, EMBED_ONLY, ORDERED, SEARCHABLE};
use towpath_copy::translation::{EmbedRules, TableList};
use towpath_search_client::flavour::Flavour;
use towpath_search_target::PREFIX;

use crate::config;

const MAX_PREFIX_BYTES: usize = 100;

/// The prefixes of the keys that apply to an ordered copy.
const USED: [&str; 12] = [
    "api.key.",
    "aws.",
    "copy.",
    "connection.",
    "elastic.",
    "proxy.",
    "max.connection.",
    "batch.size",
    "bulk.size.",
    "max.in.flight.",
    "max.retries",
    "retry.",
];
/// The prefixes of the keys that are rejected. Ignoring such a key would write different documents than the user
/// expects, or write them elsewhere.
const REFUSED: [&str; 10] = [
    "change.events.",
    "data.stream",
    "existing.",
    "external.",
    "index.write.",
    "key.",
    "routing.",
    "topic.",
    "use.",
    "write.",
];

pub(crate) fn define(def: ConfigDef, flavour: Flavour) -> ConfigDef {
    let def = def.define_all([
        flag(ORDERED, false).doc(
            "Whether the topic is the stream of an ordered copy. The sink then has one task, and uses only the keys for \
             the copy, the connection, bulk sizes and retries.",
        ),
        text(PREFIX, "").valid(Validator::Custom(check_prefix)).doc(
            "With `copy.ordered`, the start of all index and alias names. Changing it begins a new copy.",
        ),
        optional(EMBED).valid(Validator::Custom(check_embed)).doc(
            "With `copy.ordered`, the rows of other tables that documents embed, as rules separated by semicolons, \
             such as `articles.author: authors(name) ON author_id=id`.",
        ),
        flag(EMBED_ONLY, false).doc(
            "With `copy.ordered`, whether only the tables that `copy.embed` adds fields to, and those in \
             `copy.searchable.tables`, are searchable. Joined tables then get hidden indexes with only the columns that \
             the rules need. Other tables get no index, and lose any that they had. Required with `copy.embed`.",
        ),
        optional(SEARCHABLE).valid(Validator::Custom(check_tables)).doc(
            "With `copy.embed.only`, the other tables that are searchable with all their columns, separated by commas, \
             such as `pages,shop.products`.",
        ),
        optional(CHECK_TABLES).low().internal().doc("For validation: the key of warnings about names that are taken."),
    ]);
    let def = towpath_copy::sink::Settings::keys()
        .into_iter()
        .fold(def, ConfigDef::define)
        .warn_with(undecided_exposure);
    match flavour {
        Flavour::Confluent => def.warn_with(|config| unused_keys(Flavour::Confluent, config)),
        Flavour::OpenSearch => def.warn_with(|config| unused_keys(Flavour::OpenSearch, config)),
    }
}

fn check_prefix(key: &str, value: &ConfigValue) -> Result<(), String> {
    match value {
        ConfigValue::String(prefix) if prefix.len() > MAX_PREFIX_BYTES => Err(invalid(
            key,
            value,
            &format!("it must have at most {MAX_PREFIX_BYTES} bytes"),
        )),
        _ => Ok(()),
    }
}

fn check_embed(_key: &str, value: &ConfigValue) -> Result<(), String> {
    let rules = value.to_text().unwrap_or_default().parse::<EmbedRules>();
    rules.map(drop).map_err(|error| error.to_string())
}

fn check_tables(_key: &str, value: &ConfigValue) -> Result<(), String> {
    let tables = value.to_text().unwrap_or_default().parse::<TableList>();
    tables
        .map(drop)
        .map_err(|error| format!("{error}; list tables without wildcards, such as `pages,shop.products`"))
}

/// Neither value is a safe default: `false` exposes the joined tables, and `true` deletes indexes that may be in use.
fn undecided_exposure(config: &ConfigMap) -> Vec<ConfigWarning> {
    let is_set = |key| config.get(key).is_some_and(|value| !value.trim().is_empty());
    if !config.is_ordered_copy() || !is_set(EMBED) || is_set(EMBED_ONLY) {
        return Vec::new();
    }

    let message = format!(
        "the tables that `{EMBED}` only joins are searchable with all their columns; set `{EMBED_ONLY}=true` to hide \
         them, which deletes the indexes of all tables without embedded fields, or `{EMBED_ONLY}=false` to keep them"
    );
    vec![ConfigWarning::blocking(EMBED_ONLY, message)]
}

fn unused_keys(flavour: Flavour, config: &ConfigMap) -> Vec<ConfigWarning> {
    let definition = config::definition(flavour);
    let warnings = definition.keys().iter().filter_map(|key| {
        let name = key.name.as_str();
        let value = config.get(name)?.trim();
        let is_in = |prefixes: &[&str]| prefixes.iter().any(|prefix| name.starts_with(prefix));
        let unused = |how| {
            ConfigWarning::new(
                name,
                format!("this key has no effect {how} `{ORDERED}`; remove it"),
            )
        };

        if value.is_empty()
            || matches!(&key.default, Default::Text(default) if default.eq_ignore_ascii_case(value))
        {
            None
        } else if !config.is_ordered_copy() {
            (name.starts_with("copy.") && name != EMBED).then(|| unused("without"))
        } else if name == SEARCHABLE && !towpath_search_target::is_embed_only(config) {
            let message = format!(
                "without `{EMBED_ONLY}`, all tables are searchable; set that key, or remove this one"
            );
            Some(ConfigWarning::new(name, message))
        } else if is_in(&REFUSED) {
            let message = format!(
                "with `{ORDERED}`, the source's tables decide the indexes and documents; remove this key"
            );
            Some(ConfigWarning::blocking(name, message))
        } else {
            (!is_in(&USED)).then(|| unused("with"))
        }
    });
    warnings.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_of_the_other_format_are_reported() {
        let warnings = |is_ordered| {
            let config = [
                (ORDERED, is_ordered),
                (PREFIX, "a"),
                ("batch.size", "5"),
                ("linger.ms", "5"),
                ("key.ignore", "true"),
            ];
            let found = config::definition(Flavour::OpenSearch).warnings(&config.into_iter().collect());
            found
                .iter()
                .map(|warning| format!("{} {}", warning.key, warning.is_blocking))
                .collect::<Vec<_>>()
        };
        assert_eq!(warnings("true"), ["linger.ms false", "key.ignore true"]);
        assert_eq!(warnings("false"), ["copy.index.prefix false"]);
    }

    #[test]
    fn embedding_is_blocked_until_the_user_chooses_what_is_searchable() {
        let is_blocked = |choice| {
            let config = [(ORDERED, "true"), (EMBED, "a.b: c(d)"), (EMBED_ONLY, choice)];
            let found = config::definition(Flavour::Confluent).warnings(&config.into_iter().collect());
            found.iter().any(|warning| warning.is_blocking)
        };
        assert_eq!(["", "true", "false"].map(is_blocked), [true, false, false]);
    }
}
