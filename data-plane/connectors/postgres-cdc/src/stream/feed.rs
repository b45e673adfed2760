//! The replication connection: receives the slot's messages, reports positions, and detects silence.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use tokio::time::{Instant, sleep_until, timeout_at};
use towpath_connect::{ConnectorError, Result};
use towpath_postgres_wire::{Connection, Error, Lsn, Received, ReplicationReader, quote_identifier};

use super::status::Status;
use crate::database::{joined, parsed};
use crate::settings::Settings;

/// The pause after a read that emptied the socket. The server writes each message separately, so without a pause a busy
/// stream would cost a system call and a poll for every few changes.
const READ_PAUSE: Duration = Duration::from_millis(4);

pub(crate) struct Feed {
    settings: Arc<Settings>,
    reader: ReplicationReader,
    status: Status,
    last_read: Instant,
    /// How long the task has waited since the server last sent anything. Time between polls does not count.
    silence: Duration,
}

impl Feed {
    /// Streams the transactions that commit at or after `start`.
    pub(crate) async fn start(
        mut connection: Connection,
        settings: &Arc<Settings>,
        start: Lsn,
    ) -> Result<Self> {
        let publication = quote_identifier(&settings.publication.name);
        let mut options = vec![("proto_version", "1"), ("publication_names", &publication)];
        if connection.server_version() >= 140_000 && settings.ordered.is_none() {
            options.push(("messages", "true"));
        }
        options.extend(
            settings
                .slot
                .options
                .iter()
                .map(|(name, value)| (name.as_str(), value.as_str())),
        );
        // The replication grammar has no escape strings, so `quote_literal` does not apply.
        let option = |(name, value): (&str, &str)| {
            format!("{} '{}'", quote_identifier(name), value.replace('\'', "''"))
        };
        let slot = &settings.slot.name;
        let options = joined(options.into_iter().map(option));
        let sql = format!(
            "START_REPLICATION SLOT {} LOGICAL {start} ({options})",
            quote_identifier(slot)
        );
        let server_timeout = limit_server_timeout(&mut connection, settings.replication_timeout).await?;
        let interval = settings
            .status_interval
            .min(settings.replication_timeout.min(server_timeout) / 3);
        let (reader, writer) = connection.start_replication(&sql).await?;
        tracing::info!(slot, %start, "streaming changes");
        Ok(Self {
            settings: Arc::clone(settings),
            reader,
            status: Status::start(writer, interval),
            last_read: Instant::now(),
            silence: Duration::ZERO,
        })
    }

    /// Returns the next message that has been read, without I/O.
    #[inline]
    pub(crate) fn try_next(&mut self) -> Result<Option<Received>, Error> {
        self.reader.try_next()
    }

    pub(crate) fn buffered_bytes(&self) -> usize {
        self.reader.buffered_bytes()
    }

    /// Reads the input that has arrived, and returns whether there was any.
    pub(crate) fn try_fill(&mut self) -> Result<bool> {
        let has_read = self.reader.fill().now_or_never().transpose()?.is_some();
        if has_read {
            (self.last_read, self.silence) = (Instant::now(), Duration::ZERO);
        }
        Ok(has_read)
    }

    /// Waits for input, and returns whether any arrived before `deadline`. Cancel-safe.
    pub(crate) async fn wait(&mut self, deadline: Instant) -> Result<bool> {
        let began = Instant::now();
        sleep_until(self.last_read + READ_PAUSE).await;
        if let Ok(filled) = timeout_at(deadline, self.reader.fill()).await {
            filled?;
            (self.last_read, self.silence) = (Instant::now(), Duration::ZERO);
            return Ok(true);
        }
        self.silence += began.elapsed();
        if self.silence >= self.settings.replication_timeout {
            return Err(silence_error(&self.settings));
        }
        Ok(false)
    }

    /// Acknowledges a keepalive.
    pub(crate) fn received(&self, wal_end: Lsn, wants_reply: bool) {
        self.status.received(wal_end, wants_reply);
    }

    /// Advances the slot. `lsn` must be part of an offset that is durably stored.
    pub(crate) fn confirm(&self, lsn: Lsn) {
        self.status.confirm(lsn);
    }

    pub(crate) async fn close(self) {
        self.status.close().await;
        // Closing a socket that has unread data resets the connection, which can discard the last report.
        self.reader.wait_closed().await;
    }
}

pub(crate) fn silence_error(settings: &Settings) -> ConnectorError {
    ConnectorError::retriable(format!(
        "the server {} sent nothing within `replication.timeout.ms` ({} ms); reconnecting",
        settings.connection,
        settings.replication_timeout.as_millis()
    ))
}

/// Lowers the session's `wal_sender_timeout` if it is disabled or too long, and returns its value.
///
/// While the server skips a large transaction that is not published, it answers only after half of that time. The task
/// would take a longer silence for a broken connection, and never get past the transaction. The timeout also releases the
/// slot from a connection that is really broken.
async fn limit_server_timeout(connection: &mut Connection, client_timeout: Duration) -> Result<Duration> {
    let limit = client_timeout.saturating_add(client_timeout / 2).as_millis();
    let setting = "FROM pg_catalog.pg_settings WHERE name = 'wal_sender_timeout'";
    let sql = format!(
        "SELECT pg_catalog.set_config(name, LEAST({limit}, max_val::int)::text, false) {setting} AND context = 'user' \
         AND setting::int NOT BETWEEN 1 AND {limit}; SELECT setting {setting}"
    );
    let rows = connection.query(&sql).await?;
    let millis = rows.last().and_then(|row| parsed::<u64>(row, 0));
    Ok(millis
        .filter(|millis| *millis > 0)
        .map_or(Duration::MAX, Duration::from_millis))
}
