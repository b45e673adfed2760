//! The lock under which a snapshot takes its position and reads the definitions.
//!
//! The lock has a connection of its own, so dropping it releases the lock on every path. For the same reason, table locks
//! can be released early: `UNLOCK TABLES` would end the transaction of a connection that also reads rows.

use std::time::Duration;

use towpath_cdc::TableId;
use towpath_connect::{ConnectorError, Result};
use towpath_connector_kit::{SettingError, Values};
use towpath_mysql_wire::{Connection, Error, Flavor};
use tracing::info;

use super::tables::{is_table_missing, quoted};
use crate::keys::Class;
use crate::settings::Settings;

pub(crate) const LOCK_WAIT_TIMEOUT: u16 = 1205;
/// The server releases a short lock after this time without a [`Lock::check`], so that a lost worker does not block writes.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// The value of `snapshot.locking.mode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Locking {
    None,
    Minimal,
    Extended,
    Percona { may_lock_tables: bool },
}

impl Locking {
    pub(crate) fn read(values: &Values<'_, Class>) -> Result<Self, SettingError> {
        const KEY: &str = "snapshot.locking.mode";
        Ok(match values.word(KEY).as_str() {
            "none" => Self::None,
            "minimal" => Self::Minimal,
            "extended" => Self::Extended,
            "minimal_percona" => Self::Percona {
                may_lock_tables: true,
            },
            "minimal_percona_no_table_locks" => Self::Percona {
                may_lock_tables: false,
            },
            _ => {
                let known =
                    "`minimal`, `extended`, `none`, `minimal_percona` or `minimal_percona_no_table_locks`";
                return Err(SettingError::unknown_value(KEY, known));
            }
        })
    }
}

/// What a lock blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    /// All commits and all DDL.
    Server,
    /// Only DDL and writes to tables without transactions.
    Backup,
    /// Writes and DDL on the captured tables.
    Tables,
}

pub(super) struct Lock {
    connection: Connection,
    pub(super) scope: Scope,
}

impl Lock {
    /// Returns `None` if the mode takes no lock. `tables` are locked if the server cannot be.
    pub(super) async fn acquire(settings: &Settings, tables: &[TableId]) -> Result<Option<Self>> {
        let (statement, scope) = match settings.locking {
            Locking::None => return Ok(None),
            Locking::Minimal | Locking::Extended => ("FLUSH TABLES WITH READ LOCK", Scope::Server),
            Locking::Percona { .. } => ("LOCK TABLES FOR BACKUP", Scope::Backup),
        };
        let mut connection = Connection::open(&settings.connection).await?;
        connection
            .query(&limit_lock_waits(settings.common.snapshot.lock_timeout))
            .await?;
        if settings.locking != Locking::Extended {
            let limit = format!("SET SESSION wait_timeout = {}", IDLE_TIMEOUT.as_secs());
            connection.query(&limit).await?;
        }
        let Err(error) = connection.query(statement).await else {
            return Ok(Some(Self { connection, scope }));
        };
        let may_lock_tables = settings.locking
            != Locking::Percona {
                may_lock_tables: false,
            };
        if !may_lock_tables || error.code().is_none() {
            return Err(refusal(
                &format!("run `{statement}`"),
                "RELOAD (BACKUP_ADMIN for the Percona modes)",
                &error,
            ));
        }
        info!(%error, "`{statement}` failed, so the snapshot locks the captured tables instead");
        if !tables.is_empty() {
            let list: Vec<_> = tables.iter().map(|id| format!("{} READ", quoted(id))).collect();
            // Only without autocommit does InnoDB wait for the transactions that have written to the tables.
            connection.query("SET autocommit = 0").await?;
            let locked = connection
                .query(&format!("LOCK TABLES {}", list.join(", ")))
                .await;
            locked.map_err(|error| refusal("lock the captured tables", "LOCK TABLES", &error))?;
        }
        Ok(Some(Self {
            connection,
            scope: Scope::Tables,
        }))
    }

    /// Fails if the lock was lost with its connection.
    pub(super) async fn check(&mut self) -> Result<()> {
        Ok(self.connection.query("DO 0").await.map(drop)?)
    }

    pub(super) async fn release(mut self) {
        // Closing releases the lock too, but does not wait for that.
        drop(self.connection.query("UNLOCK TABLES").await);
        self.connection.close().await;
    }
}

/// The server counts these timeouts in whole seconds.
pub(crate) fn limit_lock_waits(timeout: Duration) -> String {
    let seconds = timeout.as_secs().clamp(1, 31_536_000);
    format!("SET SESSION lock_wait_timeout = {seconds}, innodb_lock_wait_timeout = {seconds}")
}

pub(crate) async fn limit_statements(connection: &mut Connection, settings: &Settings) -> Result<()> {
    let limit = settings.query_timeout.for_statements();
    let sql = match connection.flavor() {
        Flavor::MySql => format!("SET SESSION max_execution_time = {}", limit.as_millis()),
        Flavor::MariaDb => format!("SET SESSION max_statement_time = {}", limit.as_secs_f64()),
    };
    Ok(connection.query(&sql).await.map(drop)?)
}

fn refusal(attempt: &str, privileges: &str, error: &Error) -> ConnectorError {
    let message = format!("the snapshot failed to {attempt}: {error}");
    if error.code() == Some(LOCK_WAIT_TIMEOUT) {
        ConnectorError::retriable(format!(
            "{message}; end the long transactions and queries in `SHOW PROCESSLIST`, raise `snapshot.lock.timeout.ms`, or \
             set `snapshot.locking.mode=none`"
        ))
    } else if error.is_transient() || is_table_missing(error) {
        ConnectorError::retriable(message)
    } else {
        ConnectorError::config(format!(
            "{message}; grant {privileges}, or set `snapshot.locking.mode=none`"
        ))
    }
}
