//! Tests each output format by reading the objects back with other programs.

use serde_json::{Value as Json, json};
use towpath_connect::data::logical;
use towpath_connect::{Decimal, Schema, Struct, Type, Value};

use crate::harness::{Sink, record, records, schemaless};

#[tokio::test]
async fn nested_values_round_trip_in_every_format_and_bad_records_are_skipped() {
    let schema = json!({"type": "struct", "fields": [
        {"field": "id", "type": "int16"},
        {"field": "lines", "type": "array", "optional": true, "items": {"type": "struct", "optional": true, "fields": [
            {"field": "tags", "type": "array", "items": {"type": "string", "optional": true}},
            {"field": "kg", "type": "double", "optional": true},
        ]}},
        {"field": "paid", "type": "boolean"},
    ]});
    let rows = json!([
        {"id": -1, "lines": null, "paid": true},
        {"id": 2, "lines": [], "paid": false},
        {"id": 3, "lines": [{"tags": ["é\n", null, ""], "kg": 1.5}, null, {"tags": [], "kg": null}], "paid": true},
    ]);
    // Enough for several of Avro's blocks, and several writes to each of Parquet's columns.
    let rows: Json = rows
        .as_array()
        .unwrap()
        .iter()
        .cycle()
        .take(6000)
        .cloned()
        .collect();
    let mut records = records(&schema, &rows);
    let schema = records[0].record.value_schema.clone().unwrap();
    records[1].record.value =
        Value::Struct(Struct::of(schema, vec![Value::Int16(9), Value::Null, Value::Null]).unwrap());
    let mut rows = rows;
    rows.as_array_mut().unwrap().remove(1);
    for (keys, extension) in [
        ("JsonFormat s3.compression.type=gzip", "json.gz"),
        ("JsonFormat s3.compression.type=zstd", "json.zst"),
        ("AvroFormat avro.codec=deflate", "avro"),
        ("AvroFormat avro.codec=snappy", "avro"),
        ("ParquetFormat parquet.codec=gzip", "gz.parquet"),
        ("ParquetFormat parquet.codec=lz4", "lz4hadoop.parquet"),
        ("ParquetFormat parquet.codec=zstd", "zstd.parquet"),
    ] {
        let sink = Sink::s3(&format!(
            "flush.size=5999 errors.tolerance=all errors.log.enable=true format.class={keys}"
        ))
        .await;
        assert_eq!(sink.deliver(&records).await, [1], "{keys}");
        assert!(
            sink.rows(None).await[format!("t/partition=0/t+0+0000000000.{extension}")] == rows,
            "{keys}"
        );
    }
}

#[tokio::test]
async fn a_null_is_not_replaced_by_the_default() {
    let field = json!({"field": "n", "type": "int32", "optional": true, "default": 7});
    let mut record = record(&json!({"type": "struct", "fields": [field]}), &json!({"n": 1}), 0);
    record.record.value = Value::Struct(Struct::new(record.record.value_schema.clone().unwrap()).unwrap());
    let mut sink = Sink::s3("").await;
    for format in ["Json", "Avro", "Parquet"] {
        sink = sink.with(&format!("format.class={format}Format"));
        sink.deliver(std::slice::from_ref(&record)).await;
    }
    let objects = sink.rows(Some("n")).await;
    assert_eq!(
        Vec::from_iter(objects.as_object().unwrap().values()),
        [&json!([null]); 3]
    );
}

#[tokio::test]
async fn parquet_has_logical_types_and_maps() {
    let schema = json!({"type": "struct", "fields": [
        {"field": "price", "type": "bytes", "name": logical::DECIMAL, "parameters": {"scale": "2"}},
        {"field": "day", "type": "int32", "name": logical::DATE},
        {"field": "time", "type": "int32", "name": logical::TIME},
        {"field": "at", "type": "int64", "name": logical::TIMESTAMP},
        {"field": "map", "type": "map", "keys": {"type": "string"}, "values": {"type": "float", "optional": true}},
    ]});
    let row = json!({"price": -12.34, "day": 365, "time": 61_000, "at": 1000, "map": {"a": 0.5, "b": null}});
    let sink = Sink::s3("format.class=ParquetFormat").await;
    sink.deliver(&[record(&schema, &row, 7)]).await;
    let expected = json!({"t/partition=0/t+0+0000000007.snappy.parquet": [{
        "price": "-12.34", "day": "1971-01-01", "time": "00:01:01", "at": "1970-01-01 00:00:01+00:00",
        "map": [["a", 0.5], ["b", null]],
    }]});
    assert_eq!(sink.rows(None).await, expected);
}

