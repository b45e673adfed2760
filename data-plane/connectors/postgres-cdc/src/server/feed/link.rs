//! Opens one replication connection of a feed, and advances the slot between two of them.

use std::sync::Arc;
use std::time::Duration;

use futures::try_join;
use tokio::time::{Instant, sleep};
use towpath_connect::sql::postgres::quote_identifier;
use towpath_connect::{ConnectorError, Result};
use towpath_postgres_wire::{Connection, Error, Lsn, ReplicationReader, quote_literal};

use super::status::Status;
use crate::server::database::{is_true, joined, parsed, prepare_ordered_session};
use crate::server::monitor::Monitor;
use crate::server::standby_names::{STANDBY_NAMES, StandbyMatch};
use crate::settings::Settings;

/// How long a frozen worker can delay a shutdown, unless `replication.timeout.ms` is raised.
const SERVER_TIMEOUT: Duration = Duration::from_secs(20);
const RELEASE_PAUSE: Duration = Duration::from_millis(20);
/// The pause between checks that the server is still advancing the slot.
const ADVANCE_CHECK_INTERVAL: Duration = Duration::from_secs(5);

pub(super) struct Link {
    pub(super) reader: ReplicationReader,
    pub(super) status: Status,
}

impl Link {
    /// Returns the last position that was reported as flushed.
    pub(super) async fn close(self) -> Lsn {
        let reported = self.status.close().await;
        // Wait for the server to close first, because closing a socket that has unread data resets the connection,
        // which can discard the last report.
        self.reader.wait_closed().await;
        reported
    }
}

/// A replication connection that does not stream yet.
pub(super) struct Login {
    pub(super) connection: Connection,
    /// The time at which the server started. While this time is unchanged, the server has the same log.
    pub(super) server_start: String,
    pub(super) standby_match: StandbyMatch,
    application_name: String,
    pid: u32,
    /// The session's `wal_sender_timeout`.
    server_timeout: Duration,
}

impl Login {
    pub(super) async fn prepare(mut connection: Connection, settings: &Settings) -> Result<Self> {
        if settings.ordered.is_some() {
            prepare_ordered_session(&mut connection).await?;
        }
        let sql = format!(
            "SELECT pg_catalog.pg_postmaster_start_time(), {STANDBY_NAMES}, pg_catalog.current_setting('application_name'), \
             pg_catalog.pg_backend_pid()"
        );
        let (rows, server_timeout) = try_join!(
            connection.pipelined(&sql),
            limit_server_timeout(&connection, settings.replication_timeout)
        )?;

        let text = |index| rows.first().and_then(|row| row.text(index)).unwrap_or_default();
        Ok(Self {
            connection,
            server_start: text(0).to_owned(),
            standby_match: StandbyMatch::new(text(1), text(2)),
            application_name: text(2).to_owned(),
            pid: text(3).parse().unwrap_or_default(),
            server_timeout,
        })
    }

    /// Logs in again and waits until the slot is free. Fails unless the same server still has all changes from `resume`
    /// on. After such a failure the task reconnects with its full checks, which handle the cause.
    pub(super) async fn reopen(settings: &Settings, server_start: &str, resume: Lsn) -> Result<Self> {
        let connection = Connection::open_replication(&settings.connection).await?;
        let mut login = Box::pin(Self::prepare(connection, settings)).await?;
        let slot = &settings.slot.name;
        let sql = format!(
            "SELECT active FROM pg_catalog.pg_replication_slots s WHERE slot_name = {} AND confirmed_flush_lsn <= '{resume}' \
             AND pg_catalog.to_jsonb(s) ->> 'wal_status' IS DISTINCT FROM 'lost'",
            quote_literal(slot)
        );
        let deadline = Instant::now() + settings.replication_timeout;
        let reason = loop {
            match login.connection.query(&sql).await?.first() {
                _ if login.server_start != server_start => break "the server has restarted",
                None => break "it was dropped, invalidated or advanced",
                Some(row) if !is_true(row, 0) => return Ok(login),
                Some(_) if Instant::now() >= deadline => break "it is still in use",
                Some(_) => sleep(RELEASE_PAUSE).await,
            }
        };
        Err(ConnectorError::retriable(format!(
            "cannot continue reading the slot `{slot}`, because {reason}; reconnecting"
        )))
    }

