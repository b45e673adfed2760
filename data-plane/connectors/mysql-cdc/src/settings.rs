//! The connector's settings.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use towpath_cdc::filter::Patterns;
use towpath_cdc::keys::NEEDS_JAVA;
use towpath_cdc::modes::{FailureMode, TimeMode};
use towpath_cdc::{CommonSettings, Polls, QueryTimeout, TableId};
use towpath_connect::{ConfigMap, ConnectorError, Result};
use towpath_connector_kit::{SettingError, Values};
use towpath_copy::conditions::Conditions;
use towpath_copy::connector::CHECK_INTERVAL;
use towpath_copy::keys::{ORDERED, topic};
use towpath_mysql_history::HistorySettings;
use towpath_mysql_types::TypeOptions;

use crate::hash::stable_hash;
use crate::keys::Class;
use crate::keys::ordered::RULES;

const BUILTIN_DATABASES: [&str; 4] = ["mysql", "performance_schema", "sys", "information_schema"];
const TABLE_FILTERS: [&str; 5] = [
    "database.include.list",
    "database.exclude.list",
    "table.include.list",
    "table.exclude.list",
    "table.ignore.builtin",
];

#[derive(Clone)]
pub(crate) struct Settings {
    pub(crate) class: Class,
    pub(crate) common: CommonSettings,
    pub(crate) connection: towpath_mysql_wire::Settings,
    /// Set with `copy.ordered`.
    pub(crate) ordered: Option<OrderedSettings>,
    /// Empty unless the copy is ordered.
    pub(crate) conditions: Conditions,
    pub(crate) history: HistorySettings,
    pub(crate) types: TypeOptions,
    pub(crate) gtids: GtidSettings,
    pub(crate) server_id: u32,
    pub(crate) includes_query: bool,
    pub(crate) keeps_comments: bool,
    /// The value of `inconsistent.schema.handling.mode`.
    pub(crate) on_unknown_table: FailureMode,
    /// Whether `snapshot.mode` is `recovery`, which is valid only with a stored offset.
    pub(crate) needs_offset: bool,
    pub(crate) replication_timeout: Duration,
    pub(crate) locking: Locking,
    pub(crate) has_explicit_lock_timeout: bool,
    pub(crate) query_timeout: QueryTimeout,
    pub(crate) server: ServerBehavior,
    /// A digest of the values of [`TABLE_FILTERS`].
    pub(crate) filters_digest: u64,
    ignores_builtin: bool,
}

#[derive(Clone)]
pub(crate) struct OrderedSettings {
    pub(crate) writer: towpath_copy::source::Settings,
    pub(crate) check_interval: Duration,
}

/// The value of `snapshot.locking.mode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Locking {
    None,
    Minimal,
    Extended,
    Percona { may_lock_tables: bool },
}

/// What `auto.backfill` has to know about the server. Only a task with that setting fills it in.
#[derive(Clone, Copy, Default)]
pub(crate) struct ServerBehavior {
    /// Whether `lower_case_table_names` is not 0.
    pub(crate) ignores_case: bool,
    /// Whether `lower_case_table_names` is 1. Tables then have lower-case names, but statements are logged as typed.
    pub(crate) folds_names: bool,
    pub(crate) logs_cascades: bool,
}

fn lower_case(id: &TableId) -> TableId {
    TableId {
        namespace: id.namespace.to_lowercase(),
        name: id.name.to_lowercase(),
    }
}

#[derive(Clone, Debug)]
pub(crate) struct GtidSettings {
    included: Patterns,
    excluded: Patterns,
    /// Whether the row changes of a source that is not admitted are skipped.
    pub(crate) filters_rows: bool,
    /// Whether the task resumes by file and position even if it knows the GTIDs.
    pub(crate) is_ignored: bool,
}

impl Settings {
    pub(crate) fn parse(class: Class, config: &ConfigMap) -> Result<Self> {
        Ok(Self::read(&Values::parse(class, config)?)?)
    }

