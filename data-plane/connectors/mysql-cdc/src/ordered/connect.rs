//! Decides where a run starts: at the offset, in a new log, or not at all because the server lacks what was copied.

use std::sync::Arc;
use std::time::Duration;

use towpath_connect::{ConnectorError, OffsetMap, Result};
use towpath_mysql_wire::{BinlogReader, Connection, DumpRequest, Error, Flavor, GtidSet, Start};
use tracing::warn;

use super::offset::Offset;
use crate::catalog::restores::{Restores, ServerTime};
use crate::hash::stable_hash;
use crate::keys::Class;
use crate::server::codes::FATAL_ERROR_READING_BINLOG;
use crate::server::database::Database;
use crate::server::position::{Position, compare};
use crate::server::start::{self, Gap};
use crate::settings::Settings;

/// A stream that starts by GTID on an idle server learns its file position only from a heartbeat.
const HEARTBEAT: Duration = Duration::from_millis(250);

/// The server that a run reads. File positions are valid only on this server, although its address may later lead to
/// another one.
#[derive(Clone)]
pub(super) struct Server {
    /// The settings, with the connector class that fits the server.
    pub(super) settings: Arc<Settings>,
    pub(super) id: u64,
}

enum Resumption {
    Resumed(Box<BinlogReader>),
    /// The server has the copied transactions, but no longer all later ones.
    Purged(String),
    /// The copy may have transactions that the server lacks.
    Lost(String),
}

impl Server {
    pub(super) async fn identify(settings: &Arc<Settings>) -> Result<(Self, Database)> {
        let mut database = Database::open(settings).await?;
        database.complete_settings().await?;
        if database.connection.flavor() == Flavor::MariaDb {
            Arc::make_mut(&mut database.settings).class = Class::MariaDb;
        }
        let id = identity(&mut database.connection).await?;
        Ok((
            Self {
                settings: Arc::clone(&database.settings),
                id,
            },
            database,
        ))
    }

    /// Opens a connection that waits at most a second for a table.
    pub(super) async fn connect(&self) -> Result<Database> {
        self.prepare(Box::pin(Database::open(&self.settings)).await?)
            .await
    }

    /// Replaces a connection, because only a new one notices global grants and a changed address. The old connection is
    /// kept if the server accepts no more connections.
    pub(super) async fn renew(&self, database: &mut Database) -> Result<()> {
        if let Ok(opened) = Box::pin(Database::open(&self.settings)).await {
            std::mem::replace(database, self.prepare(opened).await?)
                .connection
                .close()
                .await;
        }
        Ok(())
    }

    async fn prepare(&self, mut database: Database) -> Result<Database> {
        if identity(&mut database.connection).await? != self.id {
            return Err(ConnectorError::retriable(format!(
                "{} now leads to another server; unless this is a failover, set `database.hostname` to a single server",
                self.settings.connection
            )));
        }
        database.connection.query("SET lock_wait_timeout = 1").await?;
        Ok(database)
    }

    /// Starts to read the binlog, and ties the offset to this server. If the copy may have data that the server lacks,
    /// returns the reason instead, unless the operator has accepted that.
    pub(super) async fn open_log(
        &self,
        database: &mut Database,
        offset: &mut Offset,
        is_accepted: bool,
    ) -> Result<Result<BinlogReader, String>> {
        database.check_row_logging().await?;
        let restores = Restores::starting_at(ServerTime::read(&mut database.connection).await?);

        if offset.log != 0 {
            match self.resume(database, offset).await? {
                Resumption::Resumed(reader) => {
                    if is_accepted {
                        offset.unlogged = None;
                        offset.restores = restores;
                    }
                    if offset.server != self.id {
                        offset.server = self.id;
                        offset.file = Arc::default();
                    }
                    offset.loss = None;
                    return Ok(Ok(*reader));
                }
                Resumption::Lost(reason) if !is_accepted => {
                    if offset.server == self.id {
                        offset.loss = Some(format!("{} {reason}", self.settings.connection).into());
                    }
                    return Ok(Err(reason));
                }
                Resumption::Lost(_) => offset.origin = Arc::default(),
                Resumption::Purged(reason) => {
                    warn!(reason, "the binlog was purged; all tables will be reloaded");
                }
            }
        }

        if offset.origin.is_empty() {
            offset.origin = self.id.to_string().into();
        }
        let end = database.snapshot_position().await?;
        // Start by GTID on MySQL, whose GTIDs can lag behind the file position. Start by file position on MariaDB,
        // which would otherwise search the file for the GTIDs.
        let start = match end.gtids.clone().filter(|set| set.flavor() == Flavor::MySql) {
            Some(gtids) => Start::Gtids(gtids),
            None => Start::File {
                name: end.file.clone(),
                position: end.position,
            },
        };

        *offset = Offset {
            engine: self.settings.class.name().into(),
            origin: Arc::clone(&offset.origin),
            run: offset.run,
            position: 1,
            lineage: 1,
            server: self.id,
            file: end.file.into(),
            pos: end.position,
            gtids: end.gtids,
            restores,
            resync: offset.resync,
            request: offset.request,
            tables: Arc::clone(&offset.tables),
            ..Offset::default()
        };

        Ok(Ok(self.request(start).await?.map_err(stream_error)?))
    }

