//! The settings that the sinks of all engines share.

use towpath_connect::config_def::{ConfigValue, Validator, invalid};
use towpath_connect::{ConfigDef, ConfigKey, ConfigMap, Result};

use crate::keys::{KEEP_DROPPED, SKIP_OFFSETS, SOURCE};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    /// The name of the source connector.
    pub source: String,
    pub keeps_dropped: bool,
    pub skipped_offsets: Vec<i64>,
}

impl Settings {
    /// The keys, for a sink's definition.
    pub fn keys() -> Vec<ConfigKey> {
        vec![
            ConfigKey::string(SOURCE).default_null().doc(
                "With `copy.ordered`, the source connector that writes the topic. The sink asks it for the tables \
                 that it lacks.",
            ),
            ConfigKey::boolean(KEEP_DROPPED).default("false").low().doc(
                "With `copy.ordered`, whether a table that the source drops is renamed aside instead of dropped.",
            ),
            ConfigKey::list(SKIP_OFFSETS).default("").valid(Validator::Custom(check_offsets)).low().doc(
                "With `copy.ordered`, the offsets of damaged records to skip. If changes may be missing as a result, \
                 all tables are reloaded.",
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
        Ok(Self {
            source: parsed.optional_string(SOURCE).unwrap_or_default().to_owned(),
            keeps_dropped: parsed.boolean(KEEP_DROPPED),
            skipped_offsets: parsed
                .list(SKIP_OFFSETS)
                .iter()
                .filter_map(|item| parse_offset(item))
                .collect(),
        })
    }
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
