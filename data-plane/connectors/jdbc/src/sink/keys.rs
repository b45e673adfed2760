//! The sink connectors' configuration keys, in their UI groups.

pub(crate) mod debezium;
mod unsupported;

use towpath_connect::config_def::{ConfigKey, ConfigValue, Validator, invalid};
use towpath_connect::{ConfigDef, NullDefaults, Width};
use towpath_connector_kit::change_events::UNCHANGED;
use towpath_connector_kit::key::{DefineAll, choice, flag, int, list, text};
use towpath_sql_client::keys::{
    CONNECTION_PREFIX, OFFSETS_TABLE, Titled, credentials_provider, is_connection_key, sink_keys,
};

use crate::keys::{
    AIVEN_QUOTE, CALENDAR, CALENDARS, Flavour, QUOTE, TABLE_TYPES, TIMEZONE, in_group, timezone, words,
};
use unsupported::unused_keys;

pub(crate) const INSERT_MODE: &str = "insert.mode";
pub(crate) const BATCH_SIZE: &str = "batch.size";
pub(crate) const DELETE_ENABLED: &str = "delete.enabled";
pub(crate) const TABLE_FORMAT: &str = "table.name.format";
pub(crate) const TABLE_NORMALIZE: &str = "table.name.normalize";
pub(crate) const TOPICS_TO_TABLES: &str = "topics.to.tables.mapping";
pub(crate) const PK_MODE: &str = "pk.mode";
pub(crate) const PK_FIELDS: &str = "pk.fields";
pub(crate) const FIELDS: &str = "fields.whitelist";
pub(crate) const DATE_ZONE: &str = "date.timezone";
pub(crate) const TIMESTAMP_FIELDS: &str = "timestamp.fields.list";
pub(crate) const TIMESTAMP_PRECISION: &str = "timestamp.precision.mode";
pub(crate) const STRING_COLUMN: &str = "string.output.value.column.name";
pub(crate) const AUTO_CREATE: &str = "auto.create";
pub(crate) const AUTO_EVOLVE: &str = "auto.evolve";
pub(crate) const HOLDLOCK: &str = "mssql.use.merge.holdlock";
pub(crate) const MAX_RETRIES: &str = "max.retries";
pub(crate) const RETRY_BACKOFF: &str = "retry.backoff.ms";
pub(crate) const TRIM_LOG: &str = "trim.sensitive.log";
/// A Towpath extension that applies Debezium change events to the table, which the Java connectors cannot do.
pub(crate) const UNWRAP_EVENTS: &str = "change.events.unwrap";
pub(crate) const EVOLVE_EVENTS: &str = "change.events.evolve";
pub(crate) const TRUNCATE_EVENTS: &str = "change.events.truncate";
pub(crate) const SINGLE_SOURCE: &str = "change.events.single.source";
pub(crate) const SOURCE_TYPES: &str = "change.events.source.types";
pub(crate) const RELOAD: &str = "change.events.reload";
pub(crate) const ROUNDING: &str = "change.events.rounding";
pub(crate) const PLACEHOLDER: &str = "unavailable.value.placeholder";

pub(super) const MAX_RETRIES_DOC: &str = "How often a batch is retried after a missing table or column, a foreign key violation or a rejected \
     statement. An unavailable or busy database is retried indefinitely.";

pub(super) const INSERT_MODES: &[&str] = &["insert", "upsert", "update"];
const AIVEN_INSERT_MODES: &[&str] = &["insert", "multi", "upsert", "update"];
const PK_MODES: &[&str] = &["none", "kafka", "record_key", "record_value"];
const SINK_TABLE_TYPES: [&str; 3] = ["TABLE", "PARTITIONED TABLE", "VIEW"];

