//! Fuzzes JsonSchemaConverter. The first byte selects the configuration, and the rest is parsed by `payload`.
#![no_main]

use std::sync::{Arc, LazyLock};

use libfuzzer_sys::fuzz_target;
use towpath_fuzz::{known, payload, switches, use_it};
use towpath_schema_registry::{KnownSchema, SchemaType};

const KEYS: [&str; 6] = [
    "use.optional.for.nonrequired",
    "generalized.sum.type.support",
    "flatten.singleton.unions",
    "preserve.additional.properties",
    "ignore.modern.dialects",
    "json.fail.invalid.schema",
];

const SCHEMAS: [&str; 3] = [
    r##"{"type":"object","title":"a.R","properties":{"i":{"type":"integer","default":7},"n":{"type":"number"},
        "s":{"type":["string","null"]},"b":{"type":"boolean"},"e":{"enum":["A","B",null]},
        "raw":{"type":"string","connect.type":"bytes"},"i8":{"type":"integer","connect.type":"int8"},
        "d":{"type":"number","title":"org.apache.kafka.connect.data.Decimal","connect.type":"bytes","connect.parameters":{"scale":"2"}},
        "a":{"type":"array","items":{"type":"array","items":{"type":"string"}}},
        "m":{"type":"object","connect.type":"map","additionalProperties":{"type":"integer"}},
        "o":{"oneOf":[{"type":"null"},{"type":"integer"},{"$ref":"#/definitions/x"}]}},
        "required":["i"],"definitions":{"x":{"type":"object","properties":{"y":{"type":"string"}}}}}"##,
    r#"{"type":"array","connect.type":"map","items":{"type":"object","properties":{"key":{"type":"integer"},"value":{"type":"string"}}}}"#,
    "true",
];

static FIXED: LazyLock<Vec<Arc<KnownSchema>>> =
    LazyLock::new(|| SCHEMAS.iter().map(|text| known(SchemaType::Json, text)).collect());

fuzz_target!(|input: &[u8]| {
    let Some((&choice, rest)) = input.split_first() else {
        return;
    };
    if let Some(payload) = payload(&FIXED, rest) {
        use_it(towpath_json_schema::read_payload(
            &payload,
            &switches(&KEYS, choice),
        ));
    }
});
