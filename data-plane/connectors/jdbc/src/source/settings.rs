//! The source's configuration, parsed once into validated types that hide the Confluent and Aiven differences.

mod checks;

use std::time::Duration;

use towpath_connect::{ConfigMap, ParsedConfig, Password, Result};
use towpath_java_time::moment::{Calendar, Moment};
use towpath_java_time::zone::{UTC, Zone};
use towpath_sql_client::connection::{Connection, checked_connection};
use towpath_sql_client::database::Database;
use towpath_sql_client::keys::URL;
use towpath_sql_client::url::JdbcUrl;

use super::cursor_columns::{self, ColumnChoice};
use super::filter::TableFilter;
use super::keys;
use super::keys::choices::{Granularity, Mode, NumericMapping};
use super::query::{Query, escapes};
use super::temporal::Temporal;
use super::types::TypeMapping;
use crate::keys::{AIVEN_QUOTE, CALENDAR, Choice, Flavour, QUOTE, TABLE_TYPES, TIMEZONE};

pub(crate) use checks::problems;

/// Which tables to copy.
#[derive(Clone, Debug)]
pub(crate) struct Selection {
    pub(crate) filter: TableFilter,
    pub(crate) catalog_pattern: Option<String>,
    pub(crate) schema_pattern: Option<String>,
    /// JDBC table types, in upper case.
    pub(crate) types: Vec<String>,
}

/// Where reading begins when no offset is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InitialTimestamp {
    /// The earliest row.
    Beginning,
    At(Moment),
    /// The database's current time at the first start.
    Now,
}

/// How new rows are detected.
#[derive(Clone, Debug)]
pub(crate) struct Progress {
    pub(crate) mode: Mode,
    pub(crate) incrementing: ColumnChoice,
    pub(crate) timestamp: ColumnChoice,
    /// The ID to start after if no offset is stored. `None` starts with the smallest ID.
    pub(crate) initial_incrementing: Option<i64>,
    pub(crate) initial_timestamp: InitialTimestamp,
    pub(crate) delay: Duration,
    /// The maximum time to hold back rows while open transactions may add earlier ones.
    pub(crate) transaction_wait: Duration,
    pub(crate) validate_non_null: bool,
    /// How late a row with a timestamp may arrive. Zero also turns off the search for missing IDs.
    pub(crate) look_back: Duration,
}

/// Intervals, timeouts and batch sizes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    pub(crate) poll_interval: Duration,
    pub(crate) linger: Duration,
    pub(crate) table_interval: Duration,
    pub(crate) startup: Duration,
    pub(crate) shutdown: Duration,
    pub(crate) batch_rows: usize,
    /// The maximum number of batches buffered for `poll`.
    pub(crate) waiting_batches: usize,
    /// The number of consecutive query failures that fails the task; `None` means unlimited.
    pub(crate) query_attempts: Option<u32>,
}

#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(crate) connection: Connection,
    pub(crate) selection: Selection,
    pub(crate) query: Option<Query>,
    pub(crate) query_suffix: String,
    pub(crate) quote: bool,
    /// Whether tables are read by their qualified names.
    pub(crate) qualify: bool,
    pub(crate) progress: Progress,
    pub(crate) mapping: TypeMapping,
    pub(crate) temporal: Temporal,
    /// Whether `numeric.mapping` is set without `numeric.mapping.includes.decimal`, so DECIMAL columns stay unmapped.
    pub(crate) leaves_decimals: bool,
    pub(crate) limits: Limits,
    pub(crate) topic_prefix: String,
}

