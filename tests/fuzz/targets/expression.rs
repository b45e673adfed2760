//! Fuzzes the parser and the evaluation of expressions. The first byte selects the key of `Compute`, and the rest is its
//! expression.
#![no_main]

use std::sync::LazyLock;

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use towpath_builtins::converters::JsonConverter;
use towpath_connect::error::Chain;
use towpath_connect::transform::RecordOrigin;
use towpath_connect::{
    ConfigMap, ConnectRecord, Converter, ConverterRole, PluginFactory, Result, SchemaAndValue, Transform,
};
use towpath_fuzz::use_it;

/// The key of the expression, and the type of its target. The digits 0 to 7 select them in this order.
const KEYS: [(&str, Option<&str>); 8] = [
    ("keep.if", None),
    ("set.value.out", None),
    ("set.value.out", Some("decimal(2)")),
    ("set.value.out", Some("timestamp")),
    ("set.value.out", Some("int32 not null")),
    ("set.value.after.s", None),
    ("set.value", None),
    ("set.topic", None),
];
/// Text that is only in the records, so that no error may contain it.
const PRIVATE: &str = "Zoë's 🔑";

const ROW_FIELDS: &str = r#"[
    {"field":"i","type":"int64"},{"field":"d","type":"double"},{"field":"b","type":"boolean"},
    {"field":"s","type":"string","optional":true},{"field":"z","type":"string","optional":true},
    {"field":"toast","type":"string"},{"field":"raw","type":"bytes"},
    {"field":"n","type":"bytes","name":"org.apache.kafka.connect.data.Decimal","parameters":{"scale":"2"}},
    {"field":"at","type":"int64","name":"io.debezium.time.MicroTimestamp"},
    {"field":"a","type":"array","items":{"type":"int32"}},
    {"field":"m","type":"map","keys":{"type":"string"},"values":{"type":"string","optional":true}}]"#;

/// An update's change event, with and without a schema.
static RECORDS: LazyLock<[ConnectRecord; 2]> = LazyLock::new(|| {
    let row =
        |field| format!(r#"{{"field":"{field}","type":"struct","optional":true,"fields":{ROW_FIELDS}}}"#);
    let [before, after] = ["before", "after"].map(row);
    let schema =
        format!(r#"{{"type":"struct","fields":[{before},{after},{{"field":"op","type":"string"}}]}}"#);
    let row = format!(
        r#"{{"i":9223372036854775807,"d":-0.5,"b":true,"s":"{PRIVATE}","z":null,"toast":"__debezium_unavailable_value",
            "raw":"/wA=","n":100.25,"at":-1,"a":[3,0,-1],"m":{{"k":"v","z":null}}}}"#
    );

    [schema.as_str(), "null"].map(|schema| {
        let message = format!(r#"{{"schema":{schema},"payload":{{"before":{row},"after":{row},"op":"u"}}}}"#);
        let converter = JsonConverter::new(&ConfigMap::new(), ConverterRole::Value);
        let read = converter.and_then(|mut json| json.to_connect("topic", Some(&Bytes::from(message))));
        let read = read.expect("the message is valid");
        ConnectRecord::of_value("topic".into(), read.schema, read.value)
    })
});

fn compute(config: &ConfigMap) -> Result<Box<dyn Transform>> {
    let new = towpath_expressions::plugins()
        .into_iter()
        .find_map(|plugin| match plugin.factory {
            PluginFactory::Transform(new) => Some(new),
            _ => None,
        });
    new.expect("the crate has a transform")(config)
}

fuzz_target!(|input: &[u8]| {
    let Some((&choice, text)) = input.split_first() else {
        return;
    };
    let expression = String::from_utf8_lossy(text);
    let (key, kind) = KEYS[usize::from(choice) % KEYS.len()];
    let mut config = ConfigMap::from_iter([
        (key, &*expression),
        ("hmac.secret", "pepper"),
        ("tombstones", "keep"),
    ]);
    if let Some(kind) = kind {
        config.insert("schema.value.out", kind);
    }
    let mut transform = match compute(&config) {
        Ok(transform) => transform,
        Err(error) => return use_it(Err(error)),
    };

    for record in RECORDS.iter() {
        match transform.apply(record.clone(), RecordOrigin::Sink { offset: 7 }) {
            Ok(None) => {}
            Ok(Some(record)) => use_it(Ok(SchemaAndValue {
                schema: record.value_schema,
                value: record.value,
            })),
            Err(error) => {
                let message = Chain(&error).to_string();
                assert!(
                    !message.contains(PRIVATE) || expression.contains(PRIVATE),
                    "{message}"
                );
            }
        }
    }
});
