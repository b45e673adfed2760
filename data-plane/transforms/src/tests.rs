//! Tests the transforms against Debezium's own. `testdata/debezium.json` holds synthetic records and the output of
//! Debezium 3.6.1 (2.7.4 for configurations with legacy keys). An empty expected error means that Java fails without a
//! useful message.

use serde_json::{Value as Json, json};
use towpath_connect::transform::{RecordOrigin, Transform};
use towpath_connect::{
    ConfigMap, ConnectRecord, Converter, ConverterRole, PluginFactory, PluginKind, PluginSet, Result,
    SchemaAndValue, SchemaRef, Value,
};

const DEBEZIUM: &str = include_str!("../testdata/debezium.json");
const KEYS: &str = include_str!("../testdata/debezium_keys.tsv");

pub(crate) fn transform(class: &str, config: &ConfigMap) -> Result<Box<dyn Transform>> {
    let set = PluginSet::new(crate::plugins());
    match set.find(PluginKind::Transformation, class).unwrap().factory {
        PluginFactory::Transform(new) => new(config),
        _ => panic!("{class} is no transform"),
    }
}

/// Reads and writes values with their schemas as JSON.
#[derive(Debug)]
pub(crate) struct Text {
    converter: Box<dyn Converter>,
    schemas: Json,
}

impl Text {
    pub(crate) fn new(schemas: Json) -> Self {
        let set = PluginSet::new(towpath_builtins::plugins());
        let config = [("replace.null.with.default", "false")].into_iter().collect();
        let converter = match set.find(PluginKind::Converter, "JsonConverter").unwrap().factory {
            PluginFactory::Converter(new) => new(&config, ConverterRole::Value).unwrap(),
            _ => panic!("a converter"),
        };
        Self { converter, schemas }
    }

    /// Parses `[schema name or null, payload]`, or a bare null.
    pub(crate) fn read(&mut self, pair: &Json) -> SchemaAndValue {
        if pair.is_null() {
            return SchemaAndValue::default();
        }
        let schema = pair[0].as_str().map_or(&Json::Null, |name| &self.schemas[name]);
        let text = json!({ "schema": schema, "payload": pair[1] }).to_string();
        self.converter.to_connect("t", Some(&text.into())).unwrap()
    }

    fn write(&mut self, schema: Option<&SchemaRef>, value: &Value) -> Json {
        match self.converter.from_connect("t", schema, value).unwrap() {
            Some(bytes) if schema.is_some() || !value.is_null() => {
                let envelope: Json = serde_json::from_slice(&bytes).unwrap();
                json!([envelope["schema"], envelope["payload"]])
            }
            _ => Json::Null,
        }
    }

    /// Replaces the schema name in an expected value with the full schema.
    fn resolved(&self, pair: &Json) -> Json {
        match pair[0].as_str() {
            Some(name) => json!([self.schemas[name], pair[1]]),
            None => pair.clone(),
        }
    }

    pub(crate) fn record(&mut self, json: &Json) -> ConnectRecord {
        let key = self.read(&json["key"]);
        let value = self.read(&json["value"]);
        let topic = json["topic"].as_str().unwrap_or("t");
        let mut record = ConnectRecord::of_value(topic.into(), value.schema, value.value);
        record.key_schema = key.schema;
        record.key = key.value;
        record.partition = Some(0);
        record.timestamp = Some(1000);

        for header in json["headers"].as_array().into_iter().flatten() {
            let read = self.read(&header[1]);
            record
                .headers
                .add(header[0].as_str().unwrap(), read.schema, read.value);
        }
        record
    }
}

/// Formats a record as in the test data file, but with full schemas.
fn written(text: &mut Text, made: &ConnectRecord) -> Json {
    let headers = made.headers.iter();
    let headers: Vec<Json> = headers
        .map(|header| json!([header.key, text.write(header.schema.as_ref(), &header.value)]))
        .collect();
    json!({
        "topic": made.topic,
        "partition": made.partition,
        "timestamp": made.timestamp,
        "key": text.write(made.key_schema.as_ref(), &made.key),
        "value": text.write(made.value_schema.as_ref(), &made.value),
        "headers": headers,
    })
}

