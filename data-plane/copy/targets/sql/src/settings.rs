//! The sink's configuration with `copy.ordered=true`.

pub use towpath_connect::copy::check_settings::{
    COLLATION as CHECK_COLLATION, DEPENDENCIES as CHECK_DEPENDENCIES, EXTENSIONS as CHECK_EXTENSIONS,
};
use towpath_connect::{ConfigDef, ConfigKey, ConfigMap, ParsedConfig, Result};
use towpath_connector_kit::key::{DefineAll, flag, list, optional, text};
use towpath_copy::keys::{CHECK_TABLES, ORDERED, REPLACES};
use towpath_sql_client::connection::{Connection, checked_connection};
use towpath_sql_client::database::Database;
use towpath_sql_client::keys::{self, CONNECTION_PREFIX, CREDENTIALS_PROVIDER, DIALECT, OFFSETS_TABLE, URL};
use towpath_sql_client::url::JdbcUrl;
use towpath_sql_client::validation::{KeyError, check_connection};

use crate::names::{MAX_NAME_BYTES, PREFIX, digest, suffixed};
use crate::predecessor::Predecessor;

#[derive(Clone, Debug)]
pub struct OrderedSettings {
    pub connection: Connection,
    /// The unquoted name of the sink's schema in PostgreSQL. In MySQL, the state table's name is derived from it.
    pub schema: String,
    pub predecessor: Option<Predecessor>,
}

impl OrderedSettings {
    /// # Errors
    /// Returns a `Config` error that lists every problem, one per line.
    pub fn parse(config: &ConfigMap) -> Result<Self> {
        Self::for_connector(config.get("name").unwrap_or_default(), config)
    }

    pub fn is_mysql(&self) -> bool {
        self.connection.url.database == Database::MySql
    }

    pub fn for_connector(connector: &str, config: &ConfigMap) -> Result<Self> {
        let config = used_keys(config);
        let parsed = definition().parse(&config)?;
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

/// Defines the keys that [`is_used`] accepts.
pub(crate) fn definition() -> ConfigDef {
    ConfigDef::new()
        .define_all(keys::sink_keys())
        .define(keys::credentials_provider())
        .define(text(OFFSETS_TABLE, ""))
        .define_all(keys())
        .read_as_null(keys::is_connection_key)
}

/// The `copy.*` keys.
pub fn keys() -> Vec<ConfigKey> {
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
        optional(CHECK_DEPENDENCIES)
            .doc("For validation: the collations and other extensions that the source uses."),
    ];
    keys.extend(checks.map(|key| key.low().internal()));
    keys
}

pub(crate) fn problems(parsed: &ParsedConfig, config: &ConfigMap) -> Vec<KeyError> {
    let mut problems = Vec::new();
    check_connection(parsed, config, &mut problems);
    match JdbcUrl::parse(parsed.string(URL)).map(|url| (url.database, url.name)) {
        Ok((Database::Sqlite, _)) => {
            let message = format!("`{ORDERED}` does not support SQLite; use a topic per table");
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

/// Whether a key of the JDBC sink applies to an ordered copy.
pub fn is_used(key: &str, config: &ConfigMap) -> bool {
    key.starts_with(CONNECTION_PREFIX)
        || key.starts_with("copy.")
        || ["name", DIALECT, CREDENTIALS_PROVIDER].contains(&key)
        || key == OFFSETS_TABLE && config.get(REPLACES).is_some()
}

/// Returns only the settings that an ordered copy uses. They are the same for the Confluent and Aiven classes.
pub(crate) fn used_keys(config: &ConfigMap) -> ConfigMap {
    let used = config.iter().filter(|(key, _)| is_used(key, config));
    used.filter_map(|(key, value)| Some((key, value?))).collect()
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
    fn other_engines_are_refused() {
        let config = [(ORDERED, "true"), (URL, "jdbc:sqlite:/data/shop.db")];
        let error = OrderedSettings::parse(&config.into_iter().collect()).unwrap_err();
        assert!(error.message().contains("does not support SQLite"), "{error}");
    }
}
