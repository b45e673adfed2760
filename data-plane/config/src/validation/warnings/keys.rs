//! Assigns each key to the plugin that reads it, and collects that plugin's warnings and the keys that nothing reads.

use towpath_connect::{ConfigDef, ConfigMap, PluginKind};
use towpath_plugin_catalog::versions::{self, PLUGIN_VERSION};
use towpath_plugin_catalog::{
    InstalledPlugin, InstalledPlugins, JAVA_HOST, JAVA_OPTIONS, POLL_AHEAD, debezium,
};
use towpath_types::previous_release::{BEHAVIOR_VERSION, LATEST_BEHAVIOR_VERSION};
use towpath_types::spelling;

use super::clients::CLIENTS;
use super::{CONVERTERS, DELEGATE, Warning, WarningKind};
use crate::validation::framework::{self, PREDICATES, TOPIC_CREATION_PREFIX, TRANSFORMS};
use crate::validation::towpath_keys;

/// The maximum number of unknown keys that are reported, which limits the size of the response for a configuration that
/// is mostly garbage.
const MAX_UNKNOWN_KEYS: usize = 100;
const TOPIC_GROUPS: &str = "topic.creation.groups";
const FILTER: &str = "org.apache.kafka.connect.transforms.Filter";
const REPLACE_FIELD: &str = "org.apache.kafka.connect.transforms.ReplaceField";
const CHAINS: [(&str, PluginKind); 2] = [
    (TRANSFORMS, PluginKind::Transformation),
    (PREDICATES, PluginKind::Predicate),
];

/// A plugin and the keys under its prefix.
struct Scope {
    prefix: String,
    plugin: InstalledPlugin,
    def: ConfigDef,
    /// Keys under the prefix that the framework reads, so the plugin need not declare them.
    framework_keys: Vec<String>,
    /// Whether the plugin may read keys that it does not declare, as many Java plugins do.
    reads_undeclared_keys: bool,
    /// The converter that this native converter delegates to, or a warning if that class cannot be used.
    delegate: Option<Result<Box<Self>, Warning>>,
}

impl Scope {
    fn new(prefix: String, plugin: &InstalledPlugin, framework_keys: Vec<String>) -> Self {
        Self {
            prefix,
            plugin: plugin.clone(),
            def: plugin.config_def(),
            framework_keys,
            reads_undeclared_keys: plugin.is_hosted(),
            delegate: None,
        }
    }

    fn for_connector(plugin: &InstalledPlugin) -> Self {
        // Accept `errors.deadletterqueue.*` for sources too. Only sinks define these keys, but both use them.
        let of_sinks = framework::keys(PluginKind::Sink).into_iter();
        let dead_letters = of_sinks.filter(|key| key.name.starts_with("errors.deadletterqueue."));
        let keys = framework::keys(plugin.kind()).into_iter();
        let keys = keys.chain(dead_letters).chain(towpath_keys());
        let mut scope = Self::new(String::new(), plugin, keys.map(|key| key.name).collect());
        scope.reads_undeclared_keys |= scope.def.keys().is_empty();
        scope
    }

    /// Creates the scope of a converter, transform or predicate. Returns `None` if its class is not installed, which
    /// validation reports as an error.
    fn for_part(
        config: &ConfigMap,
        prefix: String,
        kind: PluginKind,
        plugins: &InstalledPlugins,
    ) -> Option<Self> {
        let (class_key, extra): (_, &[&str]) = match kind {
            PluginKind::Transformation => (format!("{prefix}type"), &["type", "predicate", "negate"]),
            PluginKind::Predicate => (format!("{prefix}type"), &["type"]),
            _ => (prefix.trim_end_matches('.').to_owned(), &["converter.type"]),
        };

        let newest = plugins.find(kind, config.get(&class_key)?.trim()).ok()?;
        let asked = config.get(&format!("{prefix}{PLUGIN_VERSION}"));
        let own = config.with_prefix(&prefix);
        let selected = versions::select(plugins, newest, asked).unwrap_or(newest);
        let plugin = debezium::preferred_converter(plugins, selected, config, &own);

        let mut keys = [extra, &[PLUGIN_VERSION]].concat();
        if plugin.class.starts_with(REPLACE_FIELD) {
            // The native `ReplaceField` still accepts these old key names, unless the new name is set too.
            let renamed = [("blacklist", "exclude"), ("whitelist", "include")].into_iter();
            let honored = renamed.filter(|(_, new)| !config.contains_key(&format!("{prefix}{new}")));
            keys.extend(honored.map(|(old, _)| old));
        }

        let mut scope = Self::new(prefix, plugin, keys.into_iter().map(str::to_owned).collect());
        if kind == PluginKind::Converter && !plugin.is_hosted() && scope.def.knows(DELEGATE) {
            scope.delegate = Self::for_delegate(config, format!("{}{DELEGATE}", scope.prefix), plugins);
        }
        if let Some(class) = debezium::avro_delegate(plugin, &own) {
            scope.delegate = Some(Self::for_avro(&scope.prefix, class, plugins));
        }
        Some(scope)
    }