fn resolved(text: &Text, expected: &Json) -> Json {
    let headers = expected["headers"].as_array().into_iter().flatten();
    let headers: Vec<Json> = headers
        .map(|header| json!([header[0], text.resolved(&header[1])]))
        .collect();
    json!({
        "topic": expected["topic"],
        "partition": expected.get("partition").unwrap_or(&json!(0)),
        "timestamp": expected.get("timestamp").unwrap_or(&json!(1000)),
        "key": text.resolved(&expected["key"]),
        "value": text.resolved(&expected["value"]),
        "headers": headers,
    })
}

#[test]
fn transform_output_matches_debezium() {
    let data: Json = serde_json::from_str(DEBEZIUM).unwrap();
    let mut text = Text::new(data["schemas"].clone());
    let mut wrong = Vec::new();

    for case in data["cases"].as_array().unwrap() {
        let class = case["class"].as_str().unwrap();
        let entries = case["config"].as_object().unwrap().iter();
        let entries = entries.map(|(key, value)| (key.as_str(), value.as_str().unwrap()));
        // Debezium's default, with which the cases were recorded.
        let config = [("replace.null.with.default", "true")]
            .into_iter()
            .chain(entries)
            .collect();
        let made = transform(class, &config);
        if made.is_err() != (case["refused"] == true) {
            wrong.push(format!("{class} {}: {made:?}", case["config"]));
        }
        let Ok(mut transform) = made else { continue };

        for pair in case["records"].as_array().into_iter().flatten() {
            let record = text.record(&pair[0]);
            let same = match (
                transform.apply(record, RecordOrigin::Source),
                pair[1].get("error"),
            ) {
                (Ok(Some(made)), None) if !pair[1].is_null() => {
                    let made = written(&mut text, &made);
                    let expected = resolved(&text, &pair[1]);
                    (made == expected)
                        .then_some(())
                        .ok_or(format!("made {made}\nnot {expected}"))
                }
                (Ok(None), None) if pair[1].is_null() => Ok(()),
                (Err(error), Some(message)) if message == "" || error.message() == message => Ok(()),
                (made, _) => Err(format!("{made:?}\nnot {}", pair[1])),
            };
            if let Err(difference) = same {
                wrong.push(format!(
                    "{class} {}\nof {}\n{difference}",
                    case["config"], pair[0]
                ));
            }
        }
    }

    assert!(wrong.is_empty(), "{} wrong:\n{}", wrong.len(), wrong.join("\n\n"));
}

#[test]
fn transform_config_keys_match_debezium() {
    use towpath_connect::config_def::Default;
    let set = PluginSet::new(crate::plugins());
    for line in KEYS.lines().filter(|line| !line.starts_with('#')) {
        let [class, name, kind, default, importance] = line.split('\t').collect::<Vec<_>>()[..] else {
            panic!("{line}");
        };
        let def = (set.find(PluginKind::Transformation, class).unwrap().config_def)();
        let key = def.key(name).unwrap_or_else(|| panic!("{class} has no {name}"));
        assert_eq!(
            (key.kind.name(), key.importance.name()),
            (kind, importance),
            "{name}"
        );

        match &key.default {
            Default::Text(text) => assert_eq!(text, default, "{name}"),
            Default::Null => assert!(
                default == "null" || name == "delete.tombstone.handling.mode",
                "{name}"
            ),
            // Debezium does not declare these keys as required, but it rejects a configuration without them.
            Default::Required => assert!(["topic.regex", "topic.replacement"].contains(&name), "{name}"),
        }
    }

    for plugin in crate::plugins() {
        for key in (plugin.config_def)().keys() {
            assert!(!key.documentation.is_empty(), "{} {}", plugin.class, key.name);
        }
    }
}

