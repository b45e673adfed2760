//! Warns about filters, masks and other expressions that match nothing or have no effect. A mask that has no effect
//! publishes private data.

use std::collections::BTreeMap;

use towpath_connect::{ConfigMap, Finding, FindingKind, Severity, Type};

use super::{Findings, causes, listed};
use crate::filter::{Patterns, is_name};
use crate::layout::masked_key;
use crate::masks::Rule;
use crate::{CommonSettings, Table};

const TABLE_LIST: &str = "table.include.list";
const SNAPSHOT_LIST: &str = "snapshot.include.collection.list";
const KEY_COLUMNS: &str = "message.key.columns";
const BACKFILL_ADVICE: &str =
    "; after a grant or a rename, run `kcctl backfill` to read the table's existing rows";

/// The regular expressions of a configuration.
#[derive(Debug)]
pub struct Expressions<'a> {
    pub config: &'a ConfigMap,
    /// `schema` or `database`: the first word of the keys that select namespaces.
    pub namespace: &'a str,
    /// The key that gets the warning if no table is captured although no filter is set.
    pub fallback_key: &'a str,
    /// Which tables can be captured, as the end of a sentence.
    pub scope: &'a str,
    /// The qualified names of the signal tables, which are captured regardless of the filters.
    pub signal_tables: &'a [String],
    /// False if the connector is configured to capture something other than tables.
    pub needs_table: bool,
}

impl Expressions<'_> {
    /// Checks the expressions for tables against the qualified names of the captured ones. Returns whether there are
    /// expressions for [`Self::check_columns`].
    pub fn check_tables(&self, captured: &[String], findings: &mut Findings) -> bool {
        self.check_tables_except(captured, &[], findings)
    }

    /// Like [`Self::check_tables`], but an expression that matches only `excluded` tables is not a missing input.
    pub fn check_tables_except(
        &self,
        captured: &[String],
        excluded: &[String],
        findings: &mut Findings,
    ) -> bool {
        let mut inputs = captured.to_vec();
        inputs.retain(|name| !self.signal_tables.contains(name));
        if inputs.is_empty() && self.needs_table {
            self.report_no_table(findings);
        } else {
            let mut unmatched_tables = unmatched_expressions(self.config, TABLE_LIST, captured);
            if !unmatched_tables.is_empty() {
                findings.validation_only(TABLE_LIST, self.describe_unmatched(&unmatched_tables));
            }
            unmatched_tables.retain(|expression| !matches_any(expression, excluded));
            self.report_missing(unmatched_tables, findings);
            let unmatched_tables = unmatched_expressions(self.config, SNAPSHOT_LIST, captured);
            if !unmatched_tables.is_empty() {
                findings.warning(SNAPSHOT_LIST, self.describe_unmatched(&unmatched_tables));
            }
        }

        let has_columns = !inputs.is_empty() && self.config.iter().any(|(key, _)| names_columns(key));
        findings.captured = Some(inputs);
        has_columns
    }

    fn report_no_table(&self, findings: &mut Findings) {
        let Self { namespace, scope, .. } = *self;
        let keys = [
            TABLE_LIST,
            &format!("{namespace}.include.list"),
            "table.exclude.list",
            &format!("{namespace}.exclude.list"),
        ];
        let is_set = |key: &&str| self.config.get(key).is_some_and(|list| !list.trim().is_empty());
        let key = keys.into_iter().find(is_set).unwrap_or(self.fallback_key);

        let message = "no table is captured";
        let fix =
            format!("each expression in `{TABLE_LIST}` must match a whole `{namespace}.table` name {scope}");
        let warning = format!("{message}; {fix}");
        findings.classify(causes::NO_TABLE, key, &warning);
        findings.validation_only(key, warning);

        let message = match self.config.get(key).filter(|_| key != self.fallback_key) {
            Some(list) => format!("{message}: `{key}` is {}", quoted(&expressions(key, list))),
            None => message.to_owned(),
        };
        let fix = fix + self.backfill_advice();
        let finding = Finding::new(FindingKind::MissingInput, Severity::Failing, message, fix);
        findings.running_only(finding.with_key(key));
    }

    /// Reports expressions that match no table. A missing table degrades the connector. A pattern or a signal table
    /// that matches nothing does not, because a pattern may be meant for future tables, and signals are optional.
    fn report_missing(&self, expressions: Vec<String>, findings: &mut Findings) {
        let (names, others): (Vec<_>, Vec<_>) = expressions
            .into_iter()
            .partition(|expression| is_name(expression) && !matches_any(expression, self.signal_tables));
        for (expressions, severity) in [(names, Severity::Degraded), (others, Severity::Notice)] {
            if !expressions.is_empty() {
                let message = format!(
                    "no captured table matches {} of `{TABLE_LIST}`",
                    quoted(&expressions)
                );
                let fix = format!(
                    "create the table, or correct the expression, which must match a whole `{}.table` name {}{}",
                    self.namespace,
                    self.scope,
                    self.backfill_advice()
                );
                let finding = Finding::new(FindingKind::MissingInput, severity, message, fix);
                findings.running_only(finding.with_key(TABLE_LIST));
            }
        }
    }

    /// Returns the advice to run a backfill, unless this is an ordered copy, which loads a table as soon as it appears.
    fn backfill_advice(&self) -> &'static str {
        if self.config.is_ordered_copy() {
            ""
        } else {
            BACKFILL_ADVICE
        }
    }

    fn describe_unmatched(&self, expressions: &[String]) -> String {
        format!(
            "no captured table matches {}; an expression must match a whole `{}.table` name",
            quoted(expressions),
            self.namespace
        )
    }

    /// Checks the expressions for columns against the qualified names of the captured tables' columns.
    pub fn check_columns(&self, columns: &[String], findings: &mut Findings) {
        let Self {
            config, namespace, ..
        } = *self;
        for (key, _) in config.iter().filter(|(key, _)| names_columns(key)) {
            let unmatched = unmatched_expressions(config, key, columns);
            if !unmatched.is_empty() {
                let message = format!(
                    "no column of a captured table matches {}; an expression must match a whole \
                     `{namespace}.table.column` name, and that of a renamed column must be replaced, not removed",
                    quoted(&unmatched)
                );
                if config.is_ordered_copy() {
                    findings.classify(causes::NO_COLUMN, key, &message);
                }
                findings.warning(key, message);
                findings.unmatched_column_rules.extend(unmatched);
            }
        }
    }

    /// Rejects a mask that makes a key ambiguous, and names the columns that a truncation matches but does not change.
    pub fn check_masks(&self, settings: &CommonSettings, tables: &[Table], findings: &mut Findings) {
        for (key, list) in self.config.iter().filter(|(key, _)| is_mask(key)) {
            let list = list.unwrap_or_default();
            let (Ok(Some(rule)), Ok(patterns)) = (Rule::of_key(key), Patterns::parse(key, list)) else {
                continue;
            };

            if rule.is_mask() {
                let has_match = |table: &&Table| {
                    let is_matched = |index: usize| {
                        patterns.matches(&format!("{}.{}", table.id, table.columns[index].name))
                    };
                    settings.filters.key_of(table).into_iter().any(is_matched)
                };
                if let Some(problem) = tables
                    .iter()
                    .filter(has_match)
                    .find_map(|table| masked_key(table, settings))
                {
                    findings.error(key, problem);
                }
                continue;
            }

            let mut exposed: BTreeMap<&str, Vec<String>> = BTreeMap::new();
            for table in tables {
                for (index, column) in table.columns.iter().enumerate() {
                    let name = format!("{}.{}", table.id, column.name);
                    if patterns.matches(&name)
                        && let Some(reason) = exposure(table, index, settings)
                    {
                        exposed.entry(reason).or_default().push(name);
                    }
                }
            }

            for (reason, names) in exposed {
                // Report a wildcard match only as a notice, because an expression for all columns of a table is usually
                // meant only for those that can be truncated.
                let is_named = expressions(key, list).iter().any(|expression| {
                    !expression
                        .trim_end()
                        .trim_end_matches([')', '$'])
                        .ends_with(['*', '+'])
                        && matches_any(expression, &names)
                });
                let severity = if is_named {
                    Severity::Degraded
                } else {
                    Severity::Notice
                };
                findings.warning_with_severity(
                    severity,
                    key,
                    format!(
                        "the values of {} are not hidden, because {reason}",
                        listed(&names)
                    ),
                );
            }
        }
    }
}

