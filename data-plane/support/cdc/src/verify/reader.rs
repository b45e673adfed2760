//! The [`RowReader`] of a CDC source. It retries a locked table and a lost connection, and turns rows into events.

use std::collections::HashMap;
use std::mem;
use std::sync::Arc;
use std::time::Duration;
use std::vec::IntoIter;

use async_trait::async_trait;
use tokio::time::{Instant, sleep};
use towpath_connect::verify::{Deletion, Doubt, RowKey, RowReader, SourceRow, SourceTable};
use towpath_connect::{ConnectorError, ErrorKind, OffsetMap, Result, Value};

use super::examples::Examples;
use super::key_text::{is_known_valid, key_text};
use super::placeholders::placeholders;
use super::{KeyedTable, MAX_QUERY_KEYS, Stamp, Variations, Wanted, altered, deleted_row, incomparable};
use crate::requests::{Chunk, ChunkReader, ChunkRows, Cursor, Requests};
use crate::snapshot::Progress;
use crate::{Batch, Change, CommonSettings, Emitter, Polls, SourceBlock, TableId};

/// How long a locked table is retried.
const LOCK_DEADLINE: Duration = Duration::from_secs(30);
const LOCK_PAUSE: Duration = Duration::from_millis(200);
/// The memory for the events that one call of `scan` returns. They should stay in the CPU's cache.
const MAX_EVENT_BYTES: usize = 512 << 10;
/// The approximate memory of an event without its row: the record, the envelope and the `source` block.
const ENVELOPE_BYTES: usize = 1500;

/// A reader's connection to the database.
#[async_trait]
pub trait Session: Send + Sized + 'static {
    /// A row as the database sends it.
    type Row: Send;
    type Table: KeyedTable<Self::Row> + Send + Sync;

    /// The captured tables, without the signal tables.
    fn tables(&self) -> Vec<TableId>;

    /// See [`RowReader::hidden_tables`].
    async fn hidden_tables(
        &mut self,
        _topics: &[String],
        _offset: Option<&OffsetMap>,
    ) -> Result<Vec<(String, String)>> {
        Ok(Vec::new())
    }

    /// See [`RowReader::has_exact_text`].
    fn has_exact_text(&self) -> bool;

    /// See [`RowReader::doubts`].
    fn doubts(&self, table: &Self::Table) -> Vec<Doubt>;

    /// Describes one of [`Self::tables`].
    async fn open(&mut self, id: &TableId) -> Result<Chunk<(Self::Table, Variations)>>;

    /// Reads the chunk after the cursor.
    async fn scan(
        &mut self,
        table: &mut Self::Table,
        cursor: &mut Cursor,
    ) -> Result<Chunk<ChunkRows<Self::Row>>>;

    /// Reads the wanted rows. Fails with `Data` if the server rejects a key.
    async fn fetch(&mut self, table: &Self::Table, wanted: Wanted<'_>) -> Result<Chunk<Vec<Self::Row>>>;

    /// The `source` block of an event. Every field that varies between real events must depend on the stamp.
    fn source(&mut self, table: &Self::Table, stamp: Stamp) -> Result<Value>;

    /// See [`RowReader::await_visibility`].
    async fn await_visibility(&mut self) -> Result<()>;

    /// See [`RowReader::position`].
    async fn position(&mut self) -> Result<OffsetMap>;

    /// Like [`RowReader::lag`], but only compares the positions in the log.
    fn lag(&self, committed: &OffsetMap, position: &OffsetMap) -> Result<Option<String>>;

    /// Replaces the connection after a transient error.
    async fn reconnect(&mut self) -> Result<()>;

    async fn close(self);
}

/// # Errors
/// If the connector does not read the log, so that there is no position to wait for.
pub fn check_streams(settings: &CommonSettings) -> Result<()> {
    if settings.snapshot.mode.streams {
        return Ok(());
    }
    Err(ConnectorError::config(
        "only a connector that streams changes can be verified; choose another `snapshot.mode`",
    ))
}

