//! Stores the pages of journals as immutable documents in the state's index. A document's ID is its version, and the
//! highest version at an offset is the valid one. So a stale task can neither replace nor delete a newer task's page.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine};
use reqwest::Method;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use towpath_connect::ConnectorError;
use towpath_copy::sink::{Page, Pages};
use towpath_search_client::client::Body;
use towpath_search_client::requests::{parsed, path};
use towpath_search_client::scroll::{Hit, Scroll};

use crate::cluster::Cluster;
use crate::errors::Result;
use crate::state::State;

/// The only indexed fields of a page.
const JOURNAL: &str = "towpath_journal";
const OFFSET: &str = "towpath_offset";

/// A deletion of pages. The commit stores it, so that the next task can complete it.
#[derive(Serialize, Deserialize)]
pub(crate) struct Trim {
    query: Json,
    /// Pages with a higher version were appended later, and stay.
    version: i64,
}

impl Trim {
    pub(crate) fn new(pages: Option<&Pages>, version: i64) -> Self {
        let query = pages.map_or_else(|| json!({ "exists": { "field": JOURNAL } }), query);
        Self { query, version }
    }

    pub(crate) async fn apply(&self, cluster: &Cluster) -> Result<(), ConnectorError> {
        let mut scroll = scroll(cluster, self.query.clone()).without_source();
        let outcome = self.delete(cluster, &mut scroll).await;
        scroll.close().await;
        outcome.map_err(unavailable)
    }

    async fn delete(&self, cluster: &Cluster, scroll: &mut Scroll) -> Result<(), ConnectorError> {
        let name = &cluster.names.state;
        let path = path(name, "/_bulk?filter_path=items.*.error");
        while let hits @ [_, ..] = &scroll.next_page().await?[..] {
            let older = hits.iter().filter(|hit| version(hit) < self.version);
            let lines = older
                .map(|hit| json!({ "delete": { "_id": hit.id } }).to_string() + "\n")
                .collect::<String>();
            if lines.is_empty() {
                continue;
            }

            let answer = cluster
                .admin
                .send(&Method::POST, &path, Body::Lines(lines.as_bytes()))
                .await?;
            if let Some(failure) = parsed::<Json>(&answer, "deleting from", name)?["items"].get(0) {
                return Err(ConnectorError::external(failure.to_string()));
            }
        }
        Ok(())
    }
}

/// Appends pages. It maps their indexed fields once, before the first page.
#[derive(Debug, Default)]
pub(crate) struct JournalWriter {
    has_mapping: bool,
}

impl JournalWriter {
    pub(crate) async fn append(
        &mut self,
        cluster: &Cluster,
        state: &mut State,
        pages: &[Page],
    ) -> Result<()> {
        if !self.has_mapping {
            let mapping =
                json!({ "properties": { JOURNAL: { "type": "long" }, OFFSET: { "type": "long" } } });
            let update = cluster.update(&cluster.names.state, "/_mapping", mapping);
            update.await.map_err(unavailable)?;
            self.has_mapping = true;
        }
        for page in pages {
            state.renew_lease().await?;
            let bytes = BASE64_STANDARD.encode(&page.bytes);
            let document = json!({ JOURNAL: page.journal, OFFSET: page.offset, "towpath": bytes });
            state.add_document(&document).await?;
        }
        Ok(())
    }
}

pub(crate) async fn read(cluster: &Cluster, pages: &Pages) -> Result<Vec<Page>, ConnectorError> {
    let mut scroll = scroll(cluster, query(pages));
    let outcome = latest_pages(&mut scroll).await;
    scroll.close().await;
    outcome.map_err(unavailable)
}

async fn latest_pages(scroll: &mut Scroll) -> Result<Vec<Page>, ConnectorError> {
    let mut by_version = BTreeMap::new();
    while let hits @ [_, ..] = &scroll.next_page().await?[..] {
        by_version.extend(hits.iter().filter_map(|hit| Some((version(hit), decode(hit)?))));
    }
    let mut by_offset = BTreeMap::new();
    by_offset.extend(by_version.into_values().map(|page| (page.offset, page)));
    Ok(by_offset.into_values().collect())
}

/// Decodes a journal page. Returns `None` for a damaged page, which counts as missing.
fn decode(hit: &Hit) -> Option<Page> {
    let document: Json = serde_json::from_str(hit.source.as_ref()?.get()).ok()?;
    Some(Page {
        journal: document[JOURNAL].as_u64()?,
        offset: document[OFFSET].as_u64()?,
        bytes: BASE64_STANDARD.decode(document["towpath"].as_str()?).ok()?.into(),
    })
}

fn version(hit: &Hit) -> i64 {
    hit.id.parse().unwrap_or_default()
}

fn query(Pages { journal, offsets }: &Pages) -> Json {
    let range = json!({ "gte": offsets.start, "lt": i64::try_from(offsets.end).ok() });
    json!({ "bool": { "filter": [{ "term": { JOURNAL: journal } }, { "range": { OFFSET: range } }] } })
}

fn scroll(cluster: &Cluster, query: Json) -> Scroll {
    Scroll::new(cluster.admin.clone(), &cluster.names.state).matching(query)
}

/// Wraps an error as retriable. Every journal error is, because the state's index may be closed for a restore, or
/// temporarily read-only.
fn unavailable(cause: ConnectorError) -> ConnectorError {
    ConnectorError::retriable("cannot access the copy's journals").with_source(cause)
}
