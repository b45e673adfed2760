//! Debezium's sink class: its settings, and the values that its JAR gets wrong. An end-to-end test compares the other
//! values with the JAR's.

use towpath_connect::data::logical;
use towpath_connect::{
    ConfigMap, ConnectRecord, Schema, SchemaBuilder, SchemaRef, SinkRecord, TimestampType, TopicPartition,
    Type, Value,
};
use towpath_testkit::Services;

use crate::databases::{AnyDatabase, MariaDb, Postgres, mysql_service};
use crate::events::{
    SourceTable, assert_fails, column_type, decimal, point, rows, semantic, servers, structure,
};
use crate::sinks::{CONFLUENT, DEBEZIUM, Sink, connector, name, names, plugin};
use crate::timestamp_bounds::zone_of_berlin;

const PLACEHOLDER: &str = "__debezium_unavailable_value";

/// Starts a sink that upserts into the table `t`. It neither retries nor tolerates errors.
async fn start(db: &AnyDatabase, entries: &[(&str, &str)]) -> Sink {
    let common = [
        ("collection.name.format", "t"),
        ("insert.mode", "upsert"),
        ("primary.key.mode", "record_key"),
        ("schema.evolution", "basic"),
        ("flush.max.retries", "0"),
    ];
    Sink::start_class(DEBEZIUM, &db.url(), &[&common, entries].concat(), false).await
}

fn text_table() -> SourceTable {
    SourceTable::new([("name", Schema::optional(Type::String))])
}

fn record(topic: &str, schema_name: &str) -> SinkRecord {
    let (schema, value) = structure(
        schema_name,
        &[("n", Schema::required(Type::Int32))],
        &[Value::Int32(1)],
    );
    let mut record = ConnectRecord::of_value(topic.into(), Some(schema), value);
    (record.key_schema, record.key) = (record.value_schema.clone(), record.value.clone());
    SinkRecord::new(record, 0, 0, TimestampType::CreateTime)
}

#[tokio::test]
async fn debezium_class_skips_deletes_and_truncations_until_each_is_enabled() {
    for db in servers().await {
        let table = text_table();
        let mut sink = start(&db, &[]).await;
        let mut records = vec![
            table.event("c", 1, &["a".into()]),
            table.event("d", 1, &["a".into()]),
            table.truncation(),
        ];
        records.extend(sink.tombstones(table.topic, &[1]));
        sink.put(&records).await;
        assert_eq!(rows(&db, "id, name").await, ["1 a"]);

        let mut sink = start(&db, &[("truncate.enabled", "true")]).await;
        sink.put(&[table.truncation(), table.event("c", 2, &["b".into()])])
            .await;
        assert_eq!(rows(&db, "id, name").await, ["2 b"]);
        let mut unordered = text_table();
        unordered.partition = 1;
        let words = ["several partitions", "`truncate.enabled` to `false`"];
        assert_fails(&mut sink, &[unordered.truncation()], &words).await;

        let mut sink = start(&db, &[("delete.enabled", "true")]).await;
        let tombstones = sink.tombstones(table.topic, &[2]);
        sink.put(&tombstones).await;
        assert_eq!(rows(&db, "id").await, [""; 0]);
    }
}

#[tokio::test]
async fn skipped_delete_is_a_known_loss_unless_it_was_chosen_or_the_table_is_a_history() {
    let db = AnyDatabase::Postgres(Postgres::create().await);
    let table = text_table();
    for (entries, is_loss, row_count) in [
        (&[][..], true, 1),
        (&[("delete.enabled", "false")], false, 1),
        (&[("delete.enabled", "true")], false, 0),
        (
            &[("insert.mode", "insert"), ("primary.key.mode", "none")],
            false,
            1,
        ),
        (&[("primary.key.mode", "kafka")], false, 1),
    ] {
        db.run("DROP TABLE IF EXISTS t").await;
        let mut sink = start(&db, entries).await;
        sink.put(&[table.event("c", 1, &["a".into()])]).await;
        assert_eq!(sink.task.findings(), []);

        sink.put(&[table.event("d", 1, &["a".into()])]).await;
        let findings = sink.task.findings();
        assert_eq!(findings.len(), usize::from(is_loss), "{entries:?}");
        for finding in findings {
            assert!(
                finding.needs_resync && finding.message.contains("`delete.enabled`"),
                "{finding:?}"
            );
        }
        assert_eq!(rows(&db, "id").await.len(), row_count, "{entries:?}");
    }
}

