//! Encodes records in two steps. Each record is encoded as rows on arrival, so that a bad record fails individually.
//! The rows are assembled into a file only during the upload, so that open objects need no compressor or column
//! buffers.

mod avro;
mod encoder;
mod envelope;
mod lines;
mod parquet;
mod plain_json;

pub(crate) use encoder::{Layout, Row};
pub(crate) use lines::Compression;

use std::cmp::Ordering;
use std::sync::Arc;

use towpath_builtins::converters::SimpleHeaderConverter;
use towpath_connect::{
    ConfigKey, ConfigMap, ConnectRecord, ConnectorError, HeaderConverter, Result, Schema, SchemaBuilder,
    SchemaRef, SinkRecord, Struct, Type, Value,
};
use towpath_connector_kit::SettingError;
use towpath_connector_kit::key::{choice, flag, text};

use crate::keys::Flavour;
use crate::projection;
use crate::settings::Values;
use encoder::Encoder;
use envelope::Envelope;

/// Assembles rows into one file. The output depends only on the rows, not on when `take` is called.
pub(crate) trait FileWriter: Send {
    fn push(&mut self, row: &[u8]) -> Result<()>;
    /// Removes and returns the output produced so far.
    fn take(&mut self) -> Vec<u8>;
    /// Ends the file and returns the remaining output.
    fn finish(self: Box<Self>) -> Result<Vec<u8>>;
}

#[derive(Clone, Copy)]
pub(crate) enum Tombstones {
    Fail,
    Ignore,
    Report,
    Write,
}

pub(crate) struct Encoders {
    pub(crate) tombstones: Tombstones,
    content: Content,
}

enum Content {
    Confluent(Box<Parts>),
    Aiven(Box<Envelope>),
}

/// The encoders for Confluent's formats, which write values, keys and headers to separate objects.
struct Parts {
    values: Encoder,
    /// From `schema.compatibility`: whether older (`Less`) or newer versions are projected onto the open object's
    /// schema.
    projected: Option<Ordering>,
    keys: Option<Encoder>,
    headers: Option<Headers>,
}

struct Headers {
    encoder: Encoder,
    entry: SchemaRef,
    list: SchemaRef,
    /// The schema of the struct that wraps the header list. Only the JSON format uses one.
    envelope: Option<SchemaRef>,
    to_text: SimpleHeaderConverter,
}

pub(crate) fn keys(flavour: Flavour) -> Vec<ConfigKey> {
    let confluent = vec![
        ConfigKey::string("format.class").high().doc(encoder::CLASSES),
        choice("schema.compatibility", &["NONE", "BACKWARD", "FORWARD", "FULL"])
            .doc("Which versions of a schema can share an object."),
        choice("behavior.on.null.values", &["fail", "ignore", "write"]).doc("What to do with tombstones."),
        flag("report.null.values.to.dlq", true).doc("Whether ignored tombstones become dead letters."),
        flag("store.kafka.keys", false).doc("Also write objects of keys."),
        flag("store.kafka.headers", false).doc("Also write objects of headers."),
        text("keys.format.class", "AvroFormat")
            .doc("The format of key objects, if `store.kafka.keys` is set."),
        text("headers.format.class", "AvroFormat")
            .doc("The format of header objects, if `store.kafka.headers` is set."),
    ];
    [
        flavour.pick([confluent, encoder::keys()].concat(), envelope::keys()),
        lines::keys(flavour),
    ]
    .concat()
}

