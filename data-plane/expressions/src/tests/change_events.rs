//! Tests of the defaults for Debezium's records.

use towpath_connector_kit::change_events::UNCHANGED;

use super::*;

fn event(operation: &str, before: &Json, after: &Json) -> ConnectRecord {
    let row = |name: &str| {
        let mut row = fields("id int32, total int32, bio? string, photo? bytes");
        row["name"] = "shop.Value".into();
        row["optional"] = true.into();
        row["field"] = name.into();
        row
    };
    let source = json!({"field": "source", "type": "struct", "fields": []});
    let schema = json!({"type": "struct", "name": "shop.Envelope", "fields": [row("before"), row("after"), {"field": "op", "type": "string"}, source]});
    let payload = json!({"before": before, "after": after, "op": operation, "source": {}});
    let key = record(&fields("id int32"), &json!({"id": 1}));
    ConnectRecord {
        key_schema: key.value_schema,
        key: key.value,
        ..record(&schema, &payload)
    }
}

fn row(total: i32, bio: impl Into<Json>) -> Json {
    json!({"id": 1, "total": total, "bio": bio.into(), "photo": null})
}

#[test]
fn change_to_after_also_applies_to_before() {
    let rules = "set.value.after.bio=value.after.bio.upperAscii()
        set.value.after.share=100 / value.after.total
        schema.value.after.share=int32
        set.value.after.was=value.before.total
        remove=value.after.photo";

    let update = apply(rules, event("u", &row(1, "old"), &row(2, "new")))
        .unwrap()
        .unwrap();
    let delete = output(rules, event("d", &row(0, ()), &Json::Null));

    assert_eq!(
        value_of(&update),
        json!({
            "before": {"id": 1, "total": 1, "bio": "OLD", "share": 100, "was": null},
            "after": {"id": 1, "total": 2, "bio": "NEW", "share": 50, "was": 1},
            "op": "u",
            "source": {},
        })
    );
    let rows = update.value_schema.as_ref().unwrap().fields();
    assert_eq!(rows[0].schema, rows[1].schema);
    assert_eq!(
        delete["before"],
        json!({"id": 1, "total": 0, "bio": null, "share": null, "was": null})
    );
}

#[test]
fn hidden_field_may_not_remain_at_another_path() {
    let insert = || event("c", &Json::Null, &row(1, "a"));
    let schemaless = record(
        &Json::Null,
        &json!({"op": "d", "before": row(1, "a"), "after": null}),
    );
    let flat = || ConnectRecord {
        key: insert().key,
        key_schema: insert().key_schema,
        ..record(&Json::Null, &row(1, "a"))
    };

    for (rules, input, expected) in [
        ("remove=value.bio", insert(), "as `value.after.bio`"),
        ("remove=value.bio", schemaless, "as `value.before.bio`"),
        ("remove=value.after.bio", flat(), "as `value.bio`"),
        ("remove=value.after.id", insert(), "`set.key.id=key.id`"),
        ("set.value.after.id=-value.after.id", insert(), "`set.key.id`"),
        (
            "set.value.id=hmac(string(value.id))\nhmac.secret=s",
            flat(),
            "`set.key.id`",
        ),
    ] {
        assert_contains(&apply(rules, input).unwrap_err(), &[expected]);
    }
    assert!(apply("remove=value.bio,value.after.bio", insert()).is_ok());
    assert!(apply("remove=value.after.id\nset.key.id=key.id", insert()).is_ok());
}

#[test]
fn hashed_key_is_a_plain_string_and_leaves_no_header() {
    let mut schema = fields("id string");
    schema["fields"][0]["name"] = "io.debezium.data.Uuid".into();
    let mut input = record(&schema, &json!({"id": "new"}));
    (input.key, input.key_schema) = (input.value.clone(), input.value_schema.clone());
    input.headers.add("__debezium.oldkey", None, "old".into());

    let changed = apply(
        "set.key.id=hmac(key.id)\nset.value.id=hmac(value.id)\nhmac.secret=s",
        input,
    )
    .unwrap()
    .unwrap();

    assert_eq!(changed.key, changed.value);
    assert_eq!(changed.key_schema.unwrap().fields()[0].schema.name(), None);
    assert!(changed.headers.is_empty());
}

#[test]
fn delete_passes_a_condition_on_the_new_row_without_the_data_that_it_excludes() {
    let before = |rules: &str, row: Json| {
        apply(rules, event("d", &row, &Json::Null))
            .unwrap()
            .map(|kept| value_of(&kept)["before"].clone())
    };

    for rules in [
        "keep.if=value.after.total > 100",
        "keep.if=has(value.after.total) && value.after.total > 100",
    ] {
        assert_eq!(before(rules, row(150, "a")), Some(row(150, "a")));
        assert_eq!(before(rules, row(50, "excluded")), Some(row(0, ())));
    }
    for rules in [
        "keep.if=has(value.after)",
        "keep.if=value.op != 'd' && value.after.total > 100",
    ] {
        assert_eq!(before(rules, row(150, "a")), None);
    }
}

