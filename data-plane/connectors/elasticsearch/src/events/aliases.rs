//! Keeps the aliases of an index in the search engine while the index is recreated, so that they survive a stop between
//! its deletion and its creation. They are in the `_meta` of an empty index.
//!
//! The user may lack the privileges for that index's name. A rejection therefore fails nothing.

use reqwest::Method;
use serde_json::{Map as Object, Value as Json, json};
use towpath_connect::Result;
use tracing::warn;

use super::index::Index;
use crate::admin::Admin;
use crate::requests::path;

const SUFFIX: &str = ".towpath-aliases";

pub(super) async fn save(admin: &Admin, index: &Index) -> Result<()> {
    discard(admin, &index.name).await?;
    // As text, the filters of the aliases are stored unchanged.
    let aliases = json!(index.aliases).to_string();
    let body = json!({ "mappings": { "_meta": { "aliases": aliases } } });
    let status = admin
        .ask(&Method::PUT, &path(&index.name, SUFFIX), Some(&body))
        .await?
        .status;
    if status != 200 {
        warn!(index = %index.name, aliases, status, "the aliases could not be saved; add them again if the task stops before it has recreated the index");
    }
    Ok(())
}

/// Returns the saved aliases of an index that does not exist.
pub(super) async fn load(admin: &Admin, name: &str) -> Result<Object<String, Json>> {
    let answer = admin.ask(&Method::GET, &path(name, SUFFIX), None).await?;
    let body: Json = serde_json::from_slice(&answer.body).unwrap_or_default();
    let saved = body[format!("{name}{SUFFIX}")]["mappings"]["_meta"]["aliases"].as_str();
    Ok(saved
        .and_then(|text| serde_json::from_str(text).ok())
        .unwrap_or_default())
}

pub(super) async fn discard(admin: &Admin, name: &str) -> Result<()> {
    admin
        .ask(&Method::DELETE, &path(name, SUFFIX), None)
        .await
        .map(drop)
}
