//! Finds hidden columns that were renamed before an ordered source had stored its first offset, and so any
//! [`Mark`](super::Mark). A pipeline is created only if each rule that names a table matches a column, so a rule that
//! matches none at the first start has lost its column since.

use std::collections::BTreeSet;

use towpath_connect::ConfigMap;
use towpath_connector_kit::SettingError;

use super::hides_columns;
use crate::TableId;
use crate::filter::{Patterns, split};

const DOT: &str = r"\.";

/// The rules that hide a column of a table whose name has no wildcard.
#[derive(Clone, Debug, Default)]
pub struct NamedColumns(Vec<Rule>);

#[derive(Clone, Debug)]
struct Rule {
    table: Patterns,
    column: Patterns,
}

impl NamedColumns {
    pub(crate) fn read(config: &ConfigMap) -> Result<Self, SettingError> {
        let mut rules = Vec::new();
        for (key, list) in config.iter().filter(|(key, _)| hides_columns(key)) {
            for expression in split(list.unwrap_or_default()) {
                let escaped = expression.replace(',', r"\,");
                // The part before the column may be no expression by itself, as when a group spans both.
                let table = named_table(&escaped).and_then(|table| Patterns::parse(key, table).ok());
                if let Some(table) = table {
                    let column = Patterns::parse(key, &escaped)?;
                    rules.push(Rule { table, column });
                }
            }
        }
        Ok(Self(rules))
    }

    /// Returns the tables that a rule names although it matches no column in any of them. Each table is given with
    /// the names of its columns.
    pub fn lacking_tables<'a>(&self, tables: &[(&'a TableId, Vec<&str>)]) -> BTreeSet<&'a TableId> {
        let names = Vec::from_iter(tables.iter().map(|(table, _)| table.to_string()));
        let mut lacking = BTreeSet::new();

        for rule in &self.0 {
            let named = tables
                .iter()
                .zip(&names)
                .filter(|(_, name)| rule.table.matches(name));
            let has_column = named.clone().any(|((_, columns), name)| {
                columns
                    .iter()
                    .any(|column| rule.column.matches(&format!("{name}.{column}")))
            });
            if !has_column {
                lacking.extend(named.map(|((table, _), _)| *table));
            }
        }
        lacking
    }
}

/// Returns the `NAMESPACE\.TABLE` of `NAMESPACE\.TABLE\.COLUMN`, unless the table's name is a pattern.
fn named_table(expression: &str) -> Option<&str> {
    let (table, _column) = expression.rsplit_once(DOT)?;
    let (_namespace, name) = table.rsplit_once(DOT)?;
    (!name.contains(['*', '+', '?', '|', '[', '(', '.'])).then_some(table)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_rule_that_names_a_table_and_matches_nothing_has_lost_a_column() {
        let id = |namespace: &str, name: &str| TableId {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
        };
        let ids = [id("a", "users"), id("b", "users"), id("a", "my orders")];
        let tables = [
            (&ids[0], vec!["id", "email"]),
            (&ids[1], vec!["id"]),
            (&ids[2], vec!["id"]),
        ];

        for (key, rules, expected) in [
            ("column.exclude.list", r"(?-i)[^.]*\.users\.email", &[][..]),
            (
                "column.exclude.list",
                r"(?-i)[^.]*\.users\.ssn",
                &["a.users", "b.users"],
            ),
            (
                "column.mask.with.8.chars",
                r"a\.users\.email,b\.users\.email",
                &["b.users"],
            ),
            (
                "column.truncate.to.3.chars",
                r"a\.my\x{20}orders\.card.*",
                &["a.my orders"],
            ),
            (
                "column.exclude.list",
                r"a\.users.*\.ssn,.*\.ssn,(a\.users\.ssn|x)",
                &[],
            ),
            ("column.mask.none", r"a\.users\.ssn", &[]),
        ] {
            let config: ConfigMap = [(key, rules)].into_iter().collect();
            let lacking = NamedColumns::read(&config).unwrap().lacking_tables(&tables);
            assert_eq!(
                Vec::from_iter(lacking.iter().map(ToString::to_string)),
                expected,
                "{rules}"
            );
        }
    }
}
