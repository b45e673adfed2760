//! Which of the schemas of a choice a JSON value was written with. The text does not say it: the kind of the value does,
//! and for objects the names of their members.

use towpath_connect::{Field, Schema, Type};
use towpath_json::{Cursor, Kind, SyntaxError};
use towpath_schema_registry::recursion;

type Found<T> = Result<T, SyntaxError>;

/// The field of the union that the value at `cursor` belongs to.
pub(super) fn field<'s>(schema: &'s Schema, cursor: &Cursor<'_>, kind: Kind) -> Found<Option<&'s Field>> {
    let mut best = None;
    let mut most = 0;
    for field in schema.fields() {
        if is_of(&field.schema, cursor, kind)? {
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

/// Whether a value can be of a schema that is no struct.
fn is_of(schema: &Schema, cursor: &Cursor<'_>, kind: Kind) -> Found<bool> {
    let is_integral = || Ok(cursor.clone().number()?.is_integral());
    Ok(match schema.kind() {
        Type::Int8 | Type::Int16 | Type::Int32 | Type::Int64 => kind == Kind::Number && is_integral()?,
        Type::Float32 | Type::Float64 => kind == Kind::Number,
        Type::Boolean => kind == Kind::Boolean,
        // Such a value is refused, where another branch would drop its members.
        Type::String if matches!(kind, Kind::Object | Kind::Array) => recursion::is_placeholder(schema),
        Type::String => kind == Kind::String,
        // Only decimals can be told from text and whole numbers.
        Type::Bytes => kind == Kind::Number && !is_integral()?,
        Type::Array => kind == Kind::Array,
        Type::Map => matches!(kind, Kind::Object | Kind::Array),
        Type::Struct => false,
    })
}

/// How many members of an object, and of the objects in it, a struct schema has fields for. Passes the value.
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
