//! Derives worker keys from the environment variables of Confluent's and Debezium's container images, as their start
//! scripts do. Nothing here reads the process's environment or any file.

mod debezium;

use std::collections::BTreeMap;

use towpath_connect::{ConfigMap, ConnectorError, properties};

use crate::worker_config::keys::{self, BOOTSTRAP_SERVERS, LISTENERS};

/// Environment variables by name.
pub type Variables = BTreeMap<String, String>;

const PREFIX: &str = "CONNECT_";
const REST_PORT: &str = "rest.port";
const REST_HOST: &str = "rest.host.name";
/// The REST port of both images.
pub const DEFAULT_REST_PORT: &str = "8083";
/// The keys of the topics in which Towpath looks for a Kafka Connect cluster. Only an import reads the status topic.
pub const CLUSTER_TOPICS: [&str; 2] = ["config.storage.topic", "status.storage.topic"];
/// The name of the root logger in [`Merged::log_levels`].
pub const ROOT_LOGGER: &str = "root";
/// The file to which Debezium's image applies its variables. Confluent's image overwrites its file instead.
pub const DEBEZIUM_FILE: &str = "/kafka/config/connect-distributed.properties";

const CONFLUENT_DEFAULTS: [(&str, &str); 1] = [(
    "plugin.path",
    "/usr/share/java/,/usr/share/confluent-hub-components/",
)];
/// The package of the interceptors that report to Confluent Control Center.
const MONITORING_INTERCEPTORS: &str = "io.confluent.monitoring.clients.interceptor.";

/// The prefixes of variables that configure the images' JVM, or add jars to it.
const JVM_PREFIXES: [&str; 16] = [
    "ENABLE_CHRONICLE_QUEUE",
    "ENABLE_JFR",
    "ENABLE_JMX_EXPORTER",
    "ENABLE_JOLOKIA",
    "ENABLE_OTEL",
    "EXTRA_ARGS",
    "HEAP_OPTS",
    "JFR_",
    "JMX",
    "KAFKA_DEBUG",
    "KAFKA_GC_LOG_OPTS",
    "KAFKA_HEAP_OPTS",
    "KAFKA_JMX_",
    "KAFKA_JVM_PERFORMANCE_OPTS",
    "KAFKA_LOG4J_OPTS",
    "KAFKA_OPTS",
];

/// The image whose conventions the variables follow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Image {
    Confluent,
    Debezium,
}

/// A worker configuration file, completed from the environment.
#[derive(Clone, Debug)]
pub struct Merged {
    pub image: Image,
    pub config: ConfigMap,
    /// Whether the image's defaults apply, which they do unless the file sets `bootstrap.servers`.
    pub has_defaults: bool,
    /// The keys that variables or [`DEBEZIUM_FILE`] set.
    pub from_variables: Vec<String>,
    /// The keys that have the image's default.
    pub from_defaults: Vec<String>,
    /// Variables that Towpath has no use for, and that a user would not miss.
    pub unneeded: Vec<String>,
    /// Variables that the file or another variable takes precedence over.
    pub overridden: Vec<String>,
    /// Variables for the JVM, which have no effect.
    pub for_jvm: Vec<String>,
    /// Log4j levels by logger name.
    pub log_levels: BTreeMap<String, String>,
}

/// A key's value, and the variable or mounted key that it came from. An image default has no variable.
struct Setting {
    variable: Option<String>,
    value: String,
}

/// Completes `file` from the variables; the file takes precedence. Returns `None` if the variables follow neither
/// image's conventions, in which case the file must be used as it is.
pub fn merge(file: &ConfigMap, variables: &Variables) -> Option<Merged> {
    merge_with_mounted(file, variables, &ConfigMap::default())
}

/// Like [`merge`]. Under Debezium's conventions, the variables apply on top of `mounted`, the keys of [`DEBEZIUM_FILE`].
pub fn merge_with_mounted(file: &ConfigMap, variables: &Variables, mounted: &ConfigMap) -> Option<Merged> {
    let has_defaults = !file.contains_key(BOOTSTRAP_SERVERS);
    // Ignore the variables that a complete file refers to with `${env:NAME}`, because the file may give any name its
    // own meaning.
    let is_own = |name: &str| !has_defaults && is_referenced(file, name);
    let mut usable = variables.clone();
    usable.retain(|name, _| !is_service_link(variables, name) && !is_own(name));
    let image = image_of(&usable, has_defaults)?;

    let mut merged = Merged {
        image,
        config: file.clone(),
        has_defaults,
        from_variables: Vec::new(),
        from_defaults: Vec::new(),
        unneeded: Vec::new(),
        overridden: Vec::new(),
        for_jvm: jvm_variables(&usable),
        log_levels: BTreeMap::new(),
    };

    let mut settings = merged.read_prefixed(&usable);
    match image {
        Image::Confluent if has_defaults => add_defaults(&mut settings, &CONFLUENT_DEFAULTS),
        Image::Confluent => {}
        Image::Debezium => {
            debezium::complete(&mut merged, &mut settings, &usable, variables);
            debezium::add_mounted(&mut merged, &mut settings, mounted);
        }
    }

    let has_listeners = file.contains_key(LISTENERS) || settings.contains_key(LISTENERS);
    for (key, setting) in settings {
        let is_replaced = has_listeners && [REST_PORT, REST_HOST].contains(&key.as_str());
        if file.contains_key(&key) || is_replaced {
            merged.overridden.extend(setting.variable);
        } else {
            merged.add(key, setting);
        }
    }
    Some(merged)
}

