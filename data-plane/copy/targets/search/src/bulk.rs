//! Sends document writes in concurrent bulk requests. Each write has a version of its own, so it can be retried, and a
//! late request cannot overwrite a newer one.

use std::collections::HashMap;
use std::mem::take;
use std::ops::Range;
use std::sync::Arc;

use futures::future::join_all;
use reqwest::Method;
use serde::Deserialize;
use towpath_connect::ConnectorError;
use towpath_copy::sink::{FaultKind, TargetError};
use towpath_json::Text;
use towpath_search_client::client::{Body, HttpResponse};
use towpath_search_client::reason::EngineError;
use towpath_search_client::requests::{Action, action_line, parsed};

use crate::cluster::{Aliases, Cluster};
use crate::documents::Shape;
use crate::embedding::layout::Embedded;
use crate::errors::{ForTable, Result, diverged, engine_rejection, rejected};
use crate::state::State;

const BULK_PATH: &str = "/_bulk?filter_path=items.*.status,items.*.result,items.*.error";
/// The default of `http.max_content_length`. Servers may disconnect on a larger request, which looks like an outage.
pub(crate) const MAX_REQUEST_BYTES: usize = 100 << 20;
/// The queue is flushed at this size, which limits memory use even with large bulk settings.
const MAX_QUEUED_BYTES: usize = 16 << 20;

/// The unsent writes. They may be applied in any order, so the queue must have at most one write per document.
#[derive(Default)]
struct Queue {
    text: Text,
    writes: Vec<Write>,
}

#[derive(Clone)]
struct Write {
    shape: Arc<Shape>,
    id: String,
    /// The byte range of the write's request lines in [`Queue::text`].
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

/// The writes that remain after one round of concurrent requests, and the last error of that round.
#[derive(Default)]
struct Unwritten {
    writes: Vec<Write>,
    error: Option<ConnectorError>,
}

impl Write {
    /// Names the row for a message, as ` (the row with id = "7")`. Empty for a deletion or a keyless table.
    fn row_label(&self, text: &Text) -> String {
        let mut lines = text.as_bytes()[self.lines.clone()].split(|byte| *byte == b'\n');
        let source = lines.nth(1).and_then(|line| serde_json::from_slice(line).ok());
        let row = self.shape.fields.read(source).ok();
        let described = row.and_then(|row| self.shape.place.describe_row(&row));
        described.map(|row| format!(" ({row})")).unwrap_or_default()
    }
}

/// Queues finished documents, and sends them when the queue is full or on request.
///
/// A sentinel is a document that the server has acknowledged, and whose deletion has not been queued since.
pub(crate) struct Bulk {
    cluster: Arc<Cluster>,
    queue: Queue,
    /// For each index, the ID of one document that should exist. Inspections read it to detect an emptied index.
    sentinels: HashMap<String, String>,
}

impl Bulk {
    pub(crate) fn new(cluster: Arc<Cluster>) -> Self {
        Self {
            cluster,
            queue: Queue::default(),
            sentinels: HashMap::new(),
        }
    }

    /// Drops the writes that have not been sent.
    pub(crate) fn discard(&mut self) {
        self.queue = Queue::default();
    }

    pub(crate) fn sentinel(&self, index: &str) -> Option<&str> {
        self.sentinels.get(index).map(String::as_str)
    }

    /// Forgets the index's sentinel if it is this document. Call this before deleting a document.
    pub(crate) fn forget_sentinel(&mut self, index: &str, id: &str) {
        if self.sentinel(index) == Some(id) {
            self.sentinels.remove(index);
        }
    }

    pub(crate) fn forget_deleted_indexes(&mut self, existing: &Aliases) {
        self.sentinels.retain(|index, _| existing.contains_key(index));
    }

    pub(crate) async fn send(&mut self, state: &mut State) -> Result<()> {
        let Queue { text, mut writes } = take(&mut self.queue);
        let cluster = Arc::clone(&self.cluster);
        let mut limit = cluster.batching.records;
        let mut retries = cluster.retry_window();

        while !writes.is_empty() {
            state.renew_lease().await?;
            let mut rest = &writes[..];
            let mut bulks = Vec::new();
            let mut requests = Vec::new();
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
                        self.check_response(&text, bulk, &answer, &mut unwritten)
                            .for_table(&bulk[0].shape.place)?;
                    }
                    // Retry in smaller requests after status 413 or an error, as the server may be short of memory.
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

    /// Queues a document, or with `None`, its deletion.
    pub(crate) async fn enqueue(
        &mut self,
        state: &mut State,
        shape: &Arc<Shape>,
        id: String,
        row: Option<(&[u8], &Embedded)>,
    ) -> Result<()> {
        let Queue { text, writes } = &mut self.queue;
        let start = text.as_bytes().len();
        let action = row.map_or(Action::Delete, |_| Action::Index);
        action_line(text, action, &shape.index, &id, state.next_version());
        if let Some((row, embedded)) = row {
            shape.write(text, row, embedded);
        }
        let end = text.as_bytes().len();

        let write = Write {
            shape: Arc::clone(shape),
            id,
            lines: start..end,
        };
        if end - start > MAX_REQUEST_BYTES {
            return too_large(text, &write);
        }
        writes.push(write);

        let batching = &self.cluster.batching;
        if end >= MAX_QUEUED_BYTES || writes.len() >= batching.records * batching.in_flight {
            Box::pin(self.send(state)).await?;
        }
        Ok(())
    }

    /// Checks the response to one bulk request, and adds the writes that need a retry to `unwritten`.
    fn check_response(
        &mut self,
        text: &Text,
        bulk: &[Write],
        answer: &HttpResponse,
        unwritten: &mut Unwritten,
    ) -> Result<()> {
        if answer.status == 413 {
            return too_large(text, &bulk[0]);
        }
        let Response { items } = parsed(answer, "writing to", &bulk[0].shape.index)?;
        if items.len() != bulk.len() {
            return Err(ConnectorError::retriable("the response to a bulk request is incomplete").into());
        }

        for (Item { index: outcome }, write) in items.into_iter().zip(bulk) {
            let Shape { place, index, .. } = &*write.shape;
            let Some(error) = outcome.error else {
                if matches!(outcome.result.as_deref(), Some("created" | "updated"))
                    && !self.sentinels.contains_key(index)
                {
                    self.sentinels.insert(index.clone(), write.id.clone());
                }
                continue;
            };

            let reason = format!("index \"{index}\" refused a document: {error}");
            if outcome.status == 409 {
                return Err(diverged(place, "another writer has changed its documents").into());
            }
            // Status 500 can mean a lost node (transient) or a failing ingest pipeline, so check the error's type.
            let is_node_lost = error.kind.starts_with("node_") || error.kind.ends_with("transport_exception");
            if !matches!(outcome.status, 429 | 502..=504) && !is_node_lost && !error.is_full_disk() {
                let mut error = engine_rejection(place, reason);
                if let TargetError::Table(fault) = &mut error
                    && fault.kind == FaultKind::Rejected
                {
                    fault.problem.reason += &write.row_label(text);
                }
                return Err(error);
            }

            unwritten.writes.push(write.clone());
            unwritten.error = Some(ConnectorError::retriable(reason));
        }
        Ok(())
    }
}

/// Builds a request body from as many leading writes as fit, at least one. Returns their count and the body.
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

fn too_large(text: &Text, write: &Write) -> Result<()> {
    let bytes = write.lines.len();
    let reason = format!("a document of {bytes} bytes is too large for the search engine");
    Err(rejected(
        &write.shape.place,
        reason + &write.row_label(text),
        "shorten the row, or exclude its large column in the source",
    ))
}
