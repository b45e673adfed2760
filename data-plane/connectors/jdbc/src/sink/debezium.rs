//! Debezium's sink class. Its keys are translated to Confluent's, so both classes share the sink. `columns` chooses and
//! names the columns, and `types` gives them Debezium's types.

pub(crate) mod columns;
pub(crate) mod search_path;
pub(crate) mod skipped_deletes;
pub(crate) mod types;

use towpath_connect::{ConfigMap, ConnectRecord, ConnectorError, NullDefaults, ParsedConfig, Result, quoted};
use towpath_connector_kit::change_events::{self, Operation};
use towpath_sql_client::connection::{Connection, connection};
use towpath_sql_client::database::Database;
use towpath_sql_client::error::DbError;
use towpath_sql_client::keys::{PASSWORD, URL, USER};
use towpath_sql_client::url::JdbcUrl;
use towpath_sql_client::validation::KeyError;

use super::change;
use super::keys::{self, debezium as own};
use super::layout::{Field, Layout};
use super::settings::{self, InsertMode, KeyMode, SinkClass, SinkSettings};
use super::store::Store;
use crate::keys::{CALENDAR, Flavour, QUOTE, TABLE_TYPES};
use columns::Columns;

/// Confluent's keys and Debezium's names for them. The values mean the same.
const RENAMED: [(&str, &str); 6] = [
    (USER, own::USERNAME),
    (keys::PK_MODE, own::KEY_MODE),
    (keys::PK_FIELDS, own::KEY_FIELDS),
    (keys::TABLE_FORMAT, own::COLLECTION_FORMAT),
    (keys::TRUNCATE_EVENTS, own::TRUNCATE_ENABLED),
    (keys::MAX_RETRIES, own::FLUSH_RETRIES),
];

/// Confluent's key for selecting fields, and the key that has this purpose in Debezium's sink, with other values.
const FIELD_SELECTION: (&str, &str) = ("fields.whitelist", "field.exclude.list");

/// # Errors
/// Returns a `Config` error that lists every problem, one per line.
pub(crate) fn settings(config: &ConfigMap) -> Result<SinkSettings> {
    let parsed = own::definition().parse(config)?;
    let problems = problems(&parsed, config).into_iter();
    let problems: Vec<String> = problems.map(|(_, message)| message).collect();
    if !problems.is_empty() {
        return Err(ConnectorError::config(problems.join("\n")));
    }
    let class = SinkClass::Jdbc(Flavour::Confluent);
    let mut settings = SinkSettings::parse(class, &translate(&parsed, config))?;

    settings.names.is_debezium = true;
    settings.names.replaces_dots =
        config.get(own::COLLECTION_NAMING).map(str::trim) != Some(own::PASSTHROUGH_NAMING);
    // A table that gets a row for each record is a history, which keeps deleted rows on purpose.
    let is_history = settings.mode == InsertMode::Insert || settings.fields.key_mode == KeyMode::Kafka;
    settings.reports_skipped_deletes = !is_history && config.get(keys::DELETE_ENABLED).is_none();

    if settings.database() == Database::MySql {
        // Turn off time zone conversion to match Debezium's JAR, which never converts a time without a zone, even for a
        // `TIMESTAMP` column.
        settings.connection.properties.set("preserveInstants", "false");
    }
    settings.retry_backoff = parsed.duration_ms(own::FLUSH_DELAY);
    settings.fields.debezium = Some(Columns::from_config(&parsed));
    Ok(settings)
}

/// Returns the equivalent configuration of Confluent's class.
fn translate(parsed: &ParsedConfig, config: &ConfigMap) -> ConfigMap {
    let evolves = parsed.string(own::SCHEMA_EVOLUTION).eq_ignore_ascii_case("basic");
    let evolves = if evolves { "true" } else { "false" };
    let quotes = parsed.boolean(own::QUOTE_IDENTIFIERS);
    let mut translated: ConfigMap = [
        (URL, parsed.string(URL)),
        (QUOTE, if quotes { "always" } else { "never" }),
        (TABLE_TYPES, "TABLE,PARTITIONED TABLE,VIEW"),
        (CALENDAR, "PROLEPTIC_GREGORIAN"),
        (keys::AUTO_CREATE, evolves),
        (keys::AUTO_EVOLVE, evolves),
        (NullDefaults::REPLACE_KEY, "false"),
    ]
    .into_iter()
    .collect();

    // Copy these keys from the parsed values, so that Debezium's defaults apply.
    for (key, value) in [
        (keys::BATCH_SIZE, parsed.long(keys::BATCH_SIZE).to_string()),
        (keys::MAX_RETRIES, parsed.long(own::FLUSH_RETRIES).to_string()),
        (
            keys::TRUNCATE_EVENTS,
            parsed.boolean(own::TRUNCATE_ENABLED).to_string(),
        ),
    ] {
        translated.insert(key, value);
    }

    let extensions: Vec<String> = own::extensions().map(|key| key.name).collect();
    let unchanged = [
        "tasks.max",
        PASSWORD,
        keys::INSERT_MODE,
        keys::DELETE_ENABLED,
        keys::TABLE_FORMAT,
    ];
    let unchanged = unchanged.into_iter().chain(extensions.iter().map(String::as_str));
    // The renamed keys come last, so that `collection.name.format` takes precedence over its earlier name.
    for (key, own_key) in unchanged.map(|key| (key, key)).chain(RENAMED) {
        if let Some(value) = config.get(own_key) {
            translated.insert(key, value);
        }
    }

    // Ignore the key fields in `kafka` mode, because Debezium's columns for the Kafka coordinates have fixed names.
    if parsed.string(own::KEY_MODE).eq_ignore_ascii_case("kafka") {
        translated.remove(keys::PK_FIELDS);
    }
    translated
}

