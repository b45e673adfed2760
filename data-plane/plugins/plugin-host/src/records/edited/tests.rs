//! Tests of how a transform's JSON changes, or does not change, a record.

use serde_json::json;
use towpath_builtins::converters::JsonConverter;
use towpath_connect::data::logical;
use towpath_connect::{Converter, ConverterRole, Decimal, ErrorKind, Schema, SchemaBuilder, Struct, Type};

use super::*;

/// An integer that a double cannot hold.
const LONG: i64 = 1_799_575_027_123_456_789;

fn structure(builder: SchemaBuilder, fields: Vec<(&str, SchemaRef, Value)>) -> (SchemaRef, Value) {
    let add = |builder: SchemaBuilder, (name, schema, _): &(&str, SchemaRef, Value)| {
        builder.field(*name, schema.clone())
    };
    let schema = fields.iter().fold(builder, add).build().unwrap();
    let values = fields.into_iter().map(|(_, _, value)| value).collect();
    (schema.clone(), Value::Struct(Struct::of(schema, values).unwrap()))
}

fn decimal(text: &str) -> Value {
    Value::Decimal(text.parse::<Decimal>().unwrap())
}

/// Returns a record with a field of each type.
fn order() -> ConnectRecord {
    let built = |builder: SchemaBuilder| builder.build().unwrap();
    let of = Schema::required;
    let with_default = SchemaBuilder::new(Type::String)
        .optional()
        .default_value("x".into());
    let by_number = built(SchemaBuilder::map(of(Type::Int16), of(Type::Int8)));
    let entries = [(Value::Int16(1), Value::Int8(2))].into_iter().collect();
    let longs = Value::Array(vec![Value::Int64(1), Value::Int64(LONG)]);

    #[rustfmt::skip]
    let fields = vec![
        ("qty", of(Type::Int8), Value::Int8(3)),
        ("id", of(Type::Int64), Value::Int64(LONG)),
        ("weight", of(Type::Float32), Value::Float32(0.1)),
        ("limit", of(Type::Float64), Value::Float64(f64::NEG_INFINITY)),
        ("price", built(logical::decimal(2)), decimal("19.90")),
        ("huge", built(logical::decimal(4)), decimal("123456789012345678901234567890.1234")),
        ("blob", of(Type::Bytes), Value::Bytes(vec![255, 0].into())),
        ("day", built(logical::date()), Value::Instant(86_400_000)),
        ("at", built(logical::timestamp()), Value::Instant(1_500)),
        ("note", built(with_default), Value::Null),
        ("counts", by_number, Value::Map(entries)),
        ("longs", built(SchemaBuilder::array(of(Type::Int64))), longs),
    ];
    let (schema, value) = structure(
        SchemaBuilder::new_struct().name("Order").version(2).optional(),
        fields,
    );

    let mut record = ConnectRecord::of_value("orders".into(), Some(schema), value);
    record.key_schema = Some(of(Type::Int16));
    record.key = Value::Int16(7);
    record.partition = Some(2);
    record.timestamp = Some(5);
    record.headers.add("n", Some(of(Type::Int8)), Value::Int8(1));
    record.headers.add("n", Some(of(Type::Int64)), Value::Int64(1));
    record.headers.add("raw", None, Value::Bytes(vec![1].into()));
    record
}

/// Returns [`order`] as a map without schemas.
fn schemaless_order() -> ConnectRecord {
    let mut record = order();
    let schema = record.value_schema.take().unwrap();
    let names = schema.fields().iter().map(|field| Value::from(&*field.name));
    let values = record.value.as_struct().unwrap().values().to_vec();
    record.value = Value::Map(names.zip(values).collect());
    record
}

fn apply(
    record: &ConnectRecord,
    schemas: &Json,
    edit: impl FnOnce(&mut Json),
) -> Result<Option<ConnectRecord>> {
    let mut json = serde_json::to_value(PlainPartRecord::new(record, Some(9))?).unwrap();
    edit(&mut json);
    EditedRecords::new(&ConfigMap::new(), schemas.as_object().unwrap())?.read(record, EditedRecord(json))
}

