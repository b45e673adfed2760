//! Tests that rows which arrive below the position are sent.

use std::sync::Arc;

use towpath_java_time::moment::{Moment, Wall};

use crate::databases::{AnyDatabase, MariaDb};
use crate::pipeline::{Offsets, Pipeline, config, ids};

const ID: (&str, &str) = ("incrementing.column.name", "id");
const AT: (&str, &str) = ("timestamp.column.name", "at");

async fn create_table(db: &AnyDatabase) {
    let kind = match db {
        AnyDatabase::MariaDb(_) => "DATETIME",
        _ => "TIMESTAMP",
    };
    db.run(&format!(
        "CREATE TABLE t (id INTEGER PRIMARY KEY, at {kind} NOT NULL)"
    ))
    .await;
}

/// Inserts a row whose timestamp is `age` seconds before `now`.
async fn insert(db: &AnyDatabase, id: i64, now: i64, age: i64) {
    let at = Wall(Moment::new(now - age, 0)).civil();
    db.run(&format!("INSERT INTO t VALUES ({id}, '{at}')")).await;
}

#[tokio::test]
async fn rows_with_lower_ids_or_times_are_sent_once_across_restarts() {
    for db in AnyDatabase::create_all().await {
        for entries in [
            &[("mode", "incrementing"), ID][..],
            &[("mode", "timestamp"), AT],
            &[("mode", "timestamp+incrementing"), ID, AT],
            &[
                ("mode", "timestamp"),
                AT,
                ("query", "SELECT id, at, CURRENT_TIMESTAMP AS seen FROM t"),
            ],
        ] {
            create_table(&db).await;
            let config = config(&db.url(), entries);
            let offsets = Arc::<Offsets>::default();
            let now = towpath_clock::now_ms() / 1000;

            insert(&db, 51, now, 2).await;
            let mut pipeline = Pipeline::resume(&config, &offsets).await;
            assert_eq!(ids(&pipeline.take(1).await), [51]);
            insert(&db, 1, now, 5).await;
            assert_eq!(ids(&pipeline.take(1).await), [1], "{entries:?}");
            pipeline.stop().await;

            insert(&db, 2, now, 4).await;
            let mut pipeline = Pipeline::resume(&config, &offsets).await;
            assert_eq!(ids(&pipeline.take(1).await), [2], "{entries:?}");
            assert!(pipeline.idle().await.is_empty(), "{entries:?}");
            assert!(pipeline.tasks[0].findings().is_empty());
            pipeline.stop().await;
            db.run("DROP TABLE t").await;
        }
    }
}

#[tokio::test]
async fn limit_does_not_end_a_read_among_rows_with_one_timestamp() {
    for db in AnyDatabase::create_all().await {
        create_table(&db).await;
        for id in 1..=7 {
            insert(&db, id, 1_700_000_000, i64::from(id <= 5)).await;
        }

        for limit in [("query.suffix", "LIMIT 2"), ("query", "SELECT * FROM t LIMIT 2")] {
            let mut pipeline = Pipeline::start(&config(&db.url(), &[("mode", "timestamp"), AT, limit])).await;
            let mut found = ids(&pipeline.take(7).await);
            found.sort_unstable();
            assert_eq!(found, [1, 2, 3, 4, 5, 6, 7], "{limit:?}");
            pipeline.stop().await;
        }
    }
}

#[tokio::test]
async fn rows_of_a_mysql_date_are_read_when_the_day_is_over() {
    let db = MariaDb::create().await;
    db.run("CREATE TABLE t (id INT PRIMARY KEY, at DATE NOT NULL)")
        .await;
    db.run("INSERT INTO t VALUES (1, '2024-03-01'), (2, '2024-03-02')")
        .await;
    let offsets = Arc::<Offsets>::default();
    let noon_of_march_2 = 1_709_380_800;

    for (now, expected) in [(noon_of_march_2, 1), (noon_of_march_2 + 86_400, 2)] {
        let url = db.url_with(&format!("&sessionVariables=time_zone='%2B00:00',timestamp={now}"));
        let mut pipeline = Pipeline::resume(&config(&url, &[("mode", "timestamp"), AT]), &offsets).await;
        assert_eq!(ids(&pipeline.take(1).await), [expected]);
        assert!(pipeline.idle().await.is_empty());
        pipeline.stop().await;
    }
}
