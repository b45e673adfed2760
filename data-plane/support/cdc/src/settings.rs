//! The settings that all of Debezium's connectors share.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use bytes::Bytes;
use towpath_connector_kit::{SettingError, Values};
use towpath_types::debezium::PREVIOUS_POSITION;

use crate::filter::{Filters, Patterns};
use crate::masks::Rules;
use crate::metrics::{TAGS_KEY, parse_tags};
use crate::modes::{BinaryMode, DecimalMode, FailureMode, TimeMode, ValueModes};
use crate::naming::Naming;
use crate::notifications::NotificationSettings;
use crate::signals::SignalSettings;
use crate::{Operation, RELEASE_KEY, Release, Reselect, auto_backfill};

#[derive(Clone, Debug)]
pub struct CommonSettings {
    pub naming: Naming,
    pub filters: Filters,
    pub modes: ValueModes,
    pub snapshot: SnapshotSettings,
    /// The value of `auto.backfill.interval.ms`, or `None` if `auto.backfill` is off.
    pub auto_backfill: Option<Duration>,
    /// If `auto.backfill` is unset, the value of `auto.backfill.interval.ms`. The connector then reads a table again after
    /// a migration, backfills added tables, and reports cascades.
    pub watch_interval: Option<Duration>,
    /// Whether truncations are skipped only by default, so that each is reported.
    pub reports_truncations: bool,
    /// Zero if heartbeats are off.
    pub heartbeat_interval: Duration,
    pub heartbeat_query: Option<String>,
    pub max_batch_size: usize,
    pub metric_tags: BTreeMap<String, String>,
    /// The value of `event.processing.failure.handling.mode`.
    pub on_event_failure: FailureMode,
    pub signals: SignalSettings,
    pub reselect: Option<Reselect>,
    /// Set if the topics have earlier records. Holds the position before an offset reset, or is empty if another
    /// connector wrote those records.
    pub previous_position: Option<towpath_connect::OffsetMap>,
    pub(crate) notifications: NotificationSettings,
    /// The value of `guardrail.collections.max`, and whether exceeding it fails the task.
    table_limit: (usize, bool),
    pub(crate) rules: Rules,
    /// The value of `source.version`.
    pub(crate) version: String,
    pub skipped_operations: Vec<Operation>,
    pub(crate) has_tombstones: bool,
    pub(crate) has_transaction_metadata: bool,
    pub(crate) has_context_headers: bool,
    pub(crate) skips_unchanged: bool,
}

#[derive(Clone, Debug)]
pub struct SnapshotSettings {
    pub mode: SnapshotMode,
    /// The captured tables to read. If it is empty, all are read.
    pub tables: Patterns,
    /// The statement that replaces the default `SELECT`, by qualified table name.
    pub overrides: HashMap<String, String>,
    pub order: TableOrder,
    pub connections: usize,
    /// Whether tables are read in key order, which lets a snapshot split a table and resume inside it.
    pub uses_key_ranges: bool,
    pub delay: Duration,
    pub streaming_delay: Duration,
    pub lock_timeout: Duration,
}

/// What `snapshot.mode` asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotMode {
    pub when: SnapshotWhen,
    /// Whether the connector reads the log.
    pub streams: bool,
    /// Whether a log position that is no longer available starts a new snapshot instead of failing the task.
    pub recovers: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotWhen {
    Never,
    /// A snapshot is taken if there is no offset.
    Initially,
    /// A snapshot is taken whenever the task starts.
    Always,
}

/// The value of `snapshot.tables.order.by.row.count`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TableOrder {
    /// The order of `table.include.list`, then by name.
    Listed,
    Ascending,
    Descending,
}

