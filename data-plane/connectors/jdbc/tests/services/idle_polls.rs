//! Tests what a source costs its database while no row changes.

use std::sync::Arc;

use tokio::time::timeout;

use crate::databases::{AnyDatabase, sequence};
use crate::events::servers;
use crate::pipeline::{DEADLINE, Offsets, Pipeline, config};
use crate::statement_log::StatementLog;

const ROWS: usize = 15_000;
/// A scan reads more rows than this, and the polls of a test together read fewer.
const MAX_READ_ROWS: usize = ROWS / 2;
const POLLS: usize = 8;
/// IDs in 150 distant blocks. PostgreSQL estimates that the gaps between them hold most of the table.
const SPARSE_IDS: &str = "(seq - seq % 100) * 10000 + seq % 100";

struct Case {
    mode: &'static str,
    ids: &'static str,
    /// Whether the last rows are within `look.back.ms`.
    has_recent_rows: bool,
    /// The most statements in a poll without the look-back, for PostgreSQL and for MySQL.
    statements: [usize; 2],
    looks_back: bool,
}

async fn fill(db: &AnyDatabase, case: &Case) {
    let (time, numbers, analyze) = match db {
        AnyDatabase::Postgres(_) => (
            "timestamptz",
            format!("generate_series(1, {ROWS}) seq"),
            "ANALYZE t",
        ),
        _ => ("TIMESTAMP", sequence(ROWS), "ANALYZE TABLE t"),
    };
    let last_old = ROWS - if case.has_recent_rows { 5 } else { 0 };

    db.run(&format!(
        "DROP TABLE IF EXISTS t; CREATE TABLE t (id BIGINT PRIMARY KEY, at {time} NOT NULL, note TEXT); \
         CREATE INDEX by_time ON t (at); \
         INSERT INTO t (id, at) SELECT {}, CURRENT_TIMESTAMP - {} FROM {numbers}; {analyze}",
        case.ids,
        match db {
            AnyDatabase::Postgres(_) =>
                format!("CASE WHEN seq > {last_old} THEN 2 ELSE 99999 - seq END * interval '1 s'"),
            _ => format!("INTERVAL IF(seq > {last_old}, 2, 99999 - seq) SECOND"),
        }
    ))
    .await;
}

/// The rows and index entries that PostgreSQL has read. A session reports them at the latest when it ends.
async fn read_rows(db: &AnyDatabase) -> usize {
    const SESSIONS: &str = "SELECT pid::text FROM pg_stat_activity WHERE datname = current_database() \
         AND backend_type = 'client backend' AND pid <> pg_backend_pid()";
    const READ: &str = "SELECT (seq_tup_read + (SELECT sum(idx_tup_read) FROM pg_stat_user_indexes))::text \
         FROM pg_stat_user_tables";
    if !matches!(db, AnyDatabase::Postgres(_)) {
        return 0;
    }

    let ended = async { while !db.texts(SESSIONS).await.is_empty() {} };
    timeout(DEADLINE, ended).await.unwrap();
    db.texts(READ).await[0].parse().unwrap()
}

/// Polls from the end of the table until a poll has had `expected` statements. Returns the longest poll.
async fn longest_poll(
    db: &AnyDatabase,
    entries: &[(&str, &str)],
    offsets: &Arc<Offsets>,
    expected: usize,
) -> Vec<String> {
    let log = StatementLog::start(db).await;
    let url = match db {
        AnyDatabase::Postgres(_) => log.url.clone(),
        // The server refuses a statement whose plan reads more rows.
        _ => format!("{}&sessionVariables=max_join_size={MAX_READ_ROWS}", log.url),
    };

    let mut pipeline = Pipeline::resume(&config(&url, entries), offsets).await;
    let has_polled = |records: Vec<_>| {
        assert!(records.is_empty());
        let polls = log.polls();
        let is_done = polls.len() >= POLLS && polls.iter().any(|poll| poll.len() >= expected);
        is_done
            .then_some(())
            .ok_or_else(|| format!("{:#?}", polls.last()))
    };
    pipeline.poll_until("idle polls", has_polled).await;
    assert_eq!(pipeline.tasks[0].findings(), []);
    pipeline.stop().await;

    log.polls().into_iter().max_by_key(Vec::len).unwrap()
}

async fn check(case: Case) {
    for (db, statements) in servers().await.into_iter().zip(case.statements) {
        fill(&db, &case).await;
        let mut entries = vec![("mode", case.mode)];
        entries.extend(
            case.mode
                .contains("incrementing")
                .then_some(("incrementing.column.name", "id")),
        );
        entries.extend(
            case.mode
                .contains("timestamp")
                .then_some(("timestamp.column.name", "at")),
        );

        let offsets = Arc::<Offsets>::default();
        let mut pipeline = Pipeline::resume(&config(&db.url(), &entries), &offsets).await;
        pipeline.take(ROWS).await;
        pipeline.stop().await;
        let read_before = read_rows(&db).await;

        for (look_back_ms, added) in [("3600000", usize::from(case.looks_back)), ("0", 0)] {
            let entries = [&entries[..], &[("look.back.ms", look_back_ms)]].concat();
            let poll = longest_poll(&db, &entries, &offsets, statements + added).await;
            assert_eq!(poll.len(), statements + added, "{poll:#?}");
        }
        let read = read_rows(&db).await - read_before;
        assert!(read < MAX_READ_ROWS, "{read} rows were read");
    }
}

#[tokio::test]
async fn idle_incrementing_source_adds_one_indexed_query_only_for_missing_ids() {
    for (ids, looks_back) in [("seq", false), (SPARSE_IDS, true)] {
        check(Case {
            mode: "incrementing",
            ids,
            has_recent_rows: false,
            statements: [3, 2],
            looks_back,
        })
        .await;
    }
}

async fn check_timestamps(mode: &'static str) {
    for has_recent_rows in [false, true] {
        check(Case {
            mode,
            ids: SPARSE_IDS,
            has_recent_rows,
            statements: [5, 2],
            looks_back: has_recent_rows,
        })
        .await;
    }
}

#[tokio::test]
async fn idle_timestamp_source_adds_one_indexed_query_only_for_recent_rows() {
    check_timestamps("timestamp").await;
}

#[tokio::test]
async fn idle_timestamp_and_incrementing_source_adds_one_indexed_query_only_for_recent_rows() {
    check_timestamps("timestamp+incrementing").await;
}
