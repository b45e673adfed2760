//! Installed plugins. A plugin is either compiled in or discovered on `plugin.path` at run time. A discovered plugin
//! class may be installed in several versions.

mod connector_instance;
pub mod debezium;
mod exception;
pub mod folders;
mod installed;
pub mod optional;
pub mod stages;
pub mod versions;

use std::any::Any;
use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use async_trait::async_trait;
use serde::Serialize;
use tokio::sync::watch;
use towpath_connect::plugin_set::NamedPlugin;
use towpath_connect::{
    ConfigDef, ConfigMap, ConnectorError, Converter, ConverterRole, HeaderConverter, LookupError, Plugin,
    PluginFactory, PluginKind, Predicate, Result, SinkConnector, SourceConnector, Transform,
};
use towpath_types::{Implementation, VersionRange, compare_versions, release};

pub use connector_instance::ConnectorInstance;
pub use exception::PluginException;
pub use installed::InstalledPlugins;
use stages::StageHost;

/// The key that names a connector's class.
pub const CONNECTOR_CLASS: &str = "connector.class";
/// The key that selects a version of a connector's class.
pub const CONNECTOR_VERSION: &str = "connector.plugin.version";
/// The key that selects a connector's Java class instead of the native one, and names the JVM to run it in.
pub const JAVA_HOST: &str = "java.host";
/// The key for JVM options. In a connector configuration it applies to the connector's dedicated JVM, and in the worker
/// configuration to all JVMs.
pub const JAVA_OPTIONS: &str = "java.options";
/// The key for whether a source in a plugin host process is polled before its previous records have been sent.
pub const POLL_AHEAD: &str = "source.poll.ahead";

/// The value of `java.host` that asks for the native implementation.
pub const NO_JAVA: &str = "none";

/// The plugins of a worker, which change when `plugin.path` does. Cheap to clone.
#[derive(Clone, Debug)]
pub struct PluginCatalog(watch::Sender<Arc<InstalledPlugins>>);

impl PluginCatalog {
    /// A catalog that starts with these plugins.
    pub fn new(plugins: impl Into<Arc<InstalledPlugins>>) -> Self {
        Self(watch::Sender::new(plugins.into()))
    }

    /// Returns the currently installed plugins.
    pub fn current(&self) -> Arc<InstalledPlugins> {
        Arc::clone(&self.0.borrow())
    }

    /// Finds the connector that a stored configuration names, in the requested implementation and version.
    pub fn connector(&self, config: &ConfigMap) -> Result<InstalledPlugin> {
        let plugins = self.current();
        let class = config.get(CONNECTOR_CLASS).unwrap_or_default().trim();
        let unusable = || ConnectorError::config("the connector's class cannot be used");
        let newest =
            find_connector(&plugins, class, config).map_err(|cause| unusable().with_source(cause))?;
        let chosen = versions::select_stored(&plugins, newest, config.get(CONNECTOR_VERSION));
        chosen.cloned().map_err(|cause| unusable().with_source(cause))
    }

    /// Replaces the installed plugins. Running connectors and tasks keep the plugins they started with.
    pub fn replace(&self, plugins: InstalledPlugins) {
        self.0.send_replace(Arc::new(plugins));
    }

    /// Returns a receiver that observes every later [`PluginCatalog::replace`].
    pub fn subscribe(&self) -> watch::Receiver<Arc<InstalledPlugins>> {
        self.0.subscribe()
    }
}

/// Finds the connector that a configuration names. If the class has both a native and a Java implementation, the native
/// one is used unless `java.host` names a JVM.
pub fn find_connector<'p>(
    plugins: &'p InstalledPlugins,
    name: &str,
    config: &ConfigMap,
) -> Result<&'p InstalledPlugin, LookupError> {
    let found = plugins.find_connector(name)?;
    if config.get(JAVA_HOST).is_none_or(|host| host.trim() == NO_JAVA) {
        return Ok(found);
    }
    find_hosted(plugins, found.class)
}

/// The newest version of a connector on `plugin.path`.
pub fn find_hosted<'p>(
    plugins: &'p InstalledPlugins,
    class: &str,
) -> Result<&'p InstalledPlugin, LookupError> {
    let mut listed = plugins.list(true).iter();
    let newest = listed.rfind(|plugin| plugin.is_hosted() && plugin.class == class);
    newest.ok_or_else(|| LookupError::NotFound {
        name: format!("{class} in Java"),
        connectors: Some(format!(
            "those in the folders of the worker's `plugin.path`. {}",
            plugins.advice(class)
        )),
    })
}

