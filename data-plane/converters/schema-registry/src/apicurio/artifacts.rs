//! Resolves schema lookups with version 2 of Apicurio's REST API. A topic's schemas are the versions of the artifact
//! `TOPIC-key` or `TOPIC-value` in the default group.

use std::collections::HashSet;
use std::sync::Arc;

use reqwest::Method;
use serde::Deserialize;

use super::{ApicurioFormat, ApicurioId, IdKind};
use crate::api::MAX_REFERENCES;
use crate::client::{Client, RegistryError, Request};
use crate::registry::{LookupError, LookupResult};
use crate::registry_serde::Format;
use crate::schema::{KnownSchema, SchemaText};
use crate::settings::{Settings, WriteWith};
use crate::subject::side;

const DEFAULT_GROUP: &str = "default";
const MEDIA_TYPE: &str = "application/json";

/// The registry's description of one version of an artifact.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Version {
    version: String,
    global_id: i32,
    content_id: i32,
}

#[derive(Clone, PartialEq, Eq, Hash, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ArtifactReference {
    name: String,
    group_id: Option<String>,
    artifact_id: String,
    version: String,
}

/// A schema and those of its references that have not been fetched yet.
struct Fetched {
    text: Arc<SchemaText>,
    unresolved: std::vec::IntoIter<ArtifactReference>,
}

/// The lookups of one converter.
pub(crate) struct Artifacts<'a> {
    pub(crate) client: &'a Client,
    pub(crate) settings: &'a Settings,
    pub(crate) format: &'a Format,
}