    pub(crate) fn read(values: &Values<'_, Class>) -> Result<Self, SettingError> {
        let conditions = Conditions::from_config(values.given)?;
        if values.given.is_ordered_copy() {
            return Ok(Self {
                conditions,
                ..read_ordered(values)?
            });
        }

        let common = CommonSettings::read(values, "database")?;
        refuse_unsupported(values, &common)?;
        let connection = towpath_mysql_wire::Settings::from_config(values.given)?;

        Ok(Self {
            class: values.flavour,
            ordered: None,
            conditions,
            history: HistorySettings::read(values, &common)?,
            types: TypeOptions {
                modes: common.modes.clone(),
                bigint_unsigned_is_precise: values.is("bigint.unsigned.handling.mode", "precise"),
                bigint_unsigned_wraps: values.given.contains_key("bigint.unsigned.handling.mode"),
                boolean_is_tiny_int: values.is("boolean.handling.mode", "tinyint"),
                adjusts_years: values.flag("enable.time.adjuster"),
                includes_unknown: values.flag("include.unknown.datatypes"),
                tiny_int_one_is_boolean: boolean_columns(values)?,
            },
            gtids: GtidSettings::read(values)?,
            server_id: u32::try_from(values.long("database.server.id")).unwrap_or_default(),
            includes_query: values.flag("include.query"),
            keeps_comments: values.flag("include.schema.comments"),
            on_unknown_table: FailureMode::read(values, "inconsistent.schema.handling.mode"),
            needs_offset: values.word("snapshot.mode").ends_with("recovery"),
            replication_timeout: values.duration_ms("connect.keep.alive.interval.ms"),
            locking: Locking::read(values)?,
            has_explicit_lock_timeout: values.given.get("snapshot.lock.timeout.ms").is_some(),
            query_timeout: QueryTimeout::read(values, &connection),
            filters_digest: stable_hash(TABLE_FILTERS.map(|key| values.given.get(key).unwrap_or_default())),
            ignores_builtin: values.flag("table.ignore.builtin"),
            server: ServerBehavior::default(),
            connection,
            common,
        })
    }

