//! Decides what a repeated request keeps of a stored pipeline, and what it changes. A rule that hides data stays until
//! a request replaces or removes it, so that forgetting an option exposes nothing.

use std::collections::BTreeMap;
use std::sync::Arc;

use towpath_rest::shell_word;
use towpath_types::ConnectorConfig;
use towpath_types::copy::{CASTS, DERIVED_TABLES};
use towpath_wire::v1::{CreatePipelineRequest, UpdateRules};

use crate::cluster::StoredConnectors;
use crate::columns::{self, ColumnEdit, ColumnRule};
use crate::error::{Field, RequestError};
use crate::glob::{self, Glob};
use crate::pipeline::{Connector, Pipeline};
use crate::report::{Code, Finding};
use crate::shaping::RuleKind;
use crate::tables::{FILTERS, Selection};
use crate::targets::sinks_of;
use crate::{compare, derived};

/// The changed keys of each connector. A key that is null is removed.
pub(crate) type Patches = BTreeMap<String, ConnectorConfig>;

/// The part of a request that depends on the stored pipeline.
pub(crate) struct Repetition {
    columns: ColumnEdit,
    /// Without this, a request can change only the column rules.
    update: Option<UpdateRules>,
}

impl Repetition {
    pub(crate) fn from_request(request: &CreatePipelineRequest) -> Result<Self, RequestError> {
        Ok(Self {
            columns: ColumnEdit::from_creation(request)?,
            update: request.update_rules.clone(),
        })
    }

    /// Adds the column rules, and the stored rules and tables that stay. Call this after the sinks have their names.
    pub(crate) fn complete(
        &self,
        pipeline: &mut Pipeline,
        stored: &StoredConnectors,
    ) -> Result<(), RequestError> {
        if !pipeline.is_ordered() {
            return Ok(());
        }
        let Some(source) = stored.get(&pipeline.source.name) else {
            let config = &mut pipeline.source.config;
            self.columns.apply(ColumnRule::all(config), config);
            let is_new = sinks_of(stored, &pipeline.source.name).next().is_none();
            return if is_new { derived::select(pipeline) } else { Ok(()) };
        };

        self.keep_columns(pipeline, &source.config);
        if let Some(update) = &self.update {
            keep_rules(pipeline, stored, update);
        }

        let is_derived = derived::is_derived(&source.config);
        if is_derived {
            pipeline.source.config.insert(DERIVED_TABLES, "true");
        }
        let is_custom = FILTERS.iter().any(|key| pipeline.source.custom.contains(*key));
        if !is_custom && (is_derived || self.update.is_some()) {
            self.keep_tables(pipeline, &source.config)?;
            if pipeline.has_default_tables {
                derived::follow_rules(pipeline, stored, &[]);
            }
        }
        Ok(())
    }

    /// Returns the changes of tables and rules that the request may make.
    pub(crate) fn patches(&self, pipeline: &Pipeline, stored: &StoredConnectors) -> Patches {
        if !pipeline.is_ordered() || !stored.contains_key(&pipeline.source.name) {
            return Patches::new();
        }

        // A command that omits a target is usually meant to add another one, and not to change the rules.
        let mut sinks = sinks_of(stored, &pipeline.source.name);
        let changes_rules = self.update.is_some()
            && sinks.all(|(name, _)| pipeline.sinks.iter().any(|sink| sink.name == name));

        let patch = |connector: &Connector| {
            let old = &stored.get(&connector.name)?.config;
            let new = &connector.config;
            let changes_columns = columns::handwritten(old) == columns::handwritten(new);
            let may_change = |key: &&str| match RuleKind::ALL.into_iter().find(|kind| kind.key() == *key) {
                Some(kind) => changes_rules && kind.is_replaced(new, old),
                None if FILTERS.contains(key) => self.update.is_some(),
                None => changes_columns && columns::is_rule_key(key),
            };

            let changed = old
                .keys()
                .chain(new.keys())
                .filter(|key| old.get(key) != new.get(key));
            let changed = changed.filter(may_change);
            let mut patch = ConnectorConfig::new();
            patch.extend(changed.map(|key| (key.to_owned(), new.get(key).map(str::to_owned))));
            (!patch.is_empty()).then(|| (connector.name.clone(), patch))
        };
        pipeline.connectors().filter_map(patch).collect()
    }

    fn keep_columns(&self, pipeline: &mut Pipeline, stored: &ConnectorConfig) {
        // `--source-config` can have the expressions of rules too.
        let custom = ColumnRule::all(&pipeline.source.config);
        let mut earlier = ColumnRule::all(stored);
        let new: Vec<_> = custom
            .iter()
            .filter(|rule| !earlier.contains(rule))
            .cloned()
            .collect();
        earlier.extend(new);

        let kept = self.columns.apply(earlier, &mut pipeline.source.config);
        for rule in kept.iter().filter(|rule| !custom.contains(rule)) {
            let removal = match self.update {
                Some(_) => format!("add `{}`", rule.removal()),
                None => format!("run `kcctl patch pipeline {} {}`", pipeline.name, rule.removal()),
            };
            pipeline.warnings.push(kept_rule(&rule.option(), &removal));
        }
    }

