//! Statements and quoting for reading tables without blocking the application for long.

use std::time::Duration;

use towpath_cdc::TableId;
use towpath_connect::Result;
use towpath_connect::sql::mysql::quote_identifier;
use towpath_mysql_wire::{Connection, Flavor, TextRow};

use crate::settings::Settings;

/// How long a worker may be unresponsive before the server ends its lock or its chunk, which the application may be
/// waiting for.
pub(crate) const FROZEN_TIMEOUT: Duration = Duration::from_secs(3);
/// The longest timeout that every platform accepts.
pub(crate) const MAX_TIMEOUT: Duration = Duration::from_secs(2_147_483);
pub(crate) const REPEATABLE_READ: &str = "SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ";
/// Releases the metadata locks of the tables that have been read, which would block DDL until the snapshot ends.
pub(crate) const RELEASE_TABLES: &str = "ROLLBACK TO SAVEPOINT unlocked";

pub(crate) fn quoted(id: &TableId) -> String {
    format!(
        "{}.{}",
        quote_identifier(&id.namespace),
        quote_identifier(&id.name)
    )
}

/// Quotes the result of `CURRENT_USER()` for `GRANT`.
pub(crate) fn quote_account(name: &str) -> String {
    let (user, host) = name.rsplit_once('@').unwrap_or((name, "%"));
    format!("'{}'@'{}'", user.replace('\'', "''"), host.replace('\'', "''"))
}

/// A statement that blocks DDL on the table until the transaction ends.
pub(crate) fn lock_definition(id: &TableId) -> String {
    format!("SELECT 1 FROM {} LIMIT 0", quoted(id))
}

/// Returns the statement that limits lock waits. The server counts these timeouts in whole seconds.
pub(crate) fn limit_lock_waits(timeout: Duration) -> String {
    let seconds = timeout.as_secs().clamp(1, 31_536_000);
    format!("SET SESSION lock_wait_timeout = {seconds}, innodb_lock_wait_timeout = {seconds}")
}

/// Makes the server end the session if its client sends no statement, or takes no rows, for this long.
pub(crate) fn limit_silence(timeout: Duration) -> String {
    let seconds = timeout.as_secs();
    format!("SET SESSION wait_timeout = {seconds}, net_write_timeout = {seconds}")
}

pub(crate) async fn limit_statements(connection: &mut Connection, settings: &Settings) -> Result<()> {
    let limit = settings.query_timeout.for_statements();
    let sql = match connection.flavor() {
        Flavor::MySql => format!("SET SESSION max_execution_time = {}", limit.as_millis()),
        Flavor::MariaDb => format!("SET SESSION max_statement_time = {}", limit.as_secs_f64()),
    };
    Ok(connection.query(&sql).await.map(drop)?)
}

/// Builds the condition for a key range column by column, because the server uses no index range for `(a, b) > (1, 2)`.
/// An empty bound is no limit. `compare` gets a column's index in the key, an operator and a value. If `compare` fails,
/// the error is that index.
pub(crate) fn range_condition<T>(
    after: &[T],
    through: &[T],
    compare: impl Fn(usize, &str, &T) -> Option<String>,
) -> Result<String, usize> {
    let mut conditions = vec!["TRUE".to_owned()];
    for (bound, before_last, at_last) in [(after, ">", ">"), (through, "<", "<=")] {
        let mut condition: Option<String> = None;
        for (part, value) in bound.iter().enumerate().rev() {
            let compare = |operator| compare(part, operator, value).ok_or(part);
            condition = Some(match condition {
                None => compare(at_last)?,
                Some(rest) => format!("({} OR {} AND {rest})", compare(before_last)?, compare("=")?),
            });
        }
        conditions.extend(condition);
    }
    Ok(conditions.join(" AND "))
}

/// The text of a cell, which is empty for null.
pub(crate) fn text(row: &TextRow, index: usize) -> &str {
    row.text(index).unwrap_or_default()
}
