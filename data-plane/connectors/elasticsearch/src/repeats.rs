//! Distinguishes a redelivered record from a different record with the same ID in a data stream. The search engine
//! rejects both with the same error, so the existing document is fetched and compared.

use std::time::Duration;

use reqwest::Method;
use serde::Deserialize;
use serde_json::{Value as Json, json};
use towpath_connect::Result;
use towpath_search_client::client::{Body, Client, HttpResponse, Request, TransportError};

use crate::bulk::{Bulk, Operation};

const PATH: &str = "/_mget?filter_path=docs.found,docs._source";

/// An entry whose document ID already exists, and the data stream's backing index.
#[derive(Debug)]
pub(crate) struct Candidate {
    pub(crate) number: usize,
    pub(crate) index: Option<String>,
}

#[derive(Debug, Deserialize)]
struct Found {
    docs: Vec<Document>,
}

#[derive(Debug, Deserialize)]
struct Document {
    #[serde(rename = "_source")]
    source: Option<Json>,
}

/// Returns the bulk positions of the candidates whose ID belongs to a different record's document. A candidate that
/// cannot be compared is treated as already written.
///
/// # Errors
/// Fails if the search engine does not respond.
pub(crate) async fn owned_by_other_records(
    client: &Client,
    timeout: Duration,
    bulk: &Bulk,
    candidates: &[Candidate],
) -> Result<Vec<usize>, TransportError> {
    let asked: Vec<(usize, Json, Json)> = candidates
        .iter()
        .filter_map(|candidate| {
            let (place, document) = parts(bulk, bulk.operations.get(candidate.number)?)?;
            let index = candidate.index.as_deref().or(place["_index"].as_str())?;
            let mut wanted = json!({ "_index": index, "_id": place["_id"] });
            if let Some(routing) = place.get("routing") {
                wanted["routing"] = routing.clone();
            }
            Some((candidate.number, wanted, document))
        })
        .collect();
    if asked.is_empty() {
        return Ok(Vec::new());
    }

    let wanted: Vec<&Json> = asked.iter().map(|(_, wanted, _)| wanted).collect();
    let body = json!({ "docs": wanted }).to_string();
    let request = Request {
        method: &Method::POST,
        path: PATH,
        body: Body::Json(body.as_bytes()),
        timeout,
        trace: None,
    };

    let HttpResponse {
        status: 200, body, ..
    } = client.send(request).await?
    else {
        return Ok(Vec::new());
    };
    let Ok(found) = serde_json::from_slice::<Found>(&body) else {
        return Ok(Vec::new());
    };

    let pairs = asked.iter().zip(&found.docs);
    Ok(pairs
        .filter(|((_, _, ours), there)| is_another(ours, there))
        .map(|((number, _, _), _)| *number)
        .collect())
}

/// Parses an entry into its action metadata (index, ID and routing) and its document. Returns `None` for a delete.
fn parts(bulk: &Bulk, operation: &Operation) -> Option<(Json, Json)> {
    let mut lines = bulk
        .body
        .get(operation.text.clone())?
        .split(|&byte| byte == b'\n');
    let action: Json = serde_json::from_slice(lines.next()?).ok()?;
    let document = serde_json::from_slice(lines.next()?).ok()?;
    Some((action.get(operation.entry.action.name())?.clone(), document))
}

fn is_another(ours: &Json, there: &Document) -> bool {
    let (Some(Json::Object(there)), Json::Object(ours)) = (&there.source, ours) else {
        return false;
    };
    // Compare only shared fields, because an ingest pipeline may have added or removed some.
    ours.iter()
        .any(|(name, value)| there.get(name).is_some_and(|other| other != value))
}
