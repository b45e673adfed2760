//! The requests that change events need besides bulk writes. They use neither scripts nor `_delete_by_query`, which a
//! search engine may lack.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use reqwest::Method;
use serde::Deserialize;
use serde_json::{Map as Object, Value as Json, json};
use tokio::time::Instant;
use towpath_connect::{ConnectorError, Result};
use towpath_json::Text;
use towpath_search_client::admin::{Admin, encoded};
use towpath_search_client::client::Body;
use towpath_search_client::index::identity;
use towpath_search_client::kind::raised_field_limit;
use towpath_search_client::reason::{EngineError, TOO_MANY_FIELDS};
use towpath_search_client::requests::{self, acknowledged, check, from_all_shards, parsed, path, source};
use tracing::info;

use super::index::Index;

/// The number of documents that one request deletes. Half of the default `index.max_result_window`.
const DELETIONS_PER_REQUEST: usize = 5000;
/// How long one call keeps deleting documents before it returns a retriable error, which lets the runtime stop the
/// task.
const DELETION_SLICE: Duration = Duration::from_secs(5);

/// An index and an ID.
pub(super) type DocumentKey = (Arc<str>, String);

#[derive(Deserialize)]
struct Search {
    hits: Hits,
}

#[derive(Deserialize)]
struct Hits {
    hits: Vec<Hit>,
}

#[derive(Deserialize)]
struct Hit {
    #[serde(rename = "_id")]
    id: String,
    #[serde(rename = "_version")]
    version: i64,
    #[serde(rename = "_routing")]
    routing: Option<String>,
}

#[derive(Deserialize)]
struct Deletions {
    items: Vec<HashMap<String, Deletion>>,
}

#[derive(Deserialize)]
struct Deletion {
    status: u16,
    error: Option<EngineError>,
}

#[derive(Clone, Debug)]
pub(super) struct Api {
    pub(super) admin: Admin,
}

impl Api {
    pub(super) fn new(admin: Admin) -> Self {
        Self { admin }
    }

    pub(super) async fn read(&self, name: &Arc<str>) -> Result<Option<Index>> {
        let response = requests::definition(&self.admin, name).await?;
        response
            .map(|response| Index::from_response(name, &response))
            .transpose()
    }

    /// Returns the identities of those indexes that exist, or none if the request is rejected.
    pub(super) async fn identities(&self, names: &[&str]) -> Result<Vec<String>> {
        let names = names.iter().copied().map(encoded).collect::<Vec<_>>().join(",");
        let path = format!("/{names}/_settings/index.uuid,index.history.uuid?ignore_unavailable=true");
        let answer = self.admin.request(&Method::GET, &path, None).await?;
        let found: Object<String, Json> = parsed(&answer, "reading", &names).unwrap_or_default();
        Ok(found.values().map(identity).collect())
    }

    /// Reads an index that existed a moment ago.
    pub(super) async fn existing(&self, name: &Arc<str>) -> Result<Index> {
        self.read(name).await?.ok_or_else(|| deleted_error(name))
    }

    /// Creates the index. Also succeeds if another task creates it first.
    pub(super) async fn create(&self, index: &Index) -> Result<()> {
        let body = json!({ "mappings": index.mapping_body(&Object::new()), "aliases": index.aliases });
        let answer = self
            .admin
            .request(&Method::PUT, &path(&index.name, ""), Some(&body))
            .await?;
        if answer.status == 400
            && EngineError::from_body(&answer.body).kind == "resource_already_exists_exception"
        {
            return Ok(());
        }
        check(&answer, "creating", &index.name)?;
        info!(index = %index.name, "index created");
        Ok(())
    }

    pub(super) async fn delete(&self, name: &str) -> Result<()> {
        let answer = self.admin.request(&Method::DELETE, &path(name, ""), None).await?;
        if answer.status != 404 {
            acknowledged(&answer, "deleting", name)?;
        }
        info!(index = name, "index deleted, to be created again");
        Ok(())
    }

    pub(super) async fn put_mapping(&self, index: &Index, properties: &Object<String, Json>) -> Result<()> {
        let path = path(&index.name, "/_mapping");
        let body = index.mapping_body(properties);
        let mut answer = self.admin.request(&Method::PUT, &path, Some(&body)).await?;
        if index.is_created_by_sink()
            && EngineError::from_body(&answer.body)
                .reason
                .contains(TOO_MANY_FIELDS)
        {
            Box::pin(self.raise_field_limit(&index.name, properties.len())).await?;
            answer = self.admin.request(&Method::PUT, &path, Some(&body)).await?;
        }

        if answer.status == 404 {
            return Err(deleted_error(&index.name));
        }
        acknowledged(&answer, "updating the mapping of", &index.name)
    }

