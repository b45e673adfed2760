//! Tests the lower and upper bounds of timestamp mode.

use chrono::{Offset, TimeZone};
use towpath_connect::{Severity, Value};
use towpath_testkit::Services;

use crate::databases::{AnyDatabase, MariaDb, Postgres, Sqlite, mysql_service};
use crate::pipeline::{AIVEN, CONFLUENT, DEADLINE, Pipeline, config, field, ids};

const TIMESTAMP: [(&str, &str); 2] = [("mode", "timestamp"), ("timestamp.column.name", "at")];

#[tokio::test]
async fn timestamp_modes_read_pre_epoch_rows_and_skip_zero_dates() {
    let (mariadb, postgres, sqlite) = (
        MariaDb::create().await,
        Postgres::create().await,
        Sqlite::create(),
    );
    let table = "CREATE TABLE t (id INTEGER PRIMARY KEY, at TIMESTAMP NOT NULL)";
    let rows = "INSERT INTO t VALUES (1, '1969-07-20 20:17:00'), (2, '1970-01-01 00:00:00'), (3, '2024-01-01 00:00:00')";
    mariadb.run(&table.replace("TIMESTAMP", "DATETIME")).await;
    mariadb.run(rows).await;
    mariadb
        .run("SET sql_mode = ''; INSERT INTO t VALUES (4, '0000-00-00')")
        .await;
    postgres.run(table).await;
    postgres.run(rows).await;
    sqlite.run(table);
    sqlite.run(rows);
    let both = [
        ("mode", "timestamp+incrementing"),
        TIMESTAMP[1],
        ("incrementing.column.name", "id"),
    ];
    for url in [mariadb.url(), postgres.url(), sqlite.url()] {
        for entries in [&TIMESTAMP[..], &both[..]] {
            for class in [CONFLUENT, AIVEN] {
                let mut pipeline =
                    Pipeline::resume_class(class, &config(&url, entries), &Default::default()).await;
                assert_eq!(ids(&pipeline.take(3).await), [1, 2, 3], "{class} {entries:?}");
                assert!(pipeline.idle().await.is_empty());
                pipeline.stop().await;
            }
        }
    }
}

#[tokio::test]
async fn rows_with_a_null_or_future_timestamp_are_reported_until_they_are_corrected() {
    for db in AnyDatabase::create_all().await {
        let kind = if matches!(db, AnyDatabase::MariaDb(_)) {
            "DATETIME"
        } else {
            "TIMESTAMP"
        };
        db.run(&format!(
            "CREATE TABLE t (id INTEGER PRIMARY KEY, at {kind}); \
             INSERT INTO t VALUES (1, '2024-01-01 00:00:00'), (2, NULL), (3, '2200-01-01 00:00:00')"
        ))
        .await;
        let entries = [TIMESTAMP[0], TIMESTAMP[1], ("validate.non.null", "false")];
        let mut pipeline = Pipeline::start(&config(&db.url(), &entries)).await;
        for (id, expected) in [(1, &["future", "without"][..]), (2, &["future"]), (3, &[])] {
            if id > 1 {
                db.run(&format!("UPDATE t SET at = CURRENT_TIMESTAMP WHERE id = {id}"))
                    .await;
            }
            assert_eq!(ids(&pipeline.take(1).await), [id]);
            let reported = async {
                while pipeline.tasks[0].findings().len() != expected.len() {
                    assert!(pipeline.poll().await.unwrap().is_empty());
                }
            };
            tokio::time::timeout(DEADLINE, reported).await.unwrap();
            for (finding, word) in pipeline.tasks[0].findings().iter().zip(expected) {
                assert!(finding.message.contains(word), "{finding}");
            }
        }
        pipeline.stop().await;
    }
}

