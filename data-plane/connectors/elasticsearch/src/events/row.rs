//! Writes a row as a document, and its key as the document's ID.

use std::collections::HashMap;

use serde_json::value::RawValue;
use towpath_connect::{ConnectorError, Result, Struct, Value};
use towpath_connector_kit::change_events::is_placeholder;
use towpath_json::Text;
use towpath_search_client::json;
use towpath_search_client::names::usable_id;
use tracing::warn;

use super::form::Form;
use super::index::Index;
use super::layout::{Column, Layout};
use super::{RECOVERY_ADVICE, array_text};

/// Where a row's placeholders take their values from.
#[derive(Clone, Copy, Debug)]
pub(super) struct Stored<'a> {
    pub(super) index: &'a Index,
    /// `None` if the document does not exist.
    pub(super) document: Option<&'a [u8]>,
}

/// Returns an ID that no other key with the same columns has. `order` has the index's [`Layout::key_types`].
pub(super) fn id(layout: &Layout, key: &Value, order: &[String]) -> Result<String> {
    let values = key.as_struct().map_or(std::slice::from_ref(key), Struct::values);
    let mut out = Text::default();
    if let ([column], [value]) = (&layout.key[..], values) {
        match value {
            Value::Null => {
                return Err(ConnectorError::data(format!(
                    "key column \"{}\" is null, so it cannot be the ID of a document in index \"{}\"; give the \
                     table a primary key",
                    column.name, layout.index
                )));
            }
            Value::String(text) if column.form == Form::Text => return Ok(usable_id(text.to_string())),
            _ => write_key_value(&mut out, layout, column, value)?,
        }
        let text = String::from_utf8_lossy(out.as_bytes());
        // Keep the quotes of a JSON value, because they distinguish the string "1" from the number 1.
        let unquoted = (column.form != Form::Json).then(|| text.trim_matches('"'));
        return Ok(usable_id(unquoted.unwrap_or(&text).to_owned()));
    }

    check_count(&layout.key, values)?;
    out.push_byte(b'[');
    for (position, key_type) in order.iter().enumerate() {
        if position > 0 {
            out.push_byte(b',');
        }
        let found = layout.key_types.iter().position(|other| other == key_type);
        let found =
            found.ok_or_else(|| ConnectorError::bug("a change event's key does not fit its index"))?;
        write_key_value(&mut out, layout, &layout.key[found], &values[found])?;
    }
    out.push_byte(b']');
    Ok(usable_id(String::from_utf8_lossy(out.as_bytes()).into_owned()))
}

/// Writes one value of a key. An array with explicit bounds is written as its text, because arrays that differ only in
/// their bounds are different keys.
fn write_key_value(out: &mut Text, layout: &Layout, column: &Column, value: &Value) -> Result<()> {
    let Some(text) = array_with_bounds(column, value) else {
        return write_value(out, layout, column, value);
    };
    out.string(text);
    Ok(())
}

fn array_with_bounds<'v>(column: &Column, value: &'v Value) -> Option<&'v str> {
    let has_bounds = |text: &&str| matches!(column.form, Form::ArrayText(_)) && array_text::has_bounds(text);
    value.as_str().filter(has_bounds)
}

pub(super) fn has_placeholders(row: &Struct) -> bool {
    row.values().iter().any(is_placeholder)
}

/// Appends the document. If `stored` is given, each placeholder is replaced with the stored document's value, or
/// omitted if there is none.
pub(super) fn write(out: &mut Text, layout: &Layout, row: &Struct, stored: Option<Stored<'_>>) -> Result<()> {
    check_count(&layout.columns, row.values())?;
    let previous: Option<HashMap<String, &RawValue>> = stored
        .and_then(|stored| stored.document)
        .map(serde_json::from_slice)
        .transpose()
        .map_err(|cause| {
            ConnectorError::data("the stored document is not a JSON object").with_source(cause)
        })?;

    out.push_byte(b'{');
    let start = out.as_bytes().len();
    for (column, value) in layout.columns.iter().zip(row.values()) {
        let kept = match stored {
            Some(stored) if is_placeholder(value) => {
                match kept_value(stored.index, previous.as_ref(), column)? {
                    None => continue,
                    kept => kept,
                }
            }
            Some(_) | None => None,
        };

        if out.as_bytes().len() > start {
            out.push_byte(b',');
        }
        out.string(&column.name);
        out.push_byte(b':');
        match kept {
            Some(kept) => json::append(out, kept),
            None => write_value(out, layout, column, value)?,
        }
    }
    out.push_byte(b'}');
    Ok(())
}

/// Returns the stored value of a column that the event did not change.
fn kept_value<'d>(
    index: &Index,
    document: Option<&HashMap<String, &'d RawValue>>,
    column: &Column,
) -> Result<Option<&'d str>> {
    let name = &*column.name;
    let kept = document.and_then(|document| document.get(name).copied());
    let is_member = |filter: &str| {
        filter
            .strip_prefix(name)
            .is_some_and(|rest| rest.starts_with('.'))
    };

    if document.is_some()
        && index
            .source_filters()
            .any(|filter| kept.is_none() || is_member(filter))
    {
        return Err(ConnectorError::data(format!(
            "cannot read the unchanged value of column \"{name}\" from index \"{}\", because its mapping filters \
             `_source`; set REPLICA IDENTITY FULL on the source table. {RECOVERY_ADVICE}",
            index.name
        )));
    }

    if kept.is_none() {
        column.warning.call_once(|| {
            warn!(
                index = %index.name,
                column = name,
                "an unchanged large value is not stored, so its document lacks the field; set REPLICA IDENTITY FULL \
                 on the source table, and backfill it"
            );
        });
    }
    Ok(kept.map(RawValue::get))
}

pub(super) fn write_value(out: &mut Text, layout: &Layout, column: &Column, value: &Value) -> Result<()> {
    if array_with_bounds(column, value).is_some() {
        column.warning.call_once(|| {
            warn!(index = %layout.index, column = %column.name, "an array is written without its lower bound");
        });
    }
    column.form.write(out, value).ok_or_else(|| {
        ConnectorError::data(format!(
            "column \"{}\" for index \"{}\" has a value that does not match its schema; check the transforms",
            column.name, layout.index
        ))
    })
}

pub(super) fn check_count(columns: &[Column], values: &[Value]) -> Result<()> {
    if columns.len() == values.len() {
        return Ok(());
    }
    Err(ConnectorError::data(
        "the change event does not match its schema; check the transforms",
    ))
}