    /// Raises the index's field limit. A rejection is ignored, because the next update of the mapping reports the limit.
    async fn raise_field_limit(&self, name: &str, new_columns: usize) -> Result<()> {
        let found = &requests::definition(&self.admin, name).await?.unwrap_or_default()[name];
        let columns = found["mappings"]["properties"].as_object().map_or(0, Object::len);
        let changes = raised_field_limit(columns + new_columns, &found["settings"]["index"]);
        if !changes.is_empty() {
            self.admin
                .request(&Method::PUT, &path(name, "/_settings"), Some(&changes.into()))
                .await?;
        }
        Ok(())
    }

    /// Counts the documents, including those that were written since the last refresh.
    pub(super) async fn count(&self, name: &str) -> Result<u64> {
        requests::refresh(&self.admin, name).await?;
        self.count_visible(name).await
    }

    pub(super) async fn count_visible(&self, name: &str) -> Result<u64> {
        let answer = self.admin.search(&path(name, "/_count"), None).await?;
        let body = from_all_shards(&answer, "counting the documents of", name)?;
        let missing =
            || ConnectorError::external(format!("the search engine did not count index \"{name}\""));
        body["count"].as_u64().ok_or_else(missing)
    }

    /// Deletes all documents. Each delete has a version of at least `version`.
    ///
    /// # Errors
    /// `Retriable` if documents remain after a while. The next call continues with them.
    pub(super) async fn delete_documents(&self, name: &str, version: i64) -> Result<()> {
        let deadline = Instant::now() + DELETION_SLICE;
        let search = path(name, "/_search?allow_partial_search_results=false");
        let query =
            json!({ "size": DELETIONS_PER_REQUEST, "_source": false, "version": true, "sort": ["_doc"] });
        loop {
            requests::refresh(&self.admin, name).await?;
            let answer = self.admin.search(&search, Some(&query)).await?;
            let Search { hits: Hits { hits } } = parsed(&answer, "listing the documents of", name)?;
            if hits.is_empty() {
                return Ok(());
            }
            self.delete_hits(name, hits, version).await?;
            if Instant::now() >= deadline {
                return Err(ConnectorError::retriable(format!(
                    "index \"{name}\" is still being emptied"
                )));
            }
        }
    }

    async fn delete_hits(&self, name: &str, hits: Vec<Hit>, version: i64) -> Result<()> {
        let mut lines = Text::default();
        for hit in hits {
            let mut action =
                json!({ "_id": hit.id, "version_type": "external_gte", "version": version.max(hit.version) });
            if let Some(routing) = hit.routing {
                action["routing"] = routing.into();
            }
            lines.push(json!({ "delete": action }).to_string().as_bytes());
            lines.push_byte(b'\n');
        }

        let path = path(name, "/_bulk");
        let body = Body::Lines(lines.as_bytes());
        let answer = self.admin.send(&Method::POST, &path, body).await?;
        let Deletions { items } = parsed(&answer, "deleting the documents of", name)?;

        let mut deletions = items.into_iter().flat_map(HashMap::into_values);
        let Some((status, error)) = deletions.find_map(|deletion| Some((deletion.status, deletion.error?)))
        else {
            return Ok(());
        };
        let message = format!("cannot delete the documents of index \"{name}\": {error}");
        Err(
            if matches!(status, 409 | 429 | 502..=504) || error.is_full_disk() {
                ConnectorError::retriable(message)
            } else {
                ConnectorError::external(message)
            },
        )
    }

    /// Reads the `_source` of each document in real time, without a refresh. A missing document is `None`.
    pub(super) async fn documents(
        &self,
        mut keys: Vec<DocumentKey>,
    ) -> Result<HashMap<DocumentKey, Option<Vec<u8>>>> {
        keys.sort_unstable();
        keys.dedup();
        let wanted: Vec<Json> = keys
            .iter()
            .map(|(index, id)| json!({ "_index": **index, "_id": id }))
            .collect();
        let found = requests::documents(&self.admin, wanted).await?;
        let pairs = keys.into_iter().zip(found);
        pairs
            .map(|(key, document)| source(&key.0, document).map(|source| (key, source)))
            .collect()
    }
}

/// Returns the error for a deleted index. It is retriable, because a busy search engine can apply a dead task's deletion
/// after the next task has started.
fn deleted_error(name: &str) -> ConnectorError {
    ConnectorError::retriable(format!("index \"{name}\" was deleted while it was prepared"))
}