#[tokio::test]
async fn incrementing_mode_reads_negative_and_zero_ids() {
    let db = MariaDb::create().await;
    db.run("CREATE TABLE t (id INT NOT NULL); INSERT INTO t VALUES (-5), (0), (3)")
        .await;
    let entries = [("mode", "incrementing"), ("incrementing.column.name", "id")];
    let mut pipeline = Pipeline::start(&config(&db.url(), &entries)).await;
    assert_eq!(ids(&pipeline.take(3).await), [-5, 0, 3]);
    pipeline.stop().await;
}

/// On the last Sunday of October 2024, the hour from 02:00 occurs twice in Berlin, and 03:00 is 02:00 UTC.
#[tokio::test]
async fn repeated_dst_hour_is_read_after_it_ends() {
    let db = MariaDb::create().await;
    db.run("CREATE TABLE t (id INT PRIMARY KEY, at DATETIME NOT NULL)")
        .await;
    db.run("INSERT INTO t VALUES (1, '2024-10-27 01:59:00'), (2, '2024-10-27 02:50:00')")
        .await;
    // Freeze the server's clock.
    let at = |utc: i64, offset: &str| {
        let variables = format!("&sessionVariables=time_zone='%2B{offset}',timestamp={utc}");
        let zone = ("db.timezone", "Europe/Berlin");
        config(&db.url_with(&variables), &[TIMESTAMP[0], TIMESTAMP[1], zone])
    };
    let hour = 3600;
    let change = 1_729_990_800;
    let offsets = Default::default();
    for now in [at(change - 60, "02:00"), at(change + 60, "01:00")] {
        let mut pipeline = Pipeline::resume(&now, &offsets).await;
        let seen = ids(&pipeline.idle().await);
        assert!(seen.is_empty() || seen == [1], "{seen:?}");
        pipeline.stop().await;
    }
    // This row, from the second pass of the hour, has an earlier local time than a row from the first pass.
    db.run("INSERT INTO t VALUES (3, '2024-10-27 02:10:00')").await;
    let mut pipeline = Pipeline::resume(&at(change + hour + 60, "01:00"), &offsets).await;
    assert_eq!(ids(&pipeline.take(2).await), [3, 2]);
    pipeline.stop().await;
}

#[tokio::test]
async fn disabled_autocommit_neither_hides_new_rows_nor_blocks_ddl() {
    let db = MariaDb::create().await;
    db.run("CREATE TABLE t (id INT PRIMARY KEY AUTO_INCREMENT); INSERT INTO t VALUES (1)")
        .await;
    let url = db.url_with("&sessionVariables=autocommit=0");
    let mut pipeline = Pipeline::start(&config(&url, &[("mode", "incrementing")])).await;
    assert_eq!(ids(&pipeline.take(1).await), [1]);
    db.run("INSERT INTO t VALUES (2)").await;
    assert_eq!(ids(&pipeline.take(1).await), [2]);
    db.run("SET lock_wait_timeout = 5; ALTER TABLE t ADD COLUMN a INT")
        .await;
    pipeline.stop().await;
}

/// The server's clock is frozen at noon UTC. The rows are timestamped a day before, a minute before and a minute after
/// noon, in their column's time zone.
#[tokio::test]
async fn timestamp_upper_bound_is_correct_across_time_zones() {
    let noon = 1_720_008_000;
    for (kind, zone, session, clock) in [
        ("DATETIME", "Africa/Nairobi", "%2B00:00", "+03:00"),
        ("DATETIME", "America/Bogota", "%2B00:00", "-05:00"),
        ("DATETIME", "+03:00", "-02:00", "+03:00"),
        // TIMESTAMP columns hold instants, which the server returns in its own zone.
        ("TIMESTAMP", "Africa/Nairobi", "%2B00:00", "+00:00"),
        ("TIMESTAMP", "America/Bogota", "%2B00:00", "+00:00"),
        // `db.timezone` has its default, and the server fills the column.
        ("DATETIME", "UTC", "%2B03:00", "+03:00"),
        ("DATETIME", "UTC", "-05:00", "-05:00"),
    ] {
        let db = MariaDb::create().await;
        db.run(&format!(
            "SET time_zone = '{clock}'; CREATE TABLE t (id INT PRIMARY KEY, at {kind} NOT NULL); INSERT INTO t VALUES \
             (1, FROM_UNIXTIME({noon} - 86400)), (2, FROM_UNIXTIME({noon} - 60)), (3, FROM_UNIXTIME({noon} + 60))"
        ))
        .await;
        let url = db.url_with(&format!(
            "&sessionVariables=time_zone='{session}',timestamp={noon}"
        ));
        let entries = [TIMESTAMP[0], TIMESTAMP[1], ("db.timezone", zone)];
        let mut pipeline = Pipeline::start(&config(&url, &entries)).await;
        let seen = ids(&pipeline.take_at_least(1).await);
        assert_eq!(seen, [1, 2], "{kind}, `db.timezone` {zone}, server {session}");
        assert!(pipeline.idle().await.is_empty());
        pipeline.stop().await;
    }
}

