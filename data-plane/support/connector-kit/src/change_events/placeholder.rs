//! Recognizes Debezium's placeholder for a large (TOAST) PostgreSQL value that an update did not change.

use towpath_connect::Value;

/// The default of `unavailable.value.placeholder`.
pub const UNCHANGED: &str = "__debezium_unavailable_value";
/// The other texts that stand for [`UNCHANGED`].
const ENCODINGS: [&str; 4] = [
    // In an array of UUIDs: its name-based UUID.
    "b68a35a7-17ad-35b3-af2a-ae46edb4545a",
    // An `hstore` as JSON.
    r#"{"__debezium_unavailable_value":"__debezium_unavailable_value"}"#,
    // Bytes in Base64 and in hexadecimal, from `binary.handling.mode` or from JSON without schemas.
    "X19kZWJleml1bV91bmF2YWlsYWJsZV92YWx1ZQ==",
    "5f5f646562657a69756d5f756e617661696c61626c655f76616c7565",
];

/// Whether a value is the default placeholder, in any of its forms.
#[inline]
pub fn is_placeholder(value: &Value) -> bool {
    is_placeholder_for(value, UNCHANGED)
}

/// Whether a value is the placeholder of a source whose `unavailable.value.placeholder` is `placeholder`.
#[inline]
pub fn is_placeholder_for(value: &Value, placeholder: &str) -> bool {
    match value {
        Value::String(text) => {
            text == placeholder || (ENCODINGS.contains(&&**text) && placeholder == UNCHANGED)
        }
        Value::Bytes(bytes) => bytes == placeholder,
        Value::Map(map) => {
            map.len() == 1 && map.get(placeholder).and_then(Value::as_str) == Some(placeholder)
        }
        Value::Array(elements) => match &elements[..] {
            [only] => is_placeholder_for(only, placeholder),
            // In an array of integers or dates, the placeholder's bytes are the elements.
            numbers => {
                let bytes = placeholder.bytes().map(|byte| Some(i64::from(byte)));
                numbers.iter().map(Value::as_integer).eq(bytes)
            }
        },
        _ => false,
    }
}
