//! Finds the new columns of change events whose values in existing rows the events do not tell.

use towpath_connect::{ConnectRecord, Value};
use towpath_connector_kit::change_events;

use super::layout::{Field, Layout, Origin};
use super::settings::SinkSettings;
use super::store::Store;
use super::tables;
use crate::error::DbError;
use crate::table::TableId;

/// Describes what the table's rows will lack once it has the record's columns. Call it before they are added.
pub(crate) async fn describe_gap(
    store: &mut dyn Store,
    settings: &SinkSettings,
    record: &ConnectRecord,
    table: &TableId,
    layout: &Layout,
) -> Result<Option<String>, DbError> {
    if !layout.is_event || settings.events.reloads || !(settings.evolves || settings.events.evolves) {
        return Ok(None);
    }
    let Some(facts) = store.describe(table).await? else {
        return Ok(None);
    };
    let mut added = tables::missing(&facts, layout);
    added.retain(|field| tables::lacks_initial_value(field) || may_be_computed(field, record));
    if added.is_empty() || !tables::has_rows(store, settings.database(), table).await? {
        return Ok(None);
    }
    Ok(Some(format!(
        "table \"{table}\" may have wrong values for the new columns {} in its earlier rows, because change events do not tell them",
        tables::names(&added)
    )))
}

/// PostgreSQL's events state a default such as `nextval(…)` as zero or empty text, exactly like that constant. A row
/// that has this value shows that it is the constant.
fn may_be_computed(field: &Field, record: &ConnectRecord) -> bool {
    let Some(default) = &field.default else {
        return false;
    };
    let is_zero = match default {
        Value::String(text) => text.is_empty(),
        Value::Float32(number) => *number == 0.0,
        Value::Float64(number) => *number == 0.0,
        Value::Decimal(number) => number.unscaled().bits() == 0,
        other => other.as_integer() == Some(0),
    };
    let row = change_events::from_record(record, true)
        .row
        .and_then(Value::as_struct);
    let value = match field.origin {
        Origin::ValueField(index) => row.and_then(|row| row.values().get(index)),
        _ => None,
    };
    is_zero
        && value != Some(default)
        && !record
            .value_schema
            .as_ref()
            .is_some_and(change_events::is_from_mysql)
}