/// Returns SQL that loads Berlin's DST rules, since few servers have the time zone tables loaded.
pub(crate) fn zone_of_berlin() -> String {
    let offset = |seconds: i64| {
        let utc = chrono::DateTime::from_timestamp(seconds, 0).unwrap().naive_utc();
        let offset = chrono_tz::Europe::Berlin.offset_from_utc_datetime(&utc);
        offset.fix().local_minus_utc()
    };
    let (first, last) = (946_684_800, 2_145_916_800);
    let changes = (first..last)
        .step_by(3600)
        .filter(|hour| offset(*hour) != offset(hour - 3600));
    let changes = changes.map(|hour| format!("(99, {hour}, {})", i32::from(offset(hour) == 7200)));
    format!(
        "INSERT INTO time_zone VALUES (99, 'N'); INSERT INTO time_zone_name VALUES ('Europe/Berlin', 99); \
         INSERT INTO time_zone_transition_type VALUES (99, 0, 3600, 0, 'CET'), (99, 1, 7200, 1, 'CEST'); \
         INSERT INTO time_zone_transition VALUES {}; SET GLOBAL time_zone = 'Europe/Berlin'",
        changes.collect::<Vec<_>>().join(", ")
    )
}

#[tokio::test]
async fn timestamp_column_keeps_its_instant_when_dst_ends() {
    let services = Services::private(&[mysql_service()]).await.unwrap();
    let sql = zone_of_berlin();
    services
        .tool(mysql_service(), &["mysql", "-e", &sql])
        .await
        .unwrap();
    let db = MariaDb::create_on(&services).await;
    db.run("CREATE TABLE t (id INT PRIMARY KEY, at TIMESTAMP NOT NULL, local DATETIME NOT NULL)")
        .await;
    db.run("CREATE VIEW v AS SELECT * FROM t").await;
    // 02:30 in summer time, then 02:10, 02:50 and 03:30 in standard time.
    let change = 1_729_990_800;
    let seconds = [change - 1800, change + 600, change + 3000, change + 5400];
    for (id, at) in (1..).zip(seconds) {
        db.run(&format!(
            "SET time_zone = '+00:00'; INSERT INTO t VALUES ({id}, FROM_UNIXTIME({at}), '2024-07-01 12:00:00')"
        ))
        .await;
    }
    let at = |now: i64, more: &[(&str, &str)]| {
        let url = db.url_with(&format!("&sessionVariables=timestamp={now}"));
        let entries = [TIMESTAMP[0], TIMESTAMP[1], ("db.timezone", "Europe/Berlin")];
        config(&url, &[&entries[..], more].concat())
    };
    let offsets = Default::default();
    for (now, expected) in [(change - 60, 0..1), (change + 700, 1..2), (change + 9000, 2..4)] {
        let mut pipeline = Pipeline::resume(&at(now, &[]), &offsets).await;
        let records = pipeline.take(expected.len()).await;
        for (record, second) in records.iter().zip(&seconds[expected]) {
            assert_eq!(field(record, "at"), &Value::Instant(second * 1000));
            assert_eq!(field(record, "local"), &Value::Instant(1_719_828_000_000));
        }
        assert!(pipeline.idle().await.is_empty());
        pipeline.stop().await;
    }
    // A view is read in the session's own zone instead of UTC. No row is missed, but the order within the repeated hour
    // is ambiguous.
    let view = [("table.types", "VIEW")];
    let mut pipeline = Pipeline::start(&at(change + 9000, &view)).await;
    let mut seen = ids(&pipeline.take(4).await);
    seen.sort_unstable();
    assert_eq!(seen, [1, 2, 3, 4]);
    pipeline.stop().await;
}

