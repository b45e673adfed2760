//! The settings that the sinks of all engines share.

use std::sync::Arc;

use towpath_connect::config_def::{ConfigValue, Validator, invalid};
use towpath_connect::{ConfigDef, ConfigKey, ConfigMap, ConfigWarning, ConnectorError, Result};

use crate::keys::{
    CASTS, CHECK_DEFINITIONS, CHECK_EXISTING, CHECK_FINGERPRINT, CHECK_TARGETS, DEFAULT_SCHEMA, JOB_MIN_ROWS,
    KEEP_DROPPED, LOAD_COMMIT_BYTES, LOCKSTEP, REPLACES, SKIP_OFFSETS, SOURCE,
};
use crate::translation::{Dialect, Rules, Translator};

const DEFAULT_LOAD_COMMIT_BYTES: usize = 256 << 20;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    /// The name of the source connector.
    pub source: String,
    pub keeps_dropped: bool,
    /// Whether all tables wait for one that cannot take changes, and not only those that share transactions with it.
    pub is_lockstep: bool,
    pub skipped_offsets: Vec<i64>,
    pub casts: Rules,
    pub default_schema: Option<String>,
    /// The name of the topic-per-table sink whose tables the first loads replace.
    pub replaces: Option<String>,
    /// Whether the sink being validated already exists. If so, its own tables do not count as name conflicts.
    pub is_existing: bool,
    /// Overrides the size from which a table's slow steps run as jobs.
    pub job_min_rows: Option<u64>,
    /// The size of loaded rows at which a transaction commits. `None` for the default.
    pub load_commit_bytes: Option<usize>,
}

impl Settings {
    /// The configuration keys of these settings, to add to a sink's `ConfigDef`.
    pub fn keys() -> Vec<ConfigKey> {
        vec![
            ConfigKey::string(SOURCE).default_null().doc(
                "With `copy.ordered`, the source connector that writes the topic. The sink asks it for the tables \
                 that it lacks.",
            ),
            ConfigKey::boolean(KEEP_DROPPED).default("false").low().doc(
                "With `copy.ordered`, whether a table that the source drops is renamed aside instead of dropped.",
            ),
            ConfigKey::boolean(LOCKSTEP).default("false").doc(
                "With `copy.ordered`, whether all tables wait while one cannot take changes, and not only those that \
                 share transactions with it. It needs a target with transactions.",
            ),
            ConfigKey::list(SKIP_OFFSETS).default("").valid(Validator::Custom(check_offsets)).low().doc(
                "With `copy.ordered`, the offsets of damaged records to skip. If changes may be missing as a result, \
                 all tables are reloaded.",
            ),
            ConfigKey::string(CASTS).default_null().valid(Validator::Custom(check_casts)).doc(
                "With `copy.ordered`, cast rules such as `binary=text,posts.live=boolean`. A change reloads the \
                 tables whose values it affects.",
            ),
            ConfigKey::string(DEFAULT_SCHEMA).default_null().low().doc(
                "With `copy.ordered`, the source's schema or database whose tables go to the target's default one.",
            ),
            ConfigKey::string(REPLACES).default_null().low().doc(
                "With `copy.ordered`, the name of a pipeline's topic-per-table sink, usually this connector's own. A \
                 table's first load replaces the copy that that sink wrote. Keep its `offsets.table` unless that is \
                 `towpath_offsets`.",
            ),
            ConfigKey::long(LOAD_COMMIT_BYTES)
                .default(DEFAULT_LOAD_COMMIT_BYTES.to_string())
                .valid(Validator::AtLeast(0))
                .low()
                .doc(
                    "With `copy.ordered`, a load commits after the poll that reaches this size, or after two seconds. \
                     The topic must retain this much in addition to the source's `copy.load.window.bytes`. \
                     With 0, each poll commits. The default is at most a quarter of a local log.",
                ),
            ConfigKey::long(JOB_MIN_ROWS).default("-1").internal().doc(
                "Only for tests: the rows from which a table is indexed and merged on a second connection.",
            ),
            ConfigKey::boolean(CHECK_EXISTING).default("false").internal().doc(
                "Only for validation: whether to accept the tables that this sink has created.",
            ),
            ConfigKey::string(CHECK_TARGETS).default_null().internal().doc(
                "Only for validation, without `copy.ordered`: the names to check in place of `topics`.",
            ),
            ConfigKey::string(CHECK_FINGERPRINT).default_null().internal().doc(
                "Only for validation: identifies the source whose earlier copy a new sink may adopt.",
            ),
            ConfigKey::string(CHECK_DEFINITIONS).default_null().internal().doc(
                "Only for validation: the source's table definitions.",
            ),
        ]
    }

    /// # Errors
    /// If a value is invalid.
    pub fn from_config(config: &ConfigMap) -> Result<Self> {
        let parsed = Self::keys()
            .into_iter()
            .fold(ConfigDef::new(), ConfigDef::define)
            .parse(config)?;
        let casts = parsed.optional_string(CASTS).unwrap_or_default().parse::<Rules>();
        let replaces = parsed.optional_string(REPLACES).filter(|name| !name.is_empty());
        Ok(Self {
            replaces: replaces.map(str::to_owned),
            is_existing: parsed.boolean(CHECK_EXISTING),
            job_min_rows: u64::try_from(parsed.long(JOB_MIN_ROWS)).ok(),
            load_commit_bytes: usize::try_from(parsed.long(LOAD_COMMIT_BYTES)).ok(),
            casts: casts.map_err(|error| ConnectorError::config(error.to_string()))?,
            default_schema: parsed.optional_string(DEFAULT_SCHEMA).map(str::to_owned),
            source: parsed.optional_string(SOURCE).unwrap_or_default().to_owned(),
            keeps_dropped: parsed.boolean(KEEP_DROPPED),
            is_lockstep: parsed.boolean(LOCKSTEP),
            skipped_offsets: parsed
                .list(SKIP_OFFSETS)
                .iter()
                .filter_map(|item| parse_offset(item))
                .collect(),
        })
    }

    /// Warns that a load will overwrite table `name`, which this sink or a deleted sink with the same name created.
    pub fn own_copy_warning(name: &str) -> ConfigWarning {
        let message = format!(
            "a sink with this name has copied to \"{name}\" before; a load replaces all that it contains"
        );
        ConfigWarning::new(CHECK_EXISTING, message)
    }

    pub(super) fn max_load_bytes(&self) -> usize {
        self.load_commit_bytes.unwrap_or(DEFAULT_LOAD_COMMIT_BYTES)
    }

    pub fn translator(&self, dialect: Arc<dyn Dialect>) -> Translator {
        Translator::new(dialect, self.casts.clone(), self.default_schema.clone())
    }
}

fn check_casts(key: &str, value: &ConfigValue) -> Result<(), String> {
    let rules = value.to_text().unwrap_or_default().parse::<Rules>();
    rules
        .map(drop)
        .map_err(|error| invalid(key, value, &error.to_string()))
}

fn parse_offset(text: &str) -> Option<i64> {
    text.parse().ok().filter(|offset| *offset >= 0)
}

fn check_offsets(key: &str, value: &ConfigValue) -> Result<(), String> {
    match value {
        ConfigValue::List(items) if items.iter().any(|item| parse_offset(item).is_none()) => {
            Err(invalid(key, value, "Each item must be an offset, such as 1042"))
        }
        _ => Ok(()),
    }
}
