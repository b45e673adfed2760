//! Finds the primary's open transactions on a standby. A standby sees neither their locks nor their tables, and its
//! snapshots do not list them. It only knows the ID of each transaction that has written WAL.

use std::time::Duration;

use tokio_postgres::types::Type;
use towpath_sql_client::error::DbError;

use super::PostgresSession;

/// Selects the oldest transaction ID that may be open, and the first one that the standby has not seen. The second
/// needs `age`, which counts from the next ID, because a snapshot's `xmax` only follows the last *ended* transaction.
const ID_RANGE: &str = "SELECT pg_catalog.txid_snapshot_xmin(s), \
     xmax + pg_catalog.age((xmax % 4294967296)::text::xid) \
     FROM pg_catalog.txid_current_snapshot() s, pg_catalog.txid_snapshot_xmax(s) xmax";

/// The open transactions among the IDs in the array `$1`, and from `$2` to before `$3`.
const STILL_OPEN: &str = "SELECT id FROM (SELECT pg_catalog.unnest($1) AS id \
     UNION ALL SELECT pg_catalog.generate_series($2, $3 - 1)) ids WHERE pg_catalog.txid_status(id) = 'in progress'";

/// Selects the seconds since the last replayed commit. Returns no row if nothing waits for replay, because an old
/// commit may then only mean that the primary is idle.
const REPLAY_LAG: &str = "SELECT EXTRACT(epoch FROM now() - pg_catalog.pg_last_xact_replay_timestamp())::float8 \
     WHERE pg_catalog.pg_last_wal_receive_lsn() > pg_catalog.pg_last_wal_replay_lsn()";

/// The number of IDs that one statement checks, to keep it within a role's `statement_timeout`.
const IDS_PER_STATEMENT: i64 = 100_000;

/// The result of the last check. Without it, one old transaction would make every poll check all IDs after its own.
#[derive(Debug, Default)]
pub(super) struct CheckedTransactions {
    open: Vec<i64>,
    /// The first ID that has not been checked.
    next: i64,
}

/// Returns the IDs of the primary's open transactions, in all of its databases.
pub(super) async fn open_transactions(session: &mut PostgresSession) -> Result<Vec<i64>, DbError> {
    let range = session.db.row(ID_RANGE).await?;
    let oldest: i64 = range.get(0);
    let unseen: i64 = range.get(1);

    loop {
        let checked = &session.checked_transactions;
        let from = checked.next.max(oldest);
        let next = unseen.min(from + IDS_PER_STATEMENT);
        let rows = session
            .db
            .rows(
                STILL_OPEN,
                &[
                    (&checked.open, Type::INT8_ARRAY),
                    (&from, Type::INT8),
                    (&next, Type::INT8),
                ],
            )
            .await?;

        let open = rows.iter().map(|row| row.get(0)).collect();
        session.checked_transactions = CheckedTransactions { open, next };
        if next == unseen {
            return Ok(session.checked_transactions.open.clone());
        }
    }
}

/// Returns the standby's replay lag, or zero on a server without the necessary functions, such as Aurora.
pub(super) async fn replay_lag(session: &mut PostgresSession) -> Result<Duration, DbError> {
    let rows = session
        .db
        .rows_if_supported(REPLAY_LAG)
        .await?
        .unwrap_or_default();
    let seconds: Option<f64> = rows.first().and_then(|row| row.get(0));
    // Treat a negative lag as zero. It occurs if the primary's clock is ahead.
    Ok(Duration::try_from_secs_f64(seconds.unwrap_or_default()).unwrap_or_default())
}