    /// Keeps the stored exclusions, and without `--tables` also the stored globs.
    fn keep_tables(&self, pipeline: &mut Pipeline, stored: &ConnectorConfig) -> Result<(), RequestError> {
        if FILTERS
            .iter()
            .all(|key| pipeline.source.config.get(key) == stored.get(key))
        {
            return Ok(());
        }
        let Some(old) = Selection::from_source(stored, pipeline.implied()) else {
            keep_handwritten_filters(pipeline, stored);
            return Ok(());
        };

        let readmitted = self
            .update
            .as_ref()
            .map_or(&[][..], |update| &update.remove_exclude_tables);
        let schema = pipeline.default_schema();
        let readmitted = glob::parse_lists(readmitted, schema.as_deref(), Field("remove_exclude_tables"))?;
        let earlier = old.exclusions();
        let mut excluded = earlier.clone();
        excluded.retain(|glob| {
            pipeline.excluded.contains(glob) || !readmitted.iter().any(|one| one.covers(glob))
        });

        if self.update.is_some() {
            for glob in excluded.iter().filter(|glob| !pipeline.excluded.contains(glob)) {
                let value = shell_word(&glob.escaped());
                let removal = format!("add `--remove-exclude-tables {value}`");
                pipeline
                    .warnings
                    .push(kept_rule(&format!("--exclude-tables {value}"), &removal));
            }
        }
        excluded.extend(
            pipeline
                .excluded
                .iter()
                .filter(|glob| !earlier.contains(glob))
                .cloned(),
        );

        let included = if pipeline.has_default_tables {
            if old.globs() != pipeline.included && !derived::is_derived(stored) {
                let globs: Vec<_> = old.globs().iter().map(Glob::escaped).collect();
                let option = format!("--tables {}", shell_word(&globs.join(",")));
                pipeline.warnings.push(kept_rule(&option, "add `--tables '*'`"));
            }
            old.globs()
        } else {
            pipeline.included.clone()
        };

        if included == old.globs() && excluded == earlier {
            pipeline.select(&old);
        } else {
            pipeline.select(&Selection::new(included, excluded, pipeline.implied())?);
        }
        Ok(())
    }
}

/// Returns the connectors as they are after the patches.
pub(crate) fn patched(stored: &StoredConnectors, patches: &Patches) -> StoredConnectors {
    let mut all = stored.clone();
    for (name, patch) in patches {
        let Some(connector) = all.get_mut(name) else {
            continue;
        };
        let config = Arc::make_mut(&mut connector.config);
        for (key, value) in patch.iter() {
            if let Some(value) = value {
                config.insert(key, value);
            } else {
                config.remove(key);
            }
        }
    }
    all
}

/// Returns the request's other changes, such as passwords and addresses, without which a check or a patch could not
/// log in. It omits the cast rules, which have the target schemas.
pub(crate) fn settings(pipeline: &Pipeline, stored: &StoredConnectors) -> Patches {
    let patch = |connector: &Connector| {
        let mut updates = compare::updates(connector, stored.get(&connector.name)?);
        updates.remove(CASTS);
        Some((connector.name.clone(), updates))
    };
    pipeline.connectors().filter_map(patch).collect()
}

/// Keeps the stored conditions and embedded fields that the request does not name.
fn keep_rules(pipeline: &mut Pipeline, stored: &StoredConnectors, update: &UpdateRules) {
    let schema = pipeline.default_schema().unwrap_or_default();
    let kinds = [
        (RuleKind::Condition, &update.remove_conditions, "--remove-where"),
        (RuleKind::Embed, &update.remove_embeds, "--remove-embed"),
    ];

    for connector in pipeline.sinks.iter_mut().chain([&mut pipeline.source]) {
        let Some(old) = stored.get(&connector.name) else {
            continue;
        };
        for (kind, removed, option) in kinds {
            for rule in kind.keep(&mut connector.config, &old.config, removed, &schema) {
                let subject = shell_word(&kind.subject(rule, &[]).join("."));
                let own = format!("{} {}", kind.field(), shell_word(rule));
                pipeline
                    .warnings
                    .push(kept_rule(&own, &format!("add `{option} {subject}`")));
            }
        }
    }
}

fn keep_handwritten_filters(pipeline: &mut Pipeline, stored: &ConnectorConfig) {
    if !pipeline.has_default_tables || !pipeline.excluded.is_empty() {
        return;
    }

    for key in FILTERS {
        pipeline.source.config.remove(key);
        if let Some(list) = stored.get(key) {
            pipeline.source.config.insert(key, list);
            let option = format!("--source-config {}", shell_word(&format!("{key}={list}")));
            pipeline.warnings.push(kept_rule(&option, "add `--tables '*'`"));
        }
    }
}

fn kept_rule(option: &str, removal: &str) -> Finding {
    Finding::general(format!("the earlier `{option}` still applies"))
        .with_code(Code::KeptRule)
        .with_fix(format!(
            "keep giving it, because a recreated pipeline would lack it; to remove it, {removal}"
        ))
}
