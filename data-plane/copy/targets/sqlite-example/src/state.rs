//! Stores the sink's state in the same transaction as the rows, so that each change is applied exactly once.

use rusqlite::{Connection, Result, Row};
use towpath_connect::ConnectorError;
use towpath_copy::sink::{Checkpoint, Page, Pages, Stored, TargetError};

use crate::database::{expect_changes, target_error};

/// Creates the state tables, and enables the write-ahead log so that readers have snapshots and do not block the sink.
const SETUP: &str = "
    PRAGMA journal_mode = WAL;
    BEGIN IMMEDIATE;
    CREATE TABLE IF NOT EXISTS _towpath_stream (id INTEGER PRIMARY KEY, sink TEXT, token INTEGER, state BLOB, foldings BLOB);
    CREATE TABLE IF NOT EXISTS _towpath_pages (journal INTEGER, start INTEGER, bytes BLOB, PRIMARY KEY (journal, start));
    CREATE TABLE IF NOT EXISTS _towpath_tables (number INTEGER PRIMARY KEY, state BLOB)";
const PAGE_RANGE: &str = "_towpath_pages WHERE journal = ? AND start >= ? AND start < ?";

/// Returns the stored state, initializing it if the file is new. Fails if the file belongs to another sink.
pub(crate) fn open(db: &Connection, sink: &str) -> Result<Stored, ConnectorError> {
    let owner = claim(db, sink).map_err(target_error)?;
    if owner != sink {
        let message = format!("the SQLite file holds the copy of sink \"{owner}\"; use another file");
        return Err(ConnectorError::config(message));
    }
    let stored = read(db).map_err(target_error)?;
    db.execute_batch("COMMIT").map_err(target_error)?;
    Ok(stored)
}

/// Begins a transaction, and returns the name of the first sink that opened the file.
fn claim(db: &Connection, sink: &str) -> Result<String> {
    db.execute_batch(SETUP)?;
    db.execute(
        "INSERT OR IGNORE INTO _towpath_stream VALUES (1, ?, 0, x'', x'')",
        [sink],
    )?;
    db.query_row("SELECT sink FROM _towpath_stream", [], |row| row.get(0))
}

/// Reads the stored state. Must run in a transaction, so that both tables are read as of one instant.
pub(crate) fn read(db: &Connection) -> Result<Stored> {
    let bytes = |row: &Row<'_>, column: &str| row.get::<_, Vec<u8>>(column).map(Into::into);
    let mut tables = db.prepare("SELECT state FROM _towpath_tables")?;
    db.query_row("SELECT * FROM _towpath_stream", [], |row| {
        Ok(Stored {
            token: row.get("token")?,
            stream: bytes(row, "state")?,
            foldings: bytes(row, "foldings")?,
            tables: tables
                .query_map([], |row| bytes(row, "state"))?
                .collect::<Result<_>>()?,
        })
    })
}

/// Begins a transaction and stores `token`. Fails with `Fenced` if the stored token is not `expected`.
pub(crate) fn begin(db: &Connection, expected: i64, token: i64) -> Result<(), TargetError> {
    db.execute_batch("BEGIN IMMEDIATE").map_err(target_error)?;
    let sql = "UPDATE _towpath_stream SET token = ? WHERE token = ?";
    match db.execute(sql, [token, expected]).map_err(target_error)? {
        0 => Err(TargetError::Fenced),
        _ => Ok(()),
    }
}

pub(crate) fn commit(db: &Connection, checkpoint: &Checkpoint) -> Result<()> {
    let sql = "UPDATE _towpath_stream SET state = ?, foldings = coalesce(?, foldings)";
    db.execute(sql, (&*checkpoint.stream, checkpoint.foldings.as_deref()))?;
    for table in &checkpoint.tables {
        db.execute(
            "REPLACE INTO _towpath_tables VALUES (?, ?)",
            (table.number, &*table.state),
        )?;
    }
    for number in &checkpoint.removed {
        db.execute("DELETE FROM _towpath_tables WHERE number = ?", [number])?;
    }
    db.execute_batch("COMMIT")
}

/// Replaces the stream's state. Changing the token fences a task that is still running.
pub(crate) fn reset(db: &Connection, token: i64, stream: &[u8]) -> Result<()> {
    let sql = "UPDATE _towpath_stream SET token = ~token, state = ? WHERE token = ?";
    db.execute(sql, (stream, token))?;
    expect_changes(db, 1)?;
    trim(db, None)
}

pub(crate) fn append(db: &Connection, pages: &[Page]) -> Result<()> {
    for page in pages {
        let sql = "REPLACE INTO _towpath_pages VALUES (?, ?, ?)";
        db.execute(sql, (page.journal, page.offset, &*page.bytes))?;
    }
    Ok(())
}

pub(crate) fn read_journal(db: &Connection, pages: &Pages) -> Result<Vec<Page>> {
    let mut select = db.prepare(&format!("SELECT * FROM {PAGE_RANGE}"))?;
    let found = select.query_map(bounds(pages), |row| {
        Ok(Page {
            journal: pages.journal,
            offset: row.get("start")?,
            bytes: row.get::<_, Vec<u8>>("bytes")?.into(),
        })
    })?;
    found.collect()
}

pub(crate) fn trim(db: &Connection, pages: Option<&Pages>) -> Result<()> {
    match pages {
        Some(pages) => db
            .execute(&format!("DELETE FROM {PAGE_RANGE}"), bounds(pages))
            .map(drop),
        None => db.execute_batch("DELETE FROM _towpath_pages"),
    }
}

/// The parameters of [`PAGE_RANGE`].
fn bounds(Pages { journal, offsets }: &Pages) -> [i64; 3] {
    [*journal, offsets.start, offsets.end].map(|number| number.try_into().unwrap_or(i64::MAX))
}
