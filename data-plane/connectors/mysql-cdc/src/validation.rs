//! Checks a configuration against the server, without changing anything there.
//!
//! A finding is an error only if the task is certain to fail. Everything else is a warning, so that a configuration
//! that works in Debezium, or belongs to a running connector, stays acceptable.

use async_trait::async_trait;
use tokio::sync::watch;
use towpath_cdc::TableId;
use towpath_cdc::validation::{Checks, Findings, Recommended, ServerFindings, causes, limit_start_checks};
use towpath_connect::config_def::{ConfigWarning, KeyResult};
use towpath_connect::{ConfigMap, ConnectorError};
use towpath_connector_kit::Values;
use towpath_mysql_ddl::Options;
use towpath_mysql_wire::{Connection, Error, Flavor, LogPosition, TextRow};

use crate::catalog::restores::Listing;
use crate::catalog::tables::is_known_empty;
use crate::debezium::validation::history;
use crate::keys::Class;
use crate::keys::claims::IDENTITY;
use crate::ordered::validation::Script;
use crate::server::validation::privileges::{Account, is_denied};
use crate::server::validation::replica::replica_finding;
use crate::server::validation::variables::Server;
use crate::settings::Settings;

pub(crate) const HOSTNAME: &str = "database.hostname";
pub(crate) const USER: &str = "database.user";
/// The most tables whose definitions a task checks. MariaDB opens each table to describe it.
const MAX_TABLES_AT_START: u64 = 1000;

/// A connection, and what the checks need to know and report.
pub(crate) struct Checker<'a> {
    pub(crate) connection: &'a mut Connection,
    pub(crate) settings: &'a Settings,
    pub(crate) config: &'a ConfigMap,
    pub(crate) findings: &'a mut Findings,
    pub(crate) script: Script,
}

/// The checks that a running task repeats.
pub(crate) struct RunningChecks<'a> {
    pub(crate) connection: Connection,
    pub(crate) settings: &'a Settings,
    pub(crate) config: &'a ConfigMap,
    /// Receives the end of the binlog after the tables have been listed.
    pub(crate) listed_at: &'a watch::Sender<Option<LogPosition>>,
    pub(crate) listing: &'a watch::Sender<Option<Listing>>,
}

impl RunningChecks<'_> {
    async fn checker<'a>(&'a mut self, findings: &'a mut Findings) -> Result<Checker<'a>, Error> {
        // A check can wait for DDL. Without the lock timeout, each attempt would leave a session behind.
        self.connection.query("SET lock_wait_timeout = 1").await?;
        Ok(Checker {
            connection: &mut self.connection,
            settings: self.settings,
            config: self.config,
            findings,
            script: Script::default(),
        })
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
        let listing = Listing::read(&mut self.connection, self.settings, &databases, count).await?;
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
        let mut checker = self.checker(findings).await?;
        Ok(checker.check_all(Purpose::Running).await?)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    Validation,
    /// A task logs the findings when it starts.
    Start,
    /// Omits the checks of binlog access and of the copies, whose problems the running task reports itself.
    Running,
}

/// Adds the errors to `results`, and returns the warnings.
pub(crate) async fn validate(
    class: Class,
    config: &ConfigMap,
    results: &mut Vec<KeyResult>,
    recommended: &Recommended,
) -> Vec<ConfigWarning> {
    if results.iter().any(|result| !result.errors.is_empty()) {
        return Vec::new();
    }
    let mut findings = Findings::default();
    let settings = Settings::read(&Values::from_results(class, config, results));
    match settings {
        Ok(settings) => {
            let server = Box::pin(check(&settings, config, Purpose::Validation, &mut findings));
            if let ((), Err(error)) = tokio::join!(server, history::check_brokers(&settings.history)) {
                findings.error(&error.key, error.message);
            }
        }
        Err(error) => findings.error(&error.key, error.message),
    }
    findings.report(results, recommended)
}

/// Logs the findings when a task starts, because the server may have changed since the validation.
pub(crate) async fn log_findings(settings: &Settings, config: &ConfigMap) -> ServerFindings {
    let mut findings = Findings::default();
    let checked = Box::pin(check(settings, config, Purpose::Start, &mut findings));
    // After a timeout, the findings up to that point are logged.
    limit_start_checks(checked).await;
    findings.log()
}

/// Warns about driver properties that have no effect. Needs no connection.
pub(crate) fn property_warnings(config: &ConfigMap) -> Vec<ConfigWarning> {
    let settings = towpath_mysql_wire::Settings::from_config(config);
    let ignored = settings.map(|settings| settings.ignored_properties());
    let message = "the native connector has no JDBC driver, and ignores this property; remove it";
    let warning = |key: String| {
        let reason = towpath_mysql_wire::iam::unused_reason(&key);
        ConfigWarning::new(&key, reason.unwrap_or_else(|| message.to_owned()))
    };
    ignored.unwrap_or_default().into_iter().map(warning).collect()
}

