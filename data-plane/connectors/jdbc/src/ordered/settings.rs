//! The sink's configuration with `copy.ordered=true`.

use towpath_connect::config_def::{ConfigKey, Default};
use towpath_connect::{ConfigMap, ConfigWarning, ParsedConfig, Result};
use towpath_connector_kit::key::{flag, list, optional};
use towpath_copy::keys::{ORDERED, REPLACES};

use super::names::{MAX_NAME_BYTES, PREFIX, digest, suffixed};
use super::predecessor::Predecessor;
use crate::Flavour;
use crate::database::Database;
use crate::keys::sink::{self, sink_definition};
use crate::keys::{CONNECTION_PREFIX, CREDENTIALS_PROVIDER, DIALECT, URL};
use crate::settings::checks::{self, KeyError};
use crate::settings::{Connection, checked_connection};
use crate::url::JdbcUrl;

pub(super) const CHECK_TABLES: &str = "copy.check.tables";
pub(super) const CHECK_EXTENSIONS: &str = "copy.check.extensions";
pub(super) const CHECK_COLLATION: &str = "copy.check.collation";

/// Ignoring one of these would write other data, or write it elsewhere, than the user expects.
const REFUSED: [&str; 4] = [
    sink::TABLE_FORMAT,
    sink::TABLE_NORMALIZE,
    sink::TOPICS_TO_TABLES,
    sink::FIELDS,
];

#[derive(Clone, Debug)]
pub(crate) struct OrderedSettings {
    pub(crate) connection: Connection,
    /// The sink's own schema in PostgreSQL, without quotes. Its names in MySQL derive from this one.
    pub(crate) schema: String,
    pub(super) predecessor: Option<Predecessor>,
}

impl OrderedSettings {
    /// # Errors
    /// Returns a `Config` error that lists every problem, one per line.
    pub(crate) fn parse(config: &ConfigMap) -> Result<Self> {
        Self::for_connector(config.get("name").unwrap_or_default(), config)
    }

    pub(super) fn is_mysql(&self) -> bool {
        self.connection.url.database == Database::MySql
    }

    pub(super) fn for_connector(connector: &str, config: &ConfigMap) -> Result<Self> {
        let config = used_keys(config);
        let parsed = sink_definition(Flavour::Confluent).parse(&config)?;
        let connection = checked_connection(problems(&parsed, &config), &parsed, &config)?;
        Ok(Self {
            predecessor: Predecessor::from_config(&parsed, &connection.url)?,
            connection,
            schema: own_schema(connector),
        })
    }
}

fn own_schema(connector: &str) -> String {
    let name = format!("{PREFIX}{connector}");
    if name.len() <= MAX_NAME_BYTES {
        return name;
    }
    suffixed(&name, &format!("_{}", digest(connector)))
}

pub(crate) fn keys() -> Vec<ConfigKey> {
    let mut keys = vec![flag(ORDERED, false).doc(
        "Whether the topic is the stream of an ordered copy. Not for SQLite. The sink then has one task, and uses \
         only these keys and those of the connection.",
    )];
    keys.extend(towpath_copy::sink::Settings::keys());
    let checks = [
        optional(CHECK_TABLES)
            .doc("For validation: the source's tables, as a JSON array of `[schema, name]`."),
        list(CHECK_EXTENSIONS, "").doc("For validation: the extensions that the source's columns need."),
        optional(CHECK_COLLATION).doc("For validation: the source database's default collation."),
    ];
    keys.extend(checks.map(|key| key.low().internal()));
    keys
}

pub(super) fn problems(parsed: &ParsedConfig, config: &ConfigMap) -> Vec<KeyError> {
    let mut problems = Vec::new();
    checks::check_connection(parsed, config, &mut problems);
    match JdbcUrl::parse(parsed.string(URL)).map(|url| (url.database, url.name)) {
        Ok((Database::Sqlite, _)) => {
            let message = format!("`{ORDERED}` does not support SQLite; use the default format");
            problems.push((ORDERED, message));
        }
        Ok((Database::MySql, None)) => {
            let message = format!("`{URL}` names no database; add the one that is to hold the copy");
            problems.push((URL, message));
        }
        Ok(_) | Err(_) => {}
    }
    problems
}

fn is_used(key: &str, config: &ConfigMap) -> bool {
    key.starts_with(CONNECTION_PREFIX)
        || key.starts_with("copy.")
        || ["name", DIALECT, CREDENTIALS_PROVIDER].contains(&key)
        || key == sink::OFFSETS_TABLE && config.get(REPLACES).is_some()
}

/// Returns the settings that apply, which are the same for Confluent's class and Aiven's.
pub(super) fn used_keys(config: &ConfigMap) -> ConfigMap {
    let used = config.iter().filter(|(key, _)| is_used(key, config));
    used.filter_map(|(key, value)| Some((key, value?))).collect()
}

/// Warns about the settings that have no effect in the configuration's format.
pub(crate) fn unused_keys(flavour: Flavour, config: &ConfigMap) -> Vec<ConfigWarning> {
    let definition = sink_definition(flavour);
    let warnings = definition.keys().iter().filter_map(|key| {
        let name = key.name.as_str();
        let value = config.get(name)?.trim();
        if value.is_empty()
            || matches!(&key.default, Default::Text(default) if default.eq_ignore_ascii_case(value))
        {
            return None;
        }
        if !config.is_ordered_copy() {
            let message = format!("this key has no effect without `{ORDERED}`; remove it");
            return name
                .starts_with("copy.")
                .then(|| ConfigWarning::new(name, message));
        }
        if REFUSED.contains(&name) {
            let message = format!(
                "with `{ORDERED}`, tables keep the names and columns that the source sends; remove this key"
            );
            return Some(ConfigWarning::blocking(name, message));
        }
        (!is_used(name, config)).then(|| {
            ConfigWarning::new(
                name,
                format!("this key has no effect with `{ORDERED}`; remove it"),
            )
        })
    });
    warnings.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_connector_names_get_distinct_schemas() {
        let [one, other] = ["a", "b"].map(|end| own_schema(&format!("{}{end}", "é".repeat(40))));
        assert!(one != other && one.len() <= MAX_NAME_BYTES, "{one}");
        assert_eq!(own_schema("shop-sink"), "_towpath_shop-sink");
    }

    #[test]
    fn keys_of_the_other_format_are_reported() {
        let warnings = |is_ordered| {
            let config = [
                (ORDERED, is_ordered),
                ("copy.source", "s"),
                ("connection.user", "u"),
                ("batch.size", "5"),
                ("fields.whitelist", "a"),
                ("pk.mode", "none"),
            ];
            let found = sink_definition(Flavour::Aiven).warnings(&config.into_iter().collect());
            Vec::from_iter(
                found
                    .iter()
                    .map(|warning| format!("{} {}", warning.key, warning.is_blocking)),
            )
        };
        assert_eq!(warnings("true"), ["batch.size false", "fields.whitelist true"]);
        assert_eq!(warnings("false"), ["copy.source false"]);
    }

    #[test]
    fn other_engines_are_refused() {
        let config = [(ORDERED, "true"), (URL, "jdbc:sqlite:/data/shop.db")];
        let error = OrderedSettings::parse(&config.into_iter().collect()).unwrap_err();
        assert!(error.message().contains("does not support SQLite"), "{error}");
    }
}
