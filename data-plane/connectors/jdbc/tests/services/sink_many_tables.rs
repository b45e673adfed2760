//! Tests that a batch needs no more round trips for many tables than for a few, and still notices an altered or dropped
//! one.

use std::time::Duration;

use futures::future::join_all;
use towpath_connect::SinkRecord;
use towpath_testkit::round_trips::{Request, RoundTrips};

use crate::databases::{AnyDatabase, Postgres};
use crate::events::{EXACT, SourceTable, servers};
use crate::kafka::{KAFKA, Kafka};
use crate::sinks::{CONFLUENT, Sink, UPSERT, name, names};

/// Long enough that a busy machine sends all pipelined statements before the first response arrives.
const PIPELINE_DELAY: Duration = Duration::from_millis(500);

pub(crate) fn proxied_url(db: &AnyDatabase, trips: &RoundTrips) -> String {
    let (server, url) = match db {
        AnyDatabase::Postgres(db) => (&db.server, db.url_with("&sslmode=disable")),
        AnyDatabase::MariaDb(db) => (
            &db.server,
            db.url_with("&useSSL=false&allowPublicKeyRetrieval=true"),
        ),
        AnyDatabase::Sqlite(_) => unreachable!("SQLite has no server"),
    };
    let server = format!("{}:{}", server.host, server.port);
    url.replace(&server, &trips.proxy("target", &server).unwrap().to_string())
}

/// Returns the topics `t0`, `t1` and so on, which have the names of their tables.
fn topics(count: usize) -> &'static [&'static str] {
    Vec::from_iter((0..count).map(|number| &*format!("t{number}").leak())).leak()
}

async fn start_copy(url: &str, topics: &'static [&'static str]) -> Sink {
    let entries = [&UPSERT[..], &EXACT, &[("table.name.format", "${source.table}")]].concat();
    let sink = Sink::start_class(CONFLUENT, url, &entries, false).await;
    Kafka { topics, ..KAFKA }.assign(sink).await
}

fn event(topic: &'static str, name: &'static str, id: i32) -> SinkRecord {
    let mut table = SourceTable::new([]);
    table.topic = topic;
    table.name = name;
    table.event("c", id, &[])
}

