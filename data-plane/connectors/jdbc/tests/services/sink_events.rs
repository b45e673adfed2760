//! Tests that change events are applied exactly or refused.

use std::sync::Arc;

use towpath_connect::data::logical;
use towpath_connect::{Map, Schema, SchemaBuilder, Severity, TopicPartition, Type, Value};

use crate::databases::{AnyDatabase, MariaDb, Postgres};
use crate::events::{EVOLVE, SourceTable, assert_fails, decimal, rows, semantic, servers, start};
use crate::kafka::{KAFKA, Kafka};
use crate::sink_missing_rows::{MISSING, gaps};

const UNCHANGED: &str = "__debezium_unavailable_value";
const SINGLE_SOURCE: (&str, &str) = ("change.events.single.source", "true");

fn partition(topic: &str, partition: i32) -> TopicPartition {
    TopicPartition {
        topic: topic.into(),
        partition,
    }
}

#[tokio::test]
async fn value_that_would_be_narrowed_is_refused_until_its_column_is_widened() {
    let source = SourceTable::new([
        ("price", logical::decimal(2).build().unwrap()),
        ("day", semantic(Type::Int64, "time.Timestamp").build().unwrap()),
    ]);
    let event = |id, price, millis| [source.event("c", id, &[decimal(price), Value::Int64(millis)])];
    for db in servers().await {
        db.run("CREATE TABLE t (id int PRIMARY KEY, price int, day date)")
            .await;
        let words = ["\"price\"", "table \"t\"", "DECIMAL", "change.events.evolve"];
        assert_fails(&mut start(&db, &[]).await, &event(2, "19.99", 0), &words).await;
        assert_fails(&mut start(&db, &[]).await, &event(2, "1.00", 1000), &["\"day\""]).await;

        let mut sink = start(&db, &[]).await;
        sink.put(&event(1, "5.00", 0)).await;
        db.run(match db {
            AnyDatabase::Postgres(_) => "ALTER TABLE t ALTER price TYPE decimal(9,2)",
            _ => "ALTER TABLE t MODIFY price decimal(9,2)",
        })
        .await;
        sink.put(&event(2, "19.99", 0)).await;
        assert_eq!(
            rows(&db, "id, price, day").await,
            ["1 5.00 1970-01-01", "2 19.99 1970-01-01"]
        );
    }
}

#[tokio::test]
async fn column_that_the_user_defined_rounds_with_a_finding() {
    let source = SourceTable::new([
        ("price", logical::decimal(3).build().unwrap()),
        (
            "at",
            semantic(Type::Int64, "time.MicroTimestamp").build().unwrap(),
        ),
    ]);
    let event = |id| [source.event("c", id, &[decimal("1.234"), Value::Int64(864_000_123_456)])];
    for db in servers().await {
        db.run("CREATE TABLE t (id int PRIMARY KEY, price decimal(5,2), at timestamp(3) NULL)")
            .await;
        let mut strict = start(&db, &[("change.events.rounding", "reject")]).await;
        assert_fails(&mut strict, &event(1), &["`change.events.rounding=allow`"]).await;
        let mut sink = start(&db, &[]).await;
        sink.put(&event(1)).await;
        let findings = sink.task.findings();
        let severities = Vec::from_iter(findings.iter().map(|finding| finding.severity));
        assert_eq!(severities, [Severity::Degraded; 2]);

        let advised = findings[0]
            .fix
            .split('`')
            .nth(1)
            .unwrap()
            .split_once('=')
            .unwrap();
        let mut sink = start(&db, &[advised]).await;
        sink.put(&event(2)).await;
        assert_eq!(sink.task.findings(), []);
        assert_eq!(
            rows(&db, "id, price, right(concat(at), 6)").await,
            ["1 1.23 00.123", "2 1.23 00.123"]
        );

        // The other fix: widen the columns, restart the task and backfill the table.
        db.run(match db {
            AnyDatabase::Postgres(_) => {
                "ALTER TABLE t ALTER price TYPE decimal(6,3), ALTER at TYPE timestamp(6)"
            }
            _ => "ALTER TABLE t MODIFY price decimal(6,3), MODIFY at timestamp(6) NULL",
        })
        .await;
        let mut sink = start(&db, &[]).await;
        sink.put(&[event(1), event(2)].concat()).await;
        assert_eq!(sink.task.findings(), []);
        assert_eq!(
            rows(&db, "price, right(concat(at), 6)").await,
            ["1.234 123456"; 2]
        );
    }
}

