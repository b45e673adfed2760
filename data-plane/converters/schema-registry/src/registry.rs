//! Resolves schema lookups for converters. It determines the subject, fetches the schema and its references, and
//! reports failures with the registry's own messages.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, sleep};
use tracing::warn;

use crate::api::{Api, SchemaResponse};
use crate::apicurio::{ApicurioFormat, ApicurioId, Artifacts};
use crate::cache::Cache;
use crate::client::RegistryError;
use crate::registry_serde::Format;
use crate::rules::Mode;
use crate::schema::{KnownSchema, SchemaText, SchemaType};
use crate::scratch::ScratchRegistry;
use crate::settings::{Settings, WriteWith};
use crate::subject::{Strategy, side};
use crate::wire::SchemaId;

/// The pause between the lookups of a schema that another writer is expected to register.
const RECHECK_INTERVAL: Duration = Duration::from_millis(250);

/// A registry lookup that a conversion needs.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum LookupRequest {
    /// Finds the registered schema to write values of `schema` with.
    Write {
        topic: Arc<str>,
        record_name: Option<Arc<str>>,
        schema: Arc<SchemaText>,
    },
    /// Finds the schema that a message was written with.
    Read { topic: Arc<str>, id: SchemaId },
    /// Like `Read`, with Apicurio's own API.
    ReadArtifact { topic: Arc<str>, id: ApicurioId },
}

#[derive(Clone, Debug)]
pub(crate) struct LookupResult {
    pub(crate) schema: Arc<KnownSchema>,
    /// The schema to read the message as, if it differs from the writer schema.
    pub(crate) reader: Option<Arc<KnownSchema>>,
    /// How long the result may be cached. `None` means forever.
    pub(crate) ttl: Option<Duration>,
}

/// A failed lookup, with a description of the attempt if the error does not include one.
#[derive(Debug)]
pub(crate) struct LookupError {
    pub(crate) attempt: Option<String>,
    pub(crate) error: RegistryError,
}

#[derive(Debug)]
pub(crate) struct Registry {
    api: Api,
    settings: Settings,
    format: Format,
    /// Set if schemas are registered with Apicurio's own API instead of Confluent's.
    apicurio: Option<ApicurioFormat>,
    /// Set if the real registry must not be changed.
    scratch: Option<ScratchRegistry>,
    /// The subject associated with each topic, or `None` for a topic without one. This field and `known` use std
    /// mutexes, because they are never held across an await.
    associated: Mutex<Cache<Arc<str>, Option<String>>>,
    has_no_associations: AtomicBool,
    /// Interned schemas by ID, so that equal schemas share one address.
    known: Mutex<Cache<i32, Vec<Arc<KnownSchema>>>>,
}

impl Registry {
    pub(crate) fn new(api: Api, settings: Settings, format: Format) -> Self {
        Self {
            api,
            format,
            apicurio: None,
            scratch: ScratchRegistry::current(),
            associated: Mutex::new(Cache::new(settings.cache_size)),
            has_no_associations: AtomicBool::new(false),
            known: Mutex::new(Cache::new(settings.cache_size)),
            settings,
        }
    }

    /// Makes later reads use each message's writer schema.
    pub(crate) fn read_as_written(&mut self) {
        self.settings.read_as = None;
    }

    pub(crate) fn use_apicurio_api(&mut self, format: ApicurioFormat) {
        self.apicurio = Some(format);
    }

    pub(crate) fn settings(&self) -> &Settings {
        &self.settings
    }

    pub(crate) fn is_apicurio(&self) -> bool {
        self.api.client().is_apicurio()
    }

    pub(crate) fn schema_type(&self) -> SchemaType {
        self.format.schema_type
    }

