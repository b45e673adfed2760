//! Tests of what `Compute` does to a record's parts and schemas.

use towpath_connect::{Schema, Type};

use super::*;

fn item() -> ConnectRecord {
    let schema = fields("id int32, net decimal, name? string, at MicroTimestamp");
    record(
        &schema,
        &json!({"id": 7, "net": 10.25, "name": null, "at": 86_400_001_500_i64}),
    )
}

fn field_schema(record: &ConnectRecord, name: &str) -> SchemaRef {
    record
        .value_schema
        .as_ref()
        .unwrap()
        .field(name)
        .unwrap()
        .schema
        .clone()
}

fn problems(lines: &str) -> String {
    let warnings = crate::compute::config_def().warnings(&config(lines));
    Vec::from_iter(
        warnings
            .iter()
            .map(|warning| format!("{}: {}", warning.key, warning.message)),
    )
    .join("\n")
}

#[test]
fn target_takes_the_declared_copied_or_replaced_schema_or_is_a_string() {
    let rules = "set.value.z=string(value.id)
        set.value.id=value.id + 1
        set.value.copy=value.net
        set.value.at=value.at + duration('1us')
        set.value.gross=decimals.round(value.net * 1.19, 2)
        schema.value.gross=decimal(2) not null
        set.value.day=value.at
        schema.value.day=date";

    let changed = apply(rules, item()).unwrap().unwrap();

    assert_eq!(
        value_of(&changed).to_string(),
        r#"{"id":8,"net":10.25,"name":null,"at":86400001501,"copy":10.25,"day":1,"gross":12.20,"z":"7"}"#
    );
    assert_eq!(field_schema(&changed, "id"), Schema::required(Type::Int32));
    assert_eq!(field_schema(&changed, "z"), Schema::optional(Type::String));
    assert_eq!(field_schema(&changed, "at"), field_schema(&item(), "at"));
    assert!(field_schema(&changed, "copy").is_optional() && !field_schema(&changed, "gross").is_optional());
}

#[test]
fn result_that_does_not_fit_is_an_error_whose_advice_works() {
    for (rule, expected, fix) in [
        (
            "set.value.n=value.id * 2",
            "`schema.value.n=int64`",
            "schema.value.n=int64",
        ),
        (
            "set.value.id=value.id * 1000000000",
            "`schema.value.id=int64`",
            "schema.value.id=int64",
        ),
        (
            "set.value.id=value.name",
            "`schema.value.id` names a type",
            "schema.value.id=int32",
        ),
        (
            "set.value.net=value.net * 1.19",
            "`decimals.round(x, SCALE)`",
            "set.value.net=decimals.round(value.net * 1.19, 2)",
        ),
        (
            "set.value.id=value.id / 2.0",
            "`int()`",
            "set.value.id=int(value.id / 2.0)",
        ),
        (
            "set.value.at=value.id + 0",
            "its target is MicroTimestamp; set `schema.value.at=int64`",
            "schema.value.at=int64",
        ),
        (
            "set.value.name=value.name.trim()",
            "`null.operands=propagate`",
            "null.operands=propagate",
        ),
        (
            "set.topic=topic + ' 1'",
            "`regexReplace()`",
            "set.topic=regexReplace(topic + ' 1', '[^a-z0-9]', '_')",
        ),
        (
            "set.value.a.b=1",
            "no struct or map at the path",
            "set.value.a.b=",
        ),
    ] {
        assert_contains(&apply(rule, item()).unwrap_err(), &[expected]);
        if !fix.ends_with('=') {
            assert!(apply(&format!("{rule}\n{fix}"), item()).is_ok(), "{fix}");
        }
    }
}

#[test]
fn schemaless_record_stays_schemaless_and_writable() {
    let input = record(
        &Json::Null,
        &json!({"net": 19.99, "a": {"b": 1, "c": 2}, "a.b": 3}),
    );
    let rules = "set.value.gross=decimals.round(value.net * 1.19, 2)
        schema.value.gross=decimal(2)
        set.value.at=timestamp(2)
        set.value.a.d=[value.a.b, value['a.b']]
        remove=value.a.b,value.`a.b`,value.absent.x";

    let changed = apply(rules, input).unwrap().unwrap();

    assert_eq!(changed.value_schema, None);
    assert_eq!(
        value_of(&changed),
        json!({"net": 19.99, "a": {"c": 2, "d": [1, 3]}, "at": 2000, "gross": 23.79})
    );
}

#[test]
fn metadata_and_a_new_key_are_assigned_from_the_input() {
    let mut input = item();
    input.headers.add("id", None, "old".into());
    input.headers.add("trace", None, "t".into());
    let rules = "set.topic=topic + '.' + string(value.id)
        set.partition=value.id % 4
        set.timestamp=value.at
        set.header.id=value.id
        set.key.id=value.id
        set.key.from=topic
        set.value=value.net
        remove=header.trace
        tombstones=drop";

    let changed = apply(rules, input).unwrap().unwrap();

    assert_eq!(
        (&*changed.topic, changed.partition, changed.timestamp),
        ("orders.7", Some(3), Some(86_400_001))
    );
    assert_eq!(
        Vec::from_iter(changed.headers.iter().map(|header| &header.value)),
        [&Value::Int32(7)]
    );
    assert_eq!(
        to_json(changed.key_schema.as_ref(), &changed.key, false),
        json!({"from": "orders", "id": 7})
    );
    assert_eq!(value_of(&changed), json!(10.25));
}

