//! Derives a search pipeline's tables from its rules, so that other tables never enter the stream.

use std::collections::BTreeSet;

use towpath_types::ConnectorConfig;
use towpath_types::copy::{self, DERIVED_TABLES};

use crate::cluster::StoredConnectors;
use crate::endpoint::Engine;
use crate::error::RequestError;
use crate::glob::Glob;
use crate::pipeline::Pipeline;
use crate::shaping::{QUOTES, RuleKind, split};
use crate::tables::{Selection, Table};
use crate::targets::sinks_of;

/// The tables that a pipeline's rules name.
#[derive(Default)]
struct Named {
    /// The tables that have a condition or an embedded field.
    subjects: BTreeSet<Table>,
    joined: BTreeSet<Table>,
}

pub(crate) fn is_derived(source: &ConnectorConfig) -> bool {
    copy::is_enabled(source.get(DERIVED_TABLES))
}

/// Selects only the named tables, if the new pipeline embeds rows, has only search targets, and lacks `--tables`.
pub(crate) fn select(pipeline: &mut Pipeline) -> Result<(), RequestError> {
    let is_search = |sink: &ConnectorConfig| Engine::from_sink(sink).is_some_and(Engine::is_search);
    let is_due = pipeline.has_default_tables
        && pipeline.sinks.iter().all(|sink| is_search(&sink.config))
        && pipeline.sink().config.contains_key(copy::EMBED);
    let Some(schema) = pipeline.default_schema().filter(|_| is_due) else {
        return Ok(());
    };

    let named = Named::read(pipeline.connectors().map(|connector| &connector.config), &schema);
    let globs = named.all().map(Glob::from_table).collect();
    let selection = Selection::new(globs, pipeline.excluded.clone(), pipeline.implied())?;
    pipeline.select(&selection);
    pipeline.source.config.insert(DERIVED_TABLES, "true");
    pipeline.has_default_tables = false;
    Ok(())
}

/// Selects the tables that only the new rules name, and omits those that only removed rules have joined, unless they
/// are `wanted`. Returns whether it has added a table.
pub(crate) fn follow_rules(pipeline: &mut Pipeline, stored: &StoredConnectors, wanted: &[Glob]) -> bool {
    let source = stored
        .get(&pipeline.source.name)
        .filter(|source| is_derived(&source.config));
    let (Some(source), Some(schema), Some(mut selection)) =
        (source, pipeline.default_schema(), pipeline.selection())
    else {
        return false;
    };

    let sinks: Vec<_> = sinks_of(stored, &pipeline.source.name).collect();
    let before = sinks.iter().map(|(_, config)| *config).chain([&*source.config]);
    let before = Named::read(before, &schema);
    let omitted = sinks
        .iter()
        .filter(|(name, _)| pipeline.sinks.iter().all(|sink| sink.name != *name));
    let after = pipeline.connectors().map(|connector| &connector.config);
    let after = Named::read(after.chain(omitted.map(|(_, config)| *config)), &schema);

    let unused = before.joined.difference(&before.subjects);
    for table in unused.filter(|table| !after.has(table)).map(Glob::from_table) {
        if !wanted.iter().any(|glob| glob.covers(&table)) {
            selection.forget(&table);
        }
    }

    let exclusions = selection.exclusions();
    let mut has_added = false;
    for table in after
        .all()
        .filter(|table| !before.has(table))
        .map(Glob::from_table)
    {
        if !selection.may_select(&table) && !exclusions.iter().any(|glob| glob.covers(&table)) {
            selection.add(&table);
            has_added = true;
        }
    }

    // An empty list would select every table.
    if !selection.is_empty() {
        pipeline.select(&selection);
    }
    has_added
}

impl Named {
    /// Reads the connectors' rules. `schema` is the default for their subjects.
    fn read<'a>(connectors: impl Iterator<Item = &'a ConnectorConfig>, schema: &str) -> Self {
        let mut named = Self::default();
        for config in connectors {
            for rule in RuleKind::Condition.rules(config) {
                named
                    .subjects
                    .extend(table(&RuleKind::Condition.subject(rule, &[]), schema));
            }

            for rule in RuleKind::Embed.rules(config) {
                let mut subject = RuleKind::Embed.subject(rule, &[]);
                subject.pop();
                if let Some(root) = table(&subject, schema) {
                    named.joined.extend(joined_tables(rule, &root.schema));
                    named.subjects.insert(root);
                }
            }
        }
        named
    }

    fn all(&self) -> impl Iterator<Item = &Table> {
        self.subjects.union(&self.joined)
    }

    fn has(&self, table: &Table) -> bool {
        self.subjects.contains(table) || self.joined.contains(table)
    }
}

/// Returns the table with which each join of a rule starts. The sink reports a malformed rule.
fn joined_tables(rule: &str, schema: &str) -> Vec<Table> {
    let parts = split(rule, &[':'], &QUOTES);
    let mut tables = Vec::new();
    let mut depth = 0;
    for piece in split(parts.get(1).copied().unwrap_or_default(), &[','], &QUOTES) {
        // A piece that starts within parentheses is a column.
        if depth == 0 {
            let words = split(piece, &[' ', '\t', '\r', '\n', '('], &QUOTES);
            let name = split(words.first().copied().unwrap_or_default(), &['.'], &QUOTES);
            let name: Vec<_> = name.iter().map(|part| part.trim_matches(['"', '`'])).collect();
            tables.extend(table(&name, schema));
        }
        depth += split(piece, &['('], &QUOTES).len();
        depth = depth.saturating_sub(split(piece, &[')'], &QUOTES).len());
    }
    tables
}

fn table(parts: &[&str], default_schema: &str) -> Option<Table> {
    let (schema, name) = match *parts {
        [name] => (default_schema, name),
        [schema, name] => (schema, name),
        _ => return None,
    };
    (!schema.is_empty() && !name.is_empty()).then(|| Table {
        schema: schema.to_owned(),
        name: name.to_owned(),
    })
}