    /// Advances the slot. A failure only retains WAL, which the task reports separately.
    ///
    /// A cancelled advance loses its progress, so there is no timeout while the server is seen to be working on it.
    /// Once it is not, the next query waits for the result, and that query's timeout detects a broken connection.
    pub(super) async fn advance_slot(&mut self, monitor: &Monitor, durable: Lsn) {
        let slot = &monitor.settings.slot.name;
        let sql = format!(
            "SELECT pg_catalog.pg_replication_slot_advance(slot_name, '{durable}') FROM pg_catalog.pg_replication_slots \
             WHERE slot_name = {} AND confirmed_flush_lsn < '{durable}'",
            quote_literal(slot)
        );
        let outcome = tokio::select! {
            outcome = self.connection.query_without_timeout(&sql) => outcome,
            () = Box::pin(wait_while_active(monitor, self.pid)) => return,
        };
        if let Err(error) = outcome {
            tracing::warn!(slot, %error, "could not advance the slot with `pg_replication_slot_advance`");
        }
    }

    /// Streams the transactions that commit at or after `start`.
    pub(super) async fn stream(self, monitor: &Arc<Monitor>, start: Lsn) -> Result<Link> {
        let settings = &monitor.settings;
        let connection = self.connection;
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

        let interval = settings
            .status_interval
            .min(settings.replication_timeout.min(self.server_timeout) / 3);

        let (reader, writer) = connection.start_replication(&sql).await?;
        let status = Status::start(
            writer,
            interval,
            Arc::clone(monitor),
            self.application_name,
            self.standby_match,
        );
        Ok(Link { reader, status })
    }
}

async fn wait_while_active(monitor: &Monitor, pid: u32) {
    let sql = format!("SELECT 1 FROM pg_catalog.pg_stat_activity WHERE pid = {pid} AND state = 'active'");
    loop {
        sleep(ADVANCE_CHECK_INTERVAL).await;
        if !matches!(monitor.query(&sql).await, Ok(Some(_))) {
            return;
        }
    }
}

/// Lowers the session's `wal_sender_timeout` if it is disabled or too long, and returns its value.
///
/// While the server skips a large transaction that is not published, it answers only after half of this timeout. The
/// task would mistake a longer wait for a broken connection, and never get past the transaction. The timeout also
/// releases the slot from a connection that is really broken.
async fn limit_server_timeout(connection: &Connection, client_timeout: Duration) -> Result<Duration, Error> {
    let limit = server_timeout_limit(client_timeout).as_millis();
    let setting = "FROM pg_catalog.pg_settings WHERE name = 'wal_sender_timeout'";
    let sql = format!(
        "SELECT pg_catalog.set_config(name, LEAST({limit}, max_val::int)::text, false) {setting} AND context = 'user' \
         AND setting::int NOT BETWEEN 1 AND {limit}; SELECT setting {setting}"
    );
    let rows = connection.pipelined(&sql).await?;
    let millis = rows.last().and_then(|row| parsed::<u64>(row, 0));
    Ok(millis
        .filter(|millis| *millis > 0)
        .map_or(Duration::MAX, Duration::from_millis))
}

fn server_timeout_limit(client_timeout: Duration) -> Duration {
    SERVER_TIMEOUT.clamp(
        client_timeout / 3,
        client_timeout.saturating_add(client_timeout / 2),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_drops_a_frozen_client_after_20_seconds_by_default() {
        let limit = |seconds| server_timeout_limit(Duration::from_secs(seconds)).as_secs();
        assert_eq!([2, 60, 600].map(limit), [3, 20, 200]);
    }
}
