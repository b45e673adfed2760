//! Finds the tables whose definitions change in the part of the binlog that the connector has not read yet.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::time::Duration;

use towpath_cdc::TableId;
use towpath_connect::{ConnectorError, Result};
use towpath_mysql_ddl::{Session, StatementKind, classify, mentioned_tables};
use towpath_mysql_wire::{BinlogReader, Body, Connection, DumpRequest, LogPosition, Start};

use crate::order::compare_file_names;

/// The server sends a heartbeat after this long at the end of the binlog.
const HEARTBEAT: Duration = Duration::from_secs(1);
const SILENCE_TIMEOUT: Duration = Duration::from_secs(60);
/// The most characters of a statement that a reason quotes.
const QUOTED_CHARACTERS: usize = 300;

/// Returns each table that a statement between `start` and the current end mentions, with a reason that quotes the first
/// such statement. Call it after reading the definitions: a server logs a statement before it unlocks the table.
pub(crate) async fn changed_tables(
    mut connection: Connection,
    server_id: u32,
    start: Start,
) -> Result<BTreeMap<TableId, String>> {
    let Some(end) = connection.log_position().await? else {
        return Err(ConnectorError::config(
            "the server has no binlog; start it with `log_bin`",
        ));
    };
    let mut scan = Scan {
        end,
        reached: start.clone(),
        file: String::new(),
        changed: BTreeMap::new(),
    };
    if scan.has_reached_end() {
        connection.close().await;
        return Ok(scan.changed);
    }
    let request = DumpRequest {
        server_id,
        start,
        heartbeat: HEARTBEAT,
        wants_queries: false,
    };
    let mut reader = connection.start_replication(&request).await?;
    let outcome = scan.read(&mut reader).await;
    reader.close().await;
    outcome.map(|()| scan.changed)
}

struct Scan {
    end: LogPosition,
    /// The start, or for GTIDs, the start and every transaction that has begun since.
    reached: Start,
    file: String,
    changed: BTreeMap<TableId, String>,
}

impl Scan {
    fn has_reached_end(&self) -> bool {
        match &self.reached {
            Start::File { name, position } => self.is_end(name, *position),
            Start::Gtids(reached) => self
                .end
                .gtids
                .as_ref()
                .is_some_and(|end| end.is_subset_of(reached)),
        }
    }

    fn is_end(&self, file: &str, position: u64) -> bool {
        let order = compare_file_names(file, &self.end.file);
        order.is_some_and(|order| order.then(position.cmp(&self.end.position)) != Ordering::Less)
    }

    async fn read(&mut self, reader: &mut BinlogReader) -> Result<()> {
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
                    // The event's own position is in the previous file.
                    continue;
                }
                // MySQL also sends heartbeats while it skips the transactions of the start's GTID set.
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
                    ..
                } if matches!(classify(sql), StatementKind::Other) => {
                    let session = Session {
                        database,
                        sql_mode: *sql_mode,
                        server_charset: None,
                    };
                    self.note(sql, session, event.position);
                }
                _ => {}
            }
            if !event.is_nested && self.is_end(&self.file, event.next_position) {
                return Ok(());
            }
        }
    }

    fn note(&mut self, sql: &str, session: Session<'_>, position: u64) {
        for table in mentioned_tables(sql, session) {
            self.changed.entry(table).or_insert_with(|| {
                let quoted: String = sql.chars().take(QUOTED_CHARACTERS).collect();
                format!(
                    "the server's definition is the one after `{quoted}` at {}:{position}",
                    self.file
                )
            });
        }
    }
}
