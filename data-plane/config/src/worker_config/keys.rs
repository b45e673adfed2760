//! The keys of the worker configuration: those that Towpath uses, and those of the Java worker that do not
//! apply to it.

use std::net::{Ipv6Addr, SocketAddr};

use towpath_connect::config_def::{ConfigValue, Validator, invalid};
use towpath_connect::{ConfigDef, ConfigKey};
use towpath_kafka_api::{Client, INTERNAL_TOPIC_CREATION};
use towpath_types::parse_labels;

use super::WorkerKind;
use super::listeners::Listener;

pub(crate) const BOOTSTRAP_SERVERS: &str = "bootstrap.servers";
pub(super) const GROUP_ID: &str = "group.id";
pub(super) const KEY_CONVERTER: &str = "key.converter";
pub(super) const VALUE_CONVERTER: &str = "value.converter";
pub(super) const HEADER_CONVERTER: &str = "header.converter";
pub(super) const CONFIG_PROVIDERS: &str = "config.providers";
pub(super) const OVERRIDE_POLICY: &str = "connector.client.config.override.policy";
pub(super) const OVERRIDE_ALLOWLIST: &str = "connector.client.config.override.allowlist";
pub(crate) const LISTENERS: &str = "listeners";
pub(super) const ADMIN_LISTENERS: &str = "admin.listeners";
pub(super) const REST_EXTENSIONS: &str = "rest.extension.classes";
pub(super) const FAILED_AFTER: &str = "status.failed.after.ms";
pub(super) const LABELS: &str = "worker.labels";
pub(super) const MEMORY_BUDGET: &str = "worker.memory.budget.bytes";
/// The key for the directory of a verification's temporary files.
pub const SPILL_DIRECTORY: &str = "verify.spill.dir";
/// The key for the size limit of the local log, which replaces Kafka for ordered copies.
pub const LOG_MAX_BYTES: &str = "local.log.max.bytes";
/// The smallest allowed value of [`LOG_MAX_BYTES`], which fits one record.
pub const MIN_LOG_BYTES: i64 = 1 << 20;
pub(super) const OFFSETS_PREFIX: &str = "offset.storage.";
pub(super) const OFFSETS_TOPIC: &str = "offset.storage.topic";
pub(super) const OFFSETS_PARTITIONS: &str = "offset.storage.partitions";
pub(super) const OFFSETS_REPLICATION: &str = "offset.storage.replication.factor";
pub(super) const OFFSET_FILE: &str = "offset.storage.file.filename";

/// The only `ssl.*` key of the listeners that Kafka clients do not have.
const LISTENER_CLIENT_AUTH: &str = "ssl.client.auth";
const DEFAULT_HEADER_CONVERTER: &str = "org.apache.kafka.connect.storage.SimpleHeaderConverter";

/// Defines the keys that Towpath uses, with their validators and their descriptions for the manual.
pub fn definition(kind: WorkerKind) -> ConfigDef {
    let of_kind = match kind {
        WorkerKind::Distributed => [&offsets_topic()[..], &distributed()].concat(),
        WorkerKind::Standalone => vec![
            ConfigKey::string(OFFSET_FILE)
                .high()
                .doc("The file that stores source offsets, in Kafka Connect's format."),
        ],
    };
    data()
        .into_iter()
        .chain(resources())
        .chain(java())
        .chain(topics())
        .chain(rest())
        .chain(of_kind)
        .fold(ConfigDef::new(), ConfigDef::define)
}

