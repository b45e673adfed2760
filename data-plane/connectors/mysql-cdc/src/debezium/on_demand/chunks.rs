//! Reads a table in chunks, in key order.

mod by_key;

use std::sync::Arc;
use std::time::Duration;

use towpath_cdc::auto_backfill::Extent;
use towpath_cdc::java_key::JavaType;
use towpath_cdc::requests::{
    Chunk, ChunkBuffer, ChunkReader, ChunkRows, Collection, Cursor, Unreadable, null_in_key, too_many_ties,
};
use towpath_cdc::{Layout, Row, TableId};
use towpath_connect::{ConnectorError, ErrorKind, Result, SchemaRef};
use towpath_mysql_ddl::Options;
use towpath_mysql_wire::{Connection, Error, Fetched, TextRow};

pub(crate) use self::by_key::describe_unlocked;
use crate::catalog::tables::captured_tables;
use crate::debezium::captured::Captured;
use crate::debezium::live_table::{Declared, LiveTable, describe};
use crate::debezium::range_key::{RangeKey, select_all_sql};
use crate::server::codes::{LOCK_WAIT_TIMEOUT, TABLE_DEFINITION_CHANGED, is_table_missing};
use crate::server::database::Database;
use crate::server::sql::{
    FROZEN_TIMEOUT, MAX_TIMEOUT, REPEATABLE_READ, limit_lock_waits, limit_silence, limit_statements,
    lock_definition, quoted,
};
use crate::settings::Settings;

/// The lock timeout. It is short, because the stream is stopped during a chunk.
const LOCK_TIMEOUT: Duration = Duration::from_secs(1);
/// The errors of MySQL's `max_execution_time` (also while it sorts) and of MariaDB's `max_statement_time`.
const STATEMENT_TIMEOUTS: [u16; 3] = [3024, 1028, 1969];
/// The errors for a sort that does not fit into its buffer or its temporary table.
const SORT_FAILURES: [u16; 2] = [1038, 1114];

pub(crate) struct Reader {
    pub(crate) captured: Captured,
    live: LiveTable,
    key: RangeKey,
    /// Whether the key is the primary key. Otherwise, several rows can share a key.
    is_unique: bool,
    java_types: Option<Vec<JavaType>>,
    /// The request's condition.
    filter: String,
    /// Whether the key is known to have no nulls, and no other values that a range could miss.
    is_checked: bool,
    /// The number of rows that the next query asks for.
    size: usize,
    max_size: usize,
    /// The key at which the latest chunk ends, if several rows can share one.
    through: Option<Vec<String>>,
}

pub(crate) type Rows = ChunkRows<TextRow>;

enum ReadError {
    Statement(Error),
    Other(ConnectorError),
}

impl From<Error> for ReadError {
    fn from(error: Error) -> Self {
        Self::Statement(error)
    }
}

impl From<ConnectorError> for ReadError {
    fn from(error: ConnectorError) -> Self {
        Self::Other(error)
    }
}

pub(crate) async fn connect(settings: &Arc<Settings>) -> Result<Database> {
    let mut database = Database::open(settings).await?;
    let connection = &mut database.connection;
    connection.query(REPEATABLE_READ).await?;
    connection.query(&limit_lock_waits(LOCK_TIMEOUT)).await?;
    limit_statements(connection, settings).await?;
    // Raise the sort length, because by default a sort compares only the start of a long key, and would disagree with
    // the key ranges.
    connection.query("SET SESSION max_sort_length = 8388608").await?;
    Ok(database)
}

/// Begins a read-only transaction with an idle timeout. A chunk is read without waiting for Kafka, so the connection
/// goes idle in this transaction only if the worker is frozen.
async fn begin(connection: &mut Connection) -> Result<(), Error> {
    let statements = [
        limit_silence(FROZEN_TIMEOUT),
        "START TRANSACTION READ ONLY".to_owned(),
    ];
    let results = connection.query_all(&statements).await?;
    results.into_iter().try_for_each(|result| result.map(drop))
}

async fn roll_back(connection: &mut Connection) -> Result<(), Error> {
    let statements = ["ROLLBACK".to_owned(), limit_silence(MAX_TIMEOUT)];
    let results = connection.query_all(&statements).await?;
    results.into_iter().try_for_each(|result| result.map(drop))
}