#[tokio::test]
async fn truncation_with_several_tasks_depends_on_what_the_others_can_read() {
    let db = AnyDatabase::Postgres(Postgres::create().await);
    let source = SourceTable::new([]);
    let task = async |topics: &'static [&'static str], partitions| {
        let sink = start(&db, &[("tasks.max", "2")]).await;
        sink.context.set_consumer_group(Arc::new(Kafka {
            topics,
            partitions,
            ..KAFKA
        }));
        sink
    };
    let events = [
        source.event("c", 1, &[]),
        source.truncation(),
        source.event("c", 2, &[]),
    ];
    assert_fails(
        &mut task(&["shop.public.t"], 2).await,
        &events,
        &["several partitions"],
    )
    .await;
    assert_fails(
        &mut task(&["shop.public.t", "shop.archive.t"], 1).await,
        &events,
        &["are merged"],
    )
    .await;
    // Another task may route the second topic to the same table.
    let entries = [
        ("tasks.max", "2"),
        ("table.name.format", "${topic}"),
        ("transforms", "route"),
    ];
    let mut routing = start(&db, &entries).await;
    routing.context.set_consumer_group(Arc::new(Kafka {
        topics: &["shop.public.t", "shop.public.t_eu"],
        ..KAFKA
    }));
    let mut routed = source.truncation();
    routed.record.topic = "t".into();
    assert_fails(&mut routing, &[routed], &["are merged"]).await;
    task(&["shop.public.t"], 1).await.put(&events).await;
    assert_eq!(rows(&db, "id").await, ["2"]);
}

#[tokio::test]
async fn double_keeps_all_its_digits_in_a_decimal_column() {
    let source = SourceTable::new([("v", Schema::required(Type::Float64))]);
    for db in servers().await {
        db.run("CREATE TABLE t (id int PRIMARY KEY, v decimal(20,17))")
            .await;
        let event = source.event("c", 1, &[Value::Float64(0.1 + 0.2)]);
        start(&db, &[]).await.put(&[event]).await;
        assert_eq!(rows(&db, "v").await, ["0.30000000000000004"]);
    }
}

#[tokio::test]
async fn boolean_that_was_a_number_in_the_snapshot_is_written_to_the_same_column() {
    let [snapshot, redeclared] =
        [Type::Int8, Type::Boolean].map(|kind| SourceTable::new([("live", Schema::required(kind))]));
    for db in servers().await {
        let events = [
            snapshot.event("r", 1, &[Value::Int8(0)]),
            redeclared.event("c", 2, &[Value::Boolean(true)]),
        ];
        start(&db, &[]).await.put(&events).await;
        assert_eq!(rows(&db, "id, live").await, ["1 0", "2 1"]);
    }
}

#[tokio::test]
async fn truncation_is_refused_unless_it_is_ordered_with_all_rows_of_its_table() {
    let db = AnyDatabase::Postgres(Postgres::create().await);
    let source = SourceTable::new([]);
    let mut merged = source.clone();
    (merged.name, merged.topic) = ("t_1", "shop.public.t");
    start(&db, &[]).await.put(&[source.event("c", 1, &[])]).await;
    for (entries, other, events, reason) in [
        (
            &[SINGLE_SOURCE][..],
            partition(source.topic, 1),
            vec![source.truncation()],
            "several partitions",
        ),
        (
            &[("tasks.max", "3")],
            partition(source.topic, 0),
            vec![source.truncation()],
            "other tasks",
        ),
        (
            &[],
            partition("shop.archive.t", 0),
            vec![source.truncation()],
            "are merged",
        ),
        (
            &[],
            partition(source.topic, 0),
            vec![merged.truncation()],
            "are merged",
        ),
        (
            &[SINGLE_SOURCE],
            partition(source.topic, 0),
            vec![merged.event("c", 2, &[]), source.truncation()],
            "another source table",
        ),
    ] {
        let mut sink = start(&db, entries).await;
        sink.task
            .open(&[partition(source.topic, 0), other])
            .await
            .unwrap();
        assert_fails(&mut sink, &events, &["truncate", "table \"t\"", reason]).await;
        assert_eq!(rows(&db, "id").await, ["1"], "{reason}");
    }

    let mut sink = start(&db, &[("change.events.truncate", "false"), ("tasks.max", "3")]).await;
    sink.put(&[source.truncation(), source.event("c", 2, &[])]).await;
    assert_eq!(rows(&db, "id").await, ["1", "2"]);

    db.run("ALTER TABLE t ADD \"__dbz__physicalTableIdentifier\" text")
        .await;
    assert_fails(
        &mut start(&db, &[]).await,
        &[source.truncation()],
        &["another source table"],
    )
    .await;
}

