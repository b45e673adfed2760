//! The requests about an index that both change events and verification send, and the checks of their responses.

use reqwest::Method;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use serde_json::{Value as Json, json};
use towpath_connect::{ConnectorError, Result};

use crate::admin::{Admin, encoded};
use crate::client::{HttpResponse, rejection_error};
use crate::reason::EngineError;

#[derive(Deserialize)]
struct Documents {
    docs: Vec<Document>,
}

/// One item of the response to `_mget`.
#[derive(Debug, Deserialize)]
pub(crate) struct Document {
    #[serde(default)]
    pub(crate) found: bool,
    #[serde(rename = "_source")]
    pub(crate) source: Option<Box<RawValue>>,
    pub(crate) error: Option<EngineError>,
}

/// Returns the response to `GET /name`, or `None` if there is no such index.
pub(crate) async fn definition(admin: &Admin, name: &str) -> Result<Option<Json>> {
    let answer = admin.ask(&Method::GET, &path(name, ""), None).await?;
    if answer.status == 404 {
        return Ok(None);
    }
    parsed(&answer, "reading", name).map(Some)
}

pub(crate) async fn refresh(admin: &Admin, name: &str) -> Result<()> {
    let answer = admin.ask(&Method::POST, &path(name, "/_refresh"), None).await?;
    from_all_shards(&answer, "refreshing", name).map(drop)
}

/// Reads documents in real time, without a refresh. Returns one item for each entry of `wanted`, in order.
pub(crate) async fn documents(admin: &Admin, wanted: Vec<Json>) -> Result<Vec<Document>> {
    let count = wanted.len();
    let body = json!({ "docs": wanted });
    // With `filter_path` or a source filter, the search engine would round numbers to doubles.
    let answer = admin.ask(&Method::POST, "/_mget", Some(&body)).await?;
    if answer.status != 200 {
        return Err(rejection_error("reading stored documents", &answer));
    }
    match serde_json::from_slice(&answer.body) {
        Ok(Documents { docs }) if docs.len() == count => Ok(docs),
        Ok(_) | Err(_) => Err(ConnectorError::external("cannot parse the response to `_mget`")),
    }
}

pub(crate) fn path(name: &str, endpoint: &str) -> String {
    format!("/{}{endpoint}", encoded(name))
}

pub(crate) fn check(answer: &HttpResponse, action: &str, name: &str) -> Result<()> {
    if (200..=299).contains(&answer.status) {
        return Ok(());
    }
    Err(rejection_error(&format!("{action} index \"{name}\""), answer))
}

pub(crate) fn parsed<T: DeserializeOwned>(answer: &HttpResponse, action: &str, name: &str) -> Result<T> {
    check(answer, action, name)?;
    serde_json::from_slice(&answer.body).map_err(|cause| {
        ConnectorError::external(format!("cannot parse the response to {action} index \"{name}\""))
            .with_source(cause)
    })
}

pub(crate) fn from_all_shards(answer: &HttpResponse, action: &str, name: &str) -> Result<Json> {
    let body: Json = parsed(answer, action, name)?;
    if body["_shards"]["failed"].as_u64().unwrap_or_default() == 0 {
        return Ok(body);
    }
    Err(ConnectorError::retriable(format!(
        "{action} index \"{name}\" failed on some of its shards"
    )))
}
