//! The slot's messages, as one sequence over any number of replication connections.
//!
//! [`Status`](status::Status) releases a connection that the task does not read. If `synchronous_standby_names` has
//! a wildcard, the feed also disconnects regularly, because only SQL can then advance the slot safely. In both cases, the
//! feed reconnects at the next message, so the caller keeps its state. Any other end of a connection is an error.

mod bookmark;
mod link;
mod status;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use towpath_connect::{ConnectorError, Result};
use towpath_postgres_wire::{Cell, Connection, Error, Lsn, Received, Tuple};
use tracing::Instrument;

use self::bookmark::Bookmark;
use self::link::{Link, Login};
use super::database::UNDEFINED_OBJECT;
use super::monitor::Monitor;
use super::standby_names::StandbyMatch;
use crate::settings::Settings;

/// The pause after a read that emptied the socket. The server writes each message separately, so without a pause a busy
/// stream would cost a system call and a poll for every few changes.
const READ_PAUSE: Duration = Duration::from_millis(4);
/// The longest wait for input. It is short enough that a waiting task still counts as reading.
const MAX_WAIT: Duration = Duration::from_secs(5);
/// With a wildcard in `synchronous_standby_names`, how long a connection streams, in multiples of
/// `status.update.interval.ms`. That is a minute by default.
const ADVANCE_INTERVALS: u32 = 6;
/// How long a task that is stopping waits for the slot to advance, unless `replication.timeout.ms` is raised.
const LAST_ADVANCE_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) struct Feed {
    monitor: Arc<Monitor>,
    /// `None` while the feed reconnects.
    link: Option<Link>,
    /// The reconnection in progress. It runs in a Tokio task, because polls can cease at any time, and must not leave a
    /// half-opened stream behind.
    reconnection: JoinSet<Result<Link>>,
    server_start: String,
    bookmark: Bookmark,
    /// The position to which the slot may advance.
    durable: Lsn,
    /// The value of `durable` at the last reconnection.
    advanced: Lsn,
    /// When the connection reached the bookmark. The server first decodes older WAL again, which can take long.
    streaming_since: Option<Instant>,
    last_read: Instant,
    /// How long the task has waited since the server last sent anything. Time between polls does not count.
    silence: Duration,
}

impl Feed {
    /// Streams the transactions that commit at or after `start`, at first on this replication connection.
    pub(crate) async fn start(monitor: &Arc<Monitor>, connection: Connection, start: Lsn) -> Result<Self> {
        let login = Box::pin(Login::prepare(connection, &monitor.settings)).await?;
        let server_start = login.server_start.clone();
        let link = Box::pin(login.stream(monitor, start)).await?;
        tracing::info!(slot = monitor.settings.slot.name, %start, "streaming changes");
        Ok(Self {
            monitor: Arc::clone(monitor),
            link: Some(link),
            reconnection: JoinSet::new(),
            server_start,
            bookmark: Bookmark::new(start),
            durable: Lsn(0),
            advanced: Lsn(0),
            streaming_since: None,
            last_read: Instant::now(),
            silence: Duration::ZERO,
        })
    }

    /// Returns the next message that has been read, without I/O.
    #[inline]
    pub(crate) fn try_next(&mut self) -> Result<Option<Received>, Error> {
        let Some(link) = &mut self.link else {
            return Ok(None);
        };
        link.status.note_read(self.bookmark.restarts);
        while let Some(received) = link.reader.try_next()? {
            if !self.bookmark.admit(&received)? {
                continue;
            }
            let is_behind =
                matches!(received, Received::Keepalive { wal_end, .. } if wal_end < self.bookmark.resume);
            if !self.bookmark.is_in_transaction && !is_behind && link.status.has_wildcard() {
                self.advance_if_due();
            }
            return Ok(Some(received));
        }
        Ok(None)
    }

    fn advance_if_due(&mut self) {
        let streamed = self.last_read - *self.streaming_since.get_or_insert(self.last_read);
        // A temporary slot would end with the connection.
        if self.durable > self.advanced
            && !self.monitor.settings.slot.is_temporary
            && streamed >= self.monitor.settings.status_interval * ADVANCE_INTERVALS
        {
            self.reconnect();
        }
    }

    #[cold]
    fn reconnect(&mut self) {
        let previous = self.link.take();
        let monitor = Arc::clone(&self.monitor);
        let server_start = self.server_start.clone();
        let resume = self.bookmark.resume;
        let durable = self.durable;
        self.advanced = durable;
        self.streaming_since = None;
        let reconnection = async move {
            if let Some(previous) = previous {
                previous.close().await;
            }
            let mut login = Login::reopen(&monitor.settings, &server_start, resume).await?;
            if login.standby_match == StandbyMatch::Wildcard {
                login.advance_slot(&monitor, durable).await;
            }
            tracing::debug!(%resume, "continuing on a new replication connection");
            login.stream(&monitor, resume).await
        };
        self.reconnection.spawn(reconnection.in_current_span());
    }

