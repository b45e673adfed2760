//! Checks a configuration against the server, without changing anything there.
//!
//! A finding is an error only if the task is certain to fail. Everything else is a warning, so that a configuration
//! that works in Debezium, or belongs to a running connector, stays acceptable.

mod advice;
mod columns;
mod copies;
mod identity;
mod migrations;
mod ordered;
mod patterns;
mod publication;
mod script;
mod server;
mod tables;

use async_trait::async_trait;
use futures::future::OptionFuture;
use futures::join;
use towpath_cdc::TableId;
use towpath_cdc::validation::{
    CheckSchedule, Checks, Findings, MAX_LISTED, Recommended, ServerFindings, limit_start_checks,
};
use towpath_connect::config_def::{ConfigWarning, KeyResult};
use towpath_connect::{ConfigMap, ConnectorError};
use towpath_connector_kit::Values;
use towpath_copy::adoption;
use towpath_postgres_wire::{Connection, Error, Tuple, quote_literal};

use self::identity::Identities;
use self::migrations::Risks;
use self::script::Script;
use self::server::{INSUFFICIENT_PRIVILEGE, Server, TOO_MANY_CONNECTIONS};
use self::tables::{Table, Tables};
use crate::keys::Postgres;
use crate::ordered::Definitions;
use crate::server::checks::ServerChecks;
use crate::server::database::{joined, prepare_ordered_session};
use crate::server::history::origin;
use crate::settings::Settings;

/// How many rows of a newly published table are examined for their age.
const MAX_SAMPLED_ROWS: usize = 1000;
const HOSTNAME: &str = "database.hostname";
const USER: &str = "database.user";

/// Adds the errors to `results`, and returns the warnings.
pub(crate) async fn validate(
    config: &ConfigMap,
    results: &mut Vec<KeyResult>,
    recommended: &Recommended,
) -> Vec<ConfigWarning> {
    if results.iter().any(|result| !result.errors.is_empty()) {
        return Vec::new();
    }
    let mut findings = Findings::default();
    let settings = Settings::read(&Values::from_results(Postgres, config, results));
    match settings {
        Ok(settings) => check(&settings, config, Purpose::Validation, &mut findings).await,
        Err(error) => findings.error(&error.key, error.to_string()),
    }
    findings.report(results, recommended)
}

/// Runs this module's checks for a task.
pub(crate) struct Validation;

#[async_trait]
impl ServerChecks for Validation {
    async fn log_findings(&self, settings: &Settings, config: &ConfigMap) -> ServerFindings {
        let mut findings = Findings::default();
        let purpose = match settings.ordered {
            Some(_) => Purpose::Running,
            None => Purpose::Validation,
        };
        // After a timeout, the findings up to that point are logged.
        limit_start_checks(Box::pin(check(settings, config, purpose, &mut findings))).await;
        findings.log()
    }

    async fn run_due(
        &self,
        schedule: &mut CheckSchedule,
        connection: &mut Connection,
        settings: &Settings,
        config: &ConfigMap,
    ) -> Result<(), ConnectorError> {
        let mut checks = RunningChecks {
            connection,
            settings,
            config,
        };
        schedule.run_due(&mut checks).await
    }
}

/// The checks that a running task repeats.
struct RunningChecks<'a> {
    connection: &'a mut Connection,
    settings: &'a Settings,
    config: &'a ConfigMap,
}

