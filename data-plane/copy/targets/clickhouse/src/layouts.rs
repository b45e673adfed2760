//! Parses the rules of `clickhouse.layouts`, and resolves their names against the source's tables. No text of a rule
//! reaches the server.

#[cfg(test)]
mod tests;

use towpath_copy::messages::{Column, Expiry, Name, Partitioning, Problem, Table, TargetLayout};
use towpath_copy::tokens::{SyntaxError, Tokens};

use crate::names::{file_name_bytes, history_view_name, view_name};
use crate::types::column_type;
use crate::values::Scalar;

pub(crate) const LAYOUTS: &str = "clickhouse.layouts";
const FUNCTIONS: [&str; 3] = ["toYear", "toYYYYMM", "toYYYYMMDD"];
const DAY: u32 = 24 * 60 * 60;
/// The units of a TTL in seconds. Months and years have their greatest length, so that no row expires early.
const UNITS: [(&str, u32); 6] = [
    ("MINUTE", 60),
    ("HOUR", 60 * 60),
    ("DAY", DAY),
    ("WEEK", 7 * DAY),
    ("MONTH", 31 * DAY),
    ("YEAR", 366 * DAY),
];
const MAX_TTL_SECONDS: u32 = 100 * 366 * DAY;
const CLAUSES: &str = "`ORDER BY`, `PARTITION BY`, `TTL` or `KEEP HISTORY`, each at most once";

#[derive(Clone, Debug, Default)]
pub(crate) struct Layouts(Vec<Rule>);

#[derive(Clone, Debug, Default, PartialEq)]
struct Rule {
    schema: Option<String>,
    table: String,
    order: Vec<String>,
    /// The column, and a function or the empty string.
    partitioning: Option<(String, &'static str)>,
    /// The column, and the TTL in seconds.
    expiry: Option<(String, u32)>,
    keeps_history: bool,
}

impl Layouts {
    pub(crate) fn parse(text: &str) -> Result<Self, SyntaxError> {
        let mut tokens = Tokens::new(text)?;
        let mut rules = Vec::<Rule>::new();
        while !tokens.is_at_end() {
            if tokens.take_symbol(";") {
                continue;
            }

            let start = tokens.clone();
            let rule = Rule::parse(&mut tokens)?;
            if rules
                .iter()
                .any(|other| other.schema == rule.schema && other.table == rule.table)
            {
                return Err(start.expected("a table that has no rule yet"));
            }
            rules.push(rule);
        }
        Ok(Self(rules))
    }

    /// Returns the layout of `table`, which is the translation of `source`. A rule with a schema takes precedence.
    pub(crate) fn resolve(
        &self,
        source: &Table,
        table: &Table,
        max_name_bytes: usize,
    ) -> Result<Option<TargetLayout>, Problem> {
        let rules = self.0.iter().filter(|rule| rule.applies_to(source));
        let Some(rule) = rules.max_by_key(|rule| rule.schema.is_some()) else {
            return Ok(None);
        };

        if rule.keeps_history && file_name_bytes(&history_view_name(view_name(table))) > max_name_bytes {
            return Err(problem("its name is too long for a history view".to_owned()));
        }
        if rule.expiry.is_some() && !table.references.is_empty() {
            let reason =
                "it has a TTL and a cascading foreign key, but a cascade cannot pass through expired rows";
            return Err(problem(reason.to_owned()));
        }

        let id = |name: &String, needs_time| {
            usable_column(source, table, name, needs_time).map(|column| column.id)
        };
        let mut layout = TargetLayout {
            order: rule
                .order
                .iter()
                .map(|name| id(name, false))
                .collect::<Result<_, _>>()?,
            keeps_history: rule.keeps_history,
            ..TargetLayout::default()
        };
        if let Some((name, function)) = &rule.partitioning {
            let column = usable_column(source, table, name, !function.is_empty())?;
            if function.is_empty() {
                require_coarse(table, column, name)?;
            }
            layout.partitioning = Some(Partitioning {
                column: column.id,
                function: (*function).to_owned(),
            });
        }
        if let Some((name, seconds)) = &rule.expiry {
            layout.expiry = Some(Expiry {
                column: id(name, true)?,
                seconds: *seconds,
            });
        }
        Ok(Some(layout))
    }

    pub(crate) fn unmatched(&self, sources: &[&Table]) -> Vec<String> {
        let unmatched = self
            .0
            .iter()
            .filter(|rule| !sources.iter().any(|source| rule.applies_to(source)));
        let describe = |rule: &Rule| {
            let name = Name::new(rule.schema.clone().unwrap_or_default(), &rule.table);
            format!("`{LAYOUTS}` has a rule for \"{name}\", but no such table is copied")
        };
        unmatched.map(describe).collect()
    }
}

impl Rule {
    fn parse(tokens: &mut Tokens<'_>) -> Result<Self, SyntaxError> {
        let mut rule = Self {
            table: tokens.name("a table name")?,
            ..Self::default()
        };
        if tokens.take_symbol(".") {
            let table = tokens.name("a table name")?;
            rule.schema = Some(std::mem::replace(&mut rule.table, table));
        }
        tokens.expect_symbol(":")?;

        loop {
            if rule.order.is_empty() && take_keywords(tokens, "ORDER", "BY") {
                rule.order = order(tokens)?;
            } else if rule.partitioning.is_none() && take_keywords(tokens, "PARTITION", "BY") {
                rule.partitioning = Some(partitioning(tokens)?);
            } else if rule.expiry.is_none() && tokens.take_keyword("TTL") {
                rule.expiry = Some(expiry(tokens)?);
            } else if !rule.keeps_history && take_keywords(tokens, "KEEP", "HISTORY") {
                rule.keeps_history = true;
            } else {
                return Err(tokens.expected(CLAUSES));
            }
            if tokens.is_at_end() || tokens.take_symbol(";") {
                return Ok(rule);
            }
        }
    }

