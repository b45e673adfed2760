//! Reads a table in chunks, in key order.

mod by_key;

use tokio::time::Instant;
use towpath_cdc::auto_backfill::Extent;
use towpath_cdc::java_key::JavaType;
use towpath_cdc::requests::{
    Chunk, ChunkBuffer, ChunkReader, ChunkRows, Collection, Cursor, Unreadable, null_in_key, too_many_ties,
};
use towpath_cdc::{Column, Layout, Row};
use towpath_connect::sql::postgres::quote_identifier;
use towpath_connect::{ConnectorError, Result, SchemaRef};
use towpath_postgres_types::ListedTable;
use towpath_postgres_wire::{Connection, Error, Fetched, Tuple, quote_literal};

use crate::debezium::captured::Captured;
use crate::debezium::row_filters::row_filters;
use crate::server::database::{Database, LIMIT_UNREAD, LOCK_NOT_AVAILABLE, joined, parsed, rows_of};
use crate::server::visibility::{HORIZON, Horizon};
use crate::settings::Settings;

/// Begins a chunk's transaction, in which each statement sees at least what the one before it saw. The stream is
/// stopped during a chunk, so the wait for a lock is short.
const BEGIN: &str =
    "BEGIN ISOLATION LEVEL READ COMMITTED READ ONLY; SET LOCAL lock_timeout = 200; SET LOCAL jit = off";
const QUERY_CANCELED: &str = "57014";

pub(crate) struct Reader {
    pub(crate) oid: u32,
    pub(crate) captured: Captured,
    /// The `FROM` clause.
    rows: String,
    /// The indexes of the columns by which the table is ordered.
    key: Vec<usize>,
    java_types: Option<Vec<JavaType>>,
    /// The request's condition and the publication's row filter.
    filter: String,
    /// The result of [`definition`] before the table was described.
    definition: Option<String>,
    /// Whether the key is known to have no nulls.
    is_checked: bool,
    /// The number of rows that the next query asks for.
    size: usize,
    max_size: usize,
    /// Whether any one row is enough, so that the table need not be sorted.
    is_sample: bool,
    /// Statements that precede the query of a chunk, in its transaction.
    preamble: &'static str,
}

/// The rows of a chunk, and the transactions that its query saw.
type Rows = (ChunkRows<Tuple>, Horizon);
type Received = (ChunkBuffer<Tuple>, Horizon);

impl ChunkReader<Tuple> for Reader {
    fn layout(&self) -> &Layout {
        &self.captured.layout
    }

    fn convert(&self, row: &Tuple) -> (Result<Row>, usize) {
        (self.captured.row(row), row.byte_len())
    }

    fn advance(&self, cursor: &mut Cursor, row: &Tuple, ends_chunk: bool) {
        if (ends_chunk || self.key == self.captured.table.key)
            && let Some(key) = self.key.iter().map(|&index| parsed(row, index)).collect()
        {
            cursor.advance(key, self.java_types.as_deref());
        }
    }
}

impl Reader {
    pub(crate) async fn open(
        database: &mut Database,
        request: &Collection,
        source: &SchemaRef,
    ) -> Result<Self, Unreadable> {
        let listed = find(database, request).await?;
        let row_filter = row_filters(database).await?.remove(&listed.oid);
        Self::describe(database, listed, row_filter, request, source).await
    }

    async fn describe(
        database: &mut Database,
        listed: ListedTable,
        row_filter: Option<String>,
        request: &Collection,
        source: &SchemaRef,
    ) -> Result<Self, Unreadable> {
        let settings = database.settings.clone();
        let unknown = || request.not_found("schema");
        let oid = listed.oid;
        let rows = rows_of(&listed, &settings);
        let definition = database.value(&format!("SELECT {}", definition(oid))).await?;

        let mut described = database
            .catalog
            .describe_tables(&mut database.connection, &[listed])
            .await?;
        let captured = Captured::new(described.pop().ok_or_else(unknown)?, &settings, source)?;
        let key = request.key_of(&captured.table, &settings.common.filters)?;
        let filters = [request.condition.clone(), row_filter]
            .into_iter()
            .flatten()
            .filter(|filter| !filter.trim().is_empty());

        Ok(Self {
            oid,
            rows,
            java_types: key
                .iter()
                .map(|&index| java_type(&captured.table.columns[index]))
                .collect(),
            // Add a line break, which ends a trailing SQL comment in the filter.
            filter: filters.fold("true".to_owned(), |all, filter| format!("{all} AND ({filter}\n)")),
            captured,
            key,
            definition,
            is_checked: false,
            size: settings.common.signals.chunk_size,
            max_size: settings.common.signals.chunk_size,
            is_sample: request.automatic == Some(Extent::OneRow),
            preamble: "",
        })
    }