impl CommonSettings {
    /// Reads the settings. `namespace` is `schema` or `database`: the first word of the keys that select namespaces.
    ///
    /// # Errors
    /// If a value is invalid, or needs the Java connector.
    pub fn read<F>(values: &Values<'_, F>, namespace: &str) -> Result<Self, SettingError> {
        let (release, version) = Release::parse(values.text(RELEASE_KEY))?;
        let snapshot = SnapshotSettings::read(values)?;
        let skipped_operations = skipped_operations(values)?;
        Ok(Self {
            naming: Naming::read(values, namespace)?,
            filters: Filters::read(values, namespace)?,
            modes: value_modes(values, release)?,
            auto_backfill: auto_backfill::read(values, &skipped_operations, snapshot.mode)?,
            watch_interval: (!values.given.contains_key(auto_backfill::KEY) && snapshot.mode.streams)
                .then(|| values.duration_ms(auto_backfill::INTERVAL_KEY)),
            reports_truncations: !values.given.contains_key("skipped.operations"),
            snapshot,
            heartbeat_interval: values.duration_ms("heartbeat.interval.ms"),
            heartbeat_query: values.optional("heartbeat.action.query").map(str::to_owned),
            max_batch_size: values.count("max.batch.size"),
            metric_tags: parse_tags(values.optional(TAGS_KEY).unwrap_or_default())?,
            on_event_failure: FailureMode::read(values, "event.processing.failure.handling.mode"),
            signals: SignalSettings::read(values)?,
            reselect: Reselect::read(values)?,
            previous_position: values
                .given
                .get(PREVIOUS_POSITION)
                .and_then(|json| serde_json::from_str(json).ok()),
            notifications: NotificationSettings::read(values)?,
            table_limit: (
                usize::try_from(values.long("guardrail.collections.max")).unwrap_or_default(),
                values.is("guardrail.collections.limit.action", "fail"),
            ),
            rules: Rules::read(values.given)?,
            version,
            skipped_operations,
            has_tombstones: values.flag("tombstones.on.delete"),
            has_transaction_metadata: values.flag("provide.transaction.metadata"),
            has_context_headers: values.flag("extended.headers.enabled") && release.is_at_least(3, 2),
            skips_unchanged: values.flag("skip.messages.without.change"),
        })
    }

    /// Applies `guardrail.collections.max` to the number of captured tables.
    ///
    /// # Errors
    /// If there are too many, and `guardrail.collections.limit.action` is `fail`.
    pub fn check_table_count(&self, count: usize) -> Result<(), SettingError> {
        let (limit, fails) = self.table_limit;
        if limit == 0 || count <= limit {
            return Ok(());
        }
        let error = SettingError::new(
            "guardrail.collections.max",
            format!(
                "is {limit}, but the filters select {count} tables; narrow `table.include.list`, or raise the limit"
            ),
        );
        if fails {
            return Err(error);
        }
        tracing::warn!("{error}");
        Ok(())
    }
}

fn value_modes<F>(values: &Values<'_, F>, release: Release) -> Result<ValueModes, SettingError> {
    const TIME: &str = "time.precision.mode";
    Ok(ValueModes {
        release,
        decimal: match values.word("decimal.handling.mode").as_str() {
            "double" => DecimalMode::Double,
            "string" => DecimalMode::String,
            _ => DecimalMode::Precise,
        },
        time: match values.word(TIME).as_str() {
            "adaptive" => TimeMode::Adaptive,
            "adaptive_time_microseconds" => TimeMode::AdaptiveTimeMicroseconds,
            "connect" => TimeMode::Connect,
            "isostring" => TimeMode::IsoString,
            "microseconds" => TimeMode::Microseconds,
            "nanoseconds" => TimeMode::Nanoseconds,
            _ => {
                let known = "`adaptive`, `adaptive_time_microseconds`, `connect`, `isostring`, `microseconds` or `nanoseconds`";
                return Err(SettingError::unknown_value(TIME, known));
            }
        },
        binary: match values.word("binary.handling.mode").as_str() {
            "base64" => BinaryMode::Base64,
            "base64-url-safe" => BinaryMode::Base64UrlSafe,
            "hex" => BinaryMode::Hex,
            _ => BinaryMode::Bytes,
        },
        placeholder: placeholder(values)?,
        on_conversion_failure: FailureMode::read(values, "event.converting.failure.handling.mode"),
        keeps_lossy_as_text: values.is("lossy.type.handling.mode", "string"),
    })
}

fn placeholder<F>(values: &Values<'_, F>) -> Result<Bytes, SettingError> {
    const KEY: &str = "unavailable.value.placeholder";
    let text = values.text(KEY);
    let Some(digits) = text.strip_prefix("hex:") else {
        return Ok(Bytes::copy_from_slice(text.as_bytes()));
    };
    let byte = |index: usize| u8::from_str_radix(digits.get(index..index + 2)?, 16).ok();
    let bytes: Option<Bytes> = (0..digits.len()).step_by(2).map(byte).collect();
    bytes.ok_or_else(|| SettingError::new(KEY, "must have pairs of hexadecimal digits after `hex:`"))
}