#[tokio::test]
async fn truncation_of_a_table_with_its_own_partition_keeps_later_rows() {
    let source = SourceTable::new([]);
    for db in servers().await {
        for entries in [&[][..], &[SINGLE_SOURCE, ("tasks.max", "3")]] {
            let mut sink = start(&db, entries).await;
            sink.task.open(&[partition(source.topic, 0)]).await.unwrap();
            sink.put(&[
                source.event("c", 1, &[]),
                source.truncation(),
                source.event("c", 2, &[]),
            ])
            .await;
            assert_eq!(rows(&db, "id").await, ["2"]);
        }
    }
}

#[tokio::test]
async fn delete_by_a_part_of_the_key_fails_the_task() {
    let source = SourceTable::new([]);
    for db in servers().await {
        db.run("CREATE TABLE t (id int, login int, PRIMARY KEY (id, login))")
            .await;
        db.run("INSERT INTO t VALUES (1, 1), (1, 2)").await;
        for entry in [("insert.mode", "upsert"), ("insert.mode", "insert"), EVOLVE] {
            let mut sink = start(&db, &[entry]).await;
            assert_fails(&mut sink, &[source.event("d", 1, &[])], &["table \"t\"", "key"]).await;
            assert_eq!(rows(&db, "id, login").await, ["1 1", "1 2"]);
        }
    }
}

#[tokio::test]
async fn key_of_events_may_be_a_unique_index_or_the_key_of_a_versioned_table() {
    let postgres = AnyDatabase::Postgres(Postgres::create().await);
    let mariadb = AnyDatabase::MariaDb(MariaDb::create_on_mariadb().await);
    let source = SourceTable::new([]);
    for (db, definition) in [
        (
            &postgres,
            "(n serial PRIMARY KEY, id int, UNIQUE (id) INCLUDE (n))",
        ),
        (&mariadb, "(id int PRIMARY KEY) WITH SYSTEM VERSIONING"),
        (
            &mariadb,
            "(id int PRIMARY KEY, s timestamp(6) AS ROW START, e timestamp(6) AS ROW END, \
             PERIOD FOR SYSTEM_TIME (s, e)) WITH SYSTEM VERSIONING",
        ),
    ] {
        db.run(&format!("DROP TABLE IF EXISTS t; CREATE TABLE t {definition}"))
            .await;
        let events = [
            source.event("c", 1, &[]),
            source.event("c", 2, &[]),
            source.event("d", 1, &[]),
        ];
        start(db, &[]).await.put(&events).await;
        assert_eq!(rows(db, "id").await, ["2"], "{definition}");
    }
}

