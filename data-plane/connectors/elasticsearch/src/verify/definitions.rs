//! Reads the definitions of indexes, and rejects any index that would not return a document as the sink sent it.

use std::collections::HashMap;
use std::sync::Arc;

use serde_json::Value as Json;
use towpath_connect::{ConnectorError, Result};
use towpath_search_client::admin::Admin;
use towpath_search_client::index::{has_ingest_pipeline, stores_source};
use towpath_search_client::requests;

use crate::events::preview::StoredIndex;

pub(super) const NO_SOURCE: &str = "it does not store the complete, original `_source`";

#[derive(Debug)]
pub(crate) struct Definitions {
    admin: Admin,
    connector: Option<String>,
    /// The results of [`Self::read`].
    known: HashMap<Arc<str>, Option<StoredIndex>>,
}

impl Definitions {
    pub(super) fn new(admin: Admin, connector: Option<&str>) -> Self {
        Self {
            admin,
            connector: connector.map(str::to_owned),
            known: HashMap::new(),
        }
    }

    /// Removes missing indexes from the cache. Call this before each batch, because the sink may have created an index
    /// since the previous batch.
    pub(super) fn forget_missing(&mut self) {
        self.known.retain(|_, index| index.is_some());
    }

    /// Like [`Self::read`], but cached.
    pub(crate) async fn check(&mut self, name: &Arc<str>) -> Result<Option<&mut StoredIndex>> {
        if !self.known.contains_key(name) {
            let index = self.read(name).await?;
            self.known.insert(Arc::clone(name), index);
        }
        Ok(self.known.get_mut(name).and_then(Option::as_mut))
    }

    /// Reads an index's definition. Returns `None` if the index does not exist.
    ///
    /// # Errors
    /// `Config` if the index cannot be compared.
    pub(super) async fn read(&self, name: &str) -> Result<Option<StoredIndex>> {
        let Some(response) = requests::definition(&self.admin, name).await? else {
            return Ok(None);
        };
        if let Some(reason) = incomparable_reason(&response) {
            return Err(unverifiable_index(name, reason));
        }
        StoredIndex::from_response(name, &response, self.connector.as_deref()).map(Some)
    }
}

pub(crate) fn unverifiable_index(name: &str, reason: &str) -> ConnectorError {
    ConnectorError::config(format!(
        "cannot compare index \"{name}\", because {reason}; verify without the sink to check only the topic"
    ))
}

fn incomparable_reason(response: &Json) -> Option<&'static str> {
    let mut indexes = response.as_object().into_iter().flat_map(serde_json::Map::values);
    let (Some(index), None) = (indexes.next(), indexes.next()) else {
        return Some("that name does not resolve to exactly one index");
    };
    let settings = &index["settings"]["index"];
    if index["data_stream"].is_string() {
        Some("it is a data stream")
    } else if has_ingest_pipeline(settings) {
        Some("an ingest pipeline can change its documents")
    } else {
        (!stores_source(&index["mappings"]["_source"], settings)).then_some(NO_SOURCE)
    }
}
