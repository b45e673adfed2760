//! Warnings about JDBC driver properties that have no effect in Towpath.

use towpath_connect::{ConfigDef, ConfigKey, ConfigMap, ConfigWarning};
use towpath_database::iam;
use towpath_database::postgres::options as pgjdbc;
use towpath_java_time::zone::{UTC, Zone};
use towpath_sql_client::connection::{self, Connection};
use towpath_sql_client::database::Database;
use towpath_sql_client::keys::{CONNECTION_PREFIX, PASSWORD, URL, is_connection_key};

use super::sqlite;
use crate::keys::TIMEZONE;

pub(crate) fn check(config: &ConfigMap) -> Vec<ConfigWarning> {
    let Some(connection) = connection(config) else {
        return Vec::new();
    };
    let mut warnings = unknown(&connection, config);
    let zone = config.get(TIMEZONE).and_then(Zone::parse).unwrap_or(UTC);
    warnings.extend(property_warning(&connection, zone).map(|remark| ConfigWarning::new(URL, remark)));
    warnings
}

pub(crate) fn warn_of_unknown(connection: &Connection, zone: Zone) {
    let unknown = unknown_names(connection);
    if !unknown.is_empty() {
        let properties = unknown.join(", ");
        let database = connection.url.database.name();
        tracing::warn!(%properties, database, "these connection properties are not supported and are ignored");
    }
    if let Some(remark) = property_warning(connection, zone) {
        tracing::warn!("{remark}");
    }
}

/// Parses the URL and the driver properties, even if other keys are invalid.
pub(crate) fn connection(config: &ConfigMap) -> Option<Connection> {
    let parsed = ConfigDef::new()
        .define(ConfigKey::string(URL))
        .define(ConfigKey::password(PASSWORD).default_null())
        .read_as_null(is_connection_key)
        .parse(config)
        .ok()?;
    connection::connection(&parsed, config)
}

/// Returns the key in which the user set a driver property: `connection.<property>`, or else `connection.url`.
pub(crate) fn key_of(property: &str, config: &ConfigMap) -> String {
    let own = format!("{CONNECTION_PREFIX}{property}");
    if config.get(&own).is_some() {
        own
    } else {
        URL.to_owned()
    }
}

pub(crate) fn unknown(connection: &Connection, config: &ConfigMap) -> Vec<ConfigWarning> {
    let unknown = unknown_names(connection).into_iter().map(|name| {
        let database = connection.url.database;
        let message =
            format!("the connection property `{name}` is not supported for {database} and is ignored");
        ConfigWarning::new(
            key_of(&name, config),
            iam::unused_reason(&name).unwrap_or(message),
        )
    });
    unknown.collect()
}

/// Returns the names of unknown driver properties.
pub(crate) fn unknown_names(connection: &Connection) -> Vec<String> {
    let known: [&[&str]; 2] = match connection.url.database {
        Database::MySql => towpath_database::mysql::options::KNOWN,
        Database::Postgres => pgjdbc::KNOWN,
        Database::Sqlite => sqlite::KNOWN,
    };
    connection.properties.unknown_names(&known)
}

/// Returns a warning about a known property whose value has no effect.
fn property_warning(connection: &Connection, zone: Zone) -> Option<String> {
    match connection.url.database {
        Database::MySql => towpath_sql_client::mysql::options::property_warning(connection, zone),
        Database::Postgres => pgjdbc::gss_warning(&connection.properties),
        Database::Sqlite => None,
    }
}
