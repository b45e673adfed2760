//! Log levels that can be changed while the worker runs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};

use towpath_plugin_host::{JAVA_LOG, has_java_loggers, set_java_log_levels};
use towpath_types::LogLevels;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::filter::ParseError;
use tracing_subscriber::{EnvFilter, Registry, reload};

/// The name of the root logger.
pub(crate) const ROOT: &str = "root";

/// The modules whose log level can be changed. Those in `MAY_LOG_SECRETS` are omitted, because their level is capped.
const MODULES: &[&str] = &[
    "h2",
    "hyper",
    "librdkafka",
    "rdkafka",
    "tonic",
    "towpath_avro",
    "towpath_builtins",
    "towpath_cdc",
    "towpath_database",
    "towpath_datagen",
    "towpath_elasticsearch",
    "towpath_file",
    "towpath_http",
    "towpath_jdbc",
    "towpath_json_schema",
    "towpath_kafka",
    "towpath_key_stores",
    "towpath_kubernetes",
    "towpath_librdkafka",
    "towpath_mysql_cdc",
    "towpath_mysql_history",
    "towpath_mysql_types",
    "towpath_mysql_wire",
    "towpath_object_storage",
    "towpath_postgres_cdc",
    "towpath_postgres_types",
    "towpath_postgres_wire",
    "towpath_protobuf",
    "towpath_runtime",
    "towpath_schema_registry",
    "towpath_token_logins",
    "towpath_transforms",
    "towpath_worker",
];

const MYSQL_CDC: &[&str] = &[
    "towpath_mysql_cdc",
    "towpath_mysql_history",
    "towpath_mysql_types",
    "towpath_mysql_wire",
];