#[async_trait]
impl Checks for RunningChecks<'_> {
    async fn checksum(&mut self) -> Result<String, ConnectorError> {
        // Only PostgreSQL 15 and later can publish whole schemas.
        let schemas = if self.connection.server_version() < 150_000 {
            "0"
        } else {
            "(SELECT sum(hashoid(pnnspid)) FROM pg_catalog.pg_publication_namespace WHERE pnpubid = p.oid)"
        };

        let sql = format!(
            "SELECT concat( \
             (SELECT sum(hashtext(concat_ws(' ', c.oid, n.nspname, c.relname, c.relpersistence, c.relispartition))) \
               FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace \
               WHERE c.relkind IN ('r', 'p') AND c.relpersistence <> 't'), ' ', \
             (SELECT concat_ws(' ', p.oid, p.puballtables, {schemas}, \
               (SELECT sum(hashoid(oid)) FROM pg_catalog.pg_publication_rel WHERE prpubid = p.oid)) \
               FROM pg_catalog.pg_publication p WHERE pubname = {}))",
            quote_literal(&self.settings.publication.name)
        );

        let rows = self.connection.query(&sql).await?;
        Ok(rows
            .first()
            .and_then(|row| row.text(0))
            .unwrap_or_default()
            .to_owned())
    }

    async fn check_tables(&mut self, findings: &mut Findings) -> Result<(), ConnectorError> {
        let connection = &mut *self.connection;
        let settings = self.settings;
        let tables = Tables::read(connection, settings).await?;
        patterns::check_tables(&tables, settings, self.config, findings);
        if settings.common.auto_backfill.is_none() {
            let publication = publication::Publication::read(connection, settings, &tables).await?;
            publication.check_lacking(&|table| publication.publishes(table), findings);
            findings.set_published(publication.entries(connection).await?);
        }
        Ok(())
    }

    /// Compares the transactions that wrote the first rows with the one that added the table to the publication.
    async fn has_earlier_rows(&mut self, table: &TableId) -> Result<bool, ConnectorError> {
        let publication = quote_literal(&self.settings.publication.name);
        let entries = format!(
            "pg_catalog.pg_publication_rel r JOIN pg_catalog.pg_publication p ON p.oid = r.prpubid AND p.pubname = {publication}"
        );
        // Look up the OID in the catalog, because unlike a cast to `regclass`, that needs no privilege on the schema.
        let oid = format!(
            "(SELECT c.oid FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace \
             WHERE n.nspname = {} AND c.relname = {})",
            quote_literal(&table.namespace),
            quote_literal(&table.name)
        );

        // From PostgreSQL 13 on, a partition is published through a listed ancestor, with or without an entry.
        if self.connection.server_version() >= 130_000 {
            let sql = format!(
                "SELECT 1 FROM {entries} WHERE r.prrelid <> {oid} \
                 AND r.prrelid IN (SELECT relid::oid FROM pg_catalog.pg_partition_ancestors({oid}))"
            );
            if !self.connection.query(&sql).await?.is_empty() {
                return Ok(false);
            }
        }

        let sql = format!(
            "SET LOCAL lock_timeout = '1s'; \
             SELECT 1 FROM (SELECT age(xmin) AS row_age FROM {} LIMIT {MAX_SAMPLED_ROWS}) t, {entries} \
             WHERE r.prrelid = {oid} AND t.row_age NOT BETWEEN 0 AND age(r.xmin) LIMIT 1",
            crate::server::database::quoted(table)
        );
        let mut outcome = self.connection.query(&sql).await;
        if matches!(&outcome, Err(error) if error.code() == Some(INSUFFICIENT_PRIVILEGE)) {
            // Check the table's size, which needs no privilege. A partitioned table's size is always zero.
            let sql = format!(
                "SET LOCAL lock_timeout = '1s'; SELECT 1 FROM pg_catalog.pg_class \
                 WHERE oid = {oid} AND (relkind = 'p' OR pg_catalog.pg_relation_size(oid) > 0)"
            );
            outcome = self.connection.query(&sql).await;
        }

        match outcome {
            Ok(rows) => Ok(!rows.is_empty()),
            Err(error) if error.is_transient() => Err(error.into()),
            // Assume that a table that cannot be examined has earlier rows.
            Err(_) => Ok(true),
        }
    }

    async fn check_settings(&mut self, findings: &mut Findings) -> Result<(), ConnectorError> {
        check_connected(
            self.connection,
            self.settings,
            self.config,
            Purpose::Running,
            None,
            findings,
        )
        .await
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Validation,
    /// Omits the checks of the slot and of the copies, whose problems the running task reports itself.
    Running,
}

/// The outcome of a replication login: the row that identifies the server.
type Login = Result<Option<Tuple>, Error>;

/// Warns about driver properties that have no effect. Needs no connection.
pub(crate) fn property_warnings(config: &ConfigMap) -> Vec<ConfigWarning> {
    let settings = towpath_postgres_wire::Settings::from_config(config);
    let mut warnings = settings
        .map(|settings| settings.warnings().to_vec())
        .unwrap_or_default();
    // Drop the warnings for these keys, because their key definitions give more specific ones.
    warnings.retain(|warning| {
        ![
            "database.include.list",
            "database.exclude.list",
            "database.whitelist",
            "database.blacklist",
        ]
        .contains(&warning.key.as_str())
    });
    warnings
}

async fn check(settings: &Settings, config: &ConfigMap, purpose: Purpose, findings: &mut Findings) {
    let (opened, login) = connect(settings, purpose).await;
    let mut connection = match opened {
        Ok(connection) => connection,
        Err(error) => return findings.error(error.key().unwrap_or(HOSTNAME), error.to_string()),
    };
    if let Err(error) = Box::pin(check_connected(
        &mut connection,
        settings,
        config,
        purpose,
        login.as_ref(),
        findings,
    ))
    .await
    {
        findings.warning(
            HOSTNAME,
            format!("the server's settings and privileges could not be checked: {error}"),
        );
    }
    connection.close().await;
}

/// Opens the session for the checks. A validation tries a replication login at the same time.
async fn connect(settings: &Settings, purpose: Purpose) -> (Result<Connection, Error>, Option<Login>) {
    let replicates = settings.common.snapshot.mode.streams || settings.ordered.is_some();
    let needs_login = replicates && purpose == Purpose::Validation;
    let open = || Connection::open_trial(&settings.connection);
    let log_in = || OptionFuture::from(needs_login.then(|| Connection::identify(&settings.connection)));

    let (opened, login) = join!(open(), log_in());
    // Repeat the logins in order if they have competed for the last connection, so that the findings do not depend on
    // the winner.
    if needs_login
        && opened
            .as_ref()
            .is_err_and(|error| error.code() == Some(TOO_MANY_CONNECTIONS))
    {
        let opened = open().await;
        return (opened, log_in().await);
    }
    (opened, login)
}

