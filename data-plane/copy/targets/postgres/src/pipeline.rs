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
use towpath_sql_client::error::BoxError;
use towpath_sql_target::faults::{ActionError, During, Result, Step, check_count};

use crate::link::Link;

/// The maximum bytes in flight. This allows 200 MB/s with a round-trip time of 20 ms.
const WINDOW_BYTES: usize = 4 << 20;
/// The approximate memory overhead of a statement in flight. It dominates when thousands of tables have few rows each.
const STATEMENT_OVERHEAD_BYTES: usize = 4 << 10;
/// The default size limit for a statement's values. Several statements fit in the window, which keeps the server busy.
pub(super) const STATEMENT_BYTES: usize = WINDOW_BYTES / 4;
/// The size limit for a statement that may scan its table. Larger statements mean fewer scans.
pub(super) const SCAN_BYTES: usize = 16 << 20;

/// A text parameter that is sent without UTF-8 validation, which the server does anyway.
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
    /// Parameter `$1`: the number of table rows that each input row must affect. Empty if there are no parameters.
    counts: Vec<i64>,
    /// Whether the statement may affect fewer rows.
    pub(super) is_tolerant: bool,
    bytes: usize,
}

impl<'a> Statement<'a> {
    pub(super) fn new(sql: &str) -> Self {
        Self {
            sql: sql.to_owned(),
            columns: Vec::new(),
            counts: Vec::new(),
            is_tolerant: false,
            bytes: 0,
        }
    }

    /// Builds a statement from `rows`, stopping once it has `limit` bytes. Returns `None` if `rows` is empty.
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

/// The in-flight requests of a transaction. Call [`Self::finish`] before awaiting any other request on the connection.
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

    /// Runs statements in a savepoint, and ignores their rejection. See [`Link::attempt`].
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
        // The client's buffers never shrink, so reconnect after a very large statement to free them.
        if bytes > 2 * SCAN_BYTES {
            self.link.retire();
        }

        let expected: i64 = if statement.is_tolerant {
            0
        } else {
            statement.counts.iter().sum()
        };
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
