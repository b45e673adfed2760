//! Creates indexes, data streams and mappings before the first record is written to them. If the search engine is
//! unavailable, this returns an error instead of waiting, and the runtime redelivers the same records.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use reqwest::Method;
use serde_json::{Value as Json, json};
use towpath_connect::data::Schema;
use towpath_connect::{ConnectorError, Result, SchemaRef};
use towpath_search_client::admin::{Admin, encoded};
use towpath_search_client::client::{HttpResponse, rejection_error};
use towpath_search_client::reason::EngineError;
use tracing::{info, warn};

use crate::mapping;
use crate::naming::{Creation, Target};

/// The maximum number of cached target names. It bounds memory use when a transform gives every record a different
/// target. Evicted names are looked up again.
const MAX_KNOWN: usize = 10_000;
/// The maximum number of cached schemas of one index.
const MAX_SCHEMAS: usize = 100;

/// Creates missing targets and caches which ones exist.
#[derive(Debug)]
pub(crate) struct Preparation {
    existing: HashSet<Arc<str>>,
    /// For each index that has a mapping, the schemas whose fields it includes, with the latest last.
    mapped: HashMap<Arc<str>, Vec<SchemaRef>>,
    /// Names that the search engine rejected, with the reason.
    impossible: HashMap<Arc<str>, String>,
    pub(crate) admin: Admin,
}

/// The reason records cannot be written to a target.
#[derive(Debug)]
pub(crate) enum PrepareError {
    /// The search engine permanently rejects the name.
    InvalidName(String),
    /// No mapping can be derived from this record's value. Another record for the same target may still succeed.
    Unmappable(ConnectorError),
    /// `Retriable` if the search engine is unavailable or busy, `External` if it rejected the request.
    Failed(ConnectorError),
}

impl From<ConnectorError> for PrepareError {
    fn from(error: ConnectorError) -> Self {
        Self::Failed(error)
    }
}

impl Preparation {
    pub(crate) fn new(admin: Admin) -> Self {
        Self {
            existing: HashSet::new(),
            mapped: HashMap::new(),
            impossible: HashMap::new(),
            admin,
        }
    }

    /// Clears the cache if it exceeds its limit. Call this only between batches, because a batch's targets must stay
    /// cached until the batch is buffered.
    pub(crate) fn evict_if_full(&mut self) {
        let has_many_schemas = self.mapped.values().any(|schemas| schemas.len() > MAX_SCHEMAS);
        if self.existing.len() + self.impossible.len() > MAX_KNOWN || has_many_schemas {
            self.existing.clear();
            self.mapped.clear();
            self.impossible.clear();
        }
    }

    /// Whether [`Preparation::ensure`] has nothing to do.
    pub(crate) fn is_done(&self, target: &Target, mapping: Mapping<'_>) -> bool {
        match target.creation {
            Creation::Nothing => true,
            Creation::Index => self.existing.contains(&target.name) && self.is_mapped(target, mapping),
            Creation::DataStream { .. } => self.existing.contains(&target.name),
        }
    }

    fn is_mapped(&self, target: &Target, mapping: Mapping<'_>) -> bool {
        let Mapping::FromSchema(schema) = mapping else {
            return true;
        };
        self.mapped.get(&target.name).is_some_and(|known| {
            schema.is_none_or(|schema| known.iter().rev().any(|known| Schema::same(known, schema)))
        })
    }

    /// Creates the target if it does not exist. Given a schema, also maps the fields that the index lacks.
    ///
    /// # Errors
    /// Fails if records cannot be written to the target, temporarily or permanently.
    pub(crate) async fn ensure(&mut self, target: &Target, mapping: Mapping<'_>) -> Result<(), PrepareError> {
        if let Some(reason) = self.impossible.get(&target.name) {
            return Err(PrepareError::InvalidName(reason.clone()));
        }
        if target.creation != Creation::Nothing && !self.existing.contains(&target.name) {
            let created = self.create(target).await;
            if let Err(PrepareError::InvalidName(reason)) = &created {
                self.impossible.insert(Arc::clone(&target.name), reason.clone());
            }
            created?;
            self.existing.insert(Arc::clone(&target.name));
        }
        if target.creation == Creation::Index
            && let Mapping::FromSchema(schema) = mapping
            && !self.is_mapped(target, mapping)
        {
            self.map(target, schema.map(AsRef::as_ref)).await?;
            self.mapped
                .entry(Arc::clone(&target.name))
                .or_default()
                .extend(schema.cloned());
        }
        Ok(())
    }

