//! Plugins that run in a plugin host process next to the worker, such as a JVM. The process is started with a listening
//! socket. Each connector, task and one-off request has its own connection, and closing the connection stops that
//! connector, task or request. Kafka clients, record delivery and offsets stay in the worker.

mod blocking;
mod bundled;
mod charset;
mod connector;
mod definition;
mod failure;
pub mod installation;
mod jars;
mod java;
mod link;
mod manifest;
mod messages;
mod part;
mod plugin_path;
mod process;
mod provider;
mod records;
mod round_trip;
mod sink;
mod source;
mod stages;
mod unusable;
mod validation;
mod watch;

use std::collections::HashSet;
use std::sync::Arc;

use async_trait::async_trait;
use towpath_builtins::config_providers::ConfigProvider;
use towpath_connect::{ConfigMap, ConnectorError, ConverterRole, Result};
use towpath_plugin_catalog::{Constructor, InstalledPlugin, PluginProcess, PreparedProcess};
use towpath_types::missing_class::{LoadFailures, load_failure};

use connector::HostedConnector;
use messages::{DescribedPlugin, HostedKind};
use part::Part;
use process::Host;
use provider::HostedConfigProvider;

pub use java::set_worker_file;
pub use manifest::manifest_plugins;
pub use process::monitor::{
    JAVA_LOG, MBeanSample, PluginMetric, has_java_loggers, mbean_samples, plugin_metrics, set_java_log_levels,
};
pub use process::running::{HostProcess, host_processes};
pub use watch::PluginWatch;

/// The key that tells a converter whether it handles keys, values or headers.
const CONVERTER_TYPE: &str = "converter.type";

/// The plugins that run in plugin host processes.
#[derive(Clone, Debug, Default)]
pub struct Hosted {
    /// The plugins that a connector configuration can name.
    pub plugins: Vec<InstalledPlugin>,
    /// The Java classes that are installed but failed to load.
    pub load_failures: LoadFailures,
    config_providers: Vec<HostedPlugin>,
    /// Whether there are jars that no JVM could scan.
    lacks_java: bool,
}

#[derive(Clone, Copy)]
enum Language {
    Java,
    Other,
}

impl Hosted {
    /// Starts the config provider of this class. Returns `None` if there is none.
    ///
    /// # Errors
    /// When the provider failed to load, or cannot be configured with `params`.
    pub fn config_provider(
        &self,
        class: &str,
        params: &ConfigMap,
    ) -> Result<Option<Box<dyn ConfigProvider>>> {
        let found = self
            .config_providers
            .iter()
            .find(|plugin| *plugin.class == *class);
        if let (None, Some(failure)) = (found, load_failure(&self.load_failures, class)) {
            return Err(ConnectorError::config(failure));
        }
        let started = found.map(|plugin| HostedConfigProvider::start(plugin.current(), params));
        Ok(started.transpose()?.map(|provider| Box::new(provider) as _))
    }

    fn extend(&mut self, other: Self) {
        self.plugins.extend(other.plugins);
        self.load_failures.extend(other.load_failures);
        self.config_providers.extend(other.config_providers);
        self.lacks_java |= other.lacks_java;
    }

    fn add(&mut self, host: Host, plugins: Vec<DescribedPlugin>, language: Language) {
        let host = Arc::new(host);
        let mut listed = HashSet::new();
        for plugin in plugins {
            // Skip duplicates. If a version is in several folders, the JVM picks the copy next to the connector.
            if !listed.insert((plugin.class.clone(), plugin.version.clone(), plugin.kind)) {
                continue;
            }

            let hosted = HostedPlugin {
                host: Arc::clone(&host),
                class: plugin.class.as_str().into(),
                version: plugin.version.as_str().into(),
            };
            match constructor(&hosted, plugin.kind) {
                Some(constructor) => {
                    let definition = definition::config_def(plugin.config);
                    let config_def = move || definition.clone();
                    let installed =
                        InstalledPlugin::new(&plugin.class, &plugin.version, config_def, constructor)
                            .run_by(hosted.clone());
                    self.plugins.push(match (language, plugin.kind) {
                        (Language::Java, _) if plugin.runs_stages => {
                            installed.in_java().staged_by(hosted.clone()).validated_by(hosted)
                        }
                        (Language::Java, _) => installed.in_java().validated_by(hosted),
                        (Language::Other, HostedKind::Source | HostedKind::Sink) => {
                            installed.hosted().validated_by(hosted)
                        }
                        // Set no validator, because the protocol requires only connectors to answer `validate`.
                        (Language::Other, _) => installed.hosted(),
                    });
                }
                None => self.config_providers.push(hosted),
            }
        }
    }
}

/// Returns the plugin's constructor, or `None` for a config provider, which connectors cannot name.
fn constructor(hosted: &HostedPlugin, kind: HostedKind) -> Option<Constructor> {
    let hosted = hosted.clone();
    Some(match kind {
        HostedKind::Source => Constructor::Source(Arc::new(move || {
            Box::new(HostedConnector::<source::Source>::new(hosted.current()))
        })),
        HostedKind::Sink => Constructor::Sink(Arc::new(move || {
            Box::new(HostedConnector::<sink::Sink>::new(hosted.current()))
        })),
        HostedKind::Transformation => Constructor::Transform(Arc::new(move |config| {
            Ok(Box::new(Part::start(&hosted, kind, config)?))
        })),
        HostedKind::Predicate => Constructor::Predicate(Arc::new(move |config| {
            Ok(Box::new(Part::start(&hosted, kind, config)?))
        })),
        HostedKind::Converter => Constructor::Converter(Arc::new(move |config, role| {
            let mut config = config.clone();
            config.insert(CONVERTER_TYPE, role.name());
            Ok(Box::new(Part::start(&hosted, kind, &config)?))
        })),
        HostedKind::HeaderConverter => Constructor::HeaderConverter(Arc::new(move |config| {
            let mut config = config.clone();
            config.insert(CONVERTER_TYPE, ConverterRole::Header.name());
            Ok(Box::new(Part::start(&hosted, kind, &config)?))
        })),
        HostedKind::ConfigProvider => return None,
    })
}

/// A plugin and the plugin host process that runs it.
#[derive(Clone, Debug)]
struct HostedPlugin {
    host: Arc<Host>,
    class: Arc<str>,
    version: Arc<str>,
}

#[async_trait]
impl PluginProcess for HostedPlugin {
    async fn prepare(&self, connector: &str, config: &ConfigMap) -> Result<PreparedProcess> {
        let host = self.current().for_connector(connector, config).host;
        host.start().await?;
        Ok(host)
    }
}

impl HostedPlugin {
    /// Returns this plugin bound to the host for its current files.
    fn current(&self) -> Self {
        Self {
            host: self.host.current(),
            ..self.clone()
        }
    }

    /// Returns this plugin bound to the connector's host, which may be a dedicated process.
    fn for_connector(&self, name: &str, config: &ConfigMap) -> Self {
        Self {
            host: self.host.for_connector(name, config),
            ..self.clone()
        }
    }
}