    /// Returns why the server lacks what the connector had read, if `stored` is an offset of the default format.
    pub(super) async fn find_loss_before_switch(
        &self,
        database: &mut Database,
        stored: &OffsetMap,
    ) -> Result<Option<String>> {
        let Ok(position) = Position::from_offset(self.settings.class.flavor(), stored) else {
            return Ok(None);
        };
        let mut offset = Offset {
            engine: self.settings.class.name().into(),
            // Assume this server, because an offset of the default format does not identify its server.
            server: self.id,
            file: position.file,
            pos: position.pos,
            gtids: position.gtids,
            ..Offset::default()
        };
        Ok(match self.resume(database, &mut offset).await? {
            Resumption::Lost(reason) => Some(reason),
            Resumption::Resumed(_) | Resumption::Purged(_) => None,
        })
    }

    async fn resume(&self, database: &mut Database, offset: &mut Offset) -> Result<Resumption> {
        let is_same = offset.server == self.id;
        let address = format!("{} ", self.settings.connection);
        if let Some(loss) = offset
            .loss
            .as_ref()
            .filter(|_| is_same)
            .and_then(|loss| loss.strip_prefix(&address))
        {
            return Ok(Resumption::Lost(loss.to_string()));
        }
        if *offset.engine != *self.settings.class.name() {
            return Ok(Resumption::Lost(format!(
                "the copy is from a {} server",
                offset.engine
            )));
        }

        let mut purged = None;
        if self.settings.class == Class::MySql {
            let all = GtidSet::parse(Flavor::MySql, &database.variable("gtid_purged").await?)?;
            purged = start::unread(&all, &offset.binlog(), &self.settings);
        }
        let mut position = offset.binlog();
        if let (Some(gtids), Some(purged)) = (&mut position.gtids, &purged) {
            *gtids = gtids.union(purged);
        }

        let start = match start::find(database, &position).await? {
            Ok(start) => start,
            Err(Gap(reason)) => {
                return Ok(Resumption::Lost(format!(
                    "it was copied up to {position}, but {reason}"
                )));
            }
        };
        if matches!(start, Start::File { .. })
            && (!is_same || compare(&offset.file, offset.pos, &database.log_end().await?).is_gt())
        {
            return Ok(Resumption::Lost(format!(
                "it was copied without GTIDs up to {position} of another binlog"
            )));
        }

        if let Some(purged) = purged {
            let files = database.connection.query("SHOW BINARY LOGS").await?;
            if !is_same || files.iter().all(|row| row.text(0) != Some(&*offset.file)) {
                return Ok(Resumption::Purged(format!("it lacks the transactions {purged}")));
            }
            offset.pass_unlogged(&purged);
        }

        match self.request(start).await? {
            Ok(reader) => Ok(Resumption::Resumed(Box::new(reader))),
            Err(error) if is_unavailable(&error) => {
                // Detect a purge from the message, because the server uses one error code for all causes.
                let purges = ["have been purged", "purged required", "Could not find first log"];
                let text = error.to_string();
                let reason = text.split(" (error ").next().unwrap_or_default().to_owned();
                Ok(if purges.iter().any(|words| reason.contains(words)) {
                    Resumption::Purged(reason)
                } else {
                    Resumption::Lost(reason)
                })
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Requests the binlog from `start`. The inner error is the server's rejection.
    async fn request(&self, start: Start) -> Result<Result<BinlogReader, Error>> {
        let request = DumpRequest {
            server_id: self.settings.server_id,
            start,
            heartbeat: HEARTBEAT,
            wants_queries: false,
        };
        let mut database = self.connect().await?;
        database.check_binlog().await?;
        Ok(Box::pin(database.connection.start_replication(&request)).await)
    }
}

/// Hashes the variable that tells servers apart. MariaDB has no UUID.
pub(super) async fn identity(connection: &mut Connection) -> Result<u64, Error> {
    let name = match connection.flavor() {
        Flavor::MySql => "server_uuid",
        Flavor::MariaDb => "server_id",
    };
    let value = connection.query_value(&format!("SELECT @@GLOBAL.{name}")).await?;
    Ok(stable_hash([value.as_deref().unwrap_or_default()]) >> 11)
}

/// Whether the server cannot send a part of its binlog. The same code with a key reports a duplicate server ID.
fn is_unavailable(error: &Error) -> bool {
    error.code() == Some(FATAL_ERROR_READING_BINLOG) && !error.is_transient() && error.key().is_none()
}

/// Converts a stream error. An unavailable binlog is retriable, because the next connection determines the cause.
pub(super) fn stream_error(error: Error) -> ConnectorError {
    if is_unavailable(&error) {
        ConnectorError::retriable(error.to_string())
    } else {
        error.into()
    }
}