/// Parses the translated configuration. Returns `None` if a value is invalid; the validation of Debezium's own key
/// reports that error.
fn parse_translated(parsed: &ParsedConfig, config: &ConfigMap) -> Option<(ParsedConfig, ConfigMap)> {
    let translated = translate(parsed, config);
    let parsed = keys::sink_definition(Flavour::Confluent)
        .parse(&translated)
        .ok()?;
    Some((parsed, translated))
}

/// Returns all cross-key validation errors.
pub(crate) fn problems(parsed: &ParsedConfig, config: &ConfigMap) -> Vec<KeyError> {
    let shared =
        parse_translated(parsed, config).map(|(parsed, config)| settings::problems(&parsed, &config));
    let renamed = shared.into_iter().flatten().map(|(key, message)| {
        let own_key = RENAMED.iter().find(|(other, _)| *other == key);
        (own_key.map_or(key, |(_, own_key)| *own_key), reword(&message))
    });
    let mut problems: Vec<KeyError> = renamed.collect();
    let is_set = |key| !settings::trimmed(parsed, key).is_empty();
    if is_set(own::INCLUDED_FIELDS) && is_set(own::EXCLUDED_FIELDS) {
        let message = "`field.include.list` and `field.exclude.list` cannot both be set; use one of them";
        problems.push((own::EXCLUDED_FIELDS, message.to_owned()));
    }
    problems.extend(name_problem(parsed, config));
    problems
}

/// Checks the table name format. The placeholders never add a dot, so the format alone determines a name's parts.
fn name_problem(parsed: &ParsedConfig, config: &ConfigMap) -> Option<KeyError> {
    let database = JdbcUrl::parse(parsed.string(URL)).ok()?.database;
    let mut formats = [own::COLLECTION_FORMAT, keys::TABLE_FORMAT].into_iter();
    let (key, format) = formats.find_map(|key| Some((key, config.get(key)?.trim())))?;
    towpath_sql_client::table::parse_in_any_database(format, database).err()?;
    let container = if database == Database::MySql {
        "DATABASE"
    } else {
        "SCHEMA"
    };
    Some((
        key,
        format!("`{key}` is not a valid table name for {database}; use `TABLE` or `{container}.TABLE`"),
    ))
}

/// Reads the connection settings, for validation.
pub(crate) fn connection_from(parsed: &ParsedConfig, config: &ConfigMap) -> Option<Connection> {
    parse_translated(parsed, config).and_then(|(parsed, config)| connection(&parsed, &config))
}

/// Replaces Confluent's keys in one of the sink's messages with Debezium's.
pub(crate) fn reword(message: &str) -> String {
    quoted::replace(message, |key| {
        let mut pairs = RENAMED.into_iter().chain([FIELD_SELECTION]);
        pairs.find_map(|(old, new)| (key == old).then(|| format!("`{new}`")))
    })
}

/// Whether the record is a delete, and deletes are not enabled.
pub(crate) fn is_skipped_delete(record: &ConnectRecord, settings: &SinkSettings) -> bool {
    if settings.deletes {
        return false;
    }
    let schema = record.value_schema.as_ref();
    let row = schema.and_then(|schema| change::row_to_unwrap(schema, &settings.fields));
    change_events::from_record(record, row.is_some()).operation == Operation::Delete
}

/// Whether the record is a heartbeat or a transaction marker, and table names need the source table that those lack.
pub(crate) fn has_no_table(record: &ConnectRecord, settings: &SinkSettings) -> bool {
    let name = record.value_schema.as_ref().and_then(|schema| schema.name());
    name.is_some_and(|name| name.starts_with("io.debezium.connector.common.")) && settings.names.uses_source()
}

/// Gives geometries the sink's own column type, JSON, if the database lacks PostGIS. PostgreSQL's `box`, `path` and
/// `polygon` need no extension, but have the schema of a PostGIS geometry.
pub(crate) async fn replace_postgis_types(store: &mut dyn Store, layout: &mut Layout) -> Result<(), DbError> {
    const FIND_POSTGIS: &str = "SELECT 1 FROM pg_catalog.pg_extension WHERE extname = 'postgis'";
    let needs_postgis = |field: &Field| {
        let name = field.debezium_type.as_deref().unwrap_or_default();
        name.ends_with(".geometry") || name.ends_with(".geography")
    };
    if !layout.fields.iter().any(needs_postgis) || !store.read(FIND_POSTGIS).await?.is_empty() {
        return Ok(());
    }

    for field in layout.fields.iter_mut().filter(|field| needs_postgis(field)) {
        field.debezium_type = None;
    }
    Ok(())
}
