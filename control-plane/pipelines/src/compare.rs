//! Compares a requested pipeline with the stored connectors.

use std::collections::BTreeSet;

use towpath_rest::shell_word;
use towpath_types::ConnectorConfig;
use towpath_types::copy::CASTS;
use towpath_types::references::is_reference;

use crate::cluster::{StoredConnector, StoredConnectors};
use crate::parameters::is_password;
use crate::pipeline::{Connector, Pipeline, TASKS};
use crate::report::{Code, Finding, listed};
use crate::shaping::{RuleKind, TABLE_RULE_KEYS};
use crate::targets::sinks_of;

/// The key in which `kcctl apply` notes where a connector came from.
pub(crate) const SOURCE_KEY: &str = "kcctl.source";
/// Starts a reference to a Kubernetes Secret in Strimzi.
const SECRET_REFERENCE: &str = "${strimzisecrets:";

/// Returns a clause for each connector of an existing pipeline that differs or is missing. Ordered sinks can be
/// added, and [`updates`] do not count.
pub(crate) fn differences(pipeline: &Pipeline, stored: &StoredConnectors) -> Vec<String> {
    let exists = pipeline
        .connectors()
        .any(|connector| stored.contains_key(&connector.name))
        || sinks_of(stored, &pipeline.source.name).next().is_some();
    let difference = |connector: &Connector| {
        let name = &connector.name;
        let Some(stored) = stored.get(name) else {
            let is_added = pipeline.is_ordered() && *name != pipeline.source.name;
            return (exists && !is_added).then(|| format!("connector \"{name}\" is missing"));
        };
        let keys = differing_keys(connector, stored);
        (!keys.is_empty()).then(|| format!("connector \"{name}\" differs in {}", listed(&keys)))
    };
    pipeline.connectors().filter_map(difference).collect()
}

/// Reports a stored connector that is in the other format. Only a switch may change the format, because the sink must
/// take over the target.
pub(crate) fn other_format(pipeline: &Pipeline, stored: &StoredConnectors) -> Option<Finding> {
    let mut existing = pipeline
        .connectors()
        .filter_map(|connector| stored.get(&connector.name));
    if existing.all(|connector| connector.config.is_ordered_copy() == pipeline.is_ordered()) {
        return None;
    }

    let name = &pipeline.name;
    let (how, fix) = if pipeline.is_ordered() {
        (
            "with a topic per table",
            format!("omit `--ordered`, or switch the pipeline with `kcctl patch pipeline {name} --ordered`"),
        )
    } else {
        (
            "as an ordered copy, and its format cannot be changed",
            "use `--ordered`".to_owned(),
        )
    };

    let message = format!("nothing was changed: pipeline \"{name}\" was created {how}");
    Some(
        Finding::general(message)
            .with_code(Code::OtherFormat)
            .with_fix(fix),
    )
}

fn differing_keys(wanted: &Connector, stored: &StoredConnector) -> Vec<String> {
    let keys: BTreeSet<_> = wanted.config.keys().chain(stored.config.keys()).collect();
    let updates = updates(wanted, stored);

    let is_optional = |key: &str| wanted.optional.iter().any(|client| client.key == key);
    let is_secret = |key: &str| wanted.secrets().any(|(secret, _)| secret == key);
    let changed_rules = |key: &str| {
        let mut kinds = RuleKind::ALL.into_iter();
        kinds.find(|kind| kind.key() == key && kind.rules(&wanted.config) != kind.rules(&stored.config))
    };

    let differs = |key: &&str| match stored.config.get(key) {
        _ if TABLE_RULE_KEYS.contains(key) => changed_rules(key).is_some(),
        _ if ["name", SOURCE_KEY].contains(key) => false,
        _ if updates.contains_key(key) => false,
        None => wanted.config.contains_key(key) && !is_optional(key),
        // Ignore what the resources of `--strimzi` change: they spell out this default, and have references instead of
        // passwords.
        Some("1") if *key == TASKS && !wanted.config.contains_key(key) => false,
        Some(value) if value.starts_with(SECRET_REFERENCE) && is_secret(key) => false,
        value => value != wanted.config.get(key),
    };

    let quoted = |key: &str| match (changed_rules(key), stored.config.get(key)) {
        (Some(kind), _) => format!("`{}` (it has {})", kind.field(), kind.options(&stored.config)),
        (None, Some(rules)) if key == CASTS && !rules.is_empty() => {
            let rules = shell_word(rules);
            format!("`{key}` (to keep its rules, add `--cast {rules}` before any new ones)")
        }
        _ => format!("`{key}`"),
    };
    keys.into_iter().filter(differs).map(quoted).collect()
}

/// What a repeated request changes in a stored connector: passwords, added cast rules, the searchable tables, and the
/// connector's changeable keys.
pub(crate) fn updates(wanted: &Connector, stored: &StoredConnector) -> ConnectorConfig {
    let settings = wanted
        .config
        .iter()
        .filter_map(|(key, value)| Some((key, value?)));
    let passwords = settings.filter(|(key, new)| {
        let old = stored.config.get(key).unwrap_or_default();
        // Never replace a reference with a literal, because a password that is kept in a config provider must not end
        // up in the configuration.
        is_password(key) && old != *new && (is_reference(new) || !is_reference(old))
    });
    let searchable = crate::searchable::KEYS.into_iter().filter_map(|key| {
        let new = wanted.config.get(key)?;
        (stored.config.get(key) != Some(new)).then_some((key, new))
    });
    let mut updates: ConnectorConfig = passwords
        .chain(extended_casts(wanted, stored).map(|casts| (CASTS, casts)))
        .chain(searchable)
        .collect();

    let changeable = wanted.changeable.iter().map(|key| (key, wanted.config.get(key)));
    let changed = changeable.filter(|(key, new)| *new != stored.config.get(key));
    updates.extend(changed.map(|(key, new)| (key.clone(), new.map(str::to_owned))));
    updates
}

/// Returns the sink's cast rules only if they add to the stored ones, so that a rule that the user forgot to repeat
/// does not retype or park a table.
fn extended_casts<'a>(sink: &'a Connector, stored: &StoredConnector) -> Option<&'a str> {
    let new = sink.config.get(CASTS)?;
    let old = stored.config.get(CASTS).unwrap_or_default();
    let is_kept = |rule: &str| new.split(',').any(|other| other.trim() == rule.trim());
    (new != old && old.split_terminator(',').all(is_kept)).then_some(new)
}

/// Whether the request creates the connector or changes it.
pub(crate) fn is_affected(wanted: &Connector, stored: &StoredConnectors) -> bool {
    stored
        .get(&wanted.name)
        .is_none_or(|stored| !updates(wanted, stored).is_empty())
}

pub(crate) fn is_unchanged(wanted: &Connector, stored: &StoredConnector) -> bool {
    differing_keys(wanted, stored).is_empty() && updates(wanted, stored).is_empty()
}
