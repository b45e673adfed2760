//! The sink's settings that only this target has, apart from those of the connection.

use std::time::Duration;

use towpath_connect::config_def::{ConfigValue, Validator, invalid};
use towpath_connect::{ConfigKey, ConfigMap};
use towpath_connector_kit::SettingError;

use crate::layouts::{LAYOUTS, Layouts};

pub(crate) const SINGLE_NODE: &str = "clickhouse.single.node";
const CLEANUP_DELAY: &str = "clickhouse.cleanup.delay.ms";
/// The longest that the server may run an insert. It bounds how late a stale task's rows can arrive.
pub(crate) const MAX_INSERT_TIME: Duration = Duration::from_secs(300);

pub(crate) struct Settings {
    pub(crate) layouts: Layouts,
    pub(crate) is_single_node: bool,
    /// How long a session waits before it first removes tombstones, and between two checks of a table.
    pub(crate) cleanup_delay: Duration,
}

impl Settings {
    pub(crate) fn keys() -> Vec<ConfigKey> {
        vec![
            ConfigKey::string(LAYOUTS).default_null().valid(Validator::Custom(check_layouts)).doc(
                "Each table's sorting key, partitioning, TTL and history, with semicolons between tables, as in \
                 `orders: ORDER BY created PARTITION BY toYYYYMM(created) TTL created + INTERVAL 2 YEAR KEEP HISTORY`.",
            ),
            ConfigKey::boolean(SINGLE_NODE).default("false").doc(
                "Whether to accept a server that is part of a cluster. The copy is not replicated, so the URL must \
                 always reach the same server.",
            ),
            ConfigKey::long(CLEANUP_DELAY)
                .default("-1")
                .internal()
                .doc("Only for tests: the delay before tombstones are removed."),
        ]
    }

    pub(crate) fn from_config(config: &ConfigMap) -> Result<Self, SettingError> {
        let get = |key| config.get(key).unwrap_or_default().trim();
        let layouts = Layouts::parse(get(LAYOUTS));
        Ok(Self {
            layouts: layouts
                .map_err(|error| SettingError::new(LAYOUTS, format!("cannot be parsed: {error}")))?,
            is_single_node: get(SINGLE_NODE).eq_ignore_ascii_case("true"),
            cleanup_delay: get(CLEANUP_DELAY)
                .parse()
                .map_or(2 * MAX_INSERT_TIME, Duration::from_millis),
        })
    }
}

fn check_layouts(key: &str, value: &ConfigValue) -> Result<(), String> {
    let layouts = Layouts::parse(&value.to_text().unwrap_or_default());
    layouts
        .map(drop)
        .map_err(|error| invalid(key, value, &error.to_string()))
}