fn edited(record: &ConnectRecord, edit: impl FnOnce(&mut Json)) -> ConnectRecord {
    apply(record, &json!({}), edit).unwrap().unwrap()
}

fn field<'a>(record: &'a ConnectRecord, name: &str) -> &'a Value {
    record
        .value
        .as_struct()
        .unwrap()
        .get_without_default(name)
        .unwrap()
}

/// Does what a JSON library does that reads every number as a double and sorts the members of objects.
fn degrade(json: &mut Json) {
    match json {
        Json::Number(number) => *json = number.as_f64().unwrap().to_string().parse().unwrap(),
        Json::Array(elements) => elements.iter_mut().for_each(degrade),
        Json::Object(members) => {
            members.sort_keys();
            members.values_mut().for_each(degrade);
        }
        _ => {}
    }
}

#[test]
fn value_is_sent_in_the_payload_format_of_json_converter() {
    let config = [("schemas.enable", "false"), ("decimal.format", "NUMERIC")];
    let mut converter = JsonConverter::new(&config.into_iter().collect(), ConverterRole::Value).unwrap();
    let record = order();
    let schema = record.value_schema.as_ref();

    let payload = converter
        .from_connect("", schema, &record.value)
        .unwrap()
        .unwrap();
    let payload: Json = serde_json::from_slice(&payload).unwrap();
    assert_eq!(plain::json(schema, &record.value).unwrap(), payload);
}

#[test]
fn unchanged_record_is_identical_even_if_the_plugin_rounds_numbers() {
    let tombstone = |value_schema| ConnectRecord {
        value_schema,
        value: Value::Null,
        ..order()
    };
    for record in [
        order(),
        schemaless_order(),
        tombstone(None),
        tombstone(order().value_schema),
    ] {
        assert_eq!(edited(&record, |_| {}), record);
        assert_eq!(edited(&record, degrade), record);
        assert_eq!(edited(&record, |json| *json = json!({})), record);
    }
}

#[test]
fn edit_of_one_field_leaves_the_others_exact() {
    let edit = |json: &mut Json| {
        degrade(json);
        json["value"]["qty"] = json!(4);
    };

    let record = order();
    let mut expected = record.value.as_struct().unwrap().clone();
    expected.put("qty", Value::Int8(4)).unwrap();
    let result = edited(&record, edit);
    assert_eq!(result.value, Value::Struct(expected));
    assert_eq!(result.value_schema, record.value_schema);

    let record = schemaless_order();
    let mut expected = record.value.as_map().unwrap().clone();
    expected.insert("qty".into(), Value::Int64(4));
    let result = edited(&record, edit);
    assert_eq!(result.value, Value::Map(expected));
    assert_eq!(result.value_schema, None);
}

#[test]
fn edited_field_keeps_its_type() {
    let entries = [(Value::Int16(5), Value::Int8(6))].into_iter().collect();
    for (name, json, expected) in [
        ("qty", json!(4.0), Value::Int8(4)),
        ("id", json!((LONG + 1).to_string()), Value::Int64(LONG + 1)),
        (
            "id",
            json!(1_799_575_027_123_456_i64),
            Value::Int64(1_799_575_027_123_456),
        ),
        ("weight", json!(2), Value::Float32(2.0)),
        ("limit", json!("Infinity"), Value::Float64(f64::INFINITY)),
        ("limit", json!(0.1 + 0.2), Value::Float64(0.1 + 0.2)),
        ("price", json!(59.7), decimal("59.70")),
        ("price", json!(0), decimal("0.00")),
        ("price", json!("-1e2"), decimal("-100.00")),
        ("blob", json!("AQ=="), Value::Bytes(vec![1].into())),
        ("day", json!(2), Value::Instant(172_800_000)),
        ("at", json!(2), Value::Instant(2)),
        ("note", json!("y"), "y".into()),
        ("counts", json!([[5, 6]]), Value::Map(entries)),
        ("longs", json!([LONG]), Value::Array(vec![Value::Int64(LONG)])),
    ] {
        let result = edited(&order(), |record| record["value"][name] = json);
        assert_eq!(field(&result, name), &expected, "{name}");
    }
}

