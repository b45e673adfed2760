//! The worker configuration, parsed once into validated types from a `connect-distributed` or `connect-standalone`
//! properties file. References to secrets must be resolved before the file is parsed here.

mod cluster;
mod converters;
mod ignored;
pub mod keys;
mod listeners;

use std::path::PathBuf;
use std::time::Duration;

use towpath_connect::{ConfigMap, ConnectorError, LookupError, ParsedConfig, PluginKind};
use towpath_plugin_catalog::InstalledPlugins;
use towpath_types::{Labels, parse_labels};

use crate::validation::{Mode, OverridePolicy, WorkerDefaults};

pub use cluster::{ClusterSettings, ExactlyOnceSource, LeaseLost, OffsetsInKafka};
pub use listeners::{Advertised, AdvertisedUrl, Listener, Scheme};

/// The kind of worker that a configuration is parsed for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WorkerKind {
    Distributed,
    Standalone,
}

/// An invalid worker configuration. Messages use Kafka's wording.
#[derive(Debug, thiserror::Error)]
pub enum WorkerConfigError {
    /// All errors in all keys, one per line.
    #[error(transparent)]
    Keys(ConnectorError),
    /// One of the worker's default converters is invalid.
    #[error("{0}")]
    Converter(String),
    #[error(
        "Missing required configuration \"offset.storage.topic\" which has no default value: sources that deliver exactly \
         once (`exactly.once.source.support=enabled`) keep their offsets in it"
    )]
    OffsetsTopic,
    #[error(
        "Invalid value {0} for configuration connector.client.config.override.policy: must be one of All, None, \
         Principal, Allowlist"
    )]
    OverridePolicy(String),
}

/// The settings of one config provider (`config.providers.<alias>.*`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProviderSettings {
    pub alias: String,
    pub class: String,
    /// `config.providers.<alias>.param.*`, with the prefix removed.
    pub params: ConfigMap,
}

impl ProviderSettings {
    /// Whether it is Kafka's file or directory provider.
    pub(crate) fn reads_files(&self) -> bool {
        let class = self
            .class
            .trim_start_matches("org.apache.kafka.common.config.provider.");
        matches!(class.trim_end_matches("ConfigProvider"), "File" | "Directory")
    }

    /// Whether a `${provider:…}` reference names this provider.
    pub fn is_named_in(&self, reference: &str) -> bool {
        reference.starts_with(&format!("${{{}:", self.alias))
    }

    /// Whether its values are polled for changes. Other providers are not, because they may charge for each call or
    /// issue new credentials. They are asked again only when a value expires.
    pub fn is_watched(&self) -> bool {
        self.reads_files()
            || matches!(
                self.class.trim_start_matches("io.strimzi.kafka."),
                "KubernetesSecretConfigProvider" | "KubernetesConfigMapConfigProvider"
            )
    }
}

/// CORS and response header settings for the REST API.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HttpHeaders {
    /// `access.control.allow.origin`; empty for none.
    pub allow_origin: String,
    /// `access.control.allow.methods`; empty for the default.
    pub allow_methods: String,
    /// `response.http.headers.config`, which has no effect.
    pub response_headers: String,
}

/// Whether the worker belongs to a cluster or is standalone.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "a worker has only one")]
pub enum Membership {
    Cluster(ClusterSettings),
    /// A standalone worker, which stores source offsets in a file.
    Standalone {
        offset_file: PathBuf,
    },
}

/// Timeouts and settings of the task loops, from the worker configuration.
#[derive(Clone, Copy, Debug)]
pub struct RuntimeSettings {
    /// `offset.flush.interval.ms`.
    pub offset_flush_interval: Duration,
    /// `offset.flush.timeout.ms`.
    pub offset_flush_timeout: Duration,
    /// `task.shutdown.graceful.timeout.ms`.
    pub graceful_timeout: Duration,
    /// `topic.tracking.enable`.
    pub topic_tracking: bool,
    /// `topic.creation.enable`.
    pub topic_creation: bool,
    /// Whether the worker's producers write to the in-memory broker of `towpath dev`. No key sets this.
    pub has_built_in_broker: bool,
    /// Whether the worker remembers the resources that its sources create, for `towpath dev`. No key sets this.
    pub tracks_resources: bool,
    /// Whether the worker has only a local log, and so runs only ordered copies. No key sets this.
    pub lacks_kafka: bool,
    /// Whether the tasks run beside a connector that is active elsewhere, only to be compared with it. No key sets this.
    pub is_shadow: bool,
}

impl Default for RuntimeSettings {
    fn default() -> Self {
        Self {
            offset_flush_interval: Duration::from_secs(60),
            offset_flush_timeout: Duration::from_secs(5),
            graceful_timeout: Duration::from_secs(5),
            topic_tracking: true,
            topic_creation: true,
            has_built_in_broker: false,
            tracks_resources: false,
            lacks_kafka: false,
            is_shadow: false,
        }
    }
}

