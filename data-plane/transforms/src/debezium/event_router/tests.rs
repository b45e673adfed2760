//! Tests the schemas of JSON arrays, and payloads that Debezium itself handles incorrectly. `testdata/debezium.json` and
//! the oracle cover the rest.

use serde_json::{Value as Json, json};
use towpath_connect::transform::RecordOrigin;
use towpath_connect::{Schema, SchemaRef, Type};

use crate::debezium::json_payload::{self, Options};
use crate::tests::{Text, transform};

/// Expands the array `text` as a member of a payload. Returns the field names of its elements and the resulting value.
fn expanded(text: &str) -> Result<(String, String), String> {
    let document = json_payload::read(&format!(r#"{{"member":{text}}}"#))?;
    let schema = json_payload::schema(Some("payload"), &document, Options::default())?;
    let member = &schema.fields()[0].schema;
    let value = json_payload::value(&document["member"], member);
    let fields = member
        .value_schema()
        .unwrap()
        .fields()
        .iter()
        .map(|field| field.name.as_ref());
    Ok((
        fields.collect::<Vec<_>>().join(","),
        towpath_connect::data::java_text::to_string(&value),
    ))
}

#[test]
fn expanded_json_array_keeps_the_fields_of_all_elements() {
    let (fields, value) = expanded(r#"[{"a":1,"b":{"c":1}},{"b":{"d":"x"},"e":[]},null]"#).unwrap();
    assert_eq!(fields, "a,b");
    assert_eq!(value, "[Struct{a=1,b=Struct{c=1}}, Struct{b=Struct{d=x}}, null]");
}

/// Routes an event whose payload has the array `text`, and returns the schema of the elements unless the array is omitted.
fn element_schema(text: &str, setting: Option<(&str, &str)>) -> Option<SchemaRef> {
    let data: Json = serde_json::from_str(include_str!("../../../testdata/debezium.json")).unwrap();
    let payload = format!(r#"{{"member":{text}}}"#);
    let row = json!({
        "id": "e1", "aggregatetype": "order", "aggregateid": "17", "type": "Made", "payload": payload, "v": 1, "at": 1, "plain": 1,
    });
    let source = json!({ "connector": "mysql", "ts_ms": 1 });
    let event = json!({ "before": null, "after": row, "source": source, "op": "c", "ts_ms": 950 });
    let record = Text::new(data["schemas"].clone()).record(&json!({ "value": ["outbox", event] }));

    let config = setting
        .into_iter()
        .chain([("table.expand.json.payload", "true")])
        .collect();
    let mut router = transform("io.debezium.transforms.outbox.EventRouter", &config).unwrap();
    let routed = router.apply(record, RecordOrigin::Source).unwrap().unwrap();

    let payload = routed.value.as_struct().unwrap();
    payload.validate().unwrap();
    payload.schema().field("member")?.schema.value_schema().cloned()
}

#[test]
fn objects_in_a_json_array_are_required_if_their_schemas_differ() {
    for (text, is_optional) in [
        (r#"[{"a":1}]"#, true),
        (r#"[{"a":1},{"a":2,"b":null,"c":[]}]"#, true),
        (r#"[{"a":1},{"a":2,"b":3}]"#, false),
        (r#"[{"a":1,"b":2},{"b":2,"a":1}]"#, false),
        (r#"[{"a":[{"b":1}]},{"a":[{"b":1},{}]}]"#, false),
        (r#"[{"a":1},{},null]"#, true),
    ] {
        assert_eq!(
            element_schema(text, None).unwrap().is_optional(),
            is_optional,
            "{text}"
        );
        let setting = Some((json_payload::OPTIONAL_ELEMENTS, "true"));
        assert!(element_schema(text, setting).unwrap().is_optional(), "{text}");
    }
}

#[test]
fn empty_json_array_is_omitted_unless_it_is_kept_as_strings() {
    let setting = Some(("table.json.payload.empty.array.behavior", "optional_string"));
    assert_eq!(element_schema("[]", None), None);
    assert_eq!(
        element_schema("[]", setting),
        Some(Schema::optional(Type::String))
    );

    let nested = element_schema("[[],[1]]", setting).unwrap();
    assert_eq!(nested.value_schema().unwrap().kind(), Type::Int32);
}

#[test]
fn deeply_nested_arrays_of_differing_objects_are_expanded() {
    let text = format!("{}1{}", r#"[{"a":"#.repeat(60), "},{}]".repeat(60));
    assert_eq!(expanded(&text).unwrap().0, "a");
}

#[test]
fn mixed_numbers_in_a_json_array_are_widened_to_a_common_type() {
    let (_, value) = expanded(r#"[{"price":10,"n":1},{"price":12.5,"n":3000000000}]"#).unwrap();
    assert_eq!(value, "[Struct{price=10.0,n=1}, Struct{price=12.5,n=3000000000}]");
    assert_eq!(expanded("[1.5, 3000000000]").unwrap().1, "[1.5, 3.0E9]");
}

#[test]
fn json_payload_without_an_inferable_schema_is_not_expanded() {
    for text in [
        r#"[{"a":1},{"a":"x"}]"#,
        "[9007199254740993,1.5]",
        r#"{"a":12345678901234567890}"#,
        r#"{"a":[null]}"#,
        r#"{"":1}"#,
        "{",
        &format!("{}{}", "[".repeat(200), "]".repeat(200)),
    ] {
        assert!(expanded(text).is_err(), "{text}");
    }
    for text in ["[1,2]", r#"[{"a":1}]"#, "17"] {
        assert!(json_payload::read(text).is_err(), "{text}");
    }
}

#[test]
fn value_schema_is_named_after_the_routed_topic() {
    let data: Json = serde_json::from_str(include_str!("../../../testdata/debezium.json")).unwrap();
    let mut text = Text::new(data["schemas"].clone());
    let config = [("table.fields.additional.placement", "type:envelope")]
        .into_iter()
        .collect();
    let mut router = transform("io.debezium.transforms.outbox.EventRouter", &config).unwrap();
    for topic in ["order", "customer", "order"] {
        let row = json!({
            "id": "e1", "aggregatetype": topic, "aggregateid": "17", "type": "Made", "payload": "x", "v": 1, "at": 1, "plain": 1,
        });
        let source = json!({ "connector": "mysql", "ts_ms": 1 });
        let event = json!({ "before": null, "after": row, "source": source, "op": "c", "ts_ms": 950 });
        let record = text.record(&json!({ "value": ["outbox", event] }));
        let routed = router.apply(record, RecordOrigin::Source).unwrap().unwrap();
        let name = routed.value_schema.unwrap().name().unwrap().to_owned();
        assert_eq!(name, format!("s.shop.outbox.{topic}.Value"));
    }
}

const PARENT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

/// Routes a row whose column `type` holds `context`, and returns the headers other than `id`.
fn trace_headers(column: &str, context: &str) -> Vec<String> {
    let data: Json = serde_json::from_str(include_str!("../../../testdata/debezium.json")).unwrap();
    let row = json!({
        "id": "e1", "aggregatetype": "order", "aggregateid": "17", "type": context, "payload": "x", "v": 1, "at": 1, "plain": 1,
    });
    let source = json!({ "connector": "mysql", "ts_ms": 1 });
    let event = json!({ "before": null, "after": row, "source": source, "op": "c", "ts_ms": 950 });
    let record = Text::new(data["schemas"].clone()).record(&json!({ "value": ["outbox", event] }));

    let config = [("tracing.span.context.field", column)].into_iter().collect();
    let mut router = transform("io.debezium.transforms.outbox.EventRouter", &config).unwrap();
    let routed = router.apply(record, RecordOrigin::Source).unwrap().unwrap();

    let headers = routed.headers.iter().filter(|header| &*header.key != "id");
    headers
        .map(|header| format!("{}: {}", header.key, header.value.as_str().unwrap()))
        .collect()
}

#[test]
fn outbox_trace_context_in_java_properties_becomes_headers() {
    let stored = format!(
        "#Mon Jan 04 10:00:00 UTC 2027\r\ntracestate=shop\\=7\r\ntraceparent={PARENT}\r\nother=1\r\n"
    );

    let headers = trace_headers("type", &stored);

    assert_eq!(
        headers,
        [format!("traceparent: {PARENT}"), "tracestate: shop=7".to_owned()]
    );
}

#[test]
fn outbox_row_without_a_usable_trace_context_is_routed_without_trace_headers() {
    let valid = format!("traceparent={PARENT}");
    for (column, context) in [
        ("type", "#no current span\n"),
        ("type", PARENT),
        ("type", "traceparent=\\uZZ"),
        ("type", &valid.replace("b7ad6b7169203331", "0000000000000000")),
        ("type", &format!("{valid}-00\ntracestate=a")),
        ("v", &valid),
        ("missing", &valid),
        ("", &valid),
    ] {
        assert_eq!(trace_headers(column, context), [""; 0], "{column}: {context}");
    }
}
