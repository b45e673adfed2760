//! The replication protocol: finds the end of the binlog, requests it from a position, and reads its events.

use std::fmt;
use std::time::Duration;

use bytes::{Buf, BufMut};
use tokio::time::timeout;

use crate::Flavor;
use crate::binlog::{Decoder, Event};
use crate::connection::{CLOSE_TIMEOUT, Connection, timed_out};
use crate::cursor::DecodeError;
use crate::error::{self, Error};
use crate::gtid::GtidSet;
use crate::packets::{EOF, ERROR, OK, Transport};
use crate::quote::quote_literal;

const COM_BINLOG_DUMP: u8 = 0x12;
const COM_BINLOG_DUMP_GTID: u8 = 0x1E;
/// The flags of a binlog request. The same bit has different meanings for MariaDB and MySQL.
const MARIADB_SEND_ANNOTATE_ROWS: u16 = 2;
const MYSQL_USE_HEARTBEAT_V2: u16 = 2;
const MYSQL_THROUGH_GTID: u16 = 4;
/// The position of the first event in a file.
const FIRST_POSITION: u32 = 4;

/// The end of the binlog.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogPosition {
    pub file: String,
    pub position: u64,
    /// `None` if MySQL's `gtid_mode` is not `ON`. MySQL's set can lag behind the position unless writes are blocked.
    pub gtids: Option<GtidSet>,
}

/// Which events the server is to send.
#[derive(Clone, Debug)]
pub struct DumpRequest {
    /// The replica's server ID. The server ends any other stream with the same ID.
    pub server_id: u32,
    pub start: Start,
    /// How long the stream is idle before the server sends a heartbeat. Zero turns heartbeats off.
    pub heartbeat: Duration,
    /// Whether to return [`crate::Body::RowsQuery`]. If not, MySQL's event is `Other`, and MariaDB's is omitted.
    pub wants_queries: bool,
}

/// Where a stream starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Start {
    /// At an event. An empty name stands for the oldest file.
    File { name: String, position: u64 },
    /// After these transactions.
    Gtids(GtidSet),
}

impl Connection {
    /// Like [`Self::log_end`], but always includes MariaDB's GTIDs. To find them, a busy server has to scan its current
    /// file.
    pub async fn log_position(&mut self) -> Result<Option<LogPosition>, Error> {
        let mut end = self.log_end().await?;
        if let Some(end) = end.as_mut().filter(|end| end.gtids.is_none())
            && self.flavor() == Flavor::MariaDb
        {
            end.gtids = self.mariadb_gtids_at(&end.file, end.position).await?;
        }
        Ok(end)
    }

    /// Returns the end of the binlog, or `None` if the binlog is off. MariaDB's GTIDs are omitted if a transaction
    /// commits during this call. A stream that started earlier then receives that transaction, which gives it a
    /// position to compare with the end.
    pub async fn log_end(&mut self) -> Result<Option<LogPosition>, Error> {
        const MARIADB_GTIDS: &str = "SELECT @@global.gtid_binlog_pos";
        let flavor = self.flavor();
        let earlier = match flavor {
            Flavor::MariaDb => self.query_value(MARIADB_GTIDS).await?,
            Flavor::MySql => None,
        };

        let sql = if flavor == Flavor::MySql && self.server_version() >= 80_200 {
            "SHOW BINARY LOG STATUS"
        } else {
            "SHOW MASTER STATUS"
        };
        let rows = self.query(sql).await.map_err(error::during_replication)?;
        let Some(row) = rows.first() else {
            return Ok(None);
        };
        let (Some(file), Some(Ok(position))) = (row.text(0), row.text(1).map(str::parse)) else {
            return Err(DecodeError::Invalid("binlog position").into());
        };

        let gtids = if flavor == Flavor::MySql {
            let mode = self.query_value("SELECT @@global.gtid_mode").await?;
            let executed = row.text(4).filter(|_| mode.as_deref() == Some("ON"));
            executed.map(|text| GtidSet::parse(flavor, text)).transpose()?
        } else if self.query_value(MARIADB_GTIDS).await? == earlier {
            Some(GtidSet::parse(flavor, &earlier.unwrap_or_default())?)
        } else {
            None
        };

        Ok(Some(LogPosition {
            file: file.to_owned(),
            position,
            gtids,
        }))
    }

    /// Asks MariaDB for the GTIDs before a position, for which it may scan the file. `None` if it does not find the
    /// position.
    pub async fn mariadb_gtids_at(&mut self, file: &str, position: u64) -> Result<Option<GtidSet>, Error> {
        let sql = format!("SELECT BINLOG_GTID_POS({}, {position})", quote_literal(file));
        let text = self.query_value(&sql).await.map_err(error::during_replication)?;
        text.map(|text| GtidSet::parse(Flavor::MariaDb, &text))
            .transpose()
    }

