//! Keeps a publication of many tables within the server's lock table. An overflow would also fail other sessions.

use towpath_sql_target::faults::{Result, TableError};

use crate::database::Database;

/// How many tables are published between two checks. A check reads all locks of the server.
const CHECK_INTERVAL: usize = 16;
/// The objects that this session has locked, and the two settings whose product it may lock.
const USAGE: &str = "SELECT count(DISTINCT (relation, classid, objid)), current_setting('max_locks_per_transaction'), \
    current_setting('max_connections') FROM pg_locks WHERE pid = pg_backend_pid()";

/// Fails if the transaction has used up its locks after publishing `done` of `total` tables.
pub(super) async fn require_room(db: &Database, done: usize, total: usize) -> Result<()> {
    if done == 0 || !done.is_multiple_of(CHECK_INTERVAL) {
        return Ok(());
    }

    let usage = db.rows::<3>(USAGE).await?.pop().unwrap_or_default();
    let [held, per_connection, connections] = usage.map(|text| text.parse::<usize>().unwrap_or(1));
    if held <= per_connection * connections {
        return Ok(());
    }

    // Advise twice the estimate, because the remaining tables may have more indexes.
    let needed = (2 * held * total).div_ceil(done * connections);
    Err(TableError::rejected(
        format!(
            "its reload must appear together with those of {} other tables, which needs more locks than the target's \
             `max_locks_per_transaction` allows",
            total - 1
        ),
        format!(
            "the setting needs a restart of the target; before that, run \
             `ALTER SYSTEM SET max_locks_per_transaction = {needed}`"
        ),
    ))
}