/// Returns the configuration definition of Confluent's or Aiven's sink connector.
pub(crate) fn sink_definition(flavour: Flavour) -> ConfigDef {
    let groups = [
        in_group("Connection", connection(flavour)),
        in_group("Writes", writes(flavour)),
        in_group("Data Mapping", mapping(flavour)),
        in_group("DDL Support", tables()),
        in_group("SQL/DML Support", names(flavour)),
        in_group("Retries", retries()),
        in_group("Ordered Copies", towpath_sql_target::settings::keys()),
    ];
    let empty = ConfigDef::new()
        .pass_through(CONNECTION_PREFIX)
        .read_as_null(|key| is_connection_key(key) || is_key_of_any_class(key));
    let empty = empty.warn_with(match flavour {
        Flavour::Confluent => |config| unused_keys(Flavour::Confluent, config),
        Flavour::Aiven => |config| unused_keys(Flavour::Aiven, config),
    });
    unsupported::declare(empty.define_all(groups.concat()), flavour)
}

/// Whether any class defines the key. The classes share the code that reads their settings.
fn is_key_of_any_class(key: &str) -> bool {
    let flavours = [Flavour::Confluent, Flavour::Aiven];
    flavours
        .into_iter()
        .any(|flavour| sink_definition(flavour).key(key).is_some())
}

fn connection(flavour: Flavour) -> Vec<ConfigKey> {
    let mut keys = sink_keys();
    keys.extend((flavour == Flavour::Confluent).then(credentials_provider));
    keys
}

fn writes(flavour: Flavour) -> Vec<ConfigKey> {
    let modes = match flavour {
        Flavour::Confluent => INSERT_MODES,
        Flavour::Aiven => AIVEN_INSERT_MODES,
    };
    let mut keys = vec![
        insert_mode(modes),
        int(BATCH_SIZE, 3000)
            .valid(Validator::AtLeast(0))
            .titled(Width::Short, "Batch Size")
            .doc("The maximum number of rows per statement."),
        flag(DELETE_ENABLED, false)
            .titled(Width::Short, "Enable deletes")
            .doc("Whether a tombstone deletes the row with its key. Requires `pk.mode` `record_key`."),
    ];

    if flavour == Flavour::Confluent {
        keys.push(
            list(TABLE_TYPES, "TABLE")
                .valid(Validator::Custom(sink_table_types))
                .low()
                .titled(Width::Medium, "Table Types")
                .doc("The table types that may be written to: `TABLE`, `PARTITIONED TABLE`, `VIEW`."),
        );
    }
    keys.extend(extensions());
    keys
}

pub(super) fn insert_mode(modes: &'static [&'static str]) -> ConfigKey {
    text(INSERT_MODE, "insert")
            .valid(Validator::OneOfIgnoreCase(modes))
            .recommended(words(modes))
            .high()
            .titled(Width::Medium, "Insert Mode")
            .doc(
                "`insert` adds a row for each record, `upsert` adds or changes the row that has the record's key, \
                 `update` only changes it.",
            )
}

/// The keys that no Java connector has.
pub(super) fn extensions() -> Vec<ConfigKey> {
    let mut keys = Vec::from(change_events());
    keys.push(
        text(OFFSETS_TABLE, "")
            .low()
            .titled(Width::Medium, "Table of Offsets")
            .doc(
                "A table that stores the topic offsets in the same transaction as the rows, for exactly-once \
                 delivery. It is created if it does not exist. Empty means at-least-once delivery.",
            ),
    );
    keys
}

