//! Warnings about Java connector settings and JDBC driver properties that have no effect in Towpath.

use towpath_connect::config_def::Default;
use towpath_connect::{ConfigDef, ConfigKey, ConfigMap, ConfigWarning, UnsupportedKey};
use towpath_copy::keys::ORDERED;
use towpath_database::iam;
use towpath_java_time::zone::{UTC, Zone};
use towpath_sql_client::connection::{self, Connection};
use towpath_sql_client::database::Database;
use towpath_sql_client::mysql::options::ZONE_PROPERTIES;
use towpath_sql_target::settings::is_used;

use super::debezium::NEEDS_JAVA;
use super::sink::{self, HOLDLOCK, TRIM_LOG, sink_definition};
use super::{ATTEMPTS, BACKOFF, CONNECTION_PREFIX, PASSWORD, TIMEZONE, URL};
use crate::Flavour;
use crate::sink::sqlite_pragmas;
use crate::source::session;

const COMPLEX_TYPES: &str = "sql.complex.types.enable";

/// The keys that are rejected, because ignoring one would write different data, or to a different place, than the user
/// expects.
const REFUSED: [&str; 4] = [
    sink::TABLE_FORMAT,
    sink::TABLE_NORMALIZE,
    sink::TOPICS_TO_TABLES,
    sink::FIELDS,
];

pub(super) fn declare_for_source(definition: ConfigDef, flavour: Flavour) -> ConfigDef {
    let definition = definition.warn_with(check_properties);
    if flavour == Flavour::Aiven {
        return definition;
    }
    let complex =
        "arrays always become arrays, and `json` and `jsonb` columns become strings without a logical type";
    let hstore = "`hstore` columns become strings in PostgreSQL's notation; for JSON, use `hstore_to_json` in a `query`";
    definition
        .unsupported(UnsupportedKey::ignored(COMPLEX_TYPES, complex).unless(&["false"]))
        .unsupported(UnsupportedKey::blocking("hstore.handling.mode", hstore).unless(&["none"]))
}

pub(super) fn declare_for_sink(definition: ConfigDef, flavour: Flavour) -> ConfigDef {
    let waits =
        "the sink waits for an unavailable database without a limit, and retries every `retry.backoff.ms`";
    let definition = definition
        .warn_with(check_properties)
        .warn_with(check_sqlite_sink)
        .unsupported(UnsupportedKey::ignored(ATTEMPTS, waits).unless(&["3"]))
        .unsupported(UnsupportedKey::ignored(BACKOFF, waits).unless(&["10000"]));
    if flavour == Flavour::Aiven {
        return definition;
    }
    let complex = "structs and maps are always written as JSON; for a string that holds JSON, create the `jsonb` column yourself";
    definition
        .unsupported(UnsupportedKey::ignored(COMPLEX_TYPES, complex).unless(&["false"]))
        .unsupported(UnsupportedKey::ignored(HOLDLOCK, "it applies only to SQL Server").unless(&["true"]))
        .unsupported(
            UnsupportedKey::ignored(TRIM_LOG, "errors about a row never contain its values")
                .unless(&["true"]),
        )
}

/// Parses the URL and the driver properties, even if other keys are invalid.
fn connection(config: &ConfigMap) -> Option<Connection> {
    let parsed = ConfigDef::new()
        .define(ConfigKey::string(URL))
        .define(ConfigKey::password(PASSWORD).default_null())
        .parse(config)
        .ok()?;
    connection::connection(&parsed, config)
}

/// Returns the key in which the user set a driver property: `connection.<property>`, or else `connection.url`.
fn key_of(property: &str, config: &ConfigMap) -> String {
    let own = format!("{CONNECTION_PREFIX}{property}");
    if config.get(&own).is_some() {
        own
    } else {
        URL.to_owned()
    }
}

fn unknown_properties(connection: &Connection, config: &ConfigMap) -> Vec<ConfigWarning> {
    let unknown = session::unknown_properties(connection).into_iter().map(|name| {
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

fn check_properties(config: &ConfigMap) -> Vec<ConfigWarning> {
    let Some(connection) = connection(config) else {
        return Vec::new();
    };
    let mut warnings = unknown_properties(&connection, config);
    let zone = config.get(TIMEZONE).and_then(Zone::parse).unwrap_or(UTC);
    warnings
        .extend(session::property_warning(&connection, zone).map(|remark| ConfigWarning::new(URL, remark)));
    warnings
}

/// Returns warnings about the URL of Debezium's sink class. That class reads driver properties only from its URL, and
/// has no `db.timezone`.
pub(super) fn check_debezium_url(config: &ConfigMap) -> Vec<ConfigWarning> {
    const UNSHIFTED: [&str; 6] = ["", "LOCAL", "DISABLE", "DISABLED", "GMT", "Etc/UTC"];
    let config = [URL, PASSWORD]
        .into_iter()
        .map(|key| (key, config.get(key).unwrap_or_default()))
        .collect();

    let Some(connection) =
        connection(&config).filter(|connection| connection.url.database == Database::MySql)
    else {
        return check_properties(&config);
    };

    let shifts = |zone: &str| {
        Zone::parse(zone) != Some(UTC) && !UNSHIFTED.iter().any(|other| other.eq_ignore_ascii_case(zone))
    };
    let mut names = ZONE_PROPERTIES.into_iter();
    let shifting = names.find(|name| connection.properties.get(name).is_some_and(shifts));

    let mut warnings = unknown_properties(&connection, &config);
    warnings.extend(shifting.map(|name| {
        let message = format!(
            "the sink writes an instant to a `DATETIME` column in UTC, not in the zone of the connection property \
             `{name}`; remove the property, or else {NEEDS_JAVA}"
        );
        ConfigWarning::blocking(URL, message)
    }));
    warnings
}

fn check_sqlite_sink(config: &ConfigMap) -> Vec<ConfigWarning> {
    let Some(connection) =
        connection(config).filter(|connection| connection.url.database == Database::Sqlite)
    else {
        return Vec::new();
    };
    let ignored = sqlite_pragmas::ignored(&connection.properties)
        .into_iter()
        .map(|(name, supported)| {
            let message =
                format!("this value of the connection property `{name}` is ignored; supported: {supported}");
            ConfigWarning::new(key_of(name, config), message)
        });
    let format = sqlite_pragmas::substituted_date_format(&connection.properties).map(|format| {
        let message = format!("`date_string_format` is not supported: times are written as `{format}`");
        ConfigWarning::blocking(key_of("date_string_format", config), message)
    });
    ignored.chain(format).collect()
}

/// Warns about the settings that have no effect in the configuration's format.
pub(super) fn unused_keys(flavour: Flavour, config: &ConfigMap) -> Vec<ConfigWarning> {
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
