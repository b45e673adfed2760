//! Tests that a rejected row costs a few round trips, whatever the database rejects it for.

use std::time::Duration;

use towpath_testkit::round_trips::RoundTrips;

use crate::databases::{AnyDatabase, MariaDb, Postgres};
use crate::sink_many_tables::proxied_url;
use crate::sinks::{Sink, UPSERT, name, names};

const MAX_TRIPS_PER_REJECTED_ROW: usize = 6;
/// Long enough that a busy machine sends all pipelined statements before the first response arrives.
const PIPELINE_DELAY: Duration = Duration::from_millis(500);
/// Rows at both ends of the batch, next to each other, and far apart.
const REJECTED: [i32; 6] = [1, 137, 250, 251, 337, 499];

/// Writes 500 rows to `t`, of which the [`REJECTED`] ones get the name `bad`, and checks the cost and the result.
async fn check_rejections(db: &AnyDatabase, bad: &str, reason: &str) {
    let delay = match db {
        AnyDatabase::Postgres(_) => PIPELINE_DELAY,
        AnyDatabase::MariaDb(_) | AnyDatabase::Sqlite(_) => Duration::ZERO,
    };
    let trips = RoundTrips::with_delay(delay);
    let mut sink = Sink::start(&proxied_url(db, &trips), &[]).await;
    let first = sink.rows("t", &names(), &[name(-1, "first")]);
    sink.put(&first).await;
    let row = |id| match REJECTED.contains(&id) {
        true => name(id, bad),
        false => name(id, &id.to_string()),
    };
    let records = sink.rows("t", &names(), &Vec::from_iter((0..500).map(row)));

    trips.reset();
    sink.put_once(&records).await.unwrap();

    let limit = MAX_TRIPS_PER_REJECTED_ROW * REJECTED.len();
    assert!(trips.count() <= limit, "{}", trips.timeline());
    let (offsets, reasons): (Vec<_>, Vec<_>) = sink.reported().into_iter().unzip();
    assert_eq!(offsets, REJECTED.map(|id| i64::from(id) + 1));
    assert!(reasons.iter().all(|text| text.contains(reason)), "{reasons:?}");
    let accepted = (-1..500).filter(|id| !REJECTED.contains(id));
    let ids = db.texts("SELECT concat(id, '') FROM t ORDER BY id").await;
    assert_eq!(ids, Vec::from_iter(accepted.map(|id| id.to_string())));
}

async fn postgres(setup: &str) -> AnyDatabase {
    let db = AnyDatabase::Postgres(Postgres::create().await);
    db.run(setup).await;
    db
}

async fn mariadb(setup: &str) -> AnyDatabase {
    let db = AnyDatabase::MariaDb(MariaDb::create().await);
    db.run(setup).await;
    db
}

#[tokio::test]
async fn value_that_is_too_long_costs_few_round_trips() {
    let table = "CREATE TABLE t (id INT PRIMARY KEY, name VARCHAR(5))";
    for db in [postgres(table).await, mariadb(table).await] {
        check_rejections(&db, "too long", "column \"name\"").await;
    }
}

#[tokio::test]
async fn duplicate_of_a_row_in_the_same_batch_costs_few_round_trips() {
    let table = "CREATE TABLE t (id INT PRIMARY KEY, name VARCHAR(5) UNIQUE)";
    for db in [postgres(table).await, mariadb(table).await] {
        check_rejections(&db, "0", "already exists").await;
    }
}

#[tokio::test]
async fn row_that_a_trigger_rejects_costs_few_round_trips() {
    let postgres = postgres(
        "CREATE TABLE t (id INT, name TEXT); CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS \
         $$BEGIN IF new.name = 'bad' THEN RAISE 'no'; END IF; RETURN new; END$$; \
         CREATE TRIGGER f BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION f()",
    );
    let mariadb = mariadb(
        "CREATE TABLE t (id INT, name TEXT); CREATE TRIGGER f BEFORE INSERT ON t FOR EACH ROW \
         IF new.name = 'bad' THEN SIGNAL SQLSTATE '45000'; END IF",
    );
    for db in [postgres.await, mariadb.await] {
        check_rejections(&db, "bad", "trigger").await;
    }
}

#[tokio::test]
async fn row_that_is_too_large_to_send_does_not_undo_earlier_rows() {
    let db = mariadb("CREATE TABLE t (id INT PRIMARY KEY, name LONGTEXT)").await;
    let limit = db.texts("SELECT concat(@@max_allowed_packet, '')").await;
    let huge = "x".repeat(limit[0].parse().unwrap());
    let mut sink = Sink::start(&db.url(), &UPSERT).await;
    let records = sink.rows("t", &names(), &[name(1, "a"), name(2, &huge), name(3, "c")]);

    sink.put_once(&records).await.unwrap();

    assert_eq!(db.texts("SELECT name FROM t ORDER BY id").await, ["a", "c"]);
    assert!(matches!(&sink.reported()[..], [(1, reason)] if reason.contains("max_allowed_packet")));
}
