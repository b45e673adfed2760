//! Plugins as the runtime holds them: made from what a crate exports, or known only since the process runs, as those of
//! another language are. Of the latter there may be several versions of one class.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use async_trait::async_trait;
use tokio::sync::watch;
use towpath_connect::plugin_set::NamedPlugin;
use towpath_connect::{
    ConfigDef, ConfigMap, ConnectorError, Converter, ConverterRole, HeaderConverter, LookupError, Plugin,
    PluginFactory, PluginKind, PluginSet, Predicate, Result, SinkConnector, SourceConnector, Transform,
};
use towpath_types::{Implementation, compare_versions};

use crate::pipeline::hosted::StageHost;
use crate::validation::framework::{CONNECTOR_CLASS, CONNECTOR_VERSION};
use crate::validation::{ConfigValueInfo, versions};

/// Every plugin of a worker.
pub type InstalledPlugins = PluginSet<InstalledPlugin>;

/// The key by which a connector takes the Java class where there is a native one too, and says in which process.
pub const JAVA_HOST: &str = "java.host";
/// Options of a connector's own JVM; in a worker's file those of all.
pub const JAVA_OPTIONS: &str = "java.options";

/// The value of `java.host` that asks for the native implementation.
pub(crate) const NO_JAVA: &str = "none";

/// The plugins of a worker, which change when `plugin.path` does. Cheap to clone.
#[derive(Clone, Debug)]
pub struct PluginCatalog(watch::Sender<Arc<InstalledPlugins>>);

impl PluginCatalog {
    /// A catalog that starts with these plugins.
    pub fn new(plugins: impl Into<Arc<InstalledPlugins>>) -> Self {
        Self(watch::Sender::new(plugins.into()))
    }

    /// What is installed now.
    pub fn current(&self) -> Arc<InstalledPlugins> {
        Arc::clone(&self.0.borrow())
    }

    /// The connector of a configuration, in the implementation and version that it asks for.
    pub(crate) fn connector(&self, config: &ConfigMap) -> Result<InstalledPlugin> {
        let plugins = self.current();
        let class = config.get(CONNECTOR_CLASS).unwrap_or_default().trim();
        let unusable = || ConnectorError::config("the connector's class cannot be used");
        let newest =
            find_connector(&plugins, class, config).map_err(|cause| unusable().with_source(cause))?;
        let chosen = versions::chosen(&plugins, newest, config.get(CONNECTOR_VERSION));
        chosen.cloned().map_err(|cause| unusable().with_source(cause))
    }

    /// Units that are running keep the plugins they started with.
    pub fn replace(&self, plugins: InstalledPlugins) {
        self.0.send_replace(Arc::new(plugins));
    }

    /// Sees every later [`PluginCatalog::replace`].
    pub fn subscribe(&self) -> watch::Receiver<Arc<InstalledPlugins>> {
        self.0.subscribe()
    }
}

/// The connector that a configuration names. Where a class is there natively and in Java, it is the native one unless
/// `java.host` names a JVM.
pub(crate) fn find_connector<'p>(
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
pub(crate) fn find_hosted<'p>(
    plugins: &'p InstalledPlugins,
    class: &str,
) -> Result<&'p InstalledPlugin, LookupError> {
    let mut listed = plugins.list(true).iter();
    let newest = listed.rfind(|plugin| plugin.is_hosted() && plugin.class == class);
    newest.ok_or_else(|| LookupError::NotFound {
        name: format!("{class} in Java"),
        connectors: Some("those of the folders in `plugin.path` of the worker's file".to_owned()),
    })
}

/// Validates a configuration in the process where the plugin runs.
#[async_trait]
pub trait RemoteValidator: Send + Sync {
    /// The results for the plugin's keys, which have `prefix` before their names both in `config` and in the results. `None`
    /// if the plugin leaves the checks to the definitions of its keys.
    ///
    /// # Errors
    /// When the plugin cannot be asked, or throws.
    async fn validate(&self, prefix: &str, config: &ConfigMap) -> Result<Option<Vec<ConfigValueInfo>>>;
}

/// Makes a source connector.
pub type NewSource = Arc<dyn Fn() -> Box<dyn SourceConnector> + Send + Sync>;
/// Makes a sink connector.
pub type NewSink = Arc<dyn Fn() -> Box<dyn SinkConnector> + Send + Sync>;
/// Makes a part of a pipeline from its configuration (prefix removed).
pub type NewPart<T> = Arc<dyn Fn(&ConfigMap) -> Result<Box<T>> + Send + Sync>;
/// Makes a converter from its configuration (prefix removed).
pub type NewConverter = Arc<dyn Fn(&ConfigMap, ConverterRole) -> Result<Box<dyn Converter>> + Send + Sync>;

/// How an instance is made.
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
    /// Shown in plugin lists and statuses.
    pub version: &'static str,
    /// How an instance is made.
    pub constructor: Constructor,
    /// `None` for other languages, and for jars that this worker cannot run.
    pub implementation: Option<Implementation>,
    pub(crate) validator: Option<Arc<dyn RemoteValidator>>,
    pub(crate) stage_host: Option<Arc<dyn StageHost>>,
    aliases: Arc<[&'static str]>,
    config_def: Arc<dyn Fn() -> ConfigDef + Send + Sync>,
}

impl InstalledPlugin {
    /// A plugin that is known only now. `config_def` gives its own keys.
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
            aliases: Arc::default(),
            config_def: Arc::new(config_def),
        }
    }

    /// As one that runs in a side process. A native one of the same class goes before it.
    pub fn hosted(mut self) -> Self {
        self.implementation = None;
        self
    }

    /// As a Java class that this worker can run.
    pub fn in_java(mut self) -> Self {
        self.implementation = Some(Implementation::Java);
        self
    }

    /// With checks that run where the plugin does.
    pub fn validated_by(mut self, validator: impl RemoteValidator + 'static) -> Self {
        self.validator = Some(Arc::new(validator));
        self
    }

    /// In a JVM that runs it together with the Java stages next to it.
    pub fn staged_by(mut self, host: impl StageHost + 'static) -> Self {
        self.stage_host = Some(Arc::new(host));
        self
    }

    pub(crate) fn is_hosted(&self) -> bool {
        self.implementation != Some(Implementation::Native)
    }

    /// With further names that people have in their configurations.
    pub fn with_aliases<'a>(mut self, aliases: impl IntoIterator<Item = &'a str>) -> Self {
        self.aliases = aliases.into_iter().map(interned).collect();
        self
    }

    /// What sort of plugin it is.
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

/// A name that lives as long as the process, so that what is said of plugins need not care where they are from. There are
/// only as many as plugins, however often these are listed.
pub fn interned(name: &str) -> &'static str {
    /// A std mutex: held for a look, never across an await.
    static NAMES: Mutex<BTreeSet<&'static str>> = Mutex::new(BTreeSet::new());
    let mut names = NAMES.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(known) = names.get(name) {
        return known;
    }
    let new: &'static str = Box::leak(name.into());
    names.insert(new);
    new
}
