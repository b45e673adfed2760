//! Has MariaDB compute omitted generated columns from the logged columns. Unlike a lookup by key, this also gives the
//! old values, and needs no key.
//!
//! Each row image becomes an anonymous block with a variable for each column. A variable has its column's type and
//! collation, so the expression and the conversion of its result are the same as in the table. No row is read.

use std::fmt;

use tokio::time::Instant;
use towpath_cdc::TableId;
use towpath_connect::Result;
use towpath_connect::sql::mysql::quote_identifier;
use towpath_mysql_types::TextCodec;
use towpath_mysql_wire::{Cell, Image, LoggedColumn, Rows, RowsKind, TextRow, quote_literal};

use super::{ReselectError, Reselected, Reselector, WAIT_LIMIT};
use crate::server::sql::quoted;

/// Accepts every stored value, and selects the syntax in which expressions are printed and blocks are written.
const SQL_MODE: &str = "SET sql_mode = 'ALLOW_INVALID_DATES'";
/// What `information_schema` shows for a character above U+FFFF.
const LOST_CHARACTER: &str = "????";

/// The columns to compute for the row images of one rows event.
pub(crate) struct Computation<'a> {
    pub(crate) table: &'a TableId,
    /// The wanted columns and all their inputs, each after its own inputs.
    pub(crate) variables: Vec<Variable<'a>>,
}

pub(crate) struct Variable<'a> {
    pub(crate) index: usize,
    pub(crate) name: &'a str,
    pub(crate) codec: &'a TextCodec,
    pub(crate) is_omitted: bool,
}

/// Why the values of an event cannot be computed.
pub(crate) enum ComputeError {
    Query(ReselectError),
    /// The name of a column whose expression cannot be read exactly.
    Expression(String),
    /// The name of an input that the event lacks, or whose value is malformed.
    Input(String),
    TooLarge,
}

impl fmt::Display for ComputeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Query(error) => error.fmt(f),
            Self::Expression(name) => write!(
                f,
                "the expression of \"{name}\" has a character above U+FFFF, which `information_schema` does not show"
            ),
            Self::Input(name) => write!(f, "the binlog has no readable value of its input \"{name}\""),
            Self::TooLarge => f.write_str("its inputs exceed `max_allowed_packet`"),
        }
    }
}

impl Reselector {
    /// Computes the values for all images of an update or a delete event, in one batch.
    pub(crate) async fn compute(
        &mut self,
        computation: &Computation<'_>,
        rows: &Rows,
    ) -> Result<Result<Reselected, ComputeError>> {
        let deadline = Instant::now() + WAIT_LIMIT;
        let described = match self.query(&computation.describe(), deadline).await? {
            Ok(mut results) => results.pop().unwrap_or_default(),
            Err(error) => return Ok(Err(ComputeError::Query(error))),
        };
        let statements = match computation.statements(&described, rows.clone()) {
            Ok(statements) => statements,
            Err(error) => return Ok(Err(error)),
        };
        let results = match self.query(&statements, deadline).await? {
            Ok(results) => results,
            Err(error) => return Ok(Err(ComputeError::Query(error))),
        };

        let mut values = Reselected::nulls(computation.omitted().map(|column| column.index).collect());
        for (number, mut result) in results.into_iter().enumerate() {
            if rows.kind() == RowsKind::Update && number % 2 == 1 {
                values.rows.push(result.pop());
            } else {
                values.old_rows.push(result.pop());
            }
        }
        Ok(Ok(values))
    }
}

impl Computation<'_> {
    fn omitted(&self) -> impl Iterator<Item = &Variable<'_>> {
        self.variables.iter().filter(|variable| variable.is_omitted)
    }

    /// Statements of which the last returns each generated column's name and expression, and the packet limit.
    fn describe(&self) -> [String; 3] {
        let expressions = format!(
            "SELECT column_name, generation_expression, @@max_allowed_packet FROM information_schema.columns \
             WHERE table_schema = {} AND table_name = {} AND is_generated = 'ALWAYS'",
            quote_literal(&self.table.namespace),
            quote_literal(&self.table.name)
        );
        // Open the table first, because `information_schema` silently skips a locked one.
        let open = format!("SELECT 1 FROM {} LIMIT 0", quoted(self.table));
        [SQL_MODE.to_owned(), open, expressions]
    }

    /// Builds one block for each image. `described` is the result of [`Self::describe`].
    fn statements(&self, described: &[TextRow], mut rows: Rows) -> Result<Vec<String>, ComputeError> {
        let expressions = self
            .variables
            .iter()
            .map(|variable| variable.expression(described));
        let expressions = expressions.collect::<Result<Vec<_>, _>>()?;

        // The caller has checked the table map, and reports a malformed image when it converts the rows.
        rows.assume_whole_seconds();
        let mut statements = Vec::new();
        while let Ok(Some(old)) = rows.next_image() {
            statements.push(self.block(&expressions, &rows.table().columns, &old, &old)?);
            if rows.kind() == RowsKind::Update
                && let Ok(Some(new)) = rows.next_image()
            {
                statements.push(self.block(&expressions, &rows.table().columns, &old, &new)?);
            }
        }

        // The server would close the connection, and the task would repeat the event forever.
        let limit = described
            .first()
            .and_then(|row| row.text(2)?.parse::<usize>().ok());
        if limit.is_some_and(|limit| statements.iter().any(|sql| sql.len() + 1 >= limit)) {
            return Err(ComputeError::TooLarge);
        }
        Ok(statements)
    }

    /// The block for `image`. `old` supplies the values that it lacks.
    fn block(
        &self,
        expressions: &[Option<&str>],
        logged: &[LoggedColumn],
        old: &Image,
        image: &Image,
    ) -> Result<String, ComputeError> {
        let table = quoted(self.table);
        let mut declarations = Vec::new();
        for (variable, expression) in self.variables.iter().zip(expressions) {
            let value = expression
                .map(str::to_owned)
                .or_else(|| variable.literal(logged, old, image))
                .ok_or_else(|| ComputeError::Input(variable.name.to_owned()))?;
            let name = quote_identifier(variable.name);
            declarations.push(format!("DECLARE {name} TYPE OF {table}.{name} DEFAULT {value};"));
        }

        let select = |column: &Variable<'_>| column.codec.select(&quote_identifier(column.name));
        let columns = Vec::from_iter(self.omitted().map(select));
        Ok(format!(
            "BEGIN NOT ATOMIC {} SELECT {}; END",
            declarations.join(" "),
            columns.join(", ")
        ))
    }
}

impl Variable<'_> {
    /// The column's current expression, or `None` if its value is logged.
    fn expression<'a>(&self, described: &'a [TextRow]) -> Result<Option<&'a str>, ComputeError> {
        if !self.is_omitted {
            return Ok(None);
        }
        let row = described.iter().find(|row| row.text(0) == Some(self.name));
        match row.and_then(|row| row.text(1)) {
            Some(sql) if sql.contains(LOST_CHARACTER) => Err(ComputeError::Expression(self.name.to_owned())),
            Some(sql) => Ok(Some(sql)),
            None => Err(ComputeError::Query(ReselectError::Redefined)),
        }
    }

    fn literal(&self, logged: &[LoggedColumn], old: &Image, image: &Image) -> Option<String> {
        let cell = match image.cells().nth(self.index)? {
            Cell::Absent => old.cells().nth(self.index)?,
            cell => cell,
        };
        match cell {
            Cell::Value(value) => self.codec.assignable_literal(logged[self.index], value),
            Cell::Null => Some("NULL".to_owned()),
            Cell::Absent | Cell::JsonDiff(_) => None,
        }
    }
}