    /// Creates the scope of the `avro.` keys of CloudEventsConverter.
    fn for_avro(prefix: &str, class: &str, plugins: &InstalledPlugins) -> Result<Box<Self>, Warning> {
        let plugin = plugins.find(PluginKind::Converter, class).map_err(|_| {
            let message =
                format!("Avro needs {class}, which this worker lacks; use a build with the `avro` feature");
            Warning::new(
                format!("{prefix}data.serializer.type"),
                message,
                WarningKind::Blocking,
            )
        })?;
        Ok(Box::new(Self::new(format!("{prefix}avro."), plugin, Vec::new())))
    }

    fn for_delegate(
        config: &ConfigMap,
        key: String,
        plugins: &InstalledPlugins,
    ) -> Option<Result<Box<Self>, Warning>> {
        config.get(&key)?;
        let scope = Self::for_part(config, format!("{key}."), PluginKind::Converter, plugins);
        let message =
            "names no installed converter; use a class such as `org.apache.kafka.connect.json.JsonConverter`";
        Some(
            scope
                .map(Box::new)
                .ok_or_else(|| Warning::new(key, message, WarningKind::Blocking)),
        )
    }

    fn declared_warnings(&self, config: &ConfigMap) -> Vec<Warning> {
        let mut own = config.with_prefix(&self.prefix);
        debezium::inherit_version(&self.plugin, config, &mut own);

        let declared = self.def.warnings(&own).into_iter();
        let mut warnings: Vec<_> = declared
            .map(|warning| Warning::from_plugin(&self.prefix, warning))
            .collect();

        if self.plugin.class == FILTER && own.get("predicate").is_none_or(|alias| alias.trim().is_empty()) {
            let prefix = &self.prefix;
            let message = format!("Filter without a predicate drops every record; set `{prefix}predicate`");
            warnings.push(Warning::new(
                format!("{prefix}type"),
                message,
                WarningKind::Advisory,
            ));
        }

        match &self.delegate {
            Some(Ok(delegate)) => warnings.extend(delegate.declared_warnings(config)),
            Some(Err(warning)) => warnings.push(warning.clone()),
            None => {}
        }
        warnings
    }

    /// Finds the `errors.*` key that differs from `name` by one trailing segment. Java connectors get a warning only if
    /// there is a suggestion, and a typo such as `errors.deadletterqueue.topic` would silently discard bad records.
    fn similar_error_key(&self, name: &str) -> Option<&str> {
        let extends = |long: &str, short: &str| below(long, short).is_some_and(|word| !word.contains('.'));
        let mut keys = self.framework_keys.iter().map(String::as_str);
        keys.find(|key| name.starts_with("errors.") && (extends(key, name) || extends(name, key)))
    }

    /// Returns a warning message if nothing reads `key`. The key must start with the scope's prefix.
    fn unknown(&self, key: &str, config: &ConfigMap) -> Option<String> {
        if let Some(Ok(delegate)) = &self.delegate
            && key.starts_with(&delegate.prefix)
        {
            return delegate.unknown(key, config);
        }

        let prefix = &self.prefix;
        let name = key.strip_prefix(&self.prefix)?;
        if self.def.knows(name) || self.framework_keys.iter().any(|known| known == name) {
            return None;
        }

        let declared = self.def.keys().iter().filter(|key| !key.internal);
        let candidates = declared
            .map(|key| key.name.as_str())
            .chain(self.framework_keys.iter().map(String::as_str));
        let meant = spelling::closest(name, candidates).or_else(|| self.similar_error_key(name));
        let meant = meant.map(|meant| format!("{prefix}{meant}"));
        let class = self.plugin.class;
        let plugin = class.rsplit('.').next().unwrap_or(class);

        if self.reads_undeclared_keys || self.def.passes_through(name) {
            // Do not warn if the suggested key is set too, because then this key is not a typo.
            let meant = meant.filter(|meant| !config.contains_key(meant))?;
            return Some(format!(
                "{plugin} does not declare this key; did you mean `{meant}`?"
            ));
        }
        Some(match meant.or_else(|| as_override(key)) {
            Some(meant) => format!("unknown key, so it has no effect; did you mean `{meant}`?"),
            None => format!("unknown key of {plugin}, so it has no effect"),
        })
    }
}