/// # Errors
/// If a schema cannot be built.
pub fn row_reader<S: Session>(
    session: S,
    settings: CommonSettings,
    source: SourceBlock,
) -> Result<Box<dyn RowReader>> {
    let ids = session
        .tables()
        .into_iter()
        .map(|id| (id.to_string(), id))
        .collect();
    Ok(Box::new(CaptureReader {
        session: Some(session),
        emitter: Emitter::new(&settings, &source)?,
        settings,
        source,
        ids,
        opened: HashMap::new(),
        scan: None,
    }))
}

struct CaptureReader<S: Session> {
    /// `None` once the reader is closed.
    session: Option<S>,
    settings: CommonSettings,
    source: SourceBlock,
    emitter: Emitter,
    ids: HashMap<String, TableId>,
    opened: HashMap<String, S::Table>,
    scan: Option<Scan<S::Row>>,
}

struct Scan<R> {
    table: String,
    cursor: Cursor,
    /// The rows that have not been returned. They take far less memory than their events.
    chunk: ChunkRows<R>,
}

/// Repeats an expression of the type `Result<Chunk<_>>` while the table is locked. Also repeats it once after a
/// transient error, because the connection may have been idle for hours. This is a macro because a function would need
/// a bound that makes an async closure's future `Send`.
macro_rules! retry {
    ($session:ident, $attempt:expr) => {{
        let began = Instant::now();
        let mut has_failed = false;
        loop {
            let outcome = $attempt;
            match outcome {
                Ok(Chunk::Locked) if began.elapsed() < LOCK_DEADLINE => sleep(LOCK_PAUSE).await,
                Err(error) if error.kind() == ErrorKind::Retriable => {
                    $session.reconnect().await?;
                    if mem::replace(&mut has_failed, true) {
                        break Err(error);
                    }
                }
                outcome => break outcome,
            }
        }
    }};
}

#[async_trait]
impl<S: Session> RowReader for CaptureReader<S> {
    async fn tables(&mut self) -> Result<Vec<String>> {
        let mut names: Vec<String> = self.ids.keys().cloned().collect();
        names.sort();
        Ok(names)
    }

    async fn hidden_tables(
        &mut self,
        topics: &[String],
        offset: Option<&OffsetMap>,
    ) -> Result<Vec<(String, String)>> {
        self.session
            .as_mut()
            .ok_or_else(closed)?
            .hidden_tables(topics, offset)
            .await
    }

    fn adopt_offset(&mut self, offset: &OffsetMap) -> bool {
        let hidden = &self.settings.filters.hidden;
        let known = hidden.renamed_count();
        hidden.restore(offset);
        hidden.renamed_count() > known
    }

    fn placeholders(&self) -> Vec<Value> {
        placeholders(&self.settings.modes)
    }

    fn has_exact_text(&self) -> bool {
        self.session.as_ref().is_some_and(S::has_exact_text)
    }

    fn doubts(&self, name: &str) -> Vec<Doubt> {
        let opened = self.session.as_ref().zip(self.opened.get(name));
        opened
            .map(|(session, table)| session.doubts(table))
            .unwrap_or_default()
    }

    async fn open(&mut self, name: &str) -> Result<SourceTable> {
        let session = self.session.as_mut().ok_or_else(closed)?;
        let Some(id) = self.ids.get(name) else {
            return Err(ConnectorError::config(format!(
                "the table {name} does not exist or is not captured; check its qualified name and `table.include.list`"
            )));
        };
        if self.settings.snapshot.overrides.contains_key(name) {
            let reason = "`snapshot.select.statement.overrides` decides which of its rows were copied; name the other tables";
            return Err(incomparable(id, reason));
        }

        let opened = retry!(session, session.open(id).await)?;
        let (table, variations) = content(opened, name)?.ok_or_else(|| altered(name))?;
        if table.layout().has_hashed_key() {
            let reason = "its record key is hashed, so its rows cannot be looked up; name the other tables";
            return Err(incomparable(id, reason));
        }
        let sample = retry!(session, session.fetch(&table, Wanted::AnyRow).await)?;
        let rows = content(sample, name)?.unwrap_or_default();

        let mut examples = Examples {
            session,
            table: &table,
            settings: &self.settings,
            source: &self.source,
        };
        let described = examples.describe(rows.first(), variations)?;
        self.opened.insert(name.to_owned(), table);
        Ok(described)
    }

