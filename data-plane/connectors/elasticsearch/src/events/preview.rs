//! Computes, for a verification, what a change event would do to its index. It never creates or changes an index.

use std::sync::Arc;

use serde_json::Value as Json;
use towpath_connect::verify::{TargetChange, TargetRow};
use towpath_connect::{Result, SinkRecord, Struct};
use towpath_connector_kit::change_events::is_placeholder;
use towpath_json::Text;
use towpath_search_client::admin::Admin;
use towpath_search_client::index::Position;

use super::api::Api;
use super::index::{Conflict, Index};
use super::layout::{Layout, Layouts};
use super::{Change, Event, row};
use crate::config::events::EventSettings;
use crate::verify::definitions::{Definitions, unverifiable_index};
use crate::verify::{cells, rejection};

#[derive(Debug)]
pub(crate) struct Preview {
    truncates: bool,
    reloads: bool,
    api: Api,
    layouts: Layouts,
}

/// The state of an index when a verification first read it.
#[derive(Debug)]
pub(crate) struct StoredIndex {
    index: Index,
    /// The latest layout with columns that fits the index.
    fitting: Option<Arc<Layout>>,
    /// The number of documents. It is counted only for a layout that does not fit.
    documents: Option<u64>,
}

impl Preview {
    pub(crate) fn new(settings: EventSettings, admin: Admin) -> Self {
        Self {
            truncates: settings.truncates,
            reloads: settings.reloads,
            api: Api::new(admin),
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
                let mut key_order = layout.key_types.as_slice();
                if let Some(stored) = definitions.check(&layout.index).await? {
                    if let Some(reason) = stored.misfit(record, &layout, self.reloads) {
                        // Ignore a mismatch if the index is empty, because the sink adapts an empty index's key and
                        // mapping.
                        if stored.count(&self.api).await? > 0 {
                            let fix = if self.reloads {
                                "; backfill the table, which rebuilds the index"
                            } else {
                                ""
                            };
                            return Ok(TargetChange::Reject(reason + fix));
                        }
                    } else if !stored.index.meta.key.is_empty() {
                        key_order = &stored.index.meta.key;
                    }
                }
                document_change(record, &layout, row, key_order).unwrap_or_else(|error| rejection(&error))
            }
            Ok(Event::Truncation(layout)) if self.truncates => {
                TargetChange::Truncate(Arc::clone(&layout.index))
            }
            Ok(Event::Truncation(_) | Event::Nothing) => TargetChange::Nothing,
            Ok(Event::Invalid(error)) | Err(error) => rejection(&error),
        })
    }
}

impl StoredIndex {
    /// Parses the response to `GET /name`.
    ///
    /// # Errors
    /// If the index belongs to another connector, whose documents would count as extra.
    pub(crate) fn from_response(name: &str, response: &Json, connector: Option<&str>) -> Result<Self> {
        let index = Index::from_response(&Arc::from(name), response)?;
        if connector.is_some_and(|connector| index.has_other_connector(connector)) {
            let reason = format!("it belongs to connector \"{}\"", index.meta.connector);
            return Err(unverifiable_index(name, &reason));
        }
        Ok(Self {
            index,
            fitting: None,
            documents: None,
        })
    }

    /// Returns why the event does not fit the index, or `None` if it does. With `reloads`, the sink would remove all
    /// documents to make the event fit, so repairing one row would lose the others.
    fn misfit(&mut self, record: &SinkRecord, layout: &Arc<Layout>, reloads: bool) -> Option<String> {
        if self
            .fitting
            .as_ref()
            .is_some_and(|fitting| Arc::ptr_eq(fitting, layout))
        {
            return None;
        }

        let name = &self.index.name;
        let meta = &self.index.meta;
        let own_key = &layout.key_types;
        let is_same_key =
            meta.key.len() == own_key.len() && own_key.iter().all(|column| meta.key.contains(column));
        if !meta.key.is_empty() && !is_same_key {
            return Some(format!(
                "the documents of index \"{name}\" have the key ({}), but the change event has ({})",
                meta.key.join(", "),
                own_key.join(", ")
            ));
        }

        if !reloads || layout.columns.is_empty() {
            return None;
        }
        let plan = self
            .index
            .plan(&meta.connector, layout, Position::from_record(record));
        if let Err(Conflict::Field {
            column,
            mapped_for: Some(kind),
        }) = plan
        {
            return Some(format!(
                "field \"{}\" of index \"{name}\" is mapped for {}, but the column now has {}",
                column.name,
                kind.plural(),
                column.form.kind().plural()
            ));
        }

        self.fitting = Some(Arc::clone(layout));
        None
    }

    async fn count(&mut self, api: &Api) -> Result<u64> {
        let count = match self.documents {
            Some(count) => count,
            None => api.count(&self.index.name).await?,
        };
        Ok(*self.documents.insert(count))
    }
}

fn document_change(
    record: &SinkRecord,
    layout: &Arc<Layout>,
    values: Option<&Struct>,
    key_order: &[String],
) -> Result<TargetChange> {
    let index = Arc::clone(&layout.index);
    let change = Change::new(record, Arc::clone(layout), values, key_order)?;
    let key = vec![change.id];
    let Some(values) = values.map(Struct::values) else {
        return Ok(TargetChange::Delete(index, key));
    };

    row::check_count(&layout.columns, values)?;
    let mut json = Text::default();
    let mut cells = Vec::with_capacity(values.len());
    for (column, value) in layout.columns.iter().zip(values) {
        let cell = if change.has_placeholders && is_placeholder(value) {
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
