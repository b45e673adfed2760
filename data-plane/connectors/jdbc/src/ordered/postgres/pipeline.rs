//! Sends the statements of many tables without waiting for each, and attributes the first error to its table.
//!
//! Statements are not prepared: a pooler would lose them, and each takes tens of kilobytes in the server.

use std::collections::VecDeque;

use bytes::BytesMut;
use futures::future::BoxFuture;
use futures::{FutureExt, TryFutureExt};
use tokio_postgres::types::{IsNull, ToSql, Type, to_sql_checked};
use towpath_copy::cells::Cell;
use towpath_copy::sink::Place;

use super::link::Link;
use crate::error::BoxError;
use crate::ordered::faults::{ActionError, During, Result, Step, check_count};

/// The size of the unanswered requests at which the sender waits. It allows 200 MB/s at a distance of 20 ms.
const WINDOW_BYTES: usize = 4 << 20;
/// About what an unanswered statement's future, channel and lists of cells take. With thousands of tables, that is more
/// than their values.
const STATEMENT_OVERHEAD_BYTES: usize = 4 << 10;
/// The usual limit of a statement's values. The server works on one statement while the next is sent.
pub(super) const STATEMENT_BYTES: usize = WINDOW_BYTES / 4;
/// The limit for a statement that may scan its table.
pub(super) const SCAN_BYTES: usize = 16 << 20;

/// A value that only the server checks for its encoding.
#[derive(Debug)]
pub(super) struct Text<'a>(pub(super) &'a [u8]);

impl ToSql for Text<'_> {
    fn to_sql(&self, _: &Type, out: &mut BytesMut) -> Result<IsNull, BoxError> {
        out.extend_from_slice(self.0);
        Ok(IsNull::No)
    }

    fn accepts(kind: &Type) -> bool {
        *kind == Type::TEXT
    }

    to_sql_checked!();
}

/// A statement that takes rows as one array of texts per column.
pub(super) struct Statement<'a> {
    sql: String,
    /// The parameters from `$2` on.
    columns: Vec<Vec<Option<Text<'a>>>>,
    /// `$1`: how many of the table's rows each row must affect. Empty for a statement without parameters.
    counts: Vec<i64>,
    bytes: usize,
}

impl<'a> Statement<'a> {
    pub(super) fn new(sql: &str) -> Self {
        Self {
            sql: sql.to_owned(),
            columns: Vec::new(),
            counts: Vec::new(),
            bytes: 0,
        }
    }

    /// Takes rows with their counts until the statement has `limit` bytes. `None` if there are no more rows.
    pub(super) fn with_rows<R>(sql: &str, rows: impl Iterator<Item = (R, u64)>, limit: usize) -> Option<Self>
    where
        R: Iterator<Item = Cell<'a>>,
    {
        let mut statement = Self::new(sql);
        for (cells, count) in rows {
            statement.counts.push(count.cast_signed());
            for (index, value) in cells.map(Cell::value).enumerate() {
                if index == statement.columns.len() {
                    statement.columns.push(Vec::new());
                }
                statement.bytes += size_of::<i32>() + value.map_or(0, <[u8]>::len);
                statement.columns[index].push(value.map(Text));
            }
            if statement.bytes >= limit {
                break;
            }
        }
        (!statement.counts.is_empty()).then_some(statement)
    }

    async fn execute(self, link: &Link) -> Result<u64, tokio_postgres::Error> {
        let mut parameters: Vec<(&(dyn ToSql + Sync), Type)> = Vec::new();
        if !self.counts.is_empty() {
            parameters.push((&self.counts, Type::INT8_ARRAY));
        }
        for column in &self.columns {
            parameters.push((column, Type::TEXT_ARRAY));
        }
        link.client().execute_typed(&self.sql, &parameters).await
    }
}

/// Requests of an open transaction. Nothing else may wait for the link until [`Self::finish`] has read their answers.
pub(super) struct Pipeline<'a> {
    link: &'a Link,
    step: Step,
    /// The table, size and answer of each request, oldest first.
    sent: VecDeque<(&'a Place, usize, BoxFuture<'a, Result<()>>)>,
    bytes: usize,
}

impl<'a> Pipeline<'a> {
    pub(super) fn new(link: &'a Link, step: Step) -> Self {
        Self {
            link,
            step,
            sent: VecDeque::new(),
            bytes: 0,
        }
    }

    pub(super) async fn run(&mut self, place: &'a Place, sql: &str) -> Result<(), ActionError> {
        let answer = self.link.read(sql).map_ok(drop).err_into().boxed();
        self.push(place, sql.len(), answer).await
    }

    /// Runs statements whose refusal is ignored. See [`Link::attempt`].
    pub(super) async fn attempt(&mut self, place: &'a Place, sql: &str) -> Result<(), ActionError> {
        let answer = self.link.attempt(sql).map_ok(drop).err_into().boxed();
        self.push(place, sql.len(), answer).await
    }

    /// Runs a statement, and checks how many rows it affects.
    pub(super) async fn write(
        &mut self,
        place: &'a Place,
        statement: Statement<'a>,
    ) -> Result<(), ActionError> {
        let bytes = STATEMENT_OVERHEAD_BYTES + statement.sql.len() + statement.bytes;
        // The client's buffers never shrink.
        if bytes > 2 * SCAN_BYTES {
            self.link.retire();
        }
        let expected: i64 = statement.counts.iter().sum();
        let count = self.link.send(statement.execute(self.link));
        let answer = async move {
            match (expected, count.await?) {
                (0, _) => Ok(()),
                (_, count) => check_count(expected.cast_unsigned(), count),
            }
        };
        self.push(place, bytes, answer.boxed()).await
    }

    pub(super) async fn finish(&mut self) -> Result<(), ActionError> {
        self.receive(0).await
    }

    async fn push(
        &mut self,
        place: &'a Place,
        bytes: usize,
        answer: BoxFuture<'a, Result<()>>,
    ) -> Result<(), ActionError> {
        self.sent.push_back((place, bytes, answer));
        self.bytes += bytes;
        self.receive(WINDOW_BYTES).await
    }

    /// Reads answers until fewer than `limit` bytes, or no requests, are in flight.
    async fn receive(&mut self, limit: usize) -> Result<(), ActionError> {
        while self.bytes >= limit
            && let Some((place, bytes, answer)) = self.sent.pop_front()
        {
            self.bytes -= bytes;
            answer.await.during(self.step, place)?;
        }
        Ok(())
    }
}
