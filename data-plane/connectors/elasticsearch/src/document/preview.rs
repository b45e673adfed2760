//! Computes, for a verification, what a record would do to its index when `change.events.unwrap` is off.

use std::sync::Arc;

use towpath_connect::verify::{TargetChange, TargetRow};
use towpath_connect::{Result, SinkRecord, Value};
use towpath_json::Text;

use super::{EntryError, Id, Writer};
use crate::naming::Target;
use crate::verify::cells::{self, Cells};
use crate::verify::{ignored_key_error, rejection};

impl Writer {
    /// # Errors
    /// `Config` if the keys of the record's topic are ignored.
    pub(crate) fn change(&self, record: &SinkRecord, target: &Target) -> Result<TargetChange> {
        match self.change_by_key(record, target) {
            Ok(change) => change.ok_or_else(ignored_key_error),
            Err(EntryError::Invalid(error) | EntryError::Malformed(error)) => Ok(rejection(&error)),
        }
    }

    /// Returns the change that [`Self::append`] would make, or `None` if the document's ID is not the key.
    fn change_by_key(
        &self,
        record: &SinkRecord,
        target: &Target,
    ) -> Result<Option<TargetChange>, EntryError> {
        if self.is_left_out(record)? {
            return Ok(Some(TargetChange::Nothing));
        }

        let id = self.id(record)?;
        self.check_acceptable(record, &id)?;
        self.version(record, record.original_offset(), &id, target)?;
        let Id::Key(id) = id else {
            return Ok(None);
        };

        let index = Arc::clone(&target.name);
        let key = vec![id];
        if record.record.value.is_null() {
            return Ok(Some(TargetChange::Delete(index, key)));
        }

        let mut json = Text::default();
        self.document(&mut json, record, target)?;
        let mut cells = cells::fields(json.as_bytes())?;
        if self.rules.placeholder.is_some() {
            add_unchanged(&mut cells, &record.record.value);
        }
        Ok(Some(TargetChange::Write(index, TargetRow { key, cells })))
    }
}

/// Adds the members of `value` that an upsert omits because they are placeholders.
fn add_unchanged(cells: &mut Cells, value: &Value) {
    let names: Vec<&str> = match value {
        Value::Struct(row) => row.schema().fields().iter().map(|field| &*field.name).collect(),
        Value::Map(row) => row.iter().filter_map(|(name, _)| name.as_str()).collect(),
        _ => Vec::new(),
    };
    if names.len() == cells.len() {
        return;
    }
    for name in names {
        if !cells.iter().any(|(written, _)| **written == *name) {
            cells.push((Arc::from(name), None));
        }
    }
}
