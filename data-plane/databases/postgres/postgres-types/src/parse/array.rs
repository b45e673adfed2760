//! Parses arrays. A schema has one dimension, so the elements of several dimensions are flattened in row-major order.
//! The converter decides whether such an array is an error instead.

use bytes::Bytes;
use towpath_connect::{SchemaRef, Value};

use super::{Parsed, read_quoted, split_once, value};
use crate::ValueError;
use crate::mapping::Kind;

pub(super) fn parse(kind: &Kind, delimiter: u8, schema: &SchemaRef, text: &[u8], buffer: &Bytes) -> Parsed {
    let schema = schema.value_schema().ok_or(ValueError::Malformed)?;
    let mut rest = match text {
        // Lower bounds other than 1 are written in front, as in `[0:1]={a,b}`.
        [b'[', ..] => split_once(text, b'=').ok_or(ValueError::Malformed)?.1,
        _ => text,
    };
    // `int2vector` and `oidvector` have spaces between their elements, and no braces.
    if delimiter != b' ' && !(rest.starts_with(b"{") && rest.ends_with(b"}")) {
        return Err(ValueError::Malformed);
    }

    let mut elements = Vec::new();
    while let [first, after @ ..] = rest {
        match *first {
            b'{' | b'}' => rest = after,
            byte if byte == delimiter => rest = after,
            b'"' => {
                let (element, after) = read_quoted(after)?;
                elements.push(value(kind, schema, &element, buffer)?);
                rest = after;
            }
            _ => {
                let end = rest.iter().position(|&byte| byte == delimiter || byte == b'}');
                let (element, after) = rest.split_at(end.unwrap_or(rest.len()));
                elements.push(match element {
                    b"NULL" if schema.is_optional() => Value::Null,
                    b"NULL" => return Err(ValueError::NullElement),
                    _ => value(kind, schema, element, buffer)?,
                });
                rest = after;
            }
        }
    }
    Ok(Value::Array(elements))
}
