//! Limits the sink's own locks, and decides how it retries a table that another session has locked.

use std::collections::HashMap;

use towpath_connect::error::Chain;
use towpath_sql_client::connection::Connection;
use towpath_sql_client::database::Database;
use towpath_sql_client::error::DbError;
pub(crate) use towpath_sql_client::locks::{LockWait, is_timeout};
use towpath_sql_client::silence::TARGET_LIMIT;
use towpath_sql_client::table::TableId;

use super::store::Store;

/// The first long wait comes after this many timeouts, and lasts `FIRST_LONG_WAIT_SECONDS`. Both numbers then double.
const FIRST_LONG_WAIT_AFTER: u32 = 4;
const FIRST_LONG_WAIT_SECONDS: u32 = 5;
/// Limits the wait to 40 seconds, far below the default of `max.poll.interval.ms`.
const MAX_WAIT_FACTOR: u32 = 8;

/// Returns the statements that limit the wait for locks, and how long an idle session keeps them.
pub(crate) fn limits(store: &dyn Store, wait: LockWait, connection: &Connection) -> String {
    wait.sql(connection) + &store.silence_timeouts().limit_idle(TARGET_LIMIT)
}

/// Returns the request for `statement`, which releases the locks that were taken under [`limits`].
pub(crate) fn releasing(store: &dyn Store, statement: &str) -> String {
    store.silence_timeouts().restore_idle(TARGET_LIMIT) + statement
}

/// Runs `statement`, which releases the locks that were taken under [`limits`].
pub(crate) async fn release(store: &mut dyn Store, statement: &str) -> Result<(), DbError> {
    let sql = releasing(store, statement);
    store.run(&sql).await
}

/// Ends the sessions of frozen tasks that the server's timeout misses. Call this after a lock timeout, outside of a
/// transaction. A failure only delays the task.
pub(crate) async fn end_stalled_writers(store: &mut dyn Store) {
    match store.end_stalled_writers().await {
        Ok(0) => {}
        Ok(sessions) => tracing::warn!(sessions, "ended the sessions of frozen tasks, which held locks"),
        Err(error) => tracing::debug!(error = %Chain(&error), "cannot end the sessions of frozen tasks"),
    }
}

/// Counts each table's consecutive lock timeouts, to decide how long the next attempt waits. A brief wait never
/// succeeds while queries overlap, so some attempts wait longer. Most attempts stay brief, because behind an idle
/// transaction a long wait only blocks the table's readers.
#[derive(Clone, Debug, Default)]
pub(crate) struct LockTimeouts(HashMap<TableId, u32>);

impl LockTimeouts {
    pub(crate) fn add(&mut self, table: &TableId) {
        *self.0.entry(table.clone()).or_default() += 1;
    }

    pub(crate) fn retain(&mut self, is_locked: impl Fn(&TableId) -> bool) {
        self.0.retain(|table, _| is_locked(table));
    }

    pub(crate) fn alteration_wait(&self, table: &TableId) -> LockWait {
        let count = self.0.get(table).copied().unwrap_or_default();
        let factor = (count / FIRST_LONG_WAIT_AFTER).min(MAX_WAIT_FACTOR);
        if factor.is_power_of_two() && count.is_multiple_of(factor * FIRST_LONG_WAIT_AFTER) {
            LockWait::LongAlteration {
                seconds: factor * FIRST_LONG_WAIT_SECONDS,
            }
        } else {
            LockWait::Alteration
        }
    }
}

/// Whether an enforced foreign key leads to or from the table. Unlike [`Store::describe`], this needs no lock on it.
pub(crate) async fn has_foreign_keys(
    store: &mut dyn Store,
    database: Database,
    table: &TableId,
) -> Result<bool, DbError> {
    let sql = if database == Database::Postgres {
        format!(
            "SELECT 1 FROM pg_catalog.pg_constraint WHERE contype = 'f' AND to_regclass({}) IN (conrelid, confrelid) \
             AND current_setting('session_replication_role') <> 'replica'",
            database.literal(&table.quoted(database))
        )
    } else {
        let schema = table.container.as_deref().map(|name| database.literal(name));
        let schema = schema.as_deref().unwrap_or("DATABASE()");
        let name = database.literal(&table.name);
        format!(
            "SELECT 1 FROM information_schema.key_column_usage WHERE @@foreign_key_checks AND referenced_table_name IS NOT NULL \
             AND (table_schema = {schema} AND table_name = {name} OR referenced_table_schema = {schema} AND referenced_table_name = {name})"
        )
    };
    Ok(!store.read(&sql).await?.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn longer_waits_are_rarer() {
        let table = TableId {
            container: None,
            name: "t".to_owned(),
        };
        let mut timeouts = LockTimeouts::default();
        let mut long_waits = Vec::new();
        for count in 0..96 {
            if let LockWait::LongAlteration { seconds } = timeouts.alteration_wait(&table) {
                long_waits.push((count, seconds));
            }
            timeouts.add(&table);
        }
        assert_eq!(long_waits, [(4, 5), (8, 10), (16, 20), (32, 40), (64, 40)]);
        timeouts.retain(|_| false);
        assert_eq!(timeouts.alteration_wait(&table), LockWait::Alteration);
    }
}