impl Encoders {
    pub(crate) fn read(values: &Values<'_>) -> Result<Self, SettingError> {
        if values.flavour == Flavour::Aiven {
            return Ok(Self {
                tombstones: Tombstones::Write,
                content: Content::Aiven(Box::new(Envelope::read(values)?)),
            });
        }

        let optional = |part| {
            values
                .flag(&format!("store.kafka.{part}"))
                .then(|| Encoder::read(values, Some(part)))
                .transpose()
        };
        let parts = Parts {
            values: Encoder::read(values, None)?,
            projected: match values.word("schema.compatibility").as_str() {
                "backward" | "full" => Some(Ordering::Less),
                "forward" => Some(Ordering::Greater),
                _ => None,
            },
            keys: optional("keys")?,
            headers: optional("headers")?
                .map(|encoder| Headers::new(encoder).expect("the schema and settings are constant")),
        };

        let tombstones = match values.word("behavior.on.null.values").as_str() {
            "write" if parts.keys.is_none() => {
                return Err(SettingError::new(
                    "store.kafka.keys",
                    "must be `true` when `behavior.on.null.values` is `write`",
                ));
            }
            "write" => Tombstones::Write,
            "ignore" if values.flag("report.null.values.to.dlq") => Tombstones::Report,
            "ignore" => Tombstones::Ignore,
            _ => Tombstones::Fail,
        };

        Ok(Self {
            tombstones,
            content: Content::Confluent(Box::new(parts)),
        })
    }

    /// Encodes a record as one row per object (value, key, headers). `open` is the layout of the open value object, if
    /// any.
    pub(crate) fn encode(&mut self, record: &SinkRecord, open: Option<&Layout>) -> Result<Vec<Row>> {
        match &mut self.content {
            Content::Confluent(parts) => {
                parts.encode(&record.record, open.and_then(|layout| layout.schema.as_ref()))
            }
            Content::Aiven(envelope) => Ok(vec![envelope.encode(record)?]),
        }
    }
}

impl Parts {
    fn encode(&mut self, record: &ConnectRecord, open: Option<&SchemaRef>) -> Result<Vec<Row>> {
        let mut rows = Vec::new();
        if !record.value.is_null() {
            let schema = record.value_schema.as_ref();
            rows.push(
                match self
                    .projected
                    .and_then(|wanted| projection::to_version(&record.value, schema?, open?, wanted))
                {
                    Some(value) => self.values.encode(open, &value)?,
                    None => self.values.encode(schema, &record.value)?,
                },
            );
        }

        if let Some(keys) = &mut self.keys {
            let row = keys.encode(record.key_schema.as_ref(), &record.key);
            rows.push(row.map_err(|cause| {
                ConnectorError::new(cause.kind(), "the key does not fit `keys.format.class`")
                    .with_source(cause)
            })?);
        }
        if let Some(headers) = &mut self.headers {
            rows.push(headers.encode(record)?);
        }
        Ok(rows)
    }
}

impl Headers {
    fn new(encoder: Encoder) -> Result<Self> {
        let entry = SchemaBuilder::new_struct()
            .field("key", Schema::required(Type::String))
            .field("value", Schema::optional(Type::String))
            .build()?;
        let list = SchemaBuilder::array(Arc::clone(&entry)).build()?;
        let envelope = SchemaBuilder::new_struct()
            .field("headers", Arc::clone(&list))
            .build()?;
        Ok(Self {
            envelope: encoder.is_json().then_some(envelope),
            encoder,
            list,
            entry,
            to_text: SimpleHeaderConverter::new(&ConfigMap::new())?,
        })
    }

    fn encode(&mut self, record: &ConnectRecord) -> Result<Row> {
        let mut entries = Vec::new();
        for header in record.headers.iter() {
            let text = self.to_text.from_connect_header(
                &record.topic,
                &header.key,
                header.schema.as_ref(),
                &header.value,
            )?;
            let value = text.map_or(Value::Null, |text| {
                Value::string(&*String::from_utf8_lossy(&text))
            });
            entries.push(Value::Struct(Struct::of(
                Arc::clone(&self.entry),
                vec![Value::string(&*header.key), value],
            )?));
        }

        let list = Value::Array(entries);
        match &self.envelope {
            Some(schema) => {
                let envelope = Struct::of(Arc::clone(schema), vec![list])?;
                self.encoder.encode(Some(schema), &Value::Struct(envelope))
            }
            None => self.encoder.encode(Some(&self.list), &list),
        }
    }
}

/// Converts a [`FileWriter`] error. Writers get validated rows and write to memory, so any error is a bug.
fn unwritable(cause: impl std::error::Error + Send + Sync + 'static) -> ConnectorError {
    ConnectorError::bug("could not encode an object").with_source(cause)
}