    /// Makes the cursor refer to this table. Returns whether its position had to be discarded.
    pub(super) fn bind(&self, cursor: &mut Cursor) -> bool {
        let columns = joined(
            self.key_columns()
                .map(|column| format!("{} {}", column.name, column.type_name)),
        );
        let is_discarded = cursor.bind(&format!("{}: {columns}", self.oid), self.java_types.as_deref());
        cursor.is_private = self.captured.layout.has_private_key();
        is_discarded
    }

    fn key_columns(&self) -> impl Iterator<Item = &Column> {
        self.key.iter().map(|&index| &self.captured.table.columns[index])
    }

    fn key_list(&self, suffix: &str) -> String {
        joined(
            self.key_columns()
                .map(|column| quote_identifier(&column.name) + suffix),
        )
    }

    /// Fails if the role may not read the table or the condition is invalid.
    pub(crate) async fn probe(&self, database: &mut Database) -> Result<()> {
        let sql = format!("{} LIMIT 0", self.select_sql(&Cursor::default()));
        match query(database, &sql).await {
            // The server has rejected the request's condition, or the role's access.
            Err(error) if error.code().is_some() && !error.is_transient() => {
                Err(ConnectorError::config(self.failure(error).message()))
            }
            Err(error) if error.code() != Some(LOCK_NOT_AVAILABLE) => Err(self.failure(error)),
            _ => Ok(()),
        }
    }

    pub(crate) async fn read(&mut self, database: &mut Database, cursor: &mut Cursor) -> Result<Chunk<Rows>> {
        let began = Instant::now();
        match self.try_read(database, cursor).await {
            Ok(outcome) => outcome,
            Err(error) => self.classify(database, error, began).await,
        }
    }

    /// Turns the error of a statement that started at `began` into the outcome of its read.
    async fn classify<T>(&self, database: &mut Database, error: Error, began: Instant) -> Result<Chunk<T>> {
        let timeout = &database.settings.query_timeout;
        let limit = timeout.for_statements();
        if error.code() == Some(LOCK_NOT_AVAILABLE) {
            return Ok(Chunk::Locked);
        }
        if error.code() == Some(QUERY_CANCELED) && !limit.is_zero() && began.elapsed() >= limit {
            return Err(timeout.slow_chunk(&self.captured.table.id));
        }
        if error.is_transient() {
            return Err(error.into());
        }
        let current: Option<String> = database
            .value(&format!("SELECT {}", definition(self.oid)))
            .await?;
        if current == self.definition {
            return Err(self.failure(error));
        }
        Ok(Chunk::Altered)
    }