#[test]
fn update_that_leaves_the_filter_becomes_a_delete() {
    let rows = "keep.if=value.op == 'd' || value.after.total > 100";
    let inserts = "keep.if=value.op == 'd' || (value.op == 'c' && value.after.total > 100)";
    let changes = "keep.if=value.op == 'd' || value.after.total > value.before.total";
    let explicit = format!("{rows}\nfiltered.updates=drop");
    for (rules, before, after, expected) in [
        (rows, Some(150), 50, Some("d")),
        (rows, None, 50, Some("d")),
        (rows, Some(60), 50, None),
        (rows, Some(50), 150, Some("u")),
        (
            "keep.if=(value.op == 'd' ? value.before : value.after).total > 100",
            Some(150),
            50,
            Some("d"),
        ),
        (inserts, Some(150), 160, None),
        (changes, Some(150), 50, None),
        (
            "keep.if=value.op != 'd' && value.after.total > 100",
            Some(150),
            50,
            None,
        ),
        ("keep.if=value.after.total > 100", None, 50, Some("d")),
        (&explicit, Some(150), 50, None),
    ] {
        let before = before.map_or(Json::Null, |total| row(total, ()));

        let changed = apply(rules, event("u", &before, &row(after, ())))
            .unwrap()
            .map(|record| value_of(&record));

        assert_eq!(
            changed.as_ref().and_then(|value| value["op"].as_str()),
            expected,
            "{rules}: {before} {after}"
        );
        if let Some(delete) = changed.filter(|value| value["op"] == "d") {
            let before = if before.is_null() { row(0, ()) } else { before };
            assert_eq!((&delete["before"], &delete["after"]), (&before, &Json::Null));
        }
    }
    assert_eq!(apply(rows, event("c", &Json::Null, &row(50, ()))), Ok(None));
}

#[test]
fn placeholder_survives_only_where_the_result_is_unchanged_too() {
    let update = || event("u", &Json::Null, &row(1, UNCHANGED));
    let assigned = |expression: &str| {
        apply(
            &format!("set.value.after.x={expression}\nhmac.secret=s"),
            update(),
        )
    };

    for expression in [
        "value.after.bio",
        "hmac(value.after.bio)",
        "value.after.bio != null ? value.after.bio.trim() : ''",
    ] {
        assert_eq!(
            value_of(&assigned(expression).unwrap().unwrap())["after"]["x"],
            UNCHANGED
        );
    }
    assert!(
        apply(
            "keep.if=has(value.after.bio) && value.after.bio != null",
            update()
        )
        .unwrap()
        .is_some()
    );

    for outcome in [
        assigned("value.after.bio + string(value.after.total)"),
        assigned("toJson(value.after)"),
        apply(
            "set.value.after.x=size(value.after.bio)\nschema.value.after.x=int32",
            update(),
        ),
        apply("set.header.bio=value.after.bio", update()),
        apply("keep.if=coalesce(value.after.bio, '') == 'a'", update()),
    ] {
        assert_contains(&outcome.unwrap_err(), &["REPLICA IDENTITY FULL"]);
    }
}

#[test]
fn heartbeat_skips_the_expressions_on_rows() {
    let mut schema = fields("ts_ms int64");
    schema["name"] = "io.debezium.connector.common.Heartbeat".into();
    let heartbeat = record(&schema, &json!({"ts_ms": 1}));
    let rules = "keep.if=value.op == 'c'\nset.value.after.id=key.id\nset.topic=topic.upperAscii()";

    let passed = apply(rules, heartbeat.clone()).unwrap().unwrap();

    assert_eq!(
        passed,
        ConnectRecord {
            topic: "ORDERS".into(),
            ..heartbeat
        }
    );
}

#[test]
fn filtered_update_without_a_key_for_its_delete_is_an_error() {
    let update = ConnectRecord {
        key: Value::Int32(1),
        key_schema: None,
        ..event("u", &Json::Null, &row(50, ()))
    };

    let outcome = apply("keep.if=value.op == 'd' || value.after.total > 100", update);

    assert_contains(
        &outcome.unwrap_err(),
        &["before the transforms that change the key"],
    );
}

#[test]
fn delete_survives_a_rule_that_fails_on_the_zeros_of_its_row() {
    let delete = || event("d", &row(0, "secret"), &Json::Null);
    let rebuilt = "set.value.after={'id': value.after.id, 'total': 1}";

    assert_eq!(
        output("set.value.after.total=100 / value.after.total", delete())["before"]["total"],
        0
    );
    assert_eq!(output(rebuilt, delete())["before"], row(1, ()));
    assert_eq!(
        output("set.value.after=coalesce(value.after, value.before)", delete())["before"],
        row(0, "secret")
    );
}

#[test]
fn truncation_and_message_skip_the_rules_for_rows() {
    let rules = "keep.if=value.op == 'd' || value.after.total > 100\nset.key.tenant='eu'\nset.value.after.x=string(key.id)";
    let truncation = || ConnectRecord {
        key: Value::Null,
        key_schema: None,
        ..event("t", &Json::Null, &Json::Null)
    };
    let message = record(&Json::Null, &json!({"op": "m", "source": {}, "message": {}}));

    let passed = apply(rules, truncation()).unwrap().unwrap();
    let insert = apply(rules, event("c", &Json::Null, &row(150, ())))
        .unwrap()
        .unwrap();

    assert_eq!(
        (passed.key, passed.value_schema),
        (Value::Null, insert.value_schema)
    );
    assert_eq!(apply(rules, message.clone()), Ok(Some(message)));
    assert_eq!(apply("keep.if=value.op != 't'", truncation()), Ok(None));
}
