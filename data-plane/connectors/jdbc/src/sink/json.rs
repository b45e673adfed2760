//! Serializes structs, maps and arrays for JSON columns.

use bytestring::ByteString;
use towpath_connect::NullDefaults;
use towpath_connect::Value;
use towpath_json::{Format, MapFormat, Notation, Nulls, Text};

/// Serializes a value as JSON. On failure, returns a description of the unsupported value.
pub(crate) fn text(value: &Value, null_defaults: NullDefaults) -> Result<ByteString, &'static str> {
    let format = Format {
        dates_as_millis: true,
        maps: MapFormat::Object,
        notation: Notation::Plain,
        nulls: Nulls::Allowed(null_defaults),
        ..Format::LENIENT
    };
    let mut out = Text::default();
    format
        .write(&mut out, None, value)
        .ok()
        .and_then(|()| out.take().try_into().ok())
        .ok_or("a map with non-scalar keys")
}

#[cfg(test)]
mod tests {
    use towpath_connect::{Map, Schema, SchemaBuilder, Struct, Type};

    use super::*;

    #[test]
    fn nan_and_infinity_are_kept_as_text() {
        let numbers = vec![Value::Float64(f64::NAN), Value::Float32(f32::NEG_INFINITY)];
        assert_eq!(
            &*text(&Value::Array(numbers), NullDefaults::All).unwrap(),
            r#"["NaN","-Infinity"]"#
        );
    }

    #[test]
    fn nested_values_are_serialized_as_one_json_string() {
        let schema = SchemaBuilder::new_struct()
            .field("a", Schema::optional(Type::Float32))
            .field("b", Schema::optional(Type::String))
            .build()
            .unwrap();
        let inner = Struct::of(schema, vec![Value::Float32(0.1), Value::from("\"\\\n🦀")]).unwrap();
        let entries = vec![
            (Value::Int32(1), Value::Struct(inner)),
            (
                Value::from("x"),
                Value::Array(vec![Value::Null, Value::Boolean(true)]),
            ),
            (Value::from("y"), Value::Array(Vec::new())),
        ];
        let found = text(&Value::Map(Map::from_entries(entries)), NullDefaults::All).unwrap();
        let expected = "{\"1\":{\"a\":0.1,\"b\":\"\\\"\\\\\\n🦀\"},\"x\":[null,true],\"y\":[]}";
        assert_eq!(&*found, expected);
    }
}
