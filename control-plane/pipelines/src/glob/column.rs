//! Globs for columns, and their regular expressions.

use std::fmt;

use super::{ANY_TEXT, Glob, Token, escaped, is_name, literal, parse_lists, read, write};
use crate::error::{Field, RequestError};
use crate::tables::{CASE_SENSITIVE, Table};

const DOT: Token = Token::Literal('.');

/// `[SCHEMA.]TABLE.COLUMN`. Without a schema, it matches in every schema, because a rule that hides too little is
/// worse than one that hides too much.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ColumnGlob {
    table: Glob,
    column: Vec<Token>,
}

impl ColumnGlob {
    /// Parses comma-separated globs.
    pub(crate) fn parse_list(list: &str, field: Field) -> Result<Vec<Self>, RequestError> {
        let globs = parse_lists(&[list.to_owned()], None, field).map_err(|error| {
            if matches!(error, RequestError::LongGlobs(_)) {
                error
            } else {
                RequestError::ColumnForm(field)
            }
        })?;
        let columns = globs.into_iter().map(Self::from_glob);
        columns
            .collect::<Option<_>>()
            .ok_or(RequestError::ColumnForm(field))
    }

    /// The glob for one column, given as `schema.table.column`.
    pub(crate) fn from_name(qualified: &str) -> Option<Self> {
        let (table, column) = qualified.rsplit_once('.')?;
        Some(Self {
            table: Glob::from_table(&Table::parse(table)),
            column: literal(column),
        })
    }

    /// The inverse of [`Self::expression`]. `None` for an expression that was written by hand.
    pub(crate) fn from_expression(expression: &str) -> Option<Self> {
        let (table, column) = expression.strip_prefix(CASE_SENSITIVE)?.rsplit_once(r"\.")?;
        let glob = Self {
            table: Glob::from_expression(table)?,
            column: read(column, ANY_TEXT)?,
        };
        (glob.expression() == expression).then_some(glob)
    }

    pub(crate) fn expression(&self) -> String {
        let column = write(&self.column, ANY_TEXT);
        format!(r"{CASE_SENSITIVE}{}\.{column}", self.table.expression())
    }

    /// Whether the table's name has no wildcard, so that the glob cannot be meant for tables that will be created later.
    pub(crate) fn names_table(&self) -> bool {
        is_name(&self.table.table)
    }

    pub(crate) fn matches_table(&self, table: &Table) -> bool {
        self.table.covers(&Glob::from_table(table))
    }

    /// Whether `other` is this glob, or this glob with a narrower schema.
    pub(crate) fn names(&self, other: &Self) -> bool {
        self.column == other.column
            && self.table.table == other.table.table
            && self.table.covers(&other.table)
    }

    /// Divides a parsed glob, whose second part has everything after the first dot.
    fn from_glob(Glob { schema, table }: Glob) -> Option<Self> {
        let parts: Vec<_> = table.splitn(2, |token| *token == DOT).collect();
        let (schema, table, column) = match parts[..] {
            [column] => (vec![Token::Any], schema, column.to_vec()),
            [table, column] if !table.is_empty() && !column.is_empty() => {
                (schema, table.to_vec(), column.to_vec())
            }
            _ => return None,
        };
        Some(Self {
            table: Glob { schema, table },
            column,
        })
    }
}

/// Writes the glob as an option takes it.
impl fmt::Display for ColumnGlob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let column = escaped(&self.column);
        if self.table.schema == [Token::Any] && !self.column.contains(&DOT) {
            return write!(f, "{}.{column}", escaped(&self.table.table));
        }
        write!(f, "{}.{column}", self.table.escaped())
    }
}
