//! The parts of the schema registry's REST API that converters use.

use std::collections::HashSet;
use std::sync::{Arc, Mutex, PoisonError};

use futures::future::try_join_all;
use reqwest::Method;
use serde::{Deserialize, Serialize};
use towpath_connect::{ConverterRole, Result};
use uuid::Uuid;

use crate::cache::Cache;
use crate::client::{Client, RegistryError, Request};
use crate::rules::{Mode, RuleSet};
use crate::schema::{Reference, SchemaText, SchemaType};
use crate::subject::side;

/// The maximum depth of a reference chain, which is far above any realistic schema.
const MAX_REFERENCE_DEPTH: usize = 32;
/// The maximum number of schemas that one schema may reference, directly or transitively.
pub(crate) const MAX_REFERENCES: usize = 1000;
const REFERENCE_CACHE_SIZE: usize = 1000;

#[derive(Debug)]
pub(crate) struct Api {
    client: Client,
    /// Referenced schemas by qualified subject and version. A version never changes, so entries do not expire. A std
    /// mutex is sufficient, because it is never held across an await.
    referenced: Mutex<Cache<(String, i32), Referenced>>,
    /// Rule sets by subject and version, cached in the same way as `referenced`.
    rules: Mutex<Cache<(String, i32), RuleSet>>,
}

/// The registry's description of a schema. Which fields are present depends on the endpoint and on the registry.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct SchemaResponse {
    pub(crate) id: Option<i32>,
    pub(crate) subject: Option<String>,
    pub(crate) version: Option<i32>,
    pub(crate) guid: Option<String>,
    pub(crate) schema: Option<String>,
    schema_type: Option<String>,
    references: Option<Vec<Reference>>,
    pub(crate) rule_set: Option<RuleSet>,
}

/// The body of a registration or lookup.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct SchemaRequest<'a> {
    schema: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    schema_type: Option<&'a str>,
    #[serde(skip_serializing_if = "<[Reference]>::is_empty")]
    references: &'a [Reference],
}

#[derive(Deserialize)]
struct Association {
    subject: String,
}

#[derive(Clone, Debug)]
struct Referenced {
    schema: Arc<SchemaText>,
    /// The schema's own references, qualified with its context.
    references: Vec<Reference>,
}

/// A reference name and the schema it resolves to.
type Named = (String, Arc<SchemaText>);

impl Api {
    pub(crate) fn new(client: Client) -> Self {
        Self {
            client,
            referenced: Mutex::new(Cache::new(REFERENCE_CACHE_SIZE)),
            rules: Mutex::new(Cache::new(REFERENCE_CACHE_SIZE)),
        }
    }

    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    /// Registers a schema, or returns it if it is already registered.
    pub(crate) async fn register(
        &self,
        subject: &str,
        schema: &SchemaText,
        normalize: bool,
    ) -> Result<SchemaResponse, RegistryError> {
        let query = [("normalize", text(normalize))];
        self.send(&["subjects", subject, "versions"], &query, schema)
            .await
    }

    /// Looks up a schema under a subject, including soft-deleted versions if `deleted` is set.
    pub(crate) async fn find(
        &self,
        subject: &str,
        schema: &SchemaText,
        normalize: bool,
        deleted: bool,
    ) -> Result<SchemaResponse, RegistryError> {
        let query = [("normalize", text(normalize)), ("deleted", text(deleted))];
        self.send(&["subjects", subject], &query, schema).await
    }

    async fn send(
        &self,
        path: &[&str],
        query: &[(&str, &str)],
        schema: &SchemaText,
    ) -> Result<SchemaResponse, RegistryError> {
        let body = serde_json::to_string(&SchemaRequest {
            schema: &schema.text,
            // Omit the type for Avro, as Confluent's clients do, to support registries that predate other formats.
            schema_type: (schema.schema_type != SchemaType::Avro).then(|| schema.schema_type.name()),
            references: &schema.references,
        })
        .expect("texts and numbers can be written as JSON");
        let request = Request {
            method: Method::POST,
            body: &body,
            ..Request::get(path, query)
        };
        self.client.ask(request).await
    }

    pub(crate) async fn by_id(
        &self,
        id: i32,
        subject: Option<&str>,
    ) -> Result<SchemaResponse, RegistryError> {
        let id = id.to_string();
        let mut query = vec![("fetchMaxId", "false")];
        query.extend(subject.map(|subject| ("subject", subject)));
        self.client
            .ask(Request::get(&["schemas", "ids", &id], &query))
            .await
    }

