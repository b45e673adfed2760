//! Chooses the tables that a search sink with `--embed` makes searchable: `copy.embed.only` for a new sink, and the
//! entries of `copy.searchable.tables`.

use std::collections::BTreeSet;

use towpath_types::ConnectorConfig;
use towpath_types::copy::{self, EMBED, EMBED_ONLY, SEARCHABLE};
use towpath_types::sql::postgres::quote_identifier;

use crate::cluster::StoredConnectors;
use crate::endpoint::Engine;
use crate::glob::Glob;
use crate::pipeline::{Connector, Pipeline};
use crate::report::Finding;
use crate::shaping::RuleKind;
use crate::tables::{EXCLUDE_LIST, INCLUDE_LIST, Selection, Table};
use crate::targets::sinks_of;

/// The keys that a repeated request may change in a stored sink.
pub(crate) const KEYS: [&str; 2] = [EMBED_ONLY, SEARCHABLE];

/// Sets the keys of a request's sinks, unless `--sink-config` does. A stored sink keeps its values. Returns a warning
/// for each stored sink that predates `copy.embed.only`.
pub(crate) fn choose(pipeline: &mut Pipeline, stored: &StoredConnectors) -> Vec<Finding> {
    let mut warnings = Vec::new();
    let named = named_tables(pipeline);
    let added = added_tables(pipeline, stored);
    let inherited = restricted_list(stored, &pipeline.source.name);

    let is_search = |sink: &Connector| Engine::from_sink(&sink.config).is_some_and(Engine::is_search);
    let has_search = pipeline.sinks.iter().any(is_search);

    for sink in &mut pipeline.sinks {
        // `--sink-config` applies to all targets, but these keys are meant only for the search engines among them.
        if has_search && !is_search(sink) {
            for key in KEYS {
                sink.config.remove(key);
            }
            continue;
        }

        let old = stored.get(&sink.name).map(|old| &*old.config);
        for key in KEYS.into_iter().filter(|key| !sink.custom.contains(*key)) {
            if let Some(value) = old.and_then(|old| old.get(key)) {
                sink.config.insert(key, value);
            }
        }

        // Without `--embed`, an added target would expose the tables that the other targets only join.
        let is_unrestricted = !sink.config.contains_key(EMBED) && !sink.config.contains_key(EMBED_ONLY);
        if let Some(list) = &inherited
            && old.is_none()
            && is_search(sink)
            && is_unrestricted
        {
            sink.config.insert(EMBED_ONLY, "true");
            if !sink.custom.contains(SEARCHABLE) {
                sink.config.insert(SEARCHABLE, list.as_str());
                extend_list(sink, None, &added);
            }
            warnings.push(lacks_embeds(sink));
            continue;
        }

        if sink.config.contains_key(EMBED) && !sink.config.contains_key(EMBED_ONLY) {
            if old.is_some() {
                warnings.push(all_searchable(sink));
                keep_searchable(sink, old);
            } else {
                sink.config.insert(EMBED_ONLY, "true");
            }
        }
        if !sink.custom.contains(SEARCHABLE) {
            extend_list(sink, old, if old.is_some() { &added } else { &named });
        }
    }
    warnings
}

/// Updates the sinks' lists after a change of the pipeline's tables or rules.
pub(crate) fn follow_change(pipeline: &mut Pipeline, stored: &StoredConnectors) {
    let added = added_tables(pipeline, stored);
    for sink in &mut pipeline.sinks {
        let old = stored.get(&sink.name).map(|old| &*old.config);
        keep_searchable(sink, old);
        extend_list(sink, old, &added);
    }
}

/// Keeps every table searchable when a stored sink gets its first rule. The user has already chosen to search them.
fn keep_searchable(sink: &mut Connector, old: Option<&ConnectorConfig>) {
    let is_first_rule = sink.config.contains_key(EMBED) && old.is_some_and(|old| !old.contains_key(EMBED));
    if is_first_rule && !sink.config.contains_key(EMBED_ONLY) {
        sink.config.insert(EMBED_ONLY, "false");
    }
}

/// Whether a sink keeps the index of a table that no rule names.
fn keeps_index(sink: &ConnectorConfig, table: &Table) -> bool {
    let names = [entry(&[&table.schema, &table.name]), entry(&[&table.name])];
    let mut listed = sink.get(SEARCHABLE).unwrap_or_default().split(',');
    !copy::is_enabled(sink.get(EMBED_ONLY)) || listed.any(|one| names.iter().any(|name| name == one.trim()))
}

/// Whether a sink makes all copied columns of the table searchable.
pub(crate) fn indexes(sink: &ConnectorConfig, table: &Table) -> bool {
    let names = [entry(&[&table.schema, &table.name]), entry(&[&table.name])];
    Engine::from_sink(sink).is_some_and(Engine::is_search)
        && (keeps_index(sink, table) || roots(sink).iter().any(|root| names.contains(root)))
}

