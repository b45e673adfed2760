//! The checks that a running task repeats.

use async_trait::async_trait;
use tokio::sync::watch;
use towpath_cdc::TableId;
use towpath_cdc::validation::{Checks, Findings};
use towpath_connect::ConnectorError;
use towpath_mysql_wire::{Connection, Error, LogPosition};

use super::Validation;
use crate::catalog::restores::Listing;
use crate::catalog::tables::is_known_empty;
use crate::server::validation::{Checker, Purpose};

pub(crate) struct RunningChecks<'a> {
    pub(crate) connection: Connection,
    pub(crate) validation: &'a Validation,
    /// Receives the end of the binlog after the tables have been listed.
    pub(crate) listed_at: &'a watch::Sender<Option<LogPosition>>,
    pub(crate) listing: &'a watch::Sender<Option<Listing>>,
}

impl RunningChecks<'_> {
    async fn checker<'a>(&'a mut self, findings: &'a mut Findings) -> Result<Checker<'a>, Error> {
        // A check can wait for DDL. Without the lock timeout, each attempt would leave a session behind.
        self.connection.query("SET lock_wait_timeout = 1").await?;
        Ok(self
            .validation
            .checker(&mut self.connection, Purpose::Running, findings))
    }
}

#[async_trait]
impl Checks for RunningChecks<'_> {
    /// Returns the tables' checksum. Also publishes a listing of their creation times, which can change while the
    /// checksum stays the same.
    async fn checksum(&mut self) -> Result<String, ConnectorError> {
        let mut findings = Findings::default();
        let mut checker = self.checker(&mut findings).await?;
        let databases = checker.captured_databases().await?;
        let (count, checksum) = checker.tables_checksum(&databases).await?;
        let listing =
            Listing::read(&mut self.connection, &self.validation.settings, &databases, count).await?;
        self.listing.send_replace(listing);
        Ok(format!("{count} {checksum}"))
    }

    async fn check_tables(&mut self, findings: &mut Findings) -> Result<(), ConnectorError> {
        let mut checker = self.checker(findings).await?;
        if let Some(tables) = checker.captured_tables(u64::MAX).await? {
            checker.check_table_expressions(&tables);
        }
        // Ignore an error, so that a user who may not ask for the position still gets the other findings.
        self.listed_at
            .send_replace(self.connection.log_end().await.ok().flatten());
        Ok(())
    }

    /// Returns whether the table has any row, because only the stream can tell whether the table is merely new.
    async fn has_earlier_rows(&mut self, table: &TableId) -> Result<bool, ConnectorError> {
        Ok(!is_known_empty(&mut self.connection, table).await)
    }

    async fn check_settings(&mut self, findings: &mut Findings) -> Result<(), ConnectorError> {
        let format = self.validation.format;
        let mut checker = self.checker(findings).await?;
        Ok(checker.check_all(format).await?)
    }
}