#[test]
fn legacy_unwrap_from_envelope_class_and_keys_still_work() {
    let config = [
        ("operation.header", "true"),
        ("add.source.fields", "ts_ms"),
        ("drop.deletes", "false"),
    ];
    let class = "io.debezium.transforms.UnwrapFromEnvelope";
    let mut transform = transform(class, &config.into_iter().collect()).unwrap();

    let data: Json = serde_json::from_str(DEBEZIUM).unwrap();
    let mut text = Text::new(data["schemas"].clone());
    let source = json!({ "table": "orders", "ts_ms": 900, "snapshot": null });
    let row = json!({ "id": 1, "name": "Ada", "note": "x" });
    let mut event = |before: &Json, after: &Json, op: &str| {
        let event = json!({ "before": before, "after": after, "source": source, "transaction": null, "op": op, "ts_ms": 950 });
        let record = text.record(&json!({ "value": ["orders", event] }));
        transform.apply(record, RecordOrigin::Source).unwrap().unwrap()
    };

    let inserted = event(&Json::Null, &row, "c");
    assert_eq!(inserted.headers.last_with_name("__op").unwrap().value, "c".into());
    let value = inserted.value.as_struct().unwrap();
    assert_eq!(*value.get("__ts_ms").unwrap(), Value::Int64(900), "of the source");

    let deleted = event(&row, &Json::Null, "d");
    assert!(deleted.value.is_null());
    assert!(
        deleted
            .headers
            .iter()
            .any(|header| header.value.as_str() == Some("d"))
    );
}

#[test]
fn to_logical_topic_router_adds_the_source_identifier_key_field() {
    let data: Json = serde_json::from_str(DEBEZIUM).unwrap();
    let mut text = Text::new(data["schemas"].clone());
    let config = [("topic.regex", "shard.*"), ("topic.replacement", "all")]
        .into_iter()
        .collect();
    let mut router = transform("io.debezium.transforms.ToLogicalTopicRouter", &config).unwrap();
    let record = text.record(&json!({ "topic": "shard1", "key": ["key", { "id": 1 }] }));
    let routed = router.apply(record, RecordOrigin::Source).unwrap().unwrap();
    assert_eq!(&*routed.topic, "all");
    let key = routed.key.as_struct().unwrap();
    assert_eq!(
        *key.get("__dbz__sourceIdentifier").unwrap(),
        Value::from("shard1")
    );
}

#[test]
fn a_default_that_differs_between_versions_gives_a_warning() {
    let set = PluginSet::new(crate::plugins());
    for (class, key, value) in [
        ("ExtractNewRecordState", "delete.tombstone.handling.mode", "drop"),
        ("ExtractNewRecordState", "drop.tombstones", "false"),
        ("MessageTimestampRouter", "topic.timestamp.format", "yyyy"),
    ] {
        let def = (set.find(PluginKind::Transformation, class).unwrap().config_def)();
        assert!(matches!(&def.warnings(&ConfigMap::new())[..], [only] if !only.is_blocking));
        assert_eq!(def.warnings(&[(key, value)].into_iter().collect()), []);
    }
}

#[test]
fn a_week_year_without_a_week_gives_a_warning_in_every_date_pattern() {
    let set = PluginSet::new([crate::plugins(), towpath_builtins::plugins()].concat());
    for (class, key) in [
        ("MessageTimestampRouter", "topic.timestamp.format"),
        ("MessageTimestampRouter", "message.timestamp.format"),
        (
            "org.apache.kafka.connect.transforms.TimestampConverter$Value",
            "format",
        ),
    ] {
        let def = (set.find(PluginKind::Transformation, class).unwrap().config_def)();
        let has_warning = |pattern| {
            let warnings = def.warnings(&[(key, pattern)].into_iter().collect());
            warnings.iter().any(|warning| warning.key == key)
        };

        assert!(has_warning("YYYY-MM-dd"), "{class} {key}");
        assert!(!has_warning("yyyy-MM-dd"), "{class} {key}");
    }
}