/// A worker's configuration. It may hold secrets, so `Debug` shows only the file's keys.
#[derive(Clone, Debug)]
pub struct WorkerConfig {
    /// All properties in the file.
    file: ConfigMap,
    pub membership: Membership,
    pub bootstrap_servers: Vec<String>,
    pub client_id: String,
    /// `worker.labels`, which a connector's `worker.selector` is matched against.
    pub labels: Labels,
    /// `worker.memory.budget.bytes`. `None` means the limit of the cgroup, and 0 no budget.
    pub memory_budget: Option<u64>,
    pub runtime: RuntimeSettings,
    pub defaults: WorkerDefaults,
    /// `topic.tracking.allow.reset`. It has no effect, because the control plane does not see worker configurations.
    pub topic_tracking_reset: bool,
    /// The REST API's listeners. They also determine the worker's id.
    pub listeners: Vec<Listener>,
    /// `admin.listeners`, which has no effect. In Kafka Connect it selects where the logger endpoints are served:
    /// `None` means the regular listeners, and an empty list disables them.
    pub admin_listeners: Option<Vec<Listener>>,
    pub advertised: Advertised,
    pub http_headers: HttpHeaders,
}

impl WorkerConfig {
    /// Parses a configuration whose references to secrets have been resolved.
    ///
    /// # Errors
    /// When any key is invalid. The error lists all invalid keys.
    pub fn parse(
        file: ConfigMap,
        kind: WorkerKind,
        plugins: &InstalledPlugins,
    ) -> Result<Self, WorkerConfigError> {
        let parsed = keys::definition(kind)
            .parse(&file)
            .map_err(WorkerConfigError::Keys)?;
        let membership = match kind {
            WorkerKind::Distributed => Membership::Cluster(cluster::settings_from(&parsed, &file)?),
            WorkerKind::Standalone => Membership::Standalone {
                offset_file: PathBuf::from(parsed.string(keys::OFFSET_FILE)),
            },
        };

        Ok(Self {
            defaults: defaults(&parsed, &membership, plugins)?,
            membership,
            bootstrap_servers: parsed.list(keys::BOOTSTRAP_SERVERS).to_vec(),
            client_id: parsed.string("client.id").to_owned(),
            labels: parse_labels(parsed.string(keys::LABELS)).unwrap_or_default(),
            memory_budget: parsed.optional_long(keys::MEMORY_BUDGET).map(i64::unsigned_abs),
            runtime: RuntimeSettings {
                offset_flush_interval: parsed.duration_ms("offset.flush.interval.ms"),
                offset_flush_timeout: parsed.duration_ms("offset.flush.timeout.ms"),
                graceful_timeout: parsed.duration_ms("task.shutdown.graceful.timeout.ms"),
                topic_tracking: parsed.boolean("topic.tracking.enable"),
                topic_creation: parsed.boolean("topic.creation.enable"),
                ..RuntimeSettings::default()
            },
            topic_tracking_reset: parsed.boolean("topic.tracking.allow.reset"),
            listeners: listeners_of(&parsed, keys::LISTENERS),
            admin_listeners: file
                .get(keys::ADMIN_LISTENERS)
                .map(|_| listeners_of(&parsed, keys::ADMIN_LISTENERS)),
            advertised: advertised(&parsed),
            http_headers: HttpHeaders {
                allow_origin: parsed.string("access.control.allow.origin").to_owned(),
                allow_methods: parsed.string("access.control.allow.methods").to_owned(),
                response_headers: parsed.string("response.http.headers.config").to_owned(),
            },
            file,
        })
    }

    /// Returns all properties in the file.
    pub fn file(&self) -> &ConfigMap {
        &self.file
    }

    /// Returns the worker's advertised URL. `local_host` is this machine's name, and `bound_port` is the port that was
    /// bound if the listener's port is 0.
    pub fn advertised_url(&self, local_host: &str, bound_port: Option<u16>) -> AdvertisedUrl {
        AdvertisedUrl::new(&self.advertised, &self.listeners, local_host, bound_port)
    }

    /// Returns the unknown keys in the file.
    pub fn unknown_keys(&self) -> Vec<&str> {
        let keys = self.file.iter().map(|(key, _)| key);
        keys.filter(|key| !keys::is_known(key)).collect()
    }