fn data() -> Vec<ConfigKey> {
    vec![
        ConfigKey::list(BOOTSTRAP_SERVERS)
            .valid(Validator::SomeUniqueItems)
            .high()
            .doc("The Kafka brokers for the initial connection, as `HOST:PORT`."),
        ConfigKey::class(KEY_CONVERTER)
            .high()
            .doc("The converter for record keys, unless a connector sets its own."),
        ConfigKey::class(VALUE_CONVERTER)
            .high()
            .doc("The converter for record values, unless a connector sets its own."),
        ConfigKey::class(HEADER_CONVERTER)
            .default(DEFAULT_HEADER_CONVERTER)
            .low()
            .doc("The converter for record headers, unless a connector sets its own."),
        ConfigKey::string("client.id")
            .default("")
            .low()
            .doc("The client ID of admin clients. Tasks use `producer.client.id` and `consumer.client.id`."),
        ConfigKey::long("task.shutdown.graceful.timeout.ms")
            .default("5000")
            .low()
            .doc("How long a task may take to stop."),
        ConfigKey::long("offset.flush.interval.ms")
            .default("60000")
            .low()
            .doc("How often offsets are committed."),
        ConfigKey::long("offset.flush.timeout.ms")
            .default("5000")
            .low()
            .doc("How long an offset commit may take."),
        ConfigKey::list(CONFIG_PROVIDERS)
            .default("")
            .valid(Validator::UniqueItems)
            .low()
            .doc("The aliases of the config providers, which resolve `${ALIAS:path:key}` references."),
        ConfigKey::string(OVERRIDE_POLICY).default("All").doc(
            "Which Kafka client settings a connector may override: `All`, `None`, `Principal` or `Allowlist`.",
        ),
        ConfigKey::list(OVERRIDE_ALLOWLIST)
            .default("")
            .valid(Validator::UniqueItems)
            .doc("The client settings that the `Allowlist` policy allows."),
    ]
}

fn resources() -> [ConfigKey; 5] {
    [
        ConfigKey::string(towpath_connect::hosts::ALLOWED_HOSTS)
            .default_null()
            .doc(
                "The hosts and networks that native connectors and converters may connect to, such as \
                 `db:5432,*.example.com,10.20.0.0/16`. If unset, all are allowed; if empty, none. Towpath only.",
            ),
        ConfigKey::string(LABELS)
            .default("")
            .valid(Validator::Custom(labels))
            .low()
            .doc("Labels such as `zone=a,disk=ssd`, which a connector's `worker.selector` matches. Towpath only."),
        ConfigKey::long(MEMORY_BUDGET)
            .default_null()
            .valid(Validator::Custom(memory_budget))
            .low()
            .doc(
                "The worker's memory budget: at least 64000000, or 0 for none. Defaults to the cgroup's memory \
                 limit. Towpath only.",
            ),
        ConfigKey::long(LOG_MAX_BYTES)
            .default_null()
            .valid(Validator::Custom(log_limit))
            .low()
            .doc(
                "The size limit of the local log, which ordered copies use without Kafka. Defaults to a quarter of \
                 the disk, at most 10 GiB. Towpath only.",
            ),
        ConfigKey::string(SPILL_DIRECTORY).default_null().low().doc(
            "The directory for the temporary files of `kcctl verify`. Defaults to the system's temporary directory. \
             Towpath only.",
        ),
    ]
}

/// Defines the keys that the Java plugin host reads before the rest of the file is parsed.
fn java() -> [ConfigKey; 6] {
    [
        ConfigKey::string("plugin.path")
            .default_null()
            .doc("Comma-separated directories and jars that contain plugins. The worker also scans the folders of `towpath plugin install`."),
        ConfigKey::string("java.home")
            .default_null()
            .doc("The Java runtime for plugins. Defaults to `JAVA_HOME`, or else to `java` on the path. Towpath only."),
        ConfigKey::string("java.options")
            .default("")
            .doc("Space-separated JVM options, such as `-Xmx1g`. Towpath only."),
        ConfigKey::string("java.host.path").default_null().doc(
            "The directory of the Java host. Defaults to `~/.local/share/towpath/java-host`, or else to the \
             packaged host. Towpath only.",
        ),
        ConfigKey::boolean("java.bundled.plugins.enable").default_null().doc(
            "Whether the worker offers the bundled MirrorMaker 2 connectors. Defaults to `true`, unless \
             `connector.allowed.hosts` is set. Towpath only.",
        ),
        ConfigKey::long("java.stuck.timeout.ms")
            .default("120000")
            .valid(Validator::AtLeast(1000))
            .doc(
                "How long a JVM may be unresponsive, or a task may ignore an interrupt, before the JVM is \
                 replaced. Towpath only.",
            ),
    ]
    .map(ConfigKey::low)
}