    pub(crate) async fn answer(&self, request: &LookupRequest) -> Result<LookupResult, LookupError> {
        if let Some(scratch) = &self.scratch {
            let answer = self.answer_in_memory(scratch, request).await;
            if let Some(answer) = answer.transpose() {
                return answer.map_err(|error| LookupError { attempt: None, error });
            }
        }

        let artifacts = self.artifacts();
        match request {
            LookupRequest::Write {
                topic,
                record_name,
                schema,
            } => match self.apicurio {
                Some(format) => artifacts.for_writing(format, topic, schema).await,
                None => self.written_with(topic, record_name.as_deref(), schema).await,
            },
            LookupRequest::Read { topic, id } => self.read_with(topic, *id).await,
            LookupRequest::ReadArtifact { topic, id } => artifacts.for_reading(topic, *id).await,
        }
    }

    fn artifacts(&self) -> Artifacts<'_> {
        Artifacts {
            client: self.api.client(),
            settings: &self.settings,
            format: &self.format,
        }
    }

    /// Looks a schema up in the real registry, and waits up to `timeout` for another writer to register it.
    async fn await_registered(
        &self,
        topic: &Arc<str>,
        record_name: Option<&str>,
        own: &Arc<SchemaText>,
        timeout: Duration,
    ) -> Result<Option<Arc<KnownSchema>>, RegistryError> {
        let deadline = Instant::now() + timeout;
        loop {
            let found = match self.apicurio {
                Some(format) => self
                    .artifacts()
                    .find_registered(format, topic, own)
                    .await
                    .map(Arc::new),
                None => {
                    let subject = self.subject(topic, record_name).await?;
                    self.select_schema(&subject, own, &WriteWith::Known).await
                }
            };
            match found {
                Err(error) if error.is_missing() && Instant::now() < deadline => {
                    sleep(RECHECK_INTERVAL).await;
                }
                Err(error) if error.is_missing() => return Ok(None),
                found => return found.map(Some),
            }
        }
    }

    /// Resolves a lookup with the scratch registry. Returns `None` if the lookup should go to the real registry, which
    /// has the schema and is only read.
    async fn answer_in_memory(
        &self,
        scratch: &ScratchRegistry,
        request: &LookupRequest,
    ) -> Result<Option<LookupResult>, RegistryError> {
        let result = |schema: KnownSchema, reader| LookupResult {
            schema: Arc::new(schema),
            reader,
            ttl: None,
        };
        let (topic, id) = match request {
            LookupRequest::Write {
                topic,
                record_name,
                schema,
            } => {
                if !matches!(self.settings.write_with, WriteWith::Registered | WriteWith::Known) {
                    return Ok(None);
                }
                if let Some(timeout) = scratch.registration_timeout() {
                    let real = self.await_registered(topic, record_name.as_deref(), schema, timeout);
                    if let Some(real) = real.await.map_err(RegistryError::into_blocking)? {
                        return Ok(Some(result(Arc::unwrap_or_clone(real), None)));
                    }
                }
                return Ok(Some(result(scratch.register(schema)?, None)));
            }
            LookupRequest::Read { topic, id } => (topic, *id),
            LookupRequest::ReadArtifact { id, .. } => {
                let found = scratch.find(SchemaId::Id(id.number));
                return Ok(found.map(|schema| result(schema, None)));
            }
        };

        let Some(schema) = scratch.find(id) else {
            return Ok(None);
        };
        self.check_type(&schema.schema)?;

        let name = (self.format.record_name)(&schema);
        let mut reader = None;
        if self.settings.read_as.is_some()
            && let Some(subject) = self.subject_if_any(topic, name.as_deref()).await?
        {
            reader = match self.reader(&subject).await {
                // A missing schema is not an error here: the source has not written to the topic yet.
                Err(error) if error.is_missing() => None,
                found => found.map_err(RegistryError::into_blocking)?,
            };
        }
        let reader = reader.filter(|reader| reader.schema != schema.schema);
        Ok(Some(result(schema, reader)))
    }

    async fn written_with(
        &self,
        topic: &Arc<str>,
        record_name: Option<&str>,
        schema: &Arc<SchemaText>,
    ) -> Result<LookupResult, LookupError> {
        let language = self.language();
        let subject = self
            .subject(topic, record_name)
            .await
            .map_err(|error| LookupError {
                attempt: None,
                error: error.into_blocking(),
            })?;

        let doing = match &self.settings.write_with {
            WriteWith::Registered => format!("Error registering {language} schema"),
            WriteWith::Known => format!("Error retrieving {language} schema"),
            WriteWith::Fixed {
                id: SchemaId::Id(id), ..
            } => format!("Error retrieving schema ID {id}"),
            WriteWith::Fixed { .. } => "Error retrieving schema GUID".to_owned(),
            WriteWith::Latest { .. } => format!("Error retrieving latest version of {language} schema"),
            WriteWith::LatestWith(_) => "Error retrieving latest with metadata".to_owned(),
        };
        let schema = self
            .select_schema(&subject, schema, &self.settings.write_with)
            .await
            .map_err(|error| LookupError {
                attempt: Some(format!("{doing} under subject \"{subject}\"")),
                error: error.into_write_error(),
            })?;
        Ok(LookupResult {
            schema,
            reader: None,
            ttl: match self.settings.write_with {
                WriteWith::Latest { .. } | WriteWith::LatestWith(_) => self.settings.latest_ttl,
                WriteWith::Registered | WriteWith::Known | WriteWith::Fixed { .. } => None,
            },
        })
    }

    /// Returns the registered schema that `write_with` selects for values of `own`.
    async fn select_schema(
        &self,
        subject: &str,
        own: &Arc<SchemaText>,
        write_with: &WriteWith,
    ) -> Result<Arc<KnownSchema>, RegistryError> {
        let normalize = self.settings.normalize;
        let (mut described, text, strict) = match write_with {
            WriteWith::Registered => {
                let described = self.api.register(subject, own, normalize).await?;
                // Use the registry's normalized text. It may reorder the definitions, and messages must follow the new
                // order.
                let text = match &described.schema {
                    Some(_) if normalize => described.text()?,
                    _ => Arc::clone(own),
                };
                (described, text, None)
            }
            WriteWith::Known => {
                let described = self.api.find(subject, own, normalize, false).await?;
                (described, Arc::clone(own), None)
            }
            WriteWith::Fixed { id, strict } => {
                let mut described = match id {
                    SchemaId::Id(id) => self.api.by_id(*id, Some(subject)).await?,
                    SchemaId::Guid(guid) => self.api.by_guid(*guid).await?,
                };
                let text = described.text()?;
                described.id = match id {
                    SchemaId::Id(id) => Some(*id),
                    SchemaId::Guid(_) => self.api.find(subject, &text, false, false).await?.id,
                };
                (described, text, strict.then_some("id.compatibility.strict"))
            }
            WriteWith::Latest { strict } => {
                let described = self.api.latest(subject).await?;
                let text = described.text()?;
                (described, text, strict.then_some("latest.compatibility.strict"))
            }
            WriteWith::LatestWith(metadata) => {
                let described = self.api.latest_with(subject, metadata).await?;
                let text = described.text()?;
                (described, text, None)
            }
        };

        described.refuse_rules(Mode::Write)?;
        described.subject.get_or_insert_with(|| subject.to_owned());
        let known = self.known(&described, text).await?;
        if self.settings.id_in_header && known.guid.is_none() {
            return Err(RegistryError::Unusable(format!(
                "does not assign schema GUIDs, which `{}.schema.id.serializer=…HeaderSchemaIdSerializer` needs: remove that key",
                side(self.settings.role)
            )));
        }
        if let Some(key) = strict
            && known.schema.text != own.text
            && let Err(reason) = (self.format.can_read)(&known, own)
        {
            return Err(RegistryError::Unfit(format!(
                "Incompatible schema of type '{}'. Set {key}=false to disable this check. It cannot read data \
                 written with the record's schema: {reason}",
                known.schema.schema_type.name()
            )));
        }
        Ok(known)
    }

    async fn read_with(&self, topic: &Arc<str>, id: SchemaId) -> Result<LookupResult, LookupError> {
        let answer = self.written_as(topic, id).await;
        answer.map_err(|error| {
            let id = match id {
                SchemaId::Id(id) => format!("id {id}"),
                SchemaId::Guid(guid) => format!("GUID {}", uuid::Uuid::from_bytes(guid)),
            };
            LookupError {
                attempt: Some(format!(
                    "Error retrieving {} {} schema for {id} of topic \"{topic}\"",
                    self.language(),
                    side(self.settings.role)
                )),
                error,
            }
        })
    }

    async fn written_as(&self, topic: &Arc<str>, id: SchemaId) -> Result<LookupResult, RegistryError> {
        // If the subject depends on the record name, it can be determined only after the schema is fetched.
        let mut subject = None;
        if !self.settings.subjects.uses_record() {
            subject = self.subject_if_any(topic, None).await?;
        }

        let mut described = match id {
            SchemaId::Id(id) => self.api.by_id_of_message(id, subject.as_deref()).await?,
            SchemaId::Guid(guid) => self.api.by_guid(guid).await?,
        };
        described.refuse_rules(Mode::Read)?;
        let text = described.text()?;
        if let SchemaId::Id(id) = id {
            described.id = Some(id);
        }

        if subject.is_none() {
            let known = self.known(&described, Arc::clone(&text)).await?;
            let name = (self.format.record_name)(&known);
            subject = self.subject_if_any(topic, name.as_deref()).await?;
        }
        if let Some(subject) = &subject {
            self.find_version(&mut described, subject, &text).await?;
        }

        // If the schema is registered under the topic's subject, escalate a failure, because it affects the topic's
        // regular messages. Any other schema indicates a stray message, which may be skipped.
        let schema = match self.known(&described, text).await {
            Err(error) if described.version.is_some() => Err(error.into_blocking()),
            outcome => outcome,
        }?;

        let mut reader = None;
        if let Some(subject) = &subject {
            reader = self.reader(subject).await.map_err(RegistryError::into_blocking)?;
            if let Some(wanted) = reader.as_ref().and_then(|reader| reader.version) {
                let checked = self.refuse_migrations(subject, schema.version, wanted).await;
                checked.map_err(RegistryError::into_blocking)?;
            }
        }

        Ok(LookupResult {
            ttl: reader.as_ref().and(self.settings.latest_ttl),
            reader: reader.filter(|reader| reader.schema != schema.schema),
            schema,
        })
    }

    /// Fails if a migration rule applies between the versions `written` and `wanted`. The rule for migrating between
    /// two versions is stored in the later one. If `written` is `None`, version 1 is assumed.
    async fn refuse_migrations(
        &self,
        subject: &str,
        written: Option<i32>,
        wanted: i32,
    ) -> Result<(), RegistryError> {
        let written = written.unwrap_or(1);
        let mode = if written < wanted {
            Mode::Upgrade
        } else {
            Mode::Downgrade
        };
        for earlier in written.min(wanted)..written.max(wanted) {
            self.api.rules(subject, earlier + 1).await?.refuse(mode)?;
        }
        Ok(())
    }

    /// Looks up the schema's version under `subject` and stores it in `described`. There is no version if the message
    /// was written under another subject, for example for a different topic.
    async fn find_version(
        &self,
        described: &mut SchemaResponse,
        subject: &str,
        text: &SchemaText,
    ) -> Result<(), RegistryError> {
        if described.version.is_some() && described.subject.as_deref() == Some(subject) {
            return Ok(());
        }
        described.version = None;
        match self.api.find(subject, text, false, true).await {
            Ok(found) => {
                described.version = found.version;
                described.id = described.id.or(found.id);
                described.subject = described.subject.take().or(found.subject);
                Ok(())
            }
            Err(error) if error.is_transient() => Err(error),
            Err(_) => Ok(()),
        }
    }

    /// Returns the configured reader schema, or `None` to read messages with their writer schema.
    async fn reader(&self, subject: &str) -> Result<Option<Arc<KnownSchema>>, RegistryError> {
        let described = match &self.settings.read_as {
            Some(WriteWith::Latest { .. }) => self.api.latest(subject).await?,
            Some(WriteWith::LatestWith(metadata)) => self.api.latest_with(subject, metadata).await?,
            _ => return Ok(None),
        };
        described.refuse_rules(Mode::Read)?;
        let text = described.text()?;
        self.known(&described, text).await.map(Some)
    }

    fn check_type(&self, text: &SchemaText) -> Result<(), RegistryError> {
        let found = text.schema_type;
        let wanted = self.format.schema_type;
        if found != wanted {
            return Err(RegistryError::Unfit(format!(
                "the schema is of type {}, but this converter is for {}",
                found.name(),
                wanted.name()
            )));
        }
        Ok(())
    }

    async fn known(
        &self,
        described: &SchemaResponse,
        text: Arc<SchemaText>,
    ) -> Result<Arc<KnownSchema>, RegistryError> {
        self.check_type(&text)?;
        let known = KnownSchema {
            id: described.id.unwrap_or(-1),
            guid: described.guid(),
            referenced: self
                .api
                .resolve(&text.references, described.subject.as_deref())
                .await?,
            schema: text,
            version: described.version,
        };

        let mut all = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(same) = all.get(&known.id) {
            if let Some(same) = same.iter().find(|same| ***same == known) {
                return Ok(Arc::clone(same));
            }
            let known = Arc::new(known);
            same.push(Arc::clone(&known));
            return Ok(known);
        }
        let known = Arc::new(known);
        all.insert(known.id, vec![Arc::clone(&known)]);
        Ok(known)
    }

    /// Like `subject`, but returns `None` if no subject can be determined, because reading does not require one.
    async fn subject_if_any(
        &self,
        topic: &Arc<str>,
        record: Option<&str>,
    ) -> Result<Option<String>, RegistryError> {
        match self.subject(topic, record).await {
            Ok(subject) => Ok(Some(subject)),
            Err(error) if error.is_transient() => Err(error),
            Err(_) => Ok(None),
        }
    }

    async fn subject(&self, topic: &Arc<str>, record_name: Option<&str>) -> Result<String, RegistryError> {
        let naming = match &self.settings.subjects {
            Strategy::Plain(naming) => *naming,
            Strategy::Associated { fallback, cluster } => match self.association(topic, cluster).await? {
                Some(subject) => return Ok(subject),
                None => fallback.ok_or_else(|| {
                    RegistryError::Unfit(format!("No associated subject found for topic {topic}"))
                })?,
            },
        };
        naming
            .subject(topic, self.settings.role, record_name)
            .map_err(RegistryError::Unfit)
    }

    async fn association(&self, topic: &Arc<str>, cluster: &str) -> Result<Option<String>, RegistryError> {
        if self.has_no_associations.load(Ordering::Relaxed) {
            return Ok(None);
        }

        let cache = || self.associated.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(subject) = cache().get(topic) {
            return Ok(subject.clone());
        }

        let mut subjects = match self.api.associated(topic, cluster, self.settings.role).await {
            Ok(subjects) => subjects,
            // Fail instead of using the fallback subject, where consumers would not look for the schema.
            Err(error) if error.is_transient() || error.is_unauthorized() => return Err(error),
            Err(error) => {
                // Only Confluent's newest registry supports associations, so a missing endpoint is not logged.
                if !error.is_missing() {
                    warn!(error = %error, "cannot fetch topic associations from the schema registry");
                }
                self.has_no_associations.store(true, Ordering::Relaxed);
                return Ok(None);
            }
        };
        if subjects.len() > 1 {
            return Err(RegistryError::Unfit(format!(
                "Multiple associated subjects found for topic {topic}"
            )));
        }

        let subject = subjects.pop();
        cache().insert(Arc::clone(topic), subject.clone());
        Ok(subject)
    }

    /// Returns the format's name as it appears in Confluent's messages.
    fn language(&self) -> &'static str {
        match self.format.schema_type {
            SchemaType::Avro => "Avro",
            SchemaType::Json => "JSON",
            SchemaType::Protobuf => "Protobuf",
        }
    }
}