/// Why a truncation that matches a column does not change it, with the fix.
fn exposure(table: &Table, index: usize, settings: &CommonSettings) -> Option<&'static str> {
    let column = &table.columns[index];
    if settings.filters.key_of(table).contains(&index) {
        return Some("record keys are never truncated; name other unique columns in `message.key.columns`");
    }

    let schema = column.schema.as_ref()?;
    // Decimals and bit strings are bytes with a schema name.
    let is_truncated =
        schema.kind() == Type::String || (schema.kind() == Type::Bytes && schema.name().is_none());
    let is_hidden = !settings.filters.admits_column(&table.id, &column.name)
        || settings.rule(&table.id, column).is_some_and(Rule::is_mask);
    (!is_truncated && !is_hidden)
        .then_some("this setting does not apply to their type; omit the columns with `column.exclude.list`")
}

fn is_mask(key: &str) -> bool {
    key.starts_with("column.mask.") || key.starts_with("column.truncate.")
}

fn names_columns(key: &str) -> bool {
    ["column.include.list", "column.exclude.list", KEY_COLUMNS].contains(&key) || is_mask(key)
}

/// The expressions in the value of `key` that match none of the names.
fn unmatched_expressions(config: &ConfigMap, key: &str, names: &[String]) -> Vec<String> {
    let mut expressions = expressions(key, config.get(key).unwrap_or_default());
    // One pass over the names settles most entries of a long list.
    if key == TABLE_LIST
        && let Ok(all) = Patterns::parse(key, config.get(key).unwrap_or_default())
    {
        expressions.retain(|expression| !expression.trim().is_empty());
        for position in names.iter().filter_map(|name| all.position(name)) {
            expressions[position].clear();
        }
    }
    expressions.retain(|expression| {
        Patterns::parse(key, expression)
            .is_ok_and(|pattern| !pattern.is_empty() && !names.iter().any(|name| pattern.matches(name)))
    });
    expressions
}

fn matches_any(expression: &str, names: &[String]) -> bool {
    Patterns::parse(TABLE_LIST, expression)
        .is_ok_and(|pattern| names.iter().any(|name| pattern.matches(name)))
}

fn quoted(expressions: &[String]) -> String {
    let quoted = expressions
        .iter()
        .map(|expression| format!("`{}`", expression.trim()));
    listed(&quoted.collect::<Vec<_>>())
}

fn expressions(key: &str, value: &str) -> Vec<String> {
    if key == KEY_COLUMNS {
        let entries = value.split(';').filter_map(|entry| entry.split_once(':'));
        return entries
            .flat_map(|(table, columns)| {
                columns
                    .split(',')
                    .map(move |column| format!("{table}.{}", column.trim()))
            })
            .collect();
    }
    // A comma after a backslash is part of the expression.
    let mut previous = ' ';
    let is_separator = |character| std::mem::replace(&mut previous, character) != '\\' && character == ',';
    value.split(is_separator).map(str::to_owned).collect()
}