    async fn scan(&mut self, name: &str) -> Result<Vec<SourceRow>> {
        let session = self.session.as_mut().ok_or_else(closed)?;
        let table = self.opened.get_mut(name).ok_or_else(|| unopened(name))?;

        self.scan.take_if(|scan| scan.table != name);
        let scan = self.scan.get_or_insert_with(|| Scan {
            table: name.to_owned(),
            cursor: Cursor::default(),
            chunk: ChunkRows {
                rows: Vec::new().into_iter(),
                is_last: false,
            },
        });

        while scan.chunk.rows.as_slice().is_empty() && !scan.chunk.is_last {
            let chunk = retry!(session, session.scan(table, &mut scan.cursor).await)?;
            scan.chunk.is_last = matches!(chunk, Chunk::Empty);
            if let Some(chunk) = content(chunk, name)? {
                if let Some(last) = chunk.rows.as_slice().last() {
                    table.advance(&mut scan.cursor, last, true);
                }
                scan.chunk = chunk;
            }
        }

        let source = session.source(table, Stamp::new(0))?;
        convert(&mut self.emitter, &*table, &mut scan.chunk.rows, &source)
    }

    async fn fetch(&mut self, name: &str, keys: &[RowKey]) -> Result<Vec<SourceRow>> {
        let session = self.session.as_mut().ok_or_else(closed)?;
        let table = self.opened.get(name).ok_or_else(|| unopened(name))?;
        let source = session.source(table, Stamp::new(0))?;

        let mut found = Vec::new();
        let mut rest = keys;
        let mut size = MAX_QUERY_KEYS;
        loop {
            let (wanted, later) = rest.split_at(size.min(rest.len()));
            let chunk = retry!(session, session.fetch(table, Wanted::Keys(wanted)).await)?;
            let Some(rows) = content(chunk, name)? else {
                // Halve the number of keys per query. If a single key returns too many rows, the key is no longer
                // unique, so fail.
                size = Some(wanted.len() / 2)
                    .filter(|size| *size > 0)
                    .ok_or_else(|| altered(name))?;
                continue;
            };

            let mut rows = rows.into_iter();
            while !rows.as_slice().is_empty() {
                found.extend(convert(&mut self.emitter, table, &mut rows, &source)?);
            }
            if later.is_empty() {
                return Ok(found);
            }
            rest = later;
        }
    }

    async fn deletion(&mut self, name: &str, values: &[Value]) -> Result<Option<Deletion>> {
        let session = self.session.as_mut().ok_or_else(closed)?;
        let table = self.opened.get(name).ok_or_else(|| unopened(name))?;

        let columns = &table.table().columns;
        let key_columns = table.layout().key_columns();
        let texts = key_columns.iter().enumerate();
        let key: Option<RowKey> = texts
            .map(|(at, &index)| key_text(table, index, values.get(at)?))
            .collect();
        let Some(key) = key else { return Ok(None) };
        let Some(row) = deleted_row(table, &key) else {
            return Ok(None);
        };

        // Try a doubtful key in a query of its own, because a key that the server rejects would fail the query for all
        // other keys too.
        if !(0..key.len()).all(|at| is_known_valid(&columns[key_columns[at]], &key[at])) {
            let wanted = Wanted::Keys(std::slice::from_ref(&key));
            let outcome = retry!(session, session.fetch(table, wanted).await);
            match outcome {
                Ok(_) => {}
                Err(error) if error.kind() == ErrorKind::Data => return Ok(None),
                Err(error) => return Err(error),
            }
        }

        let mut examples = Examples {
            session,
            table,
            settings: &self.settings,
            source: &self.source,
        };
        let events = examples.events(table.layout(), Change::Delete(row), 1)?;
        Ok(Some(Deletion { key, events }))
    }

