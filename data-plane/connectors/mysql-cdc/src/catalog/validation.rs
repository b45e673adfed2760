//! Runs the checks of the server, of the captured tables and of a format, without changing anything on the server.
//!
//! A finding is an error only if the task is certain to fail. Everything else is a warning, so that a configuration
//! that works in Debezium, or belongs to a running connector, stays acceptable.

pub(super) mod running;
pub(crate) mod tables;

use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;
use towpath_cdc::TableId;
use towpath_cdc::validation::{Findings, ServerFindings, limit_start_checks};
use towpath_connect::ConfigMap;
use towpath_mysql_wire::{Connection, Error};

use crate::keys::claims::IDENTITY;
use crate::server::validation::hosting::Hosting;
use crate::server::validation::privileges::Account;
use crate::server::validation::replica::replica_finding;
use crate::server::validation::variables::Server;
use crate::server::validation::{Checker, HOSTNAME, Purpose, Script};
use crate::settings::Settings;

/// The most tables whose definitions a task checks. MariaDB opens each table to describe it.
const MAX_TABLES_AT_START: u64 = 1000;

/// The checks that differ between the formats.
#[async_trait]
pub(crate) trait FormatChecks: Sync {
    /// Checks what a snapshot needs, whichever tables it reads.
    async fn check_snapshots(&self, _checker: &mut Checker<'_>, _account: &Account) -> Result<(), Error> {
        Ok(())
    }

    /// Checks the captured tables, after all shared checks.
    async fn check_tables(
        &self,
        checker: &mut Checker<'_>,
        tables: &BTreeSet<TableId>,
        account: &Account,
        hosting: Hosting,
    ) -> Result<(), Error>;
}

/// A configuration, and the checks of its format.
pub(crate) struct Validation {
    pub(super) settings: Arc<Settings>,
    config: ConfigMap,
    format: &'static dyn FormatChecks,
}

impl Validation {
    pub(crate) fn new(
        settings: &Arc<Settings>,
        config: &ConfigMap,
        format: &'static dyn FormatChecks,
    ) -> Self {
        Self {
            settings: Arc::clone(settings),
            config: config.clone(),
            format,
        }
    }

    /// Logs the findings when a task starts, because the server may have changed since the validation.
    pub(crate) async fn log_findings(&self) -> ServerFindings {
        let mut findings = Findings::default();
        let checked = Box::pin(self.check(Purpose::Start, &mut findings));
        // After a timeout, the findings up to that point are logged.
        limit_start_checks(checked).await;
        findings.log()
    }

    pub(crate) async fn check(&self, purpose: Purpose, findings: &mut Findings) {
        let mut connection = match Connection::open(&self.settings.connection).await {
            Ok(connection) => connection,
            Err(error) => return findings.error(error.key().unwrap_or(HOSTNAME), error.to_string()),
        };

        let mut checker = self.checker(&mut connection, purpose, findings);
        if let Err(error) = checker.check_all(self.format).await {
            let message = format!("the server's settings and privileges could not be checked: {error}");
            findings.warning(HOSTNAME, message);
        } else if purpose == Purpose::Validation
            && let Ok(Some(identity)) = connection.query_value(IDENTITY).await
        {
            findings.set_server_identity(identity);
        }
        connection.close().await;
    }

    fn checker<'a>(
        &'a self,
        connection: &'a mut Connection,
        purpose: Purpose,
        findings: &'a mut Findings,
    ) -> Checker<'a> {
        Checker {
            connection,
            settings: &self.settings,
            config: &self.config,
            findings,
            purpose,
            script: Script::default(),
        }
    }
}

impl Checker<'_> {
    async fn check_all(&mut self, format: &dyn FormatChecks) -> Result<(), Error> {
        self.check_class();
        let server = Server::read(self.connection).await?;
        let account = Account::read(self.connection).await?;
        self.check_logging(&server, &account).await?;

        let streams = self.settings.common.snapshot.mode.streams;
        if self.purpose != Purpose::Running && (streams || server.get("log_bin") != Some("OFF")) {
            self.check_log_access(&account).await?;
        }

        format.check_snapshots(self, &account).await?;
        if streams {
            self.check_topology(&server).await?;
        }

        // Ignore an error, because a missing privilege has been reported above. Skip this for a running task, which has
        // its own, more frequent check.
        if self.purpose != Purpose::Running
            && let Ok(Some(finding)) = replica_finding(self.connection).await
        {
            self.findings
                .validation_only(HOSTNAME, format!("{}; {}", finding.message, finding.fix));
        }

        let max_tables = if self.purpose == Purpose::Validation {
            u64::MAX
        } else {
            MAX_TABLES_AT_START
        };
        let Some(tables) = self.captured_tables(max_tables).await? else {
            return Ok(());
        };

        if self.purpose != Purpose::Running {
            self.findings
                .recommend_captured(tables.iter(), &self.settings.common);
            self.check_name_case().await?;
        }
        if streams {
            self.check_log_filters(&tables).await?;
        }

        format
            .check_tables(self, &tables, &account, server.hosting())
            .await
    }
}