    /// Reads the next chunk. The outer error is that of a statement.
    async fn try_read(
        &mut self,
        database: &mut Database,
        cursor: &mut Cursor,
    ) -> Result<Result<Chunk<Rows>>, Error> {
        let id = &self.captured.table.id;
        let filter = &self.filter;
        let table = self.rows.clone();
        let may_be_null = |column: &Column| column.schema.as_ref().is_none_or(|schema| schema.is_optional());
        if !self.is_checked && !self.is_sample && self.key_columns().any(may_be_null) {
            let key = self.key_list("");
            let sql = format!("SELECT FROM {table} WHERE {filter} AND NOT (({key}) IS NOT NULL) LIMIT 1");
            if !query(database, &sql).await?.is_empty() {
                return Ok(Err(null_in_key(id, &key)));
            }
        }
        self.is_checked = true;

        if cursor.maximum.is_none() && !self.is_sample {
            let key = self.key_list("");
            let order = self.key_list(" USING >");
            let sql = format!(
                "SELECT {key} FROM {table} WHERE {filter} AND ({key}) IS NOT NULL ORDER BY {order} LIMIT 1"
            );
            let Some(row) = query(database, &sql).await?.pop() else {
                return Ok(Ok(Chunk::Empty));
            };
            cursor.maximum = (0..row.len()).map(|index| parsed(&row, index)).collect();
        }

        let size = if self.is_sample { 1 } else { self.size };
        let has_ties = !self.is_sample
            && self.key != self.captured.table.key
            && database.connection.server_version() >= 130_000;
        let ties = if has_ties { "WITH TIES" } else { "ONLY" };
        let preamble = self.preamble;
        let select = self.select_sql(cursor);
        let sql = format!("{preamble}{select} FETCH FIRST {size} ROWS {ties}");

        let (received, horizon) = match self.query_rows(database, &sql).await? {
            Ok(Some(found)) => found,
            Ok(None) => return Ok(Ok(Chunk::Altered)),
            Err(error) => return Ok(Err(error)),
        };

        self.size = received.next_size(self.max_size);
        let rows = received.rows;
        let is_cut = received.is_cut;
        // Retry with a smaller chunk if the result was cut off and rows can share a key, because only the server can
        // tell where the rows with one key end.
        if is_cut && has_ties {
            self.size = self.size.min(size / 2).max(1);
            return Ok(if size > 1 {
                Ok(Chunk::TooLarge)
            } else {
                Err(too_many_ties(id, &self.key_list("")))
            });
        }

        let is_last = !is_cut && rows.len() < size;
        let rows = rows.into_iter();
        let rows = ChunkRows { rows, is_last };
        Ok(Ok(Chunk::Rows((rows, horizon))))
    }

    /// Runs a `SELECT`. Returns `None` if the table's definition has changed. The outer error is that of a statement.
    async fn query_rows(
        &self,
        database: &mut Database,
        select: &str,
    ) -> Result<Result<Option<Received>>, Error> {
        // The first statement takes the lock, so that the table cannot change after its definition is read.
        let sql = format!(
            "SELECT FROM {} LIMIT 0; SELECT {HORIZON}, {}; {select}",
            self.rows,
            definition(self.oid)
        );
        let mut received = match query_chunk(database, &sql).await? {
            Ok(received) => received,
            Err(error) => return Ok(Err(error)),
        };
        let header = (!received.rows.is_empty()).then(|| received.rows.remove(0));
        if header.as_ref().and_then(|row| row.text(2)) != self.definition.as_deref() {
            return Ok(Ok(None));
        }
        Ok(Horizon::parse(header.as_ref()).map(|horizon| Some((received, horizon))))
    }

    /// Builds the query for all rows. It ends with a condition, to which others can be added.
    fn select_all_sql(&self) -> String {
        let table = &self.captured.table;
        let used = self.captured.layout.used_columns();
        // Select NULL for unused columns, because the role may have no right to read an excluded column.
        let columns = joined(table.columns.iter().enumerate().map(|(index, column)| {
            if used[index] || self.key.contains(&index) {
                quote_identifier(&column.name)
            } else {
                "NULL".to_owned()
            }
        }));
        format!("SELECT {columns} FROM {} WHERE {}", self.rows, self.filter)
    }

    fn select_sql(&self, cursor: &Cursor) -> String {
        let mut sql = self.select_all_sql();
        let key = self.key_list("");
        if self.is_sample {
            return format!("{sql} AND ({key}) IS NOT NULL");
        }
        for (bound, operator) in [(&cursor.after, ">"), (&cursor.maximum, "<=")] {
            if let Some(values) = bound {
                let values = joined(values.iter().map(|value| quote_literal(value)));
                sql = format!("{sql} AND ({key}) {operator} ({values})");
            }
        }
        // Sort with `USING <`. If the type's operators are outside `search_path`, the default order differs from that
        // of `>`, and rows would be skipped.
        format!("{sql} ORDER BY {}", self.key_list(" USING <"))
    }

