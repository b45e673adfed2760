//! Tests CloudEventsConverter against Debezium's. `testdata/cloud_events.json` holds synthetic records, the bytes that
//! Debezium 3.7.1 writes for them, and what it reads back. Where Debezium fails, `error` has part of Towpath's message.
//! Both used the same stand-in for the Avro converter, so the bytes show each schema, value and topic that it gets.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::{Value as Json, json};
use towpath_builtins::converters::JsonConverter;
use towpath_connect::error::Chain;
use towpath_connect::{ConnectorError, ConverterRole, ErrorKind};

use super::*;
use crate::tests::Text;

const DEBEZIUM: &str = include_str!("../../../testdata/cloud_events.json");

fn json_converter(has_schemas: bool) -> JsonConverter {
    let config = [
        ("replace.null.with.default", "false"),
        ("schemas.enable", if has_schemas { "true" } else { "false" }),
    ];
    JsonConverter::new(&config.into_iter().collect(), ConverterRole::Value).unwrap()
}

/// Writes JSON with a schema after a registry's prefix. The schema ID is the length of the topic's name.
#[derive(Debug)]
struct StandIn(JsonConverter);

fn prefix(topic: &str) -> [u8; 5] {
    [0, 0, 0, 0, u8::try_from(topic.len()).unwrap()]
}

impl Converter for StandIn {
    fn from_connect(
        &mut self,
        topic: &str,
        schema: Option<&SchemaRef>,
        value: &Value,
    ) -> Result<Option<Bytes>> {
        let json = self.0.from_connect(topic, schema, value)?.unwrap();
        Ok(Some([&prefix(topic)[..], &json].concat().into()))
    }

    fn to_connect(&mut self, topic: &str, bytes: Option<&Bytes>) -> Result<SchemaAndValue> {
        let bytes = bytes.filter(|bytes| bytes.starts_with(&prefix(topic)));
        let bytes = bytes.ok_or_else(|| ConnectorError::data("unknown schema ID"))?;
        self.0.to_connect(topic, Some(&bytes.slice(5..)))
    }
}

fn config_map(config: &Json) -> ConfigMap {
    let entries = config.as_object().unwrap().iter();
    let entries = entries.map(|(key, value)| (key.as_str(), value.as_str().unwrap()));
    // Debezium's default, with which the cases were recorded.
    [("json.replace.null.with.default", "true")]
        .into_iter()
        .chain(entries)
        .collect()
}

fn converter(config: &Json) -> Result<CloudEventsConverter> {
    let mut converter = CloudEventsConverter::new(&config_map(config))?;
    converter.create_delegates(&|_, _, _| Ok(Box::new(StandIn(json_converter(true)))))?;
    Ok(converter)
}

fn table() -> Json {
    serde_json::from_str(DEBEZIUM).unwrap()
}

fn write(converter: &mut CloudEventsConverter, table: &Json, record: &Json) -> Result<Option<String>> {
    let record = Text::new(table["schemas"].clone()).record(record);
    let serialized = record.headers.iter().map(|header| {
        let bytes = json_converter(true).from_connect("t", header.schema.as_ref(), &header.value);
        (header.key.clone(), bytes.unwrap())
    });
    let schema = record.value_schema.as_ref();
    let written =
        converter.from_connect_with_headers("t", &mut serialized.collect(), schema, &record.value)?;
    Ok(written.map(|bytes| String::from_utf8(bytes.into()).unwrap()))
}

/// Reads a message, and returns it as JSON in which a struct has its schema.
fn read(converter: &mut CloudEventsConverter, message: &str) -> Result<Json> {
    let bytes = Bytes::from(message.to_owned());
    Ok(shown(&converter.to_connect("t", Some(&bytes))?.value))
}

fn shown(value: &Value) -> Json {
    if let Some(map) = value.as_map() {
        return map
            .iter()
            .map(|(key, value)| (key.as_str().unwrap(), shown(value)))
            .collect();
    }
    let schema = value.as_struct().map(towpath_connect::Struct::schema);
    let bytes = json_converter(schema.is_some())
        .from_connect("t", schema, value)
        .unwrap();
    bytes.map_or(Json::Null, |bytes| serde_json::from_slice(&bytes).unwrap())
}

#[test]
fn cloud_events_are_written_and_read_as_by_debezium() {
    let table = table();
    let cases = table["cases"].as_array().unwrap();
    for same_config in cases.chunk_by(|one, other| one["config"] == other["config"]) {
        let config = &same_config[0]["config"];
        let mut converter = converter(config).map_err(|error| error.to_string());
        for case in same_config {
            let record = &table["records"][case["record"].as_str().unwrap()];
            let what = format!("{} with {config}", case["record"]);
            let written = match &mut converter {
                Ok(converter) => write(converter, &table, record).map_err(|error| error.to_string()),
                Err(error) => Err(error.clone()),
            };

            if let Some(expected) = case["error"].as_str() {
                let error = written.expect_err(&what);
                assert!(error.contains(expected), "{what}: {error}");
                continue;
            }

            let written = written.expect(&what);
            assert_eq!(written.as_deref(), case["written"].as_str(), "{what}");
            if let Some(expected) = case.get("read") {
                let mut event = read(converter.as_mut().unwrap(), &written.unwrap()).unwrap();
                // Debezium loses the Avro data of a JSON event.
                if expected.get(DATA) == Some(&Json::Null) {
                    assert!(event[DATA].take()["payload"].is_object(), "{what}");
                }
                assert_eq!(&event, expected, "{what}");
            }
        }
    }
}

