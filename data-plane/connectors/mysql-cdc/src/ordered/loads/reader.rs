//! Opens one snapshot and reads its tables, until the snapshot blocks the application.

use std::collections::BTreeSet;
use std::slice;
use std::sync::Arc;
use std::time::Duration;

use futures::future::OptionFuture;
use tokio::sync::oneshot;
use towpath_cdc::TableId;
use towpath_connect::ConnectorError;
use towpath_connect::sql::mysql::quote_identifier;
use towpath_copy::connector::readers::{Chunks, Event, unreadable};
use towpath_copy::messages::Problem;
use towpath_mysql_wire::{Connection, Error, LogPosition};

use super::cursor::Cursor;
use crate::ordered::connect::Server;
use crate::ordered::scan::Scan;
use crate::ordered::schema::Definition;
use crate::ordered::snapshot::{COMMIT_TIMEOUT, lock};
use crate::server::codes::{LOCK_WAIT_TIMEOUT, is_denied};
use crate::server::database::Database;
use crate::server::guard::Guard;
use crate::settings::Locking;

const ALLOW_LOCKS: &str = "wait for a pause in its writes, or set `snapshot.locking.mode=extended`, whose brief locks can \
    make transactions of the application fail with a deadlock";
/// Lets a range begin or end at a key such as `0020-00-00`, with which MySQL's default `sql_mode` refuses to compare.
const ALLOW_INVALID_DATES: &str = "SET SESSION sql_mode = CONCAT('ALLOW_INVALID_DATES,', \
    REPLACE(REPLACE(REPLACE(@@sql_mode, 'NO_ZERO_DATE', ''), 'NO_ZERO_IN_DATE', ''), 'TRADITIONAL', ''))";
const NO_SNAPSHOTS: &str = "its storage engine has no snapshots, and the connector may not lock it";

/// The tables to read in one snapshot. A table without transactions is read alone, because locking several can
/// deadlock with the application.
pub(super) struct Plan {
    pub(super) server: Server,
    pub(super) definitions: Vec<Arc<Definition>>,
    pub(super) watched: BTreeSet<TableId>,
    /// Whether the tables are one family whose last snapshot failed. If so, this snapshot tries to avoid an overlap
    /// with transactions.
    pub(super) is_retry: bool,
    /// Where the only table is read from, if its load is resumable. The snapshot then need not have an exact position.
    pub(super) cursor: Option<Cursor>,
}

pub(super) struct Opened {
    /// The rows include every transaction before this place.
    pub(super) earliest: u64,
    /// The rows include no transaction from this place on.
    pub(super) latest: u64,
    /// How the operator can prevent transactions between `earliest` and `latest`.
    pub(super) overlap_fix: String,
    /// The end of the binlog once the definitions were locked.
    pub(super) end: LogPosition,
}

pub(super) struct OpenError {
    /// The affected tables. Empty if the error concerns all of them.
    pub(super) tables: BTreeSet<TableId>,
    pub(super) problem: Problem,
    pub(super) is_permanent: bool,
}

impl From<Problem> for OpenError {
    fn from(problem: Problem) -> Self {
        Self {
            tables: BTreeSet::new(),
            problem,
            is_permanent: false,
        }
    }
}

impl From<ConnectorError> for OpenError {
    fn from(error: ConnectorError) -> Self {
        unreadable(error.message()).into()
    }
}

impl From<Error> for OpenError {
    fn from(error: Error) -> Self {
        let problem = match error.code() {
            Some(LOCK_WAIT_TIMEOUT) => Problem::new(
                "another session has locked it",
                "end that session; `SHOW PROCESSLIST` shows it",
            ),
            _ => unreadable(&error),
        };
        Self {
            is_permanent: !error.is_transient(),
            ..problem.into()
        }
    }
}

impl Plan {
    pub(super) async fn run(
        self,
        mut database: Database,
        opened: oneshot::Sender<Result<Opened, OpenError>>,
        mut chunks: Chunks,
    ) {
        let mut guard = None;
        let outcome = if self.definitions[0].is_transactional {
            Box::pin(self.open_snapshot(&mut database, &mut guard)).await
        } else {
            self.lock_tables(&mut database).await
        };
        if outcome.is_err() {
            // Close the connection before reporting the error, because the receiver then stops this task, and closing
            // must first cancel a waiting lock.
            database.connection.close().await;
            return drop(opened.send(outcome));
        }
        drop(opened.send(outcome));

        let blocking = OptionFuture::from(guard.as_mut().map(Guard::wait_until_blocking));
        let last = tokio::select! {
            outcome = self.read(&mut database.connection, &mut chunks) => outcome.err().map(Event::Failed),
            Some(outcome) = blocking => Some(match outcome {
                Ok(()) => Event::Yielded(None),
                Err(error) => Event::Failed(unreadable(error.message())),
            }),
        };

        database.connection.close().await;
        if let Some(guard) = guard {
            guard.close().await;
        }
        chunks.close(last).await;
    }