    fn failure(&self, error: Error) -> ConnectorError {
        let table = &self.captured.table.id;
        let cause = ConnectorError::from(error);
        ConnectorError::new(cause.kind(), format!("the table {table} cannot be read: {cause}"))
    }
}

/// Finds the table of a request among the captured ones.
pub(super) async fn find(database: &mut Database, request: &Collection) -> Result<ListedTable, Unreadable> {
    let mut tables = database.captured_tables().await?.into_iter();
    let found = tables.find(|table| !request.is_unmatched && table.id.to_string() == request.name);
    found.ok_or_else(|| request.not_found("schema"))
}

/// Whether a session holds or awaits an exclusive lock on the table. Describing its defaults would wait for that lock.
pub(crate) async fn is_locked(database: &mut Database, table: &str) -> Result<bool> {
    let sql = format!(
        "SELECT FROM pg_catalog.pg_locks l JOIN pg_catalog.pg_database d ON d.oid = l.database \
         JOIN pg_catalog.pg_class c ON c.oid = l.relation JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace \
         WHERE l.locktype = 'relation' AND l.mode = 'AccessExclusiveLock' \
         AND d.datname = pg_catalog.current_database() AND n.nspname || '.' || c.relname = {}",
        quote_literal(table)
    );
    Ok(!database.connection.query(&sql).await?.is_empty())
}

fn transaction(settings: &Settings, sql: &str) -> String {
    let limit = settings.query_timeout.for_statements().as_millis();
    format!("{BEGIN}; {LIMIT_UNREAD}; SET LOCAL statement_timeout = {limit}; {sql}; COMMIT")
}

async fn roll_back_if_failed(database: &mut Database, error: Option<&Error>) -> Result<(), Error> {
    if let Some(error) = error
        && (!error.is_transient() || matches!(error.code(), Some(LOCK_NOT_AVAILABLE | QUERY_CANCELED)))
    {
        database.connection.query("ROLLBACK").await?;
    }
    Ok(())
}

/// Runs statements in a read-only transaction.
async fn query(database: &mut Database, sql: &str) -> Result<Vec<Tuple>, Error> {
    let outcome = database
        .connection
        .query(&transaction(&database.settings, sql))
        .await;
    roll_back_if_failed(database, outcome.as_ref().err()).await?;
    outcome
}

/// Like [`query`], but abandons the result when the buffer is full. The outer error is that of a statement.
async fn query_chunk(database: &mut Database, sql: &str) -> Result<Result<ChunkBuffer<Tuple>>, Error> {
    let sql = transaction(&database.settings, sql);
    let received = receive(&mut database.connection, &sql);
    let outcome = match database.settings.query_timeout.limit_chunk(received).await {
        Ok(outcome) => outcome,
        Err(error) => return Ok(Err(error)),
    };
    roll_back_if_failed(database, outcome.as_ref().err()).await?;
    let received = outcome?;
    if received.is_cut {
        let fresh = Connection::open(&database.settings.connection).await?;
        std::mem::replace(&mut database.connection, fresh).close().await;
    }
    Ok(Ok(received))
}

async fn receive(connection: &mut Connection, sql: &str) -> Result<ChunkBuffer<Tuple>, Error> {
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

/// An expression whose value changes with the table's name and columns.
fn definition(oid: u32) -> String {
    format!(
        "(SELECT {oid}::regclass::text || pg_catalog.string_agg(pg_catalog.concat_ws(' ', attname, atttypid, atttypmod, attnotnull), \
         ',' ORDER BY attnum) FROM pg_catalog.pg_attribute WHERE attrelid = {oid} AND attnum > 0)"
    )
}

/// Returns the Java class that the JDBC driver uses for the column's values.
fn java_type(column: &Column) -> Option<JavaType> {
    Some(match column.type_name.as_str() {
        "int2" | "int4" | "smallserial" | "serial" => JavaType::Integer,
        "int8" | "bigserial" => JavaType::Long,
        "text" | "varchar" | "bpchar" => JavaType::String,
        "uuid" => JavaType::Uuid,
        _ => return None,
    })
}
