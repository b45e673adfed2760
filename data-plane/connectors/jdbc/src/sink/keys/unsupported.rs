//! Warnings about the sink's settings that have no effect in Towpath.

use towpath_connect::config_def::Default;
use towpath_connect::{ConfigDef, ConfigMap, ConfigWarning, UnsupportedKey};
use towpath_copy::keys::ORDERED;
use towpath_java_time::zone::{UTC, Zone};
use towpath_sql_client::database::Database;
use towpath_sql_client::keys::{ATTEMPTS, BACKOFF, PASSWORD, URL};
use towpath_sql_client::mysql::options::ZONE_PROPERTIES;
use towpath_sql_target::settings::is_used;

use super::debezium::NEEDS_JAVA;
use super::{HOLDLOCK, TRIM_LOG, sink_definition};
use crate::engines::properties::{self, connection, key_of};
use crate::keys::{COMPLEX_TYPES, Flavour};
use crate::sink::sqlite_pragmas;

/// The keys that are rejected, because ignoring one would write different data, or to a different place, than the user
/// expects.
const REFUSED: [&str; 4] = [
    super::TABLE_FORMAT,
    super::TABLE_NORMALIZE,
    super::TOPICS_TO_TABLES,
    super::FIELDS,
];

pub(super) fn declare(definition: ConfigDef, flavour: Flavour) -> ConfigDef {
    let waits =
        "the sink waits for an unavailable database without a limit, and retries every `retry.backoff.ms`";
    let definition = definition
        .warn_with(properties::check)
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
        return properties::check(&config);
    };

    let shifts = |zone: &str| {
        Zone::parse(zone) != Some(UTC) && !UNSHIFTED.iter().any(|other| other.eq_ignore_ascii_case(zone))
    };
    let mut names = ZONE_PROPERTIES.into_iter();
    let shifting = names.find(|name| connection.properties.get(name).is_some_and(shifts));

    let mut warnings = properties::unknown(&connection, &config);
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_of_the_other_format_are_reported() {
        let warnings = |is_ordered| {
            let config = [
                ("copy.ordered", is_ordered),
                ("copy.source", "s"),
                ("connection.user", "u"),
                ("batch.size", "5"),
                ("fields.whitelist", "a"),
                ("pk.mode", "none"),
            ];
            let found = sink_definition(Flavour::Aiven).warnings(&config.into_iter().collect());
            found
                .iter()
                .map(|warning| format!("{} {}", warning.key, warning.is_blocking))
                .collect::<Vec<_>>()
        };
        assert_eq!(warnings("true"), ["batch.size false", "fields.whitelist true"]);
        assert_eq!(warnings("false"), ["copy.source false"]);
    }
}
