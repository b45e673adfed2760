//! The plugin descriptor that a crate exports: names, version, configuration definition and constructor.

use crate::config_def::ConfigDef;
use crate::converter::{NewConverter, NewHeaderConverter};
use crate::sink::SinkConnector;
use crate::source::SourceConnector;
use crate::transform::{NewPredicate, NewTransform};

/// The Kafka Connect release that Towpath is compatible with. Plugins that ship with Kafka Connect report this version.
pub const KAFKA_CONNECT_VERSION: &str = "4.3.1";

/// The kind of a plugin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[expect(
    missing_docs,
    reason = "named as in Kafka Connect; in the order of GET /connector-plugins"
)]
pub enum PluginKind {
    Sink,
    Source,
    Transformation,
    Predicate,
    Converter,
    HeaderConverter,
}

impl PluginKind {
    /// The `type` used in REST API responses.
    pub fn name(self) -> &'static str {
        match self {
            Self::Sink => "sink",
            Self::Source => "source",
            Self::Transformation => "transformation",
            Self::Predicate => "predicate",
            Self::Converter => "converter",
            Self::HeaderConverter => "header_converter",
        }
    }

    /// The name of the Java interface (or base class, for connectors), as used in error messages.
    pub fn interface(self) -> &'static str {
        match self {
            Self::Sink => "SinkConnector",
            Self::Source => "SourceConnector",
            Self::Transformation => "Transformation",
            Self::Predicate => "Predicate",
            Self::Converter => "Converter",
            Self::HeaderConverter => "HeaderConverter",
        }
    }
}

/// The constructor of a plugin, which also determines its kind.
#[derive(Clone, Copy, Debug)]
#[expect(missing_docs, reason = "one variant per plugin kind")]
pub enum PluginFactory {
    Source(fn() -> Box<dyn SourceConnector>),
    Sink(fn() -> Box<dyn SinkConnector>),
    Converter(NewConverter),
    HeaderConverter(NewHeaderConverter),
    Transform(NewTransform),
    Predicate(NewPredicate),
}

/// Describes a plugin. A plugin crate exports `pub fn plugins() -> Vec<Plugin>`.
#[derive(Clone, Copy, Debug)]
pub struct Plugin {
    /// The class name under which the plugin is listed, for example
    /// `org.apache.kafka.connect.file.FileStreamSourceConnector`.
    pub class: &'static str,
    /// Other names that configurations may use, in addition to the short names derived from `class`.
    pub aliases: &'static [&'static str],
    /// The version shown in plugin lists and statuses.
    pub version: &'static str,
    /// Returns the definition of the plugin's own configuration keys.
    pub config_def: fn() -> ConfigDef,
    /// Creates an instance of the plugin.
    pub factory: PluginFactory,
}

impl Plugin {
    /// The kind of the plugin.
    pub fn kind(&self) -> PluginKind {
        match self.factory {
            PluginFactory::Source(_) => PluginKind::Source,
            PluginFactory::Sink(_) => PluginKind::Sink,
            PluginFactory::Converter(_) => PluginKind::Converter,
            PluginFactory::HeaderConverter(_) => PluginKind::HeaderConverter,
            PluginFactory::Transform(_) => PluginKind::Transformation,
            PluginFactory::Predicate(_) => PluginKind::Predicate,
        }
    }
}
