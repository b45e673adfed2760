//! Schemaless values. Confluent's converter writes them as an `Anything` record with one optional field per type.

use std::sync::LazyLock;

use towpath_connect::{Map, Value};

use crate::input::Input;
use crate::output;
use crate::schema::{self, AvroSchema};
use crate::value_error::ValueError;

const MAX_DEPTH: usize = 200;

/// The full name of the `Anything` record.
pub(crate) const NAME: &str = "io.confluent.connect.avro.Anything";
/// The schema text, exactly as Confluent's converter has always registered it.
pub(crate) const TEXT: &str = r#"{"type":"record","name":"Anything","namespace":"io.confluent.connect.avro","fields":[{"name":"boolean","type":["null","boolean"],"default":null},{"name":"bytes","type":["null","bytes"],"default":null},{"name":"double","type":["null","double"],"default":null},{"name":"float","type":["null","float"],"default":null},{"name":"int","type":["null","int"],"default":null},{"name":"long","type":["null","long"],"default":null},{"name":"string","type":["null","string"],"default":null},{"name":"array","type":["null",{"type":"array","items":"Anything"}],"default":null},{"name":"map","type":["null",{"type":"array","items":{"type":"record","name":"MapEntry","fields":[{"name":"key","type":"Anything"},{"name":"value","type":"Anything"}]}}],"default":null}]}"#;
/// The maximum number of elements to preallocate.
const MAX_PREALLOCATED: usize = 1024;
/// The number of fields in the `Anything` record.
const FIELDS: usize = 9;
/// The minimum size of a map entry, which holds two `Anything` values.
const ENTRY_BYTES: usize = 2 * FIELDS;

pub(crate) fn is_anything(schema: &AvroSchema) -> bool {
    static ANYTHING: LazyLock<Option<AvroSchema>> =
        LazyLock::new(|| schema::parse(TEXT, std::iter::empty()).ok());
    ANYTHING.as_ref() == Some(schema)
}

pub(crate) fn write(value: &Value, out: &mut Vec<u8>) -> Result<(), ValueError> {
    write_nested(value, out, 0)
}

fn write_nested(value: &Value, out: &mut Vec<u8>, depth: usize) -> Result<(), ValueError> {
    if depth > MAX_DEPTH {
        return Err(too_deep());
    }

    let field = match value {
        Value::Null => {
            out.extend_from_slice(&[0; FIELDS]);
            return Ok(());
        }
        Value::Boolean(_) => 0,
        Value::Float64(_) => 2,
        Value::Float32(_) => 3,
        Value::Int8(_) | Value::Int16(_) | Value::Int32(_) => 4,
        Value::Int64(_) => 5,
        Value::String(_) => 6,
        Value::Array(_) => 7,
        Value::Map(_) => 8,
        Value::Bytes(_) | Value::Struct(_) | Value::Decimal(_) | Value::Instant(_) => {
            return Err(ValueError::conversion(format!(
                "Unknown Java type for schemaless data: class {}",
                value.java_class()
            )));
        }
    };

    out.extend(std::iter::repeat_n(0, field));
    output::long(out, 1);
    match value {
        Value::Boolean(b) => out.push(u8::from(*b)),
        Value::Float64(n) => out.extend_from_slice(&n.to_le_bytes()),
        Value::Float32(n) => out.extend_from_slice(&n.to_le_bytes()),
        Value::String(text) => output::bytes(out, text.as_bytes()),
        Value::Array(elements) => output::block(out, elements.iter(), |out, element| {
            write_nested(element, out, depth + 1)
        })?,
        Value::Map(map) => output::block(out, map.iter(), |out, (key, value)| {
            write_nested(key, out, depth + 1)?;
            write_nested(value, out, depth + 1)
        })?,
        other => output::long(out, other.as_integer().unwrap_or_default()),
    }
    out.extend(std::iter::repeat_n(0, FIELDS - 1 - field));
    Ok(())
}

pub(crate) fn read(input: &mut Input<'_>) -> Result<Value, ValueError> {
    read_nested(input, 0)
}

/// Reads one `Anything` record. If several fields are set, the first one wins.
fn read_nested(input: &mut Input<'_>, depth: usize) -> Result<Value, ValueError> {
    if depth > MAX_DEPTH {
        return Err(too_deep());
    }

    let mut found = Value::Null;
    for field in 0..FIELDS {
        match input.long()? {
            0 => continue,
            1 => {}
            other => {
                return Err(ValueError::encoding(format!(
                    "branch index {other} is out of range for a union of 2 types"
                )));
            }
        }

        let value = match field {
            0 => Value::Boolean(input.boolean()?),
            1 => Value::Bytes(input.bytes()?),
            2 => Value::Float64(input.double()?),
            3 => Value::Float32(input.float()?),
            4 => Value::Int32(input.int()?),
            5 => Value::Int64(input.long()?),
            6 => Value::String(input.text()?),
            7 => Value::Array(blocks(input, FIELDS, |input| read_nested(input, depth + 1))?),
            _ => {
                let entry = |input: &mut Input<'_>| {
                    let key = read_nested(input, depth + 1)?;
                    Ok((key, read_nested(input, depth + 1)?))
                };
                Value::Map(Map::from_entries(blocks(input, ENTRY_BYTES, entry)?))
            }
        };
        if found.is_null() {
            found = value;
        }
    }
    Ok(found)
}

/// Reads the elements of an array or map. Each element takes at least `min_bytes` bytes.
pub(crate) fn blocks<T>(
    input: &mut Input<'_>,
    min_bytes: usize,
    mut read: impl FnMut(&mut Input<'_>) -> Result<T, ValueError>,
) -> Result<Vec<T>, ValueError> {
    let mut elements = Vec::new();
    loop {
        let count = input.block(min_bytes)?;
        if count == 0 {
            return Ok(elements);
        }
        // The count is untrusted, so cap the preallocation and let the vector grow.
        elements.reserve(count.min(MAX_PREALLOCATED));
        for _ in 0..count {
            elements.push(read(input)?);
        }
    }
}

fn too_deep() -> ValueError {
    ValueError::conversion(format!(
        "a value without a schema is nested deeper than {MAX_DEPTH} levels"
    ))
}