#[tokio::test]
async fn unchanged_large_values_survive_in_every_type_that_has_a_placeholder() {
    let array = |element| SchemaBuilder::array(element).build().unwrap();
    let text = || Schema::required(Type::String);
    let source = SourceTable::new([
        ("views", Schema::required(Type::Int32)),
        ("body", text()),
        ("data", Schema::required(Type::Bytes)),
        ("words", array(text())),
        (
            "uuids",
            array(semantic(Type::String, "data.Uuid").build().unwrap()),
        ),
        ("numbers", array(Schema::required(Type::Int64))),
        ("tags", semantic(Type::String, "data.Json").build().unwrap()),
        ("pairs", SchemaBuilder::map(text(), text()).build().unwrap()),
    ]);
    let row = |views, text: &'static str, uuid: &str| {
        [
            Value::Int32(views),
            text.into(),
            Value::Bytes(text.into()),
            Value::Array(vec![text.into()]),
            Value::Array(vec![uuid.into()]),
            Value::Array(text.bytes().map(|byte| Value::Int64(byte.into())).collect()),
            Value::string(format!(r#"{{"{text}":"{text}"}}"#)),
            Value::Map(Map::from_entries(vec![(text.into(), text.into())])),
        ]
    };
    let stored = row(0, "a", "00000000-0000-0000-0000-000000000007");
    let unchanged = row(1, UNCHANGED, "b68a35a7-17ad-35b3-af2a-ae46edb4545a");
    let large = "body, data, words, uuids, numbers, tags, pairs";
    for db in servers().await {
        let mut sink = start(&db, &[]).await;
        sink.put(&[source.event("c", 1, &stored)]).await;
        let before = rows(&db, large).await;
        sink.put(&[source.event("u", 1, &unchanged)]).await;
        assert_eq!(
            (rows(&db, "views").await, rows(&db, large).await),
            (vec!["1".to_owned()], before)
        );

        let new_key = [source.event("d", 1, &stored), source.event("c", 2, &unchanged)];
        assert_fails(&mut sink, &new_key, &["\"body\"", "REPLICA IDENTITY FULL"]).await;
    }
}

#[tokio::test]
async fn missing_row_is_told_from_a_skipped_or_empty_update() {
    let source = SourceTable::new([
        ("views", Schema::required(Type::Int32)),
        ("body", Schema::optional(Type::String)),
    ]);
    let update = |id| [source.event("u", id, &[Value::Int32(5), UNCHANGED.into()])];

    for db in AnyDatabase::create_all().await {
        db.run(
            "CREATE TABLE t (id int PRIMARY KEY, views int, body text); INSERT INTO t VALUES (1, 5, 'long')",
        )
        .await;
        if matches!(db, AnyDatabase::Postgres(_)) {
            db.run("CREATE TRIGGER z BEFORE UPDATE ON t FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger()")
                .await;
        }

        for fields in ["", "body"] {
            let mut sink = start(&db, &[("fields.whitelist", fields)]).await;
            sink.put(&update(1)).await;
            assert_eq!(gaps(&sink), []);
            sink.put(&update(2)).await;
            assert_eq!(gaps(&sink), [MISSING]);
        }
        start(&db, &[("insert.mode", "update")])
            .await
            .put(&update(2))
            .await;
        assert_eq!(rows(&db, "id, views, body").await, ["1 5 long"]);

        start(&db, &[("unavailable.value.placeholder", "")])
            .await
            .put(&update(1))
            .await;
        assert_eq!(rows(&db, "body").await, [UNCHANGED]);
    }
}

#[tokio::test]
async fn smaller_key_of_the_table_can_be_selected_with_pk_fields() {
    let mut source = SourceTable::new([("tenant", Schema::required(Type::Int32))]);
    source.key_length = 2;
    for db in servers().await {
        db.run("CREATE TABLE t (id int PRIMARY KEY, tenant int)").await;
        let events = [source.event("c", 1, &[Value::Int32(2)])];
        assert_fails(&mut start(&db, &[]).await, &events, &["`pk.fields`"]).await;
        start(&db, &[("pk.fields", "id")]).await.put(&events).await;
        assert_eq!(rows(&db, "id, tenant").await, ["1 2"]);
    }
}

#[tokio::test]
async fn infinite_dates_and_timestamps_stay_infinite() {
    let db = AnyDatabase::Postgres(Postgres::create().await);
    let source = SourceTable::new([
        (
            "micros",
            semantic(Type::Int64, "time.MicroTimestamp").build().unwrap(),
        ),
        ("millis", logical::timestamp().build().unwrap()),
        ("day", semantic(Type::Int32, "time.Date").build().unwrap()),
    ]);
    let event = |id, micros, millis, days| {
        source.event(
            "c",
            id,
            &[Value::Int64(micros), Value::Instant(millis), Value::Int32(days)],
        )
    };
    let events = [
        event(1, i64::MAX, 9_223_372_036_825_200_000, 2_146_033_979),
        event(2, i64::MIN, -9_223_372_036_832_400_000, -2_147_472_691),
    ];
    start(&db, &[]).await.put(&events).await;
    let expected = ["1 infinity infinity infinity", "2 -infinity -infinity -infinity"];
    assert_eq!(rows(&db, "id, micros, millis, day").await, expected);
}