/// Returns the table of an automatic read, if its name is unambiguous. This avoids listing all tables for each of many
/// reads.
fn exact_id(request: &Collection, settings: &Settings) -> Option<TableId> {
    let (namespace, name) = request
        .name
        .split_once('.')
        .filter(|(_, name)| !name.contains('.'))?;
    let id = TableId {
        namespace: namespace.to_owned(),
        name: name.to_owned(),
    };
    let has_case = settings.server.folds_names || !settings.server.ignores_case;
    (request.automatic.is_some() && has_case && settings.captures(&id)).then_some(id)
}

/// The names that the table of a request may have on the server.
pub(super) async fn locate(
    database: &mut Database,
    options: &Options,
    request: &Collection,
) -> Result<Vec<TableId>> {
    let mut tables = match exact_id(request, &database.settings) {
        Some(id) => vec![id],
        None => captured_tables(database).await?,
    };
    // An automatic read has the catalog's name, which is in lower case if the server ignores case.
    let is_folded = options.ignores_case && request.automatic.is_some();
    let is_requested =
        |name: String| name == request.name || (is_folded && name.to_lowercase() == request.name);
    tables.retain(|id| !request.is_unmatched && is_requested(id.to_string()));
    Ok(tables)
}

/// Describes the table of a request.
pub(super) async fn find(
    database: &mut Database,
    options: &Options,
    request: &Collection,
) -> Result<LiveTable, Unreadable> {
    let tables = locate(database, options, request).await?;
    let found = describe(&mut database.connection, options, &tables).await?.pop();
    found.ok_or_else(|| request.not_found("database"))
}

impl ChunkReader<TextRow> for Reader {
    fn layout(&self) -> &Layout {
        &self.captured.layout
    }

    fn convert(&self, row: &TextRow) -> (Result<Row>, usize) {
        let converted = self.captured.row_from_text(row.cells(), row.buffer());
        (converted, row.byte_len())
    }

    fn advance(&self, cursor: &mut Cursor, row: &TextRow, ends_chunk: bool) {
        let key = if self.is_unique {
            self.key.of(row)
        } else {
            self.through.clone().filter(|_| ends_chunk)
        };
        if let Some(key) = key {
            cursor.advance(key, self.java_types.as_deref());
        }
    }
}

impl Reader {
    pub(super) fn new(
        live: LiveTable,
        declared: &Declared,
        request: &Collection,
        settings: &Settings,
        source: &SchemaRef,
    ) -> Result<Self, Unreadable> {
        let captured = Captured::new(declared.definition(&live.definition), settings, source)?;
        let indexes = request.key_of(&captured.table, &settings.common.filters)?;
        let Some(key) = RangeKey::new(indexes, &captured, &live) else {
            return Err(Unreadable::from(ConnectorError::config(format!(
                "the table {} cannot be read in ranges, because of the type of its first key column; name an integer, text or \
                 time column as `surrogate-key`, or request a blocking snapshot",
                captured.table.id
            ))));
        };

        Ok(Self::with_key(
            live,
            captured,
            key,
            request,
            settings.common.signals.chunk_size,
        ))
    }

    fn with_key(
        live: LiveTable,
        captured: Captured,
        key: RangeKey,
        request: &Collection,
        max_size: usize,
    ) -> Self {
        let columns = || {
            key.indexes
                .iter()
                .filter_map(|&index| live.columns.get(&captured.table.columns[index].name))
        };
        let condition = request
            .condition
            .as_deref()
            .filter(|condition| !condition.trim().is_empty());

        Self {
            is_unique: RangeKey::primary(&captured, &live)
                .is_some_and(|primary| primary.indexes == key.indexes),
            java_types: columns().map(|column| java_type(&column.kind)).collect(),
            is_checked: key.padded.is_empty() && !columns().any(|column| column.is_nullable),
            // The line break ends any trailing SQL comment in the condition.
            filter: format!("({}\n)", condition.unwrap_or("TRUE")),
            size: match request.automatic {
                Some(Extent::OneRow) => 1,
                _ => max_size,
            },
            max_size,
            through: None,
            captured,
            live,
            key,
        }
    }

    /// Makes the cursor refer to this table. Returns whether its position had to be discarded.
    pub(super) fn bind(&self, cursor: &mut Cursor) -> bool {
        let signature = format!("{}: {}", self.captured.table.id, self.key.signature);
        let is_discarded = cursor.bind(&signature, self.java_types.as_deref());
        cursor.is_private = self.captured.layout.has_private_key();
        is_discarded
    }

