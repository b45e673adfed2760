//! The sink recreates an index in two requests, and can stop between them. So it first stores a *marker*, in the `_meta`
//! of an empty index. The marker tells other tasks that the deletion is no loss, and how to create the new index.
//!
//! The user may lack the privileges for the marker's index name, so a rejected marker request does not fail the task.

use reqwest::Method;
use serde_json::{Map as Object, Value as Json, json};
use towpath_connect::Result;
use towpath_search_client::admin::Admin;
use towpath_search_client::requests::path;
use tracing::warn;

use super::index::Index;

/// The suffix of a marker's name. It must not change, because users have granted privileges for this name.
const SUFFIX: &str = ".towpath-aliases";

pub(super) struct Marker {
    pub(super) aliases: Object<String, Json>,
    /// The generation of the new index. Older workers store none.
    pub(super) generation: Option<i64>,
}

pub(super) async fn save(admin: &Admin, index: &Index) -> Result<()> {
    discard(admin, &index.name).await?;
    // Store the aliases as JSON text, so that their filters stay unchanged.
    let aliases = json!(index.aliases).to_string();
    let meta = json!({ "aliases": aliases, "generation": index.meta.generation });
    let body = json!({ "mappings": { "_meta": meta } });
    let status = admin
        .request(&Method::PUT, &path(&index.name, SUFFIX), Some(&body))
        .await?
        .status;
    if status != 200 && !index.aliases.is_empty() {
        warn!(index = %index.name, aliases, status, "the aliases could not be saved; add them again if the task stops before it has recreated the index");
    }
    Ok(())
}

pub(super) async fn load(admin: &Admin, name: &str) -> Result<Option<Marker>> {
    let answer = admin.request(&Method::GET, &path(name, SUFFIX), None).await?;
    let body: Json = serde_json::from_slice(&answer.body).unwrap_or_default();
    let meta = &body[format!("{name}{SUFFIX}")]["mappings"]["_meta"];
    Ok(meta["aliases"].as_str().map(|aliases| Marker {
        aliases: serde_json::from_str(aliases).unwrap_or_default(),
        generation: meta["generation"].as_i64(),
    }))
}

/// Deletes the marker, if there is one.
pub(super) async fn discard(admin: &Admin, name: &str) -> Result<()> {
    if load(admin, name).await?.is_some() {
        admin.request(&Method::DELETE, &path(name, SUFFIX), None).await?;
    }
    Ok(())
}
