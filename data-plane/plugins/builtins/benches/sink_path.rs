//! Benchmarks the per-record work of a sink: parsing JSON, applying transforms and formatting the value as text. To count
//! instructions:
//!
//! ```sh
//! cargo bench -p towpath-builtins --bench sink_path --no-run
//! valgrind --tool=callgrind target/release/build/towpath-builtins/*/out/sink_path-* 20000 [schemaless | transforms]
//! ```
#![expect(clippy::print_stdout, reason = "the last line shows that all was done")]

use bytes::Bytes;
use towpath_builtins::converters::JsonConverter;
use towpath_connect::data::java_text;
use towpath_connect::transform::{RecordOrigin, Transform};
use towpath_connect::{
    ConfigMap, ConnectRecord, ConnectorError, Converter, ConverterRole, PluginFactory, Result, Topic,
};

const SCHEMA: &str = r#"{"type":"struct","fields":[{"type":"int64","optional":false,"field":"id"},
    {"type":"string","optional":false,"field":"customer"},{"type":"string","optional":false,"field":"city"},
    {"type":"int32","optional":false,"field":"quantity"},{"type":"double","optional":false,"field":"price"},
    {"type":"boolean","optional":false,"field":"gift"},{"type":"string","optional":true,"field":"note"},
    {"type":"int64","optional":false,"field":"created"}],"optional":false,"name":"shop.Order"}"#;
const PAYLOAD: &str = r#"{"id":1000000042,"customer":"Customer 1000042","city":"Rotterdam","quantity":52,"price":142.25,
    "gift":false,"note":null,"created":1700000000042}"#;
/// The class and configuration of each transform.
const TRANSFORMS: [(&str, &[(&str, &str)]); 5] = [
    (
        "ReplaceField$Value",
        &[("exclude", "note"), ("renames", "customer:client")],
    ),
    (
        "InsertField$Value",
        &[
            ("topic.field", "topic"),
            ("static.field", "origin"),
            ("static.value", "shop"),
        ],
    ),
    (
        "TimestampConverter$Value",
        &[
            ("field", "created"),
            ("target.type", "string"),
            ("format", "yyyy-MM-dd HH:mm:ss"),
        ],
    ),
    ("Cast$Value", &[("spec", "quantity:int64,price:string")]),
    ("RegexRouter", &[("regex", "(.*)-[0-9]+"), ("replacement", "$1")]),
];

fn main() -> Result<()> {
    let mut arguments = std::env::args().skip(1);
    let records: i64 = arguments
        .next()
        .and_then(|text| text.parse().ok())
        .unwrap_or(20_000);
    let case = arguments.next().unwrap_or_default();
    let mut transforms = match case.as_str() {
        "transforms" => transforms()?,
        _ => Vec::new(),
    };
    let (schemas, message) = match case.as_str() {
        "schemaless" => ("false", PAYLOAD.to_owned()),
        _ => ("true", format!(r#"{{"schema":{SCHEMA},"payload":{PAYLOAD}}}"#)),
    };
    let config = [("schemas.enable", schemas)].into_iter().collect();
    let mut converter = JsonConverter::new(&config, ConverterRole::Value)?;
    let message = Bytes::from(message.replace("\n    ", ""));
    let topic = Topic::from("orders-1");
    let mut line = String::new();
    for offset in 0..records {
        let read = converter.to_connect(&topic, Some(&message))?;
        let mut record = ConnectRecord::of_value(Topic::clone(&topic), read.schema, read.value);
        for transform in &mut transforms {
            if !transform.apply_in_place(&mut record, RecordOrigin::Sink { offset })? {
                return Err(ConnectorError::bug("none of these transforms drops a record"));
            }
        }
        line.clear();
        java_text::append(&mut line, &record.value);
    }
    println!("{line}");
    Ok(())
}

fn transforms() -> Result<Vec<Box<dyn Transform>>> {
    let plugins = towpath_builtins::transforms::plugins();
    let new = |(class, config): &(&str, &[(&str, &str)])| {
        let config: ConfigMap = config.iter().copied().collect();
        match plugins.iter().find(|plugin| plugin.class.ends_with(class)) {
            Some(plugin) => match plugin.factory {
                PluginFactory::Transform(new) => new(&config),
                _ => Err(ConnectorError::bug("it is no transform")),
            },
            None => Err(ConnectorError::bug("there is no such transform")),
        }
    };
    TRANSFORMS.iter().map(new).collect()
}
