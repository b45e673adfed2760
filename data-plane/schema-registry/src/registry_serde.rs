//! The registry's side of one converter: which schema a value is written with, and which one bytes were written with.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, stream};
use indexmap::IndexSet;
use tokio::time::Instant;
use towpath_connect::{ConfigMap, ConnectorError, ConverterRole, ErrorKind, Lookup, RawHeader, Result};

use crate::api::Api;
use crate::cache::Cache;
use crate::client::Client;
use crate::recent::{Kept, Key, Recent};
use crate::registry::{Answer, Failure, Question, Registry};
use crate::schema::{KnownSchema, SchemaText, SchemaType};
use crate::settings::{self, IdFrom, WriteWith};
use crate::subject::side;
use crate::wire::{self, Prefix};

/// For how long a refusal is repeated without asking again. Somebody may have mended the subject since.
const REFUSAL_HOLDS: Duration = Duration::from_secs(5);
/// How many questions may be open.
const MOST_QUESTIONS: usize = 10_000;
/// How many requests are on their way at once.
const QUESTIONS_AT_ONCE: usize = 32;

/// What only the converter knows of its schema language. Each is called once for an answer of the registry, never for a
/// record.
#[derive(Clone, Copy, Debug)]
pub struct Format {
    pub schema_type: SchemaType,
    /// The full name of the record (Avro), the first message (Protobuf) or the `title` (JSON Schema); `None` when it is
    /// no record. Subjects are named after it with `RecordNameStrategy` and `TopicRecordNameStrategy`.
    pub record_name: fn(&KnownSchema) -> Option<String>,
    /// Whether `reader` can read what is written with `writer`; if not, why. Asked with `use.latest.version` and
    /// `latest.compatibility.strict`.
    pub can_read: fn(reader: &KnownSchema, writer: &SchemaText) -> std::result::Result<(), String>,
}

/// A message taken apart.
#[derive(Clone, Debug)]
pub struct Payload {
    /// What it was written with.
    pub schema: Arc<KnownSchema>,
    /// What the configuration wants it to be read as (`use.latest.version`, `use.latest.with.metadata`); `None`: as it
    /// was written.
    pub reader: Option<Arc<KnownSchema>>,
    /// What the format itself wrote.
    pub bytes: Bytes,
    /// Protobuf only: the path of the message in its file, from the root.
    pub message_indexes: Vec<i32>,
}

/// The registry's side of one converter: subjects, ids, schemas, wire format, caches. Its methods never wait, except for
/// the future of [`RegistrySerde::lookup`].
#[derive(Debug)]
pub struct RegistrySerde {
    registry: Registry,
    /// The header that names the schema.
    header: Arc<str>,
    recent: Recent,
    settled: Cache<Question, Settled>,
    /// What nobody has asked the registry yet, or what it did not answer.
    open: IndexSet<Question>,
}

/// What came out of a question.
#[derive(Debug)]
struct Settled {
    outcome: Result<Answer, Refusal>,
    /// It holds from then on, so that each outcome is used at least once.
    first_used: Option<Instant>,
}

/// The registry said no.
#[derive(Clone, Debug)]
struct Refusal {
    kind: ErrorKind,
    message: Arc<str>,
}

impl RegistrySerde {
    /// # Errors
    /// `Config` with everything that is wrong with the keys of [`crate::config_keys`].
    pub fn new(config: &ConfigMap, role: ConverterRole, format: Format) -> Result<Self> {
        let (connection, settings) = settings::read(config, role)?;
        let api = Api::new(Client::new(connection)?);
        Ok(Self {
            header: format!("__{}_schema_id", side(role)).into(),
            recent: Recent::new(settings.remembered),
            settled: Cache::new(settings.remembered),
            open: IndexSet::new(),
            registry: Registry::new(api, settings, format),
        })
    }

    /// For converters whose configuration says with `use.latest.version` only how to write.
    #[must_use]
    pub fn reading_as_written(mut self) -> Self {
        self.registry.read_as_written();
        self
    }

    /// Whether records are written with a schema that the configuration names, and have to be compatible with it.
    pub fn checks_compatibility(&self) -> bool {
        matches!(
            self.registry.settings().write_with,
            WriteWith::Fixed { strict: true, .. } | WriteWith::Latest { strict: true }
        )
    }

    /// The schema to write with: `schema` itself, registered or looked up, or another one that the configuration names
    /// (`use.latest.version`, `use.schema.id` and others); the payload has to be written by the one that comes back.
    ///
    /// Cheap when `topic` and the address of `schema` are those of the last call, so keep the `Arc`. `record_name` is
    /// the full name of the record, `None` for anything else.
    ///
    /// # Errors
    /// `Retriable` when the registry has to be asked first: see [`RegistrySerde::lookup`]. `Data` or `Config` when it
    /// refused; the message has its words.
    pub fn writer_schema(
        &mut self,
        topic: &str,
        record_name: Option<&str>,
        schema: &Arc<SchemaText>,
    ) -> Result<Arc<KnownSchema>> {
        let key = Key::Schema(Arc::as_ptr(schema).addr());
        if let Some(answer) = self.recent.find(topic, key) {
            return Ok(Arc::clone(&answer.schema));
        }
        let question = Question::Write {
            topic: topic.into(),
            record_name: record_name.map(Into::into),
            schema: Arc::clone(schema),
        };
        self.settle(question, key).map(|answer| answer.schema)
    }

