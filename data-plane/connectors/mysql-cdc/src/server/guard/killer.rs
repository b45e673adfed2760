//! Statements that wait on the server for the watcher's lease to be released, and then end the scan of the unresponsive
//! worker.
//!
//! They kill the scan as soon as a session waits for one of its tables, and otherwise after about 15 seconds, so that a
//! brief network outage does not restart a long scan.

use std::time::Duration;

use towpath_cdc::TableId;
use towpath_mysql_wire::{Connection, Error, Settings, quote_literal};

use super::lock_definitions;
use crate::server::sql::{MAX_TIMEOUT, limit_silence};

/// How long the lease lasts after the worker stops responding. The first probe takes another second to find a waiting
/// session.
const LEASE_TIMEOUT: Duration = Duration::from_secs(2);
/// The number of probes, which are a second apart.
const PROBE_COUNT: usize = 14;
/// The maximum number of tables to probe, because a probe opens all of them at once. With more tables, the scan is
/// killed without a probe.
const MAX_PROBED_TABLES: usize = 500;

/// The scan's sessions. They are identified by named locks, because behind a proxy, a connection ID could belong to
/// another client.
#[derive(Clone)]
pub(super) struct Sessions {
    names: Vec<String>,
    /// The SQL that sets `@is_clear` if no session waits. The server cannot tell which tables the scan has locked, so
    /// the probe covers all planned tables.
    probe: String,
}

impl Sessions {
    pub(super) async fn register(scans: &mut [Connection], tables: &[TableId]) -> Result<Self, Error> {
        let mut names = Vec::new();
        for scan in scans {
            names.push(take_unique_lock(scan).await?);
        }
        let probe = match tables.len() {
            0 => "SET @is_clear = 1".to_owned(),
            1..=MAX_PROBED_TABLES => {
                format!(
                    "SELECT COUNT(*) = 0 INTO @is_clear FROM ({}) AS probes",
                    lock_definitions(tables)
                )
            }
            _ => "DO SLEEP(1)".to_owned(),
        };
        Ok(Self { names, probe })
    }

    /// Fails unless the sessions exist on the connection's server.
    pub(super) async fn check(&self, connection: &mut Connection) -> Result<(), Error> {
        for name in &self.names {
            if !is_held(connection, name).await? {
                return Err(Error::transient(
                    "the worker was silent, or lost its connection to the server",
                ));
            }
        }
        Ok(())
    }

    pub(super) fn kills(&self, condition: &str) -> Vec<String> {
        let kill = |name| format!("KILL IF({condition}, IS_USED_LOCK({name}), NULL)");
        self.names.iter().map(kill).collect()
    }

    /// Returns the statements of the probe loop. The loop is unrolled, because only stored programs can loop or branch.
    /// The remaining rounds do nothing once a probe has failed or the scan has ended. Each round pauses by waiting for
    /// the scan's named lock.
    fn probes(&self) -> Vec<String> {
        let mut statements = Vec::new();
        if let Some(name) = self.names.first() {
            for round in 0..PROBE_COUNT {
                let is_scanning = format!("GET_LOCK({name}, {}) = 0", round.min(1));
                statements.extend([
                    format!("SET @next = IF(@is_clear AND {is_scanning}, @probe, 'DO 0'), @is_clear = 0"),
                    "PREPARE probe FROM @next".to_owned(),
                    "EXECUTE probe".to_owned(),
                ]);
            }
            statements.push(format!("DO RELEASE_LOCK({name})"));
        }
        statements
    }
}

pub(super) struct Killer {
    pub(super) connection: Connection,
    name: String,
}

impl Killer {
    pub(super) async fn start(
        settings: &Settings,
        watcher: &mut Connection,
        sessions: &Sessions,
    ) -> Result<Self, Error> {
        let lease = take_unique_lock(watcher).await?;
        let mut connection = Connection::open(settings).await?;
        if !is_held(&mut connection, &lease).await? {
            return Err(Error::transient("the connections lead to different servers"));
        }
        let name = take_unique_lock(&mut connection).await?;
        let probe = quote_literal(&sessions.probe);
        connection
            .query(&format!(
                "SET lock_wait_timeout = 1, @is_clear = 1, @probe = {probe}"
            ))
            .await?;
        let wait = format!("SET @has_ended = GET_LOCK({lease}, {})", MAX_TIMEOUT.as_secs());
        let statements = [vec![wait], sessions.probes(), sessions.kills("@has_ended")];
        connection.start_all(&statements.concat()).await?;
        watcher.query(&limit_silence(LEASE_TIMEOUT)).await?;
        Ok(Self { connection, name })
    }

    /// Discards the queued statements, by killing their session from another connection.
    pub(super) async fn cancel(&self, other: &mut Connection) -> Result<(), Error> {
        // The server rejects this if the session is already gone, which `query_all` does not treat as a failure.
        other
            .query_all(&[format!("KILL IS_USED_LOCK({})", self.name)])
            .await
            .map(drop)
    }
}

/// Takes a named lock with a unique name, and returns that name as an SQL literal.
async fn take_unique_lock(connection: &mut Connection) -> Result<String, Error> {
    let id = connection.query_value("SELECT UUID()").await?.unwrap_or_default();
    let name = quote_literal(&format!("towpath-scan-{id}"));
    connection.query(&format!("DO GET_LOCK({name}, 0)")).await?;
    Ok(name)
}

async fn is_held(connection: &mut Connection, name: &str) -> Result<bool, Error> {
    let holder = connection
        .query_value(&format!("SELECT IS_USED_LOCK({name})"))
        .await?;
    Ok(holder.is_some())
}
