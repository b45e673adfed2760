//! A connection for queries, and the server's settings that capture depends on.

use std::sync::Arc;

use towpath_connect::{ConnectorError, Result};
use towpath_mysql_ddl::Options;
use towpath_mysql_wire::{Connection, Error, Flavor, LogPosition};

use crate::keys::Class;
use crate::settings::{ServerBehavior, Settings};

pub(crate) struct Database {
    pub(crate) settings: Arc<Settings>,
    pub(crate) connection: Connection,
}

impl Database {
    pub(crate) async fn open(settings: &Arc<Settings>) -> Result<Self> {
        let connection = Connection::open(&settings.connection).await?;
        if settings.class == Class::MariaDb && connection.flavor() == Flavor::MySql {
            return Err(ConnectorError::config(format!(
                "the server {} is MySQL; set `connector.class=io.debezium.connector.mysql.MySqlConnector`",
                settings.connection
            )));
        }
        Ok(Self {
            settings: Arc::clone(settings),
            connection,
        })
    }

    /// The value of a global variable. Empty if it is null.
    pub(crate) async fn variable(&mut self, name: &str) -> Result<String> {
        let rows = self.connection.query(&format!("SELECT @@GLOBAL.{name}")).await?;
        Ok(rows
            .first()
            .and_then(|row| row.text(0))
            .unwrap_or_default()
            .to_owned())
    }

    /// Adds the server's behavior to the settings if `auto.backfill` is on, and returns them.
    pub(crate) async fn complete_settings(&mut self) -> Result<Arc<Settings>> {
        if self.settings.common.auto_backfill.is_some() {
            let case = self.variable("lower_case_table_names").await?;
            let mut settings = Settings::clone(&self.settings);
            settings.server = ServerBehavior {
                ignores_case: case != "0",
                folds_names: case == "1",
                logs_cascades: logs_cascades(&mut self.connection).await?,
            };
            self.settings = Arc::new(settings);
        }
        Ok(Arc::clone(&self.settings))
    }

    pub(crate) async fn ddl_options(&mut self) -> Result<Options> {
        Ok(Options {
            ignores_case: self.variable("lower_case_table_names").await? != "0",
            is_mariadb: self.settings.class == Class::MariaDb,
            release: self.settings.common.modes.release,
            keeps_comments: self.settings.keeps_comments,
        })
    }

    /// The end of the binlog, which on a busy MariaDB server can lack its GTIDs.
    pub(crate) async fn log_end(&mut self) -> Result<LogPosition> {
        let end = self.connection.log_end().await?;
        self.for_class(end)
    }

    /// Returns the end of the binlog with its GTIDs. A connector that does not stream needs no binlog; without one, the
    /// file name is empty.
    pub(crate) async fn snapshot_position(&mut self) -> Result<LogPosition> {
        if !self.settings.common.snapshot.mode.streams && self.variable("log_bin").await? == "0" {
            return Ok(LogPosition {
                file: String::new(),
                position: 0,
                gtids: None,
            });
        }
        let position = self.connection.log_position().await?;
        self.for_class(position)
    }

    /// Removes the position's GTIDs if the server does not match the connector class. As in Debezium, the MySQL class
    /// uses no GTIDs on a MariaDB server.
    fn for_class(&self, position: Option<LogPosition>) -> Result<LogPosition> {
        let Some(mut position) = position else {
            return Err(self.no_binlog_error());
        };
        position
            .gtids
            .take_if(|_| self.connection.flavor() != self.settings.class.flavor());
        Ok(position)
    }

    /// Returns the error for a server without a binlog. It is retriable, because during a failover the address can briefly
    /// lead to a reader, as on Aurora.
    fn no_binlog_error(&self) -> ConnectorError {
        ConnectorError::retriable(format!(
            "the server {} has no binlog; unless a failover is in progress, start it with `log_bin` and `binlog_format=ROW`",
            self.settings.connection
        ))
    }

    /// Fails if the server has no binlog. Call this before requesting a stream, because such a server answers the
    /// request with the error code for a lost position.
    pub(crate) async fn check_binlog(&mut self) -> Result<()> {
        if self.variable("log_bin").await? == "0" {
            return Err(self.no_binlog_error());
        }
        Ok(())
    }

    /// Fails if the server does not log whole rows.
    pub(crate) async fn check_row_logging(&mut self) -> Result<()> {
        self.check_binlog().await?;
        for (name, accepted) in self.settings.row_logging() {
            let value = self.variable(name).await?;
            if !accepted.iter().any(|word| word.eq_ignore_ascii_case(&value)) {
                return Err(ConnectorError::config(format!(
                    "the server's `{name}` is {value}, so its binlog lacks the rows' values; run \
                     `SET GLOBAL {name} = '{}';`, also in the server's configuration file, and reconnect the applications",
                    accepted[0]
                )));
            }
        }
        Ok(())
    }
}

/// Whether the server logs cascaded changes. MySQL 9.6 introduced the variable that is queried here, and logs them
/// while it is off.
pub(crate) async fn logs_cascades(connection: &mut Connection) -> Result<bool, Error> {
    let rows = connection
        .query("SHOW GLOBAL VARIABLES LIKE 'innodb_native_foreign_keys'")
        .await?;
    Ok(rows.iter().any(|row| row.text(1) == Some("OFF")))
}

/// Reads one value on a connection of its own.
pub(crate) async fn query_once(settings: &Settings, sql: &str) -> Result<Option<String>> {
    let mut connection = Connection::open(&settings.connection).await?;
    let value = connection.query_value(sql).await;
    connection.close().await;
    Ok(value?)
}
