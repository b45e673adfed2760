//! Validates transforms and predicates. For each declared alias, this covers `transforms.<alias>.type`, the version,
//! and the plugin's own keys under that prefix.

use std::cmp::Ordering;

use towpath_connect::config_def::{ConfigValue, Default, KeyResult};
use towpath_connect::{ConfigDef, ConfigKey, ConfigMap, PluginKind, Width};
use towpath_plugin_catalog::{InstalledPlugin, InstalledPlugins};

use super::framework::{self, VERSION_SUFFIX};
use super::plugin_keys::{self, Named};
use super::remote;
use super::report::{Checked, Report, evaluate};

/// A list of aliased plugins: either the transforms or the predicates.
#[derive(Clone, Copy, Debug)]
pub(super) struct Chain {
    /// The key that lists the aliases, which is also the prefix of their keys.
    key: &'static str,
    group: &'static str,
    title: &'static str,
    kind: PluginKind,
}

pub(super) const CHAINS: [Chain; 2] = [
    Chain {
        key: framework::TRANSFORMS,
        group: "Transforms",
        title: "Transformation",
        kind: PluginKind::Transformation,
    },
    Chain {
        key: framework::PREDICATES,
        group: "Predicates",
        title: "Predicate",
        kind: PluginKind::Predicate,
    },
];

/// The `order` of a plugin's first own key. The `type` and `plugin.version` keys come before it.
const FIRST_OWN_ORDER: i32 = 2;

const PREDICATE: &str = "predicate";
const NEGATE: &str = "negate";

/// Adds the keys of every declared alias.
pub(super) async fn add(report: &mut Report, chain: Chain, config: &ConfigMap, plugins: &InstalledPlugins) {
    let ConfigValue::List(declared) = report.value(chain.key).clone() else {
        return;
    };
    let mut seen: Vec<&String> = Vec::new();
    for alias in &declared {
        if !seen.contains(&alias) {
            seen.push(alias);
            Alias {
                chain,
                alias,
                config,
                plugins,
            }
            .add_to(report)
            .await;
        }
    }
}

struct Alias<'a> {
    chain: Chain,
    alias: &'a str,
    config: &'a ConfigMap,
    plugins: &'a InstalledPlugins,
}

