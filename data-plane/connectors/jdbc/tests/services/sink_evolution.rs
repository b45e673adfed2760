//! Tests that tables follow the schema of change events.

use towpath_connect::data::logical;
use towpath_connect::{FindingKind, Schema, SchemaBuilder, SchemaRef, Severity, Type, Value};

use crate::databases::{AnyDatabase, MariaDb, Postgres, Sqlite, is_mysql};
use crate::ddl_proxy::DdlProxy;
use crate::events::{EVOLVE, SourceTable, assert_fails, decimal, rows, semantic, servers, start};
use crate::pipeline::DEADLINE;

fn with_default(schema: SchemaBuilder, default: impl Into<Value>) -> SchemaRef {
    schema.default_value(default.into()).build().unwrap()
}

fn text() -> SchemaBuilder {
    SchemaBuilder::new(Type::String)
}

#[tokio::test]
async fn changed_types_are_followed_and_older_events_still_fit() {
    let int = || Schema::required(Type::Int32);
    let old = SourceTable::new([
        ("price", int()),
        ("count", int()),
        ("code", int()),
        ("day", semantic(Type::Int32, "time.Date").build().unwrap()),
        ("rate", logical::decimal(1).build().unwrap()),
        ("ratio", Schema::required(Type::Float32)),
        (
            "flag",
            with_default(SchemaBuilder::new(Type::Boolean), Value::Boolean(false)),
        ),
    ]);
    let new = SourceTable::new([
        ("price", logical::decimal(2).build().unwrap()),
        ("count", Schema::required(Type::Int64)),
        ("code", Schema::required(Type::String)),
        (
            "day",
            semantic(Type::Int64, "time.MicroTimestamp").build().unwrap(),
        ),
        ("rate", logical::decimal(3).build().unwrap()),
        ("ratio", Schema::required(Type::Float64)),
        ("flag", int()),
    ]);
    let old_row = [
        Value::Int32(5),
        Value::Int32(6),
        Value::Int32(7),
        Value::Int32(1),
        decimal("0.5"),
        Value::Float32(0.25),
        Value::Boolean(true),
    ];
    let new_row = [
        decimal("19.99"),
        Value::Int64(5_000_000_000),
        "007".into(),
        Value::Int64(45_296_123_456),
        decimal("0.125"),
        Value::Float64(0.123_456_789_012),
        Value::Int32(300),
    ];
    let columns = "id, cast(price AS decimal(9,2)), count, code, left(concat(day), 19), \
         cast(rate AS decimal(9,3)), ratio, flag";
    for db in servers().await {
        let mut sink = start(&db, &[EVOLVE]).await;
        sink.put(&[old.event("r", 1, &old_row)]).await;
        sink.put(&[new.event("c", 2, &new_row), old.event("c", 3, &old_row)])
            .await;
        let expected = [
            "1 5.00 6 7 1970-01-02 00:00:00 0.500 0.25 1",
            "2 19.99 5000000000 007 1970-01-01 12:34:56 0.125 0.123456789012 300",
            "3 5.00 6 7 1970-01-02 00:00:00 0.500 0.25 1",
        ];
        assert_eq!(rows(&db, columns).await, expected);
    }
}

#[tokio::test]
async fn column_of_an_existing_table_is_widened_only_for_a_value_that_needs_it() {
    let source = SourceTable::new([
        ("name", Schema::required(Type::String)),
        ("price", logical::decimal(2).build().unwrap()),
        (
            "at",
            semantic(Type::String, "time.ZonedTimestamp").build().unwrap(),
        ),
    ]);
    for db in servers().await {
        db.run(
            "CREATE TABLE t (id int PRIMARY KEY, name varchar(3), price decimal(4,2), at timestamp(0) NULL)",
        )
        .await;
        let mut sink = start(&db, &[EVOLVE]).await;
        let short = ["abc".into(), decimal("99.99"), "2020-01-01T12:00:00Z".into()];
        sink.put(&[source.event("c", 1, &short)]).await;
        assert!(
            db.try_run("INSERT INTO t (id, name) VALUES (9, 'abcd')")
                .await
                .is_err()
        );

        let long = [
            "abcd".into(),
            decimal("100.01"),
            "2020-01-01T12:00:00.123456Z".into(),
        ];
        sink.put(&[source.event("c", 2, &long)]).await;
        assert_eq!(
            rows(&db, "id, name, price").await,
            ["1 abc 99.99", "2 abcd 100.01"]
        );
        assert!(rows(&db, "id, at").await[1].ends_with(":00.123456"));
    }
}

