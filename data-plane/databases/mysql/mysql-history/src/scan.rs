//! Looks ahead at the DDL in the part of the binlog that the connector has not read yet.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::time::Duration;

use towpath_cdc::TableId;
use towpath_connect::{ConnectorError, Result};
use towpath_mysql_ddl::{Session, StatementKind, classify, conditional_creation, mentioned_tables};
use towpath_mysql_wire::{BinlogReader, Body, Connection, DumpRequest, LogPosition, Start};

use crate::order::compare_file_names;

/// The server sends a heartbeat after this long at the end of the binlog.
const HEARTBEAT: Duration = Duration::from_secs(1);
const SILENCE_TIMEOUT: Duration = Duration::from_secs(60);
/// The maximum number of characters of a statement that a reason quotes.
const QUOTED_CHARACTERS: usize = 300;

/// A statement of the binlog that can be DDL.
pub(crate) struct Logged<'a> {
    pub(crate) sql: &'a str,
    pub(crate) session: Session<'a>,
    is_atomic_ddl: Option<bool>,
    file: &'a str,
    position: u64,
}

type Visitor<'a> = &'a mut (dyn FnMut(&Logged<'_>) + Send);

/// Returns the table of a `CREATE TABLE IF NOT EXISTS` that is known to have changed nothing, because the table
/// existed. MySQL logs the statement even then, but since 8.0 does not mark it as atomic DDL.
pub(crate) fn existing_table(
    sql: &str,
    session: Session<'_>,
    is_atomic_ddl: Option<bool>,
) -> Option<TableId> {
    let creation = conditional_creation(sql, session)?;
    (creation.is_atomic && is_atomic_ddl == Some(false)).then_some(creation.table)
}

/// Returns each table that a statement between `start` and the current end of the binlog mentions, with a reason that
/// quotes the first such statement. Call this after reading the definitions. A server logs a statement before it
/// unlocks the table, so the scan then covers every change that the definitions reflect.
pub(crate) async fn changed_tables(
    connection: Connection,
    server_id: u32,
    start: Start,
) -> Result<BTreeMap<TableId, String>> {
    let mut changed = BTreeMap::new();
    let mut note = |logged: &Logged<'_>| {
        if existing_table(logged.sql, logged.session, logged.is_atomic_ddl).is_some() {
            return;
        }
        for table in mentioned_tables(logged.sql, logged.session) {
            changed.entry(table).or_insert_with(|| {
                let quoted: String = logged.sql.chars().take(QUOTED_CHARACTERS).collect();
                let Logged { file, position, .. } = logged;
                format!("the server's definition is the one after `{quoted}` at {file}:{position}")
            });
        }
    };
    statements(connection, server_id, start, &mut note).await?;
    Ok(changed)
}

/// Visits the statements between `start` and the current end, and returns where the next scan would start.
pub(crate) async fn statements(
    mut connection: Connection,
    server_id: u32,
    start: Start,
    visit: Visitor<'_>,
) -> Result<Start> {
    let Some(end) = connection.log_end().await? else {
        return Err(ConnectorError::config(
            "the server has no binlog; start it with `log_bin`",
        ));
    };

    let mut scan = Scan {
        end,
        reached: start.clone(),
        file: String::new(),
    };
    if scan.has_reached_end() {
        connection.close().await;
        return Ok(start);
    }

    let request = DumpRequest {
        server_id,
        start,
        heartbeat: HEARTBEAT,
        wants_queries: false,
    };
    let mut reader = connection.start_replication(&request).await?;
    let outcome = scan.read(&mut reader, visit).await;
    reader.close().await;

    outcome.map(|()| match scan.reached {
        Start::File { .. } => Start::File {
            name: scan.end.file,
            position: scan.end.position,
        },
        gtids @ Start::Gtids(_) => gtids,
    })
}

struct Scan {
    end: LogPosition,
    /// How far the scan has got. For a file position this is just the start. For GTIDs, it is the start plus every
    /// transaction that has begun since.
    reached: Start,
    file: String,
}

impl Scan {
    fn has_reached_end(&self) -> bool {
        match &self.reached {
            Start::File { name, position } => self.is_end(name, *position),
            Start::Gtids(reached) => self
                .end
                .gtids
                .as_ref()
                .is_some_and(|end| reached.has_reached(end)),
        }
    }

    fn is_end(&self, file: &str, position: u64) -> bool {
        let order = compare_file_names(file, &self.end.file);
        order.is_some_and(|order| order.then(position.cmp(&self.end.position)) != Ordering::Less)
    }

    async fn read(&mut self, reader: &mut BinlogReader, visit: Visitor<'_>) -> Result<()> {
        loop {
            let Some(event) = reader.try_next()? else {
                let filled = tokio::time::timeout(SILENCE_TIMEOUT, reader.fill()).await;
                filled
                    .map_err(|_| ConnectorError::retriable("the server has stopped sending its binlog"))??;
                continue;
            };

            match &event.body {
                Body::Rotate { file, position } => {
                    file.clone_into(&mut self.file);
                    if self.is_end(file, *position) {
                        return Ok(());
                    }
                    // Do not check this event's own position, because it is in the previous file.
                    continue;
                }
                // With GTIDs, a heartbeat alone does not mean the end of the binlog, because MySQL also sends
                // heartbeats while it skips the transactions in the starting GTID set.
                Body::Heartbeat if matches!(self.reached, Start::File { .. }) || self.has_reached_end() => {
                    return Ok(());
                }
                Body::Gtid { gtid: Some(gtid), .. } => {
                    if let Start::Gtids(reached) = &mut self.reached {
                        reached.add(gtid);
                    }
                }
                Body::Query {
                    database,
                    sql,
                    sql_mode,
                    is_atomic_ddl,
                    ..
                } if matches!(classify(sql), StatementKind::Other) => {
                    let session = Session {
                        database,
                        sql_mode: *sql_mode,
                        server_charset: None,
                    };
                    visit(&Logged {
                        sql,
                        session,
                        is_atomic_ddl: *is_atomic_ddl,
                        file: &self.file,
                        position: event.position,
                    });
                }
                _ => {}
            }

            if !event.is_nested && self.is_end(&self.file, event.next_position) {
                return Ok(());
            }
        }
    }
}
