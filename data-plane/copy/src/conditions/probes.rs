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
    /// Whether such rows are common enough to warn if the probe cannot finish.
    is_likely: bool,
}

#[derive(Debug)]
enum Doubt {
    NoMatch,
    /// The source equates a value of this column with a constant, although their bytes differ.
    Spelling(String),
    /// The source's `IS NULL` matches a zero date in this column.
    ZeroDate {
        column: String,
        earliest: &'static str,
    },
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
            is_likely: false,
        };
        let tests = self.tests().iter().filter_map(|test| test.probe(dialect, from));
        tests.chain([no_match]).collect()
    }
}

impl Test {
    /// Returns the probe for a value that only the source's reading of this test matches, if there can be one.
    fn probe(&self, dialect: &Dialect, from: &str) -> Option<Probe> {
        let column = (dialect.quote_identifier)(&self.name);
        let (theirs, doubt) = if self.is_null_test() {
            let earliest = match self.r#type {
                OperandType::Date | OperandType::Timestamp => "0001-01-01",
                OperandType::Instant => "0001-01-01 00:00Z",
                _ => return None,
            };
            let doubt = Doubt::ZeroDate {
                column: self.name.clone(),
                earliest,
            };
            dialect
                .has_zero_dates
                .then(|| (format!("{column} IS NULL"), doubt))?
        } else {
            let theirs = self.collated_sql(dialect, &column)?;
            (theirs, Doubt::Spelling(self.name.clone()))
        };

        let positive = Self {
            is_negated: false,
            ..self.clone()
        };
        let ours = positive.sql(dialect);
        Some(Probe {
            sql: format!("SELECT {column} FROM {from} WHERE {theirs} AND NOT ({ours}) LIMIT 1"),
            doubt,
            is_likely: self.r#type == OperandType::CaselessText
                || (dialect.ignores_case && !self.is_null_test()),
        })
    }

    /// Compares a text column with the constants as an application's query would.
    fn collated_sql(&self, dialect: &Dialect, column: &str) -> Option<String> {
        // Name the function, because the session's search path hides the operators of `citext`.
        let fold: fn(&str) -> String = match self.r#type {
            OperandType::Text | OperandType::PaddedText => str::to_owned,
            OperandType::CaselessText => |sql| format!("lower({sql}::text)"),
            _ => return None,
        };

        let constants = self.values.iter().map(|value| {
            let unescaped = dialect.has_backslash_escapes.then(|| value.replace(r"\\", r"\"));
            fold(&(dialect.quote_literal)(unescaped.as_ref().unwrap_or(value)))
        });
        Some(format!(
            "{} IN ({})",
            fold(column),
            Vec::from_iter(constants).join(", ")
        ))
    }
}

impl Probe {
    /// The warning, if any, for a probe that has failed or had no time.
    pub fn unfinished_warning(&self, table: &str) -> Option<String> {
        self.is_likely.then(|| {
            format!(
                "table \"{table}\" could not be searched for values that the source equates with those of its row \
                 condition, which compares text exactly; to find one, run `{}`",
                self.sql
            )
        })
    }

    /// The warning for a row that the probe has returned.
    pub fn warning(&self, table: &str, value: &str) -> String {
        match &self.doubt {
            Doubt::NoMatch => format!(
                "no row of table \"{table}\" matches its row condition, so its copy will be empty; check the \
                 condition's values"
            ),
            Doubt::Spelling(column) => {
                let value: String = value.chars().take(MAX_VALUE_CHARS).collect();
                format!(
                    "column \"{column}\" of table \"{table}\" has a value that the source equates with one in the row \
                     condition, but the copy does not, because case, accents, trailing spaces and each backslash \
                     count; correct the rows, or add '{}' to the condition with `[NOT] IN (…)`",
                    value.replace('\'', "''")
                )
            }
            Doubt::ZeroDate { column, earliest } => format!(
                "column \"{column}\" of table \"{table}\" has zero dates, which match `IS NULL` in the source, but not \
                 in a row condition; to select them, write `{column} < '{earliest}'`, and `>=` for all other dates"
            ),
        }
    }
}