#[tokio::test]
async fn column_of_another_type_is_altered_before_it_stores_a_value_that_fits() {
    let db = AnyDatabase::Postgres(Postgres::create().await);
    let string = || Schema::required(Type::String);
    let source = SourceTable::new([
        ("ratio", Schema::required(Type::Float64)),
        ("data", string()),
        ("flag", string()),
        ("code", string()),
        ("token", semantic(Type::String, "data.Uuid").build().unwrap()),
    ]);
    let uuid = "0000000A-0000-0000-0000-000000000007";
    let events = [source.event(
        "c",
        1,
        &[
            Value::Float64(0.1),
            "hello".into(),
            "Yes".into(),
            uuid.into(),
            uuid.into(),
        ],
    )];
    let columns = "ratio, pg_typeof(ratio), data, flag, code, pg_typeof(token)";
    let create = "DROP TABLE IF EXISTS t; \
        CREATE TABLE t (id int PRIMARY KEY, ratio real, data bytea, flag boolean, code uuid, token uuid)";

    db.run(create).await;
    assert_fails(
        &mut start(&db, &[]).await,
        &events,
        &["\"data\"", "the type `text`"],
    )
    .await;
    db.run("ALTER TABLE t ALTER data TYPE text").await;
    start(&db, &[]).await.put(&events).await;
    assert_eq!(
        rows(&db, columns).await,
        [format!("0.1 real hello t {} uuid", uuid.to_lowercase())]
    );

    db.run(create).await;
    start(&db, &[EVOLVE]).await.put(&events).await;
    assert_eq!(
        rows(&db, columns).await,
        [format!("0.1 double precision hello Yes {uuid} uuid")]
    );
}

#[tokio::test]
async fn mysql_float_with_a_scale_is_widened_instead_of_rounding() {
    let db = AnyDatabase::MariaDb(MariaDb::create().await);
    db.run("CREATE TABLE t (id int PRIMARY KEY, f float(7,2), d double(10,2))")
        .await;
    let source = SourceTable::new(["f", "d"].map(|name| (name, Schema::required(Type::Float64))));
    let event = |id, double| [source.event("c", id, &[f64::from(19.99_f32), double].map(Value::Float64))];
    let mut sink = start(&db, &[("change.events.rounding", "reject")]).await;
    sink.put(&event(1, 2.5)).await;
    assert_fails(&mut sink, &event(2, 0.125), &["\"d\"", "DOUBLE"]).await;
    start(&db, &[EVOLVE]).await.put(&event(2, 0.125)).await;
    assert_eq!(rows(&db, "id, f, d").await, ["1 19.99 2.5", "2 19.99 0.125"]);
}

#[tokio::test]
async fn task_with_an_outdated_description_does_not_narrow_a_column() {
    let [int, long] =
        [Type::Int32, Type::Int64].map(|kind| SourceTable::new([("v", Schema::required(kind))]));
    let exact = SourceTable::new([("v", logical::decimal(2).build().unwrap())]);
    for db in servers().await {
        let (mut lagging, mut leading) = (start(&db, &[EVOLVE]).await, start(&db, &[EVOLVE]).await);
        lagging.put(&[int.event("c", 1, &[Value::Int32(1)])]).await;
        leading.put(&[exact.event("c", 3, &[decimal("19.99")])]).await;
        lagging
            .put(&[long.event("c", 2, &[Value::Int64(5_000_000_000)])])
            .await;
        let expected = ["1 1.00", "2 5000000000.00", "3 19.99"];
        assert_eq!(rows(&db, "id, cast(v AS decimal(20,2))").await, expected);
    }
}

