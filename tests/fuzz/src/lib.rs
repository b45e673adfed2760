//! Shared code for the fuzz targets: a memory limit, the input format for messages with schemas, and the processing of
//! decoded values.

use std::alloc::System;
use std::sync::Arc;

use bytes::Bytes;
use cap::Cap;
use towpath_builtins::converters::JsonConverter;
use towpath_connect::data::java_text;
use towpath_connect::error::Chain;
use towpath_connect::{ConfigMap, Converter, ConverterRole, Result, SchemaAndValue};
use towpath_schema_registry::{KnownSchema, Payload, SchemaText, SchemaType};

/// Aborts the run if more than 256 MB are allocated in total. (`-malloc_limit_mb` works only with sanitizers.)
#[global_allocator]
static MEMORY: Cap<System> = Cap::new(System, 256 << 20);

/// Uses a converter's result as a task would: formats and re-serializes a value, or formats an error.
pub fn use_it(read: Result<SchemaAndValue>) {
    let read = match read {
        Ok(read) => read,
        Err(error) => return assert!(!Chain(&error).to_string().is_empty()),
    };
    java_text::to_string(&read.value);
    let config = [("decimal.format", "NUMERIC")].into_iter().collect();
    let mut converter =
        JsonConverter::new(&config, ConverterRole::Value).expect("a configuration that is right");
    if let Err(error) = converter.from_connect("topic", read.schema.as_ref(), &read.value) {
        assert!(!Chain(&error).to_string().is_empty());
    }
}

/// Builds a configuration in which each key is `true` if its bit in `bits` is set, and `false` otherwise.
pub fn switches(keys: &[&'static str], bits: u8) -> ConfigMap {
    let switch =
        |(bit, key): (usize, &&'static str)| (*key, if bits >> bit & 1 == 1 { "true" } else { "false" });
    keys.iter().enumerate().map(switch).collect()
}

/// Wraps a schema as the registry client would return it.
pub fn known(schema_type: SchemaType, text: &str) -> Arc<KnownSchema> {
    Arc::new(KnownSchema {
        id: 1,
        guid: None,
        schema: Arc::new(SchemaText::new(schema_type, text)),
        referenced: Vec::new(),
        version: Some(1),
    })
}

/// Parses fuzz input into a message with its schemas. The input consists of the writer schema's text, optionally a byte
/// 1 and the reader schema's text, then a byte 0 and the message. A number in place of a schema's text selects one of
/// `fixed`.
pub fn payload(fixed: &[Arc<KnownSchema>], input: &[u8]) -> Option<Payload> {
    let schema_type = fixed.first()?.schema.schema_type;
    let end = input.iter().position(|byte| *byte == 0)?;
    let texts = std::str::from_utf8(&input[..end]).ok()?;
    let mut schemas = texts.split('\u{1}').map(|text| {
        let fixed = text.parse::<usize>().ok().and_then(|place| fixed.get(place));
        fixed.map_or_else(|| known(schema_type, text), Arc::clone)
    });
    Some(Payload {
        schema: schemas.next()?,
        reader: schemas.next(),
        bytes: Bytes::copy_from_slice(&input[end + 1..]),
        message_indexes: vec![0],
    })
}