    /// Like [`Api::by_id`], for an ID found in a message. A new schema takes a moment to reach all nodes of a registry,
    /// so a missing ID is retried once.
    pub(crate) async fn by_id_of_message(
        &self,
        id: i32,
        subject: Option<&str>,
    ) -> Result<SchemaResponse, RegistryError> {
        match self.by_id(id, subject).await {
            Err(error) if error.is_missing() && self.client.wait_before_retry().await => {
                self.by_id(id, subject).await
            }
            outcome => outcome,
        }
    }

    pub(crate) async fn by_guid(&self, guid: [u8; 16]) -> Result<SchemaResponse, RegistryError> {
        let guid = Uuid::from_bytes(guid).to_string();
        self.client
            .ask(Request::get(&["schemas", "guids", &guid], &[]))
            .await
    }

    pub(crate) async fn latest(&self, subject: &str) -> Result<SchemaResponse, RegistryError> {
        self.client
            .ask(Request::get(&["subjects", subject, "versions", "latest"], &[]))
            .await
    }

    pub(crate) async fn latest_with(
        &self,
        subject: &str,
        metadata: &[(String, String)],
    ) -> Result<SchemaResponse, RegistryError> {
        let mut query = Vec::new();
        for (name, value) in metadata {
            query.extend([("key", name.as_str()), ("value", value.as_str())]);
        }
        query.push(("deleted", "true"));
        self.client
            .ask(Request::get(&["subjects", subject, "metadata"], &query))
            .await
    }

    /// Returns the rules of one subject version. A permanently deleted version has none.
    pub(crate) async fn rules(&self, subject: &str, version: i32) -> Result<RuleSet, RegistryError> {
        let key = (subject.to_owned(), version);
        let cache = || self.rules.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(rules) = cache().get(&key) {
            return Ok(rules.clone());
        }
        let path = ["subjects", subject, "versions", &version.to_string()];
        let request = Request::get(&path, &[("deleted", "true")]);
        let rules = match self.client.ask::<SchemaResponse>(request).await {
            Ok(described) => described.rule_set.unwrap_or_default(),
            Err(error) if error.is_missing() => RuleSet::default(),
            Err(error) => return Err(error),
        };
        cache().insert(key, rules.clone());
        Ok(rules)
    }

    /// The subjects that are associated with a topic.
    pub(crate) async fn associated(
        &self,
        topic: &str,
        cluster: &str,
        role: ConverterRole,
    ) -> Result<Vec<String>, RegistryError> {
        // Skip the request for Apicurio, which has no associations and sometimes never answers an unknown path (seen
        // with 3.3.3). The task would stall until the request times out.
        if self.client.is_apicurio() {
            return Ok(Vec::new());
        }
        let query = [("resourceType", "topic"), ("associationType", side(role))];
        let path = ["associations", "resources", cluster, topic];
        let found: Vec<Association> = self.client.ask(Request::get(&path, &query)).await?;
        Ok(found.into_iter().map(|association| association.subject).collect())
    }

    /// Fetches all transitively referenced schemas, with their reference names, dependencies first. `subject` is that of
    /// the schema that has the references.
    pub(crate) async fn resolve(
        &self,
        references: &[Reference],
        subject: Option<&str>,
    ) -> Result<Vec<Named>, RegistryError> {
        let references = qualified(references, subject);
        let mut known = HashSet::new();
        let mut levels: Vec<Vec<(Reference, Referenced)>> = Vec::new();
        let mut open = references.clone();
        loop {
            open.retain(|reference| known.insert(reference.clone()));
            if open.is_empty() {
                break;
            }
            if levels.len() == MAX_REFERENCE_DEPTH || known.len() > MAX_REFERENCES {
                return Err(RegistryError::Unfit(format!(
                    "the schema has more than {MAX_REFERENCES} references, or they are nested more than {MAX_REFERENCE_DEPTH} deep"
                )));
            }
            let found = try_join_all(open.iter().map(|reference| self.version(reference))).await?;
            let next = found.iter().flat_map(|schema| schema.references.iter().cloned());
            let next = next.collect();
            levels.push(open.into_iter().zip(found).collect());
            open = next;
        }
        Ok(deepest_first(&references, levels.into_iter().flatten().collect()))
    }

