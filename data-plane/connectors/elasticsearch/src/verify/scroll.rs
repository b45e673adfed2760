//! Reads all documents of an index, as of one moment. It uses a scroll, because Elasticsearch and OpenSearch have
//! different APIs for a point in time.

use reqwest::Method;
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value as Json, json};
use towpath_connect::error::Chain;
use towpath_connect::verify::TargetRow;
use towpath_connect::{ConnectorError, Result};
use tracing::debug;

use super::cells::stored_row;
use super::definitions::unverifiable_index;
use crate::admin::Admin;
use crate::requests::{self, parsed, path};

const SCROLL_PATH: &str = "/_search/scroll";
/// How long the search engine waits for the next request. A low rate limit can put minutes between two pages.
const KEEP_ALIVE: &str = "30m";
/// A scroll's page size cannot change, so it is estimated from this many documents.
const SAMPLE_DOCUMENTS: usize = 10;
/// Half of what a scan may return, because later documents can be larger than the sample's.
const PAGE_BYTES: usize = 4_000_000;
const MAX_PAGE_DOCUMENTS: usize = 1000;

#[derive(Deserialize)]
struct Page {
    #[serde(rename = "_scroll_id")]
    scroll_id: Option<String>,
    timed_out: bool,
    #[serde(rename = "_shards")]
    shards: Shards,
    hits: Hits,
}

#[derive(Deserialize)]
struct Shards {
    total: u64,
    successful: u64,
    failed: u64,
}

#[derive(Deserialize)]
struct Hits {
    total: Total,
    hits: Vec<Hit>,
}

#[derive(Deserialize)]
struct Total {
    value: usize,
}

#[derive(Deserialize)]
struct Hit {
    #[serde(rename = "_id")]
    id: String,
    #[serde(rename = "_routing")]
    routing: Option<String>,
    #[serde(rename = "_source")]
    source: Option<Box<RawValue>>,
}

#[derive(Debug)]
pub(super) struct Scroll {
    admin: Admin,
    index: String,
    /// `None` before the first page.
    id: Option<String>,
    /// The number of documents, according to the first page.
    total: Option<usize>,
    returned: usize,
}

impl Scroll {
    pub(super) fn new(admin: Admin, index: &str) -> Self {
        Self {
            admin,
            index: index.to_owned(),
            id: None,
            total: None,
            returned: 0,
        }
    }

    pub(super) fn index(&self) -> &str {
        &self.index
    }

    /// Returns no rows at the end.
    pub(super) async fn next_page(&mut self) -> Result<Vec<TargetRow>> {
        let page = match &self.id {
            Some(id) => {
                let body = json!({ "scroll": KEEP_ALIVE, "scroll_id": id });
                self.request(SCROLL_PATH, &body).await?
            }
            None => self.first_page().await?,
        };
        self.id = page.scroll_id.or(self.id.take());
        let total = *self.total.get_or_insert(page.hits.total.value);
        let (shards, hits) = (page.shards, page.hits.hits);
        let is_partial = page.timed_out || shards.failed > 0 || shards.successful < shards.total;
        // A request that was retried after its response was lost skips a page.
        let is_miscounted = self.returned + hits.len() > total || (hits.is_empty() && self.returned < total);
        if is_partial || is_miscounted {
            return Err(ConnectorError::external(format!(
                "the search engine returned only part of index \"{}\"; check the index's health, and verify again",
                self.index
            )));
        }
        let rows: Vec<TargetRow> = hits.into_iter().map(|hit| self.row(hit)).collect::<Result<_>>()?;
        self.returned += rows.len();
        Ok(rows)
    }

    pub(super) async fn free(self) {
        let Some(id) = &self.id else {
            return;
        };
        let body = json!({ "scroll_id": id });
        if let Err(error) = self.admin.ask(&Method::DELETE, SCROLL_PATH, Some(&body)).await {
            debug!(index = %self.index, error = %Chain(&error), "scroll left to expire");
        }
    }

    async fn first_page(&self) -> Result<Page> {
        requests::refresh(&self.admin, &self.index).await.map_err(|cause| {
            let message = format!(
                "cannot refresh index \"{}\", so a scan could miss documents; if that is forbidden, grant the user the \
                 `maintenance` privilege (OpenSearch: `indices:admin/refresh*`)",
                self.index
            );
            ConnectorError::new(cause.kind(), message).with_source(cause)
        })?;
        let search = path(&self.index, "/_search?allow_partial_search_results=false");
        let body = json!({ "size": self.page_size(&search).await?, "sort": ["_doc"] });
        self.request(&format!("{search}&scroll={KEEP_ALIVE}"), &body)
            .await
    }

    async fn page_size(&self, search: &str) -> Result<usize> {
        let sample = self.request(search, &json!({ "size": SAMPLE_DOCUMENTS })).await?;
        let sources = sample.hits.hits.iter().filter_map(|hit| hit.source.as_deref());
        let largest = sources.map(|source| source.get().len()).fold(1, usize::max);
        Ok((PAGE_BYTES / largest).clamp(1, MAX_PAGE_DOCUMENTS))
    }

    async fn request(&self, url_path: &str, body: &Json) -> Result<Page> {
        let answer = self.admin.ask(&Method::POST, url_path, Some(body)).await?;
        parsed(&answer, "scanning", &self.index)
    }

    fn row(&self, hit: Hit) -> Result<TargetRow> {
        // A lookup by ID would miss this document, or find another one with the same ID.
        if hit.routing.is_some_and(|routing| routing != hit.id) {
            return Err(unverifiable_index(
                &self.index,
                "it has a document whose routing is not its ID",
            ));
        }
        stored_row(&self.index, vec![hit.id], hit.source.as_deref())
    }
}