async fn check(settings: &Settings, config: &ConfigMap, purpose: Purpose, findings: &mut Findings) {
    let mut connection = match Connection::open(&settings.connection).await {
        Ok(connection) => connection,
        Err(error) => return findings.error(error.key().unwrap_or(HOSTNAME), error.to_string()),
    };
    let mut checker = Checker {
        connection: &mut connection,
        settings,
        config,
        findings,
        script: Script::default(),
    };
    if let Err(error) = checker.check_all(purpose).await {
        let message = format!("the server's settings and privileges could not be checked: {error}");
        findings.warning(HOSTNAME, message);
    } else if purpose == Purpose::Validation
        && let Ok(Some(identity)) = connection.query_value(IDENTITY).await
    {
        findings.set_server_identity(identity);
    }
    connection.close().await;
}

impl Checker<'_> {
    async fn check_all(&mut self, purpose: Purpose) -> Result<(), Error> {
        self.check_class();
        let server = Server::read(self.connection).await?;
        let account = Account::read(self.connection).await?;
        self.check_logging(&server, &account).await?;

        let streams = self.settings.common.snapshot.mode.streams;
        if purpose != Purpose::Running && (streams || server.get("log_bin") != Some("OFF")) {
            self.check_log_access(&account).await?;
        }

        if self.settings.ordered.is_none() {
            self.check_locking(&account);
            self.check_time_zone().await?;
            self.check_xa_recovery(&account).await?;
        }
        if streams {
            self.check_topology(&server).await?;
        }

        // Ignore an error, because a missing privilege has been reported above. Skip this for a running task, which has
        // its own, more frequent check.
        if purpose != Purpose::Running
            && let Ok(Some(finding)) = replica_finding(self.connection).await
        {
            self.findings
                .validation_only(HOSTNAME, format!("{}; {}", finding.message, finding.fix));
        }

        let max_tables = if purpose == Purpose::Validation {
            u64::MAX
        } else {
            MAX_TABLES_AT_START
        };
        let Some(tables) = self.captured_tables(max_tables).await? else {
            return Ok(());
        };

        if purpose != Purpose::Running {
            self.findings
                .recommend_captured(tables.iter(), &self.settings.common);
            self.check_name_case().await?;
        }
        if streams {
            self.check_log_filters(&tables).await?;
        }

        if self.settings.ordered.is_some() {
            return self.check_ordered(&tables, &account, purpose).await;
        }
        self.check_tables(&tables, &account).await?;
        if purpose != Purpose::Running {
            self.check_lock_fallback(&tables, &account, server.hosting())
                .await?;
        }

        if self.settings.common.auto_backfill.is_some() {
            if purpose != Purpose::Running {
                self.check_copies(&tables).await?;
            }
            self.check_visibility(&tables, &account);
            self.check_cascades(&tables).await?;
        }
        Ok(())
    }

    pub(crate) fn ddl_options(&self) -> Options {
        Options {
            ignores_case: false,
            is_mariadb: self.settings.class == Class::MariaDb,
            release: self.settings.common.modes.release,
            keeps_comments: false,
        }
    }

    fn check_class(&mut self) {
        let class = self.settings.class;
        let is_ordered = self.settings.ordered.is_some();
        let message = match (class, self.connection.flavor()) {
            (Class::MariaDb, Flavor::MySql) => {
                "the server is MySQL; set `connector.class=io.debezium.connector.mysql.MySqlConnector`"
            }
            (Class::MySql, Flavor::MariaDb) if is_ordered => {
                "the server is MariaDB; for a new connector, set `connector.class=io.debezium.connector.mariadb.MariaDbConnector`"
            }
            (Class::MySql, Flavor::MariaDb) => {
                "the server is MariaDB, whose GTIDs this class does not use, so it cannot continue on another server; for a \
                 new connector, set `connector.class=io.debezium.connector.mariadb.MariaDbConnector`"
            }
            _ => return,
        };

        self.findings.classify(causes::OTHER_ENGINE, HOSTNAME, message);
        match class {
            Class::MariaDb => self.findings.error(HOSTNAME, message.to_owned()),
            Class::MySql if is_ordered => self.findings.validation_only(HOSTNAME, message.to_owned()),
            Class::MySql => self.findings.warning(HOSTNAME, message.to_owned()),
        }
    }

    /// Runs the first of two spellings of a statement that the server knows. Returns no rows if the user may not run it.
    pub(crate) async fn show(&mut self, spellings: [&str; 2]) -> Result<Vec<TextRow>, Error> {
        const SYNTAX_ERROR: u16 = 1064;
        for sql in spellings {
            match self.connection.query(sql).await {
                Err(error) if error.code() == Some(SYNTAX_ERROR) => {}
                Err(error) if is_denied(&error) => break,
                outcome => return outcome,
            }
        }
        Ok(Vec::new())
    }
}

pub(crate) fn text(row: &TextRow, index: usize) -> &str {
    row.text(index).unwrap_or_default()
}