/// Returns the `CONNECT_*` variables that look like worker settings, and that `file` does not refer to.
pub fn setting_variables<'a>(file: &ConfigMap, variables: &'a Variables) -> Vec<&'a str> {
    let is_setting = |name: &&str| {
        name.starts_with(PREFIX) && !is_service_link(variables, name) && !is_referenced(file, name)
    };
    variables.keys().map(String::as_str).filter(is_setting).collect()
}

/// Replaces `rest.port` and `rest.host.name` with the equivalent `listeners`, unless that key is set.
///
/// # Errors
/// If `rest.port` is not a port number.
pub fn convert_rest_keys(config: &mut ConfigMap) -> Result<(), ConnectorError> {
    if config.contains_key(LISTENERS) {
        return Ok(());
    }
    let host = config.remove(REST_HOST);
    let port = config.remove(REST_PORT);
    if host.is_none() && port.is_none() {
        return Ok(());
    }

    let port = port.as_deref().map(str::trim).filter(|port| !port.is_empty());
    let port = port.unwrap_or(DEFAULT_REST_PORT);
    if port.parse::<u16>().is_err() && !port.contains("${") {
        return Err(ConnectorError::config(format!(
            "`{REST_PORT}` (or `CONNECT_REST_PORT` or `REST_PORT`) is `{port}`, but it must be a port number such as \
             {DEFAULT_REST_PORT}"
        )));
    }

    let host = host.unwrap_or_default();
    config.insert(LISTENERS, format!("http://{}:{port}", host.trim()));
    Ok(())
}

/// Formats a configuration as a properties file, in ASCII.
pub fn to_properties(config: &ConfigMap) -> String {
    let escaped = |text: &str| -> String {
        let unit = |unit: u16| match u8::try_from(unit).map(char::from) {
            Ok(special @ (' ' | '!' | '#' | ':' | '=' | '\\')) => format!("\\{special}"),
            Ok(plain) if plain.is_ascii_graphic() => plain.to_string(),
            _ => format!("\\u{unit:04x}"),
        };
        text.encode_utf16().map(unit).collect()
    };
    let line = |(key, value): (&str, Option<&str>)| {
        format!("{}={}\n", escaped(key), escaped(value.unwrap_or_default()))
    };
    config.iter().map(line).collect()
}

impl Merged {
    /// Reads the `CONNECT_*` variables, and returns those that are worker keys.
    fn read_prefixed(&mut self, variables: &Variables) -> BTreeMap<String, Setting> {
        let mut settings = BTreeMap::new();
        for (variable, value) in variables {
            let Some(name) = variable.strip_prefix(PREFIX).filter(|name| !name.is_empty()) else {
                continue;
            };
            let key = match self.image {
                Image::Confluent => confluent_key(name),
                Image::Debezium => name.to_ascii_lowercase().replace('_', "."),
            };
            if let Some(log_key) = key.strip_prefix("log4j.") {
                self.read_log_setting(variable, log_key, value);
            } else if key.starts_with("cub.kafka.") {
                // These variables are not needed, because they only configure how Confluent's start script waits for
                // Kafka.
                self.unneeded.push(variable.clone());
            } else {
                settings.insert(key, Setting::from_variable(variable, value));
            }
        }
        settings
    }

    fn read_log_setting(&mut self, variable: &str, key: &str, value: &str) {
        let mut set = |logger: &str, level: &str| {
            let level = level.split(',').next().unwrap_or_default().trim();
            if !level.is_empty() {
                let level = level.to_ascii_uppercase();
                self.log_levels.insert(logger.trim().to_owned(), level);
            }
        };
        match (key, key.strip_prefix("logger.")) {
            ("loggers", _) if value.contains('=') => {
                for (logger, level) in value.split(',').filter_map(|entry| entry.split_once('=')) {
                    set(logger, level);
                }
            }
            // In Debezium's image, `loggers` is the root logger's level and appenders.
            ("root.loglevel" | "loggers", _) => set(ROOT_LOGGER, value),
            (_, Some(logger)) => set(logger, value),
            (_, None) => self.unneeded.push(variable.to_owned()),
        }
    }