    /// Fails if the user may not read the table or the condition is invalid.
    pub(super) async fn probe(&self, connection: &mut Connection) -> Result<()> {
        let sql = format!(
            "{} WHERE {} LIMIT 0",
            select_all_sql(&self.captured, Some(&self.key)),
            self.filter
        );
        begin(connection).await?;
        match connection.query(&sql).await {
            Err(error) if error.code() != Some(LOCK_WAIT_TIMEOUT) => {
                let is_rejected = error.code().is_some() && !error.is_transient();
                let failure = self.failure(error);
                Err(if is_rejected {
                    ConnectorError::config(failure.message())
                } else {
                    failure
                })
            }
            _ => Ok(roll_back(connection).await?),
        }
    }

    pub(crate) async fn read(
        &mut self,
        database: &mut Database,
        options: &Options,
        cursor: &mut Cursor,
    ) -> Result<Chunk<Rows>> {
        begin(&mut database.connection).await?;
        let outcome = self.try_read(database, options, cursor).await;
        self.end_transaction(database, outcome).await
    }

    /// Ends the transaction, and turns a statement's error into the outcome of the read.
    async fn end_transaction<T>(
        &self,
        database: &mut Database,
        outcome: Result<Chunk<T>, ReadError>,
    ) -> Result<Chunk<T>> {
        let outcome = match outcome {
            Ok(chunk) => Ok(chunk),
            Err(ReadError::Other(error)) => Err(error),
            Err(ReadError::Statement(error)) => match error.code() {
                Some(LOCK_WAIT_TIMEOUT) => Ok(Chunk::Locked),
                Some(TABLE_DEFINITION_CHANGED) => Ok(Chunk::Altered),
                Some(code) if STATEMENT_TIMEOUTS.contains(&code) => Err(database
                    .settings
                    .query_timeout
                    .slow_chunk(&self.captured.table.id)),
                Some(code) if SORT_FAILURES.contains(&code) => Err(ConnectorError::config(format!(
                    "the server cannot sort the rows of the table {}: {error}; raise its `sort_buffer_size`, or request a \
                     blocking snapshot",
                    self.captured.table.id
                ))),
                _ => Err(self.failure(error)),
            },
        };

        if !outcome
            .as_ref()
            .is_err_and(|error| error.kind() == ErrorKind::Retriable)
        {
            roll_back(&mut database.connection).await?;
        }
        outcome
    }

    async fn try_read(
        &mut self,
        database: &mut Database,
        options: &Options,
        cursor: &mut Cursor,
    ) -> Result<Chunk<Rows>, ReadError> {
        let connection = &mut database.connection;
        if !self.lock_if_unchanged(connection, options).await? {
            return Ok(Chunk::Altered);
        }
        self.check_key(connection).await?;

        if cursor.maximum.is_none() {
            let table = quoted(&self.captured.table.id);
            let filter = &self.filter;
            let key = self.key.list();
            let order = self.key.names().join(" DESC, ");
            let sql = format!("SELECT {key} FROM {table} WHERE {filter} ORDER BY {order} DESC LIMIT 1");
            cursor.maximum = connection
                .query(&sql)
                .await?
                .first()
                .and_then(RangeKey::from_cells);
        }

        match &cursor.maximum {
            Some(maximum) => self.read_rows(database, cursor.after.as_deref(), maximum).await,
            None => Ok(Chunk::Empty),
        }
    }

    /// Blocks DDL on the table until the transaction ends, and returns whether its definition is still the same.
    async fn lock_if_unchanged(
        &self,
        connection: &mut Connection,
        options: &Options,
    ) -> Result<bool, ReadError> {
        let id = &self.live.definition.id;
        match connection.query(&lock_definition(id)).await {
            Err(error) if is_table_missing(&error) => return Ok(false),
            locked => locked?,
        };
        let current = describe(connection, options, std::slice::from_ref(id)).await?;
        Ok(current.first() == Some(&self.live))
    }

