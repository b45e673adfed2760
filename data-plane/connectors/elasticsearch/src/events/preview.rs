//! Tells a verification what a change event would do to its index. It never creates or changes one.

use std::sync::Arc;

use serde_json::Value as Json;
use towpath_connect::verify::{TargetChange, TargetRow};
use towpath_connect::{ConnectorError, Result, SinkRecord, Struct};
use towpath_json::Text;

use super::index::Index;
use super::layout::{Layout, Layouts};
use super::{Change, Event, row};
use crate::config::events::EventSettings;
use crate::verify::definitions::{Definitions, unverifiable_index};
use crate::verify::{cells, rejection};

#[derive(Debug)]
pub(crate) struct Preview {
    truncates: bool,
    layouts: Layouts,
}

impl Preview {
    pub(crate) fn new(settings: EventSettings) -> Self {
        Self {
            truncates: settings.truncates,
            layouts: Layouts::new(settings.index_format),
        }
    }

    /// # Errors
    /// If the event's index cannot be read or compared.
    pub(crate) async fn change(
        &mut self,
        record: &SinkRecord,
        definitions: &mut Definitions,
    ) -> Result<TargetChange> {
        Ok(match Event::from_record(record, &mut self.layouts) {
            Ok(Event::Change(layout, row)) => {
                let stored_key = definitions.check(&layout.index).await?;
                document_change(record, &layout, row, stored_key).unwrap_or_else(|error| rejection(&error))
            }
            Ok(Event::Truncation(layout)) if self.truncates => {
                TargetChange::Truncate(Arc::clone(&layout.index))
            }
            Ok(Event::Truncation(_) | Event::Nothing) => TargetChange::Nothing,
            Ok(Event::Invalid(error)) | Err(error) => rejection(&error),
        })
    }
}

/// Returns the key columns in the order of an index's document IDs. `response` is that to `GET /name`.
///
/// # Errors
/// If the index belongs to another connector, whose documents would count as extra.
pub(crate) fn key_order(name: &str, response: &Json, connector: Option<&str>) -> Result<Vec<String>> {
    let index = Index::from_response(&Arc::from(name), response)?;
    if connector.is_some_and(|connector| index.has_other_connector(connector)) {
        let reason = format!("it belongs to connector \"{}\"", index.meta.connector);
        return Err(unverifiable_index(name, &reason));
    }
    Ok(index.meta.key)
}

fn document_change(
    record: &SinkRecord,
    layout: &Arc<Layout>,
    values: Option<&Struct>,
    stored_key: &[String],
) -> Result<TargetChange> {
    let (index, own_key) = (Arc::clone(&layout.index), layout.key_types.as_slice());
    let key_order = if stored_key.is_empty() {
        own_key
    } else {
        stored_key
    };
    if key_order.len() != own_key.len() || !own_key.iter().all(|column| key_order.contains(column)) {
        return Err(ConnectorError::data(format!(
            "the documents of index \"{index}\" have the key ({}), but the change event has ({})",
            key_order.join(", "),
            own_key.join(", ")
        )));
    }
    let change = Change::new(record, Arc::clone(layout), values, key_order)?;
    let key = vec![change.id];
    let Some(values) = values.map(Struct::values) else {
        return Ok(TargetChange::Delete(index, key));
    };
    row::check_count(&layout.columns, values)?;
    let (mut json, mut cells) = (Text::default(), Vec::with_capacity(values.len()));
    for (column, value) in layout.columns.iter().zip(values) {
        let cell = if change.has_placeholders && row::is_placeholder(value) {
            None
        } else {
            json.clear();
            row::write_value(&mut json, layout, column, value)?;
            Some(cells::value(json.as_bytes())?)
        };
        cells.push((Arc::clone(&column.name), cell));
    }
    Ok(TargetChange::Write(index, TargetRow { key, cells }))
}
