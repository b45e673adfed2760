//! Reads the sink's indexes for `kcctl verify`. Records become documents through the task's own code, but nothing is
//! created or written.

pub(crate) mod cells;
pub(crate) mod definitions;

use std::sync::Arc;

use async_trait::async_trait;
use serde_json::{Value as Json, json};
use towpath_connect::error::Chain;
use towpath_connect::verify::{RowKey, TargetChange, TargetReader, TargetRow};
use towpath_connect::{ConnectorError, Result, SinkRecord};
use towpath_search_client::admin::Admin;
use towpath_search_client::client::Client;
use towpath_search_client::requests::{self, Document};
use towpath_search_client::scroll::{Hit, Scroll};

use self::cells::stored_row;
use self::definitions::{Definitions, unverifiable_index};
use crate::config::{IdWithoutKey, Ignored, Routing, Settings};
use crate::document;
use crate::events::preview::Preview;
use crate::naming::Naming;
use crate::targets::Targets;

/// The number of documents that one `_mget` reads. They may be large, so this bounds the response.
const DOCUMENTS_PER_FETCH: usize = 100;

/// Reads an index's documents as rows. A row's key is its document's ID, and its cells are the top-level fields.
#[derive(Debug)]
pub(crate) struct Reader {
    admin: Admin,
    /// Set with `change.events.unwrap`, and then used instead of `naming` and `documents`.
    events: Option<Preview>,
    naming: Naming,
    targets: Targets,
    documents: document::Writer,
    routes_by_key: bool,
    has_exact_text: bool,
    definitions: Definitions,
    scroll: Option<Scroll>,
}

impl Reader {
    /// # Errors
    /// `Config` if the sink does not keep one document for each key.
    pub(crate) fn new(settings: Settings, connector: Option<&str>) -> Result<Self> {
        check_settings(&settings)?;
        let admin = Admin::new(Arc::new(Client::new(&settings.connection)?), &settings.connection);
        Ok(Self {
            definitions: Definitions::new(admin.clone(), connector),
            events: settings.events.map(|events| Preview::new(events, admin.clone())),
            admin,
            naming: settings.naming,
            targets: Targets::default(),
            routes_by_key: settings.documents.routing == Routing::Key,
            documents: document::Writer::new(settings.documents),
            scroll: None,
            has_exact_text: false,
        })
    }

    async fn change(&mut self, record: &SinkRecord) -> Result<TargetChange> {
        if let Some(events) = &mut self.events {
            return events.change(record, &mut self.definitions).await;
        }
        let Some(target) = self.targets.for_record(&self.naming, record) else {
            return Ok(TargetChange::Reject(format!(
                "topic \"{}\" is not in the mapping of topics to resources",
                record.record.topic
            )));
        };
        self.definitions.check(&target.name).await?;
        self.documents.change(record, &target)
    }

    fn normalize(&self, rows: &mut [TargetRow]) {
        if !self.has_exact_text {
            rows.iter_mut().for_each(cells::normalize);
        }
    }

    /// The entry of an `_mget` request.
    fn lookup(&self, index: &str, key: &RowKey) -> Result<Json> {
        let [id] = key.as_slice() else {
            return Err(ConnectorError::bug("a document's key is not a single ID"));
        };
        let mut entry = json!({ "_index": index, "_id": id });
        if self.routes_by_key {
            entry["routing"] = id.as_str().into();
        }
        Ok(entry)
    }
}

#[async_trait]
impl TargetReader for Reader {
    fn compare_text_exactly(&mut self) {
        self.has_exact_text = true;
    }

    async fn changes(&mut self, records: &[SinkRecord]) -> Result<Vec<TargetChange>> {
        self.definitions.forget_missing();
        let mut changes = Vec::with_capacity(records.len());
        for record in records {
            let mut change = self.change(record).await?;
            if let TargetChange::Write(_, row) = &mut change {
                self.normalize(std::slice::from_mut(row));
            }
            changes.push(change);
        }
        Ok(changes)
    }

