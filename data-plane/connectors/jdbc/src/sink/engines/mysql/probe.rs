//! Finds the first row that the server rejects. Each row gets its own statement. The server stops a request at the first
//! error, so the number of results identifies the row.

use mysql_async::prelude::Queryable;
use towpath_sql_client::error::DbError;
use towpath_sql_client::mysql::watched;

use super::{MySqlStore, Shape, refused};
use crate::sink::store::{Action, Part, Queued};

/// The request length above which no row is added. The rows after a rejected one are sent in vain.
const MAX_REQUEST_BYTES: usize = 128 << 10;

/// Writes the rows until one is rejected, after the queued statements. The caller has to roll back.
pub(super) async fn first_rejected_row(
    store: &mut MySqlStore,
    queued: &mut Queued,
    Part { step, rows }: &Part,
) -> Result<Option<usize>, DbError> {
    let shape = Shape::new(&step.target, step.action);
    let has_guard_and_update = step.action == Action::Patch && step.target.others().next().is_some();
    let statements_per_row = if has_guard_and_update { 2 } else { 1 };

    let mut next = rows.start;
    while next < rows.end {
        let first = next;
        let mut sql = queued.sql();
        while next < rows.end && (next == first || sql.len() < MAX_REQUEST_BYTES) {
            let mut statement = if sql.is_empty() {
                String::new()
            } else {
                ";".to_owned()
            };
            statement.push_str(&shape.begin);
            let is_encoded = store.append(&mut statement, step, next).is_ok();
            statement.push_str(&shape.end);
            if !is_encoded || sql.len() + statement.len() > store.max_bytes {
                break;
            }
            sql.push_str(&statement);
            next += 1;
        }
        if next == first {
            // This row cannot be sent at all.
            return Ok(Some(first));
        }

        let leading = std::mem::take(queued).len();
        if let Some(succeeded) = count_until_rejection(store, sql, step.action).await? {
            let row = first + succeeded.saturating_sub(leading) / statements_per_row;
            return Ok(Some(row.min(next - 1)));
        }
    }
    Ok(None)
}

/// Runs the statements. If one is rejected because of its row, returns the number of those before it.
async fn count_until_rejection(
    store: &mut MySqlStore,
    sql: String,
    action: Action,
) -> Result<Option<usize>, DbError> {
    let mut succeeded = 0;
    let (conn, watchdog) = store.session.conn()?;
    let counting = async {
        let mut results = conn.query_iter(sql).await?;
        loop {
            while results.next().await?.is_some() {}
            succeeded += 1;
            if results.is_empty() {
                return results.drop_result().await;
            }
        }
    };

    let Err(error) = watched(watchdog, counting).await else {
        return Ok(None);
    };
    match refused::while_writing(error, Some(action), &store.session.display_url) {
        DbError::Row(_) => Ok(Some(succeeded)),
        other => Err(other),
    }
}