impl Artifacts<'_> {
    /// Finds the registered schema to write values of `own` with.
    pub(crate) async fn for_writing(
        &self,
        apicurio: ApicurioFormat,
        topic: &str,
        own: &Arc<SchemaText>,
    ) -> Result<LookupResult, LookupError> {
        let artifact = self.artifact(topic);
        let (doing, found, ttl) = match self.settings.write_with {
            WriteWith::Registered => (
                "registering the schema",
                self.register(apicurio, &artifact, own).await,
                None,
            ),
            WriteWith::Latest { .. } => (
                "retrieving the latest version",
                self.latest(apicurio.id_kind, &artifact, own).await,
                self.settings.latest_ttl,
            ),
            WriteWith::Known | WriteWith::Fixed { .. } | WriteWith::LatestWith(_) => (
                "finding the schema among the versions",
                self.registered(apicurio.id_kind, &artifact, own).await,
                None,
            ),
        };

        let schema = found.map_err(|error| LookupError {
            attempt: Some(format!("Error {doing} of artifact \"{artifact}\"")),
            error: error.into_write_error(),
        })?;
        Ok(LookupResult {
            schema: Arc::new(schema),
            reader: None,
            ttl,
        })
    }

    /// Finds `own` among the versions of the topic's artifact.
    pub(crate) async fn find_registered(
        &self,
        apicurio: ApicurioFormat,
        topic: &str,
        own: &Arc<SchemaText>,
    ) -> Result<KnownSchema, RegistryError> {
        self.registered(apicurio.id_kind, &self.artifact(topic), own)
            .await
    }

    /// Finds the schema that a message was written with.
    pub(crate) async fn for_reading(&self, topic: &str, id: ApicurioId) -> Result<LookupResult, LookupError> {
        let schema = self.of_message(topic, id).await.map_err(|error| LookupError {
            attempt: Some(format!(
                "Error retrieving the {} schema with {} {} for topic \"{topic}\"",
                side(self.settings.role),
                id.kind.name(),
                id.number
            )),
            error,
        })?;
        Ok(LookupResult {
            schema: Arc::new(schema),
            reader: None,
            ttl: None,
        })
    }

    fn artifact(&self, topic: &str) -> String {
        format!("{topic}-{}", side(self.settings.role))
    }

    async fn register(
        &self,
        apicurio: ApicurioFormat,
        artifact: &str,
        own: &Arc<SchemaText>,
    ) -> Result<KnownSchema, RegistryError> {
        let request = Request {
            query: &[("ifExists", "RETURN_OR_UPDATE"), ("canonical", "false")],
            headers: &[
                ("X-Registry-ArtifactId", artifact),
                ("X-Registry-ArtifactType", apicurio.artifact_type),
            ],
            ..post(&["groups", DEFAULT_GROUP, "artifacts"], &own.text)
        };
        let version: Version = self.client.ask(request).await?;
        Ok(KnownSchema {
            id: version.id(apicurio.id_kind).number,
            guid: None,
            schema: Arc::clone(own),
            referenced: Vec::new(),
            version: None,
        })
    }

    async fn latest(
        &self,
        kind: IdKind,
        artifact: &str,
        own: &SchemaText,
    ) -> Result<KnownSchema, RegistryError> {
        let path = ["groups", DEFAULT_GROUP, "artifacts", artifact, "meta"];
        let version: Version = self.client.ask(get(&path)).await?;
        let latest = self.by_id(version.id(kind)).await?;
        if latest.schema.text != own.text
            && let Err(reason) = (self.format.can_read)(&latest, own)
        {
            return Err(RegistryError::Unfit(format!(
                "it cannot read data written with the record's schema: {reason}"
            )));
        }
        Ok(latest)
    }

    /// Fetches the registered version of `own`. Returns the registry's text instead of `own`, because the registry
    /// ignores some differences when it matches schemas.
    async fn registered(
        &self,
        kind: IdKind,
        artifact: &str,
        own: &SchemaText,
    ) -> Result<KnownSchema, RegistryError> {
        let version = self.find(artifact, own).await?;
        self.by_id(version.id(kind)).await
    }

    async fn find(&self, artifact: &str, schema: &SchemaText) -> Result<Version, RegistryError> {
        let path = ["groups", DEFAULT_GROUP, "artifacts", artifact, "meta"];
        let request = Request {
            query: &[("canonical", "true")],
            ..post(&path, &schema.text)
        };
        self.client.ask(request).await
    }

    async fn of_message(&self, topic: &str, id: ApicurioId) -> Result<KnownSchema, RegistryError> {
        // Retry once if the schema is missing, because a new schema takes a moment to reach all nodes of a registry.
        let mut known = match self.by_id(id).await {
            Err(error) if error.is_missing() && self.client.wait_before_retry().await => self.by_id(id).await,
            outcome => outcome,
        }?;
        // Look up the schema's version under the topic's artifact. A version marks the schema as the topic's own, so
        // that the task fails if the converter cannot use it.
        known.version = match self.find(&self.artifact(topic), &known.schema).await {
            Ok(found) => Some(found.version.parse().unwrap_or_default()),
            Err(error) if error.is_transient() => return Err(error),
            Err(_) => None,
        };
        Ok(known)
    }

    /// Fetches a schema and everything that it references.
    async fn by_id(&self, id: ApicurioId) -> Result<KnownSchema, RegistryError> {
        let collection = match id.kind {
            IdKind::Global => "globalIds",
            IdKind::Content => "contentIds",
        };
        let mut current = self.fetch(&["ids", collection, &id.number.to_string()]).await?;

        // A depth-first search. Each entry is a schema and the name of the reference that it is waiting for.
        let mut waiting: Vec<(Fetched, String)> = Vec::new();
        let mut seen = HashSet::new();
        let mut referenced = Vec::new();
        loop {
            if let Some(reference) = current.unresolved.find(|next| seen.insert(next.clone())) {
                if seen.len() > MAX_REFERENCES {
                    return Err(RegistryError::Unfit(format!(
                        "the schema has more than {MAX_REFERENCES} references"
                    )));
                }
                let group = reference.group_id.as_deref().unwrap_or(DEFAULT_GROUP);
                let artifact = reference.artifact_id.as_str();
                let version = reference.version.as_str();
                let inner = self
                    .fetch(&["groups", group, "artifacts", artifact, "versions", version])
                    .await?;
                waiting.push((std::mem::replace(&mut current, inner), reference.name));
            } else if let Some((outer, name)) = waiting.pop() {
                referenced.push((name, std::mem::replace(&mut current, outer).text));
            } else {
                return Ok(KnownSchema {
                    id: id.number,
                    guid: None,
                    schema: current.text,
                    referenced,
                    version: None,
                });
            }
        }
    }

    async fn fetch(&self, path: &[&str]) -> Result<Fetched, RegistryError> {
        let content = self.client.fetch(get(path)).await?;
        let references_path = [path, &["references"]].concat();
        let references: Vec<ArtifactReference> = match self.client.ask(get(&references_path)).await {
            // Assume no references if the endpoint is missing, as it is in the first 2.x registries.
            Err(error) if error.is_missing() => Vec::new(),
            outcome => outcome?,
        };
        let text = String::from_utf8_lossy(&content);
        Ok(Fetched {
            text: Arc::new(SchemaText::new(self.format.schema_type, text)),
            unresolved: references.into_iter(),
        })
    }
}

impl Version {
    fn id(&self, kind: IdKind) -> ApicurioId {
        let number = match kind {
            IdKind::Global => self.global_id,
            IdKind::Content => self.content_id,
        };
        ApicurioId { kind, number }
    }
}

fn get<'a>(path: &'a [&'a str]) -> Request<'a> {
    Request {
        media_type: MEDIA_TYPE,
        ..Request::get(path, &[])
    }
}

fn post<'a>(path: &'a [&'a str], body: &'a str) -> Request<'a> {
    Request {
        method: Method::POST,
        body,
        ..get(path)
    }
}
