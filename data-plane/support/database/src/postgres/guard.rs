//! The statement of a *guard*: a second session that watches whether a scan blocks other sessions. It loops in the server,
//! so it also works while the worker is frozen. A timeout could not tell a frozen worker from a slow sink.

use std::time::Duration;

/// Identifies the transaction of a row in `pg_locks`. A process ID alone can pass to another client.
pub const TRANSACTION: &str = "pid || '/' || virtualtransaction";
/// The SQLSTATE with which [`statement`] reports that the scan has blocked another session.
pub const BLOCKING: &str = "TP001";
/// How long after its start a scan gives way to a concurrent index build. A build on any table waits for the scan's
/// snapshot, but blocks no reads or writes. Without this limit, periodic builds could keep a long scan from ever
/// finishing.
pub const INDEX_WINDOW: Duration = Duration::from_mins(5);

/// Describes the session of the waiting lock `w`. It omits the session's statement, which can contain values of rows.
const WAITER: &str = "CASE w.locktype \
    WHEN 'relation' THEN format('process %s waited for a lock on %s', w.pid, w.relation::regclass) \
    ELSE format('process %s waited to index %s concurrently', w.pid, coalesce(( \
      SELECT min(c.oid::regclass::text) FROM locks h JOIN pg_class c ON c.oid = h.relation \
      WHERE h.pid = w.pid AND h.mode = 'ShareUpdateExclusiveLock' AND c.relkind IN ('r', 'm')), 'a table')) END";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Report,
    Terminate,
}

/// Returns the guard's statement, which runs until the comma-separated `transactions` have ended, or have blocked other
/// sessions for `max_wait`. Concurrent index builds count only during `index_window`.
///
/// The statement commits after each round so that it holds no old snapshot. It must therefore be sent as a query of its
/// own.
pub fn statement(transactions: &str, max_wait: Duration, index_window: Duration, action: Action) -> String {
    let terminate = match action {
        Action::Report => "",
        // Reset the role, because only the login role may terminate its sessions. Every round runs this statement, so
        // that a missing privilege is detected at once.
        Action::Terminate => {
            "SET LOCAL ROLE NONE; PERFORM pg_terminate_backend(pid) FROM unnest(scans) pid WHERE is_due;"
        }
    };

    format!(
        "DO $$ DECLARE scans int[]; waiter text; since timestamptz; is_due bool; BEGIN LOOP \
           SET LOCAL search_path = pg_catalog; \
           WITH locks AS (TABLE pg_locks), own (pids) AS ( \
             SELECT array_agg(DISTINCT pid) FROM locks WHERE {TRANSACTION} = ANY ('{{{transactions}}}')) \
           SELECT pids, (SELECT {WAITER} FROM locks w WHERE CASE WHEN NOT granted AND (locktype = 'relation' \
             OR locktype = 'virtualxid' AND clock_timestamp() < statement_timestamp() + interval '{} ms') \
             THEN pg_blocking_pids(pid) && pids END LIMIT 1) INTO scans, waiter FROM own; \
           EXIT WHEN scans IS NULL; \
           since := CASE WHEN waiter IS NOT NULL THEN coalesce(since, clock_timestamp()) END; \
           is_due := clock_timestamp() >= since + interval '{} ms'; \
           {terminate} \
           IF is_due THEN RAISE 'a scan of Towpath yields to another session' \
             USING ERRCODE = '{BLOCKING}', DETAIL = waiter; END IF; \
           PERFORM pg_sleep(0.2); COMMIT; \
         END LOOP; END $$",
        index_window.as_millis(),
        max_wait.as_millis()
    )
}
