//! The registry state of one converter. It resolves the schema to write a value with, and the schema that a message was
//! written with.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, stream};
use indexmap::IndexSet;
use tokio::time::Instant;
use towpath_connect::{ConfigMap, ConnectorError, ConverterRole, ErrorKind, Lookup, RawHeader, Result};

use crate::api::Api;
use crate::apicurio::{ApicurioFormat, ApicurioId, Framing, IdKind};
use crate::cache::Cache;
use crate::client::Client;
use crate::recent::{CacheEntry, Key, Recent};
use crate::registry::{LookupError, LookupRequest, LookupResult, Registry};
use crate::schema::{KnownSchema, SchemaText, SchemaType};
use crate::settings::{self, IdFrom, WriteWith};
use crate::subject::side;
use crate::wire::{self, Prefix};

/// How long a rejection is cached. After that the registry is asked again, since the subject may have been fixed.
const ERROR_CACHE_TTL: Duration = Duration::from_secs(5);
const MAX_PENDING_LOOKUPS: usize = 10_000;
const MAX_CONCURRENT_LOOKUPS: usize = 32;

/// Format-specific callbacks that a converter supplies. Each is called once per registry lookup, never per record.
#[derive(Clone, Copy, Debug)]
pub struct Format {
    pub schema_type: SchemaType,
    /// Returns the full name of the record (Avro), the first message (Protobuf) or the `title` (JSON Schema), or `None`
    /// if the schema is not a record. `RecordNameStrategy` and `TopicRecordNameStrategy` derive subjects from it.
    pub record_name: fn(&KnownSchema) -> Option<String>,
    /// Checks that `reader` can read data written with `writer`, and explains why if not. Used with
    /// `use.latest.version` and `latest.compatibility.strict`.
    pub can_read: fn(reader: &KnownSchema, writer: &SchemaText) -> std::result::Result<(), String>,
}

/// A message split into its schema and its payload.
#[derive(Clone, Debug)]
pub struct Payload {
    /// The writer schema.
    pub schema: Arc<KnownSchema>,
    /// The reader schema that `use.latest.version` or `use.latest.with.metadata` selects. `None` means that the writer
    /// schema is used.
    pub reader: Option<Arc<KnownSchema>>,
    /// The serialized value, without the schema ID prefix.
    pub bytes: Bytes,
    /// The message indexes, which locate the message type within its `.proto` file. Used only for Protobuf.
    pub message_indexes: Vec<i32>,
}

impl Payload {
    /// The schema to read the message as: the configured reader schema, or else the writer schema.
    pub fn wanted(&self) -> &Arc<KnownSchema> {
        self.reader.as_ref().unwrap_or(&self.schema)
    }
}

/// The schemas of a message and the position of its payload: a [`Payload`] that borrows from the cache.
#[derive(Debug)]
pub struct Resolved<'a> {
    /// The writer schema.
    pub schema: &'a Arc<KnownSchema>,
    reader: Option<&'a Arc<KnownSchema>>,
    /// The offset of the serialized value in the message.
    pub start: usize,
    message_indexes: Vec<i32>,
}

impl Resolved<'_> {
    /// See [`Payload::wanted`].
    pub fn wanted(&self) -> &Arc<KnownSchema> {
        self.reader.unwrap_or(self.schema)
    }

    /// Creates the payload of `message`, which must be the message that was resolved.
    pub fn into_payload(self, message: &Bytes) -> Payload {
        Payload {
            schema: Arc::clone(self.schema),
            reader: self.reader.cloned(),
            bytes: message.slice(self.start..),
            message_indexes: self.message_indexes,
        }
    }
}