impl Settings {
    /// # Errors
    /// Returns a `Config` error that lists every problem, one per line.
    pub(crate) fn parse(flavour: Flavour, config: &ConfigMap) -> Result<Self> {
        let parsed = keys::definition(flavour).parse(config)?;
        let connection = checked_connection(problems(&parsed, config), &parsed, config)?;
        let query_suffix = escapes::translate(parsed.string(keys::QUERY_SUFFIX), connection.url.database);
        Ok(Self {
            connection,
            selection: selection(&parsed),
            query: query(&parsed),
            query_suffix,
            quote: match flavour {
                Flavour::Confluent => !parsed.string(QUOTE).eq_ignore_ascii_case("never"),
                Flavour::Aiven => parsed.boolean(AIVEN_QUOTE),
            },
            qualify: flavour == Flavour::Confluent || parsed.boolean(keys::AIVEN_QUALIFY),
            progress: progress(flavour, &parsed, config),
            mapping: mapping(flavour, &parsed),
            temporal: temporal(&parsed),
            leaves_decimals: leaves_decimals(&parsed, config),
            limits: limits(&parsed),
            topic_prefix: parsed.string(keys::TOPIC_PREFIX).to_owned(),
        })
    }

    /// Whether the rows come from neither a query nor a view.
    pub(crate) fn reads_only_tables(&self) -> bool {
        self.query.is_none() && !self.selection.types.iter().any(|kind| kind == "VIEW")
    }

    pub(crate) fn database(&self) -> Database {
        self.connection.url.database
    }
}

pub(crate) fn selection(parsed: &ParsedConfig) -> Selection {
    let pattern = |key| {
        parsed
            .optional_string(key)
            .filter(|p| !p.is_empty())
            .map(str::to_owned)
    };
    let lists = |old, new| {
        parsed
            .list(old)
            .iter()
            .chain(parsed.list(new))
            .map(String::as_str)
    };

    Selection {
        filter: TableFilter::new(
            lists(keys::WHITELIST, keys::INCLUDE),
            lists(keys::BLACKLIST, keys::EXCLUDE),
        ),
        catalog_pattern: pattern(keys::CATALOG_PATTERN),
        schema_pattern: pattern(keys::SCHEMA_PATTERN),
        types: parsed
            .list(TABLE_TYPES)
            .iter()
            .map(|kind| kind.to_ascii_uppercase())
            .collect(),
    }
}

/// Returns the custom query from `query` or `query.masked`.
pub(crate) fn query(parsed: &ParsedConfig) -> Option<Query> {
    let open = parsed.string(keys::QUERY);
    let masked = parsed
        .password(keys::QUERY_MASKED)
        .map(Password::expose)
        .unwrap_or_default();
    let (text, is_masked) = if open.is_empty() {
        (masked, true)
    } else {
        (open, false)
    };
    // Without a valid URL the query never runs, so any dialect will do.
    let database = JdbcUrl::parse(parsed.string(URL)).map_or(Database::MySql, |url| url.database);
    Query::new(&escapes::translate(text, database), is_masked, database)
}

fn progress(flavour: Flavour, parsed: &ParsedConfig, config: &ConfigMap) -> Progress {
    let incrementing = Some(parsed.string(keys::INCREMENTING)).filter(|column| !column.is_empty());
    let timestamp = parsed
        .list(keys::TIMESTAMP)
        .iter()
        .filter(|column| !column.is_empty());

    // Ignore Aiven's defaults for the initial position, which would skip timestamps up to 1970 and negative IDs.
    let if_set = |key| config.get(key).map(|_| parsed.long(key));
    let initial_timestamp = match flavour {
        Flavour::Confluent => parsed.optional_long(keys::TIMESTAMP_INITIAL),
        Flavour::Aiven => if_set(keys::AIVEN_TIMESTAMP_INITIAL),
    };

    Progress {
        mode: Mode::read(parsed, keys::MODE),
        incrementing: choice(
            parsed,
            keys::INCREMENTING_MAPPING,
            incrementing.map(str::to_owned).into_iter(),
        ),
        timestamp: choice(parsed, keys::TIMESTAMP_MAPPING, timestamp.cloned()),
        initial_incrementing: match flavour {
            Flavour::Confluent => None,
            Flavour::Aiven => if_set(keys::AIVEN_INCREMENTING_INITIAL),
        },
        initial_timestamp: match (flavour, initial_timestamp) {
            (_, None) => InitialTimestamp::Beginning,
            (Flavour::Confluent, Some(-1)) => InitialTimestamp::Now,
            (_, Some(millis)) => InitialTimestamp::At(Moment::from_millis(millis)),
        },
        delay: parsed.duration_ms(keys::DELAY),
        transaction_wait: parsed.duration_ms(keys::OPEN_TRANSACTIONS_WAIT),
        validate_non_null: parsed.boolean(keys::VALIDATE_NON_NULL),
        look_back: parsed.duration_ms(keys::LOOK_BACK),
    }
}