#[test]
fn tombstone_follows_its_row_or_the_configuration_is_rejected() {
    let tombstone = || ConnectRecord {
        key: "a".into(),
        ..ConnectRecord::of_value("orders".into(), None, Value::Null)
    };
    let rules = "keep.if=value.id > 7\nset.topic=topic + '.' + key\nset.value.key=key";

    let kept = apply(rules, tombstone()).unwrap().unwrap();
    let made = apply("set.value=null", item()).unwrap().unwrap();

    assert_eq!((&*kept.topic, &kept.value), ("orders.a", &Value::Null));
    assert_eq!((made.value, made.value_schema), (Value::Null, None));
    assert_eq!(apply(&format!("{rules}\ntombstones=drop"), tombstone()), Ok(None));
    assert_eq!(
        apply("keep.if=has(value.id)\ntombstones=evaluate", tombstone()),
        Ok(None)
    );
    for target in ["topic", "partition", "key", "key.id"] {
        assert_contains(
            &problems(&format!("set.{target}=value.id")),
            &["deletes would not follow their rows"],
        );
    }
}

#[test]
fn every_wrong_key_is_reported() {
    let rules = "set.total=1
        set.value.a=1
        set.value.a.b=1
        set.value.c[0]=1
        schema.value.a=integer
        schema.value.x=int32
        schema.topic=string
        remove=topic";

    assert_contains(
        &problems(rules),
        &[
            "set.total: `total` is no part of a record",
            "set.value.a.b: `set.value.a` replaces the field's parent",
            "set.value.c[0]: a path cannot have an index",
            "schema.value.a: the type must be",
            "schema.value.x: there is no `set.value.x`",
            "schema.topic: the type of `topic` is fixed",
            "remove: `topic` is no field or header",
        ],
    );
    assert_contains(
        &problems("remove=value.a value.b"),
        &["separate the paths with commas"],
    );
    assert_contains(&problems("tombstones=keep"), &["has nothing to do"]);
}

#[test]
fn field_inside_a_list_is_not_silently_kept() {
    let input = record(&Json::Null, &json!({"people": [{"ssn": "1"}]}));

    assert_contains(
        &apply("remove=value.people.ssn", input).unwrap_err(),
        &["cannot remove `ssn`"],
    );
}

#[test]
fn null_operand_never_makes_a_tombstone_or_takes_the_key() {
    for target in ["value", "key"] {
        let rules = format!(
            "set.{target}=value.name + 'x'\nschema.{target}=string\nnull.operands=propagate\ntombstones=drop"
        );

        assert_contains(&apply(&rules, item()).unwrap_err(), &["(null, string)"]);
    }
    let made = apply("set.value=value.id == 7 ? null : value\nremove=value.id", item())
        .unwrap()
        .unwrap();
    assert_eq!((made.value, made.value_schema), (Value::Null, None));
}

#[test]
fn row_and_its_tombstone_get_the_same_key() {
    let schemaless = record(&Json::Null, &json!({"id": 1})).value;
    for (rule, key, expected) in [
        ("set.key.at=topic", Value::Null, json!({"at": "orders"})),
        ("set.key=topic + '.'", Value::Null, json!("orders.")),
        ("set.key='eu-' + key", "a".into(), json!("eu-a")),
        ("set.key.at=topic", schemaless, json!({"id": 1, "at": "orders"})),
    ] {
        let tombstone = ConnectRecord::of_value("orders".into(), None, Value::Null);

        let [row, tombstone] = [item(), tombstone].map(|record| {
            let changed = apply(
                rule,
                ConnectRecord {
                    key: key.clone(),
                    ..record
                },
            )
            .unwrap()
            .unwrap();
            to_json(changed.key_schema.as_ref(), &changed.key, true)
        });

        assert_eq!((&row, &row["payload"]), (&tombstone, &expected), "{rule}");
    }
}

#[test]
fn entry_of_a_map_keeps_the_schema_of_the_others() {
    let map = json!({"type": "map", "keys": {"type": "string"}, "values": fields("ssn string")});
    let input = || record(&map, &json!({"home": {"ssn": "1"}, "work": {"ssn": "2"}}));

    assert_eq!(
        output("set.value.home.ssn=''", input()),
        json!({"home": {"ssn": ""}, "work": {"ssn": "2"}})
    );
    assert_contains(
        &apply("remove=value.home.ssn", input()).unwrap_err(),
        &["all entries of a map have one schema"],
    );
}

#[test]
fn arithmetic_for_a_decimal_target_is_decimal() {
    let changed = output("set.value.x=value.id / 100\nschema.value.x=decimal(2)", item());

    assert_eq!(changed["x"], json!(0.07));
}

#[test]
fn required_struct_is_copied_into_an_optional_field() {
    let input = record(&fields("id int32"), &json!({"id": 7}));

    let copied = output("set.value.original=value", input);

    assert_eq!(copied, json!({"id": 7, "original": {"id": 7}}));
}