/// The registry state of one converter: subjects, IDs, schemas, the wire format and caches. Its methods never block.
/// Only the future from [`RegistrySerde::lookup`] waits.
#[derive(Debug)]
pub struct RegistrySerde {
    registry: Registry,
    /// The name of the Kafka header that holds the schema ID.
    header: Arc<str>,
    /// Apicurio's wire format, if it replaces Confluent's.
    apicurio: Option<Framing>,
    /// Whether the caller of the current conversion keeps the headers that [`RegistrySerde::begin`] adds.
    pub(crate) keeps_headers: bool,
    recent: Recent,
    cached: Cache<LookupRequest, CachedLookup>,
    /// Lookups that have not been sent yet or that got no response.
    pending: IndexSet<LookupRequest>,
}

/// The cached result of a lookup.
#[derive(Debug)]
struct CachedLookup {
    outcome: Result<LookupResult, CachedError>,
    /// When the result was first used. The TTL starts then, so every result is used at least once.
    first_used: Option<Instant>,
}

#[derive(Clone, Debug)]
struct CachedError {
    kind: ErrorKind,
    message: Arc<str>,
}

impl RegistrySerde {
    /// # Errors
    /// `Config` listing every problem with the keys of [`crate::config_keys`].
    pub fn new(config: &ConfigMap, role: ConverterRole, format: Format) -> Result<Self> {
        let (connection, settings) = settings::read(config, role)?;
        let api = Api::new(Client::new(connection)?);
        Ok(Self {
            header: format!("__{}_schema_id", side(role)).into(),
            apicurio: None,
            keeps_headers: true,
            recent: Recent::new(settings.cache_size),
            cached: Cache::new(settings.cache_size),
            pending: IndexSet::new(),
            registry: Registry::new(api, settings, format),
        })
    }

    /// Always reads with the writer schema, for converters whose `use.latest.version` applies only to writing.
    #[must_use]
    pub fn reading_as_written(mut self) -> Self {
        self.registry.read_as_written();
        self
    }

    /// Uses Apicurio's own API and wire format. `schema.registry.url` must be the address of that API's version 2.
    #[must_use]
    pub fn with_apicurio_api(mut self, format: ApicurioFormat) -> Self {
        self.apicurio = Some(Framing::new(format, self.registry.settings().role));
        self.registry.use_apicurio_api(format);
        self
    }

    /// Whether records are written with a schema that the configuration selects, and must be compatible with it.
    pub fn checks_compatibility(&self) -> bool {
        matches!(
            self.registry.settings().write_with,
            WriteWith::Fixed { strict: true, .. } | WriteWith::Latest { strict: true }
        )
    }

    /// Whether the converter registers its schemas with Apicurio's implementation of Confluent's API.
    pub fn registers_with_apicurio(&self) -> bool {
        self.registry.settings().write_with == WriteWith::Registered && self.registry.is_apicurio()
    }

    /// Returns the schema to write with. That is either `schema` itself, registered or looked up, or one that the
    /// configuration selects (`use.latest.version`, `use.schema.id` and others). The payload must be written with the
    /// returned schema.
    ///
    /// This is cheap if `topic` and the address of `schema` match the previous call, so reuse the `Arc`. `record_name`
    /// is the record's full name, or `None` for other types.
    ///
    /// # Errors
    /// `Retriable` if [`RegistrySerde::lookup`] must run first. `Data` or `Config`, with the registry's message, if the
    /// registry rejected the request.
    #[inline]
    pub fn writer_schema(
        &mut self,
        topic: &str,
        record_name: Option<&str>,
        schema: &Arc<SchemaText>,
    ) -> Result<Arc<KnownSchema>> {
        let key = Key::Schema(Arc::as_ptr(schema).addr());
        if !self.recent.select(topic, key) {
            let request = LookupRequest::Write {
                topic: topic.into(),
                record_name: record_name.map(Into::into),
                schema: Arc::clone(schema),
            };
            self.select_or_queue(request, key)?;
        }
        Ok(Arc::clone(&self.recent.selected().schema))
    }