    async fn read_rows(
        &mut self,
        database: &mut Database,
        after: Option<&[String]>,
        maximum: &[String],
    ) -> Result<Chunk<Rows>, ReadError> {
        let table = quoted(&self.captured.table.id);
        let filter = &self.filter;
        let key = self.key.list();
        let size = self.size;
        let connection = &mut database.connection;
        let rest = |through: &[String]| {
            let range = self.key.between(&self.captured, after, Some(through))?;
            Ok::<_, ConnectorError>(format!("WHERE {filter} AND {range} ORDER BY {key}"))
        };

        let select = select_all_sql(&self.captured, Some(&self.key));
        let (sql, bound) = if self.is_unique {
            (format!("{select} {} LIMIT {size}", rest(maximum)?), None)
        } else {
            // Ask the server for the key at which the chunk ends, because only the server can tell where the rows that
            // share a key end.
            let sql = format!(
                "SELECT {key} FROM {table} {} LIMIT 1 OFFSET {}",
                rest(maximum)?,
                size.saturating_sub(1)
            );
            let bound = connection
                .query(&sql)
                .await?
                .first()
                .and_then(RangeKey::from_cells);
            (
                format!("{select} {}", rest(bound.as_deref().unwrap_or(maximum))?),
                bound,
            )
        };

        let received = query_chunk(database, &sql).await?;
        self.size = received.next_size(self.max_size);
        let rows = received.rows;
        let is_cut = received.is_cut;
        if is_cut && !self.is_unique {
            self.size = self.size.min(size / 2).max(1);
            return if size > 1 {
                Ok(Chunk::TooLarge)
            } else {
                Err(too_many_ties(&self.captured.table.id, &key).into())
            };
        }

        self.through = Some(bound.as_deref().unwrap_or(maximum).to_vec());
        Ok(Chunk::Rows(Rows {
            is_last: if self.is_unique {
                !is_cut && rows.len() < size
            } else {
                bound.is_none()
            },
            rows: rows.into_iter(),
        }))
    }

    async fn check_key(&mut self, connection: &mut Connection) -> Result<(), ReadError> {
        if self.is_checked {
            return Ok(());
        }

        let id = &self.captured.table.id;
        let find = |condition: String| {
            format!(
                "SELECT 1 FROM {} WHERE {} AND ({condition}) LIMIT 1",
                quoted(id),
                self.filter
            )
        };
        let nulls = self.key.names().join(" IS NULL OR ") + " IS NULL";
        if !connection.query(&find(nulls)).await?.is_empty() {
            return Err(null_in_key(id, &self.key.list()).into());
        }
        for column in &self.key.padded {
            let sql = find(format!("{column} REGEXP '[^[:print:]]'"));
            if !connection.query(&sql).await?.is_empty() {
                return Err(ReadError::Other(ConnectorError::config(format!(
                    "the table {id} cannot be read in ranges, because its key column {column} is a `CHAR` with a no-pad \
                     collation and contains control characters; name another column as `surrogate-key`, request a \
                     blocking snapshot, or change the column to `VARCHAR`"
                ))));
            }
        }

        self.is_checked = true;
        Ok(())
    }

    fn failure(&self, error: Error) -> ConnectorError {
        let table = &self.captured.table.id;
        let cause = ConnectorError::from(error);
        ConnectorError::new(cause.kind(), format!("the table {table} cannot be read: {cause}"))
    }
}

/// Runs a chunk's query. If the buffer fills up, abandons the result, and with it the connection.
async fn query_chunk(database: &mut Database, sql: &str) -> Result<ChunkBuffer<TextRow>, ReadError> {
    let received = receive(&mut database.connection, sql);
    let received = database.settings.query_timeout.limit_chunk(received).await??;
    if received.is_cut {
        let fresh = Box::pin(connect(&database.settings)).await?;
        std::mem::replace(database, fresh).connection.close().await;
    }
    Ok(received)
}

async fn receive(connection: &mut Connection, sql: &str) -> Result<ChunkBuffer<TextRow>, Error> {
    connection.start_query(sql).await?;
    let mut received = ChunkBuffer::default();
    while !received.is_cut {
        match connection.try_next_row()? {
            Fetched::Row(row) => received.push(row.byte_len(), row),
            Fetched::Pending => connection.fill().await?,
            Fetched::End => break,
        }
    }
    Ok(received)
}

/// The class of the JDBC driver's values. `kind` is the type as the server shows it, such as `int(10) unsigned`.
fn java_type(kind: &str) -> Option<JavaType> {
    Some(
        match (kind.split(['(', ' ']).next()?, kind.contains("unsigned")) {
            ("tinyint" | "smallint" | "mediumint", _) | ("int", false) => JavaType::Integer,
            ("int", true) | ("bigint", false) => JavaType::Long,
            ("char" | "varchar", _) => JavaType::String,
            _ => return None,
        },
    )
}