impl Alias<'_> {
    async fn add_to(&self, report: &mut Report) {
        let type_key = self.type_key();
        let Named {
            result: mut class,
            plugin,
            problem,
        } = plugin_keys::look_up(&type_key, self.chain.kind, self.config, self.plugins);
        let version_key = plugin_keys::with_version_of(self.version_key(), plugin, self.plugins);
        let mut version = evaluate(&version_key, self.config);
        let (plugin, unmet) = match plugin_keys::in_version(&version, self.config, plugin, self.plugins) {
            Ok(found) => (found, None),
            Err(unmet) => (None, Some(unmet)),
        };

        let usable = problem.is_none() && unmet.is_none() && class.errors.is_empty();
        if let Some(unmet) = &unmet {
            version.errors.push(unmet.to_string());
        }
        // Report one error, preferring `negate` without a predicate. An unknown class is reported in addition.
        let unreadable = problem.is_some() && class.value == ConfigValue::Null;
        match (self.negates_nothing(), problem) {
            (None, Some(problem)) => class.errors.push(problem),
            (None, None) => class.errors.extend(unmet.map(|unmet| unmet.to_string())),
            (Some(negation), Some(problem)) if unreadable => class.errors.extend([problem, negation]),
            (Some(negation), _) => class.errors.push(negation),
        }
        report.put(Checked::new(type_key, class));
        report.put(Checked::new(version_key, version));
        if let Some(plugin) = plugin.filter(|_| usable) {
            for (key, result) in self.check_own_keys(plugin) {
                report.put(Checked::new(key, result));
            }
            self.check_remotely(plugin, report).await;
        }
    }

    async fn check_remotely(&self, plugin: &InstalledPlugin, report: &mut Report) {
        let prefix = self.prefix();
        let results = remote::results(plugin, &prefix, self.config, report, &format!("{prefix}type")).await;
        for result in results.into_iter().flatten() {
            if report.found(&result.name).is_some() {
                report.revise(result);
            }
        }
    }

    fn prefix(&self) -> String {
        format!("{}.{}.", self.chain.key, self.alias)
    }

    fn group(&self) -> String {
        format!("{}: {}", self.chain.group, self.alias)
    }

    fn type_key(&self) -> ConfigKey {
        let title = format!("{} type for {}", self.chain.title, self.alias);
        let classes = self.plugins.classes(self.chain.kind).map(str::to_owned).collect();
        ConfigKey::class(format!("{}type", self.prefix()))
            .high()
            .shown(&self.group(), 0, Width::Long, &title)
            .recommended(classes)
            .doc("The class: its full name, with `$Key` or `$Value` where there are such variants.")
    }

    fn version_key(&self) -> ConfigKey {
        let title = format!("{} version for {}", self.chain.title, self.alias);
        let name = format!("{}.{}{VERSION_SUFFIX}", self.chain.key, self.alias);
        framework::version_key(name)
            .high()
            .shown(&self.group(), 1, Width::Long, &title)
    }

    /// Returns the error message if `negate` is set without a predicate.
    fn negates_nothing(&self) -> Option<String> {
        let prefix = self.prefix();
        let set = |name: &str| self.config.contains_key(&format!("{prefix}{name}"));
        let alone = self.chain.kind == PluginKind::Transformation && set(NEGATE) && !set(PREDICATE);
        alone.then(|| {
            format!(
                "Config '{prefix}{NEGATE}' was provided but there is no config '{prefix}{PREDICATE}' defining a \
                 predicate to be negated."
            )
        })
    }

    /// Validates the plugin's keys and returns them prefixed, sorted and numbered. Parse errors name the full key, and
    /// validator errors name it without the prefix.
    fn check_own_keys(&self, plugin: &InstalledPlugin) -> Vec<(ConfigKey, KeyResult)> {
        let mut def = plugin.config_def();
        if self.chain.kind == PluginKind::Transformation {
            def = def.define(predicate_key()).define(negate_key());
        }
        let orders = FIRST_OWN_ORDER..;
        sorted(&def)
            .into_iter()
            .zip(orders)
            .map(|(key, order)| {
                let mut full = key.clone();
                full.name = format!("{}{}", self.prefix(), key.name);
                full.dependents = key
                    .dependents
                    .iter()
                    .map(|name| format!("{}{name}", self.prefix()))
                    .collect();
                full.group = Some(match &key.group {
                    Some(group) => format!("{}: {group}", self.group()),
                    None => self.group(),
                });
                full.order_in_group = order;
                full.validator = None;

                let mut result = evaluate(&full, self.config);
                if let Some(validator) = &key.validator
                    && let Err(message) = validator.check(&key.name, &result.value)
                {
                    result.errors.push(message);
                }
                (full, result)
            })
            .collect()
    }
}

fn predicate_key() -> ConfigKey {
    ConfigKey::string(PREDICATE)
        .default_null()
        .doc("The alias of the predicate that selects the records to which the transform applies.")
}

fn negate_key() -> ConfigKey {
    ConfigKey::boolean(NEGATE)
        .default("false")
        .doc("Whether the transform is applied to the records for which the predicate does not hold.")
}

/// Sorts keys by group (ungrouped first), position in the group, required before optional, importance, and name.
fn sorted(def: &ConfigDef) -> Vec<&ConfigKey> {
    let mut groups: Vec<&str> = Vec::new();
    for group in def.keys().iter().filter_map(|key| key.group.as_deref()) {
        if !groups.contains(&group) {
            groups.push(group);
        }
    }
    let place = |key: &ConfigKey| {
        key.group
            .as_deref()
            .and_then(|group| groups.iter().position(|known| *known == group))
    };
    let mut keys: Vec<&ConfigKey> = def.keys().iter().filter(|key| !key.internal).collect();
    keys.sort_by(|one, other| {
        place(one)
            .cmp(&place(other))
            .then(one.order_in_group.cmp(&other.order_in_group))
            .then_with(|| required_first(one, other))
            .then(one.importance.cmp(&other.importance))
            .then_with(|| one.name.cmp(&other.name))
    });
    keys
}

fn required_first(one: &ConfigKey, other: &ConfigKey) -> Ordering {
    let has_default = |key: &ConfigKey| key.default != Default::Required;
    has_default(one).cmp(&has_default(other))
}