#[tokio::test]
async fn failed_search_for_unread_rows_is_a_finding_and_is_not_repeated_with_each_read() {
    let db = Postgres::create().await;
    db.run("CREATE TABLE t (id int, at timestamp); INSERT INTO t VALUES (0, NULL), (1, '2024-01-01')")
        .await;
    let entries = [
        TIMESTAMP[0],
        TIMESTAMP[1],
        ("query", "SELECT id, at, 1 / id AS inverse FROM t"),
        ("validate.non.null", "false"),
        ("poll.interval.ms", "3600000"),
    ];
    let mut pipeline = Pipeline::start(&config(&db.url(), &entries)).await;
    assert_eq!(ids(&pipeline.take(1).await), [1]);
    let reported = async {
        while pipeline.tasks[0].findings().is_empty() {
            pipeline.poll().await.unwrap();
        }
    };
    tokio::time::timeout(DEADLINE, reported).await.unwrap();
    // Each run reads at once. Another search would succeed, and clear the finding.
    for id in [2_u8, 3] {
        db.run(&format!(
            "DELETE FROM t; INSERT INTO t VALUES ({id}, '2024-01-0{id}')"
        ))
        .await;
        *pipeline.run.lock().unwrap() = Some(id.into());
        assert_eq!(ids(&pipeline.take(1).await), [i64::from(id)]);
    }
    let finding = pipeline.tasks[0].findings().remove(0);
    assert!(
        finding.message.contains("cannot be checked") && !finding.means_missing_data(),
        "{finding}"
    );
    assert_eq!(finding.severity, Severity::Degraded);
    assert!(pipeline.outages.is_empty());
    pipeline.stop().await;
}

#[tokio::test]
async fn advised_time_zone_and_query_leave_no_unread_rows() {
    let db = Postgres::create().await;
    db.run(
        "CREATE TABLE t (id int, at timestamp); \
         INSERT INTO t VALUES (1, '2024-01-01'), (2, now() AT TIME ZONE 'Asia/Tokyo' - interval '1 minute'), (3, NULL)",
    )
    .await;
    let mut entries = vec![TIMESTAMP[0], TIMESTAMP[1], ("validate.non.null", "false")];
    let mut pipeline = Pipeline::start(&config(&db.url(), &entries)).await;
    assert_eq!(ids(&pipeline.take(1).await), [1]);
    let reported = async {
        while pipeline.tasks[0].findings().len() < 2 {
            pipeline.poll().await.unwrap();
        }
    };
    tokio::time::timeout(DEADLINE, reported).await.unwrap();
    let finding = pipeline.tasks[0].findings().remove(0);
    pipeline.stop().await;

    let keys = finding.fix.split('`').skip(1).step_by(2);
    entries.extend(keys.zip(["Asia/Tokyo", "SELECT * FROM t WHERE at IS NOT NULL"]));
    let mut pipeline = Pipeline::start(&config(&db.url(), &entries)).await;
    assert_eq!(ids(&pipeline.take(2).await), [1, 2]);
    assert!(pipeline.idle().await.is_empty());
    assert_eq!(pipeline.tasks[0].findings(), []);
    pipeline.stop().await;
}