fn skipped_operations<F>(values: &Values<'_, F>) -> Result<Vec<Operation>, SettingError> {
    const KEY: &str = "skipped.operations";
    let all = [
        Operation::Create,
        Operation::Update,
        Operation::Delete,
        Operation::Truncate,
    ];
    let operation = |code: &String| {
        let found = all
            .into_iter()
            .find(|operation| operation.code().eq_ignore_ascii_case(code));
        found.ok_or_else(|| SettingError::new(KEY, format!("has `{code}`; use `c`, `u`, `d`, `t` or `none`")))
    };
    let codes = values.list(KEY).iter();
    codes
        .filter(|code| !code.eq_ignore_ascii_case("none"))
        .map(operation)
        .collect()
}

impl SnapshotSettings {
    /// Whether the configuration asks for any of the table's existing rows.
    pub fn reads(&self, table: &str) -> bool {
        self.mode.when != SnapshotWhen::Never && (self.tables.is_empty() || self.tables.matches(table))
    }

    /// Whether the configuration asks for all of the table's rows and columns. An override can omit either.
    pub(crate) fn reads_all(&self, table: &str) -> bool {
        self.reads(table) && !self.overrides.keys().any(|name| name.eq_ignore_ascii_case(table))
    }

    fn read<F>(values: &Values<'_, F>) -> Result<Self, SettingError> {
        Ok(Self {
            mode: snapshot_mode(values)?,
            tables: Patterns::read(values, "snapshot.include.collection.list")?,
            overrides: overrides(values)?,
            order: match values.word("snapshot.tables.order.by.row.count").as_str() {
                "ascending" => TableOrder::Ascending,
                "descending" => TableOrder::Descending,
                _ => TableOrder::Listed,
            },
            connections: values.count("snapshot.max.threads"),
            uses_key_ranges: !values.flag("legacy.snapshot.max.threads"),
            delay: values.duration_ms("snapshot.delay.ms"),
            streaming_delay: values.duration_ms("streaming.delay.ms"),
            lock_timeout: values.duration_ms("snapshot.lock.timeout.ms"),
        })
    }
}

fn snapshot_mode<F>(values: &Values<'_, F>) -> Result<SnapshotMode, SettingError> {
    const KEY: &str = "snapshot.mode";
    let flag = |name| values.flag(&format!("snapshot.mode.configuration.based.{name}"));
    let (when, streams, recovers) = match values.word(KEY).as_str() {
        "initial" | "exported" => (SnapshotWhen::Initially, true, false),
        "when_needed" => (SnapshotWhen::Initially, true, true),
        "initial_only" => (SnapshotWhen::Initially, false, false),
        "always" => (SnapshotWhen::Always, true, false),
        "no_data" | "never" | "schema_only" | "recovery" | "schema_only_recovery" => {
            (SnapshotWhen::Never, true, false)
        }
        "configuration_based" => (
            if flag("snapshot.data") {
                SnapshotWhen::Always
            } else {
                SnapshotWhen::Never
            },
            flag("start.stream"),
            flag("snapshot.on.data.error"),
        ),
        _ => {
            let known =
                "`initial`, `initial_only`, `always`, `when_needed`, `no_data` or `configuration_based`";
            return Err(SettingError::unknown_value(KEY, known));
        }
    };

    Ok(SnapshotMode {
        when,
        streams,
        recovers,
    })
}

fn overrides<F>(values: &Values<'_, F>) -> Result<HashMap<String, String>, SettingError> {
    const KEY: &str = "snapshot.select.statement.overrides";
    let tables = values.text(KEY).split(',').map(str::trim);
    let entry = |table: &str| match values.given.get(&format!("{KEY}.{table}")) {
        Some(statement) => Ok((table.replace('"', ""), statement.to_owned())),
        None => Err(SettingError::new(
            KEY,
            format!("lists `{table}`, so `{KEY}.{table}` must be set to a SELECT statement"),
        )),
    };
    tables.filter(|table| !table.is_empty()).map(entry).collect()
}
