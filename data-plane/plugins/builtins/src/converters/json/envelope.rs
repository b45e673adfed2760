//! Parses a JSON message into a value and its schema. The message is schemaless, has a `schema`/`payload` envelope, or
//! uses the fixed schema from `schema.content`.

use bytes::Bytes;
use bytestring::ByteString;
use towpath_connect::{
    ConnectorError, ConverterRole, NullDefaults, Result, SchemaAndValue, SchemaRef, Value,
};
use towpath_json::{Cursor, Kind, ReadError, schemaless};

use super::directed::Directed;
use super::layout::{MapLayout, StructLayout};
use super::prefixes::Prefixes;
use super::schema_cache::SchemaCache;
use super::schema_reader::SchemaParser;
use super::settings::Settings;

const SCHEMA: &str = "schema";
const PAYLOAD: &str = "payload";
/// The error message for invalid JSON. The syntax error is attached as the cause.
pub(super) const INVALID_JSON: &str =
    "Converting byte[] to Kafka Connect data failed due to serialization error: ";

/// Parses JSON messages and caches their schemas and layouts.
#[derive(Debug)]
pub(super) struct Reader {
    form: Form,
    null_defaults: NullDefaults,
    schemas: SchemaCache,
    prefixes: Prefixes,
    parser: SchemaParser,
    role: ConverterRole,
}

/// The expected format of a message.
#[derive(Debug)]
enum Form {
    Schemaless(MapLayout),
    Envelope,
    /// A bare payload with this schema.
    Fixed(SchemaRef),
}

type Read<T> = std::result::Result<T, ReadError>;

impl Reader {
    pub(super) fn new(settings: &Settings) -> Result<Self> {
        let null_defaults = settings.null_defaults;
        let content = settings.schema_content.as_deref().unwrap_or_default();
        let form = if !settings.schemas_enable {
            Form::Schemaless(MapLayout::default())
        } else if content.is_empty() {
            Form::Envelope
        } else {
            fixed_schema(content, null_defaults)?.map_or(Form::Envelope, Form::Fixed)
        };
        Ok(Self {
            form,
            null_defaults,
            schemas: SchemaCache::new(settings.schemas_cache_size),
            prefixes: Prefixes::new(settings.active_schemas),
            parser: SchemaParser::new(null_defaults),
            role: settings.role,
        })
    }

    /// The fast path for an envelope that starts with its topic's cached prefix. Returns `None` if the message differs or
    /// is invalid. Call it before [`Self::read`].
    pub(super) fn read_with_cached_prefix(&mut self, topic: &str, bytes: &Bytes) -> Option<SchemaAndValue> {
        if !matches!(self.form, Form::Envelope) {
            return None;
        }

        self.prefixes.select(topic);
        let prefix = self.prefixes.current()?;
        if !bytes.starts_with(&prefix.text) {
            return None;
        }

        let text = ByteString::try_from(bytes.slice(prefix.text.len()..)).ok()?;
        // `text` starts in the middle of the message, so `at(0)` undoes the skipping of a byte order mark.
        let payload = Cursor::new(&text).at(0);
        let schema = prefix.schema.as_ref();
        let read = |layout: &StructLayout| {
            let mut cursor = payload.clone();
            let value = layout.read(&mut cursor, self.null_defaults)?;
            cursor.eat(b'}').then_some(value)
        };
        let value = match prefix.layout.as_ref().and_then(read) {
            Some(value) => value,
            None => self.payload(&mut payload.clone(), schema)?,
        };

        Some(SchemaAndValue {
            schema: schema.cloned(),
            value,
        })
    }

    pub(super) fn read(&mut self, text: &ByteString) -> Result<SchemaAndValue> {
        let mut cursor = Cursor::new(text);
        let read = match &mut self.form {
            Form::Schemaless(layout) => schemaless_root(&mut cursor, layout),
            Form::Fixed(schema) => fixed_root(&mut cursor, schema, self.null_defaults),
            Form::Envelope => match self.canonical_envelope(&mut cursor) {
                Some(read) => return Ok(read),
                None => self.any_envelope(&mut Cursor::new(text)),
            },
        };
        read.map_err(|error| match error {
            ReadError::Data(error) => error,
            ReadError::Syntax(cause) => ConnectorError::data(INVALID_JSON).with_source(cause),
        })
    }

    /// Reads an envelope with exactly `schema` followed by `payload` in one pass. Returns `None` for any other shape,
    /// or on an error.
    fn canonical_envelope(&mut self, cursor: &mut Cursor<'_>) -> Option<SchemaAndValue> {
        if !cursor.eat(b'{') || cursor.member_name().ok()? != SCHEMA {
            return None;
        }
        cursor.skip_blanks();
        let schema = self.schema(cursor).ok()?;
        if !cursor.eat(b',') || cursor.member_name().ok()? != PAYLOAD {
            return None;
        }
        let prefix = cursor.since(0);
        let value = self.payload(cursor, schema.as_ref())?;
        self.prefixes.note_miss(prefix, schema.as_ref());
        Some(SchemaAndValue { schema, value })
    }