/// Lists the tables that are searchable in the stored sinks with `copy.embed.only`. `None` without such a sink.
fn restricted_list(stored: &StoredConnectors, source: &str) -> Option<String> {
    let mut sinks: Vec<_> = sinks_of(stored, source).map(|(_, config)| config).collect();
    sinks.retain(|config| copy::is_enabled(config.get(EMBED_ONLY)));

    let mut entries = BTreeSet::new();
    for config in &sinks {
        let listed = config.get(SEARCHABLE).unwrap_or_default();
        let listed = listed.trim().trim_end_matches(',');
        entries.extend((!listed.is_empty()).then(|| listed.to_owned()));
        entries.extend(roots(config));
    }
    (!sinks.is_empty()).then(|| Vec::from_iter(entries).join(","))
}

fn lacks_embeds(sink: &Connector) -> Finding {
    let message =
        "the added target gets only the tables that are searchable in the others, and no embedded fields";
    Finding::new(&sink.name, message).with_fix("to embed rows there too, repeat `--embed`")
}

fn all_searchable(sink: &Connector) -> Finding {
    let message =
        "every copied table is searchable with all its columns, even those that `--embed` only joins";
    let fix = format!(
        "add `--sink-config {EMBED_ONLY}=true` to this command, which removes all indexes except those of the \
         rules' first tables; or keep them with `{EMBED_ONLY}=false`"
    );
    Finding::new(&sink.name, message).with_fix(fix)
}

/// The tables that the user selects without a wildcard.
fn named_tables(pipeline: &Pipeline) -> Vec<Table> {
    let selection = pipeline.selection().filter(|_| !pipeline.has_default_tables);
    selection
        .map(|selection| selection.literal_tables())
        .unwrap_or_default()
}

/// The named tables that the stored source does not select. Only these become searchable in a stored sink, so that
/// removing a rule does not expose the table that it has joined.
fn added_tables(pipeline: &Pipeline, stored: &StoredConnectors) -> Vec<Table> {
    let old = stored.get(&pipeline.source.name).and_then(|source| {
        let config = &source.config;
        Selection::from_lists(
            config.get(INCLUDE_LIST)?,
            config.get(EXCLUDE_LIST),
            pipeline.implied(),
        )
    });

    let selection = pipeline.selection();
    let mut tables = selection.map_or_else(Vec::new, |new| new.literal_tables());
    tables.retain(|table| {
        old.as_ref()
            .is_some_and(|old| !old.may_select(&Glob::from_table(table)))
    });
    tables
}

/// Lists the `named` tables that no rule mentions, and the tables that have lost their last rule.
fn extend_list(sink: &mut Connector, old: Option<&ConnectorConfig>, named: &[Table]) {
    if !copy::is_enabled(sink.config.get(EMBED_ONLY)) {
        return;
    }

    let rules = sink.config.get(EMBED).unwrap_or_default();
    let plain = named.iter().filter(|table| !mentions(rules, &table.name));
    let mut entries: BTreeSet<_> = plain.map(|table| entry(&[&table.schema, &table.name])).collect();
    if let Some(old) = old {
        entries.extend(roots(old).difference(&roots(&sink.config)).cloned());
    }

    let list = sink.config.get(SEARCHABLE).unwrap_or_default();
    entries.retain(|entry| list.split(',').all(|listed| listed.trim() != entry));
    if !entries.is_empty() {
        let kept = Some(list.trim().trim_end_matches(',')).filter(|list| !list.is_empty());
        let all: Vec<_> = kept
            .into_iter()
            .chain(entries.iter().map(String::as_str))
            .collect();
        let list = all.join(",");
        sink.config.insert(SEARCHABLE, list);
    }
}

/// The tables to which a sink's rules add fields.
fn roots(sink: &ConnectorConfig) -> BTreeSet<String> {
    let rules = RuleKind::Embed.rules(sink).into_iter();
    let subjects = rules.map(|rule| RuleKind::Embed.subject(rule, &[]));
    subjects
        .filter_map(|parts| Some(entry(parts.split_last()?.1)))
        .collect()
}

/// Whether the rules may name the table. A column with the same name counts too, which errs towards hiding the table.
fn mentions(rules: &str, table: &str) -> bool {
    let mut matches = rules.match_indices(table);
    table.contains(['"', '`'])
        || matches.any(|(at, _)| {
            let (before, rest) = rules.split_at(at);
            !before.ends_with(is_word_character)
                && !rest.split_at(table.len()).1.starts_with(is_word_character)
        })
}

fn entry(parts: &[&str]) -> String {
    let quoted = parts.iter().map(|part| {
        if part.chars().all(is_word_character) {
            return (*part).to_owned();
        }
        quote_identifier(part)
    });
    quoted.collect::<Vec<_>>().join(".")
}

fn is_word_character(character: char) -> bool {
    character.is_alphanumeric() || matches!(character, '_' | '$')
}
