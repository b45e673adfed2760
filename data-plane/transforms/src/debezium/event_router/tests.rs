//! Tests JSON payloads that Debezium itself handles incorrectly. `testdata/debezium.json` covers the rest.

use serde_json::{Value as Json, json};
use towpath_connect::transform::RecordOrigin;

use crate::debezium::json_payload;
use crate::tests::{Text, transform};

/// Expands the array `text` as a member of a payload. Returns the field names of its elements and the resulting value.
fn expanded(text: &str) -> Result<(String, String), String> {
    let document = json_payload::read(&format!(r#"{{"member":{text}}}"#))?;
    let schema = json_payload::schema(Some("payload"), &document, false)?;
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