    /// How long the task has waited for input.
    pub(crate) fn silence(&self) -> Duration {
        self.silence
    }

    pub(crate) fn buffered_bytes(&self) -> usize {
        self.link.as_ref().map_or(0, |link| link.reader.buffered_bytes())
    }

    /// Waits for input or for the next connection. Cancel-safe.
    async fn fill(&mut self) -> Result<()> {
        if let Some(link) = &mut self.link {
            let filled = if link.status.is_released() {
                Ok(())
            } else {
                link.reader.fill().await
            };
            if link.status.is_released() {
                self.reconnect();
            } else {
                filled?;
            }
        } else {
            let opened = self.reconnection.join_next().await.and_then(Result::ok);
            let link =
                opened.ok_or_else(|| ConnectorError::bug("the reconnection to the slot was aborted"))??;
            link.status.confirm(self.durable);
            self.link = Some(link);
        }
        self.last_read = Instant::now();
        self.silence = Duration::ZERO;
        Ok(())
    }

    /// Reads the input that has arrived, and returns whether there was any.
    pub(crate) fn try_fill(&mut self) -> Result<bool> {
        Ok(self.fill().now_or_never().transpose()?.is_some())
    }

    /// Waits for input, at most until `deadline`, and returns whether any arrived. Cancel-safe.
    pub(crate) async fn wait(&mut self, deadline: Instant) -> Result<bool> {
        let began = Instant::now();
        sleep_until(self.last_read + READ_PAUSE).await;
        if let Ok(filled) = timeout_at(deadline.min(began + MAX_WAIT), self.fill()).await {
            return filled.map(|()| true);
        }
        self.silence += began.elapsed();
        // A reconnection has its own timeouts, because advancing the slot can take longer.
        if self.link.is_some() && self.silence >= self.monitor.settings.replication_timeout {
            return Err(silence_error(&self.monitor.settings));
        }
        Ok(false)
    }

    /// Acknowledges a keepalive.
    pub(crate) fn received(&self, wal_end: Lsn, wants_reply: bool) {
        if let Some(link) = &self.link {
            link.status.received(wal_end, wants_reply);
        }
    }

    /// Advances the slot. `lsn` must be part of an offset that is durably stored.
    pub(crate) fn confirm(&mut self, lsn: Lsn) {
        self.durable = self.durable.max(lsn);
        if let Some(link) = &self.link {
            link.status.confirm(self.durable);
        }
    }

    pub(crate) async fn close(mut self) {
        self.reconnection.shutdown().await;
        let reported = match self.link {
            Some(link) => link.close().await,
            None => Lsn(0),
        };
        let settings = &self.monitor.settings;
        let advance = Box::pin(async {
            let mut login = Login::reopen(settings, &self.server_start, self.bookmark.resume).await?;
            login.advance_slot(&self.monitor, self.durable).await;
            login.connection.close().await;
            Ok::<(), ConnectorError>(())
        });
        let limit = LAST_ADVANCE_TIMEOUT.max(settings.replication_timeout / 20);
        let is_behind = reported < self.durable && !settings.slot.is_temporary;
        if is_behind && !matches!(timeout(limit, advance).await, Ok(Ok(()))) {
            tracing::debug!("the slot was not advanced to the last offset");
        }
    }
}

pub(crate) fn silence_error(settings: &Settings) -> ConnectorError {
    ConnectorError::retriable(format!(
        "the server {} sent nothing within `replication.timeout.ms` ({} ms); reconnecting",
        settings.connection,
        settings.replication_timeout.as_millis()
    ))
}

/// Adds advice to the server's errors for a change that it cannot decode.
#[cold]
pub(crate) fn explain(error: Error) -> ConnectorError {
    const INVALID_BYTE_SEQUENCE: &str = "22021";
    let advice = match error.code() {
        Some(UNDEFINED_OBJECT) => {
            "the slot has changes from a time when the publication did not exist. Restore the previous \
             `publication.name`, or stop the connector, drop the slot and reset the offsets"
        }
        Some(INVALID_BYTE_SEQUENCE) => {
            "a change to a published table has text that is not UTF-8, which a SQL_ASCII database allows, and the slot \
             cannot get past it. Correct the value, or remove its table from the \
             publication; then stop the connector, drop the slot and reset the offsets"
        }
        _ => return error.into(),
    };
    ConnectorError::external(format!("{error}; {advice}"))
}

/// The cells of an update's new row. An unchanged TOAST value is taken from the old row if that has it.
pub(crate) fn updated_cells<'a>(
    old: &'a Tuple,
    new: &'a Tuple,
) -> impl Iterator<Item = (Cell<'a>, &'a Bytes)> {
    new.cells().zip(old.cells()).map(|cells| match cells {
        (Cell::Unchanged, kept @ Cell::Text(_)) => (kept, old.buffer()),
        (cell, _) => (cell, new.buffer()),
    })
}