    async fn await_visibility(&mut self) -> Result<()> {
        let session = self.session.as_mut().ok_or_else(closed)?;
        let outcome = retry!(session, session.await_visibility().await.map(Chunk::Rows));
        outcome.map(drop)
    }

    fn partition(&self) -> OffsetMap {
        Polls::partition(&self.settings)
    }

    async fn position(&mut self) -> Result<OffsetMap> {
        let session = self.session.as_mut().ok_or_else(closed)?;
        let outcome = retry!(session, session.position().await.map(Chunk::Rows));
        match outcome? {
            Chunk::Rows(position) => Ok(position),
            Chunk::Empty | Chunk::Altered | Chunk::TooLarge | Chunk::Locked => {
                Err(ConnectorError::bug("the query of the log position has no result"))
            }
        }
    }

    fn lag(&self, committed: &OffsetMap, position: &OffsetMap) -> Result<Option<String>> {
        let requests = Requests::from_offset(committed)?;
        if Progress::from_offset(committed).is_some() || !requests.blocking.is_empty() {
            return Ok(Some("is taking a snapshot".to_owned()));
        }
        if let Some(read) = requests.queue.first() {
            let verb = if requests.is_paused {
                "has paused the backfill of"
            } else {
                "is backfilling"
            };
            return Ok(Some(format!("{verb} the table {}", read.name)));
        }
        if !requests.signals.is_empty() {
            return Ok(Some("has a pending signal".to_owned()));
        }
        self.session.as_ref().ok_or_else(closed)?.lag(committed, position)
    }

    async fn close(&mut self) {
        if let Some(session) = self.session.take() {
            session.close().await;
        }
    }
}

/// Returns a chunk's rows, or `None` if the table is empty or the query has to ask for fewer rows.
fn content<T>(chunk: Chunk<T>, table: &str) -> Result<Option<T>> {
    match chunk {
        Chunk::Rows(rows) => Ok(Some(rows)),
        Chunk::Empty | Chunk::TooLarge => Ok(None),
        Chunk::Altered => Err(altered(table)),
        Chunk::Locked => Err(ConnectorError::external(format!(
            "another session has locked the table {table} for {} s; run the verification again when it has ended",
            LOCK_DEADLINE.as_secs()
        ))),
    }
}

/// Takes rows until their events reach [`MAX_EVENT_BYTES`]. A row that cannot be converted is an error even if the task
/// would skip it, because the copy then lacks it.
fn convert<R>(
    emitter: &mut Emitter,
    table: &impl KeyedTable<R>,
    rows: &mut IntoIter<R>,
    source: &Value,
) -> Result<Vec<SourceRow>> {
    let layout = table.layout();
    let described = table.table();
    let overhead = ENVELOPE_BYTES + described.columns.len() * size_of::<Value>();

    let mut batch = Batch::new(Arc::default(), usize::MAX);
    let mut keys = Vec::new();
    let mut bytes = 0;
    while bytes < MAX_EVENT_BYTES
        && let Some(row) = rows.next()
    {
        let (converted, size) = table.convert(&row);
        emitter.emit(layout, Change::Read(converted?), source.clone(), &mut batch)?;
        let key: Option<RowKey> = layout
            .key_columns()
            .iter()
            .map(|&index| table.cell(&row, index))
            .collect();
        keys.push(
            key.ok_or_else(|| incomparable(&described.id, "a row has null in its key; correct that row"))?,
        );
        bytes += size + overhead;
    }

    let events = batch.into_records().into_iter().map(|one| one.record);
    Ok(keys
        .into_iter()
        .zip(events)
        .map(|(key, event)| SourceRow { key, event })
        .collect())
}

fn closed() -> ConnectorError {
    ConnectorError::bug("the row reader was used after it was closed")
}

fn unopened(table: &str) -> ConnectorError {
    ConnectorError::bug(format!("the table {table} was read before it was opened"))
}