#[tokio::test]
async fn debezium_class_accepts_passthrough_names_and_validate_only() {
    let db = AnyDatabase::Postgres(Postgres::create().await);
    let entries = [
        ("collection.name.format", "${topic}"),
        (
            "collection.naming.strategy",
            "io.debezium.sink.naming.PassthroughCollectionNamingStrategy",
        ),
        ("schema.evolution", "validate-only"),
    ];
    assert_eq!(
        (plugin(DEBEZIUM).config_def)().warnings(&entries.into_iter().collect()),
        []
    );
    let events = [text_table().event("c", 1, &["a".into()])];

    assert_fails(
        &mut start(&db, &entries).await,
        &events,
        &["\"public.t\" does not exist"],
    )
    .await;
    db.run("CREATE TABLE t (id int PRIMARY KEY, name text)").await;
    start(&db, &entries).await.put(&events).await;

    assert_eq!(rows(&db, "id, name").await, ["1 a"]);
}

#[tokio::test]
async fn debezium_class_stores_a_geometry_as_json_without_postgis() {
    let db = AnyDatabase::Postgres(Postgres::create().await);
    let fields = [("wkb", Schema::required(Type::Bytes))];
    let (schema, value) = structure(
        "io.debezium.data.geometry.Geometry",
        &fields,
        &[Value::Bytes(vec![1, 2].into())],
    );

    let table = SourceTable::new([("area", schema)]);
    start(&db, &[]).await.put(&[table.event("c", 1, &[value])]).await;

    assert_eq!(rows(&db, "area").await, [r#"{"wkb": "AQI="}"#]);
}

#[tokio::test]
async fn debezium_class_names_tables_and_filters_fields() {
    for db in servers().await {
        let quote = if matches!(db, AnyDatabase::Postgres(_)) {
            '"'
        } else {
            '`'
        };
        let table = SourceTable::new([
            ("Order", Schema::optional(Type::Int32)),
            ("secret", Schema::optional(Type::Int32)),
        ]);
        let event = table.event("c", 1, &[Value::Int32(2), Value::Int32(3)]);
        let entries = [
            ("collection.name.format", "Copy_${topic}"),
            ("table.name.format", "ignored"),
            ("quote.identifiers", "true"),
            ("primary.key.fields", "other_id,id"),
            ("field.include.list", "id, shop.public.t:Order, other:secret"),
        ];
        start(&db, &entries).await.put(std::slice::from_ref(&event)).await;
        let query = "SELECT concat_ws(' ', id, \"Order\") FROM \"Copy_shop_public_t\""
            .replace('"', &quote.to_string());
        assert_eq!(db.texts(&query).await, ["1 2"]);
        let secret = format!("SELECT secret FROM {quote}Copy_shop_public_t{quote}");
        assert!(db.try_run(&secret).await.is_err());

        let mut sink = start(&db, &[("field.exclude.list", "id")]).await;
        assert_fails(
            &mut sink,
            std::slice::from_ref(&event),
            &["no field for the primary key"],
        )
        .await;

        let entries = [
            ("collection.name.format", "${source.table}"),
            ("primary.key.mode", "kafka"),
            ("primary.key.fields", "id"),
        ];
        let heartbeat = record("beats", "io.debezium.connector.common.Heartbeat");
        start(&db, &entries).await.put(&[heartbeat, event]).await;
        assert_eq!(
            rows(&db, "__connect_topic, id, secret").await,
            ["shop.public.t 1 3"]
        );
    }
}

#[tokio::test]
async fn debezium_class_errors_name_its_own_keys() {
    let db = AnyDatabase::Postgres(Postgres::create().await);
    let mut sink = start(&db, &[("schema.evolution", "none")]).await;
    let event = text_table().event("c", 1, &["a".into()]);
    assert_fails(&mut sink, &[event], &["\"t\"", "`schema.evolution` to `basic`"]).await;
    let ddl = record("shop", "io.debezium.connector.mysql.SchemaChangeValue");
    assert_fails(&mut sink, &[ddl], &["schema change event", "\"shop\""]).await;
    let mut keyless = sink.rows("t", &names(), &[name(1, "a")]);
    keyless[0].record.key = Value::Null;
    assert_fails(&mut sink, &keyless, &["`primary.key.mode`"]).await;
}

#[tokio::test]
async fn debezium_class_keeps_nulls_and_unchanged_values_and_never_rounds_flattened_records() {
    for db in servers().await {
        let priced = |scale| {
            let label = SchemaBuilder::new(Type::String)
                .optional()
                .default_value("none".into());
            let schema = SchemaBuilder::new_struct()
                .field("id", Schema::required(Type::Int32))
                .field("body", Schema::required(Type::String))
                .field("label", label.build().unwrap())
                .field("day", semantic(Type::Int32, "time.Date").build().unwrap())
                .field("price", logical::decimal(scale).build().unwrap());
            schema.build().unwrap()
        };
        let row = |body: &str, price| {
            vec![
                Value::Int32(1),
                body.into(),
                Value::Null,
                Value::Int32(19_782),
                decimal(price),
            ]
        };
        let mut sink = start(&db, &[]).await;
        let records = sink.rows("t", &priced(0), &[row("long", "1"), row(PLACEHOLDER, "1999")]);
        sink.put(&records).await;
        assert_eq!(
            rows(&db, "body, label, day, price").await,
            ["long 2024-02-29 1999"]
        );

        let finer = sink.rows("t", &priced(2), &[row("long", "19.99")]);
        assert_fails(&mut sink, &finer, &["\"price\"", "cannot store exactly"]).await;
        let entries = [("change.events.evolve", "true"), ("offsets.table", "offsets")];
        let mut sink = start(&db, &entries).await;
        sink.task
            .open(&[TopicPartition {
                topic: "t".into(),
                partition: 0,
            }])
            .await
            .unwrap();
        sink.put(&finer).await;
        assert_eq!(rows(&db, "price").await, ["19.99"]);
        assert_eq!(db.texts("SELECT concat(count(*), '') FROM offsets").await, ["1"]);
    }
}

#[tokio::test]
async fn debezium_class_gives_a_misstated_default_to_a_new_table_but_not_to_existing_rows() {
    for db in servers().await {
        let now = || {
            let schema = semantic(Type::Int64, "time.MicroTimestamp").default_value(Value::Int64(0));
            schema.build().unwrap()
        };
        let time = Value::Int64(1_709_200_800_000_000);
        let first = SourceTable::new([("created", now())]).event("c", 1, std::slice::from_ref(&time));
        let second =
            SourceTable::new([("created", now()), ("changed", now())]).event("c", 2, &[time.clone(), time]);

        let mut sink = start(&db, &[("change.events.evolve", "true")]).await;
        sink.put(&[first]).await;
        sink.put(&[second]).await;

        assert!(db.try_run("UPDATE t SET created = NULL").await.is_err());
        assert_eq!(
            db.texts("SELECT concat(id, '') FROM t WHERE changed IS NULL")
                .await,
            ["1"]
        );
    }
}

#[tokio::test]
async fn debezium_class_unescapes_the_default_of_a_mysql_source() {
    for db in servers().await {
        let label = SchemaBuilder::new(Type::String)
            .parameter("__debezium.source.column.type", "VARCHAR")
            .parameter("__debezium.source.column.length", "9")
            .default_value("it''s".into());
        let mut table = SourceTable::new([("label", label.build().unwrap())]);
        table.connector = "mysql";

        start(&db, &[])
            .await
            .put(&[table.event("c", 1, &["a".into()])])
            .await;
        db.run("INSERT INTO t (id) VALUES (2)").await;

        assert_eq!(rows(&db, "id, label").await, ["1 a", "2 it's"]);
    }
}

fn bits(length: &str) -> SchemaRef {
    let bits = semantic(Type::Bytes, "data.Bits").parameter("length", length);
    bits.build().unwrap()
}

#[tokio::test]
async fn debezium_class_writes_exact_values_to_postgres() {
    let db = AnyDatabase::Postgres(Postgres::create_with_extensions(&["hstore"]).await);
    let typed = |kind, name| semantic(kind, name).build().unwrap();
    let array = |kind, name| SchemaBuilder::array(typed(kind, name)).build().unwrap();
    let hstore = semantic(Type::String, "data.Json").parameter("__debezium.source.column.type", "HSTORE");
    let parts = [
        ("scale", Schema::required(Type::Int32)),
        ("value", Schema::required(Type::Bytes)),
    ];
    let digits = [
        Value::Int32(2),
        Value::Bytes(i64::MAX.to_be_bytes().to_vec().into()),
    ];
    let (numeric, number) = structure("io.debezium.data.VariableScaleDecimal", &parts, &digits);
    let table = SourceTable::new([
        ("span", typed(Type::Int64, "time.MicroDuration")),
        ("flags", bits("12")),
        ("pairs", hstore.build().unwrap()),
        ("amount", numeric),
        ("place", point().0),
        ("days", array(Type::Int32, "time.Date")),
        ("instants", array(Type::String, "time.ZonedTimestamp")),
    ]);
    let mut values = [
        Value::Int64(1_500_000),
        Value::Bytes(vec![1, 2].into()),
        r#"{"a\"":null}"#.into(),
        number,
        point().1,
        Value::Array(vec![Value::Int32(19_782)]),
        Value::Array(vec!["2024-02-29T01:00:00+01:00".into()]),
    ];
    let created = table.event("c", 1, &values);
    values[6] = Value::Array(vec![PLACEHOLDER.into()]);
    start(&db, &[])
        .await
        .put(&[created, table.event("u", 1, &values)])
        .await;
    assert_eq!(
        rows(
            &db,
            "span, flags, pairs, amount, place, days, instants[1] AT TIME ZONE 'UTC'"
        )
        .await,
        [
            r#"00:00:01.5 001000000001 "a\""=>NULL 92233720368547758.07 (1.5,2.5) {2024-02-29} 2024-02-29 00:00:00"#
        ]
    );
}

#[tokio::test]
async fn debezium_class_writes_exact_values_to_mysql() {
    let db = AnyDatabase::MariaDb(MariaDb::create().await);
    let code = SchemaBuilder::new(Type::String)
        .parameter("__debezium.source.column.type", "VARCHAR")
        .parameter("__debezium.source.column.length", "4")
        .parameter("__debezium.source.column.character_set", "utf8mb4");
    let size = semantic(Type::String, "data.Enum").parameter("allowed", "it's,b");
    let mut table = SourceTable::new([
        ("code", code.build().unwrap()),
        ("flags", bits("12")),
        ("size", size.build().unwrap()),
        ("place", point().0),
        ("tags", semantic(Type::String, "data.Json").build().unwrap()),
    ]);
    table.key_length = 2;
    let event = |code: &str| {
        let values = [
            code.into(),
            Value::Bytes(vec![1, 2].into()),
            "it's".into(),
            point().1,
            "[1]".into(),
        ];
        table.event("c", 1, &values)
    };
    start(&db, &[]).await.put(&[event("a🦀"), event("A🦀")]).await;
    let mut found = rows(
        &db,
        "code, flags + 0, size, hex(right(place, 8)), json_length(tags)",
    )
    .await;
    found.sort();
    assert_eq!(
        found,
        [
            "A🦀 513 it's 0000000000000440 1",
            "a🦀 513 it's 0000000000000440 1"
        ]
    );
}

#[tokio::test]
async fn debezium_class_reports_every_setting_that_it_does_not_honor() {
    let url = Postgres::create().await.url();
    let definition = (plugin(DEBEZIUM).config_def)();
    let config = |entries: &[(&str, &str)]| -> ConfigMap {
        [&[("connection.url", url.as_str())], entries]
            .concat()
            .into_iter()
            .collect()
    };
    for (key, value, wrong) in [
        ("schema.evolution", "BASIC", None),
        (
            "connection.url",
            "jdbc:oracle:thin:@db:1521/shop",
            Some("connection.url"),
        ),
        ("connection.url", "jdbc:sqlite:/shop.db", Some("connection.url")),
        ("connection.username", "nobody", Some("connection.url")),
        ("primary.key.mode", "record_header", Some("primary.key.mode")),
        ("insert.mode", "upsert", Some("primary.key.mode")),
        ("delete.enabled", "true", Some("delete.enabled")),
        ("table.name.format", "${source.name}", Some("table.name.format")),
        ("table.name.format", "shop.", Some("table.name.format")),
        (
            "collection.name.format",
            "a.b.c.${topic}",
            Some("collection.name.format"),
        ),
        (
            "collection.name.format",
            "${source.db}.${source.schema}.${source.table}",
            None,
        ),
    ] {
        let config = config(&[(key, value)]);
        let mut results = definition.validate(&config);
        connector(DEBEZIUM).validate(&config, &mut results).await;
        results.retain(|result| !result.errors.is_empty());
        let keys: Vec<&str> = results.iter().map(|result| result.name.as_str()).collect();
        assert_eq!(keys, Vec::from_iter(wrong), "{results:?}");
        assert!(!format!("{results:?}").contains("`pk."), "{results:?}");
    }
    let warnings = definition.warnings(&config(&[
        ("collection.naming.strategy", "com.example.Names"),
        (
            "column.naming.strategy",
            "io.debezium.sink.naming.DefaultColumnNamingStrategy",
        ),
        ("connection.pool.max_size", "4"),
        ("hibernate.c3p0.timeout", "1"),
        ("hibernate.default_schema", "shop"),
        ("use.time.zone", "Asia/Tokyo"),
    ]));
    let found: Vec<_> = warnings
        .iter()
        .map(|warning| (&*warning.key, warning.is_blocking))
        .collect();
    let expected = [
        ("collection.naming.strategy", true),
        ("connection.pool.max_size", false),
        ("hibernate.c3p0.timeout", false),
        ("hibernate.default_schema", true),
        ("use.time.zone", false),
    ];
    assert_eq!(found, expected);
}

#[tokio::test]
async fn debezium_class_fails_if_the_jar_would_use_a_table_in_another_schema() {
    let db = AnyDatabase::Postgres(Postgres::create().await);
    let events = [text_table().event("c", 1, &["a".into()])];
    db.run("CREATE SCHEMA inventory; CREATE TABLE inventory.t (id int PRIMARY KEY, name text)")
        .await;
    let words = ["\"inventory.t\"", "`collection.name.format`"];
    assert_fails(&mut start(&db, &[]).await, &events, &words).await;

    let url = format!("{}&currentSchema=public,inventory", db.url());
    start(&db, &[("connection.url", &url)]).await.put(&events).await;
    assert_eq!(db.texts("SELECT name FROM inventory.t").await, ["a"]);

    db.run("CREATE TABLE public.t (id int PRIMARY KEY, name text)")
        .await;
    let words = ["\"inventory.t\"", "\"public.t\""];
    assert_fails(&mut start(&db, &[]).await, &events, &words).await;

    // `information_schema` has a view of this name.
    start(&db, &[("collection.name.format", "domains")])
        .await
        .put(&events)
        .await;
    assert_eq!(db.texts("SELECT name FROM public.domains").await, ["a"]);
}

#[tokio::test]
async fn debezium_class_ignores_the_database_in_a_three_part_name() {
    let db = AnyDatabase::Postgres(Postgres::create().await);
    let format = (
        "collection.name.format",
        "${source.db}.${source.schema}.${source.table}",
    );
    start(&db, &[format])
        .await
        .put(&[text_table().event("c", 1, &["a".into()])])
        .await;
    assert_eq!(rows(&db, "id, name").await, ["1 a"]);
}

#[tokio::test]
async fn envelope_without_a_namespace_is_unwrapped() {
    let event = |op: &str, id| {
        let mut event = match op {
            "t" => text_table().truncation(),
            _ => text_table().event(op, id, &["a".into()]),
        };
        let envelope = event.record.value.as_struct().unwrap();
        let fields =
            ["after", "op"].map(|name| (name, envelope.schema().field(name).unwrap().schema.clone()));
        let values = ["after", "op"].map(|name| envelope.get(name).unwrap().clone());
        let (schema, value) = structure("Envelope", &fields, &values);
        (event.record.value_schema, event.record.value) = (Some(schema), value);
        event
    };
    let db = AnyDatabase::Postgres(Postgres::create().await);
    let entries = [
        ("delete.enabled", "true"),
        ("truncate.enabled", "true"),
        ("change.events.single.source", "true"),
    ];
    let events = [
        event("c", 1),
        event("t", 0),
        event("c", 2),
        event("c", 3),
        event("d", 2),
    ];
    start(&db, &entries).await.put(&events).await;
    assert_eq!(rows(&db, "id, name").await, ["3 a"]);

    let entries = [("table.name.format", "other"), ("pk.mode", "record_key")];
    let mut sink = Sink::start_class(CONFLUENT, &db.url(), &entries, false).await;
    sink.put(&events[..1]).await;
    assert_eq!(db.texts("SELECT name FROM other").await, ["a"]);
}

#[tokio::test]
async fn debezium_class_rejects_a_flattened_key_change_that_lacks_a_large_value() {
    let db = AnyDatabase::Postgres(Postgres::create().await);
    let mut sink = start(&db, &[]).await;
    let mut records = sink.rows("t", &names(), &[name(2, PLACEHOLDER)]);
    records[0]
        .record
        .headers
        .add("__debezium.oldkey", None, r#"{"id":1}"#.into());
    assert_fails(
        &mut sink,
        &records,
        &["changes the key", "\"name\"", "REPLICA IDENTITY FULL"],
    )
    .await;
}

#[tokio::test]
async fn debezium_class_shifts_only_instants_to_the_zone_of_a_mysql_session() {
    const TEN_O_CLOCK: i64 = 1_709_200_800_000;
    let db = AnyDatabase::MariaDb(MariaDb::create().await);
    db.run("CREATE TABLE t (id INT PRIMARY KEY, wall TIMESTAMP NULL, plain TIMESTAMP NULL, zoned TIMESTAMP NULL)").await;
    let table = SourceTable::new([
        ("wall", semantic(Type::Int64, "time.Timestamp").build().unwrap()),
        ("plain", logical::timestamp().build().unwrap()),
        (
            "zoned",
            semantic(Type::String, "time.ZonedTimestamp").build().unwrap(),
        ),
    ]);
    let values = [
        Value::Int64(TEN_O_CLOCK),
        Value::Instant(TEN_O_CLOCK),
        "2024-02-29T10:00:00Z".into(),
    ];
    let url = format!("{}&sessionVariables=time_zone='-09:00'", db.url());
    start(&db, &[("connection.url", &url)])
        .await
        .put(&[table.event("c", 1, &values)])
        .await;
    let utc_hours = ["wall", "plain", "zoned"].map(|name| format!("unix_timestamp({name}) DIV 3600 % 24"));
    assert_eq!(rows(&db, &utc_hours.join(", ")).await, ["19 19 10"]);
}

#[tokio::test]
async fn debezium_class_keeps_instants_apart_in_the_repeated_dst_hour() {
    let services = Services::private(&[mysql_service()]).await.unwrap();
    services
        .tool(mysql_service(), &["mysql", "-e", &zone_of_berlin()])
        .await
        .unwrap();
    let db = AnyDatabase::MariaDb(MariaDb::create_on(&services).await);
    let table = SourceTable::new([(
        "at",
        semantic(Type::String, "time.ZonedTimestamp").build().unwrap(),
    )]);
    let events = [(1, "2024-10-27T00:30:00Z"), (2, "2024-10-27T01:30:00Z")];
    start(&db, &[])
        .await
        .put(&events.map(|(id, at)| table.event("c", id, &[at.into()])))
        .await;
    assert_eq!(
        rows(&db, "unix_timestamp(at) DIV 1").await,
        ["1729989000", "1729992600"]
    );
}

#[test]
fn debezium_class_blocks_a_mysql_url_whose_zone_is_not_utc() {
    let definition = (plugin(DEBEZIUM).config_def)();
    for (property, count) in [
        ("connectionTimeZone=Asia/Seoul", 1),
        ("serverTimezone=GMT-3&forceConnectionTimeZoneToSession=true", 1),
        ("connectionTimeZone=SERVER", 1),
        ("connectionTimeZone=LOCAL", 0),
        ("serverTimezone=UTC", 0),
        ("serverTimezone=Etc/UTC", 0),
    ] {
        let url = format!("jdbc:mysql://db/shop?{property}");
        let warnings = definition.warnings(&[("connection.url", url.as_str())].into_iter().collect());
        assert_eq!(warnings.len(), count, "{warnings:?}");
        assert!(
            warnings
                .iter()
                .all(|warning| warning.is_blocking && !warning.message.contains("db.timezone")),
            "{warnings:?}"
        );
    }
}

#[tokio::test]
async fn debezium_class_shortens_mysql_key_columns_only_to_fit_the_index() {
    for (texts, numbers, length) in [(1, 3, 255), (3, 3, 255), (4, 1, 191)] {
        let db = AnyDatabase::MariaDb(MariaDb::create().await);
        let url = "u".repeat(length);
        let (kinds, values): (Vec<_>, Vec<_>) =
            std::iter::repeat_n((Type::String, Value::from(url.as_str())), texts)
                .chain(std::iter::repeat_n((Type::Int32, Value::Int32(1)), numbers))
                .unzip();
        let columns = ["url", "a", "b", "c", "d", "e"]
            .into_iter()
            .zip(kinds.into_iter().map(Schema::required));
        let mut table = SourceTable::with_columns(columns);
        table.key_length = values.len();
        start(&db, &[]).await.put(&[table.row_event("c", &values)]).await;
        assert_eq!(column_type(&db, "t", "url").await, format!("varchar({length})"));
        assert_eq!(rows(&db, "url").await, [url]);
    }
}