    /// Reads the payload and the end of its envelope.
    fn payload(&self, cursor: &mut Cursor<'_>, schema: Option<&SchemaRef>) -> Option<Value> {
        let value = Directed::new(cursor, self.null_defaults).value(schema).ok()?;
        cursor.eat(b'}').then_some(value)
    }

    /// Reads an envelope whose members may be in any order or repeated. The last occurrence of a name wins.
    fn any_envelope(&mut self, cursor: &mut Cursor<'_>) -> Read<SchemaAndValue> {
        let kind = if cursor.is_blank() {
            Kind::Missing
        } else {
            cursor.kind()?
        };

        let mut schema_at = None;
        let mut payload_at = None;
        let mut others = false;
        match kind {
            Kind::Missing => {}
            Kind::Object => cursor.object::<ReadError>(|cursor, name| {
                match name.as_ref() {
                    SCHEMA => schema_at = Some(cursor.position()),
                    PAYLOAD => payload_at = Some(cursor.position()),
                    _ => others = true,
                }
                Ok(cursor.skip()?)
            })?,
            _ => {
                cursor.skip()?;
                cursor.check_root_ended(kind)?;
            }
        }

        let (Some(schema_at), Some(payload_at), false) = (schema_at, payload_at, others) else {
            return Err(no_envelope(self.role).into());
        };

        let mut schema_cursor = cursor.at(schema_at);
        schema_cursor.skip_blanks();
        let schema = self.schema(&mut schema_cursor)?;
        let value = Directed::new(&mut cursor.at(payload_at), self.null_defaults).value(schema.as_ref())?;
        Ok(SchemaAndValue { schema, value })
    }

    /// Reads the schema at the cursor, using the cache if possible.
    fn schema(&mut self, cursor: &mut Cursor<'_>) -> Read<Option<SchemaRef>> {
        if let Some((length, schema)) = self.schemas.last_in(cursor.rest()) {
            cursor.advance(length);
            return Ok(Some(schema));
        }

        let start = cursor.position();
        cursor.skip()?;
        let text = cursor.since(start);
        if let Some(schema) = self.schemas.get(text) {
            return Ok(Some(schema));
        }

        // Parse a copy of the text, because a cached schema's default value would otherwise keep the message's whole
        // fetch buffer alive. The original is needed only to report an error's position.
        let null_defaults = self.null_defaults;
        let schema = self
            .parser
            .read(&mut Cursor::new(&text.into()))
            .or_else(|_| SchemaParser::new(null_defaults).read(&mut cursor.at(start)))?;
        if let Some(schema) = &schema {
            self.schemas.put(text, schema);
            self.prefixes.note_parse();
        }
        Ok(schema)
    }
}

/// Builds Kafka Connect's error for a missing envelope, with a hint on where to set `schemas.enable`. Many users set
/// that key on the connector in a way that has no effect.
fn no_envelope(role: ConverterRole) -> ConnectorError {
    let role = role.name();
    ConnectorError::data(format!(
        "JsonConverter with schemas.enable requires \"schema\" and \"payload\" fields and may not contain additional \
         fields. If you are trying to deserialize plain JSON data, set schemas.enable=false in your converter \
         configuration. Set `{role}.converter.schemas.enable` in the worker configuration, or in the connector \
         configuration together with `{role}.converter`; without that key, the connector's setting has no effect."
    ))
}

fn schemaless_root(cursor: &mut Cursor<'_>, layout: &mut MapLayout) -> Read<SchemaAndValue> {
    if let Some(map) = layout.read(&mut cursor.clone()) {
        let value = Value::Map(map);
        return Ok(SchemaAndValue { schema: None, value });
    }
    if cursor.is_blank() {
        return Ok(SchemaAndValue::default());
    }
    let kind = cursor.kind()?;
    let value = schemaless::read(cursor)?;
    cursor.check_root_ended(kind)?;
    layout.learn(&value);
    Ok(SchemaAndValue { schema: None, value })
}

fn fixed_root(
    cursor: &mut Cursor<'_>,
    schema: &SchemaRef,
    null_defaults: NullDefaults,
) -> Read<SchemaAndValue> {
    let kind = if cursor.is_blank() {
        Kind::Missing
    } else {
        cursor.clone().skip()?;
        cursor.kind()?
    };
    let value = Directed::new(cursor, null_defaults).value_of_kind(schema, kind)?;
    cursor.check_root_ended(kind)?;
    Ok(SchemaAndValue {
        schema: Some(SchemaRef::clone(schema)),
        value,
    })
}

fn fixed_schema(content: &str, null_defaults: NullDefaults) -> Result<Option<SchemaRef>> {
    let text = ByteString::from(content);
    let mut cursor = Cursor::new(&text);
    SchemaParser::new(null_defaults)
        .read(&mut cursor)
        .map_err(|error| match error {
            ReadError::Data(error) => error,
            ReadError::Syntax(cause) => ConnectorError::data(
                "Failed to parse schema in converter config due to serialization error: ",
            )
            .with_source(cause),
        })
}