fn topics() -> [ConfigKey; 4] {
    let on = |name| ConfigKey::boolean(name).default("true").low();
    [
        on("task.producer.sharing.enable")
            .doc("Whether tasks with identical producer settings share one producer. Towpath only."),
        on("topic.creation.enable")
            .doc("Whether source connectors with `topic.creation.*` settings create their topics."),
        on("topic.tracking.enable").doc("Whether the worker reports which topics each connector uses."),
        on("topic.tracking.allow.reset").without_effect(
            "the topics of a connector can always be reset; have a proxy refuse `/topics/reset`",
            &["true"],
        ),
    ]
}

fn rest() -> [ConfigKey; 9] {
    let header = |name| ConfigKey::string(name).default("");
    [
        ConfigKey::list(LISTENERS)
            .default("http://:8083")
            .valid(Validator::Custom(listeners))
            .doc(
                "The URLs at which the worker serves the REST API, `/health` and `/metrics`. An empty host binds all \
                 interfaces. A distributed worker opens them only if this key is set.",
            ),
        ConfigKey::list(ADMIN_LISTENERS)
            .default_null()
            .valid(Validator::Custom(admin_listeners))
            .doc("No effect: `/admin/loggers` is served with the rest of the API. An `https` URL keeps `listeners` closed."),
        ConfigKey::string("rest.advertised.host.name")
            .default_null()
            .doc("The host in the default worker ID, instead of that of `listeners`."),
        ConfigKey::int("rest.advertised.port")
            .default_null()
            .valid(Validator::Custom(port))
            .doc("The port in the default worker ID, instead of that of `listeners`."),
        ConfigKey::string("rest.advertised.listener")
            .default_null()
            .valid(Validator::Custom(scheme))
            .doc("Which of `listeners` the default worker ID is taken from: `http` or `https`."),
        header("access.control.allow.origin").doc(
            "The origins whose web pages may call the REST API (CORS): comma-separated origins or patterns, or `*` for all.",
        ),
        header("access.control.allow.methods").doc("The methods that CORS requests may use. Empty means `GET,POST,HEAD`."),
        header("response.http.headers.config")
            .without_effect("the REST API sets no such headers; put a proxy in front of it that does", &[]),
        ConfigKey::list(REST_EXTENSIONS)
            .default("")
            .valid(Validator::UniqueItems)
            .doc("Only `BasicAuthSecurityRestExtension` is supported. Any other class keeps `listeners` closed."),
    ]
    .map(ConfigKey::low)
}

fn offsets_topic() -> [ConfigKey; 4] {
    [
        ConfigKey::int(OFFSETS_PARTITIONS)
            .default("25")
            .valid(Validator::Custom(positive_or_default))
            .low()
            .doc("The number of partitions with which the offsets topic is created; -1 for the broker's default."),
        ConfigKey::int(OFFSETS_REPLICATION)
            .default("3")
            .valid(Validator::Custom(positive_or_default))
            .low()
            .doc("The replication factor with which the offsets topic is created; -1 for the broker's default."),
        ConfigKey::string(OFFSETS_TOPIC).default_null().high().doc(
            "The topic in which sources store their offsets, in Kafka Connect's format. If unset, only the control \
             plane stores them.",
        ),
        ConfigKey::boolean(INTERNAL_TOPIC_CREATION).default("true").doc(
            "Whether a missing `offset.storage.topic`, or a connector's `offsets.storage.topic`, is created \
             (KIP-1209). If `false`, source tasks fail with an error that names the missing topic.",
        ),
    ]
}