    /// Writes the schema ID, either as a prefix in `out` or as a header in `headers`, as configured. `message_indexes`
    /// is `None` for formats other than Protobuf.
    #[inline]
    pub fn begin(
        &self,
        known: &KnownSchema,
        message_indexes: Option<&[i32]>,
        headers: &mut Vec<RawHeader>,
        out: &mut Vec<u8>,
    ) {
        if let Some(framing) = &self.apicurio {
            return framing.write(known.id, self.keeps_headers.then_some(headers), out);
        }
        match known.guid {
            Some(guid) if self.registry.settings().id_in_header => {
                let mut value = Vec::with_capacity(18);
                wire::write_guid(guid, message_indexes, &mut value);
                let value = Some(Bytes::from(value));
                // Avoid a duplicate, because a record that was consumed from Kafka may already have this header.
                if self.last_header(headers) != Some(&value) {
                    headers.push((Arc::clone(&self.header), value));
                }
            }
            _ => wire::write_id(known.id, message_indexes, out),
        }
    }

    /// Returns a message's writer schema and its payload, which is a slice of `bytes`.
    ///
    /// # Errors
    /// The same as [`RegistrySerde::writer_schema`], plus `Data` if the message has no schema ID.
    pub fn reader_schema(&mut self, topic: &str, headers: &[RawHeader], bytes: &Bytes) -> Result<Payload> {
        Ok(self.resolve(topic, headers, bytes)?.into_payload(bytes))
    }

    /// Like [`RegistrySerde::reader_schema`], but changes no reference counts.
    ///
    /// # Errors
    /// The same as [`RegistrySerde::reader_schema`].
    #[inline]
    pub fn resolve(&mut self, topic: &str, headers: &[RawHeader], bytes: &Bytes) -> Result<Resolved<'_>> {
        let invalid =
            |problem: &str| ConnectorError::data(format!("Error deserializing schema ID: {problem}"));

        if let Some(framing) = &self.apicurio {
            let (id, start) = framing.read(headers, bytes).map_err(invalid)?;
            return Ok(Resolved {
                schema: self.artifact(topic, id)?,
                reader: None,
                start,
                message_indexes: Vec::new(),
            });
        }

        let prefix = self.prefix(headers, bytes).map_err(invalid)?;
        let key = Key::Id(prefix.id);
        if !self.recent.select(topic, key) {
            let request = LookupRequest::Read {
                topic: topic.into(),
                id: prefix.id,
            };
            self.select_or_queue(request, key)?;
        }

