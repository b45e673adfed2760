//! A worker's settings, read from a Kafka Connect worker properties file or a container image's variables.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use towpath_config::environment::CLUSTER_TOPICS;
use towpath_config::secrets::{Masking, Resolve, Resolved, masked};
use towpath_config::validation::WorkerDefaults;
use towpath_config::worker_config::{
    LeaseLost, Listener, Membership, OffsetsInKafka, RuntimeSettings, WorkerConfig, WorkerConfigError,
    WorkerKind,
};
use towpath_connect::properties::{self, PropertiesError};
use towpath_connect::{ConfigMap, ConnectorError, Plugin};
use towpath_kafka_api::KafkaClients;
use towpath_plugin_catalog::PluginCatalog;
use towpath_plugin_host::PluginWatch;
use towpath_types::{Labels, SettingError};

use crate::environment::{self, FromEnvironment, Role};
use crate::providers;
use crate::registry;
use crate::security::{WorkerSecurity, limit_hosts};

/// The fallback for a machine without a host name.
const UNNAMED_HOST: &str = "localhost";

/// Why a worker's configuration cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    #[error("the worker's properties file {} cannot be read", file.display())]
    Read {
        file: PathBuf,
        #[source]
        source: std::io::Error,
    },
    #[error("the worker's properties file {} is malformed", file.display())]
    Properties {
        file: PathBuf,
        #[source]
        source: PropertiesError,
    },
    #[error("a reference to a secret in the worker's configuration cannot be resolved")]
    Providers(#[source] ConnectorError),
    #[error(transparent)]
    Keys(#[from] WorkerConfigError),
    #[error(transparent)]
    Security(#[from] SettingError),
}

/// A worker's settings. `Debug` omits the values, which may be secrets.
#[derive(Clone)]
pub struct WorkerSettings {
    /// The `host:port` that appears in connector and task statuses. It must be unique in the cluster.
    pub worker_id: String,
    pub group_id: String,
    pub labels: Labels,
    /// Addresses of control-plane nodes, tried in turn.
    pub control_plane_endpoints: Vec<String>,
    /// Where `/health` is served, or `None` to disable the admin port.
    pub admin_listener: Option<SocketAddr>,
    pub lease_lost_policy: LeaseLost,
    /// `status.failed.after.ms`, if it is enabled.
    pub(crate) failed_after_ms: Option<u64>,
    /// Settings for source offsets in Kafka. `None` in standalone mode.
    pub offsets_in_kafka: Option<Arc<OffsetsInKafka>>,
    /// Where `towpath standalone` serves the REST API.
    pub listeners: Vec<Listener>,
    /// Where a distributed worker serves the REST API, which it proxies to the control plane. Empty unless `listeners`
    /// is set.
    pub rest_listeners: Vec<Listener>,
    pub security: WorkerSecurity,
    pub runtime: RuntimeSettings,
    /// The log that replaces Kafka for ordered copies. The embedding program opens it.
    pub local_log: Option<Arc<dyn KafkaClients>>,
    /// The memory budget in bytes, if there is one.
    pub(crate) memory_budget: Option<u64>,
    pub plugins: PluginCatalog,
    pub(crate) plugin_watch: PluginWatch,
    /// The complete worker configuration, with secrets resolved.
    pub config: Arc<ConfigMap>,
    pub defaults: Arc<WorkerDefaults>,
    /// Resolves references to secrets in connector configurations.
    pub resolve: Arc<Resolve>,
    /// Masks the secrets of the worker configuration.
    pub(crate) masking: Masking,
    environment: FromEnvironment,
}

impl std::fmt::Debug for WorkerSettings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut out = f.debug_struct("WorkerSettings");
        out.field("worker_id", &self.worker_id)
            .field("runtime", &self.runtime)
            .finish_non_exhaustive()
    }
}

impl WorkerSettings {
    /// Reads a properties file, for a worker with the plugins of this build. Logs a warning for keys that have no
    /// effect.
    ///
    /// # Errors
    /// If the file cannot be read or has invalid settings, all of which are listed.
    pub fn from_file(file: &Path, kind: WorkerKind) -> Result<Self, SettingsError> {
        Self::from_file_with(file, kind, registry::plugins())
    }

    /// Like [`WorkerSettings::from_file`], for a worker with these plugins.
    ///
    /// # Errors
    /// If the file cannot be read or has invalid settings, all of which are listed.
    pub fn from_file_with(
        file: &Path,
        kind: WorkerKind,
        plugins: Vec<Plugin>,
    ) -> Result<Self, SettingsError> {
        let properties = read_properties(file)?;
        towpath_plugin_host::set_worker_file(file);
        Self::with_plugins(properties, kind, plugins, &[])
    }

    /// Reads a distributed worker's settings from a properties file, from the environment variables of Confluent's or
    /// Debezium's image, or from both. The file takes precedence.
    ///
    /// # Errors
    /// If there is neither, if the file cannot be read, or if there are invalid settings, all of which are listed.
    pub fn load(file: Option<&Path>, role: Role, plugins: Vec<Plugin>) -> Result<Self, SettingsError> {
        Self::load_with(file, role, plugins, |_| Ok(()))
    }

