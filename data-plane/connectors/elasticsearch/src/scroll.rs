//! Reads the documents of an index, as of one moment. It uses a scroll, because Elasticsearch and OpenSearch have
//! different APIs for a point in time.

use reqwest::Method;
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value as Json, json};
use towpath_connect::error::Chain;
use towpath_connect::{ConnectorError, Result};
use tracing::debug;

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
pub(crate) struct Hit {
    #[serde(rename = "_id")]
    pub(crate) id: String,
    #[serde(rename = "_routing")]
    pub(crate) routing: Option<String>,
    #[serde(rename = "_source")]
    pub(crate) source: Option<Box<RawValue>>,
}

#[derive(Debug)]
pub(crate) struct Scroll {
    admin: Admin,
    index: String,
    /// `None` for all documents.
    query: Option<Json>,
    /// `None` before the first page, and if that was the only one.
    id: Option<String>,
    /// The number of documents, according to the first page.
    total: Option<usize>,
    returned: usize,
}

impl Scroll {
    pub(crate) fn new(admin: Admin, index: &str) -> Self {
        Self {
            admin,
            index: index.to_owned(),
            query: None,
            id: None,
            total: None,
            returned: 0,
        }
    }

    pub(crate) fn matching(mut self, query: Json) -> Self {
        self.query = Some(query);
        self
    }

    /// The number of documents, once a page has been read.
    pub(crate) fn total(&self) -> usize {
        self.total.unwrap_or_default()
    }

    pub(crate) fn index(&self) -> &str {
        &self.index
    }

    /// Returns no documents at the end.
    pub(crate) async fn next_page(&mut self) -> Result<Vec<Hit>> {
        let page = match &self.id {
            Some(id) => {
                let body = json!({ "scroll": KEEP_ALIVE, "scroll_id": id });
                self.request(SCROLL_PATH, &body).await?
            }
            None if self.total == Some(self.returned) => return Ok(Vec::new()),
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
        self.returned += hits.len();
        Ok(hits)
    }

    pub(crate) async fn free(self) {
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
        let query = self.query.clone().unwrap_or_else(|| json!({ "match_all": {} }));
        let sample = self
            .request(&search, &json!({ "size": SAMPLE_DOCUMENTS, "query": query }))
            .await?;
        // Most lookups find a few documents.
        if self.query.is_some() && sample.hits.total.value == sample.hits.hits.len() {
            return Ok(sample);
        }
        let sources = sample.hits.hits.iter().filter_map(|hit| hit.source.as_deref());
        let largest = sources.map(|source| source.get().len()).fold(1, usize::max);
        let mut size = (PAGE_BYTES / largest).clamp(1, MAX_PAGE_DOCUMENTS);
        let search = format!("{search}&scroll={KEEP_ALIVE}");
        loop {
            let body = json!({ "size": size, "query": query, "sort": ["_doc"] });
            let answer = self.admin.ask(&Method::POST, &search, Some(&body)).await?;
            // The sample's query was accepted, so a bad request means that the size exceeds `index.max_result_window`.
            if answer.status != 400 || size <= SAMPLE_DOCUMENTS {
                return parsed(&answer, "scanning", &self.index);
            }
            size /= 2;
        }
    }

    async fn request(&self, url_path: &str, body: &Json) -> Result<Page> {
        let answer = self.admin.ask(&Method::POST, url_path, Some(body)).await?;
        parsed(&answer, "scanning", &self.index)
    }
}
