//! Reads the parts of a snapshot over several connections.

use std::fmt;
use std::time::Duration;

use async_trait::async_trait;
use futures::FutureExt;
use futures::future::select_all;
use tokio::time::{Instant, timeout_at};
use towpath_connect::Result;

use super::{Parts, Range, RowSink};
use crate::{Batch, QueryTimeout};

/// How long a poll waits for more rows after a table has ended, up to `LINGER_RECORDS` records. This lets small tables
/// share a poll, because each poll stores the progress of all tables and waits for the creation of its new topics.
const LINGER: Duration = Duration::from_millis(100);
const LINGER_RECORDS: usize = 1024;

/// What a connection's buffer holds next.
#[derive(Debug)]
pub enum Received<R> {
    Row(R),
    /// No complete row.
    Nothing,
    /// The end of the part.
    End,
}

/// Runs a database's statements on a connection of type `C`. `table` is an index in the tables of [`Parts::new`].
#[async_trait]
pub trait PartReader<C, R>: RowSink<R> + Send {
    fn batch(&self) -> &Batch;

    /// Sends the query for a part.
    async fn begin(&mut self, connection: &mut C, table: usize, range: &Range) -> Result<()>;

    /// Returns the next row from the connection's buffer, without I/O.
    fn next_row(&mut self, connection: &mut C, table: usize) -> Result<Received<R>>;

    /// Waits for more data from the server. Must be cancel-safe.
    async fn fill(connection: &mut C) -> Result<()>;

    /// Called after the last row of a part.
    async fn end(connection: &mut C) -> Result<()>;
}

pub struct Readers<C, R> {
    pub parts: Parts<R>,
    /// Each connection, and the part that it is reading.
    connections: Vec<(C, Option<usize>)>,
    timeout: QueryTimeout,
    /// How long the task has waited since a connection last delivered anything.
    silence: Duration,
    /// The number of records for which the current poll waits.
    wanted: usize,
}

impl<C, R> fmt::Debug for Readers<C, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Readers({})", self.connections.len())
    }
}

impl<C, R> Readers<C, R> {
    pub fn new(parts: Parts<R>, connections: Vec<C>, timeout: &QueryTimeout) -> Self {
        Self {
            parts,
            connections: connections
                .into_iter()
                .map(|connection| (connection, None))
                .collect(),
            timeout: timeout.clone(),
            silence: Duration::ZERO,
            wanted: 0,
        }
    }

    /// Adds the available rows to the batch, and returns whether the snapshot is complete. If there are none, waits for
    /// some until `deadline`.
    ///
    /// # Errors
    /// Any error from `reader`, and `Retriable` if the server is silent for too long.
    pub async fn read<P: PartReader<C, R>>(&mut self, reader: &mut P, deadline: Instant) -> Result<bool> {
        // Start with another connection each time, so that a fast one cannot starve the others.
        self.connections.rotate_left(1);
        let linger_until = deadline.min(Instant::now() + LINGER);
        self.wanted = 0;

        loop {
            for index in 0..self.connections.len() {
                self.drain(index, reader).await?;
            }
            if reader.batch().is_full_beyond(self.wanted) {
                return Ok(false);
            }

            let mut fills = Vec::new();
            for (connection, part) in &mut self.connections {
                if part.is_some() {
                    fills.push(P::fill(connection));
                }
            }
            if fills.is_empty() {
                self.parts.release_ended(true, reader)?;
                return Ok(true);
            }

            let began = Instant::now();
            let first = select_all(fills);
            let filled = if reader.batch().is_empty() {
                timeout_at(deadline, first).await.ok()
            } else if self.wanted > 0 {
                timeout_at(linger_until, first).await.ok()
            } else {
                first.now_or_never()
            };
            let Some((filled, ..)) = filled else {
                self.silence += began.elapsed();
                return self.timeout.check_silence(self.silence).map(|()| false);
            };
            filled?;
            self.silence = Duration::ZERO;
        }
    }

    /// Emits the rows that a connection has received, and starts further parts, until the batch is full.
    async fn drain<P: PartReader<C, R>>(&mut self, index: usize, reader: &mut P) -> Result<()> {
        let (connection, current) = &mut self.connections[index];
        while !reader.batch().is_full_beyond(self.wanted) {
            let Some(part) = *current else {
                let Some((part, table, range)) = self.parts.start_next() else {
                    break;
                };
                reader.begin(connection, table, range).await?;
                *current = Some(part);
                continue;
            };

            match reader.next_row(connection, self.parts.table_of(part))? {
                Received::Row(row) => {
                    self.parts.row(part, row, reader)?;
                    continue;
                }
                Received::Nothing => break,
                Received::End => {}
            }

            *current = None;
            self.wanted = LINGER_RECORDS;
            self.parts.end(part, reader)?;
            P::end(connection).await?;
        }
        Ok(())
    }

    pub fn into_connections(self) -> Vec<C> {
        self.connections
            .into_iter()
            .map(|(connection, _)| connection)
            .collect()
    }
}