#[tokio::test]
async fn added_column_gets_only_a_real_default_in_existing_rows() {
    let zero_uuid = "00000000-0000-0000-0000-000000000000";
    let uuid = "00000000-0000-0000-0000-000000000007";
    let unknown = [
        (
            "at",
            with_default(semantic(Type::Int64, "time.MicroTimestamp"), Value::Int64(0)),
            Value::Int64(1),
        ),
        (
            "token",
            with_default(semantic(Type::String, "data.Uuid").optional(), zero_uuid),
            uuid.into(),
        ),
        ("quote", with_default(text(), "it''s"), "x".into()),
        ("must", Schema::required(Type::Int32), Value::Int32(1)),
    ];
    for db in servers().await {
        let mut sink = start(&db, &[]).await;
        sink.put(&[SourceTable::new([]).event("r", 1, &[])]).await;
        let constant = SourceTable::new([("state", with_default(text(), "it's"))]);
        sink.put(&[constant.event("c", 2, &["paid".into()])]).await;
        assert_eq!(rows(&db, "id, state").await, ["1 it's", "2 paid"]);

        for (name, schema, value) in unknown.clone() {
            let mut source = SourceTable::new([(name, schema)]);
            source.connector = "mysql";
            let events = [source.event("u", 2, &[value])];
            assert_fails(&mut sink, &events, &[name, "backfill", "change.events.evolve"]).await;
            start(&db, &[EVOLVE, ("auto.evolve", "false")])
                .await
                .put(&events)
                .await;
            let filled = format!("SELECT concat(id) FROM t WHERE {name} IS NOT NULL");
            assert_eq!(db.texts(&filled).await, ["2"], "{name}");
        }

        let mut literals = SourceTable::new([
            ("path", with_default(text(), r"C:\tmp''")),
            ("clock", with_default(text(), "00:00:00")),
        ]);
        let values = ["a".into(), "b".into()];
        literals.connector = "mysql";
        assert_fails(
            &mut start(&db, &[]).await,
            &[literals.event("u", 2, &values)],
            &["path", "backfill"],
        )
        .await;
        literals.connector = "postgresql";
        start(&db, &[])
            .await
            .put(&[literals.event("u", 2, &values)])
            .await;
        assert_eq!(
            rows(&db, "id, path, clock").await,
            [r"1 C:\tmp'' 00:00:00", "2 a b"]
        );
    }
}

#[tokio::test]
async fn dropped_and_optional_columns_become_nullable_and_keep_their_values() {
    let required = || Schema::required(Type::String);
    let old = SourceTable::new([("name", required()), ("gone", required())]);
    let new = SourceTable::new([("name", Schema::optional(Type::String))]);
    for db in servers().await {
        let events = [
            old.event("r", 1, &["a".into(), "b".into()]),
            new.event("c", 2, &[Value::Null]),
        ];
        start(&db, &[EVOLVE]).await.put(&events).await;
        assert_eq!(rows(&db, "id, name, gone").await, ["1 a b", "2"]);
    }
}

#[tokio::test]
async fn mysql_column_keeps_its_collation_and_default_when_it_is_altered() {
    let db = AnyDatabase::MariaDb(MariaDb::create().await);
    db.run(
        "CREATE TABLE t (id int PRIMARY KEY, `a``b` varchar(9) COLLATE latin1_bin NOT NULL DEFAULT ' NOT NULL', \
         name varchar(1) COLLATE latin1_bin)",
    )
    .await;
    let source = SourceTable::new([
        ("a`b", Schema::optional(Type::String)),
        ("name", Schema::optional(Type::String)),
    ]);
    let event = source.event("c", 1, &[Value::Null, "long".into()]);
    start(&db, &[EVOLVE]).await.put(&[event]).await;
    db.run("INSERT INTO t (id) VALUES (2)").await;
    assert_eq!(rows(&db, "id, `a``b`, name").await, ["1 long", "2  NOT NULL"]);
    let collations = db.texts("SELECT concat_ws(' ', collation(`a``b`), collation(name)) FROM t LIMIT 1");
    assert_eq!(collations.await, ["latin1_bin latin1_bin"]);
}

