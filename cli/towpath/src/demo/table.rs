//! The demo's SQLite table `articles`, which is filled while the demo runs.

use std::path::Path;
use std::time::Duration;

use rusqlite::Connection;

/// The table name, which is also the topic name after the prefix.
pub(crate) const TABLE: &str = "articles";
/// How long a write waits for the source connector's read to finish.
const BUSY_TIMEOUT: Duration = Duration::from_secs(10);

/// The demo table and its row count.
#[derive(Debug)]
pub(crate) struct Table {
    connection: Connection,
    rows: u64,
}

impl Table {
    /// Creates the database with an empty table.
    pub(crate) fn create(file: &Path) -> rusqlite::Result<Self> {
        let connection = Connection::open(file)?;
        connection.busy_timeout(BUSY_TIMEOUT)?;
        // The write-ahead log lets the source read while rows are being written.
        connection.pragma_update(None, "journal_mode", "WAL")?;
        connection.pragma_update(None, "synchronous", "NORMAL")?;
        connection.execute_batch(&format!(
            "CREATE TABLE {TABLE} (
               id BIGINT NOT NULL PRIMARY KEY,
               title TEXT NOT NULL,
               author TEXT,
               words INTEGER NOT NULL,
               rating DOUBLE
             )"
        ))?;
        Ok(Self { connection, rows: 0 })
    }

    /// Returns the number of rows so far. Their ids run from 1 to this number.
    pub(crate) fn rows(&self) -> u64 {
        self.rows
    }

    /// Appends `count` rows in one transaction.
    pub(crate) fn insert(&mut self, count: u64) -> rusqlite::Result<()> {
        const AUTHORS: [Option<&str>; 4] = [Some("Ada Löwe"), Some("\"Q\" O'Neil"), None, Some("小林 😀")];
        let transaction = self.connection.transaction()?;
        {
            let mut insert =
                transaction.prepare_cached(&format!("INSERT INTO {TABLE} VALUES (?1, ?2, ?3, ?4, ?5)"))?;
            for id in self.rows + 1..=self.rows + count {
                let author = usize::try_from(id % 4)
                    .ok()
                    .and_then(|index| AUTHORS.get(index).copied())
                    .flatten();
                let rating = if id % 5 == 0 {
                    None
                } else {
                    Some(f64::from(u8::try_from(id % 50).unwrap_or(0)) / 10.0)
                };
                let id = i64::try_from(id).unwrap_or(i64::MAX);
                insert.execute((
                    id,
                    format!("Article number {id}"),
                    author,
                    200 + id % 1800,
                    rating,
                ))?;
            }
        }

        transaction.commit()?;
        self.rows += count;
        Ok(())
    }
}