fn distributed() -> [ConfigKey; 7] {
    [
        ConfigKey::string(GROUP_ID)
            .high()
            .doc("The name of the cluster. All its workers must have the same value."),
        ConfigKey::string("exactly.once.source.support")
            .default("disabled")
            .valid(Validator::OneOfIgnoreCase(&["DISABLED", "ENABLED", "PREPARING"]))
            .high()
            .doc(
                "`enabled`: source tasks write records and offsets in transactions (EOS). `preparing`: the step \
                 between `disabled` and `enabled` in a rolling restart. Both need `offset.storage.topic`.",
            ),
        ConfigKey::list("control.plane.endpoints")
            .default("http://127.0.0.1:7083")
            .valid(Validator::SomeUniqueItems)
            .high()
            .doc("The gRPC addresses of all control plane nodes. Use the same list on every worker. Towpath only."),
        ConfigKey::string("worker.id")
            .default_null()
            .valid(Validator::NonEmptyStringWithoutControlChars)
            .low()
            .doc("The worker's unique name in statuses. Defaults to its advertised host and port. Towpath only."),
        ConfigKey::string("worker.admin.listener")
            .default("127.0.0.1:8084")
            .valid(Validator::Custom(socket_address))
            .low()
            .doc("The IP address and port of `/health` and `/metrics`, or `:PORT` for all interfaces. An empty value disables it. Towpath only."),
        ConfigKey::long(FAILED_AFTER)
            .default("-1")
            .valid(Validator::AtLeast(-1))
            .low()
            .doc(
                "How long a connector's verdict may be `failing` before its tasks are reported as FAILED, although \
                 they keep retrying; -1 for never. The smallest value enabled on any worker applies. Towpath only.",
            ),
        ConfigKey::string("lease.lost.policy")
            .default("stop")
            .valid(Validator::OneOf(&["stop", "continue"]))
            .low()
            .doc(
                "What at-least-once source tasks do when the worker's lease expires: `stop`, or `continue` at the \
                 risk of duplicates. Towpath only.",
            ),
    ]
}

/// Java worker keys that do not apply to Towpath: group membership and rebalances, internal topics, class loading and
/// JMX. Kafka client settings are recognized through the client key tables instead.
pub const JAVA_ONLY_KEYS: [&str; 22] = [
    "plugin.discovery",
    "metrics.sample.window.ms",
    "metrics.num.samples",
    "metrics.recording.level",
    "metric.reporters",
    "session.timeout.ms",
    "rebalance.timeout.ms",
    "heartbeat.interval.ms",
    "worker.sync.timeout.ms",
    "worker.unsync.backoff.ms",
    "connect.protocol",
    "scheduled.rebalance.max.delay.ms",
    "inter.worker.key.ttl.ms",
    "inter.worker.key.generation.algorithm",
    "inter.worker.key.size",
    "inter.worker.signature.algorithm",
    "inter.worker.verification.algorithms",
    "key.converter.plugin.version",
    "value.converter.plugin.version",
    "header.converter.plugin.version",
    "config.storage.topic",
    "status.storage.topic",
];

/// Key prefixes of the Java worker that do not apply to Towpath.
pub const JAVA_ONLY_PREFIXES: [&str; 4] = [
    "config.storage.",
    "status.storage.",
    "metrics.context.",
    "admin.listeners.https.",
];

/// Key prefixes under which a component, such as a converter or Kafka client, has its own settings.
pub const PREFIXES: [&str; 11] = [
    "key.converter.",
    "value.converter.",
    "header.converter.",
    "producer.",
    "consumer.",
    "admin.",
    "config.providers.",
    "listeners.https.",
    "control.plane.ssl.",
    OFFSETS_PREFIX,
    "rest.extension.",
];

/// Keys that were removed from Kafka Connect long ago.
pub const REMOVED: [&str; 2] = ["internal.key.converter", "internal.value.converter"];

/// Returns whether Kafka Connect or Towpath defines the key for any kind of worker.
pub(super) fn is_known(key: &str) -> bool {
    is_java_only(key)
        || key == LISTENER_CLIENT_AUTH
        || PREFIXES.iter().any(|prefix| key.starts_with(prefix))
        || Client::Admin.keys().key(key).is_some()
        || [WorkerKind::Distributed, WorkerKind::Standalone]
            .into_iter()
            .any(|kind| definition(kind).key(key).is_some())
        || is_removed(key)
}