        let answer = self.recent.selected();
        Ok(Resolved {
            schema: &answer.schema,
            reader: answer.reader.as_ref(),
            start: prefix.length,
            message_indexes: prefix.message_indexes,
        })
    }

    /// Returns the schema for an ID that the converter has read from a message itself. The ID is of the kind given to
    /// [`RegistrySerde::with_apicurio_api`].
    ///
    /// # Errors
    /// The same as [`RegistrySerde::writer_schema`].
    pub fn apicurio_schema(&mut self, topic: &str, number: i32) -> Result<&Arc<KnownSchema>> {
        let kind = self.apicurio.as_ref().map_or(IdKind::Global, Framing::id_kind);
        self.artifact(topic, ApicurioId { kind, number })
    }

    fn artifact(&mut self, topic: &str, id: ApicurioId) -> Result<&Arc<KnownSchema>> {
        let key = Key::Artifact(id);
        if !self.recent.select(topic, key) {
            let topic = topic.into();
            self.select_or_queue(LookupRequest::ReadArtifact { topic, id }, key)?;
        }
        Ok(&self.recent.selected().schema)
    }

    /// Runs all pending lookups concurrently, for `Converter::lookup`. The future is cancel-safe.
    pub fn lookup(&mut self) -> Option<Lookup<'_>> {
        if self.pending.is_empty() {
            return None;
        }
        Some(Box::pin(self.run_lookups()))
    }

    async fn run_lookups(&mut self) -> Result<()> {
        let registry = &self.registry;
        let asked: Vec<LookupRequest> = self.pending.iter().cloned().collect();
        let mut answers = stream::iter(asked)
            .map(|request| async move {
                let outcome = registry.answer(&request).await;
                (request, outcome)
            })
            .buffer_unordered(MAX_CONCURRENT_LOOKUPS);

        let mut unavailable = None;
        let mut any_resolved = false;
        while let Some((request, outcome)) = answers.next().await {
            let outcome = match outcome {
                Ok(answer) => Ok(answer),
                Err(failure) if failure.error.is_transient() => {
                    unavailable = Some(failure.error);
                    continue;
                }
                Err(LookupError { attempt, error }) => Err(CachedError {
                    kind: error.kind(),
                    message: match attempt {
                        Some(attempt) => format!("{attempt}: {error}").into(),
                        None => error.to_string().into(),
                    },
                }),
            };

            any_resolved = true;
            self.pending.swap_remove(&request);
            let cached = CachedLookup {
                outcome,
                first_used: None,
            };
            self.cached.insert(request, cached);
        }

        match unavailable {
            // Fail only if no lookup completed. If some did, their records can proceed, and the unresolved lookup is
            // retried when its record is reached.
            Some(error) if !any_resolved => {
                Err(ConnectorError::retriable("the schema registry does not answer").with_source(error))
            }
            _ => Ok(()),
        }
    }

    /// Selects the cached result in `recent`, or queues the lookup and returns a `Retriable` error.
    fn select_or_queue(&mut self, request: LookupRequest, key: Key) -> Result<()> {
        let now = Instant::now();
        if let Some(cached) = self.cached.get(&request) {
            let first_used = *cached.first_used.get_or_insert(now);
            let ttl = match &cached.outcome {
                Ok(answer) => answer.ttl,
                Err(_) => Some(ERROR_CACHE_TTL),
            };
            let until = ttl.map(|ttl| first_used + ttl);
            if first_used == now || until.is_none_or(|until| now < until) {
                let answer = cached
                    .outcome
                    .clone()
                    .map_err(|refusal| ConnectorError::new(refusal.kind, &*refusal.message))?;
                let (LookupRequest::Write { topic, .. }
                | LookupRequest::Read { topic, .. }
                | LookupRequest::ReadArtifact { topic, .. }) = &request;
                let kept = CacheEntry {
                    answer,
                    until,
                    _schema: match &request {
                        LookupRequest::Write { schema, .. } => Some(Arc::clone(schema)),
                        LookupRequest::Read { .. } | LookupRequest::ReadArtifact { .. } => None,
                    },
                };
                self.recent.keep(Arc::clone(topic), key, kept);
                return Ok(());
            }
        }

        // If the queue is full, drop the request. It is queued again when the record is retried.
        if self.pending.len() < MAX_PENDING_LOOKUPS {
            self.pending.insert(request);
        }
        Err(ConnectorError::retriable("waiting for a schema registry lookup"))
    }

    #[inline]
    fn prefix(&self, headers: &[RawHeader], bytes: &Bytes) -> Result<Prefix, &'static str> {
        let schema_type = self.registry.schema_type();
        let header = match &self.registry.settings().id_from {
            IdFrom::Configuration(id, indexes) => {
                return Ok(Prefix {
                    id: *id,
                    message_indexes: indexes.clone(),
                    length: 0,
                });
            }
            IdFrom::HeaderOrPrefix => self.last_header(headers).and_then(Option::as_ref),
            IdFrom::Prefix => None,
        };
        match header {
            Some(header) => Ok(Prefix {
                length: 0,
                ..Prefix::read(header, schema_type)?
            }),
            None => Prefix::read(bytes, schema_type),
        }
    }

    /// Returns the value of the last schema ID header.
    #[inline]
    fn last_header<'a>(&self, headers: &'a [RawHeader]) -> Option<&'a Option<Bytes>> {
        let mut from_last = headers.iter().rev();
        let (_, value) = from_last.find(|(name, _)| *name == self.header)?;
        Some(value)
    }
}
