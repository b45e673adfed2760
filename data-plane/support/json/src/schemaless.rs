//! Parses schemaless JSON. Integers become INT64, or decimals if they are too large for it. Other numbers become
//! FLOAT64.

use towpath_connect::{Map, Value};

use crate::cursor::Cursor;
use crate::kind::{Kind, SyntaxError};
use crate::number::Number;

/// The initial capacity for the members of the top-level object.
const USUAL_MEMBERS: usize = 8;

/// An array or object that is still being parsed.
enum Open {
    Array(Vec<Value>),
    /// The members read so far, and the name of the next member.
    Object(Vec<(Value, Value)>, Value),
}

/// Reads the next JSON value without a schema.
pub fn read(cursor: &mut Cursor<'_>) -> Result<Value, SyntaxError> {
    read_any(cursor, 0)
}

/// Reads a value that is nested inside `depth` arrays and objects, and stores it in `slot`, which must be null.
#[inline]
pub fn read_into(cursor: &mut Cursor<'_>, depth: usize, slot: &mut Value) -> Result<(), SyntaxError> {
    if cursor.plain_scalar_into(slot).is_none() {
        *slot = read_any(cursor, depth)?;
    }
    Ok(())
}

/// Reads any value. Uses an explicit stack instead of recursion, so deep nesting cannot overflow the call stack.
fn read_any(cursor: &mut Cursor<'_>, depth: usize) -> Result<Value, SyntaxError> {
    let mut open: Vec<Open> = Vec::new();
    loop {
        let value = match cursor.plain_scalar() {
            Some(value) => value,
            None => match begin(cursor, &mut open, depth)? {
                Some(value) => value,
                None => continue,
            },
        };
        if let Some(whole) = close(cursor, &mut open, value)? {
            return Ok(whole);
        }
    }
}

/// Reads a scalar or an empty container. For a non-empty array or object, pushes it onto `open` and returns `None`.
fn begin(cursor: &mut Cursor<'_>, open: &mut Vec<Open>, depth: usize) -> Result<Option<Value>, SyntaxError> {
    let depth = depth + open.len();
    Ok(Some(match cursor.kind()? {
        Kind::Object if cursor.open(b'}', depth)? => Value::Map(Map::new()),
        Kind::Object => {
            let name = member_name(cursor)?;
            let room = if depth == 0 { USUAL_MEMBERS } else { 0 };
            open.push(Open::Object(Vec::with_capacity(room), name));
            return Ok(None);
        }
        Kind::Array if cursor.open(b']', depth)? => Value::Array(Vec::new()),
        Kind::Array => {
            open.push(Open::Array(Vec::new()));
            return Ok(None);
        }
        Kind::String => Value::String(cursor.string()?),
        Kind::Number => number(cursor.number()?),
        Kind::Boolean => Value::Boolean(cursor.boolean()?),
        Kind::Null | Kind::Missing => {
            cursor.null()?;
            Value::Null
        }
    }))
}

fn member_name(cursor: &mut Cursor<'_>) -> Result<Value, SyntaxError> {
    let name = match cursor.plain_member_name() {
        Some(name) => name,
        None => cursor.member_name_slice()?,
    };
    Ok(Value::String(name))
}

/// Converts a number, keeping large integers exact. Kafka Connect keeps only the low 64 bits, which turns large
/// unsigned integers negative.
fn number(number: Number<'_>) -> Value {
    if !number.is_integral() {
        return Value::Float64(number.double());
    }
    match number.long() {
        Some(long) => Value::Int64(long),
        None => number
            .decimal()
            .map_or_else(|| Value::Float64(number.double()), Value::Decimal),
    }
}

/// Adds `value` to the innermost open container and closes every container that ends here. Returns the top-level value
/// once none remain open.
fn close(cursor: &mut Cursor<'_>, open: &mut Vec<Open>, value: Value) -> Result<Option<Value>, SyntaxError> {
    let mut value = value;
    loop {
        match open.last_mut() {
            None => return Ok(Some(value)),
            Some(Open::Array(elements)) => {
                elements.push(value);
                if !cursor.closed(b']')? {
                    return Ok(None);
                }
            }
            Some(Open::Object(members, name)) => {
                members.push((std::mem::take(name), value));
                if !cursor.closed(b'}')? {
                    *name = member_name(cursor)?;
                    return Ok(None);
                }
            }
        }

        value = match open.pop() {
            Some(Open::Array(elements)) => Value::Array(elements),
            Some(Open::Object(members, _)) => Value::Map(Map::from_entries(members)),
            None => Value::Null,
        };
    }
}