    fn add(&mut self, key: String, setting: Setting) {
        let Setting { variable, mut value } = setting;
        let mut is_needed = !keys::is_removed(&key) && !keys::is_java_only(&key);
        if key.ends_with("interceptor.classes") && value.contains(MONITORING_INTERCEPTORS) {
            let classes = value.split(',').map(str::trim);
            let others = classes.filter(|class| !class.starts_with(MONITORING_INTERCEPTORS));
            value = others.collect::<Vec<_>>().join(",");
            is_needed = !value.is_empty();
            self.unneeded.extend(variable.clone().filter(|_| is_needed));
        }
        if !is_needed && !CLUSTER_TOPICS.contains(&key.as_str()) {
            self.unneeded.extend(variable);
            return;
        }
        self.config.insert(key.as_str(), value);
        match variable {
            Some(_) => self.from_variables.push(key),
            None => self.from_defaults.push(key),
        }
    }
}

impl Setting {
    /// Creates a setting from a variable. Both images paste the value into a properties file, so that format's escapes
    /// and continuation lines apply. A value that would not parse as one property, such as a PEM certificate, is kept
    /// as it is.
    fn from_variable(variable: &str, value: &str) -> Self {
        let pasted = properties::parse(&format!("key={value}")).ok();
        let pasted = pasted.filter(|pasted| pasted.len() == 1);
        let pasted = pasted.and_then(|mut pasted| pasted.remove("key"));
        Self {
            variable: Some(variable.to_owned()),
            value: pasted.unwrap_or_else(|| value.to_owned()),
        }
    }
}

fn add_defaults(settings: &mut BTreeMap<String, Setting>, defaults: &[(&str, &str)]) {
    for (key, value) in defaults {
        settings.entry((*key).to_owned()).or_insert_with(|| Setting {
            variable: None,
            value: (*value).to_owned(),
        });
    }
}

/// Returns a variable's value. As in the images' scripts, an empty value counts as unset.
fn value_of<'a>(variables: &'a Variables, name: &str) -> Option<&'a str> {
    let value = variables.get(name).map(String::as_str);
    value.filter(|value| !value.is_empty())
}

/// Recognizes an image by variables that it requires. `deploy/docker/towpath-start` checks the same ones.
fn image_of(variables: &Variables, needs_brokers: bool) -> Option<Image> {
    let has = |name| value_of(variables, name).is_some();
    let has_topics = has("CONFIG_STORAGE_TOPIC") && has("OFFSET_STORAGE_TOPIC");
    if has("CONNECT_BOOTSTRAP_SERVERS") && !(has_topics && has("BOOTSTRAP_SERVERS")) {
        Some(Image::Confluent)
    } else if has_topics || (needs_brokers && has("BOOTSTRAP_SERVERS")) {
        Some(Image::Debezium)
    } else {
        None
    }
}

/// Converts a name in which `_` stands for a dot, `__` for an underscore and `___` for a hyphen.
fn confluent_key(name: &str) -> String {
    let name: Vec<char> = name.to_ascii_lowercase().chars().collect();
    let runs = name.chunk_by(|one, next| (*one == '_') == (*next == '_'));
    runs.map(|run| match run {
        ['_'] => ".".to_owned(),
        _ => run
            .iter()
            .collect::<String>()
            .replace("___", "-")
            .replace("__", "_"),
    })
    .collect()
}

fn is_referenced(file: &ConfigMap, name: &str) -> bool {
    let reference = format!(":{name}}}");
    let mut values = file.iter().filter_map(|(_, value)| value);
    values.any(|value| value.contains(&reference))
}

/// Whether Kubernetes or `docker run --link` set the variable to describe another service. For a service `connect`,
/// these are `CONNECT_PORT=tcp://…`, `CONNECT_PORT_*` and `CONNECT_SERVICE_*`.
fn is_service_link(variables: &Variables, name: &str) -> bool {
    let is_service = |service: &str| {
        let port = variables.get(&format!("{service}_PORT"));
        port.is_some_and(|url| {
            ["tcp://", "udp://", "sctp://"]
                .iter()
                .any(|at| url.starts_with(at))
        })
    };
    let mut ends = ["_PORT", "_SERVICE_HOST", "_SERVICE_PORT"]
        .into_iter()
        .flat_map(|suffix| name.match_indices(suffix));
    ends.any(|(end, _)| is_service(name.split_at(end).0))
}

fn jvm_variables(variables: &Variables) -> Vec<String> {
    let is_reported = |name: &str, value: &str| {
        // Do not report `KAFKA_OPTS` as ineffective if it names a JAAS file or a trust store, because the worker reads
        // those options.
        let is_read =
            name == "KAFKA_OPTS" && (value.contains("auth.login.config") || value.contains("ssl.trustStore"));
        let is_off = matches!(value, "" | "false");
        JVM_PREFIXES.iter().any(|prefix| name.starts_with(prefix)) && !is_off && !is_read
    };
    let reported = variables.iter().filter(|(name, value)| is_reported(name, value));
    reported.map(|(name, _)| name.clone()).collect()
}
