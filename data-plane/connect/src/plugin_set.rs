//! The registry of all plugins in a process. A configuration can refer to a plugin by its class name, its simple name,
//! its simple name without the kind suffix (such as `Connector`), or one of its aliases.

use std::cmp::Ordering;
use std::collections::{BTreeSet, HashMap};
use std::fmt;

use crate::plugin::{Plugin, PluginKind};

/// The plugin metadata that a [`PluginSet`] needs. Only the runtime implements this for types other than [`Plugin`].
pub trait NamedPlugin {
    /// The class name under which the plugin is listed.
    fn class(&self) -> &'static str;
    /// Other names that configurations may use.
    fn aliases(&self) -> &[&'static str];
    /// The version shown in plugin lists and statuses.
    fn version(&self) -> &'static str;
    /// The kind of the plugin.
    fn kind(&self) -> PluginKind;
    /// Compares the versions of two plugins of the same class. The older version is `Less`.
    fn compare_versions(&self, _other: &Self) -> Ordering {
        Ordering::Equal
    }
}

impl NamedPlugin for Plugin {
    fn class(&self) -> &'static str {
        self.class
    }

    fn aliases(&self) -> &[&'static str] {
        self.aliases
    }

    fn version(&self) -> &'static str {
        self.version
    }

    fn kind(&self) -> PluginKind {
        Self::kind(self)
    }
}

/// The error for a name that does not resolve to a plugin. `Display` matches Kafka Connect's messages.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LookupError {
    /// No plugin has this name.
    #[error("{}", not_found(.connectors.as_deref(), .name))]
    NotFound {
        /// The name that was looked up.
        name: String,
        /// The descriptions of all available connectors, if the lookup was for a connector.
        connectors: Option<String>,
    },
    /// The name matches more than one connector.
    #[error(
        "More than one connector matches alias {name}. Please use full package and class name instead. Classes found: {matches}"
    )]
    Ambiguous {
        /// The name that was looked up.
        name: String,
        /// The descriptions of the matching connectors.
        matches: String,
    },
    /// The name belongs to a plugin of a different kind.
    #[error("Class class {class} does not implement the {} interface", .wanted.interface())]
    WrongKind {
        /// The class that the name resolved to.
        class: &'static str,
        /// The kind that was requested.
        wanted: PluginKind,
    },
    /// The name is an outer class such as `…ReplaceField`, where a variant such as `…ReplaceField$Value` is required.
    #[error("This class is abstract and cannot be created. Did you mean {}?", .variants.join(", "))]
    Abstract {
        /// The class names of the variants.
        variants: Vec<&'static str>,
    },
}

fn not_found(connectors: Option<&str>, name: &str) -> String {
    match connectors {
        Some(connectors) => format!(
            "Failed to find any class that implements Connector and which name matches {name}, available connectors are: {connectors}"
        ),
        None => format!("Class {name} could not be found."),
    }
}

/// All plugins in a process, sorted by kind, class and version. A name resolves to the newest version of its class.
#[derive(Clone, Debug)]
pub struct PluginSet<P = Plugin> {
    plugins: Vec<P>,
    /// Maps short names and aliases to class names. Ambiguous names are omitted.
    classes: HashMap<&'static str, &'static str>,
}

impl Default for PluginSet {
    fn default() -> Self {
        Self::new(Vec::new())
    }
}

impl PluginSet {
    /// Creates a set from these plugins.
    pub fn new(plugins: Vec<Plugin>) -> Self {
        Self::of(plugins)
    }
}

impl<P: NamedPlugin> PluginSet<P> {
    /// Creates a set from these plugins, converting them to the runtime's plugin type.
    pub fn of(plugins: impl IntoIterator<Item = impl Into<P>>) -> Self {
        let mut plugins: Vec<P> = plugins.into_iter().map(Into::into).collect();
        plugins.sort_by(|one, other| {
            let place = |plugin: &P| (plugin.kind(), plugin.class());
            place(one)
                .cmp(&place(other))
                .then_with(|| one.compare_versions(other))
        });
        let classes = short_names(&plugins);
        Self { plugins, classes }
    }