    fn applies_to(&self, source: &Table) -> bool {
        source.name.as_ref().is_some_and(|name| {
            name.name == self.table && self.schema.as_ref().is_none_or(|schema| *schema == name.schema)
        })
    }
}

/// Consumes both words, or neither.
fn take_keywords(tokens: &mut Tokens<'_>, first: &str, second: &str) -> bool {
    let mut rest = tokens.clone();
    let is_match = rest.take_keyword(first) && rest.take_keyword(second);
    if is_match {
        *tokens = rest;
    }
    is_match
}

fn order(tokens: &mut Tokens<'_>) -> Result<Vec<String>, SyntaxError> {
    let has_parentheses = tokens.take_symbol("(");
    let mut names = vec![tokens.name("a column name")?];
    while tokens.take_symbol(",") {
        names.push(tokens.name("a column name")?);
    }
    let mut rest = tokens.clone();
    if rest.take_symbol("(") || rest.take_keyword("ASC") || rest.take_keyword("DESC") {
        return Err(tokens.expected("only column names in `ORDER BY`, without functions or directions"));
    }
    if has_parentheses {
        tokens.expect_symbol(")")?;
    }
    Ok(names)
}

fn partitioning(tokens: &mut Tokens<'_>) -> Result<(String, &'static str), SyntaxError> {
    let start = tokens.clone();
    let name = tokens.name("a column name")?;
    if !tokens.take_symbol("(") {
        return Ok((name, ""));
    }

    let function = FUNCTIONS
        .into_iter()
        .find(|known| known.eq_ignore_ascii_case(&name));
    let function =
        function.ok_or_else(|| start.expected("a column, `toYear`, `toYYYYMM` or `toYYYYMMDD`"))?;
    let column = tokens.name("a column name")?;
    tokens.expect_symbol(")")?;
    Ok((column, function))
}

fn expiry(tokens: &mut Tokens<'_>) -> Result<(String, u32), SyntaxError> {
    let column = tokens.name("a column name")?;
    tokens.expect_symbol("+")?;

    let invalid = tokens.expected("an interval of 1 minute to 100 years, such as `INTERVAL 90 DAY`");
    tokens.take_keyword("INTERVAL");
    let count = tokens.take_integer().and_then(|count| u32::try_from(count).ok());
    let unit = UNITS
        .into_iter()
        .find(|(word, _)| tokens.take_keyword(word) || tokens.take_keyword(&format!("{word}S")));
    let seconds = count
        .zip(unit)
        .and_then(|(count, (_, unit))| count.checked_mul(unit));
    let seconds = seconds.filter(|seconds| (1..=MAX_TTL_SECONDS).contains(seconds));
    Ok((column, seconds.ok_or(invalid)?))
}

/// Returns the translation of the source's column `name`, if a layout can use it.
fn usable_column<'a>(
    source: &Table,
    table: &'a Table,
    name: &str,
    needs_time: bool,
) -> Result<&'a Column, Problem> {
    let original = source.columns.iter().find(|column| column.name == name);
    let Some(column) = original.and_then(|original| table.column(original.id)) else {
        return Err(problem(format!(
            "its layout names the column \"{name}\", which is not copied"
        )));
    };

    let scalar = column_type(column).scalar;
    if needs_time && !scalar.is_time() {
        return Err(problem(format!(
            "its layout needs a date or timestamp, but \"{name}\" is a {scalar}"
        )));
    }
    if matches!(scalar, Scalar::Float32 | Scalar::Float64) {
        return Err(problem(format!(
            "its layout names the float \"{name}\", which cannot identify a row"
        )));
    }
    Ok(column)
}

/// Fails if partitioning by the column itself would give nearly each row a partition.
fn require_coarse(table: &Table, column: &Column, name: &str) -> Result<(), Problem> {
    let advice = match column_type(column).scalar {
        Scalar::Timestamp | Scalar::Instant => "apply `toYYYYMM` to it",
        _ if table.key == [column.id] => "choose a column with few values",
        _ => return Ok(()),
    };
    let reason = format!("its layout has a partition for each value of \"{name}\", which are too many");
    Err(Problem::new(
        reason,
        format!("{advice} in the sink's `{LAYOUTS}`"),
    ))
}

fn problem(reason: String) -> Problem {
    Problem::new(
        reason,
        format!("correct the table's rule in the sink's `{LAYOUTS}`"),
    )
}
