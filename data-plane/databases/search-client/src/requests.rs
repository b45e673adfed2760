//! Builds common requests for indexes and documents, and checks their responses.

use reqwest::Method;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use serde_json::{Value as Json, json};
use towpath_connect::{ConnectorError, Result};
use towpath_json::Text;

use crate::admin::{Admin, encoded};
use crate::client::{HttpResponse, rejection_error};
use crate::reason::EngineError;

/// The error types of a document read that are not worth retrying.
const PERMANENT_READ_ERRORS: [&str; 5] = [
    "illegal_argument_exception",
    "index_closed_exception",
    "index_not_found_exception",
    "routing_missing_exception",
    "security_exception",
];

/// The bulk API action of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Writes the whole document, replacing any existing one.
    Index,
    /// Writes the document only if it does not exist.
    Create,
    /// Merges the document into the existing one.
    Update,
    Delete,
}

impl Action {
    pub fn name(self) -> &'static str {
        match self {
            Self::Index => "index",
            Self::Create => "create",
            Self::Update => "update",
            Self::Delete => "delete",
        }
    }
}

#[derive(Deserialize)]
struct Documents {
    docs: Vec<Document>,
}

/// One item of the response to `_mget`.
#[derive(Debug, Deserialize)]
pub struct Document {
    #[serde(default)]
    pub found: bool,
    #[serde(rename = "_source")]
    pub source: Option<Box<RawValue>>,
    pub error: Option<EngineError>,
}

/// Returns the response to `GET /name`, or `None` if there is no such index.
pub async fn definition(admin: &Admin, name: &str) -> Result<Option<Json>> {
    let answer = admin.request(&Method::GET, &path(name, ""), None).await?;
    if answer.status == 404 {
        return Ok(None);
    }
    parsed(&answer, "reading", name).map(Some)
}

pub async fn refresh(admin: &Admin, name: &str) -> Result<()> {
    let answer = admin
        .request(&Method::POST, &path(name, "/_refresh"), None)
        .await?;
    from_all_shards(&answer, "refreshing", name).map(drop)
}

/// Reads documents in real time, without a refresh. Returns one item for each entry of `wanted`, in order.
pub async fn documents(admin: &Admin, wanted: Vec<Json>) -> Result<Vec<Document>> {
    let count = wanted.len();
    let body = json!({ "docs": wanted });
    // Request whole documents: with `filter_path` or a source filter, the search engine rounds numbers to doubles.
    let answer = admin.request(&Method::POST, "/_mget", Some(&body)).await?;
    if answer.status != 200 {
        return Err(rejection_error("reading stored documents", &answer));
    }
    match serde_json::from_slice(&answer.body) {
        Ok(Documents { docs }) if docs.len() == count => Ok(docs),
        Ok(_) | Err(_) => Err(ConnectorError::external("cannot parse the response to `_mget`")),
    }
}

pub fn path(name: &str, endpoint: &str) -> String {
    format!("/{}{endpoint}", encoded(name))
}

pub fn check(answer: &HttpResponse, action: &str, name: &str) -> Result<()> {
    if (200..=299).contains(&answer.status) {
        return Ok(());
    }
    Err(rejection_error(&format!("{action} index \"{name}\""), answer))
}

pub fn parsed<T: DeserializeOwned>(answer: &HttpResponse, action: &str, name: &str) -> Result<T> {
    check(answer, action, name)?;
    serde_json::from_slice(&answer.body).map_err(|cause| {
        ConnectorError::external(format!("cannot parse the response to {action} index \"{name}\""))
            .with_source(cause)
    })
}

pub fn from_all_shards(answer: &HttpResponse, action: &str, name: &str) -> Result<Json> {
    let body: Json = parsed(answer, action, name)?;
    if body["_shards"]["failed"].as_u64().unwrap_or_default() == 0 {
        return Ok(body);
    }
    Err(ConnectorError::retriable(format!(
        "{action} index \"{name}\" failed on some of its shards"
    )))
}

/// Fails unless all nodes have acknowledged a change, because the next write could reach a node that lacks the change.
pub fn acknowledged(answer: &HttpResponse, action: &str, name: &str) -> Result<()> {
    if parsed::<Json>(answer, action, name)?["acknowledged"] == true {
        return Ok(());
    }
    Err(ConnectorError::retriable(format!(
        "{action} index \"{name}\" was not acknowledged in time"
    )))
}

pub fn source(index: &str, document: Document) -> Result<Option<Vec<u8>>> {
    let message = |reason: &str| format!("cannot read an unchanged value from index \"{index}\": {reason}");
    match (document.error, document.source) {
        (Some(error), _) if PERMANENT_READ_ERRORS.contains(&error.kind.as_str()) => {
            Err(ConnectorError::external(message(&error.to_string())))
        }
        (Some(error), _) => Err(ConnectorError::retriable(message(&error.to_string()))),
        (None, None) if document.found => Err(ConnectorError::config(message(
            "it does not store `_source`; enable that, or set REPLICA IDENTITY FULL on the source table",
        ))),
        (None, source) => Ok(source.map(|source| source.get().as_bytes().to_vec())),
    }
}

/// Appends the first line of a bulk entry. The line makes the search engine accept a version equal to the stored one,
/// so that the entry can be retried.
pub fn action_line(out: &mut Text, action: Action, index: &str, id: &str, version: i64) {
    out.push(b"{\"");
    out.push(action.name().as_bytes());
    out.push(b"\":{\"_index\":");
    out.string(index);
    out.push(b",\"_id\":");
    out.string(id);
    out.push(b",\"version_type\":\"external_gte\",\"version\":");
    out.integer(version);
    out.push(b"}}\n");
}
