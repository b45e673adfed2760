//! Builds a visible table's indexes with `CREATE INDEX CONCURRENTLY`, which blocks no write.
//!
//! That statement cannot run in a transaction, so `SET LOCAL` does not reach it, and a `SET` could reach a pooler's other
//! clients. The settings are therefore options of the connection. Behind a pooler that rejects or ignores them, the job
//! declines.

use std::sync::Arc;

use tokio::time::Instant;
use towpath_connect::{Finding, FindingKind, Severity};
use towpath_copy::sink::{Alteration, Place};
use towpath_sql_client::connection::Connection;
use towpath_sql_client::error::DbError;
use towpath_sql_target::comparison::decline;
use towpath_sql_target::faults::{Result, Step, TableError};
use towpath_sql_target::names::PREFIX;

use crate::builds::Builds;
use crate::database::Database;
use crate::errors::{describe, is_permanent};
use crate::link::Link;
use crate::sql::literal;
use crate::{indexes, integrity};

/// The settings that affect how an index's expressions are parsed, as in the sink's transactions. The build has no lock
/// timeout, because it waits for older transactions without blocking them.
const OPTIONS: &str = "-c search_path=pg_catalog -c DateStyle=ISO,MDY -c IntervalStyle=postgres -c TimeZone=UTC \
    -c lc_monetary=C -c xmloption=content -c array_nulls=on -c standard_conforming_strings=on -c lock_timeout=0 \
    -c towpath.has_options=on";
const HAS_OPTIONS: &str = "SELECT pg_catalog.current_setting('towpath.has_options', true)";
/// Makes a busy server notice that the job was dropped. PostgreSQL 13 and servers on Windows reject the setting.
const CHECK_CLIENT: &str = "SET client_connection_check_interval = '250ms'";

/// How long a build must have run before the transaction that it waits for is reported.
const REPORT_WAIT_AFTER: &str = "5s";

/// The comment that starts a concurrent statement. It identifies the job's server process, which holds no lock on the
/// state.
pub(super) fn tag(own: &str) -> String {
    format!("/* Towpath job {:08x} */", crc32fast::hash(own.as_bytes()))
}

/// Opens a connection for concurrent builds. If the options are rejected, opens an ordinary one.
pub(super) async fn open(connection: &Connection) -> Result<Link, DbError> {
    let mut direct = connection.clone();
    let configured = direct.properties.take("options").unwrap_or_default();
    direct
        .properties
        .set("options", format!("{configured} {OPTIONS}"));
    direct.properties.take("currentSchema");

    match Link::open(&direct).await {
        Ok(link) => Ok(link),
        Err(_) => Link::open(connection).await,
    }
}

/// Builds the missing secondary indexes under temporary names. The `Alter` action then recognizes them by their shapes.
pub(super) async fn build_indexes(db: &Database, builds: &Builds, alteration: &Alteration) -> Result<()> {
    if db.value(HAS_OPTIONS).await?.is_none_or(|value| value != "on") {
        return Err(decline(
            "a connection pooler prevents `CREATE INDEX CONCURRENTLY`",
        ));
    }
    db.run(CHECK_CLIENT).await.ok();
    db.run(&db.link().session_limits()).await?;

    let old = &alteration.place;
    let new = Place {
        definition: Arc::clone(&alteration.definition),
        ..*old
    };

    db.run(db.link().begin()).await?;
    integrity::require_intact(db, old).await?;
    db.run("COMMIT").await?;
    drop_invalid_indexes(db, old).await?;

    db.run(db.link().begin()).await?;
    let mut statements = Vec::new();
    for (name, index) in indexes::unbuilt_indexes(db, &new, &old.definition).await? {
        let name = format!("CONCURRENTLY {name}");
        match indexes::create_index_sql(db, &db.table(&new), &name, &new.definition, &index).await {
            // Skip a malformed index, because inspections report it.
            Err(TableError::Explained(..)) => {}
            sql => statements.push((index, sql?)),
        }
    }
    db.run("COMMIT").await?;

    for (index, sql) in statements {
        let start = Instant::now();
        match run_tagged(db, &sql).await {
            Err(error) if is_permanent(&error) => {
                builds.record_failure(
                    indexes::subject(&new, &index),
                    start,
                    &describe(&error, Step::Index),
                );
                drop_invalid_indexes(db, old).await?;
            }
            outcome => outcome?,
        }
    }
    Ok(())
}

/// Names the session that the job's concurrent statement waits for. Call it on the first connection, between
/// transactions. Omits the session's query, which could contain row values.
pub(super) async fn find_blocker(db: &Database) -> Result<Option<Finding>, DbError> {
    let sql = format!(
        "{}; SELECT a.pid, a.usename, a.application_name FROM pg_stat_activity job \
         JOIN pg_stat_activity a ON a.pid = ANY(pg_blocking_pids(job.pid)) \
         WHERE job.datname = current_database() AND starts_with(job.query, {}) AND a.usename IS NOT NULL \
         AND job.query_start < clock_timestamp() - interval '{REPORT_WAIT_AFTER}' ORDER BY a.pid LIMIT 1; COMMIT",
        db.link().begin(),
        literal(&tag(&db.own().to_string()))
    );
    Ok(db.rows(&sql).await?.pop().map(|[pid, user, application]| {
        let message = format!(
            "an index build waits for the open transaction of process {pid} of the target (user \"{user}\", application \
             \"{application}\"), and delays other index builds and reloads"
        );
        let fix = format!(
            "the build continues once that transaction ends; to end it now, in the target, run \
             `SELECT pg_terminate_backend({pid})`"
        );
        Finding::new(FindingKind::NoProgress, Severity::Degraded, message, fix)
    }))
}

/// Drops the indexes that the sink's interrupted or failed builds have left. The server still updates them at each write.
async fn drop_invalid_indexes(db: &Database, place: &Place) -> Result<(), DbError> {
    let sql = format!(
        "SELECT indexrelid::regclass FROM pg_index JOIN pg_class c ON c.oid = indexrelid \
         WHERE indrelid = ({}) AND NOT indisvalid AND starts_with(relname, {})",
        db.own().registered_oid_query(place),
        literal(PREFIX)
    );
    for [index] in db.rows(&sql).await? {
        run_tagged(db, &format!("DROP INDEX CONCURRENTLY IF EXISTS {index}")).await?;
    }
    Ok(())
}

async fn run_tagged(db: &Database, sql: &str) -> Result<(), DbError> {
    db.run(&format!("{} {sql}", tag(&db.own().to_string()))).await
}