/// The validated value of a key. The fields and their order match Kafka Connect's REST API.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ConfigValueInfo {
    pub name: String,
    pub value: Option<String>,
    pub recommended_values: Vec<String>,
    pub errors: Vec<String>,
    pub visible: bool,
}

/// Validates a configuration in the process where the plugin runs.
#[async_trait]
pub trait RemoteValidator: Send + Sync {
    /// Returns the validation results for the plugin's keys, which are prefixed with `prefix` both in `config` and in
    /// the results. Returns `None` if the plugin has no checks beyond its key definitions.
    ///
    /// # Errors
    /// When the plugin is unreachable or throws an exception.
    async fn validate(&self, prefix: &str, config: &ConfigMap) -> Result<Option<Vec<ConfigValueInfo>>>;
}

/// The process in which a plugin runs.
#[async_trait]
pub trait PluginProcess: Send + Sync {
    /// Starts the process that this connector would use, and waits until it has loaded its plugins. A dedicated process
    /// exits when the result is dropped, unless the connector has started meanwhile.
    ///
    /// # Errors
    /// When the process cannot be started.
    async fn prepare(&self, connector: &str, config: &ConfigMap) -> Result<PreparedProcess>;
}

/// Keeps a plugin's process running.
pub type PreparedProcess = Arc<dyn Any + Send + Sync>;
/// Creates a source connector.
pub type NewSource = Arc<dyn Fn() -> Box<dyn SourceConnector> + Send + Sync>;
/// Creates a sink connector.
pub type NewSink = Arc<dyn Fn() -> Box<dyn SinkConnector> + Send + Sync>;
/// Creates a pipeline stage from its configuration (prefix removed).
pub type NewPart<T> = Arc<dyn Fn(&ConfigMap) -> Result<Box<T>> + Send + Sync>;
/// Creates a converter from its configuration (prefix removed).
pub type NewConverter = Arc<dyn Fn(&ConfigMap, ConverterRole) -> Result<Box<dyn Converter>> + Send + Sync>;

/// Creates instances of a plugin.
#[derive(Clone)]
pub enum Constructor {
    Source(NewSource),
    Sink(NewSink),
    Converter(NewConverter),
    HeaderConverter(NewPart<dyn HeaderConverter>),
    Transform(NewPart<dyn Transform>),
    Predicate(NewPart<dyn Predicate>),
}

impl Constructor {
    fn kind(&self) -> PluginKind {
        match self {
            Self::Source(_) => PluginKind::Source,
            Self::Sink(_) => PluginKind::Sink,
            Self::Converter(_) => PluginKind::Converter,
            Self::HeaderConverter(_) => PluginKind::HeaderConverter,
            Self::Transform(_) => PluginKind::Transformation,
            Self::Predicate(_) => PluginKind::Predicate,
        }
    }
}

/// One version of a plugin. Cheap to clone.
#[derive(Clone)]
pub struct InstalledPlugin {
    /// The class name under which it is listed.
    pub class: &'static str,
    /// The version, as shown in plugin lists and statuses.
    pub version: &'static str,
    /// Creates instances of the plugin.
    pub constructor: Constructor,
    /// Whether the plugin is native or Java. `None` for other languages, and for JARs that this worker cannot run.
    pub implementation: Option<Implementation>,
    /// The validator in the plugin host process, if the plugin has one.
    pub validator: Option<Arc<dyn RemoteValidator>>,
    /// The JVM that runs the plugin as a pipeline stage. `None` unless it is a Java plugin.
    pub stage_host: Option<Arc<dyn StageHost>>,
    /// `None` for a native plugin, and for JARs that this worker cannot run.
    pub process: Option<Arc<dyn PluginProcess>>,
    aliases: Arc<[&'static str]>,
    config_def: Arc<dyn Fn() -> ConfigDef + Send + Sync>,
}

impl InstalledPlugin {
    /// Creates a plugin that was discovered at run time. `config_def` returns its own keys.
    pub fn new(
        class: &str,
        version: &str,
        config_def: impl Fn() -> ConfigDef + Send + Sync + 'static,
        constructor: Constructor,
    ) -> Self {
        Self {
            class: interned(class),
            version: interned(version),
            constructor,
            implementation: Some(Implementation::Native),
            validator: None,
            stage_host: None,
            process: None,
            aliases: Arc::default(),
            config_def: Arc::new(config_def),
        }
    }