fn change_events() -> [ConfigKey; 8] {
    [
        flag(UNWRAP_EVENTS, true)
            .low()
            .titled(Width::Short, "Unwrap Change Events")
            .doc(
                "Whether Debezium's change events are applied to the table. `false` writes each event as a row, with \
                 columns such as `op`, `before` and `after`.",
            ),
        flag(EVOLVE_EVENTS, false)
            .titled(Width::Short, "Follow Schema Changes")
            .doc(
                "Whether tables follow the schema of change events: the sink adds columns, widens types, allows nulls \
                 and replaces the primary key. It never narrows or drops a column. Not for SQLite.",
            ),
        flag(TRUNCATE_EVENTS, true)
            .low()
            .titled(Width::Short, "Apply Truncations")
            .doc("Whether a truncate event empties its table. `false` skips the event with a warning."),
        flag(SINGLE_SOURCE, false)
            .low()
            .titled(Width::Short, "One Source per Table")
            .doc(
                "Declares that each table copies one source table through a topic with one partition. Truncations and \
                 key changes need this where the sink cannot verify it.",
            ),
        flag(SOURCE_TYPES, false)
            .titled(Width::Short, "Keep Source Types")
            .doc(
                "Whether columns get the type that they have in the source, or the closest one that is exact. The source \
                 connector needs `lossy.type.handling.mode=string`. Not for SQLite.",
            ),
        flag(RELOAD, false)
            .titled(Width::Short, "Reload Tables")
            .doc(
                "Declares that the source connector has `auto.backfill=true`. The sink then adds columns without defaults \
                 and, with `offsets.table`, empties a table if the source replays events with a key that its rows cannot take.",
            ),
        choice(ROUNDING, &["auto", "allow", "reject"])
            .low()
            .titled(Width::Short, "Round Values")
            .doc("Whether a column may round a number or time. `allow` and `reject` decide for all columns; \
                 `auto` allows and reports it in those that you defined."),
        text(PLACEHOLDER, UNCHANGED)
            .low()
            .titled(Width::Medium, "Placeholder for Unchanged Values")
            .doc(
                "The source connector's placeholder for a large value that an update did not change. The row keeps its \
                 stored value. If empty, the placeholder is written.",
            ),
    ]
}

fn mapping(flavour: Flavour) -> Vec<ConfigKey> {
    let mut keys = vec![
        text(TABLE_FORMAT, "${topic}")
            .valid(Validator::NonEmptyString)
            .titled(Width::Long, "Table Name Format")
            .doc(
                "The table name, in which `${topic}` is replaced with the topic name. A dot separates the schema from \
                 the table. For change events, `${source.db}`, `${source.schema}` and `${source.table}` are replaced \
                 with the exact names in the source.",
            ),
    ];

    if flavour == Flavour::Aiven {
        keys.push(
            flag(TABLE_NORMALIZE, false)
                .titled(Width::Long, "Table Name Normalize")
                .doc(
                    "Whether characters other than letters, digits and underscores become underscores in the names of \
                     tables.",
                ),
        );
        keys.push(
            list(TOPICS_TO_TABLES, "")
                .valid(Validator::Custom(topics_to_tables))
                .titled(Width::Long, "Topics To Tables Mapping")
                .doc(
                    "The table of each topic, as `TOPIC:TABLE`. A record of any other topic fails the task.",
                ),
        );
    }

    keys.extend([
        text(PK_MODE, "none")
            .valid(Validator::OneOfIgnoreCase(PK_MODES))
            .recommended(words(PK_MODES))
            .high()
            .titled(Width::Medium, "Primary Key Mode")
            .doc(
                "Where a row's key comes from: `none`, `kafka` (topic, partition and offset), `record_key` or \
                 `record_value`.",
            ),
        list(PK_FIELDS, "")
            .titled(Width::Long, "Primary Key Fields")
            .doc(
                "The primary key columns; empty means all fields. With `pk.mode` `kafka`, give three names. If the \
                 record key is not a struct, give the name of its column.",
            ),
        list(FIELDS, "")
            .titled(Width::Long, "Fields Whitelist")
            .doc("The fields of the value that are written in addition to the key; empty means all."),
        text(TIMEZONE, "UTC")
            .valid(Validator::Custom(timezone))
            .titled(Width::Medium, "DB Time Zone")
            .doc("The time zone for writing date-time values to columns without a zone."),
        NullDefaults::replace_key()
            .low()
            .titled(Width::Short, "Replace Null With Default")
            .doc("Whether a null is written as the default of its field. If unset, only if the field is required, or the column is `NOT NULL`."),
    ]);
    if flavour == Flavour::Confluent {
        keys.extend(confluent_mapping());
    }
    keys
}