    fn omitted_columns(&self, _target: &str) -> Vec<(String, String)> {
        Vec::new()
    }

    async fn scan(&mut self, target: &str) -> Result<Vec<TargetRow>> {
        if self.scroll.as_ref().is_none_or(|scroll| scroll.index() != target) {
            self.close().await;
            if self.definitions.read(target).await?.is_some() {
                self.scroll = Some(Scroll::new(self.admin.clone(), target));
            }
        }
        let Some(scroll) = &mut self.scroll else {
            return Ok(Vec::new());
        };
        let hits = scroll.next_page().await?.into_iter();
        let mut rows: Vec<_> = hits.map(|hit| scanned_row(target, hit)).collect::<Result<_>>()?;
        if rows.is_empty() {
            self.close().await;
        }
        self.normalize(&mut rows);
        Ok(rows)
    }

    async fn fetch(&mut self, target: &str, keys: &[RowKey]) -> Result<Vec<TargetRow>> {
        let mut rows = Vec::new();
        for keys in keys.chunks(DOCUMENTS_PER_FETCH) {
            let wanted: Vec<Json> = keys
                .iter()
                .map(|key| self.lookup(target, key))
                .collect::<Result<_>>()?;
            let documents = requests::documents(&self.admin, wanted).await?;
            for (key, document) in keys.iter().zip(documents) {
                if exists(target, &document)? {
                    rows.push(stored_row(target, key.clone(), document.source.as_deref())?);
                }
            }
        }
        self.normalize(&mut rows);
        Ok(rows)
    }

    async fn close(&mut self) {
        if let Some(scroll) = self.scroll.take() {
            scroll.close().await;
        }
    }
}

pub(crate) fn rejection(error: &ConnectorError) -> TargetChange {
    TargetChange::Reject(Chain(error).to_string())
}

pub(crate) fn ignored_key_error() -> ConnectorError {
    unverifiable_sink(
        "it ignores record keys (`key.ignore`, `topic.key.ignore` or `use.autogenerated.ids`), so each change \
         becomes another document",
    )
}

fn unverifiable_sink(reason: &str) -> ConnectorError {
    ConnectorError::config(format!(
        "cannot compare the sink's documents, because {reason}; verify without the sink to check only the topics"
    ))
}

fn check_settings(settings: &Settings) -> Result<()> {
    let rules = &settings.documents;
    if settings.connection.login.is_aoss() {
        return Err(unverifiable_sink(towpath_search_client::login::AOSS_LIMITS));
    }
    if settings.naming.uses_data_streams() {
        return Err(unverifiable_sink(
            "it writes to data streams, which never replace or delete a document",
        ));
    }
    if matches!(rules.key_ignored, Ignored::Everywhere) && rules.id_without_key != IdWithoutKey::RecordKey {
        return Err(ignored_key_error());
    }
    if matches!(rules.routing, Routing::Value(_)) {
        return Err(unverifiable_sink(
            "`routing.type` is `value`, so a key can have a document in each shard, and tombstones do not reach them",
        ));
    }
    Ok(())
}

/// Returns whether the document exists. Fails if the lookup failed, for example because a shard is unavailable, since
/// that says nothing about the document.
fn exists(index: &str, document: &Document) -> Result<bool> {
    match &document.error {
        None => Ok(document.found),
        Some(error) if error.kind == "index_not_found_exception" => Ok(false),
        Some(error) => Err(ConnectorError::external(format!(
            "cannot read a document of index \"{index}\": {error}; check the index's health and the user's permissions"
        ))),
    }
}

fn scanned_row(index: &str, hit: Hit) -> Result<TargetRow> {
    // Reject a document with custom routing, because a lookup by ID would miss it, or find another document with the
    // same ID.
    if hit.routing.is_some_and(|routing| routing != hit.id) {
        return Err(unverifiable_index(
            index,
            "it has a document whose routing is not its ID",
        ));
    }
    stored_row(index, vec![hit.id], hit.source.as_deref())
}