#[test]
fn cloud_events_converter_rejects_rows_that_would_become_tombstones() {
    let table = table();
    let mut unexpanded = table["records"]["outbox"].clone();
    unexpanded["value"] = json!(["text", "{}"]);
    let mut plain_headers = table["records"]["outbox"].clone();
    plain_headers["headers"][0][1] = json!(["text", "Struct{}"]);
    let by_value = json!({});
    let by_header = json!({"metadata.source": "header"});

    for (config, record, advice) in [
        (
            &by_value,
            &table["records"]["outbox"],
            "set `metadata.source=header`",
        ),
        (
            &by_value,
            &json!({"value": [null, {"op": "c"}]}),
            "not a change event with a schema",
        ),
        (
            &by_header,
            &table["records"]["create"],
            "add them with HeaderFrom",
        ),
        (&by_header, &unexpanded, "`table.expand.json.payload=true`"),
        (&by_header, &plain_headers, "header `source` must be a struct"),
    ] {
        let error = write(&mut converter(config).unwrap(), &table, record).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Data);
        assert!(error.message().contains(advice), "{error}");
    }
}

#[test]
fn cloud_events_from_another_database_fail_the_task() {
    let table = table();
    let mut record = table["records"]["create"].clone();
    record["value"][1]["source"]["connector"] = json!("sqlserver");
    let error = write(&mut converter(&json!({})).unwrap(), &table, &record).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Config);
    assert!(
        error.message().contains("install its Debezium connector"),
        "{error}"
    );
}

#[test]
fn cloud_events_reader_accepts_tombstones_and_explains_other_messages() {
    let mut converter = converter(&json!({})).unwrap();
    assert_eq!(
        converter.to_connect("t", None).unwrap(),
        SchemaAndValue::default()
    );
    let mut event = json!({"id": "1", "source": "s", "specversion": "1.0", "type": "t"});
    assert_eq!(read(&mut converter, &event.to_string()).unwrap(), event);
    event[DATA] = json!({"after": 1});
    for (message, advice) in [
        (event.to_string().as_str(), "set `json.schemas.enable=false`"),
        (r#"{"id": "1"}"#, "lacks one of the attributes"),
        ("\0\0\0\0\u{1}", "check `serializer.type`"),
    ] {
        let error = read(&mut converter, message).unwrap_err();
        assert!(error.message().contains(advice), "{}", Chain(&error));
    }
}

#[test]
fn cloud_events_settings_that_cannot_work_give_warnings() {
    for (config, key, is_blocking) in [
        (json!({"serializer.type": "avro"}), "serializer.type", true),
        (
            json!({"data.serializer.type": "avro"}),
            "data.serializer.type",
            true,
        ),
        (
            json!({"avro.schema.registry.url": "u"}),
            "avro.schema.registry.url",
            false,
        ),
        (
            json!({"metadata.source": "value,id:header"}),
            "metadata.source",
            false,
        ),
    ] {
        let warnings = config::config_def().warnings(&config_map(&config));
        let found: Vec<_> = warnings
            .iter()
            .map(|found| (&*found.key, found.is_blocking))
            .collect();
        assert_eq!(found, [(key, is_blocking)]);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(48), ..ProptestConfig::default() })]

    #[test]
    fn cloud_events_reader_reads_a_damaged_event_like_a_json_parser(at in 0..90_usize, insert in r#"[{}",:1 a]{0,2}"#) {
        let mut text = r#"{"id":"1","source":"s","data":{"a":[1,{"b":"}"}]},"specversion":"1.0","type":"t","n":null}"#.to_owned();
        text.replace_range(at..=at, &insert);
        let event = read(&mut converter(&json!({"json.schemas.enable": "false"})).unwrap(), &text);
        // As in Jackson, text after the first value is ignored.
        let parsed = serde_json::Deserializer::from_str(&text).into_iter::<Json>().next().and_then(Result::ok);
        let is_event = |json: &Json| ["id", "source", "specversion", "type"].iter().all(|name| json.get(name).is_some());
        prop_assert_eq!(event.ok(), parsed.filter(is_event));
    }

    #[test]
    fn cloud_events_metadata_source_is_accepted_only_in_its_grammar(
        text in "(value|header|generate|)(,(id|type|time|)(:header|:generate|:value|:|)){0,3}"
    ) {
        let mut items = text.split(',');
        let is_valid = matches!(items.next(), Some("value" | "header"))
            && items.all(|item| ["id:header", "id:generate", "type:header", "type:generate"].contains(&item));
        prop_assert_eq!(converter(&json!({"metadata.source": text})).is_ok(), is_valid);
    }
}
