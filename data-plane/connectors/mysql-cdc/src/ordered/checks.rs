//! Reads the server's clock, the end of its binlog and any survey, in a Tokio task so that the stream keeps flowing.

use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::Instant;
use towpath_connect::{ConnectorError, Result};
use towpath_mysql_wire::{Connection, LogPosition};

use super::connect::Server;
use super::schema::{CatalogSnapshot, Schema};
use crate::server::database::Database;

/// The shortest pause before a survey, which lets one cover several statements of a migration.
const SURVEY_PAUSE: Duration = Duration::from_millis(100);
/// How often the tables are listed, which reveals changed privileges.
const LISTING_INTERVAL: Duration = Duration::from_secs(10);

/// The result of one check. It takes effect once the stream has passed `end`, which is read after the other fields.
pub(super) struct Check {
    pub(super) time: i64,
    pub(super) survey: Option<CatalogSnapshot>,
    pub(super) end: LogPosition,
}

pub(super) struct Checks {
    server: Server,
    /// `None` while a check is running.
    database: Option<Database>,
    running: JoinSet<Result<(Database, Check)>>,
    pub(super) pending: Option<Check>,
    /// The server's time at the latest check.
    pub(super) time: i64,
    interval: Duration,
    ended_at: Option<Instant>,
    listed_at: Option<Instant>,
}

impl Checks {
    pub(super) fn new(server: Server, database: Database, time: i64, interval: Duration) -> Self {
        Self {
            server,
            database: Some(database),
            running: JoinSet::new(),
            pending: None,
            time,
            interval,
            ended_at: None,
            listed_at: None,
        }
    }

    pub(super) fn start_if_due(&mut self, schema: &mut Schema) {
        let pause = if schema.wants_survey() {
            self.interval.min(SURVEY_PAUSE)
        } else {
            self.interval
        };
        let is_due = self.pending.is_none() && self.ended_at.is_none_or(|time| time.elapsed() >= pause);
        let Some(mut database) = self.database.take_if(|_| is_due) else {
            return;
        };

        let is_listing = self
            .listed_at
            .is_none_or(|time| time.elapsed() >= LISTING_INTERVAL);
        let is_renewed = is_listing && self.listed_at.replace(Instant::now()).is_some();
        let request = (is_listing || schema.wants_survey()).then(|| schema.request_survey());
        let server = self.server.clone();

        self.running.spawn(async move {
            if is_renewed {
                server.renew(&mut database).await?;
            }
            let time = server_time(&mut database.connection).await?;
            let survey = match request {
                Some(request) => Some(request.read(&mut database.connection).await?),
                None => None,
            };
            let end = database.log_end().await?;
            Ok((database, Check { time, survey, end }))
        });
    }

    /// Waits until a running check becomes pending. Cancel-safe.
    pub(super) async fn receive(&mut self) -> Result<()> {
        let Some(joined) = self.running.join_next().await else {
            return std::future::pending().await;
        };
        let (database, check) = joined
            .map_err(|error| ConnectorError::bug(format!("a check of the server failed: {error}")))??;
        self.time = check.time;
        self.ended_at = Some(Instant::now());
        self.database = Some(database);
        self.pending = Some(check);
        Ok(())
    }

    pub(super) async fn close(self) {
        if let Some(database) = self.database {
            database.connection.close().await;
        }
    }
}

/// Returns the server's time in microseconds since 1970.
pub(super) async fn server_time(connection: &mut Connection) -> Result<i64> {
    let time = connection
        .query_value("SELECT CAST(UNIX_TIMESTAMP(NOW(6)) * 1000000 AS SIGNED)")
        .await?;
    time.and_then(|text| text.parse().ok())
        .ok_or_else(|| ConnectorError::external("the server did not report its time"))
}

/// Whether the server may have started after a [`server_time`].
pub(super) async fn has_restarted_since(connection: &mut Connection, time: u64) -> Result<bool> {
    let rows = connection.query("SHOW GLOBAL STATUS LIKE 'Uptime'").await?;
    let seconds: u64 = rows
        .first()
        .and_then(|row| row.text(1)?.parse().ok())
        .unwrap_or_default();
    let elapsed = server_time(connection).await?.unsigned_abs().saturating_sub(time);
    // Subtract a second, because the uptime is a difference of whole seconds and can be one too high.
    Ok(seconds.saturating_sub(1) <= elapsed / 1_000_000)
}
