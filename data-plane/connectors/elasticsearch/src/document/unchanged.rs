//! Keeps the stored value of a field for which a record has a placeholder. An upsert merely omits that field. An insert
//! replaces the whole document, so the stored one is read first.

use std::collections::HashMap;
use std::sync::Arc;

use serde_json::value::RawValue;
use serde_json::{Value as Json, json};
use towpath_connect::{ConnectorError, Result, SinkRecord};
use towpath_json::Text;
use towpath_search_client::admin::Admin;
use towpath_search_client::{json, requests};

use super::{Id, Writer};
use crate::config::WriteMethod;
use crate::naming::Target;
use crate::payload;

/// An index and an ID.
type DocumentKey = (Arc<str>, String);

/// The documents that the records of one batch take values from, as they are after the records written so far.
#[derive(Debug, Default)]
pub(crate) struct StoredDocuments {
    /// The entries of the `_mget` request.
    wanted: HashMap<DocumentKey, Json>,
    /// `None` for a document that does not exist.
    sources: HashMap<DocumentKey, Option<Vec<u8>>>,
}

impl StoredDocuments {
    pub(crate) fn has_wanted(&self) -> bool {
        !self.wanted.is_empty()
    }

    /// Reads the wanted documents. Earlier batches must have been written.
    pub(crate) async fn read(&mut self, admin: &Admin) -> Result<()> {
        let (keys, entries): (Vec<DocumentKey>, Vec<Json>) = self.wanted.drain().unzip();
        for (key, document) in keys.into_iter().zip(requests::documents(admin, entries).await?) {
            let source = requests::source(&key.0, document)?;
            self.sources.insert(key, source);
        }
        Ok(())
    }
}

impl Writer {
    /// Whether the record replaces the document of its key.
    pub(super) fn replaces(&self, record: &SinkRecord, target: &Target) -> bool {
        self.rules.write_method == WriteMethod::Insert && self.keeps_by_key(record, target)
    }

    fn unchanged_fields<'r>(&self, record: &'r SinkRecord, target: &Target) -> Vec<&'r str> {
        match &self.rules.placeholder {
            Some(placeholder) if self.replaces(record, target) => {
                payload::placeholders(&record.record.value, placeholder)
            }
            _ => Vec::new(),
        }
    }

    /// Adds the record's document to those that `stored` has to read, if the record has placeholders.
    pub(crate) fn want_stored(&self, record: &SinkRecord, target: &Target, stored: &mut StoredDocuments) {
        // `append` reports an invalid ID or routing.
        if !self.unchanged_fields(record, target).is_empty()
            && let (Ok(Id::Key(id)), Ok(routing)) = (self.id(record), self.routing(record))
        {
            let mut entry = json!({ "_index": *target.name, "_id": id });
            if let Some(routing) = routing {
                entry["routing"] = routing.into();
            }
            stored.wanted.insert((Arc::clone(&target.name), id), entry);
        }
    }

    /// Adds the stored values to the document that begins at `start`, which lacks the fields with placeholders.
    pub(super) fn restore_unchanged(
        &self,
        out: &mut Vec<u8>,
        start: usize,
        record: &SinkRecord,
        (target, id): (&Target, &str),
        stored: &mut StoredDocuments,
    ) -> Result<()> {
        if stored.sources.is_empty() {
            return Ok(());
        }
        let Some(source) = stored.sources.get_mut(&(Arc::clone(&target.name), id.to_owned())) else {
            return Ok(());
        };

        let names = self.unchanged_fields(record, target);
        if !names.is_empty() {
            let members = stored_members(source.as_deref(), &names)?;
            out.truncate(out.len() - b"}\n".len());
            let is_empty = out.len() == start + 1;
            out.extend_from_slice(&members.as_bytes()[usize::from(is_empty)..]);
            out.extend_from_slice(b"}\n");
        }

        *source = (start < out.len()).then(|| out[start..].to_vec());
        Ok(())
    }
}

/// Returns `,"NAME":VALUE` for each of the names.
fn stored_members(source: Option<&[u8]>, names: &[&str]) -> Result<Text> {
    let values: HashMap<String, &RawValue> =
        serde_json::from_slice(source.unwrap_or(b"{}")).map_err(|cause| {
            ConnectorError::data("the stored document is not a JSON object").with_source(cause)
        })?;

    let mut members = Text::default();
    for name in names {
        let value = values.get(*name).ok_or_else(|| {
            ConnectorError::data(format!(
                "field \"{name}\" has the placeholder for an unchanged value, but the index has no value to keep; \
                 run `kcctl backfill` for the source table, or set REPLICA IDENTITY FULL on it"
            ))
        })?;
        members.push_byte(b',');
        members.string(name);
        members.push_byte(b':');
        json::append(&mut members, value.get());
    }
    Ok(members)
}