    /// Like [`WorkerSettings::load`], but `adjust` can change or refuse the properties before they are parsed.
    ///
    /// # Errors
    /// Those of `load` and of `adjust`.
    pub fn load_with(
        file: Option<&Path>,
        role: Role,
        plugins: Vec<Plugin>,
        adjust: impl FnOnce(&mut ConfigMap) -> Result<(), SettingError>,
    ) -> Result<Self, SettingsError> {
        let mut properties = file.map(read_properties).transpose()?.unwrap_or_default();
        let mounted = file.is_none().then(environment::mounted_file).flatten();
        let mounted = mounted.map(read_properties).transpose()?.unwrap_or_default();
        let environment =
            environment::complete(&mut properties, &mounted, role).map_err(WorkerConfigError::Keys)?;
        adjust(&mut properties)?;

        if file.is_none() && environment.is_none() && !properties.contains_key("bootstrap.servers") {
            return Err(WorkerConfigError::Keys(ConnectorError::config(
                "no worker configuration was given: pass a properties file, or set the variables of Confluent's image \
                 (`CONNECT_BOOTSTRAP_SERVERS`, ...) or of Debezium's (`BOOTSTRAP_SERVERS`, ...)",
            ))
            .into());
        }

        let has_topics = environment.is_some() || role != Role::Worker;
        let environment = environment.unwrap_or_default();
        let copy = environment.file.as_deref().map(|copy| &**copy);
        if let Some(file) = copy.or(file) {
            towpath_plugin_host::set_worker_file(file);
        }

        let expected: &[&str] = if has_topics {
            &CLUSTER_TOPICS
        } else {
            &["config.storage.topic"]
        };
        let mut settings = Self::with_plugins(properties, WorkerKind::Distributed, plugins, expected)?;
        settings.environment = environment;
        if role == Role::Worker && settings.rest_listeners.is_empty() && settings.security.cors.is_some() {
            tracing::warn!(
                "`access.control.allow.origin` has no effect, because this worker serves no `listeners`"
            );
        }
        Ok(settings)
    }

    /// Applies the log levels in an image's variables. Call it unless the user has set `--log` or `TOWPATH_LOG`.
    pub fn apply_log_levels(&self) {
        if let Some(control) = crate::logging::log_control() {
            crate::log4j::apply_variables(control, &self.environment.log_levels);
        }
    }

    /// Builds the settings from parsed properties.
    ///
    /// # Errors
    /// If there are invalid settings, all of which are listed.
    pub fn new(file: ConfigMap, kind: WorkerKind) -> Result<Self, SettingsError> {
        Self::with_plugins(file, kind, registry::plugins(), &[])
    }

    fn with_plugins(
        file: ConfigMap,
        kind: WorkerKind,
        plugins: Vec<Plugin>,
        expected_keys: &[&str],
    ) -> Result<Self, SettingsError> {
        environment::warn_of_missing_plugins();
        // Scan for plugins before resolving references, because a config provider may be a Java plugin.
        let (plugin_watch, hosted) = PluginWatch::scan(&file);
        let resolve = providers::resolver(&file, &hosted).map_err(SettingsError::Providers)?;
        let mut plugins = registry::with_hosted(plugins, hosted.plugins);
        plugins.load_failures = hosted.load_failures;

        towpath_telemetry::mask_log_with(masked);
        let file = Resolved::new(&file, &*resolve, &plugins).map_err(SettingsError::Providers)?;
        let config = WorkerConfig::parse(file.config, kind, &plugins)?;
        limit_hosts(&config).map_err(WorkerConfigError::Keys)?;
        config.warn_of_ignored_keys(&plugins, expected_keys);
        towpath_kafka::prepare_logins(config.file())?;

        let local_host = host_name();
        let worker_id = config.advertised_url(&local_host, None).worker_id(&local_host);
        let mut settings = Self {
            worker_id,
            group_id: String::new(),
            labels: config.labels.clone(),
            control_plane_endpoints: Vec::new(),
            admin_listener: None,
            lease_lost_policy: LeaseLost::Stop,
            failed_after_ms: None,
            offsets_in_kafka: None,
            listeners: config.listeners.clone(),
            rest_listeners: Vec::new(),
            security: WorkerSecurity::read(&config)?,
            runtime: config.runtime,
            local_log: None,
            memory_budget: crate::memory::budget(config.memory_budget),
            plugins: PluginCatalog::new(plugins),
            plugin_watch,
            config: Arc::new(config.file().clone()),
            defaults: Arc::new(config.defaults.clone()),
            resolve,
            masking: file.masking,
            environment: FromEnvironment::default(),
        };

        if let Membership::Cluster(cluster) = &config.membership {
            settings.group_id.clone_from(&cluster.group_id);
            if config.file().get("listeners").is_some() && settings.security.unmet.is_none() {
                settings.rest_listeners.clone_from(&config.listeners);
            }
            settings
                .control_plane_endpoints
                .clone_from(&cluster.control_plane_endpoints);
            settings.admin_listener = cluster.admin_listener;
            settings.lease_lost_policy = cluster.lease_lost;
            settings.failed_after_ms = cluster.failed_after_ms;
            settings.offsets_in_kafka = Some(Arc::new(cluster.offsets_in_kafka()));
            if let Some(id) = &cluster.worker_id {
                settings.worker_id.clone_from(id);
            }
        }

        Ok(settings)
    }
}

/// Reads a worker's properties file, without checking its settings.
///
/// # Errors
/// If the file cannot be read or is malformed.
pub fn read_properties(file: &Path) -> Result<ConfigMap, SettingsError> {
    let bytes = std::fs::read(file).map_err(|source| SettingsError::Read {
        file: file.to_owned(),
        source,
    })?;
    properties::parse_bytes(&bytes).map_err(|source| SettingsError::Properties {
        file: file.to_owned(),
        source,
    })
}

fn host_name() -> String {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let name = name.trim();
    if name.is_empty() {
        UNNAMED_HOST.to_owned()
    } else {
        name.to_owned()
    }
}