    /// Returns the plugins in the order of `GET /connector-plugins`: sinks, sources, transformations, predicates,
    /// converters and header converters. With `connectors_only`, returns only sinks and sources.
    pub fn list(&self, connectors_only: bool) -> &[P] {
        let end = if connectors_only {
            self.plugins
                .partition_point(|plugin| plugin.kind() <= PluginKind::Source)
        } else {
            self.plugins.len()
        };
        &self.plugins[..end]
    }

    /// Returns the sorted class names of all plugins of one kind, for use as recommended values.
    pub fn classes(&self, kind: PluginKind) -> impl Iterator<Item = &'static str> {
        let mut last = None;
        self.of_kind(kind)
            .map(NamedPlugin::class)
            .filter(move |class| last.replace(*class) != Some(*class))
    }

    /// Returns every name that resolves to `class`, starting with the class name itself.
    pub fn names_of(&self, class: &'static str) -> impl Iterator<Item = &'static str> {
        let mut short: Vec<&'static str> = self
            .classes
            .iter()
            .filter(|(_, known)| **known == class)
            .map(|(name, _)| *name)
            .collect();
        short.sort_unstable();
        std::iter::once(class).chain(short.into_iter().filter(move |name| *name != class))
    }

    /// Finds a plugin by kind and name. To find a connector that may be a source or a sink, use
    /// [`PluginSet::find_connector`].
    ///
    /// # Errors
    /// If the name is unknown or ambiguous, or does not refer to a plugin of this kind.
    pub fn find(&self, kind: PluginKind, name: &str) -> Result<&P, LookupError> {
        if matches!(kind, PluginKind::Sink | PluginKind::Source) {
            let connector = self.find_connector(name)?;
            return if connector.kind() == kind {
                Ok(connector)
            } else {
                Err(LookupError::WrongKind {
                    class: connector.class(),
                    wanted: kind,
                })
            };
        }

        let class = self.class_of(name);
        if let Some(plugin) = newest(self.of_kind(kind), class) {
            return Ok(plugin);
        }
        if let Some(other) = self.plugins.iter().find(|plugin| plugin.class() == class) {
            return Err(LookupError::WrongKind {
                class: other.class(),
                wanted: kind,
            });
        }

        let variants = self.variants_of(kind, name);
        if !variants.is_empty() {
            return Err(LookupError::Abstract { variants });
        }
        Err(LookupError::NotFound {
            name: name.to_owned(),
            connectors: None,
        })
    }

    /// Finds a source or sink connector by name.
    ///
    /// # Errors
    /// If the name is unknown or ambiguous.
    pub fn find_connector(&self, name: &str) -> Result<&P, LookupError> {
        let connectors = self.list(true);
        if let Some(plugin) = newest(connectors, self.class_of(name)) {
            return Ok(plugin);
        }

        let matches: Vec<&P> = connectors
            .iter()
            .filter(|plugin| {
                let simple = simple_name(plugin.class());
                simple == name || simple.strip_suffix("Connector") == Some(name)
            })
            .collect();
        let Some(first) = matches.first() else {
            return Err(LookupError::NotFound {
                name: name.to_owned(),
                connectors: Some(describe(connectors)),
            });
        };

        if matches.iter().all(|plugin| plugin.class() == first.class()) {
            return Ok(newest(matches.iter().copied(), first.class()).unwrap_or(first));
        }
        Err(LookupError::Ambiguous {
            name: name.to_owned(),
            matches: describe(matches),
        })
    }

    /// Finds a plugin of any kind by name. If the class is registered as several kinds, returns the first in the order
    /// of [`PluginSet::list`].
    pub fn find_any(&self, name: &str) -> Option<&P> {
        let class = self.class_of(name);
        let first = self.plugins.iter().find(|plugin| plugin.class() == class)?;
        newest(self.of_kind(first.kind()), class)
    }

    fn class_of<'a>(&self, name: &'a str) -> &'a str {
        self.classes.get(name).copied().unwrap_or(name)
    }

    fn of_kind(&self, kind: PluginKind) -> impl Iterator<Item = &P> {
        self.plugins.iter().filter(move |plugin| plugin.kind() == kind)
    }

    fn variants_of(&self, kind: PluginKind, outer: &str) -> Vec<&'static str> {
        self.classes(kind)
            .filter(|class| class.rsplit_once('$').is_some_and(|(start, _)| start == outer))
            .collect()
    }
}