fn confluent_mapping() -> Vec<ConfigKey> {
    let one_of = |name, values| choice(name, values).recommended(words(values)).low();
    vec![
        one_of(DATE_ZONE, &["DB_TIMEZONE", "UTC"])
            .titled(Width::Medium, "Date Time Zone")
            .doc(
                "If explicitly set to `DB_TIMEZONE`, dates are written one day early when `db.timezone` is \
                 west of UTC, as in older connectors. If unset or `UTC`, dates are written unchanged.",
            ),
        list(TIMESTAMP_FIELDS, "")
            .low()
            .titled(Width::Long, "Timestamp Fields")
            .doc(
                "Numeric or numeric string fields that hold a time since 1970 and are written as timestamps.",
            ),
        one_of(TIMESTAMP_PRECISION, &["microseconds", "nanoseconds"])
            .titled(Width::Medium, "Timestamp Precision")
            .doc("The unit of the fields in `timestamp.fields.list`."),
        one_of(CALENDAR, CALENDARS)
            .titled(Width::Short, "Date Calendar System")
            .doc("The calendar of record dates before 1582-10-15: `LEGACY` is Julian."),
        text(STRING_COLUMN, "record_value")
            .valid(Validator::NonEmptyString)
            .low()
            .titled(Width::Medium, "String Value Column")
            .doc("The column for plain string record values."),
    ]
}

fn tables() -> Vec<ConfigKey> {
    vec![
        flag(AUTO_CREATE, false)
            .titled(Width::Short, "Auto-Create")
            .doc("Whether a missing table is created from the schema of its records."),
        flag(AUTO_EVOLVE, false)
            .titled(Width::Short, "Auto-Evolve")
            .doc("Whether missing columns are added. No other table changes are made."),
    ]
}

fn names(flavour: Flavour) -> Vec<ConfigKey> {
    const QUOTING: &[&str] = &["always", "never"];
    if flavour == Flavour::Aiven {
        return vec![
            flag(AIVEN_QUOTE, true)
                .titled(Width::Medium, "Quote Identifiers")
                .doc("Whether names keep their case in PostgreSQL; without quotes they are in lower case there."),
        ];
    }
    vec![
        text(QUOTE, "ALWAYS")
            .valid(Validator::OneOfIgnoreCase(QUOTING))
            .recommended(words(QUOTING))
            .titled(Width::Medium, "Quote Identifiers")
            .doc("`always`: names keep their case. `never`: they are in lower case in PostgreSQL."),
        flag(HOLDLOCK, true)
            .low()
            .titled(Width::Medium, "SQL Server - Use HOLDLOCK in MERGE")
            .doc("For SQL Server, which is not supported. It does nothing for other databases."),
    ]
}

fn retries() -> Vec<ConfigKey> {
    vec![
        int(MAX_RETRIES, 10)
            .valid(Validator::AtLeast(0))
            .titled(Width::Short, "Maximum Retries")
            .doc(MAX_RETRIES_DOC),
        int(RETRY_BACKOFF, 3000)
            .valid(Validator::AtLeast(0))
            .titled(Width::Short, "Retry Backoff (millis)")
            .doc("The maximum delay between retries, in milliseconds."),
        flag(TRIM_LOG, false)
            .low()
            .doc("It does nothing: no value of a record is ever logged.")
            .internal(),
    ]
}

fn sink_table_types(key: &str, value: &ConfigValue) -> Result<(), String> {
    let ConfigValue::List(types) = value else {
        return Ok(());
    };
    let is_known = |kind: &String| {
        SINK_TABLE_TYPES
            .iter()
            .any(|known| known.eq_ignore_ascii_case(kind))
    };
    if !types.is_empty() && types.iter().all(is_known) {
        return Ok(());
    }
    let problem = format!("use one or more of {}", SINK_TABLE_TYPES.join(", "));
    Err(invalid(key, value, &problem))
}

fn topics_to_tables(key: &str, value: &ConfigValue) -> Result<(), String> {
    let ConfigValue::List(entries) = value else {
        return Ok(());
    };
    let is_pair = |entry: &String| {
        let pair = entry.split_once(':');
        pair.is_some_and(|(topic, table)| !topic.trim().is_empty() && !table.trim().is_empty())
    };
    if entries.iter().all(is_pair) {
        return Ok(());
    }
    Err(invalid(key, value, "an entry is `TOPIC:TABLE`"))
}
