//! The sink's configuration, parsed once into validated types that hide the differences between its classes.

use std::collections::HashMap;
use std::time::Duration;

use towpath_connect::{ConfigMap, NullDefaults, ParsedConfig, Result};
use towpath_connector_kit::change_events::{Placeholder, Routing};
use towpath_connector_kit::times::Unit;
use towpath_java_time::moment::Calendar;
use towpath_java_time::zone::{UTC, Zone};
use towpath_sql_client::connection::{Connection, checked_connection};
use towpath_sql_client::database::Database;
use towpath_sql_client::keys::{OFFSETS_TABLE, URL};
use towpath_sql_client::url::JdbcUrl;
use towpath_sql_client::validation::{KeyError, check_connection};

use super::debezium::{self, columns::Columns};
use super::keys;
use super::locks::LockTimeouts;
use super::reading::Clocks;
use super::rounding::Rounding;
use crate::keys::{AIVEN_QUOTE, CALENDAR, Choice, Flavour, QUOTE, TABLE_TYPES, TIMEZONE};

/// The connector class whose keys, names and column types apply.
#[derive(Clone, Copy, Debug)]
pub(crate) enum SinkClass {
    Jdbc(Flavour),
    Debezium,
}

/// `insert.mode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InsertMode {
    Insert,
    Upsert,
    Update,
}

impl Choice for InsertMode {
    const CHOICES: &'static [(&'static str, Self)] = &[
        ("insert", Self::Insert),
        // Aiven's `multi` asks for multi-row statements, which plain inserts already use where possible.
        ("multi", Self::Insert),
        ("upsert", Self::Upsert),
        ("update", Self::Update),
    ];
}

/// `pk.mode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeyMode {
    None,
    Kafka,
    RecordKey,
    RecordValue,
}

impl Choice for KeyMode {
    const CHOICES: &'static [(&'static str, Self)] = &[
        ("none", Self::None),
        ("kafka", Self::Kafka),
        ("record_key", Self::RecordKey),
        ("record_value", Self::RecordValue),
    ];
}

/// The settings that map topics to table names.
#[derive(Clone, Debug)]
pub(crate) struct TableNames {
    pub(crate) format: String,
    /// Whether characters other than letters, digits and underscores are replaced.
    pub(crate) are_normalized: bool,
    /// Whether the first of three parts is ignored, as in Debezium.
    pub(crate) is_debezium: bool,
    /// Whether the topic's dots become underscores.
    pub(crate) replaces_dots: bool,
    /// An explicit topic-to-table mapping. If it is not empty, unlisted topics are rejected.
    pub(crate) by_topic: HashMap<String, String>,
    /// Whether names are lowercased, as the database would do for unquoted identifiers.
    pub(crate) are_folded: bool,
}

/// Which fields are written, and as what.
#[derive(Clone, Debug)]
pub(crate) struct Fields {
    pub(crate) key_mode: KeyMode,
    pub(crate) keys: Vec<String>,
    /// The non-key fields to write; empty means all.
    pub(crate) wanted: Vec<String>,
    pub(crate) timestamps: Vec<String>,
    pub(crate) timestamp_unit: Unit,
    /// The column for plain string values.
    pub(crate) text_column: Option<String>,
    pub(crate) null_defaults: NullDefaults,
    /// Whether Debezium change events are applied to the table instead of being stored as ordinary records.
    pub(crate) unwraps_events: bool,
    /// Set for Debezium's class.
    pub(crate) debezium: Option<Columns>,
}

/// How change events are applied.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Events {
    /// Whether columns and keys are altered to follow the source table.
    pub(crate) evolves: bool,
    pub(crate) truncates: bool,
    /// Whether the user declares that each table copies one source table through one partition.
    pub(crate) has_single_source: bool,
    pub(crate) keeps_source_types: bool,
    /// Whether the user declares that a backfill follows every change of a key or type.
    pub(crate) reloads: bool,
    pub(crate) rounding: Rounding,
}

#[derive(Clone, Debug)]
pub(crate) struct SinkSettings {
    pub(crate) connection: Connection,
    pub(crate) mode: InsertMode,
    pub(crate) batch_rows: usize,
    pub(crate) deletes: bool,
    /// Whether skipped deletes are a known loss.
    pub(crate) reports_skipped_deletes: bool,
    pub(crate) placeholder: Option<Placeholder>,
    /// JDBC table types, in upper case.
    pub(crate) table_types: Vec<String>,
    pub(crate) names: TableNames,
    pub(crate) fields: Fields,
    pub(crate) clocks: Clocks,
    pub(crate) creates: bool,
    pub(crate) evolves: bool,
    pub(crate) events: Events,
    pub(crate) has_several_tasks: bool,
    pub(crate) may_merge_in_other_tasks: bool,
    pub(crate) max_retries: u32,
    pub(crate) retry_backoff: Duration,
    /// The table that stores offsets in the same transaction as the rows.
    pub(crate) offsets_table: Option<String>,
    /// Decides how long DDL waits for its lock. The task updates it.
    pub(crate) lock_timeouts: LockTimeouts,
}