/// Suggests `consumer.override.x` for `consumer.x`, which is valid only in a worker configuration.
fn as_override(key: &str) -> Option<String> {
    let (client, name) = key.split_once('.')?;
    let prefix = format!("{client}.override.");
    let client = CLIENTS
        .into_iter()
        .find(|client| client.override_prefix() == prefix)?;
    client.keys().knows(name).then(|| format!("{prefix}{name}"))
}

/// The converters, transforms and predicates of a configuration.
struct Pipeline<'a> {
    config: &'a ConfigMap,
    worker: Option<&'a ConfigMap>,
    scopes: Vec<Scope>,
}

impl<'a> Pipeline<'a> {
    fn new(config: &'a ConfigMap, plugins: &InstalledPlugins, worker: Option<&'a ConfigMap>) -> Self {
        let mut parts = Vec::from(CONVERTERS.map(|(key, kind)| (format!("{key}."), kind)));
        for (list, kind) in CHAINS {
            parts.extend(aliases(config, list).map(|alias| (format!("{list}.{alias}."), kind)));
        }
        let scopes = parts
            .into_iter()
            .filter_map(|(prefix, kind)| Scope::for_part(config, prefix, kind, plugins));
        Self {
            config,
            worker,
            scopes: scopes.collect(),
        }
    }

    fn owns(key: &str) -> bool {
        let mut parts = CONVERTERS.iter().chain(&CHAINS);
        parts.any(|(part, _)| below(key, part).is_some())
    }

    fn declared_warnings(&self) -> impl Iterator<Item = Warning> {
        self.scopes
            .iter()
            .flat_map(|scope| scope.declared_warnings(self.config))
    }

    /// Returns a warning message if no converter, transform or predicate reads `key`. The key must be one that the
    /// pipeline [owns](Self::owns).
    fn unknown(&self, key: &str) -> Option<String> {
        // An alias may contain dots, so several prefixes can match.
        let matching = self.scopes.iter().filter(|scope| key.starts_with(&scope.prefix));
        if let Some(scope) = matching.max_by_key(|scope| scope.prefix.len()) {
            return scope.unknown(key, self.config);
        }
        if let Some((list, _)) = CHAINS.iter().find(|(list, _)| below(key, list).is_some()) {
            return unlisted_alias_warning(self.config, list, below(key, list)?);
        }
        let (converter, _) = CONVERTERS.iter().find(|(name, _)| below(key, name).is_some())?;
        let is_same_in_worker = self
            .worker
            .is_some_and(|worker| worker.get(key) == self.config.get(key));
        (self.config.get(converter).is_none() && !is_same_in_worker).then(|| {
            format!(
                "has no effect, because the worker's converter is used with the worker's settings; set `{converter}` in \
                 the connector too"
            )
        })
    }
}

pub(super) fn check_connector(
    config: &ConfigMap,
    plugin: &InstalledPlugin,
    plugins: &InstalledPlugins,
    worker: Option<&ConfigMap>,
) -> Vec<Warning> {
    let connector = Scope::for_connector(plugin);
    let pipeline = Pipeline::new(config, plugins, worker);
    let is_source = plugin.kind() == PluginKind::Source;

    let mut warnings = unknown_keys(config, |key| {
        let is_for_clients = CLIENTS
            .iter()
            .any(|client| key.starts_with(client.override_prefix()));
        if is_for_clients || key.starts_with("metrics.context.") || connector.def.knows(key) {
            return None;
        }
        if key == BEHAVIOR_VERSION {
            return behavior_version_warning(config);
        }
        if Pipeline::owns(key) {
            return pipeline.unknown(key);
        }
        match key.strip_prefix(TOPIC_CREATION_PREFIX) {
            Some(rest) if is_source && below(rest, "default").is_some() => None,
            Some(rest) if is_source && rest.contains('.') => {
                unlisted_alias_warning(config, TOPIC_GROUPS, rest)
            }
            _ => connector.unknown(key, config),
        }
    });

    warnings.extend(connector.declared_warnings(config));
    warnings.extend(unused_java_options(config));
    warnings.extend(unused_poll_ahead(config, plugin));
    warnings.extend(pipeline.declared_warnings());
    warnings
}