#[test]
fn value_that_does_not_fit_is_a_data_error_without_the_value() {
    for (name, json, expected) in [
        ("qty", "128", "the type INT8"),
        ("qty", "1.25", "the type INT8"),
        ("qty", "\"secret\"", "the type INT8"),
        ("qty", "null", "a required field"),
        ("id", "1799575027123456790", "more than 15 digits"),
        ("id", "1e999999999", "the type INT64"),
        ("weight", "1e300", "the type FLOAT32"),
        ("price", "59.699999999999996", "the scale 2"),
        ("huge", "2.4691357802469136e29", "more than 15 digits"),
        ("blob", "\"not Base64\"", "bytes in Base64"),
        ("note", "777", "the type STRING"),
        ("counts", "{\"1\":2}", "the type MAP"),
    ] {
        let edit = |record: &mut Json| {
            degrade(record);
            record["value"][name] = json.parse().unwrap();
        };
        let error = apply(&order(), &json!({}), edit).unwrap_err();
        let text = error.to_string();

        assert_eq!(error.kind(), ErrorKind::Data, "{text}");
        assert!(
            text.contains(&format!("`value.{name}`")) && text.contains(expected),
            "{text}"
        );
        assert!(json == "null" || !text.contains(json.trim_matches('"')), "{text}");
    }
}

