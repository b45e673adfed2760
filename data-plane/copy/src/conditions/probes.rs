//! Queries with which the checks look for signs that a condition does not mean what its author expects.

use std::time::Duration;

use super::filter::{Dialect, Filter, OperandType, Test};

/// How long one probe may run in the source.
pub const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// No further probe starts after this time, so that validation stays quick.
pub const PROBES_DEADLINE: Duration = Duration::from_secs(2);
/// The length at which a warning cuts a value.
const MAX_VALUE_CHARS: usize = 200;

/// A query that returns one row with one cell if it finds something to warn about.
#[derive(Debug)]
pub struct Probe {
    pub sql: String,
    doubt: Doubt,
}

#[derive(Debug)]
enum Doubt {
    NoMatch,
    /// A value of this column has one backslash where a constant has two.
    Backslash(String),
}

impl Filter {
    /// Returns the probes of a table, whose SQL name is `from`.
    pub fn probes(&self, dialect: &Dialect, from: &str) -> Vec<Probe> {
        if self.problem().is_some() {
            return Vec::new();
        }

        let no_match = Probe {
            sql: format!(
                "SELECT 1 FROM (SELECT 1 FROM {from} LIMIT 1) one WHERE NOT EXISTS (SELECT 1 FROM {from} WHERE {})",
                self.sql(dialect)
            ),
            doubt: Doubt::NoMatch,
        };
        let tests = self.tests().iter().filter_map(|test| test.probe(dialect, from));
        tests.chain([no_match]).collect()
    }
}

impl Test {
    /// Returns the probe for a value that only the source's reading of this test matches, if there can be one.
    fn probe(&self, dialect: &Dialect, from: &str) -> Option<Probe> {
        let column = (dialect.quote_identifier)(&self.name);
        let theirs = self.unescaped_sql(dialect, &column)?;
        let positive = Self {
            is_negated: false,
            ..self.clone()
        };
        let ours = positive.sql(dialect);
        Some(Probe {
            sql: format!("SELECT {column} FROM {from} WHERE {theirs} AND NOT ({ours}) LIMIT 1"),
            doubt: Doubt::Backslash(self.name.clone()),
        })
    }

    /// Compares a text column with the constants as the source would read them, if that differs.
    fn unescaped_sql(&self, dialect: &Dialect, column: &str) -> Option<String> {
        let escaped = self.values.iter().filter(|value| value.contains(r"\\"));
        let constants: Vec<_> = escaped
            .map(|value| (dialect.quote_literal)(&value.replace(r"\\", r"\")))
            .collect();
        let is_text = matches!(self.r#type, OperandType::Text | OperandType::PaddedText);
        (dialect.has_backslash_escapes && is_text && !constants.is_empty())
            .then(|| format!("{column} IN ({})", constants.join(", ")))
    }
}

impl Probe {
    /// The warning for a row that the probe has returned.
    pub fn warning(&self, table: &str, value: &str) -> String {
        match &self.doubt {
            Doubt::NoMatch => format!(
                "no row of table \"{table}\" matches its row condition, so its copy will be empty; check the \
                 condition's values"
            ),
            Doubt::Backslash(column) => {
                let value: String = value.chars().take(MAX_VALUE_CHARS).collect();
                format!(
                    "column \"{column}\" of table \"{table}\" has a value that the source equates with one in the row \
                     condition, but the copy does not, because a backslash is an ordinary character there; write \
                     '{}' in the condition",
                    value.replace('\'', "''")
                )
            }
        }
    }
}