pub(crate) fn is_java_only(key: &str) -> bool {
    JAVA_ONLY_KEYS.contains(&key) || JAVA_ONLY_PREFIXES.iter().any(|prefix| key.starts_with(prefix))
}

/// Returns whether the key is a removed key or a setting under one.
pub(crate) fn is_removed(key: &str) -> bool {
    REMOVED.iter().any(|removed| {
        key.strip_prefix(removed)
            .is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
    })
}

fn listeners(_: &str, value: &ConfigValue) -> Result<(), String> {
    let ConfigValue::List(urls) = value else {
        return Ok(());
    };
    if urls.is_empty() {
        return Err(
            "Invalid value for listeners, at least one URL is expected, ex: http://localhost:8080,https://localhost:8443."
                .to_owned(),
        );
    }
    if urls.iter().any(String::is_empty) {
        return Err("Empty URL found when parsing listeners list.".to_owned());
    }
    urls.iter()
        .try_for_each(|url| Ok(Listener::parse(url).map(drop)?))
}

fn admin_listeners(key: &str, value: &ConfigValue) -> Result<(), String> {
    match value {
        ConfigValue::List(urls) if !urls.is_empty() => {
            Validator::UniqueItems.check(key, value)?;
            listeners(key, value)
        }
        _ => Ok(()),
    }
}

fn port(key: &str, value: &ConfigValue) -> Result<(), String> {
    match value {
        ConfigValue::Null => Ok(()),
        _ => Validator::Between(0, i64::from(u16::MAX)).check(key, value),
    }
}

fn positive_or_default(key: &str, value: &ConfigValue) -> Result<(), String> {
    match value {
        ConfigValue::Null | ConfigValue::Int(-1 | 1..) => Ok(()),
        _ => Err(towpath_connect::config_def::invalid(
            key,
            value,
            "Value must be at least 1, or -1 to use the broker's default",
        )),
    }
}

fn scheme(key: &str, value: &ConfigValue) -> Result<(), String> {
    match value {
        ConfigValue::Null => Ok(()),
        ConfigValue::String(text) if text.is_empty() => Ok(()),
        _ => Validator::OneOfIgnoreCase(&["HTTP", "HTTPS"]).check(key, value),
    }
}

fn labels(key: &str, value: &ConfigValue) -> Result<(), String> {
    match value {
        ConfigValue::String(text) => match parse_labels(text) {
            Ok(_) => Ok(()),
            Err(error) => Err(invalid(key, value, &error.to_string())),
        },
        _ => Ok(()),
    }
}

fn log_limit(key: &str, value: &ConfigValue) -> Result<(), String> {
    match value {
        ConfigValue::Long(..MIN_LOG_BYTES) => Err(invalid(key, value, "must be at least 1048576")),
        _ => Ok(()),
    }
}

/// Rejects a budget that an idle worker would exceed, which was probably meant in megabytes.
fn memory_budget(key: &str, value: &ConfigValue) -> Result<(), String> {
    match value {
        ConfigValue::Long(bytes @ ..64_000_000) if *bytes != 0 => Err(invalid(
            key,
            value,
            "must be at least 64000000, or 0 for no budget",
        )),
        _ => Ok(()),
    }
}

/// Parses `IP:PORT`, or `:PORT` for all interfaces.
pub(super) fn listen_address(text: &str) -> Option<SocketAddr> {
    match text.strip_prefix(':') {
        Some(port) => Some((Ipv6Addr::UNSPECIFIED, port.parse().ok()?).into()),
        None => text.parse().ok(),
    }
}

fn socket_address(key: &str, value: &ConfigValue) -> Result<(), String> {
    match value {
        ConfigValue::String(text) if text.is_empty() || listen_address(text).is_some() => Ok(()),
        _ => Err(invalid(
            key,
            value,
            "must be an address and a port, for example 127.0.0.1:8084, or empty for none",
        )),
    }
}
