//! Determines which union branch a JSON value belongs to. JSON has no branch tag, so the value's type decides, and for
//! objects their property names.

use towpath_connect::{Field, Schema, Type};
use towpath_json::{Cursor, Kind, SyntaxError};
use towpath_schema_registry::recursion;

type Found<T> = Result<T, SyntaxError>;

/// Returns the union field that matches the value at `cursor`.
pub(super) fn field<'s>(schema: &'s Schema, cursor: &Cursor<'_>, kind: Kind) -> Found<Option<&'s Field>> {
    let mut best = None;
    let mut most = 0;
    for field in schema.fields() {
        if can_match(&field.schema, cursor, kind)? {
            return Ok(Some(field));
        }
        let matching = matching_members(&field.schema, &mut cursor.clone(), kind)?;
        if matching > most {
            most = matching;
            best = Some(field);
        }
    }
    Ok(best)
}

/// Whether the value can match a non-struct schema.
fn can_match(schema: &Schema, cursor: &Cursor<'_>, kind: Kind) -> Found<bool> {
    let is_integral = || Ok(cursor.clone().number()?.is_integral());
    Ok(match schema.kind() {
        Type::Int8 | Type::Int16 | Type::Int32 | Type::Int64 => kind == Kind::Number && is_integral()?,
        Type::Float32 | Type::Float64 => kind == Kind::Number,
        Type::Boolean => kind == Kind::Boolean,
        // Match the recursion placeholder, so the value is rejected. Another branch would silently drop its properties.
        Type::String if matches!(kind, Kind::Object | Kind::Array) => recursion::is_placeholder(schema),
        Type::String => kind == Kind::String,
        // Bytes match only decimal numbers, since other encodings are indistinguishable from strings and integers.
        Type::Bytes => kind == Kind::Number && !is_integral()?,
        Type::Array => kind == Kind::Array,
        Type::Map => matches!(kind, Kind::Object | Kind::Array),
        Type::Struct => false,
    })
}

/// Counts the object's properties, including nested ones, that match fields of the struct schema. Consumes the value.
fn matching_members(schema: &Schema, cursor: &mut Cursor<'_>, kind: Kind) -> Found<usize> {
    if schema.kind() != Type::Struct || kind != Kind::Object {
        return Ok(0);
    }
    let mut matching = 0;
    cursor.object::<SyntaxError>(|cursor, name| {
        let Some(field) = schema.field(&name) else {
            return cursor.skip();
        };
        let kind = cursor.kind()?;
        matching += 1;
        if field.schema.kind() == Type::Struct && kind == Kind::Object {
            matching += matching_members(&field.schema, cursor, kind)?;
            return Ok(());
        }
        cursor.skip()
    })?;
    Ok(matching)
}