#[test]
fn added_or_removed_field_fails_the_task_until_it_is_declared() {
    let add = |json: &mut Json| json["value"]["total"] = json!("6");
    let remove = |json: &mut Json| drop(json["value"].as_object_mut().unwrap().remove("note"));
    let follow_advice = |edit: &dyn Fn(&mut Json), advice: &str| {
        let error = apply(&order(), &json!({}), edit).unwrap_err();
        assert!(
            error.kind().breaks_pipeline() && error.message().contains(advice),
            "{error}"
        );
        apply(&order(), &format!("{{{advice}}}").parse().unwrap(), edit)
            .unwrap()
            .unwrap()
    };

    let added = follow_advice(&add, r#""value.total": {"type": "string"}"#);
    let schema = added.value_schema.as_ref().unwrap();
    assert_eq!(field(&added, "total"), &"6".into());
    assert_eq!(
        schema.fields().last().unwrap().schema,
        Schema::optional(Type::String)
    );
    assert_eq!((schema.name(), schema.version()), (Some("Order"), Some(2)));

    let removed = follow_advice(&remove, r#""value.note": null"#);
    assert!(removed.value_schema.unwrap().field("note").is_none());
}

#[test]
fn inserts_and_deletes_get_the_same_declared_schema_and_tombstones_none() {
    let row = order();
    let event = |before: &Value, after: &Value| {
        let schema = row.value_schema.clone().unwrap();
        let fields = vec![
            ("before", schema.clone(), before.clone()),
            ("after", schema, after.clone()),
        ];
        let (schema, value) = structure(SchemaBuilder::new_struct(), fields);
        ConnectRecord::of_value("orders".into(), Some(schema), value)
    };
    let schemas = json!({"value.before.total": {"type": "double"}, "value.after.total": {"type": "double"}});
    let run = |record: &ConnectRecord| {
        let edit = |json: &mut Json| {
            if let Some(Json::Object(after)) = json.pointer_mut("/value/after") {
                after.insert("total".to_owned(), json!(6));
            }
        };
        apply(record, &schemas, edit).unwrap().unwrap()
    };

    let insert = run(&event(&Value::Null, &row.value));
    let delete = run(&event(&row.value, &Value::Null));
    assert_eq!(insert.value_schema, delete.value_schema);
    for (record, side, total) in [
        (&insert, "after", Value::Float64(6.0)),
        (&delete, "before", Value::Null),
    ] {
        record.value.as_struct().unwrap().validate().unwrap();
        assert_eq!(
            field(record, side).as_struct().unwrap().get("total").unwrap(),
            &total
        );
    }

    let tombstone = ConnectRecord::of_value("orders".into(), None, Value::Null);
    assert_eq!(run(&tombstone), tombstone);
    assert_eq!(
        run(&row),
        row,
        "no declaration applies to a record without these parents"
    );
}

#[test]
fn declaration_retypes_a_field_or_a_whole_key_without_losing_digits() {
    let schemas = json!({
        "key": {"type": "string", "optional": false},
        "value.id": {"type": "bytes", "name": logical::DECIMAL, "parameters": {"scale": "1"}},
    });
    let edit = |json: &mut Json| {
        degrade(json);
        json["key"] = json!("a");
    };

    let result = apply(&order(), &schemas, edit).unwrap().unwrap();
    assert_eq!(field(&result, "id"), &decimal(&format!("{LONG}.0")));
    assert_eq!(
        (result.key_schema, result.key),
        (Some(Schema::required(Type::String)), "a".into())
    );
}

#[test]
fn invalid_declaration_is_refused_with_its_path() {
    for (path, schema) in [
        ("total", json!({"type": "double"})),
        ("value.total", json!("double")),
        ("value.total", json!({"type": "number"})),
        ("value", Json::Null),
    ] {
        let error = apply(&order(), &json!({path: schema}), |_| {}).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Config);
        assert!(error.message().contains(&format!("`{path}`")), "{error}");
    }
}

#[test]
fn transform_can_route_drop_and_make_a_tombstone() {
    let changes = json!({"topic": "other", "partition": null, "timestamp": 6, "value": null});
    let expected = ConnectRecord {
        topic: "other".into(),
        partition: None,
        timestamp: Some(6),
        value_schema: None,
        value: Value::Null,
        ..order()
    };
    assert_eq!(edited(&order(), |json| *json = changes), expected);
    assert_eq!(
        apply(&order(), &json!({}), |json| *json = Json::Null).unwrap(),
        None
    );

    for wrong in [
        json!(false),
        json!({"qty": 1}),
        json!({"topic": null}),
        json!({"headers": {}}),
    ] {
        apply(&order(), &json!({}), |json| *json = wrong).unwrap_err();
    }
}

#[test]
fn header_keeps_its_schema_while_its_value_fits() {
    let pairs = json!([["raw", "AQ=="], ["n", 2], ["n", "text"], ["new", true]]);
    let mut expected = Headers::new();
    expected.add("raw", None, Value::Bytes(vec![1].into()));
    expected.add("n", Some(Schema::required(Type::Int8)), Value::Int8(2));
    expected.add("n", None, "text".into());
    expected.add("new", None, Value::Boolean(true));
    assert_eq!(edited(&order(), |json| json["headers"] = pairs).headers, expected);
}

/// Returns a record whose value has the one field `n`, with and without a schema.
fn with_field(schema: SchemaRef, value: &Value) -> [ConnectRecord; 2] {
    let (schema, row) = structure(SchemaBuilder::new_struct(), vec![("n", schema, value.clone())]);
    let map = Value::Map([(Value::from("n"), value.clone())].into_iter().collect());
    [
        ConnectRecord::of_value("t".into(), Some(schema), row),
        ConnectRecord::of_value("t".into(), None, map),
    ]
}

fn only_field(record: &ConnectRecord) -> &Value {
    let in_map = record.value.as_map().and_then(|map| map.get("n"));
    in_map.unwrap_or_else(|| field(record, "n"))
}

#[test]
fn edited_placeholder_comes_back_as_the_placeholder() {
    let texts = SchemaBuilder::array(Schema::required(Type::String));
    for (schema, sent, edit) in [
        (
            Schema::required(Type::String),
            UNCHANGED.into(),
            json!(UNCHANGED.to_uppercase()),
        ),
        (Schema::optional(Type::String), UNCHANGED.into(), Json::Null),
        (
            Schema::required(Type::Bytes),
            Value::Bytes(UNCHANGED.into()),
            json!("AQ=="),
        ),
        (
            texts.build().unwrap(),
            Value::Array(vec![UNCHANGED.into()]),
            json!([UNCHANGED, "new"]),
        ),
    ] {
        for record in with_field(schema, &sent) {
            assert_eq!(edited(&record, |json| json["value"]["n"] = edit.clone()), record);
        }
    }
}

#[test]
fn retyped_placeholder_is_kept_or_is_a_data_error() {
    let [record, _] = with_field(Schema::required(Type::Bytes), &Value::Bytes(UNCHANGED.into()));
    let retype = |kind: &str, new: Json| {
        apply(&record, &json!({"value.n": {"type": kind}}), |json| {
            json["value"]["n"] = new;
        })
    };

    let hashed = retype("string", json!("a hash")).unwrap().unwrap();
    assert_eq!(only_field(&hashed), &UNCHANGED.into());
    let error = retype("int32", json!(28)).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Data);
    assert!(
        error.message().contains("`value.n` has the placeholder"),
        "{error}"
    );
}

