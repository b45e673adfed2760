//! Tests that `incrementing` mode reports the rows that it skips after a table's IDs have restarted.

use towpath_connect::Severity;

use crate::databases::{AnyDatabase, Postgres};
use crate::pipeline::{Pipeline, config, ids};

const INCREMENTING: [(&str, &str); 2] = [("mode", "incrementing"), ("incrementing.column.name", "id")];

#[tokio::test]
async fn new_row_below_the_offset_is_a_loss() {
    for db in AnyDatabase::create_all().await {
        db.run("CREATE TABLE t (id INTEGER NOT NULL PRIMARY KEY)").await;
        db.run("INSERT INTO t VALUES (1), (2), (3)").await;
        let mut pipeline = Pipeline::start(&config(&db.url(), &INCREMENTING)).await;
        pipeline.take(3).await;
        db.run("DELETE FROM t WHERE id > 1").await;
        assert_eq!(
            pipeline.until_finding("below its offset").await.1.severity,
            Severity::Notice
        );
        db.run("INSERT INTO t VALUES (2)").await;
        assert!(
            pipeline
                .until_finding("were skipped")
                .await
                .1
                .means_missing_data()
        );
        pipeline.stop().await;
    }
}

#[tokio::test]
async fn postgres_table_that_is_refilled_between_polls_is_a_loss_but_a_rewritten_one_is_not() {
    let db = Postgres::create().await;
    db.run("CREATE TABLE t (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, v int)")
        .await;
    db.run("INSERT INTO t (v) SELECT generate_series(1, 9)").await;
    let mut pipeline = Pipeline::start(&config(&db.url(), &INCREMENTING)).await;
    pipeline.take(9).await;
    // This row is read after the first check.
    db.run("INSERT INTO t (v) VALUES (10)").await;
    pipeline.take(1).await;
    db.run("ALTER TABLE t ALTER id TYPE bigint").await;
    db.run("DELETE FROM t WHERE id = 10").await;
    // A loss would replace this notice.
    pipeline.until_finding("below its offset").await;
    // The largest ID up to the offset stays the same.
    db.run("TRUNCATE t RESTART IDENTITY; INSERT INTO t (v) SELECT generate_series(1, 12); DELETE FROM t WHERE id = 10").await;
    assert_eq!(ids(&pipeline.take(2).await), [11, 12]);
    assert!(
        pipeline
            .until_finding("were skipped")
            .await
            .1
            .means_missing_data()
    );
    pipeline.stop().await;
}