#[tokio::test]
async fn keys_headers_and_tombstones_get_objects_of_their_own() {
    let mut records = records(
        &json!({"type": "bytes", "optional": true}),
        &json!(["YQ==", null, "Yg=="]),
    );
    for (record, key) in records.iter_mut().zip(["x".into(), "y".into(), Value::Null]) {
        (record.record.key_schema, record.record.key) = (Some(Schema::optional(Type::String)), key);
    }
    records[0].record.headers.add("h", None, Value::Int8(1));
    let keys = "flush.size=3 format.class=ByteArrayFormat behavior.on.null.values=write store.kafka.keys=true \
                store.kafka.headers=true headers.format.class=ParquetFormat parquet.codec=none";
    let sink = Sink::s3(keys).await;
    sink.deliver(&records).await;
    let expected = json!({
        "t/partition=0/t+0+0000000000.bin": ["a\nb\n"],
        "t/partition=0/t+0+0000000000.keys.avro": ["x", null],
        "t/partition=0/t+0+0000000000.headers.parquet": [{"headers": [{"key": "h", "value": "1"}]}, {"headers": []}],
        "t/tombstone/t+0+0000000001.keys.avro": ["y"],
        "t/tombstone/t+0+0000000001.headers.parquet": [{"headers": []}],
    });
    assert_eq!(sink.rows(None).await, expected);
}

#[tokio::test]
async fn newer_schema_starts_a_new_object_and_older_records_are_projected() {
    let old = json!({"type": "struct", "version": 1, "fields": [{"field": "n", "type": "int32"}]});
    let new = json!({"type": "struct", "version": 2, "fields": [
        {"field": "n", "type": "int64"}, {"field": "unit", "type": "string", "default": "kg"},
    ]});
    let sink = Sink::s3("flush.size=2 format.class=AvroFormat schema.compatibility=BACKWARD").await;
    sink.deliver(&[
        record(&old, &json!({"n": 0}), 0),
        record(&new, &json!({"n": 1, "unit": "g"}), 1),
        record(&old, &json!({"n": 2}), 2),
    ])
    .await;
    let expected = json!({
        "t/partition=0/t+0+0000000000.avro": [{"n": 0}],
        "t/partition=0/t+0+0000000001.avro": [{"n": 1, "unit": "g"}, {"n": 2, "unit": "kg"}],
    });
    assert_eq!(sink.rows(None).await, expected);
}

#[tokio::test]
async fn aiven_sink_applies_output_fields_and_the_file_name_template() {
    let mut records = schemaless(&json!(["a"]));
    records[0].record.timestamp = Some(1500);
    records[0].record.headers.add("h", None, "b".into());
    let template = "{{timestamp:unit=yyyy}}/{{topic}}-{{partition:padding=true}}-{{start_offset}}.gz";
    let keys = "file.name.timestamp.source=event format.output.fields=key,value,offset,timestamp,headers";
    let object = r#"{"key":null,"value":"a","offset":0,"timestamp":"1970-01-01T00:00:01.500Z","headers":[{"key":"h","value":"b"}]}"#;
    for (format, text) in [
        ("csv", ",YQ==,0,1500,aA==:Yg==;"),
        ("json", &format!("[\n{object}\n]")),
    ] {
        let sink = Sink::aiven(template, &format!("{keys} format.output.type={format}")).await;
        sink.deliver(&records).await;
        assert_eq!(sink.rows(None).await, json!({"1970/t-0000000000-0.gz": [text]}));
    }
}

