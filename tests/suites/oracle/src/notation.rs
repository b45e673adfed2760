//! A JSON notation for schemas and values, the same as in `java/towpath/oracle/Notation.java`.
//!
//! A schema is `"int32"`, `"int32?"` if it is optional, or an object with its attributes. A value is written plainly if
//! its schema determines its type. Without a schema, integers are Int64 and other numbers are Float64. Any other value
//! is tagged with its type: `{"$int8": 5}`, `{"$bytes": "AQI="}`, `{"$decimal": "1.50"}`, `{"$date": 0}`.

mod read;
mod write;

pub(crate) use read::{schema as read_schema, value as read_value};
pub(crate) use write::{schema as write_schema, value as write_value};

use towpath_connect::{Schema, SchemaRef, Type};

const TYPES: [(&str, Type); 12] = [
    ("int8", Type::Int8),
    ("int16", Type::Int16),
    ("int32", Type::Int32),
    ("int64", Type::Int64),
    ("float32", Type::Float32),
    ("float64", Type::Float64),
    ("boolean", Type::Boolean),
    ("string", Type::String),
    ("bytes", Type::Bytes),
    ("array", Type::Array),
    ("map", Type::Map),
    ("struct", Type::Struct),
];

fn name_of(kind: Type) -> &'static str {
    let named = TYPES.iter().find(|(_, other)| *other == kind);
    named.map_or("", |(name, _)| name)
}

/// The type of an untagged number.
fn plain_number(schema: Option<&SchemaRef>, is_whole: bool) -> Type {
    match schema.map(|schema| schema.kind()) {
        Some(kind) if kind.is_primitive() => kind,
        _ if is_whole => Type::Int64,
        _ => Type::Float64,
    }
}

fn elements(schema: Option<&SchemaRef>) -> Option<&SchemaRef> {
    schema.and_then(|schema| Schema::value_schema(schema))
}

fn keys(schema: Option<&SchemaRef>) -> Option<&SchemaRef> {
    schema.and_then(|schema| Schema::key_schema(schema))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value as Json, json};

    use super::*;

    fn there_and_back(schema: &Json, value: &Json) {
        let read = read_schema(schema).unwrap();
        assert_eq!(write_schema(read.as_ref()), *schema);
        let value_read = read_value(read.as_ref(), value).unwrap();
        assert_eq!(write_value(read.as_ref(), &value_read), *value);
    }

    #[test]
    fn value_notation_round_trips() {
        there_and_back(&json!("int8?"), &json!(5));
        there_and_back(&json!("float32"), &json!({"$float32": "NaN"}));
        there_and_back(
            &Json::Null,
            &json!({"a": [1, 1.5, {"$int8": 1}, {"$bytes": "AQI="}], "b": null}),
        );
        there_and_back(
            &Json::Null,
            &json!({"$map": [[1, "x"], [{"$int8": 1}, {"$decimal": "1.50"}]]}),
        );

        let decimal = json!({"type": "bytes", "name": "org.apache.kafka.connect.data.Decimal", "version": 1, "parameters": {"scale": "2"}});
        there_and_back(&decimal, &json!({"$decimal": "1.50"}));

        let inner = json!({"type": "struct", "optional": true, "name": "in", "fields": [["x", "string?"]]});
        let outer = json!({"type": "struct", "fields": [
            ["id", "int64"], ["in", inner], ["all", {"type": "array", "values": inner}],
            ["by", {"type": "map", "keys": "int32", "values": {"type": "int32", "default": 7}}]
        ]});
        there_and_back(
            &outer,
            &json!({"id": 1, "in": {"x": null}, "all": [{"x": "y"}], "by": {"$map": [[1, 2]]}}),
        );
        there_and_back(&Json::Null, &json!({"$struct": {"x": "y"}, "schema": inner}));
    }
}
