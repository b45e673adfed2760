//! StringConverter encodes a value as text in a configurable character set.

use bytes::Bytes;
use bytestring::ByteString;
use towpath_connect::config_def::{ConfigWarning, UnsupportedKey};
use towpath_connect::data::java_text;
use towpath_connect::{
    ConfigDef, ConfigKey, ConfigMap, ConnectorError, Converter, ConverterRole, Result, Schema,
    SchemaAndValue, SchemaRef, Type, Value, Width,
};

use super::charset::Charset;

const ENCODING: &str = "converter.encoding";
/// The encoding keys of Kafka's string serializer and deserializer. In Java they take precedence over [`ENCODING`].
const SERDE_ENCODINGS: [&str; 4] = [
    "key.serializer.encoding",
    "key.deserializer.encoding",
    "value.serializer.encoding",
    "value.deserializer.encoding",
];

/// Converts strings. Any other value is written in the format of Java's `toString`.
#[derive(Debug)]
pub struct StringConverter {
    encoding: String,
    /// The character set that `encoding` names. `None` if the name is unknown, in which case every record fails, as in
    /// Kafka Connect.
    charset: Option<Charset>,
    schema: SchemaRef,
}

pub(super) fn config_def() -> ConfigDef {
    let advice = format!("set `{ENCODING}` instead");
    let unsupported =
        SERDE_ENCODINGS.map(|key| UnsupportedKey::blocking(key, &advice).unless(&["UTF-8", "UTF8"]));
    unsupported
        .into_iter()
        .fold(ConfigDef::new(), ConfigDef::unsupported)
        .warn_with(unsupported_charset)
        .define(super::converter_type())
        .define(ConfigKey {
            width: Width::Medium,
            display_name: "Encoding".to_owned(),
            ..ConfigKey::string(ENCODING)
                .default("UTF-8")
                .high()
                .doc("The character set of the bytes in Kafka, by its Java name.")
        })
}

/// Warns about a character set that only Java supports, because every record would fail, and `errors.tolerance=all`
/// would skip them all.
fn unsupported_charset(config: &ConfigMap) -> Vec<ConfigWarning> {
    let name = config.get(ENCODING).map(str::trim);
    let is_unsupported =
        name.is_some_and(|name| Charset::from_name(name).is_none() && !name.starts_with("${"));
    let message = "every record would fail; use UTF-8, US-ASCII, ISO-8859-1, UTF-16, UTF-16BE or UTF-16LE";
    Vec::from_iter(is_unsupported.then(|| ConfigWarning::blocking(ENCODING, message)))
}

impl StringConverter {
    /// Creates a converter from its configuration.
    ///
    /// # Errors
    /// `Config` if the configuration is invalid.
    pub fn new(config: &ConfigMap, role: ConverterRole) -> Result<Self> {
        let encoding = super::parse(&config_def(), config, role)?
            .string(ENCODING)
            .to_owned();
        Ok(Self {
            charset: Charset::from_name(&encoding),
            encoding,
            schema: Schema::optional(Type::String),
        })
    }

    fn charset(&self, attempt: &str) -> Result<Charset> {
        self.charset.ok_or_else(|| {
            ConnectorError::data(attempt).with_source(ConnectorError::config(format!(
                "`{ENCODING}` is `{}`, which is not a supported character set; use for example `UTF-8`",
                self.encoding
            )))
        })
    }
}

impl Converter for StringConverter {
    fn from_connect(
        &mut self,
        _topic: &str,
        _schema: Option<&SchemaRef>,
        value: &Value,
    ) -> Result<Option<Bytes>> {
        let text = match value {
            Value::Null => return Ok(None),
            Value::String(text) => text.clone(),
            other => ByteString::from(java_text::to_string(other)),
        };
        let charset = self.charset("Failed to serialize to a string: ")?;
        Ok(Some(charset.encode(text)))
    }

    fn to_connect(&mut self, _topic: &str, bytes: Option<&Bytes>) -> Result<SchemaAndValue> {
        let value = match bytes {
            None => Value::Null,
            Some(bytes) => Value::String(self.charset("Failed to deserialize string: ")?.decode(bytes)),
        };
        Ok(SchemaAndValue {
            schema: Some(SchemaRef::clone(&self.schema)),
            value,
        })
    }

    fn is_stateless(&self) -> bool {
        true
    }
}