    /// Logs the names of keys that have no effect. Call this once. `expected` lists Kafka Connect keys that need no
    /// warning.
    pub fn warn_of_ignored_keys(&self, plugins: &InstalledPlugins, expected: &[&str]) {
        let unknown = self.unknown_keys();
        if !unknown.is_empty() {
            let keys = unknown.join(", ");
            tracing::warn!(
                keys,
                "the worker configuration has keys that are not known; they are ignored"
            );
        }

        let mut inapplicable = self.inapplicable_keys();
        inapplicable.retain(|key| !expected.contains(key));
        if !inapplicable.is_empty() {
            let keys = inapplicable.join(", ");
            tracing::warn!(keys, "these keys do not apply to this worker and have no effect");
        }

        for (key, reason) in self.keys_without_effect() {
            tracing::warn!(key, reason, "a key of the worker configuration has no effect");
        }
        for (key, reason) in self.converter_problems(plugins) {
            tracing::warn!(
                key,
                reason,
                "a setting of the worker's default converters is invalid"
            );
        }
    }
}

/// Returns the config providers that an unresolved file declares. As in Kafka Connect, a provider without a class is
/// skipped.
pub fn config_providers(file: &ConfigMap) -> Vec<ProviderSettings> {
    providers_of(file)
        .filter_map(|(alias, class, params)| {
            Some(ProviderSettings {
                alias: alias.to_owned(),
                class: class?.trim().to_owned(),
                params,
            })
        })
        .collect()
}

fn providers_of(file: &ConfigMap) -> impl Iterator<Item = (&str, Option<&str>, ConfigMap)> {
    let declared = file.get(keys::CONFIG_PROVIDERS).unwrap_or_default();
    let mut aliases: Vec<&str> = Vec::new();
    for alias in declared
        .split(',')
        .map(str::trim)
        .filter(|alias| !alias.is_empty())
    {
        if !aliases.contains(&alias) {
            aliases.push(alias);
        }
    }
    aliases.into_iter().map(|alias| {
        let prefix = format!("{}.{alias}.", keys::CONFIG_PROVIDERS);
        let class = file.get(&format!("{prefix}class"));
        (alias, class, file.with_prefix(&format!("{prefix}param.")))
    })
}

fn defaults(
    parsed: &ParsedConfig,
    membership: &Membership,
    plugins: &InstalledPlugins,
) -> Result<WorkerDefaults, WorkerConfigError> {
    let converter = |key: &'static str, kind| {
        let class = parsed.string(key);
        match plugins.find(kind, class) {
            Ok(plugin) => Ok(plugin.class.to_owned()),
            Err(unknown @ LookupError::NotFound { .. }) => Err(WorkerConfigError::Converter(format!(
                "Invalid value {class} for configuration {key}: {}",
                plugins.explain(&unknown)
            ))),
            Err(other) => Err(WorkerConfigError::Converter(other.to_string())),
        }
    };

    let (mode, exactly_once_source) = match membership {
        Membership::Cluster(cluster) => (
            Mode::Distributed {
                group_id: cluster.group_id.clone(),
            },
            cluster.exactly_once_source == ExactlyOnceSource::Enabled,
        ),
        Membership::Standalone { .. } => (Mode::Standalone, false),
    };

    Ok(WorkerDefaults {
        mode,
        key_converter: converter(keys::KEY_CONVERTER, PluginKind::Converter)?,
        value_converter: converter(keys::VALUE_CONVERTER, PluginKind::Converter)?,
        header_converter: converter(keys::HEADER_CONVERTER, PluginKind::HeaderConverter)?,
        override_policy: override_policy(parsed)?,
        exactly_once_source,
    })
}

/// Parses the override policy from its short name, or from the simple or full name of its Java class.
fn override_policy(parsed: &ParsedConfig) -> Result<OverridePolicy, WorkerConfigError> {
    let name = parsed.string(keys::OVERRIDE_POLICY);
    let simple = name
        .strip_prefix("org.apache.kafka.connect.connector.policy.")
        .unwrap_or(name);
    let short = simple
        .strip_suffix("ConnectorClientConfigOverridePolicy")
        .unwrap_or(simple);
    let allowlist = || parsed.list(keys::OVERRIDE_ALLOWLIST).to_vec();
    [
        OverridePolicy::All,
        OverridePolicy::None,
        OverridePolicy::Principal,
        OverridePolicy::Allowlist(allowlist()),
    ]
    .into_iter()
    .find(|policy| policy.name() == short)
    .ok_or_else(|| WorkerConfigError::OverridePolicy(name.to_owned()))
}

fn listeners_of(parsed: &ParsedConfig, key: &str) -> Vec<Listener> {
    let urls = parsed.list(key).iter();
    urls.filter_map(|url| Listener::parse(url).ok()).collect()
}

fn advertised(parsed: &ParsedConfig) -> Advertised {
    let text = |key| parsed.optional_string(key).filter(|text| !text.is_empty());
    Advertised {
        host: text("rest.advertised.host.name").map(str::to_owned),
        port: parsed
            .optional_long("rest.advertised.port")
            .and_then(|port| u16::try_from(port).ok()),
        scheme: text("rest.advertised.listener").and_then(Scheme::parse),
    }
}