    async fn open_snapshot(
        &self,
        database: &mut Database,
        guard: &mut Option<Guard>,
    ) -> Result<Opened, OpenError> {
        let view = if self.is_retry && self.cursor.is_none() {
            self.server.exact_snapshot(database, &self.watched).await?
        } else {
            self.server
                .snapshot(database, &BTreeSet::new(), Duration::ZERO, COMMIT_TIMEOUT)
                .await?
        };
        let overlap_fix = match view.busy.first() {
            Some(busy) if self.server.settings.locking == Locking::Extended => format!(
                "end its long transactions, and {}",
                self.lock_advice(&mut database.connection, busy).await?
            ),
            _ => ALLOW_LOCKS.to_owned(),
        };

        let names: Vec<_> = self.definitions.iter().map(|one| one.name.clone()).collect();
        let scans = slice::from_mut(&mut database.connection);
        let guard = guard.insert(Guard::start(&self.server.settings.connection, scans, &names).await?);
        for definition in &self.definitions {
            let locked = database
                .connection
                .query(&format!("{} LIMIT 0", definition.select()))
                .await;
            locked.map_err(|error| OpenError {
                tables: [definition.name.clone()].into(),
                ..error.into()
            })?;
            guard.watch(&definition.name);
        }

        Ok(Opened {
            earliest: view.earliest,
            latest: view.latest,
            overlap_fix,
            end: database.log_end().await?,
        })
    }

    async fn lock_tables(&self, database: &mut Database) -> Result<Opened, OpenError> {
        let tables: Vec<_> = self
            .definitions
            .iter()
            .map(|definition| &definition.name)
            .collect();
        if self.server.settings.locking != Locking::None {
            match lock(&mut database.connection, &tables, "READ").await {
                Ok(()) => {
                    let end = database.log_end().await?;
                    return Ok(Opened {
                        earliest: self.server.place(&end),
                        latest: self.server.place(&end),
                        overlap_fix: String::new(),
                        end,
                    });
                }
                Err(error) if is_denied(&error) => {}
                Err(error) => return Err(error.into()),
            }
        }

        let fix = self.lock_advice(&mut database.connection, tables[0]).await?;
        Err(OpenError {
            is_permanent: true,
            ..Problem::new(NO_SNAPSHOTS, fix).into()
        })
    }

    async fn lock_advice(&self, connection: &mut Connection, table: &TableId) -> Result<String, Error> {
        if self.server.settings.locking == Locking::None {
            return Ok("set `snapshot.locking.mode=minimal`".to_owned());
        }
        let account = connection
            .query_value("SELECT CURRENT_USER()")
            .await?
            .unwrap_or_default();
        let (user, host) = account.rsplit_once('@').unwrap_or_default();
        let [database, user, host] = [&*table.namespace, user, host].map(quote_identifier);
        Ok(format!(
            "run in the source: GRANT LOCK TABLES ON {database}.* TO {user}@{host};"
        ))
    }

    async fn read(&self, connection: &mut Connection, chunks: &mut Chunks) -> Result<(), Problem> {
        if let Some(cursor) = self.cursor.clone() {
            return read_from(cursor, connection, &self.definitions[0], chunks).await;
        }
        let mut row = Vec::new();
        for definition in &self.definitions {
            let mut scan = Scan::start(connection, definition).await?;
            if !definition.is_transactional {
                // Unlock as soon as the table has been read, so that the application's writes do not wait for a sink.
                connection.query("UNLOCK TABLES").await.map_err(unreadable)?;
            }
            while scan.next(connection, &mut row).await? {
                if !chunks.has_room(row.len()) {
                    chunks.send().await.map_err(unreadable)?;
                }
                push_row(chunks, &mut row);
            }
            chunks.finish_table();
        }
        Ok(())
    }
}

/// Reads a table in key order, until it ends or the scan must pause.
async fn read_from(
    mut cursor: Cursor,
    connection: &mut Connection,
    definition: &Arc<Definition>,
    chunks: &mut Chunks,
) -> Result<(), Problem> {
    connection.query(ALLOW_INVALID_DATES).await.map_err(unreadable)?;

    let mut row = Vec::new();
    loop {
        let (clauses, next) = cursor.next_range(connection, definition).await?;
        let mut scan = Scan::select(connection, definition, &clauses).await?;
        while scan.next(connection, &mut row).await? {
            if !chunks.has_room(row.len()) && chunks.send_scanned(cursor.encode()).await.is_break() {
                return Ok(());
            }
            cursor.advance(&row);
            push_row(chunks, &mut row);
        }

        let Some(next) = next else { break };
        cursor = next;
        if chunks.send_scanned(cursor.encode()).await.is_break() {
            return Ok(());
        }
    }
    chunks.finish_scan(cursor.encode());
    Ok(())
}

/// Adds a row to the current chunk. A row that exceeds a chunk is moved, not copied.
fn push_row(chunks: &mut Chunks, row: &mut Vec<u8>) {
    chunks.push(|rows| {
        if rows.is_empty() && row.len() > rows.capacity() {
            std::mem::swap(rows, row);
        } else {
            rows.extend_from_slice(row);
        }
    });
}
