//! Row conditions (`copy.where`). A source binds a table's rule to its columns, and gets a [`Filter`] that tests logged
//! rows and prints the SQL for loads and verifications.

mod collations;
mod filter;
mod logic;
mod order;
mod probes;
mod syntax;

use towpath_connect::{ConfigMap, Finding, FindingKind, Severity};
use towpath_connector_kit::SettingError;

pub use self::collations::{Collation, Question, Questions};
pub use self::filter::{Dialect, Filter, Operand, OperandType, Test, ToSql};
pub use self::probes::{PROBE_TIMEOUT, PROBES_DEADLINE, Probe};
use self::syntax::Rule;
use crate::keys::{ORDERED, WHERE, shell_word};
use crate::messages::{Problem, Table};

/// A table's filter as an offset stores it: the checksums of the schema and the name that matched a rule, and the
/// checksum of the bound condition. A table whose mark changes must be reloaded.
pub type Mark = [u32; 3];

/// The rules of one source. At most one applies to any table.
#[derive(Clone, Debug, Default)]
pub struct Conditions {
    rules: Vec<Rule>,
}

impl Conditions {
    /// # Errors
    /// If the rules are malformed, or the source is not ordered and so would send every row.
    pub fn from_config(config: &ConfigMap) -> Result<Self, SettingError> {
        let rules = syntax::parse(config.get(WHERE).unwrap_or_default())
            .map_err(|error| SettingError::new(WHERE, error.to_string()))?;

        if !rules.is_empty() && !config.is_ordered_copy() {
            let message = format!("needs `{ORDERED}=true`, because the other format would send every row");
            return Err(SettingError::new(WHERE, message));
        }

        let mut sorted: Vec<_> = rules.iter().collect();
        sorted.sort_by_key(|&rule| (&rule.table, &rule.schema));
        for pair in sorted.windows(2) {
            if pair[0].applies_to(pair[1].schema.as_deref().unwrap_or_default(), &pair[1].table) {
                let name = pair[1].name();
                let message = format!("has several rules for table \"{name}\"; join them with `AND`");
                return Err(SettingError::new(WHERE, message));
            }
        }

        Ok(Self { rules })
    }

    /// Returns `None` if the table has no rule. An unqualified rule applies in every schema.
    pub fn filter<'a>(
        &self,
        schema: &str,
        table: &str,
        columns: impl Iterator<Item = Operand<'a>>,
    ) -> Option<Filter> {
        let rule = self.rules.iter().find(|rule| rule.applies_to(schema, table))?;
        let columns: Vec<_> = columns.collect();
        Some(Filter::bind(rule, schema, &columns))
    }

    /// Updates a table's stored mark. Returns a problem if the table has no filter, and its mark is from another name.
    /// The table then keeps its mark until it gets a rule, even if the rule for that other name is removed.
    pub fn update_mark(
        &self,
        mark: &mut Option<Mark>,
        filter: Option<&Filter>,
        schema: &str,
        table: &str,
    ) -> Option<Problem> {
        let is_foreign = |mark: &Mark| filter.is_none() && mark[..2] != [checksum(schema), checksum(table)];
        let Some([_, origin, _]) = mark.filter(is_foreign) else {
            *mark = filter.map(Filter::mark);
            return None;
        };

        let rule = self.rules.iter().find(|rule| checksum(&rule.table) == origin);
        let renamed = rule.map_or_else(String::new, |rule| {
            format!(
                ". If \"{}\" was renamed or dropped, also {}",
                rule.name(),
                removal_advice(rule)
            )
        });
        let origin = rule.map_or_else(
            || "a table that was filtered".to_owned(),
            |rule| format!("the filtered table \"{}\"", rule.name()),
        );
        Some(Problem::new(
            format!("it can have rows of {origin}, but has no row condition"),
            format!(
                "give it a rule in `{WHERE}` (`--where`), or exclude it; to copy all its rows, give it a condition \
                 that they all meet, such as `id IS NOT NULL`{renamed}"
            ),
        ))
    }

    /// Reports the first rule whose table has vanished or become ambiguous since validation.
    pub fn finding<'a>(&self, copied: impl Iterator<Item = &'a Table>) -> Option<Finding> {
        let names = copied.filter_map(|table| table.name.as_ref());
        let names: Vec<_> = names
            .map(|name| (name.schema.as_str(), name.name.as_str()))
            .collect();
        let message = self.check_tables(&names).into_iter().next()?;
        Some(Finding::new(FindingKind::Setting, Severity::Notice, message, "").with_key(WHERE))
    }

    /// Describes each rule that does not name exactly one of the copied tables, which are given as schema and name.
    pub fn check_tables(&self, copied: &[(&str, &str)]) -> Vec<String> {
        let check = |rule: &Rule| {
            let mut named = copied
                .iter()
                .filter(|(schema, table)| rule.applies_to(schema, table));
            let problem = match (named.next(), named.next()) {
                (Some(_), None) => return None,
                (None, _) => format!(
                    "is not among the copied tables; correct the name, including its letter case, or {}",
                    removal_advice(rule)
                ),
                (Some((first, table)), Some((second, _))) => {
                    format!("is ambiguous; write `{first}.{table}` or `{second}.{table}`")
                }
            };
            Some(format!(
                "`{WHERE}` names table \"{}\", which {problem}",
                rule.name()
            ))
        };
        self.rules.iter().filter_map(check).collect()
    }
}

fn removal_advice(rule: &Rule) -> String {
    format!(
        "remove its condition: omit its `--where`, and add `--remove-where {}` if the pipeline has stored it",
        shell_word(&rule.name())
    )
}

fn checksum(text: &str) -> u32 {
    crc32fast::hash(text.as_bytes())
}