impl SinkSettings {
    /// # Errors
    /// Returns a `Config` error that lists every problem, one per line.
    pub(crate) fn parse(class: SinkClass, config: &ConfigMap) -> Result<Self> {
        let SinkClass::Jdbc(flavour) = class else {
            return debezium::settings(config);
        };

        let parsed = keys::sink_definition(flavour).parse(config)?;
        let connection = checked_connection(problems(&parsed, config), &parsed, config)?;
        let offsets_table = Some(parsed.string(OFFSETS_TABLE)).filter(|name| !name.is_empty());
        let table_types = match flavour {
            Flavour::Confluent => parsed.list(TABLE_TYPES).to_vec(),
            Flavour::Aiven => ["TABLE", "PARTITIONED TABLE", "VIEW"].map(str::to_owned).to_vec(),
        };

        Ok(Self {
            mode: InsertMode::read(&parsed, keys::INSERT_MODE),
            batch_rows: parsed.count(keys::BATCH_SIZE).max(1),
            deletes: parsed.boolean(keys::DELETE_ENABLED),
            reports_skipped_deletes: false,
            placeholder: Placeholder::from_setting(parsed.string(keys::PLACEHOLDER)),
            table_types: table_types.iter().map(|kind| kind.to_ascii_uppercase()).collect(),
            names: table_names(flavour, &parsed, connection.url.database),
            fields: fields(&parsed),
            clocks: clocks(&parsed, config),
            creates: parsed.boolean(keys::AUTO_CREATE),
            evolves: parsed.boolean(keys::AUTO_EVOLVE),
            events: Events {
                evolves: parsed.boolean(keys::EVOLVE_EVENTS),
                truncates: parsed.boolean(keys::TRUNCATE_EVENTS),
                has_single_source: parsed.boolean(keys::SINGLE_SOURCE),
                keeps_source_types: parsed.boolean(keys::SOURCE_TYPES),
                reloads: parsed.boolean(keys::RELOAD),
                rounding: Rounding::read(&parsed, keys::ROUNDING),
            },
            has_several_tasks: config.get("tasks.max").is_some_and(|count| count.trim() != "1"),
            may_merge_in_other_tasks: Routing::may_merge_in_other_tasks(config),
            max_retries: u32::try_from(parsed.long(keys::MAX_RETRIES)).unwrap_or_default(),
            retry_backoff: parsed.duration_ms(keys::RETRY_BACKOFF),
            offsets_table: offsets_table.map(str::to_owned),
            lock_timeouts: LockTimeouts::default(),
            connection,
        })
    }

    pub(crate) fn is_debezium(&self) -> bool {
        self.fields.debezium.is_some()
    }

    /// Whether deletes and truncations are bad records. Debezium's class skips those that are not enabled.
    pub(crate) fn rejects_removals(&self) -> bool {
        !self.deletes && !self.is_debezium()
    }

    /// Adapts a message that names Confluent's keys to the connector's class.
    pub(crate) fn reword(&self, message: &str) -> String {
        if self.is_debezium() {
            debezium::reword(message)
        } else {
            message.to_owned()
        }
    }

    pub(crate) fn database(&self) -> Database {
        self.connection.url.database
    }

    pub(crate) fn routing(&self) -> Routing {
        Routing {
            noun: "table",
            has_single_source: self.events.has_single_source,
            has_several_tasks: self.has_several_tasks,
            has_target_per_topic: self.names.has_table_per_topic() && !self.may_merge_in_other_tasks,
        }
    }
}

pub(crate) fn trimmed(parsed: &ParsedConfig, key: &str) -> Vec<String> {
    let items = parsed.list(key).iter().map(|item| item.trim());
    items.filter(|item| !item.is_empty()).map(str::to_owned).collect()
}

fn table_names(flavour: Flavour, parsed: &ParsedConfig, database: Database) -> TableNames {
    let keeps_case = match flavour {
        Flavour::Confluent => !parsed.string(QUOTE).eq_ignore_ascii_case("never"),
        Flavour::Aiven => parsed.boolean(AIVEN_QUOTE),
    };
    let pairs = parsed.list(keys::TOPICS_TO_TABLES).iter();
    let pairs = pairs.filter_map(|entry| entry.split_once(':'));
    TableNames {
        format: parsed.string(keys::TABLE_FORMAT).trim().to_owned(),
        are_normalized: parsed.boolean(keys::TABLE_NORMALIZE),
        is_debezium: false,
        replaces_dots: false,
        by_topic: pairs
            .map(|(topic, table)| (topic.trim().to_owned(), table.trim().to_owned()))
            .collect(),
        are_folded: !keeps_case && database == Database::Postgres,
    }
}