fn choice(parsed: &ParsedConfig, mapping: &'static str, same: impl Iterator<Item = String>) -> ColumnChoice {
    let entries: Vec<_> = parsed
        .list(mapping)
        .iter()
        .filter_map(|entry| cursor_columns::parse_entry(entry).ok())
        .collect();
    if entries.is_empty() {
        return ColumnChoice::Same(same.collect());
    }
    ColumnChoice::ByTable {
        key: mapping,
        entries,
    }
}

fn mapping(flavour: Flavour, parsed: &ParsedConfig) -> TypeMapping {
    let by_precision = parsed.boolean(keys::NUMERIC_PRECISION_MAPPING);
    let numeric = match parsed.optional_string(keys::NUMERIC_MAPPING) {
        Some(word) => NumericMapping::from_word(word).unwrap_or(NumericMapping::None),
        None if by_precision => NumericMapping::PrecisionOnly,
        None => NumericMapping::None,
    };
    TypeMapping {
        numeric,
        decimal_like_numeric: parsed.boolean(keys::NUMERIC_MAPPING_DECIMAL),
        granularity: Granularity::read(parsed, keys::GRANULARITY),
        precision_parameter: flavour == Flavour::Confluent,
    }
}

fn leaves_decimals(parsed: &ParsedConfig, config: &ConfigMap) -> bool {
    let word = parsed.optional_string(keys::NUMERIC_MAPPING).unwrap_or("none");
    let is_mapped = !word.eq_ignore_ascii_case("none") || parsed.boolean(keys::NUMERIC_PRECISION_MAPPING);
    is_mapped && config.get(keys::NUMERIC_MAPPING_DECIMAL).is_none()
}

fn temporal(parsed: &ParsedConfig) -> Temporal {
    Temporal {
        zone: Zone::parse(parsed.string(TIMEZONE)).unwrap_or(UTC),
        calendar: Calendar::read(parsed, CALENDAR),
        granularity: Granularity::read(parsed, keys::GRANULARITY),
    }
}

fn limits(parsed: &ParsedConfig) -> Limits {
    const DEFAULT_BATCHES: usize = 4;
    let batch_rows = parsed.count(keys::BATCH_MAX_ROWS).max(1);
    let batches = match parsed.count(keys::MAX_BUFFER) {
        0 => DEFAULT_BATCHES,
        rows => rows / batch_rows,
    };
    let duration_or = |key, default: u64| match parsed.optional_long(key) {
        Some(_) => parsed.duration_ms(key),
        None => Duration::from_millis(default),
    };

    Limits {
        poll_interval: parsed.duration_ms(keys::POLL_INTERVAL),
        linger: duration_or(keys::LINGER, 5000),
        table_interval: parsed.duration_ms(keys::TABLE_POLL_INTERVAL),
        startup: duration_or(keys::STARTUP_LIMIT, 10_000),
        shutdown: duration_or(keys::SHUTDOWN_TIMEOUT, 10_000),
        batch_rows,
        // Subtract one for the batch that the reader is filling.
        waiting_batches: batches.saturating_sub(1).max(1),
        query_attempts: u32::try_from(parsed.optional_long(keys::RETRY_ATTEMPTS).unwrap_or(-1))
            .ok()
            .filter(|attempts| *attempts > 0),
    }
}

#[cfg(test)]
mod tests;
