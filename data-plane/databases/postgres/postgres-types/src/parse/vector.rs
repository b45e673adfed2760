//! Parses the types of pgvector: `[1,2.5]` and the sparse `{1:0.5,3:2}/5`.

use towpath_connect::{Map, SchemaRef, Value};
use towpath_connector_kit::java_order;

use super::number::{float, integer};
use super::{Parsed, narrow, record, split_once};
use crate::ValueError;

pub(super) fn dense(text: &[u8], element: fn(&[u8]) -> Parsed) -> Parsed {
    let [b'[', elements @ .., b']'] = text else {
        return Err(ValueError::Malformed);
    };
    let elements = elements.split(|&byte| byte == b',').map(element);
    elements.collect::<Parsed<_>>().map(Value::Array)
}

pub(super) fn sparse(schema: &SchemaRef, text: &[u8]) -> Parsed {
    let Some(([b'{', elements @ .., b'}'], dimensions)) = split_once(text, b'/') else {
        return Err(ValueError::Malformed);
    };
    let mut entries = Vec::new();
    for element in elements
        .split(|&byte| byte == b',')
        .filter(|_| !elements.is_empty())
    {
        let (index, number) = split_once(element, b':').ok_or(ValueError::Malformed)?;
        entries.push((
            Value::Int16(narrow(integer(index)?)?),
            Value::Float64(float(number)?),
        ));
    }
    // Sort the entries in the iteration order of a Java `HashMap`, in which a small number is its own hash.
    let buckets = i64::try_from(java_order::made_for(entries.len())).unwrap_or(i64::MAX);
    entries.sort_by_key(|(index, _)| index.as_integer().map(|index| index % buckets));
    let dimensions = Value::Int16(narrow(integer(dimensions)?)?);
    record(schema, vec![dimensions, Value::Map(Map::from_entries(entries))])
}