async fn check_connected(
    connection: &mut Connection,
    settings: &Settings,
    config: &ConfigMap,
    purpose: Purpose,
    login: Option<&Login>,
    findings: &mut Findings,
) -> Result<(), ConnectorError> {
    if !server::check_version(connection.server_version(), findings) {
        return Ok(());
    }

    let (server, tables) = join!(
        Server::read(connection, settings),
        Tables::read(connection, settings)
    );
    let server = server?;
    findings.set_server_identity(server.started_at.clone());
    let streams = settings.common.snapshot.mode.streams;
    if settings.ordered.is_some() && server.is_standby {
        findings.error(HOSTNAME, crate::ordered::NEEDS_PRIMARY.to_owned());
        return Ok(());
    }

    let mut replication_grant = None;
    if let Some(login) = login.filter(|_| streams) {
        replication_grant = server.check_replication(login.as_ref().err(), settings, findings);
    }
    if streams {
        server.check_standby_names(findings);
    }
    if streams && settings.slot.is_failover {
        server.check_failover(settings, findings);
    }

    let tables = tables?;
    if purpose == Purpose::Validation {
        let captured = tables.matching(&|table| table.is_captured);
        findings.recommend_captured(captured.into_iter().map(|table| &table.id), &settings.common);
        let omitted = tables.matching(&|table| !tables.is_wanted(table, settings));
        findings.recommend_omitted(omitted.into_iter().map(|table| &table.id), &settings.common);
    }
    server.check_encoding(findings);
    patterns::check(connection, &tables, settings, config, findings).await?;

    if settings.ordered.is_some() {
        tables.check_inheritance(settings, findings);
        if purpose == Purpose::Running {
            return Ok(());
        }
        server.recommend_slot(settings, findings);

        let mut script = Script::new(config.get(USER).unwrap_or_default());
        replication_grant.iter().for_each(|grant| script.grant(grant));
        // A refused replication login has already been reported.
        let system = login.and_then(|login| login.as_ref().ok()?.as_ref()?.text(0));
        let checks = check_ordered(connection, settings, &server, &tables, system, script, findings);
        return Box::pin(checks).await;
    }

    tables
        .check_snapshot(connection, &server, settings, findings)
        .await?;
    if streams {
        let publication = publication::Publication::read(connection, settings, &tables).await?;
        tables.check_streaming(settings, findings);
        publication.check(&server, findings);
        let identities = Identities::read(connection, &publication).await?;
        identities.check(connection, findings).await?;
        columns::check(connection, &publication, &identities, findings).await?;
    }
    if streams && purpose == Purpose::Validation {
        Risks::read(connection, &tables, settings)
            .await?
            .check(settings, findings);
    }

    if settings.common.auto_backfill.is_some() && purpose == Purpose::Validation {
        server.recommend_slot(settings, findings);
        copies::check_policies(&tables, findings);
        copies::check(connection, settings, findings).await?;
    }
    Ok(())
}

/// Checks the publication and the tables of an ordered copy. `system` is the server's identifier.
async fn check_ordered(
    connection: &mut Connection,
    settings: &Settings,
    server: &Server,
    tables: &Tables,
    system: Option<&str>,
    mut script: Script,
    findings: &mut Findings,
) -> Result<(), ConnectorError> {
    prepare_ordered_session(connection).await?;
    let (publication, risks, definitions) = join!(
        publication::Publication::read(connection, settings, tables),
        Risks::read(connection, tables, settings),
        Box::pin(Definitions::read(connection, settings)),
    );

    let publication = publication?;
    publication.check_sharing(server, findings);
    if let Some(sql) = risks?.check(settings, findings) {
        script.add_trigger(sql, settings);
    }

    let definitions = definitions?;
    let origin = system.map(|system| origin(system, server.database_oid));
    let fingerprint = origin.map(|origin| adoption::fingerprint(&origin, &settings.connection));
    ordered::check(
        connection,
        server,
        &publication,
        &definitions,
        fingerprint,
        script,
        findings,
    )
    .await
}

/// The quoted names of all tables, for use in SQL.
fn sql_list(tables: &[&Table]) -> String {
    joined(tables.iter().map(|table| table.quoted.clone()))
}

/// The names of the first tables, and how many others there are.
fn names(tables: &[&Table]) -> String {
    let names: Vec<_> = tables.iter().map(|table| table.quoted.clone()).collect();
    towpath_cdc::validation::listed(&names)
}

/// One `ALTER TABLE` statement for each of the first tables.
fn alter_each_sql(tables: &[&Table], action: &str) -> String {
    let statements = tables
        .iter()
        .take(MAX_LISTED)
        .map(|table| format!("ALTER TABLE {} {action};", table.quoted));
    statements.collect::<Vec<_>>().join(" ")
}