    /// The name that the filters see and that records show.
    pub(crate) fn server_name<'a>(&self, id: &'a TableId) -> Cow<'a, TableId> {
        if self.server.folds_names {
            Cow::Owned(lower_case(id))
        } else {
            Cow::Borrowed(id)
        }
    }

    /// The name of a table in the state of `auto.backfill`, which is its key in the catalog.
    pub(crate) fn state_name(&self, id: &TableId) -> String {
        if self.server.ignores_case {
            lower_case(id).to_string()
        } else {
            id.to_string()
        }
    }

    pub(crate) fn captures(&self, id: &TableId) -> bool {
        let id = &*self.server_name(id);
        (!self.is_ignored_builtin(&id.namespace) && self.common.filters.admits_table(id))
            || self.common.signals.is_table(id)
    }

    /// Whether `auto.backfill` applies to the table.
    pub(crate) fn backfills_automatically(&self, id: &TableId) -> bool {
        self.common.auto_backfill.is_some() && self.captures_data(id)
    }

    /// Whether rollbacks and statements are reported or repaired. With `auto.backfill=false`, they are only logged.
    #[inline]
    pub(crate) fn follows_losses(&self) -> bool {
        self.common.auto_backfill.is_some() || self.common.watch_interval.is_some()
    }

    /// Whether the table is captured for its rows, and not for signals.
    pub(crate) fn captures_data(&self, id: &TableId) -> bool {
        self.captures(id) && !self.common.signals.is_table(id)
    }

    pub(crate) fn captures_database(&self, name: &str) -> bool {
        let folded = self.server.folds_names.then(|| name.to_lowercase());
        let name = folded.as_deref().unwrap_or(name);
        !self.is_ignored_builtin(name) && self.common.filters.admits_namespace(name)
    }

    /// Returns the global variables that determine how the binlog logs a row, each with its usable values, the best
    /// first.
    pub(crate) fn row_logging(&self) -> [(&'static str, &'static [&'static str]); 2] {
        // `auto.backfill` needs `FULL`, because with `NOBLOB` a row whose key changes lacks its large values.
        let images: &[&str] = match self.common.auto_backfill {
            Some(_) => &["FULL"],
            None => &["FULL", "NOBLOB"],
        };
        [("binlog_format", &["ROW"]), ("binlog_row_image", images)]
    }

    fn is_ignored_builtin(&self, database: &str) -> bool {
        self.ignores_builtin
            && BUILTIN_DATABASES
                .iter()
                .any(|name| name.eq_ignore_ascii_case(database))
    }
}

impl Locking {
    fn read(values: &Values<'_, Class>) -> Result<Self, SettingError> {
        const KEY: &str = "snapshot.locking.mode";
        Ok(match values.word(KEY).as_str() {
            "none" => Self::None,
            "minimal" => Self::Minimal,
            "extended" => Self::Extended,
            "minimal_percona" => Self::Percona {
                may_lock_tables: true,
            },
            "minimal_percona_no_table_locks" => Self::Percona {
                may_lock_tables: false,
            },
            _ => {
                let known =
                    "`minimal`, `extended`, `none`, `minimal_percona` or `minimal_percona_no_table_locks`";
                return Err(SettingError::unknown_value(KEY, known));
            }
        })
    }
}

impl GtidSettings {
    fn read(values: &Values<'_, Class>) -> Result<Self, SettingError> {
        const EXCLUDES: &str = "gtid.source.excludes";
        let included = Patterns::read(values, "gtid.source.includes")?;
        let excluded = Patterns::read(values, EXCLUDES)?;
        if !included.is_empty() && !excluded.is_empty() {
            let advice = "cannot be combined with `gtid.source.includes`; remove one of them";
            return Err(SettingError::new(EXCLUDES, advice));
        }
        Ok(Self {
            filters_rows: values.flag("gtid.source.filter.dml.events")
                && !(included.is_empty() && excluded.is_empty()),
            is_ignored: values.flag("gtid.ignore.on.recovery"),
            included,
            excluded,
        })
    }

    pub(crate) fn admits(&self, source: &str) -> bool {
        (self.included.is_empty() || self.included.matches(source)) && !self.excluded.matches(source)
    }
}

/// Refuses the values of common keys that only the PostgreSQL connector supports.
fn refuse_unsupported(values: &Values<'_, Class>, common: &CommonSettings) -> Result<(), SettingError> {
    if common.reselect.is_some() {
        return Err(SettingError::new(
            "post.processors",
            format!("is not supported for this database; {NEEDS_JAVA}"),
        ));
    }
    if values.is("snapshot.mode", "never") {
        let advice = "use `no_data` to capture the changes from now on";
        return Err(SettingError::new(
            "snapshot.mode",
            format!("is `never`, which Debezium 3.6 removed; {advice}"),
        ));
    }
    if common.modes.time == TimeMode::Adaptive {
        return Err(SettingError::new(
            "time.precision.mode",
            "is `adaptive`, which cannot represent every `TIME` value; use `adaptive_time_microseconds`",
        ));
    }
    Ok(())
}

/// The selector of the `TinyIntOneToBooleanConverter`, which is the only custom converter that runs natively.
fn boolean_columns(values: &Values<'_, Class>) -> Result<Option<Patterns>, SettingError> {
    const KEY: &str = "converters";
    let unsupported = || {
        let message = format!(
            "supports only one `TinyIntOneToBooleanConverter` with its length check; otherwise {NEEDS_JAVA}"
        );
        SettingError::new(KEY, message)
    };

    let name = match values.list(KEY) {
        [] => return Ok(None),
        [name] => name,
        _ => return Err(unsupported()),
    };

    let option = |suffix| {
        values
            .given
            .get(&format!("{name}.{suffix}"))
            .unwrap_or_default()
            .trim()
    };

    let is_known = option("type").starts_with("io.debezium.")
        && option("type").ends_with(".TinyIntOneToBooleanConverter");
    if !is_known || option("length.checker").eq_ignore_ascii_case("false") {
        return Err(unsupported());
    }
    Patterns::parse(KEY, option("selector")).map(Some)
}

/// Reads the settings of an ordered copy, with the values that the format implies.
fn read_ordered(values: &Values<'_, Class>) -> Result<Settings, SettingError> {
    const LOCKING: &str = "snapshot.locking.mode";
    if values.word(LOCKING).contains("percona") {
        return Err(SettingError::new(
            LOCKING,
            "must be `minimal`, `extended` or `none` with `copy.ordered`, which takes no global lock",
        ));
    }
    let config = RULES.effective(values.given)?;
    let invalid = |error: ConnectorError| SettingError::new(ORDERED, error.message());
    let mut settings = Settings::read(&Values::parse(values.flavour, &config).map_err(invalid)?)?;
    let topic = topic(&settings.common.naming.prefix);
    let partition = Arc::new(Polls::partition(&settings.common));
    let writer = towpath_copy::source::Settings::from_config(topic.as_str().into(), partition, values.given);
    settings.ordered = Some(OrderedSettings {
        writer: writer.map_err(invalid)?,
        check_interval: values.duration_ms(CHECK_INTERVAL),
    });
    Ok(settings)
}