    /// Requests the binlog, and waits for the server to accept the request.
    pub async fn start_replication(mut self, request: &DumpRequest) -> Result<BinlogReader, Error> {
        let flavor = self.flavor();
        if matches!(&request.start, Start::Gtids(gtids) if gtids.flavor() != flavor) {
            return Err(Error::permanent(
                "the GTIDs of MySQL and MariaDB are not interchangeable; use the connector for this kind of server",
            ));
        }

        self.query(&replica_variables(flavor, request)).await?;
        let mut decoder = Decoder::new(flavor, true).with_queries(request.wants_queries);
        let flags = match flavor {
            // Always request annotations from MariaDB 11.4 on. Positions inside a transaction are then computed from
            // event sizes, so no event may be missing.
            Flavor::MariaDb if request.wants_queries || self.server_version() >= 110_400 => {
                MARIADB_SEND_ANNOTATE_ROWS
            }
            Flavor::MySql if self.server_version() >= 80_028 => MYSQL_USE_HEARTBEAT_V2,
            _ => 0,
        };

        let command = match &request.start {
            Start::Gtids(gtids) if flavor == Flavor::MySql => dump_by_gtids(request.server_id, flags, gtids),
            Start::Gtids(_) => dump_by_file(request.server_id, flags, "", FIRST_POSITION),
            Start::File { name, position } => {
                // The request has only 32 bits for the position. To reach a larger position, read the file from its
                // start and skip to it.
                let requested = u32::try_from(*position).unwrap_or_else(|_| {
                    decoder.skip_to(*position);
                    FIRST_POSITION
                });
                dump_by_file(request.server_id, flags, name, requested.max(FIRST_POSITION))
            }
        };

        let mut reader = BinlogReader {
            transport: self.session.transport,
            decoder,
            failure: None,
        };
        reader.transport.queue(0, &command);
        match self.settings.query_timeout {
            Some(limit) => timeout(limit, reader.start())
                .await
                .map_err(|_| timed_out(limit))??,
            None => reader.start().await?,
        }
        Ok(reader)
    }
}

/// The user variables in which a replica declares what it understands.
fn replica_variables(flavor: Flavor, request: &DumpRequest) -> String {
    let period = request.heartbeat.as_nanos();
    let mut sql = format!(
        "SET @master_binlog_checksum = 'CRC32', @source_binlog_checksum = 'CRC32', \
         @master_heartbeat_period = {period}, @source_heartbeat_period = {period}"
    );
    if flavor == Flavor::MariaDb {
        sql.push_str(", @mariadb_slave_capability = 4");
        if let Start::Gtids(gtids) = &request.start {
            sql.extend([", @slave_connect_state = ", &quote_literal(&gtids.to_string())]);
        }
    }
    sql
}

fn dump_by_file(server_id: u32, flags: u16, name: &str, position: u32) -> Vec<u8> {
    let mut command = vec![COM_BINLOG_DUMP];
    command.put_u32_le(position);
    command.put_u16_le(flags);
    command.put_u32_le(server_id);
    command.put_slice(name.as_bytes());
    command
}

fn dump_by_gtids(server_id: u32, flags: u16, gtids: &GtidSet) -> Vec<u8> {
    let mut command = vec![COM_BINLOG_DUMP_GTID];
    let encoded = gtids.encode();
    command.put_u16_le(flags | MYSQL_THROUGH_GTID);
    command.put_u32_le(server_id);
    // An empty file name.
    command.put_u32_le(0);
    command.put_u64_le(FIRST_POSITION.into());
    command.put_uint_le(encoded.len() as u64, 4);
    command.put_slice(&encoded);
    command
}

/// A stream of binlog events. It has no timeout: the caller decides how many heartbeats may be missing.
pub struct BinlogReader {
    transport: Transport,
    decoder: Decoder,
    failure: Option<Error>,
}

impl fmt::Debug for BinlogReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("BinlogReader")
    }
}

impl BinlogReader {
    /// Sends the request, and waits for the start of an event or for an error.
    async fn start(&mut self) -> Result<(), Error> {
        self.transport.flush().await?;
        loop {
            match self.transport.inbox.peek() {
                Some((_, OK)) => return Ok(()),
                _ => {
                    self.try_next()?;
                    self.fill().await?;
                }
            }
        }
    }

    /// Returns the next event from the buffer, without I/O. After `None`, call [`Self::fill`]. An error is final: every
    /// later call repeats it, so no event is ever skipped.
    #[inline]
    pub fn try_next(&mut self) -> Result<Option<Event>, Error> {
        if let Some(failure) = &self.failure {
            return Err(failure.clone());
        }
        self.decode_next()
            .inspect_err(|error| self.failure = Some(error.clone()))
    }

    #[inline]
    fn decode_next(&mut self) -> Result<Option<Event>, Error> {
        loop {
            if let Some(event) = self.decoder.next_nested()? {
                return Ok(Some(event));
            }
            let Some(mut packet) = self.transport.inbox.try_next() else {
                return Ok(None);
            };
            match packet.first() {
                Some(&OK) => packet.advance(1),
                Some(&ERROR) => return Err(error::during_replication(error::from_packet(&packet))),
                Some(&EOF) => return Err(Error::transient("the server ended the binlog stream")),
                _ => return Err(DecodeError::Invalid("header").into()),
            }
            if let Some(event) = self.decoder.decode(packet)? {
                return Ok(Some(event));
            }
        }
    }

    /// The file and position up to which events have been returned, or omitted by the server.
    pub fn position(&self) -> (&str, u64) {
        self.decoder.position()
    }

    /// The size of the data that has been received but not yet decoded.
    pub fn buffered_bytes(&self) -> usize {
        self.transport.inbox.buffered_bytes()
    }

    /// Waits for more data from the server. Cancel-safe.
    pub async fn fill(&mut self) -> Result<(), Error> {
        self.transport.fill().await
    }

    /// Ends the stream. Errors are ignored.
    pub async fn close(self) {
        drop(timeout(CLOSE_TIMEOUT, self.transport.shutdown()).await);
    }
}
