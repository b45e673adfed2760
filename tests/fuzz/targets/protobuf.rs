//! Fuzzes ProtobufConverter. Two bytes select the configuration and the message type, and the rest is parsed by
//! `payload`.
#![no_main]

use std::cell::RefCell;
use std::collections::HashMap;
use std::sync::{Arc, LazyLock};

use libfuzzer_sys::fuzz_target;
use towpath_connect::{Result, SchemaAndValue};
use towpath_fuzz::{known, payload, switches, use_it};
use towpath_schema_registry::{KnownSchema, Payload, SchemaType};

const KEYS: [&str; 8] = [
    "generalized.sum.type.support",
    "enhanced.protobuf.schema.support",
    "int.for.enums",
    "optional.for.nullables",
    "optional.for.proto2",
    "wrapper.for.nullables",
    "wrapper.for.raw.primitives",
    "flatten.unions",
];

const SCHEMAS: [&str; 4] = [
    r#"syntax = "proto3"; package a; message M { int32 i = 1; sint64 s = 2; fixed64 f = 3; double d = 4; bool b = 5;
        string t = 6; bytes y = 7; repeated int32 r = 8; map<string, N> m = 9; oneof o { int32 x = 10; N n = 11; }
        E e = 12; optional uint32 u = 13; message N { repeated string a = 1; N2 n = 2; } message N2 { map<int32, int64> m = 1; }
        enum E { A = 0; B = 5; } }"#,
    r#"syntax = "proto2"; message M { required int32 i = 1 [default = 7]; optional string s = 2 [default = "x"];
        optional group G = 3 { optional int32 z = 1; } repeated sint32 p = 4 [packed = true]; optional E e = 5;
        enum E { A = 1; B = 2; } extensions 100 to 200; }"#,
    r#"syntax = "proto3"; import "google/protobuf/timestamp.proto"; import "google/protobuf/wrappers.proto";
        import "google/type/date.proto"; import "google/type/timeofday.proto"; import "confluent/type/decimal.proto";
        import "google/protobuf/struct.proto"; message M { google.protobuf.Timestamp t = 1; google.protobuf.StringValue s = 2;
        google.type.Date d = 3; google.type.TimeOfDay o = 4; confluent.type.Decimal n = 5; google.protobuf.Struct a = 6; }"#,
    r#"syntax = "proto3"; message M { repeated M m = 1; map<string, M> a = 2; int32 i = 3; }"#,
];

static FIXED: LazyLock<Vec<Arc<KnownSchema>>> = LazyLock::new(|| {
    SCHEMAS
        .iter()
        .map(|text| known(SchemaType::Protobuf, text))
        .collect()
});

/// Limits the cache of readers, whose memory counts against the current input's limit.
const MOST_READERS: usize = 16;

type Reader = Box<dyn FnMut(&Payload) -> Result<SchemaAndValue>>;

thread_local! {
    /// Cached readers for the fixed schemas, by configuration. Parsing a schema takes a hundred times as long as
    /// reading a message.
    static READERS: RefCell<HashMap<u8, Reader>> = RefCell::default();
}

fn reader(choice: u8) -> Reader {
    Box::new(
        towpath_protobuf::payload_reader(&switches(&KEYS, choice)).expect("a configuration that is right"),
    )
}

fuzz_target!(|input: &[u8]| {
    let Some(([choice, message], rest)) = input.split_first_chunk::<2>() else {
        return;
    };
    let Some(mut payload) = payload(&FIXED, rest) else {
        return;
    };
    payload.message_indexes = match message {
        0..8 => vec![i32::from(*message)],
        message => vec![i32::from(message & 7), i32::from(message >> 3)],
    };
    let is_fixed = |schema: &Arc<KnownSchema>| FIXED.iter().any(|fixed| Arc::ptr_eq(fixed, schema));
    if !is_fixed(&payload.schema) || !payload.reader.as_ref().is_none_or(is_fixed) {
        return use_it(reader(*choice)(&payload));
    }
    READERS.with_borrow_mut(|readers| {
        if readers.len() > MOST_READERS {
            readers.clear();
        }
        use_it(readers.entry(*choice).or_insert_with(|| reader(*choice))(
            &payload,
        ));
    });
});