/// Returns the newest version of a class. On a tie, the first plugin wins.
fn newest<'a, P: NamedPlugin + 'a>(plugins: impl IntoIterator<Item = &'a P>, class: &str) -> Option<&'a P> {
    plugins
        .into_iter()
        .filter(|plugin| plugin.class() == class)
        .min_by(|one, other| other.compare_versions(one))
}

/// Maps every unambiguous short name and alias to its class. A full class name always maps to itself.
fn short_names<P: NamedPlugin>(plugins: &[P]) -> HashMap<&'static str, &'static str> {
    let mut classes: HashMap<&'static str, BTreeSet<&'static str>> = HashMap::new();
    for plugin in plugins {
        let simple = simple_name(plugin.class());
        for name in [simple, strip_kind_suffix(simple, plugin.kind())] {
            classes.entry(name).or_default().insert(plugin.class());
        }
    }

    // An explicit alias takes precedence over a short name derived from a class name.
    let aliases = || {
        plugins
            .iter()
            .flat_map(|plugin| plugin.aliases().iter().map(|&alias| (alias, plugin.class())))
    };
    for (alias, _) in aliases() {
        classes.insert(alias, BTreeSet::new());
    }
    for (alias, class) in aliases() {
        classes.entry(alias).or_default().insert(class);
    }
    for plugin in plugins {
        classes.insert(plugin.class(), BTreeSet::from([plugin.class()]));
    }

    classes
        .into_iter()
        .filter(|(_, classes)| classes.len() == 1)
        .filter_map(|(name, classes)| Some((name, *classes.first()?)))
        .collect()
}

/// Returns the part of a class name after the last `.` or `$`.
fn simple_name(class: &'static str) -> &'static str {
    class.rsplit(['.', '$']).next().unwrap_or(class)
}

/// Removes the kind suffix (such as `Connector`) and anything after it from a simple name, unless nothing would remain.
fn strip_kind_suffix(simple: &'static str, kind: PluginKind) -> &'static str {
    let word = match kind {
        PluginKind::Sink | PluginKind::Source => "Connector",
        PluginKind::Transformation
        | PluginKind::Predicate
        | PluginKind::Converter
        | PluginKind::HeaderConverter => kind.interface(),
    };
    match simple.rsplit_once(word) {
        Some((start, _)) if !start.is_empty() => start,
        _ => simple,
    }
}

fn describe<'a, P: NamedPlugin + 'a>(plugins: impl IntoIterator<Item = &'a P>) -> String {
    plugins
        .into_iter()
        .map(|plugin| Description(plugin).to_string())
        .collect::<Vec<_>>()
        .join(", ")
}

struct Description<'a, P>(&'a P);

impl<P: NamedPlugin> fmt::Display for Description<'_, P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let class = self.0.class();
        let version = self.0.version();
        let kind = self.0.kind().name();
        write!(
            f,
            "PluginDesc{{klass=class {class}, name='{class}', version='{version}', encodedVersion={version}, type={kind}, typeName='{kind}', location='classpath'}}"
        )
    }
}

#[cfg(test)]
mod tests;