/// Maps Kafka Connect's Java packages to the equivalent modules, for scripts that use the Java names.
const JAVA_PACKAGES: &[(&str, &[&str])] = &[
    (
        "org.apache.kafka.clients",
        &["librdkafka", "rdkafka", "towpath_kafka", "towpath_librdkafka"],
    ),
    ("org.apache.kafka.connect.converters", &["towpath_builtins"]),
    ("org.apache.kafka.connect.file", &["towpath_file"]),
    ("org.apache.kafka.connect.json", &["towpath_builtins"]),
    (
        "org.apache.kafka.connect.runtime",
        &["towpath_runtime", "towpath_worker"],
    ),
    ("org.apache.kafka.connect.storage", &["towpath_builtins"]),
    ("org.apache.kafka.connect.transforms", &["towpath_builtins"]),
    ("io.aiven.kafka.connect.http", &["towpath_http"]),
    ("io.aiven.kafka.connect.opensearch", &["towpath_elasticsearch"]),
    ("io.aiven.kafka.connect.s3", &["towpath_object_storage"]),
    ("io.confluent.connect.avro", &["towpath_avro"]),
    ("io.confluent.connect.azure.blob", &["towpath_object_storage"]),
    ("io.confluent.connect.elasticsearch", &["towpath_elasticsearch"]),
    ("io.confluent.connect.gcs", &["towpath_object_storage"]),
    ("io.confluent.connect.http", &["towpath_http"]),
    ("io.confluent.connect.jdbc", &["towpath_jdbc"]),
    ("io.confluent.connect.json", &["towpath_json_schema"]),
    ("io.confluent.connect.protobuf", &["towpath_protobuf"]),
    ("io.confluent.connect.s3", &["towpath_object_storage"]),
    ("io.confluent.connect.transforms", &["towpath_transforms"]),
    ("io.confluent.kafka.connect.datagen", &["towpath_datagen"]),
    ("io.confluent.kafka.schemaregistry", &["towpath_schema_registry"]),
    ("io.debezium.connector.binlog", MYSQL_CDC),
    ("io.debezium.connector.mariadb", MYSQL_CDC),
    ("io.debezium.connector.mysql", MYSQL_CDC),
    (
        "io.debezium.connector.postgresql",
        &[
            "towpath_postgres_cdc",
            "towpath_postgres_types",
            "towpath_postgres_wire",
        ],
    ),
    ("io.debezium.pipeline", &["towpath_cdc"]),
    ("io.debezium.relational.history", &["towpath_mysql_history"]),
    ("io.debezium.transforms", &["towpath_transforms"]),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Logger {
    pub(crate) level: LevelFilter,
    /// When the level was last changed, in milliseconds since the Unix epoch. `None` if unchanged since startup.
    pub(crate) last_modified: Option<i64>,
}

/// A cloneable handle for changing the log levels of the process.
#[derive(Clone, Debug)]
pub(crate) struct LogControl {
    filter: reload::Handle<EnvFilter, Registry>,
    /// The levels at startup. Their span directives (in brackets) stay in effect after changes.
    started_with: LogLevels,
    loggers: Arc<Mutex<BTreeMap<String, Logger>>>,
}

impl LogControl {
    pub(crate) fn new(filter: reload::Handle<EnvFilter, Registry>, started_with: &LogLevels) -> Self {
        let names = std::iter::once(ROOT).chain(MODULES.iter().copied());
        let logger = |name| {
            let level = level_at_start(started_with, name);
            let last_modified = None;
            (name.to_owned(), Logger { level, last_modified })
        };
        Self {
            filter,
            started_with: started_with.clone(),
            loggers: Arc::new(Mutex::new(names.map(logger).collect())),
        }
    }

    pub(crate) fn loggers(&self) -> BTreeMap<String, Logger> {
        self.loggers
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    /// Sets the level of every logger whose name starts with `name`. `root` selects all loggers, and a Kafka Connect
    /// package selects the equivalent modules. `now` is in milliseconds since the Unix epoch. As in Kafka Connect, `name`
    /// is listed afterwards, even if it selects nothing. Returns the loggers whose level changed.
    pub(crate) fn set(
        &self,
        name: &str,
        level: LevelFilter,
        now: i64,
    ) -> Result<BTreeMap<String, Logger>, ParseError> {
        let mut loggers = self.loggers.lock().unwrap_or_else(PoisonError::into_inner);
        let mut names: BTreeSet<String> = selected_modules(name)
            .into_iter()
            .chain([name])
            .map(str::to_owned)
            .collect();
        // As in Kafka Connect, include any logger under this prefix whose level was set before.
        let is_selected = |known: &&String| name == ROOT || (*known != ROOT && known.starts_with(name));
        names.extend(loggers.keys().filter(is_selected).cloned());

        let new = Logger {
            level,
            last_modified: Some(now),
        };
        let is_changed = |name: &String| loggers.get(name).is_none_or(|logger| logger.level != level);
        let changed: BTreeMap<String, Logger> = names
            .into_iter()
            .filter(is_changed)
            .map(|name| (name, new))
            .collect();

        loggers.extend(changed.clone());
        set_java_log_levels(java_levels(&loggers));
        let filter = self.filter_of(&loggers)?;
        if let Err(error) = self.filter.reload(filter) {
            // This fails only when the subscriber is gone, and then nothing is logged at all.
            tracing::debug!(%error, "the log levels cannot be changed");
        }
        log::set_max_level(as_log(LevelFilter::current()));
        Ok(changed)
    }

    fn filter_of(&self, loggers: &BTreeMap<String, Logger>) -> Result<EnvFilter, ParseError> {
        let mut filter = crate::logging::wanted(&self.started_with)?;
        let level = |name: &str| loggers.get(name).map(|logger| logger.level);
        if let Some(level) = level(ROOT) {
            filter = filter.add_directive(level.into());
        }
        for module in MODULES {
            if let Some(level) = level(module) {
                filter = filter.add_directive(format!("{module}={level}").parse()?);
            }
        }
        if has_java_loggers() {
            filter = filter.add_directive(format!("{JAVA_LOG}=trace").parse()?);
        }
        Ok(filter)
    }
}

/// Returns the levels for Java plugins. A level is capped at INFO unless it was set at run time, because plugins may
/// log records and secrets at DEBUG.
fn java_levels(loggers: &BTreeMap<String, Logger>) -> BTreeMap<String, String> {
    let level = |logger: &Logger| match logger.last_modified {
        Some(_) => logger.level,
        None => logger.level.min(LevelFilter::INFO),
    };
    let of_java = loggers
        .iter()
        .filter(|(name, _)| !MODULES.contains(&name.as_str()));
    of_java
        .map(|(name, logger)| (name.clone(), level(logger).to_string()))
        .collect()
}

/// Whether a logger name selects a module, or may select the loggers of a Java plugin.
pub(crate) fn has_effect(name: &str) -> bool {
    !selected_modules(name).is_empty() || (name.contains('.') && has_java_loggers())
}

fn selected_modules(name: &str) -> Vec<&'static str> {
    if name == ROOT {
        return std::iter::once(ROOT).chain(MODULES.iter().copied()).collect();
    }

    let own: Vec<_> = MODULES
        .iter()
        .copied()
        .filter(|module| module.starts_with(name))
        .collect();
    if !own.is_empty() && !name.is_empty() {
        return own;
    }

    let is_below = |package: &str| {
        package
            .strip_prefix(name)
            .is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
    };
    let holds = |package: &str| {
        name.strip_prefix(package)
            .is_some_and(|rest| rest.starts_with('.'))
    };
    JAVA_PACKAGES
        .iter()
        .filter(|(package, _)| is_below(package) || holds(package))
        .flat_map(|(_, modules)| modules.iter().copied())
        .collect()
}

/// Returns a logger's level according to `TOWPATH_LOG`, where the longest matching module wins.
fn level_at_start(levels: &LogLevels, name: &str) -> LevelFilter {
    let parts = levels
        .as_ref()
        .split(',')
        .filter(|part| !part.contains(['[', ']']));
    let fitting = parts.filter_map(|part| {
        let (module, level) = part.rsplit_once('=').unwrap_or(("", part));
        let fits = module.is_empty() || (name != ROOT && name.starts_with(module));
        fits.then_some((module.len(), level.parse().ok()?))
    });
    fitting
        .max_by_key(|(length, _)| *length)
        .map_or(LevelFilter::ERROR, |(_, level)| level)
}

fn as_log(level: LevelFilter) -> log::LevelFilter {
    match level {
        LevelFilter::OFF => log::LevelFilter::Off,
        LevelFilter::ERROR => log::LevelFilter::Error,
        LevelFilter::WARN => log::LevelFilter::Warn,
        LevelFilter::INFO => log::LevelFilter::Info,
        LevelFilter::DEBUG => log::LevelFilter::Debug,
        _ => log::LevelFilter::Trace,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn control(levels: &str) -> LogControl {
        let levels: LogLevels = levels.parse().unwrap();
        let (_layer, handle) = reload::Layer::new(crate::logging::wanted(&levels).unwrap());
        LogControl::new(handle, &levels)
    }

    fn changed(control: &LogControl, name: &str, level: LevelFilter) -> Vec<String> {
        control.set(name, level, 1).unwrap().into_keys().collect()
    }

    #[test]
    fn initial_logger_levels_come_from_the_startup_filter() {
        let loggers = control("warn,towpath=info,towpath_kafka=debug,[unit{a=b}]=trace").loggers();
        let level = |name| loggers[name].level;
        assert_eq!(level(ROOT), LevelFilter::WARN);
        assert_eq!(level("h2"), LevelFilter::WARN);
        assert_eq!(level("towpath_jdbc"), LevelFilter::INFO);
        assert_eq!(level("towpath_kafka"), LevelFilter::DEBUG);
        assert_eq!(loggers[ROOT].last_modified, None);
    }

    #[test]
    fn logger_name_matches_as_a_prefix() {
        let control = control("info");
        let two = changed(&control, "towpath_json", LevelFilter::DEBUG);
        assert_eq!(two, ["towpath_json", "towpath_json_schema"]);
        assert!(
            changed(&control, "towpath_json_schema", LevelFilter::DEBUG).is_empty(),
            "it has that level already"
        );
        let all = changed(&control, ROOT, LevelFilter::DEBUG);
        assert_eq!(all.len(), MODULES.len(), "all but the one that had it: {all:?}");
    }

    #[test]
    fn logger_with_any_name_is_listed_once_its_level_is_set() {
        let control = control("info");
        for name in ["no.such.logger", "word", "towpath_j", "ro", "a=b,[c]"] {
            changed(&control, name, LevelFilter::DEBUG);
            assert_eq!(control.loggers()[name].level, LevelFilter::DEBUG, "{name}");
        }
        assert_eq!(control.loggers()[ROOT].level, LevelFilter::INFO);
        assert_eq!(
            changed(&control, "no", LevelFilter::WARN),
            ["no", "no.such.logger"]
        );
    }

    #[test]
    fn java_package_names_map_to_the_equivalent_towpath_loggers() {
        let control = control("info");
        let of = |name| changed(&control, name, LevelFilter::TRACE).join(" ");
        assert_eq!(
            of("io.confluent.connect.jdbc.source"),
            "io.confluent.connect.jdbc.source towpath_jdbc"
        );
        let loggers = control.loggers();
        assert_eq!(
            loggers["io.confluent.connect.jdbc.source"].level,
            LevelFilter::TRACE
        );
        assert_eq!(
            of("org.apache.kafka.connect"),
            "org.apache.kafka.connect towpath_builtins towpath_file towpath_runtime towpath_worker"
        );
        assert!(selected_modules("org.apache.kaf").is_empty());
        assert_eq!(
            selected_modules("io.confluent.connect.s3"),
            ["towpath_object_storage"]
        );
    }
}