#[tokio::test]
async fn json_format_serializes_headers_and_values_as_jackson_does() {
    let mut records = schemaless(&json!([0]));
    let by_number = [(Value::Int32(1), Value::Decimal(Decimal::new(1234, 2)))];
    let members = [
        ("at".into(), Value::Array(vec![Value::Instant(1500), Value::Null])),
        ("\"".into(), Value::Map(by_number.into_iter().collect())),
    ];
    records[0].record.value = Value::Map(members.into_iter().collect());
    records[0].record.headers.add("trace", None, "abc".into());
    let sink = Sink::s3("store.kafka.headers=true headers.format.class=JsonFormat").await;
    sink.deliver(&records).await;
    let expected = json!({
        "t/partition=0/t+0+0000000000.json": [{"at": [1500, null], "\"": {"1": 12.34}}],
        "t/partition=0/t+0+0000000000.headers.json": [{"headers": [{"key": "trace", "value": "abc"}]}],
    });
    assert_eq!(sink.rows(None).await, expected);
}

#[tokio::test]
async fn older_enum_version_is_projected_only_if_the_newer_has_the_symbol() {
    let marker = "io.confluent.connect.avro.Enum";
    let schema = |version: i32, symbols: [&str; 2]| {
        let symbols = symbols.map(|symbol| (format!("{marker}.{symbol}"), symbol));
        let parameters = Json::from_iter([(marker.to_owned(), "Status")].into_iter().chain(symbols));
        let field = json!({"field": "status", "type": "string", "name": "Status", "parameters": parameters});
        json!({"type": "struct", "version": version, "fields": [field]})
    };
    let (old, new) = (schema(1, ["NEW", "LOST"]), schema(2, ["SENT", "NEW"]));
    let rows = [
        (&new, "SENT"),
        (&old, "NEW"),
        (&old, "LOST"),
        (&old, "NEW"),
        (&old, "NEW"),
    ];
    let records = rows
        .iter()
        .zip(0..)
        .map(|((schema, status), n)| record(schema, &json!({"status": status}), n));
    let sink = Sink::s3("flush.size=3 format.class=AvroFormat schema.compatibility=BACKWARD").await;
    sink.deliver(&Vec::from_iter(records)).await;
    let expected = json!({
        "t/partition=0/t+0+0000000000.avro": ["SENT", "NEW"],
        "t/partition=0/t+0+0000000002.avro": ["LOST", "NEW", "NEW"],
    });
    assert_eq!(sink.rows(Some("status")).await, expected);
}

#[tokio::test]
async fn parquet_holds_decimals_whose_scale_exceeds_the_usual_precision() {
    let field = |name: &str, scale: &str| json!({"field": name, "type": "bytes", "name": logical::DECIMAL, "parameters": {"scale": scale}});
    let schema = json!({"type": "struct", "fields": [field("wide", "38"), field("oracle", "127")]});
    let mut record = record(&schema, &json!({"wide": "AA==", "oracle": "AA=="}), 0);
    let Value::Struct(value) = &mut record.record.value else {
        panic!("the record has a schema");
    };
    let wide = format!("{:0<40}", "1.5");
    value.put("wide", Value::Decimal(wide.parse().unwrap())).unwrap();
    // Over 127 digits, and readable as text in the object.
    let digits = "x".repeat(54);
    value
        .put(
            "oracle",
            Value::Decimal(Decimal::from_bytes(digits.as_bytes(), 127)),
        )
        .unwrap();
    let sink = Sink::s3("format.class=ParquetFormat").await;
    sink.deliver(&[record]).await;
    let expected = json!([{"wide": wide, "oracle": format!("b'{digits}'")}]);
    assert_eq!(
        sink.rows(None).await["t/partition=0/t+0+0000000000.snappy.parquet"],
        expected
    );
}