    /// Whether a configuration that asks for a version in `range` can use this plugin.
    pub fn satisfies(&self, range: &VersionRange) -> bool {
        if self.is_hosted() {
            range.contains(self.version)
        } else {
            release::native_version_satisfies(self.version, range)
        }
    }

    /// Marks the plugin as running in a plugin host process. A native plugin of the same class takes precedence.
    pub fn hosted(mut self) -> Self {
        self.implementation = None;
        self
    }

    /// Marks the plugin as a Java class that this worker can run.
    pub fn in_java(mut self) -> Self {
        self.implementation = Some(Implementation::Java);
        self
    }

    /// Sets a validator that runs in the plugin's process.
    pub fn validated_by(mut self, validator: impl RemoteValidator + 'static) -> Self {
        self.validator = Some(Arc::new(validator));
        self
    }

    /// Sets the process in which the plugin runs.
    pub fn run_by(mut self, process: impl PluginProcess + 'static) -> Self {
        self.process = Some(Arc::new(process));
        self
    }

    /// Sets the JVM host that runs the plugin together with adjacent Java stages.
    pub fn staged_by(mut self, host: impl StageHost + 'static) -> Self {
        self.stage_host = Some(Arc::new(host));
        self
    }

    /// Whether the plugin runs in a plugin host process.
    pub fn is_hosted(&self) -> bool {
        self.implementation != Some(Implementation::Native)
    }

    /// Sets other names by which configurations may refer to the plugin.
    pub fn with_aliases<'a>(mut self, aliases: impl IntoIterator<Item = &'a str>) -> Self {
        self.aliases = aliases.into_iter().map(interned).collect();
        self
    }

    /// Returns the plugin's kind.
    pub fn kind(&self) -> PluginKind {
        self.constructor.kind()
    }

    /// The plugin's own keys.
    pub fn config_def(&self) -> ConfigDef {
        (self.config_def)()
    }
}

impl From<Plugin> for InstalledPlugin {
    fn from(plugin: Plugin) -> Self {
        Self {
            class: plugin.class,
            version: plugin.version,
            constructor: match plugin.factory {
                PluginFactory::Source(new) => Constructor::Source(Arc::new(new)),
                PluginFactory::Sink(new) => Constructor::Sink(Arc::new(new)),
                PluginFactory::Converter(new) => Constructor::Converter(Arc::new(new)),
                PluginFactory::HeaderConverter(new) => Constructor::HeaderConverter(Arc::new(new)),
                PluginFactory::Transform(new) => Constructor::Transform(Arc::new(new)),
                PluginFactory::Predicate(new) => Constructor::Predicate(Arc::new(new)),
            },
            implementation: Some(Implementation::Native),
            validator: None,
            stage_host: None,
            process: None,
            aliases: plugin.aliases.into(),
            config_def: Arc::new(plugin.config_def),
        }
    }
}

impl NamedPlugin for InstalledPlugin {
    fn class(&self) -> &'static str {
        self.class
    }

    fn aliases(&self) -> &[&'static str] {
        &self.aliases
    }

    fn version(&self) -> &'static str {
        self.version
    }

    fn kind(&self) -> PluginKind {
        Self::kind(self)
    }

    fn compare_versions(&self, other: &Self) -> Ordering {
        other
            .is_hosted()
            .cmp(&self.is_hosted())
            .then_with(|| compare_versions(self.version, other.version))
    }
}

impl fmt::Debug for Constructor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Constructor").field(&self.kind()).finish()
    }
}

impl fmt::Debug for InstalledPlugin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("InstalledPlugin")
            .field("class", &self.class)
            .field("version", &self.version)
            .field("kind", &self.kind())
            .finish_non_exhaustive()
    }
}

/// Interns a name for the life of the process, so that discovered plugins have `&'static str` names like built-in ones.
/// Each distinct name is leaked only once, however often plugins are listed.
pub fn interned(name: &str) -> &'static str {
    /// The interned names. A std mutex: never held across an await.
    static NAMES: Mutex<BTreeSet<&'static str>> = Mutex::new(BTreeSet::new());
    let mut names = NAMES.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(known) = names.get(name) {
        return known;
    }
    let new: &'static str = Box::leak(name.into());
    names.insert(new);
    new
}