    async fn create(&self, target: &Target) -> Result<(), PrepareError> {
        if target.name.is_empty() {
            return Err(PrepareError::InvalidName(
                "the derived index name is empty".to_owned(),
            ));
        }

        let name = encoded(&target.name);
        let (what, look_up, path) = match &target.creation {
            Creation::Nothing => return Ok(()),
            Creation::Index => ("index", Method::HEAD, format!("/{name}")),
            Creation::DataStream { .. } => ("data stream", Method::GET, format!("/_data_stream/{name}")),
        };

        let mut looked_up = self.admin.request(&look_up, &path, None).await?;
        // Repeat a denied HEAD request as GET, because the response to HEAD has no body that gives the reason.
        if look_up == Method::HEAD && matches!(looked_up.status, 401 | 403) {
            looked_up = self.admin.request(&Method::GET, &path, None).await?;
        }
        match looked_up.status {
            200..=299 => return Ok(()),
            // If the name is invalid, the create request below reports why.
            400 | 404 | 405 => {}
            _ => {
                return Err(
                    rejection_error(&format!("looking up {what} \"{}\"", target.name), &looked_up).into(),
                );
            }
        }

        if let Creation::DataStream {
            template: Some(timestamp),
        } = &target.creation
        {
            let template = json!({ "index_patterns": [*target.name], "data_stream": { "timestamp_field": { "name": **timestamp } } });
            let path = format!("/_index_template/{name}-template");
            let answer = self.admin.request(&Method::PUT, &path, Some(&template)).await?;
            accepted(&answer, || {
                format!("creating an index template for data stream \"{}\"", target.name)
            })?;
        }

        let answer = self.admin.request(&Method::PUT, &path, None).await?;
        accepted(&answer, || format!("creating {what} \"{}\"", target.name))?;
        info!(name = %target.name, "{what} created");
        Ok(())
    }

    async fn map(&self, target: &Target, schema: Option<&Schema>) -> Result<(), PrepareError> {
        let path = format!("/{}/_mapping", encoded(&target.name));
        let present = self.admin.request(&Method::GET, &path, None).await?;
        accepted(&present, || {
            format!("reading the mapping of index \"{}\"", target.name)
        })?;
        if let Some(present) = mapping_of(&present) {
            return self.map_new_fields(target, &path, &present, schema).await;
        }
        let schema = schema.ok_or_else(|| {
            PrepareError::Unmappable(ConnectorError::data(format!(
                "cannot derive the mapping of index \"{}\" because the value has no schema; set `schema.ignore` to `true`, or use a converter with schemas",
                target.name
            )))
        })?;
        let wanted = mapping::from_schema(schema).map_err(PrepareError::Unmappable)?;
        let answer = self.admin.request(&Method::PUT, &path, Some(&wanted)).await?;
        accepted(&answer, || {
            format!("setting the mapping of index \"{}\"", target.name)
        })
    }

    /// Maps the fields whose types the search engine would otherwise guess from their first values.
    async fn map_new_fields(
        &self,
        target: &Target,
        path: &str,
        present: &Json,
        schema: Option<&Schema>,
    ) -> Result<(), PrepareError> {
        // A value that cannot be a document is rejected when it is written.
        let wanted = schema.and_then(|schema| mapping::from_schema(schema).ok());
        let Some(added) = wanted.and_then(|wanted| mapping::lacking_in(present, wanted)) else {
            return Ok(());
        };

        let answer = self.admin.request(&Method::PUT, path, Some(&added)).await?;
        // A user who may only write documents still gets guessed types, as does a field that has just been guessed.
        if matches!(answer.status, 400 | 403) {
            warn!(index = %target.name, error = %EngineError::from_body(&answer.body), "cannot map the schema's new fields");
            return Ok(());
        }
        accepted(&answer, || {
            format!("updating the mapping of index \"{}\"", target.name)
        })
    }
}

/// The index mapping that a record requires.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Mapping<'a> {
    /// The search engine infers the mapping from the first documents.
    Dynamic,
    /// The mapping is derived from the value's schema.
    FromSchema(Option<&'a SchemaRef>),
}

fn accepted(answer: &HttpResponse, what: impl FnOnce() -> String) -> Result<(), PrepareError> {
    if (200..=299).contains(&answer.status) {
        return Ok(());
    }
    let error = EngineError::from_body(&answer.body);
    match (answer.status, error.kind.as_str()) {
        // Treat this as success, because another task created it first.
        (400, "resource_already_exists_exception" | "index_already_exists_exception") => Ok(()),
        (400, "invalid_index_name_exception") => Err(PrepareError::InvalidName(error.to_string())),
        _ => Err(rejection_error(&what(), answer).into()),
    }
}

/// Returns the first non-empty mapping of the indexes that the name resolves to.
fn mapping_of(answer: &HttpResponse) -> Option<Json> {
    let body: Json = serde_json::from_slice(&answer.body).ok()?;
    let mut mappings = body.as_object()?.values().map(|index| &index["mappings"]);
    mappings
        .find(|mapping| mapping.as_object().is_some_and(|keys| !keys.is_empty()))
        .cloned()
}
