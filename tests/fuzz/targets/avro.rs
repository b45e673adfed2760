//! Fuzzes AvroConverter. The first byte selects the configuration, and the rest is parsed by `payload`.
#![no_main]

use std::sync::{Arc, LazyLock};

use libfuzzer_sys::fuzz_target;
use towpath_fuzz::{known, payload, switches, use_it};
use towpath_schema_registry::{KnownSchema, SchemaType};

const KEYS: [&str; 6] = [
    "enhanced.avro.schema.support",
    "generalized.sum.type.support",
    "flatten.singleton.unions",
    "connect.meta.data",
    "discard.type.doc.default",
    "allow.optional.map.keys",
];

const SCHEMAS: [&str; 7] = [
    r#"{"type":"record","name":"a.R","fields":[{"name":"b","type":"boolean"},{"name":"i","type":"int"},{"name":"l","type":"long"},
        {"name":"f","type":"float"},{"name":"d","type":"double"},{"name":"raw","type":"bytes"},{"name":"s","type":"string"},
        {"name":"e","type":{"type":"enum","name":"E","symbols":["A","B"],"default":"A"}},
        {"name":"x","type":{"type":"fixed","name":"X","size":5}}]}"#,
    r#"{"type":"array","items":["null","string",{"type":"map","values":["null","long"]},{"type":"array","items":"bytes"}]}"#,
    r#"{"type":"record","name":"L","fields":[{"name":"n","type":{"type":"bytes","logicalType":"decimal","precision":9,"scale":2}},
        {"name":"date","type":{"type":"int","logicalType":"date"}},{"name":"time","type":{"type":"int","logicalType":"time-millis"}},
        {"name":"at","type":{"type":"long","logicalType":"timestamp-millis"}},
        {"name":"us","type":["null",{"type":"long","logicalType":"timestamp-micros"}],"default":null}]}"#,
    r#"{"type":"array","items":{"type":"record","name":"Empty","fields":[]}}"#,
    r#"{"type":"array","items":{"type":"record","name":"E","connect.internal.type":"MapEntry",
        "fields":[{"name":"key","type":["null","int"]},{"name":"value","type":{"type":"array","items":"string"}}]}}"#,
    "\"bytes\"",
    // Values that have no schema.
    r#"{"type":"record","name":"Anything","namespace":"io.confluent.connect.avro","fields":[{"name":"boolean","type":["null","boolean"],"default":null},{"name":"bytes","type":["null","bytes"],"default":null},{"name":"double","type":["null","double"],"default":null},{"name":"float","type":["null","float"],"default":null},{"name":"int","type":["null","int"],"default":null},{"name":"long","type":["null","long"],"default":null},{"name":"string","type":["null","string"],"default":null},{"name":"array","type":["null",{"type":"array","items":"Anything"}],"default":null},{"name":"map","type":["null",{"type":"array","items":{"type":"record","name":"MapEntry","fields":[{"name":"key","type":"Anything"},{"name":"value","type":"Anything"}]}}],"default":null}]}"#,
];

static FIXED: LazyLock<Vec<Arc<KnownSchema>>> =
    LazyLock::new(|| SCHEMAS.iter().map(|text| known(SchemaType::Avro, text)).collect());

fuzz_target!(|input: &[u8]| {
    let Some((&choice, rest)) = input.split_first() else {
        return;
    };
    if let Some(payload) = payload(&FIXED, rest) {
        use_it(towpath_avro::read_payload(&payload, &switches(&KEYS, choice)));
    }
});