fn batch(topics: &[&'static str], id: i32) -> Vec<SinkRecord> {
    topics.iter().map(|name| event(name, name, id)).collect()
}

/// Writes the records, and returns the request of each round trip up to the commit. A periodic check can follow it.
async fn requests(sink: &mut Sink, trips: &RoundTrips, records: &[SinkRecord]) -> Vec<String> {
    trips.reset();
    sink.put(records).await;

    let mut sent: Vec<_> = trips.requests().iter().map(Request::text).collect();
    let commit = sent.iter().position(|sql| sql.ends_with("COMMIT"));
    sent.truncate(commit.unwrap_or_else(|| panic!("{}", trips.timeline())) + 1);
    sent
}

fn is_planned_again(requests: &[String]) -> bool {
    requests.iter().any(|sql| sql.contains("ROLLBACK"))
}

/// Returns the round trips of a restarted task's first and second batch.
async fn count_round_trips(db: AnyDatabase, tables: usize) -> [usize; 2] {
    let topics = topics(tables);
    let mut creator = start_copy(&db.url(), topics).await;
    creator.put(&batch(topics, 1)).await;
    creator.stop().await;

    let trips = RoundTrips::with_delay(PIPELINE_DELAY);
    let mut sink = start_copy(&proxied_url(&db, &trips), topics).await;
    let first = requests(&mut sink, &trips, &batch(topics, 2)).await;
    let second = requests(&mut sink, &trips, &batch(topics, 3)).await;

    let count = format!("SELECT concat(count(*), '') FROM t{}", tables - 1);
    assert_eq!(db.texts(&count).await, ["3"]);
    [first.len(), second.len()]
}

#[tokio::test]
async fn round_trips_do_not_grow_with_the_number_of_tables() {
    for (few, many) in servers().await.into_iter().zip(servers().await) {
        let counts = [(few, 2), (many, 300)].map(|(db, tables)| count_round_trips(db, tables));
        let counts = join_all(counts).await;

        assert_eq!(counts[0], counts[1]);
        // `BEGIN`, the offsets' locks, the rows, the catalog, and the offsets with `COMMIT`.
        assert_eq!(counts[0][1], 5);
    }
}

#[tokio::test]
async fn batch_of_many_tables_notices_altered_and_dropped_tables() {
    for db in servers().await {
        let trips = RoundTrips::with_delay(Duration::ZERO);
        let topics = topics(17);
        let mut sink = start_copy(&proxied_url(&db, &trips), topics).await;
        sink.put(&batch(&topics[..8], 1)).await;

        let sent = requests(&mut sink, &trips, &batch(&topics[..16], 2)).await;
        assert!(
            !sent.iter().any(|sql| sql.ends_with("WHERE connector='test'")),
            "new tables need only their own offsets"
        );

        db.run("ALTER TABLE t2 ADD extra int").await;
        let sent = requests(&mut sink, &trips, &batch(&topics[..8], 3)).await;
        assert!(is_planned_again(&sent));
        assert_eq!(db.texts("SELECT concat(count(*), '') FROM t2").await, ["3"]);

        // The sink has forgotten this table, so it would create it without an error.
        db.run("DROP TABLE t15").await;
        sink.put(&[event("t16", "t15", 4)]).await;
        assert_eq!(
            sink.task.findings().len(),
            1,
            "another topic must not hide the drop"
        );
    }
}

#[tokio::test]
async fn postgres_batch_is_planned_again_after_exactly_the_changes_that_affect_its_statements() {
    let db = AnyDatabase::Postgres(Postgres::create().await);
    db.run(
        "CREATE TABLE t (id int PRIMARY KEY, name varchar(9), other int); CREATE TABLE u (id int PRIMARY KEY); \
         CREATE FUNCTION pass() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END'; CREATE SEQUENCE s; \
         CREATE COLLATION loose (provider = icu, locale = 'und-u-ks-level1', deterministic = false)",
    )
    .await;
    let trips = RoundTrips::with_delay(Duration::ZERO);
    let mut sink = Sink::start(&proxied_url(&db, &trips), &UPSERT).await;
    let first = sink.rows("t", &names(), &[name(1, "a")]);
    sink.put(&first).await;

    for (statement, is_noticed) in [
        ("ANALYZE t", false),
        ("TRUNCATE t", false),
        ("CREATE INDEX ON t (name)", false),
        ("GRANT SELECT (name) ON t TO PUBLIC", false),
        ("ALTER TABLE t ALTER name TYPE varchar(10)", true),
        ("ALTER TABLE t ALTER name TYPE varchar(10) COLLATE loose", true),
        ("ALTER TABLE t ALTER name SET NOT NULL", true),
        ("ALTER TABLE t RENAME other TO extra", true),
        ("ALTER TABLE t ALTER extra SET DEFAULT 1", true),
        ("ALTER TABLE t ALTER extra SET DEFAULT nextval('s')", true),
        (
            "ALTER TABLE t ALTER id ADD GENERATED BY DEFAULT AS IDENTITY",
            true,
        ),
        ("CREATE UNIQUE INDEX second ON t (name)", true),
        ("DROP INDEX second", true),
        ("ALTER TABLE t ADD CONSTRAINT c CHECK (id > 0)", true),
        ("ALTER TABLE t DROP CONSTRAINT c", true),
        ("CREATE PUBLICATION p", true),
        ("DROP PUBLICATION p", true),
        ("ALTER TABLE u ADD FOREIGN KEY (id) REFERENCES t", true),
        (
            "CREATE TRIGGER g BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION pass()",
            true,
        ),
        ("DROP TRIGGER g ON t", true),
        ("ALTER TABLE t ENABLE ROW LEVEL SECURITY", true),
        ("ALTER TABLE t DISABLE ROW LEVEL SECURITY", true),
        ("CREATE TABLE child () INHERITS (t)", true),
        ("ANALYZE t", false),
        (
            "CREATE TRIGGER g BEFORE INSERT ON child FOR EACH ROW EXECUTE FUNCTION pass()",
            true,
        ),
    ] {
        db.run(statement).await;
        let records = sink.rows("t", &names(), &[name(1, "a")]);
        let sent = requests(&mut sink, &trips, &records).await;
        assert_eq!(is_planned_again(&sent), is_noticed, "{statement}");
    }
}

#[tokio::test]
async fn large_batch_with_a_bad_row_is_declined_without_writing_or_reporting() {
    for db in servers().await {
        db.run("CREATE TABLE t (id int PRIMARY KEY, name varchar(1))")
            .await;
        let mut sink = Sink::start(&db.url(), &[]).await;
        sink.context.set_large_batch(true);

        let too_long = sink.rows("t", &names(), &[name(1, "a"), name(2, "long")]);
        let without_value = [&too_long[..1], &sink.tombstones("t", &[1])].concat();
        for records in [&too_long, &without_value] {
            sink.put_once(records).await.unwrap_err();
            assert_eq!(sink.reported(), []);
            assert!(db.texts("SELECT name FROM t").await.is_empty());
        }

        sink.put_once(&too_long[..1]).await.unwrap();
        assert_eq!(db.texts("SELECT name FROM t").await, ["a"]);
    }
}