#[tokio::test]
async fn key_change_is_applied_between_the_events_of_one_batch() {
    let name = || ("name", Schema::required(Type::String));
    let old = SourceTable::new([name()]);
    let mut new = SourceTable::new([("tenant", with_default(text(), "a")), name()]);
    new.key_length = 2;
    for db in servers().await {
        let events = [
            old.event("c", 1, &["one".into()]),
            old.event("c", 2, &["two".into()]),
            old.event("d", 2, &["two".into()]),
            new.event("c", 1, &["b".into(), "other".into()]),
            new.event("u", 1, &["a".into(), "changed".into()]),
        ];
        start(&db, &[]).await.put(&events[..1]).await;
        assert_fails(
            &mut start(&db, &[]).await,
            &events,
            &["(id, tenant)", "change.events.evolve"],
        )
        .await;
        let mut unordered = start(&db, &[EVOLVE, ("tasks.max", "2")]).await;
        assert_fails(&mut unordered, &events, &["key change", "other tasks"]).await;

        start(&db, &[EVOLVE]).await.put(&events).await;
        assert_eq!(rows(&db, "id, tenant, name").await, ["1 a changed", "1 b other"]);
    }
}

#[tokio::test]
async fn retry_after_a_key_change_skips_the_events_with_the_old_key() {
    let old = SourceTable::new([("tenant", Schema::required(Type::Int32))]);
    let mut new = old.clone();
    new.key_length = 2;
    let mut other = SourceTable::new([]);
    other.name = "later";
    other.topic = "shop.public.later";
    let entries = [
        EVOLVE,
        ("table.name.format", "${source.table}"),
        ("auto.create", "false"),
        ("max.retries", "1"),
    ];

    for db in servers().await {
        db.run("CREATE TABLE t (id int PRIMARY KEY, tenant int)").await;
        let events = [
            old.event("c", 1, &[Value::Int32(1)]),
            new.event("c", 1, &[Value::Int32(2)]),
            other.event("c", 1, &[]),
        ];
        let mut sink = start(&db, &entries).await;
        let error = sink.put_once(&events).await.unwrap_err();
        assert_eq!(error.kind(), towpath_connect::ErrorKind::Retriable);
        assert_eq!(rows(&db, "id, tenant").await, ["1 1"]);

        // The old key could not be restored with this row.
        db.run("CREATE TABLE later (id int PRIMARY KEY); INSERT INTO t VALUES (1, 3)")
            .await;
        sink.put_once(&events).await.unwrap();
        assert_eq!(rows(&db, "id, tenant").await, ["1 1", "1 2", "1 3"]);
    }
}

#[tokio::test]
async fn event_with_a_new_key_waits_for_its_parent() {
    let old = SourceTable::new([("tenant", Schema::required(Type::Int32))]);
    let mut new = old.clone();
    new.key_length = 2;
    for db in servers().await {
        db.run("CREATE TABLE parent (id int PRIMARY KEY); INSERT INTO parent VALUES (1)")
            .await;
        db.run(
            "CREATE TABLE t (id int PRIMARY KEY, tenant int, FOREIGN KEY (tenant) REFERENCES parent (id))",
        )
        .await;
        let events = [
            old.event("c", 1, &[Value::Int32(1)]),
            new.event("c", 1, &[Value::Int32(2)]),
        ];
        let mut sink = start(
            &db,
            &[EVOLVE, ("max.retries", "100000"), ("retry.backoff.ms", "10")],
        )
        .await;
        sink.put_once(&events).await.unwrap();
        assert_eq!(rows(&db, "id, tenant").await, ["1 1"]);
        // The old key could not be restored with this row.
        db.run("INSERT INTO parent VALUES (2), (3); INSERT INTO t VALUES (1, 3)")
            .await;
        let retried = async {
            while rows(&db, "id, tenant").await != ["1 1", "1 2", "1 3"] {
                sink.put(&[]).await;
            }
        };
        tokio::time::timeout(DEADLINE, retried).await.unwrap();
    }
}