#[test]
fn placeholder_is_the_one_that_the_transform_is_configured_with() {
    let config = [(PLACEHOLDER, "same")].into_iter().collect();
    let mut records = EditedRecords::new(&config, &serde_json::Map::new()).unwrap();
    for (sent, expected) in [("same", "same"), (UNCHANGED, "new")] {
        let [record, _] = with_field(Schema::required(Type::String), &sent.into());
        let result = records.read(&record, EditedRecord(json!({"value": {"n": "new"}})));
        assert_eq!(only_field(&result.unwrap().unwrap()), &expected.into());
    }
}

#[test]
fn rounded_digits_are_an_edit_only_from_a_plugin_that_keeps_integers_exact() {
    for (sent, returned) in [
        (1_700_000_000_123_456_010_i64, 1_700_000_000_123_456_000_i64),
        (9_007_199_254_740_993, 9_007_199_254_740_992),
    ] {
        for record in with_field(Schema::required(Type::Int64), &Value::Int64(sent)) {
            let like_python = edited(&record, |json| {
                degrade(&mut json["precision"][2]);
                json["value"]["n"] = returned.into();
            });
            assert_eq!(only_field(&like_python), &Value::Int64(returned));
            assert_eq!(edited(&record, degrade), record);

            let without_probes = |json: &mut Json| *json = json!({"value": {"n": returned}});
            let error = apply(&record, &json!({}), without_probes).unwrap_err();
            assert!(error.kind().breaks_pipeline(), "{error}");
            assert!(error.message().contains("copy the member `precision`"), "{error}");
        }
    }
}

#[test]
fn rounded_copy_of_a_long_number_is_a_data_error() {
    for long in [LONG, 1_700_000_000_000_000_001] {
        for record in with_field(Schema::required(Type::Int64), &Value::Int64(long)) {
            let schemas = json!({"value.copy": {"type": "int64"}});
            let copy = |json: &mut Json| json["value"]["copy"] = json["value"]["n"].clone();
            apply(&record, &schemas, copy).unwrap();

            let error = apply(&record, &schemas, |json| {
                degrade(json);
                copy(json);
            });
            assert_eq!(error.unwrap_err().kind(), ErrorKind::Data);
        }
    }
}

#[test]
fn schemaless_number_that_no_type_holds_is_a_data_error() {
    let [_, record] = with_field(Schema::required(Type::Int64), &Value::Int64(1));
    for number in ["18446744073709551557", "-9223372036854775809", "1e999"] {
        let json: Json = number.parse().unwrap();
        let errors = [
            apply(&record, &json!({}), |sent| sent["value"]["new"] = json.clone()).unwrap_err(),
            apply(&record, &json!({}), |sent| {
                sent["headers"] = json!([["new", json]]);
            })
            .unwrap_err(),
            // The records of a source take this path.
            plain::value("value", json!({"new": [json]})).unwrap_err(),
        ];
        for error in errors {
            assert_eq!(error.kind(), ErrorKind::Data, "{error}");
            assert!(!error.to_string().contains(number), "{error}");
        }
    }

    let double = |json: &mut Json| json["value"]["n"] = "100000000000000000000".parse().unwrap();
    assert_eq!(only_field(&edited(&record, double)), &Value::Float64(1e20));
}