/// The latest version gets no warning, because the control plane adds it.
fn behavior_version_warning(config: &ConfigMap) -> Option<String> {
    let version = config.get(BEHAVIOR_VERSION)?.trim().parse();
    (version != Ok(LATEST_BEHAVIOR_VERSION))
        .then(|| "has no effect, because every connector has the current defaults; remove it".to_owned())
}

fn unused_java_options(config: &ConfigMap) -> Option<Warning> {
    let has_options = config
        .get(JAVA_OPTIONS)
        .is_some_and(|options| !options.trim().is_empty());
    (has_options && config.get(JAVA_HOST).map(str::trim) != Some("own")).then(|| {
        let message = "has no effect without `java.host=own`; the shared JVM has the worker's `java.options`";
        Warning::new(JAVA_OPTIONS, message, WarningKind::Advisory)
    })
}

fn unused_poll_ahead(config: &ConfigMap, plugin: &InstalledPlugin) -> Option<Warning> {
    let applies = plugin.kind() == PluginKind::Source && plugin.is_hosted();
    (config.get(POLL_AHEAD).is_some() && !applies).then(|| {
        let message = "has no effect here; it applies only to source connectors in Java or another language";
        Warning::new(POLL_AHEAD, message, WarningKind::Advisory)
    })
}

pub(super) fn check_pipeline(config: &ConfigMap, plugins: &InstalledPlugins) -> Vec<Warning> {
    let pipeline = Pipeline::new(config, plugins, None);
    let mut warnings = unknown_keys(config, |key| pipeline.unknown(key));
    warnings.extend(pipeline.declared_warnings());
    warnings
}

/// Returns the warnings for one of the worker's default converters, or none if the worker configuration does not set it.
pub(super) fn check_converter(
    worker: &ConfigMap,
    (key, kind): (&str, PluginKind),
    plugins: &InstalledPlugins,
) -> Vec<Warning> {
    // Check the implementation that runs: the worker ignores `plugin.version` for its default converters.
    let mut config = worker.clone();
    config.remove(&format!("{key}.{PLUGIN_VERSION}"));
    let config = &config;
    let Some(scope) = Scope::for_part(config, format!("{key}."), kind, plugins) else {
        return Vec::new();
    };
    let mut warnings = unknown_keys(config, |key| scope.unknown(key, config));
    warnings.extend(scope.declared_warnings(config));
    warnings
}

fn unknown_keys(config: &ConfigMap, reason: impl Fn(&str) -> Option<String>) -> Vec<Warning> {
    let keys = config.iter().map(|(key, _)| key);
    keys.filter_map(|key| Some(Warning::new(key, reason(key)?, WarningKind::Unknown)))
        .take(MAX_UNKNOWN_KEYS)
        .collect()
}

/// Returns a warning message if `rest`, which has the form `ALIAS.KEY`, does not start with an alias in `list`.
fn unlisted_alias_warning(config: &ConfigMap, list: &str, rest: &str) -> Option<String> {
    if aliases(config, list).any(|alias| below(rest, alias).is_some()) {
        return None;
    }
    let Some((alias, _)) = rest.split_once('.') else {
        return Some(format!(
            "unknown key, so it has no effect; the form is `{list}.ALIAS.KEY`"
        ));
    };
    let advice = match spelling::closest(alias, aliases(config, list)) {
        Some(meant) => format!("did you mean `{meant}`?"),
        None => "add it there".to_owned(),
    };
    Some(format!(
        "has no effect, because `{list}` does not list `{alias}`; {advice}"
    ))
}

pub(super) fn aliases<'c>(config: &'c ConfigMap, list: &str) -> impl Iterator<Item = &'c str> + use<'c> {
    let listed = config.get(list).unwrap_or_default().split(',');
    listed.map(str::trim).filter(|alias| !alias.is_empty())
}

fn below<'k>(key: &'k str, prefix: &str) -> Option<&'k str> {
    key.strip_prefix(prefix)?.strip_prefix('.')
}