    /// Writes what comes before the payload into `out`, or a header into `headers`, as configured. `message_indexes`
    /// are for Protobuf; other formats give `None`.
    pub fn begin(
        &self,
        known: &KnownSchema,
        message_indexes: Option<&[i32]>,
        headers: &mut Vec<RawHeader>,
        out: &mut Vec<u8>,
    ) {
        match known.guid {
            Some(guid) if self.registry.settings().id_in_header => {
                let mut value = Vec::with_capacity(18);
                wire::write_guid(guid, message_indexes, &mut value);
                let value = Some(Bytes::from(value));
                // A record that was read from Kafka may have it already.
                if self.last_header(headers) != Some(&value) {
                    headers.push((Arc::clone(&self.header), value));
                }
            }
            _ => wire::write_id(known.id, message_indexes, out),
        }
    }

    /// The schema that a message was written with, and its payload, which is a slice of `bytes`.
    ///
    /// # Errors
    /// As [`RegistrySerde::writer_schema`]; `Data` also when there is no schema id.
    pub fn reader_schema(&mut self, topic: &str, headers: &[RawHeader], bytes: &Bytes) -> Result<Payload> {
        let prefix = self
            .prefix(headers, bytes)
            .map_err(|problem| ConnectorError::data(format!("Error deserializing schema ID: {problem}")))?;
        let key = Key::Id(prefix.id);
        let answer = match self.recent.find(topic, key) {
            Some(answer) => answer.clone(),
            None => {
                let question = Question::Read {
                    topic: topic.into(),
                    id: prefix.id,
                };
                self.settle(question, key)?
            }
        };
        Ok(Payload {
            schema: answer.schema,
            reader: answer.reader,
            bytes: bytes.slice(prefix.length..),
            message_indexes: prefix.message_indexes,
        })
    }

    /// Asks the registry every question that is open, at the same time: for `Converter::lookup`. The future may be
    /// dropped at any time.
    pub fn lookup(&mut self) -> Option<Lookup<'_>> {
        if self.open.is_empty() {
            return None;
        }
        Some(Box::pin(self.ask()))
    }

    async fn ask(&mut self) -> Result<()> {
        let registry = &self.registry;
        let asked: Vec<Question> = self.open.iter().cloned().collect();
        let mut answers = stream::iter(asked)
            .map(|question| async move {
                let outcome = registry.answer(&question).await;
                (question, outcome)
            })
            .buffer_unordered(QUESTIONS_AT_ONCE);
        let mut away = None;
        let mut is_wiser = false;
        while let Some((question, outcome)) = answers.next().await {
            let outcome = match outcome {
                Ok(answer) => Ok(answer),
                Err(failure) if failure.trouble.is_away() => {
                    away = Some(failure.trouble);
                    continue;
                }
                Err(Failure { attempt, trouble }) => Err(Refusal {
                    kind: trouble.kind(),
                    message: match attempt {
                        Some(attempt) => format!("{attempt}: {trouble}").into(),
                        None => trouble.to_string().into(),
                    },
                }),
            };
            is_wiser = true;
            self.open.swap_remove(&question);
            let settled = Settled {
                outcome,
                first_used: None,
            };
            self.settled.insert(question, settled);
        }
        match away {
            // Records before the one that lacks an answer can go on; it asks again when its turn comes.
            Some(trouble) if !is_wiser => {
                Err(ConnectorError::retriable("the schema registry does not answer").with_source(trouble))
            }
            _ => Ok(()),
        }
    }

    /// The answer if there is one; otherwise the question is remembered.
    fn settle(&mut self, question: Question, key: Key) -> Result<Answer> {
        let now = Instant::now();
        if let Some(settled) = self.settled.get(&question) {
            let first_used = *settled.first_used.get_or_insert(now);
            let holds_for = match &settled.outcome {
                Ok(answer) => answer.holds_for,
                Err(_) => Some(REFUSAL_HOLDS),
            };
            let until = holds_for.map(|holds_for| first_used + holds_for);
            if first_used == now || until.is_none_or(|until| now < until) {
                let answer = settled
                    .outcome
                    .clone()
                    .map_err(|refusal| ConnectorError::new(refusal.kind, &*refusal.message))?;
                let (Question::Write { topic, .. } | Question::Read { topic, .. }) = &question;
                let kept = Kept {
                    answer: answer.clone(),
                    until,
                    _schema: match &question {
                        Question::Write { schema, .. } => Some(Arc::clone(schema)),
                        Question::Read { .. } => None,
                    },
                };
                self.recent.keep(Arc::clone(topic), key, kept);
                return Ok(answer);
            }
        }
        // Beyond this they are asked later: their records are converted again anyway.
        if self.open.len() < MOST_QUESTIONS {
            self.open.insert(question);
        }
        Err(ConnectorError::retriable("the schema registry has to be asked"))
    }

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

    /// The value of the last header that names a schema.
    fn last_header<'a>(&self, headers: &'a [RawHeader]) -> Option<&'a Option<Bytes>> {
        let mut from_last = headers.iter().rev();
        let (_, value) = from_last.find(|(name, _)| *name == self.header)?;
        Some(value)
    }
}
