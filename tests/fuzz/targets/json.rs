//! Fuzzes JsonConverter. The first byte selects the configuration, and the rest is the message.
#![no_main]

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use towpath_builtins::converters::JsonConverter;
use towpath_connect::{ConfigMap, Converter, ConverterRole};
use towpath_fuzz::{switches, use_it};

/// The schema of every message when `schema.content` is set.
const SCHEMA: &str = r#"{"type":"struct","fields":[
    {"field":"i8","type":"int8","optional":true},{"field":"i16","type":"int16","default":7},
    {"field":"i32","type":"int32","optional":true},{"field":"i64","type":"int64","optional":true},
    {"field":"f","type":"float","optional":true},{"field":"d","type":"double","optional":true},
    {"field":"b","type":"boolean","optional":true},{"field":"s","type":"string","optional":true},
    {"field":"raw","type":"bytes","optional":true},
    {"field":"n","type":"bytes","name":"org.apache.kafka.connect.data.Decimal","parameters":{"scale":"2"},"optional":true},
    {"field":"date","type":"int32","name":"org.apache.kafka.connect.data.Date","optional":true},
    {"field":"time","type":"int32","name":"org.apache.kafka.connect.data.Time","optional":true},
    {"field":"at","type":"int64","name":"org.apache.kafka.connect.data.Timestamp","optional":true},
    {"field":"a","type":"array","items":{"type":"array","items":{"type":"int32"}},"optional":true},
    {"field":"m","type":"map","keys":{"type":"string"},"values":{"type":"string","optional":true},"optional":true},
    {"field":"e","type":"map","keys":{"type":"int32"},"values":{"type":"double"},"optional":true}]}"#;

fuzz_target!(|input: &[u8]| {
    let Some((&choice, message)) = input.split_first() else {
        return;
    };
    let mut config: ConfigMap = switches(&["schemas.enable", "replace.null.with.default"], choice);
    if choice & 4 != 0 {
        config.insert("schema.content", SCHEMA);
    }
    let mut converter =
        JsonConverter::new(&config, ConverterRole::Value).expect("a configuration that is right");
    use_it(converter.to_connect("topic", Some(&Bytes::copy_from_slice(message))));
});
