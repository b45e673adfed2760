//! Tests custom queries in incremental modes: each row is read once, and later rows are picked up.

use towpath_connect::error::Chain;

use crate::databases::{AnyDatabase, MariaDb, Postgres, Sqlite};
use crate::pipeline::{Pipeline, config, ids};

const TABLE: &str = "CREATE TABLE orders (id INTEGER PRIMARY KEY, amount INTEGER)";
const ROWS: &str = "INSERT INTO orders VALUES (1, 5), (2, 50), (3, 7), (4, 8)";

/// Asserts that the query reads the four initial rows and one inserted later.
async fn reads_all(url: &str, query: &str, insert: impl AsyncFn(&str)) {
    let entries = [
        ("mode", "incrementing"),
        ("incrementing.column.name", "id"),
        ("query", query),
        ("topic.prefix", "q"),
    ];
    let mut pipeline = Pipeline::start(&config(url, &entries)).await;
    assert_eq!(ids(&pipeline.take(4).await), [1, 2, 3, 4], "{query}");
    insert("INSERT INTO orders VALUES (5, 9)").await;
    assert_eq!(ids(&pipeline.take(1).await), [5], "{query}");
    pipeline.stop().await;
    insert("DELETE FROM orders WHERE id = 5").await;
}

const QUERIES: [&str; 7] = [
    "SELECT id, amount FROM orders ORDER BY id LIMIT 2",
    "SELECT id, amount FROM orders ORDER BY amount DESC",
    "SELECT id, SUM(amount) AS total FROM orders GROUP BY id HAVING SUM(amount) > 0",
    "SELECT id FROM orders WHERE id < 3 UNION ALL SELECT id FROM orders WHERE id >= 3 LIMIT 3",
    "WITH large AS (SELECT * FROM orders WHERE amount > 0) SELECT * FROM large",
    "/* orders */ SELECT * FROM orders; -- all of them",
    "(SELECT * FROM orders LIMIT 2)",
];

#[tokio::test]
async fn custom_queries_read_new_rows_incrementally() {
    let (mariadb, postgres, sqlite) = (
        MariaDb::create().await,
        Postgres::create().await,
        Sqlite::create(),
    );
    for sql in [TABLE, ROWS] {
        mariadb.run(sql).await;
        postgres.run(sql).await;
        sqlite.run(sql);
    }
    for query in QUERIES {
        reads_all(&mariadb.url(), query, async |sql| mariadb.run(sql).await).await;
        reads_all(&postgres.url(), query, async |sql| postgres.run(sql).await).await;
        reads_all(&sqlite.url(), query, async |sql| sqlite.run(sql)).await;
    }
    let locking = "SELECT * FROM orders FOR UPDATE";
    reads_all(&mariadb.url(), locking, async |sql| mariadb.run(sql).await).await;
    reads_all(&postgres.url(), locking, async |sql| postgres.run(sql).await).await;
}

#[tokio::test]
async fn non_integer_incrementing_column_fails_the_task() {
    let (mariadb, postgres) = (MariaDb::create().await, Postgres::create().await);
    let text = "CREATE TABLE text (id VARCHAR(36) PRIMARY KEY); INSERT INTO text VALUES ('x')";
    let times = "CREATE TABLE times (id TIMESTAMP PRIMARY KEY); INSERT INTO times VALUES ('2024-01-01')";
    for sql in [text, times] {
        mariadb.run(sql).await;
        postgres.run(sql).await;
    }
    postgres
        .run("CREATE TABLE uuids (id UUID PRIMARY KEY); INSERT INTO uuids VALUES (gen_random_uuid())")
        .await;
    for (url, table) in [
        (mariadb.url(), "text"),
        (mariadb.url(), "times"),
        (postgres.url(), "text"),
        (postgres.url(), "times"),
        (postgres.url(), "uuids"),
    ] {
        let query = format!("SELECT * FROM {table}");
        for source in [("table.whitelist", table), ("query", query.as_str())] {
            let column = [("mode", "incrementing"), ("incrementing.column.name", "id")];
            let entries = [column[0], column[1], source, ("topic.prefix", "q")];
            let mut pipeline = Pipeline::start(&config(&url, &entries)).await;
            let error = pipeline.failure().await;
            let text = Chain(&error).to_string();
            assert!(text.contains("\"id\" must hold integers"), "{source:?}: {text}");
            pipeline.stop().await;
        }
    }
}

#[tokio::test]
async fn limit_in_a_subquery_is_reported_and_the_advised_suffix_reads_all_rows() {
    let db = Sqlite::create();
    db.run(&format!("{TABLE}; {ROWS}"));
    let start = async |entries: &[(&str, &str)]| {
        let mode = [("mode", "incrementing"), ("incrementing.column.name", "id")];
        Pipeline::start(&config(&db.url(), &[&mode[..], entries].concat())).await
    };
    let pipeline = start(&[("query", "SELECT * FROM (SELECT * FROM orders LIMIT 2) o")]).await;
    let finding = pipeline.events.findings.lock().unwrap().remove(0);
    pipeline.stop().await;

    let advised = finding.fix.split('`').nth(1).unwrap();
    let mut pipeline = start(&[
        ("query", "SELECT * FROM (SELECT * FROM orders) o"),
        (advised, "LIMIT 2"),
    ])
    .await;
    assert_eq!(ids(&pipeline.take(4).await), [1, 2, 3, 4]);
    assert_eq!(*pipeline.events.findings.lock().unwrap(), []);
    pipeline.stop().await;
}

#[tokio::test]
async fn query_accepts_jdbc_escapes() {
    let portable = "SELECT a.id FROM {oj orders a LEFT OUTER JOIN orders b ON a.id = b.id} \
        WHERE {fn ucase({fn concat('a', '%')})} LIKE 'A!%' {escape '!'} AND {fn concat('a', NULL)} IS NULL \
        AND {fn dayofweek({d '2024-02-29'})} = 5 AND {fn hour({t '10:11:12'})} = 10 \
        AND {fn insert('abcd', 2, 2, 'x')} = 'axd' AND {fn locate('c', 'abc')} = 3 \
        AND {fn timestampadd(SQL_TSI_QUARTER, 1 + 1, {ts '2024-01-01 00:00:00'})} = {ts '2024-07-01 00:00:00'}";
    let [postgres, mariadb, _] = AnyDatabase::create_all().await;
    for (db, more) in [
        (postgres, r#" AND '{"??": 1}'::jsonb ?? ('?' || '?')"#),
        (mariadb, ""),
    ] {
        db.run(TABLE).await;
        db.run(ROWS).await;
        reads_all(&db.url(), &format!("{portable}{more}"), async |sql| {
            db.run(sql).await;
        })
        .await;
    }
}

#[tokio::test]
async fn mysql_query_with_its_own_parameter_fails_as_a_configuration_error() {
    let db = MariaDb::create().await;
    db.run("CREATE TABLE t (id INT PRIMARY KEY)").await;
    let query = ("query", "SELECT * FROM t WHERE id > ?");

    for mode in ["bulk", "incrementing"] {
        let entries = [query, ("mode", mode), ("incrementing.column.name", "id")];
        let mut pipeline = Pipeline::start(&config(&db.url(), &entries)).await;
        let error = pipeline.failure().await;
        let text = Chain(&error).to_string();
        assert_eq!(error.kind(), towpath_connect::ErrorKind::Config, "{text}");
        assert!(text.contains("has a parameter"), "{text}");
        pipeline.stop().await;
    }
}
