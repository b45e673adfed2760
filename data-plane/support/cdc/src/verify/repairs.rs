//! The rows that a verification has asked the task to send again. The task reads them like the chunks of an incremental
//! snapshot, and so emits them in log order. The keys stay in memory: no offset, notification or log line has them.

use std::collections::{HashSet, VecDeque};
use std::time::Duration;
use std::vec::IntoIter;
use std::{fmt, mem};

use tokio::time::Instant;
use towpath_connect::error::Chain;
use towpath_connect::verify::{Repair, RowKey};
use towpath_connect::{ConnectorError, ErrorKind, Result, Struct, Value};

use super::{KeyedTable, MAX_QUERY_KEYS, deleted_row};
use crate::{Batch, Change, CommonState, Layout, Row};

const MAX_KEYS: usize = 100_000;
/// The limit on the total size of queued keys. It is enough for 20,000 of the longest keys that an index accepts.
const MAX_KEY_BYTES: usize = 64 << 20;
/// How long a read is retried while it waits for a lock or a transaction. Backfills wait meanwhile.
const READ_DEADLINE: Duration = Duration::from_secs(60);

/// The queue of repairs. Keys leave it only when their rows have been emitted, so a reconnect loses none.
#[derive(Default)]
pub struct Repairs {
    queue: VecDeque<Repair>,
    /// The number of keys in a query of the first repair, if its rows proved too large for [`MAX_QUERY_KEYS`].
    size: Option<usize>,
    /// When the next keys were first attempted.
    began: Option<Instant>,
    /// Whether an attempt to read the next keys has had a transient error.
    has_failed: bool,
}

impl fmt::Debug for Repairs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Repairs({})", self.queue.len())
    }
}

/// The changes for some keys that have not been emitted.
#[derive(Debug)]
pub struct Repaired {
    /// The changes, each with the size of its row in bytes.
    changes: IntoIter<(Change, usize)>,
    key_count: usize,
}

impl Repairs {
    /// # Errors
    /// `Retriable` if the queue is full.
    pub fn push(&mut self, repair: Repair) -> Result<()> {
        let keys = || self.queue.iter().chain([&repair]).flat_map(|one| &one.keys);
        if keys().count() > MAX_KEYS || keys().flatten().map(String::len).sum::<usize>() > MAX_KEY_BYTES {
            return Err(ConnectorError::retriable(format!(
                "the task holds at most {MAX_KEYS} keys or {} MiB for repairs; try again when it has sent the earlier rows",
                MAX_KEY_BYTES >> 20
            )));
        }
        if !repair.keys.is_empty() {
            self.queue.push_back(repair);
        }
        Ok(())
    }

    pub fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Begins an attempt at the next keys, and returns their table.
    ///
    /// # Errors
    /// If the attempts have taken too long.
    pub fn begin(&mut self) -> Result<String> {
        if self.began.get_or_insert_with(Instant::now).elapsed() >= READ_DEADLINE {
            return Err(ConnectorError::external(format!(
                "a lock or an open transaction has blocked the read for {} s",
                READ_DEADLINE.as_secs()
            )));
        }
        let table = self.queue.front().map(|repair| repair.table.clone());
        table.ok_or_else(|| ConnectorError::bug("no repair was requested"))
    }

    /// The keys for the next query.
    pub fn keys(&self) -> &[RowKey] {
        let size = self.size.unwrap_or(MAX_QUERY_KEYS);
        let first = self
            .queue
            .front()
            .and_then(|repair| repair.keys.chunks(size).next());
        first.unwrap_or_default()
    }

    /// Makes the next query ask for fewer rows.
    pub fn shrink(&mut self) {
        self.size = Some((self.keys().len() / 2).max(1));
    }

    /// Turns the rows that a query of [`Self::keys`] has found into changes.
    ///
    /// # Errors
    /// If a row cannot be converted.
    pub fn convert<R>(&self, table: &impl KeyedTable<R>, rows: &[R]) -> Result<Repaired> {
        let mut reads = Vec::new();
        let mut changes = Vec::new();
        for row in rows {
            let (converted, bytes) = table.convert(row);
            reads.push((converted?, bytes));
        }

        if self.queue.front().is_some_and(|repair| repair.deletes) {
            // Decide which rows are deleted by comparing record keys. The query may find the row `a` for the key `A`,
            // but those are different keys in Kafka.
            let identity = |row: &Row| format!("{:?}", row.key.as_struct().map(Struct::values));
            let mut seen: HashSet<String> = reads.iter().map(|(row, _)| identity(row)).collect();
            let deleted = self.keys().iter().filter_map(|key| deleted_row(table, key));
            let deleted = deleted.filter(|row| seen.insert(identity(row)));
            changes.extend(deleted.map(|row| (Change::Delete(row), 0)));
        }

        changes.extend(reads.into_iter().map(|(row, bytes)| (Change::Read(row), bytes)));
        Ok(Repaired {
            changes: changes.into_iter(),
            key_count: self.keys().len(),
        })
    }

    /// Handles a failed read by dropping the first repair. The first transient error for the current keys keeps the
    /// repair, so that it is retried.
    ///
    /// # Errors
    /// Returns `error` if it is transient, because the caller has to reconnect.
    pub fn fail(&mut self, error: ConnectorError) -> Result<()> {
        let is_transient = error.kind() == ErrorKind::Retriable;
        if !is_transient || mem::replace(&mut self.has_failed, true) {
            if let Some(Repair { table, keys, .. }) = self.queue.front() {
                tracing::warn!(table, rows = keys.len(), error = %Chain(&error), "dropped a repair; streaming continues");
            }
            self.advance(usize::MAX);
        }
        if is_transient { Err(error) } else { Ok(()) }
    }

    /// The reason for dropping the repair of a table whose changes `auto.backfill` withholds.
    pub fn withheld_error() -> ConnectorError {
        ConnectorError::external("`auto.backfill` will reload the table")
    }

    /// Removes up to `count` keys of the first repair.
    fn advance(&mut self, count: usize) {
        self.began = None;
        self.has_failed = false;
        match self.queue.front_mut() {
            Some(repair) if count < repair.keys.len() => drop(repair.keys.drain(..count)),
            Some(_) | None => {
                self.queue.pop_front();
                self.size = None;
            }
        }
    }
}

impl CommonState {
    /// Emits changes until the batch is full, and returns whether none is left.
    ///
    /// # Errors
    /// `Bug` if the values do not fit the layout.
    pub fn emit_repair(
        &mut self,
        layout: &Layout,
        repaired: &mut Repaired,
        source: &Value,
        batch: &mut Batch,
    ) -> Result<bool> {
        while !batch.is_full()
            && let Some((change, bytes)) = repaired.changes.next()
        {
            self.emitter.emit(layout, change, source.clone(), batch)?;
            batch.add_bytes(bytes);
        }
        let is_done = repaired.changes.as_slice().is_empty();
        if is_done {
            self.requests.repairs.advance(repaired.key_count);
        }
        Ok(is_done)
    }
}
