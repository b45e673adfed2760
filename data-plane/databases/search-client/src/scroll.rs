//! Reads the documents of an index, as of one moment. It uses a scroll, because Elasticsearch and OpenSearch have
//! different APIs for a point in time.

use reqwest::Method;
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value as Json, json};
use towpath_connect::error::Chain;
use towpath_connect::{ConnectorError, Result};
use tracing::{debug, warn};

use crate::admin::Admin;
use crate::requests::{self, parsed, path};

/// The log target. It is named after the connector plugin, because users set the log level under that name.
const LOGGER: &str = "towpath_elasticsearch::scroll";
pub const SCROLL_FIX: &str = "in OpenSearch, grant the cluster permission `indices:data/read/scroll*`";
pub const SCROLL_PATH: &str = "/_search/scroll";
/// How long the search engine keeps an idle scroll. A rate-limited verification can pause for minutes between pages.
const KEEP_ALIVE: &str = "30m";
/// The number of documents sampled to choose the page size, which cannot change once a scroll has started.
const SAMPLE_DOCUMENTS: usize = 10;
/// The intended page size. It is half of a verification's limit, as later documents can be larger than the sampled
/// ones.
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

#[derive(Debug, Deserialize)]
pub struct Hit {
    #[serde(rename = "_id")]
    pub id: String,
    /// The document's version. It is 0 without [`Scroll::with_versions`].
    #[serde(rename = "_version", default)]
    pub version: i64,
    #[serde(rename = "_routing")]
    pub routing: Option<String>,
    #[serde(rename = "_source")]
    pub source: Option<Box<RawValue>>,
}

#[derive(Debug)]
pub struct Scroll {
    admin: Admin,
    index: String,
    /// The query that selects documents. `None` selects all.
    query: Option<Json>,
    omits_source: bool,
    has_versions: bool,
    /// The server's scroll ID. `None` before the first page, or if the result was too small to need a scroll.
    id: Option<String>,
    /// The number of documents, according to the first page.
    total: Option<usize>,
    returned: usize,
}

impl Scroll {
    pub fn new(admin: Admin, index: &str) -> Self {
        Self {
            admin,
            index: index.to_owned(),
            query: None,
            omits_source: false,
            has_versions: false,
            id: None,
            total: None,
            returned: 0,
        }
    }

    pub fn matching(mut self, query: Json) -> Self {
        self.query = Some(query);
        self
    }

    pub fn without_source(mut self) -> Self {
        self.omits_source = true;
        self
    }

    pub fn with_versions(mut self) -> Self {
        self.has_versions = true;
        self
    }

    /// The number of documents, once a page has been read.
    pub fn total(&self) -> usize {
        self.total.unwrap_or_default()
    }

    pub fn index(&self) -> &str {
        &self.index
    }

    /// Returns the next page, which is empty after the last document.
    pub async fn next_page(&mut self) -> Result<Vec<Hit>> {
        let page = match &self.id {
            Some(id) => {
                let body = json!({ "scroll": KEEP_ALIVE, "scroll_id": id });
                let answer = self
                    .admin
                    .request(&Method::POST, SCROLL_PATH, Some(&body))
                    .await?;
                parsed(&answer, "scanning", &self.index)?
            }
            None if self.total == Some(self.returned) => return Ok(Vec::new()),
            None => self.first_page().await?,
        };
        self.id = page.scroll_id.or(self.id.take());

        let total = *self.total.get_or_insert(page.hits.total.value);
        let shards = page.shards;
        let hits = page.hits.hits;
        let is_partial = page.timed_out || shards.failed > 0 || shards.successful < shards.total;
        // Check the count, because retrying a request whose response was lost silently skips a page.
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

    pub async fn close(self) {
        let Some(id) = &self.id else {
            return;
        };
        let body = json!({ "scroll_id": id });
        match self
            .admin
            .request(&Method::DELETE, SCROLL_PATH, Some(&body))
            .await
        {
            Ok(answer) if answer.status == 403 => {
                warn!(target: LOGGER, index = %self.index, "cannot clear a scroll, and too many open ones stop all scans; {SCROLL_FIX}");
            }
            Ok(_) => {}
            Err(error) => {
                debug!(target: LOGGER, index = %self.index, error = %Chain(&error), "scroll left to expire");
            }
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
        let mut body = json!({ "size": SAMPLE_DOCUMENTS, "query": query });
        if self.has_versions {
            body["version"] = true.into();
        }
        if self.omits_source {
            body["_source"] = false.into();
        }

        let answer = self.admin.search(&search, Some(&body)).await?;
        let sample: Page = parsed(&answer, "scanning", &self.index)?;
        // If the sample already has all matches, as for most lookups, no scroll is needed.
        if self.query.is_some() && sample.hits.total.value == sample.hits.hits.len() {
            return Ok(sample);
        }

        let sources = sample.hits.hits.iter().filter_map(|hit| hit.source.as_deref());
        let largest = sources.map(|source| source.get().len()).fold(1, usize::max);
        let mut size = (PAGE_BYTES / largest).clamp(1, MAX_PAGE_DOCUMENTS);
        let search = format!("{search}&scroll={KEEP_ALIVE}");
        body["sort"] = json!(["_doc"]);
        loop {
            body["size"] = size.into();
            let answer = self.admin.search(&search, Some(&body)).await?;
            // The sample's query was accepted, so a bad request means that the size exceeds `index.max_result_window`.
            if answer.status != 400 || size <= SAMPLE_DOCUMENTS {
                return parsed(&answer, "scanning", &self.index);
            }
            size /= 2;
        }
    }
}
