//! Sends document writes in concurrent bulk requests. Each write has a version of its own, so it can be retried, and a
//! late request cannot overwrite a newer one.

use std::mem::take;
use std::ops::Range;
use std::sync::Arc;

use futures::future::join_all;
use reqwest::Method;
use serde::Deserialize;
use towpath_connect::ConnectorError;
use towpath_json::Text;

use super::Session;
use super::documents::Shape;
use super::errors::{Concerning, Result, diverged, refused, rejected};
use crate::bulk::Action;
use crate::client::{Body, HttpResponse};
use crate::events::api::action_line;
use crate::reason::EngineError;
use crate::requests::parsed;

const BULK_PATH: &str = "/_bulk?filter_path=items.*.status,items.*.result,items.*.error";
/// The default of `http.max_content_length`. A server that drops a larger request would look like an outage.
const MAX_REQUEST_BYTES: usize = 100 << 20;
/// Bounds memory use whatever the bulk settings.
const MAX_QUEUED_BYTES: usize = 16 << 20;

/// The writes that have not been sent. They take effect in any order, so no two may have the same document.
#[derive(Default)]
pub(super) struct Queue {
    text: Text,
    writes: Vec<Write>,
}

#[derive(Clone)]
struct Write {
    shape: Arc<Shape>,
    id: String,
    /// Its lines in [`Queue::text`].
    lines: Range<usize>,
}

#[derive(Deserialize)]
struct Response {
    items: Vec<Item>,
}

#[derive(Deserialize)]
struct Item {
    #[serde(alias = "delete")]
    index: Outcome,
}

#[derive(Deserialize)]
struct Outcome {
    status: u16,
    result: Option<String>,
    error: Option<EngineError>,
}

/// What a round of requests has left to do.
#[derive(Default)]
struct Unwritten {
    writes: Vec<Write>,
    error: Option<ConnectorError>,
}

impl Session {
    /// Queues a complete row. Each row of a keyless table gets a new ID.
    pub(super) async fn put(&mut self, shape: &Arc<Shape>, row: &[u8]) -> Result<()> {
        let id = if shape.is_keyless() {
            format!("{:x}", self.state.next_version())
        } else {
            shape.row_id(row)
        };
        self.enqueue(shape, id, Some(row)).await
    }

    pub(super) async fn delete(&mut self, shape: &Arc<Shape>, id: String) -> Result<()> {
        if self.witnesses.get(&shape.index) == Some(&id) {
            self.witnesses.remove(&shape.index);
        }
        self.enqueue(shape, id, None).await
    }

    pub(super) async fn flush(&mut self) -> Result<()> {
        let Queue { text, mut writes } = take(&mut self.queue);
        let cluster = Arc::clone(&self.cluster);
        let (mut limit, mut retries) = (cluster.batching.records, cluster.retry_window());
        while !writes.is_empty() {
            self.state.renew_lease().await?;
            let (mut rest, mut bulks, mut requests) = (&writes[..], Vec::new(), Vec::new());
            while !rest.is_empty() && bulks.len() < cluster.batching.in_flight {
                let (count, body) = body(&text, &rest[..limit.min(rest.len())], cluster.batching.bytes);
                let admin = &cluster.admin;
                requests.push(async move { admin.send(&Method::POST, BULK_PATH, Body::Lines(&body)).await });
                bulks.push(&rest[..count]);
                rest = &rest[count..];
            }
            let mut unwritten = Unwritten::default();
            for (answer, bulk) in join_all(requests).await.into_iter().zip(bulks) {
                match answer {
                    Ok(answer) if answer.status != 413 || bulk.len() == 1 => {
                        self.settle(bulk, &answer, &mut unwritten)
                            .concerning(&bulk[0].shape.place)?;
                    }
                    // A server that is short of memory also refuses large requests.
                    refusal => {
                        limit = bulk.len().div_ceil(2);
                        unwritten.writes.extend_from_slice(bulk);
                        unwritten.error = refusal.err().or(unwritten.error);
                    }
                }
            }
            unwritten.writes.extend_from_slice(rest);
            if unwritten.writes.len() < writes.len() {
                retries = cluster.retry_window();
            }
            if let Some(error) = unwritten.error {
                retries.wait(error).await?;
            }
            writes = unwritten.writes;
        }
        Ok(())
    }

    async fn enqueue(&mut self, shape: &Arc<Shape>, id: String, row: Option<&[u8]>) -> Result<()> {
        let Queue { text, writes } = &mut self.queue;
        let (start, action) = (
            text.as_bytes().len(),
            row.map_or(Action::Delete, |_| Action::Index),
        );
        action_line(text, action, &shape.index, &id, self.state.next_version());
        if let Some(row) = row {
            shape.write(text, row);
        }
        let end = text.as_bytes().len();
        if end - start > MAX_REQUEST_BYTES {
            return too_large(shape, end - start);
        }
        writes.push(Write {
            shape: Arc::clone(shape),
            id,
            lines: start..end,
        });
        let batching = &self.cluster.batching;
        if end >= MAX_QUEUED_BYTES || writes.len() >= batching.records * batching.in_flight {
            Box::pin(self.flush()).await?;
        }
        Ok(())
    }

    /// Applies the response to one bulk request.
    fn settle(&mut self, bulk: &[Write], answer: &HttpResponse, unwritten: &mut Unwritten) -> Result<()> {
        if answer.status == 413 {
            return too_large(&bulk[0].shape, bulk[0].lines.len());
        }
        let Response { items } = parsed(answer, "writing to", &bulk[0].shape.index)?;
        if items.len() != bulk.len() {
            return Err(ConnectorError::retriable("the response to a bulk request is incomplete").into());
        }
        for (Item { index: outcome }, write) in items.into_iter().zip(bulk) {
            let Shape { place, index, .. } = &*write.shape;
            let Some(error) = outcome.error else {
                if matches!(outcome.result.as_deref(), Some("created" | "updated"))
                    && !self.witnesses.contains_key(index)
                {
                    self.witnesses.insert(index.clone(), write.id.clone());
                }
                continue;
            };
            let reason = format!("index \"{index}\" refused a document: {error}");
            if outcome.status == 409 {
                return Err(diverged(place, "another writer has changed its documents").into());
            }
            // A failing ingest pipeline has status 500 too.
            let is_node_lost = error.kind.starts_with("node_") || error.kind.ends_with("transport_exception");
            if !matches!(outcome.status, 429 | 502..=504) && !is_node_lost && !error.is_full_disk() {
                return Err(refused(place, reason));
            }
            unwritten.writes.push(write.clone());
            unwritten.error = Some(ConnectorError::retriable(reason));
        }
        Ok(())
    }
}

/// Returns the body of a request for the first writes, and how many those are.
fn body(text: &Text, writes: &[Write], max_bytes: usize) -> (usize, Vec<u8>) {
    let mut body = Vec::new();
    for (count, write) in writes.iter().enumerate() {
        if count > 0 && body.len() + write.lines.len() > max_bytes.min(MAX_REQUEST_BYTES) {
            return (count, body);
        }
        body.extend_from_slice(&text.as_bytes()[write.lines.clone()]);
    }
    (writes.len(), body)
}

fn too_large(shape: &Shape, bytes: usize) -> Result<()> {
    let reason = format!("a document of {bytes} bytes is too large for the search engine");
    Err(rejected(
        &shape.place,
        reason,
        "shorten the row, or exclude its large column in the source",
    ))
}