fn fields(parsed: &ParsedConfig) -> Fields {
    let is_nanos = parsed
        .string(keys::TIMESTAMP_PRECISION)
        .eq_ignore_ascii_case("nanoseconds");
    Fields {
        key_mode: KeyMode::read(parsed, keys::PK_MODE),
        keys: trimmed(parsed, keys::PK_FIELDS),
        wanted: trimmed(parsed, keys::FIELDS),
        timestamps: trimmed(parsed, keys::TIMESTAMP_FIELDS),
        timestamp_unit: if is_nanos { Unit::Nanos } else { Unit::Micros },
        text_column: parsed.optional_string(keys::STRING_COLUMN).map(str::to_owned),
        null_defaults: NullDefaults::from_replace_key(parsed),
        unwraps_events: parsed.boolean(keys::UNWRAP_EVENTS),
        debezium: None,
    }
}

fn clocks(parsed: &ParsedConfig, config: &ConfigMap) -> Clocks {
    // Shift dates only if the user explicitly chose `DB_TIMEZONE`. It is the Java connector's default, but west of UTC
    // it makes dates wrong by a day.
    let date_zone = config.get(keys::DATE_ZONE).unwrap_or_default().trim();
    Clocks {
        zone: Zone::parse(parsed.string(TIMEZONE)).unwrap_or(UTC),
        shifts_dates: date_zone.eq_ignore_ascii_case("DB_TIMEZONE"),
        calendar: Calendar::read(parsed, CALENDAR),
    }
}

/// Returns all cross-key validation errors.
pub(crate) fn problems(parsed: &ParsedConfig, config: &ConfigMap) -> Vec<KeyError> {
    let mut problems = Vec::new();
    check_connection(parsed, config, &mut problems);

    let insert = InsertMode::read(parsed, keys::INSERT_MODE);
    let keys_from = KeyMode::read(parsed, keys::PK_MODE);
    if parsed.boolean(keys::DELETE_ENABLED) && keys_from != KeyMode::RecordKey {
        problems.push((
            keys::DELETE_ENABLED,
            "`delete.enabled` needs `pk.mode` to be `record_key`: a tombstone has only a key".to_owned(),
        ));
    }
    if insert != InsertMode::Insert && keys_from == KeyMode::None {
        let word = parsed.string(keys::INSERT_MODE);
        problems.push((
            keys::PK_MODE,
            format!("`insert.mode` `{word}` needs a key to find rows by; set `pk.mode` to `record_key`, `record_value` or `kafka`"),
        ));
    }

    let names = trimmed(parsed, keys::PK_FIELDS).len();
    if keys_from == KeyMode::Kafka && names != 0 && names != 3 {
        problems.push((
            keys::PK_FIELDS,
            "`pk.fields` must have three names for `pk.mode` `kafka`, for the topic, the partition and the offset, or none"
                .to_owned(),
        ));
    }

    let is_sqlite = JdbcUrl::parse(parsed.string(URL)).is_ok_and(|url| url.database == Database::Sqlite);
    if is_sqlite && parsed.string(OFFSETS_TABLE).contains('.') {
        problems.push((
            OFFSETS_TABLE,
            "`offsets.table` must be a name without a dot for SQLite".to_owned(),
        ));
    }
    if is_sqlite && parsed.boolean(keys::EVOLVE_EVENTS) {
        problems.push((
            keys::EVOLVE_EVENTS,
            "`change.events.evolve` is not supported for SQLite, which cannot alter columns; use `auto.evolve`"
                .to_owned(),
        ));
    }
    if is_sqlite && parsed.boolean(keys::SOURCE_TYPES) {
        let message = "`change.events.source.types` is not supported for SQLite; remove it";
        problems.push((keys::SOURCE_TYPES, message.to_owned()));
    }

    check_event_settings(parsed, &mut problems);
    problems
}

/// Rejects settings for change events that would have no effect because of other settings.
fn check_event_settings(parsed: &ParsedConfig, problems: &mut Vec<KeyError>) {
    let for_reload = [
        keys::UNWRAP_EVENTS,
        keys::EVOLVE_EVENTS,
        keys::TRUNCATE_EVENTS,
        keys::DELETE_ENABLED,
    ];
    for (key, needed) in [
        (keys::RELOAD, &for_reload[..]),
        (keys::SOURCE_TYPES, &[keys::UNWRAP_EVENTS]),
    ] {
        for other in needed
            .iter()
            .filter(|other| parsed.boolean(key) && !parsed.boolean(other))
        {
            problems.push((key, format!("`{key}` needs `{other}` to be `true`")));
        }
    }

    if parsed.boolean(keys::RELOAD) && InsertMode::read(parsed, keys::INSERT_MODE) != InsertMode::Upsert {
        let message =
            "`change.events.reload` needs `insert.mode` to be `upsert`, because a backfill repeats rows";
        problems.push((keys::RELOAD, message.to_owned()));
    }
}