    async fn version(&self, reference: &Reference) -> Result<Referenced, RegistryError> {
        let key = (reference.subject.clone(), reference.version);
        let cache = || self.referenced.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(found) = cache().get(&key) {
            return Ok(found.clone());
        }

        let version = reference.version.to_string();
        let path = ["subjects", &reference.subject, "versions", &version];
        let described: SchemaResponse = self
            .client
            .ask(Request::get(&path, &[("deleted", "true")]))
            .await
            .map_err(|error| match error {
                RegistryError::Refused {
                    detail,
                    is_schema_error: true,
                    ..
                } => RegistryError::Unfit(format!(
                    "it refers to \"{}\", version {version} of subject \"{}\": {detail}",
                    reference.name, reference.subject
                )),
                other => other,
            })?;
        let schema = described.text()?;
        let subject = described.subject.as_deref().unwrap_or(&reference.subject);
        let found = Referenced {
            references: qualified(&schema.references, Some(subject)),
            schema,
        };

        cache().insert(key, found.clone());
        Ok(found)
    }
}

/// Gives each reference without a context that of its parent's subject. The registry would search the default context
/// first, where the same name may belong to another schema.
fn qualified(references: &[Reference], parent: Option<&str>) -> Vec<Reference> {
    let mut references = references.to_vec();
    if let Some(prefix) = parent.and_then(context_prefix) {
        for reference in &mut references {
            if context_prefix(&reference.subject).is_none() {
                reference.subject.insert_str(0, prefix);
            }
        }
    }
    references
}

/// Returns the `:.CONTEXT:` with which a qualified subject begins.
fn context_prefix(subject: &str) -> Option<&str> {
    let (_, name) = subject.strip_prefix(":.")?.split_once(':')?;
    subject.strip_suffix(name)
}

fn text(flag: bool) -> &'static str {
    if flag { "true" } else { "false" }
}

/// Sorts schemas topologically, so that each follows the schemas it references. If a reference name is repeated, the
/// first schema wins.
fn deepest_first(references: &[Reference], mut found: Vec<(Reference, Referenced)>) -> Vec<Named> {
    let mut ordered = Vec::with_capacity(found.len());
    let mut names = HashSet::new();
    // A stack of schemas that wait for their references to be output. Pushing one removes it from `found`, so a cycle
    // cannot loop forever.
    let mut waiting: Vec<(Vec<Reference>, Option<Named>)> =
        vec![(references.iter().rev().cloned().collect(), None)];
    while let Some((open, _)) = waiting.last_mut() {
        if let Some(reference) = open.pop() {
            if let Some(index) = found.iter().position(|(known, _)| *known == reference) {
                let (reference, referenced) = found.swap_remove(index);
                let inner = referenced.references.into_iter().rev().collect();
                waiting.push((inner, Some((reference.name, referenced.schema))));
            }
        } else if let Some((_, Some((name, schema)))) = waiting.pop()
            && names.insert(name.clone())
        {
            ordered.push((name, schema));
        }
    }
    ordered
}

impl SchemaResponse {
    /// Returns the schema's type, text and references.
    pub(crate) fn text(&self) -> Result<Arc<SchemaText>, RegistryError> {
        let schema_type = match self.schema_type.as_deref() {
            None | Some("AVRO") => SchemaType::Avro,
            Some("JSON") => SchemaType::Json,
            Some("PROTOBUF") => SchemaType::Protobuf,
            Some(other) => {
                return Err(RegistryError::Unfit(format!(
                    "the schema is of type {other}, which is not supported"
                )));
            }
        };
        let text = self
            .schema
            .as_deref()
            .ok_or_else(|| RegistryError::Unfit("the registry's response has no schema text".to_owned()))?;
        Ok(Arc::new(SchemaText {
            schema_type,
            text: text.into(),
            references: self.references.clone().unwrap_or_default(),
        }))
    }

    pub(crate) fn guid(&self) -> Option<[u8; 16]> {
        let guid = Uuid::parse_str(self.guid.as_deref()?).ok()?;
        Some(guid.into_bytes())
    }

    /// # Errors
    /// Fails if the schema has a rule that applies in this mode.
    pub(crate) fn refuse_rules(&self, mode: Mode) -> Result<(), RegistryError> {
        self.rule_set.as_ref().map_or(Ok(()), |rules| rules.refuse(mode))
    }
}