#[tokio::test]
async fn avro_supports_hyphenated_namespaces_and_mixed_fixed_decimals() {
    let field = |name: &str, scale: &str, size: &str| {
        let parameters =
            json!({"scale": scale, "connect.fixed.size": size, "connect.decimal.precision": "9"});
        json!({"field": name, "type": "bytes", "name": logical::DECIMAL, "parameters": parameters})
    };
    let fields = [
        field("a", "2", "4"),
        field("b", "3", "4"),
        field("c", "2", "8"),
        field("d", "2", "4"),
    ];
    let row = json!({"a": "BNI=", "b": "BNI=", "c": "BNI=", "d": "BNI="});
    let sink = Sink::s3("format.class=AvroFormat").await;
    sink.deliver(&[record(
        &json!({"type": "struct", "name": "db-1.t.Value", "fields": fields}),
        &row,
        0,
    )])
    .await;
    let expected = json!([{"a": "12.34", "b": "1.234", "c": "12.34", "d": "12.34"}]);
    assert_eq!(
        sink.rows(None).await["t/partition=0/t+0+0000000000.avro"],
        expected
    );
}

#[tokio::test]
async fn avro_scrubs_field_names_on_request() {
    let schema = json!({"type": "struct", "fields": [{"field": "a-b", "type": "int32"}]});
    let sink = Sink::s3("format.class=AvroFormat scrub.invalid.names=true").await;
    sink.deliver(&[record(&schema, &json!({"a-b": 1}), 0)]).await;
    assert_eq!(
        sink.rows(None).await["t/partition=0/t+0+0000000000.avro"],
        json!([{"a_b": 1}])
    );
}

#[tokio::test]
async fn an_integer_is_projected_to_a_float_unless_that_rounds_it() {
    let schema = |version: i32, kind: &str| json!({"type": "struct", "version": version, "fields": [{"field": "n", "type": kind}]});
    for (kind, inexact) in [("float", (1_i64 << 24) + 1), ("double", (1 << 53) + 1)] {
        let (old, new) = (schema(1, "int64"), schema(2, kind));
        let sink = Sink::s3("flush.size=3 schema.compatibility=BACKWARD").await;
        let mut records = vec![record(&new, &json!({"n": 1.5}), 0)];
        let older = [-2, inexact, 3, 4].into_iter().zip(1..);
        records.extend(older.map(|(n, offset)| record(&old, &json!({"n": n}), offset)));
        sink.deliver(&records).await;
        let expected = json!({
            "t/partition=0/t+0+0000000000.json": [1.5, -2.0],
            "t/partition=0/t+0+0000000002.json": [inexact, 3, 4],
        });
        assert_eq!(sink.rows(Some("n")).await, expected, "{kind}");
    }
}

#[tokio::test]
async fn parquet_layout_of_unions_and_non_avro_maps_matches_confluent() {
    let map = |name: &str, keys: Json| json!({"field": name, "type": "map", "keys": keys, "values": {"type": "int32"}});
    let schema = json!({"type": "struct", "fields": [
        {"field": "union", "type": "struct", "name": "io.confluent.connect.avro.Union", "fields": [
            {"field": "int", "type": "int32", "optional": true},
            {"field": "string", "type": "string", "optional": true},
        ]},
        map("numbered", json!({"type": "int32"})),
        map("named", json!({"type": "string", "optional": true})),
    ]});
    let row = json!({"union": {"int": null, "string": "s"}, "numbered": [[1, 2], [3, 4]], "named": {"a": 1}});
    for (allows, named) in [
        (false, json!([{"key": "a", "value": 1}])),
        (true, json!([["a", 1]])),
    ] {
        let sink = Sink::s3(&format!(
            "format.class=ParquetFormat allow.optional.map.keys={allows}"
        ))
        .await;
        sink.deliver(&[record(&schema, &row, 0)]).await;
        let expected = json!({"t/partition=0/t+0+0000000000.snappy.parquet": [{
            "union": {"member0": null, "member1": "s"},
            "numbered": [{"key": 1, "value": 2}, {"key": 3, "value": 4}],
            "named": named,
        }]});
        assert_eq!(sink.rows(None).await, expected);
    }
}