#[tokio::test]
async fn sqlite_error_for_a_new_required_column_does_not_recommend_an_unsupported_setting() {
    let db = AnyDatabase::Sqlite(Sqlite::create());
    let mut sink = start(&db, &[]).await;
    sink.put(&[SourceTable::new([]).event("r", 1, &[])]).await;
    let source = SourceTable::new([("must", Schema::required(Type::Int32))]);
    let events = [source.event("c", 2, &[Value::Int32(1)])];
    assert_fails(&mut sink, &events, &["existing rows; add the columns by hand"]).await;
}

#[tokio::test]
async fn added_serial_column_is_a_gap_but_a_constant_default_is_not() {
    let db = AnyDatabase::Postgres(Postgres::create().await);
    let mut sink = start(&db, &[]).await;
    sink.put(&[SourceTable::new([]).event("r", 1, &[])]).await;
    let event = |name, default, op, id, value| {
        let schema = with_default(SchemaBuilder::new(Type::Int32), Value::Int32(default));
        [SourceTable::new([(name, schema)]).event(op, id, &[Value::Int32(value)])]
    };
    sink.put(&event("views", 0, "c", 2, 0)).await;
    sink.put(&event("level", 5, "u", 2, 6)).await;
    assert_eq!(sink.task.findings(), []);

    sink.put(&event("number", 0, "u", 2, 2)).await;
    let finding = sink.task.findings().remove(0);
    assert_eq!(finding.kind, FindingKind::NeedsBackfill);
    assert!(
        finding.gaps.is_some() && finding.message.contains("\"number\""),
        "{finding}"
    );

    // A repair corrects the row, and does not reopen the gap.
    sink.put(&event("number", 0, "r", 1, 1)).await;
    assert_eq!(rows(&db, "id, number").await, ["1 1", "2 2"]);
    assert_eq!(sink.task.findings(), [finding]);

    // The zero in a delete event only stands in for a value that the log omits.
    sink.put(&event("ticket", 0, "d", 2, 0)).await;
    assert!(sink.task.findings()[0].message.contains("\"ticket\""));
}

#[tokio::test]
async fn added_nullable_column_with_a_default_of_zero_is_no_gap() {
    let db = AnyDatabase::Postgres(Postgres::create().await);
    let mut sink = start(&db, &[]).await;
    sink.put(&[SourceTable::new([]).event("r", 1, &[])]).await;
    let schema = with_default(SchemaBuilder::new(Type::Int32).optional(), Value::Int32(0));
    sink.put(&[SourceTable::new([("c", schema)]).event("c", 2, &[Value::Int32(5)])])
        .await;
    assert_eq!(rows(&db, "id, c").await, ["1 0", "2 5"]);
    let finding = sink.task.findings().remove(0);
    assert!(
        finding.severity == Severity::Notice && finding.gaps.is_none(),
        "{finding}"
    );
}

#[tokio::test]
async fn mysql_tables_are_copied_instead_of_rebuilt_in_place() {
    let db = MariaDb::create().await;
    let proxy = DdlProxy::start(&db).await;
    let db = AnyDatabase::MariaDb(db);
    // A compressed table gets no column instantly.
    db.run("CREATE TABLE t (id int PRIMARY KEY, a int NOT NULL) ROW_FORMAT = COMPRESSED")
        .await;
    let mut sink = start(&db, &[EVOLVE, ("connection.url", &proxy.url)]).await;
    let source = SourceTable::new([("b", Schema::optional(Type::Int32))]);
    sink.put(&[source.event("c", 1, &[Value::Int32(2)])]).await;

    assert_eq!(rows(&db, "id, a, b").await, ["1 2"]);
    let requests = proxy.take_requests();
    assert_eq!(requests.len(), if is_mysql() { 3 } else { 2 }, "{requests:?}");
    assert!(requests[0].contains("INSTANT"), "{requests:?}");
    assert!(
        requests[1..].iter().all(|sql| sql.contains("COPY")),
        "{requests:?}"
    );
}
