//! Parses `include.list` and `exclude.list`, and selects the fields to convert for each topic and table.

use std::collections::HashMap;

use towpath_builtins::transforms::SchemaCache;
use towpath_connect::config_def::{ConfigValue, invalid};
use towpath_connect::{ConfigMap, Result, SchemaRef};

use super::temporal::Temporal;
use crate::debezium::envelope::{AFTER, BEFORE, SOURCE};
use crate::debezium::release;

const TOPIC: &str = "topic";
const PARTS: [&str; 3] = [BEFORE, AFTER, SOURCE];

/// The parsed rules. Each name maps to an index in `selections`.
#[derive(Debug, Default)]
pub(super) struct Rules {
    topics: HashMap<String, usize>,
    tables: HashMap<String, usize>,
    /// Names without a prefix, which match a topic or a table.
    names: HashMap<String, usize>,
    selections: Vec<Vec<Selection>>,
    /// The selection for events that match no rule.
    unmatched: Vec<Selection>,
    /// Whether `unmatched` applies only to events that name a table.
    unmatched_needs_table: bool,
}

/// The fields to convert in one part of an event.
#[derive(Debug)]
pub(super) struct Selection {
    /// `before`, `after` or `source`.
    pub(super) part: &'static str,
    listed: Vec<String>,
    /// Whether the listed fields are the ones that are not converted.
    excludes: bool,
    /// Whether `ts_ms`, `ts_us` and `ts_ns` count as timestamps.
    has_epochs: bool,
    has_warned: bool,
    fields: SchemaCache<Vec<(usize, Temporal)>>,
}

fn is_prefix(word: &str) -> bool {
    word.eq_ignore_ascii_case(SOURCE) || word.eq_ignore_ascii_case(TOPIC)
}

/// Validates a list of rules.
pub(super) fn check(key: &str, value: &ConfigValue) -> Result<(), String> {
    let ConfigValue::List(rules) = value else {
        return Ok(());
    };
    // As in Debezium, a trailing comma is allowed.
    let rules = rules.strip_suffix(&[String::new()]).unwrap_or(rules);
    let is_malformed = |rule: &&String| {
        rule.split(':').count() > 3 || rule.split(':').any(str::is_empty) || rule.contains(['*', '|', '\\'])
    };
    rules.iter().find(is_malformed).map_or(Ok(()), |rule| {
        let problem = format!(
            "`{rule}` is not a rule; use `source:TABLE`, `topic:TOPIC` or `NAME`, each with an optional `:FIELD` \
             and without patterns"
        );
        Err(invalid(key, value, &problem))
    })
}

/// Whether a rule has the form `NAME:FIELD:MORE`. Debezium accepts it and ignores the third part.
pub(super) fn has_ignored_part(rule: &str) -> bool {
    matches!(rule.trim().split(':').collect::<Vec<_>>()[..], [first, _, _] if !is_prefix(first))
}

impl Rules {
    /// Parses the rules. At most one of the lists may have rules, and they must have passed [`check`].
    pub(super) fn new(include: &[String], exclude: &[String], config: &ConfigMap) -> Self {
        let mut rules = Self::default();
        let mut fields: Vec<Vec<&str>> = Vec::new();
        let mut prefix = "";
        for rule in include.iter().chain(exclude).filter(|rule| !rule.is_empty()) {
            let mut words = rule.split(':');
            let mut name = words.next().unwrap_or_default();
            if is_prefix(name)
                && let Some(next) = words.next()
            {
                prefix = name;
                name = next;
            }

            // As in Debezium, a prefix that is not in lower case matches both topics and tables.
            let names = match prefix {
                TOPIC => &mut rules.topics,
                SOURCE => &mut rules.tables,
                _ => &mut rules.names,
            };
            let index = *names.entry(name.to_owned()).or_insert_with(|| {
                fields.push(Vec::new());
                fields.len() - 1
            });
            fields[index].extend(words.next());
        }

        let excludes = include.is_empty();
        let has_epochs = release::is_before(config, 3, 4) != Some(true);
        let selections = fields.iter().map(|fields| match (fields.is_empty(), excludes) {
            (true, true) => Vec::new(),
            (true, false) => all_columns(),
            (false, _) => select(fields, excludes, has_epochs),
        });
        rules.selections = selections.collect();

        // Before 3.0.5, `include.list` restricts only the tables that it names.
        if excludes || release::is_before_patch(config, (3, 0, 5)) {
            rules.unmatched = all_columns();
            rules.unmatched_needs_table = !excludes;
        }
        rules
    }

    /// Returns what to convert in an event.
    pub(super) fn select(&mut self, topic: &str, table: Option<&str>) -> &mut [Selection] {
        let found = self.topics.get(topic);
        let found = found.or_else(|| self.tables.get(table?));
        let found = found.or_else(|| self.names.get(topic));
        match found.or_else(|| self.names.get(table?)) {
            Some(&index) => &mut self.selections[index],
            None if self.unmatched_needs_table && table.is_none() => &mut [],
            None => &mut self.unmatched,
        }
    }
}

fn all_columns() -> Vec<Selection> {
    select(&[], true, false)
}

/// Splits the field names in a topic's or table's rules into a selection for each part of an event: `before`, `after`
/// and `source`.
fn select(fields: &[&str], excludes: bool, has_epochs: bool) -> Vec<Selection> {
    let selections = PARTS.into_iter().map(|part| {
        let listed = fields.iter().filter_map(|field| match field.split_once('.') {
            Some((first, name)) if PARTS.contains(&first) => (first == part).then(|| name.to_owned()),
            _ => (part != SOURCE).then(|| (*field).to_owned()),
        });
        Selection {
            part,
            listed: listed.collect(),
            excludes,
            has_epochs: has_epochs && part == SOURCE,
            has_warned: false,
            fields: SchemaCache::new(),
        }
    });
    // `source` is converted only if a rule names one of its fields.
    selections
        .filter(|selection| !selection.listed.is_empty() || (excludes && selection.part != SOURCE))
        .collect()
}

impl Selection {
    /// Returns the index and type of each field to convert.
    pub(super) fn fields(&mut self, schema: &SchemaRef) -> Result<&[(usize, Temporal)]> {
        let fields = self.fields.get_or_make(schema, |schema| {
            let mut found = Vec::new();
            for field in schema.fields() {
                if self.listed.iter().any(|name| **name == *field.name) == self.excludes {
                    continue;
                }
                match Temporal::from_field(field, self.has_epochs) {
                    Some(temporal) => found.push((field.index, temporal)),
                    None if !self.excludes && !self.has_warned => {
                        self.has_warned = true;
                        tracing::warn!(
                            field = %field.name,
                            "`include.list` names a field that is not converted, because it is not a timestamp or a zoned time"
                        );
                    }
                    None => {}
                }
            }
            Ok(found)
        })?;
        Ok(fields)
    }
}
