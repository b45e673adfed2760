//! SimpleHeaderConverter, the default header converter. It writes headers as text and infers their type when reading.

mod align;
mod infer;
mod scalar;
pub(crate) mod text;
mod tokens;

use std::borrow::Cow;

use bytes::Bytes;
use bytestring::ByteString;
use towpath_connect::{
    ConfigDef, ConfigMap, HeaderConverter, Result, Schema, SchemaAndValue, SchemaRef, Type, Value,
};

use infer::Inference;

/// Converts header values to and from text.
#[derive(Debug)]
pub struct SimpleHeaderConverter {
    inference: Inference,
}

pub(super) fn config_def() -> ConfigDef {
    ConfigDef::new()
}

impl SimpleHeaderConverter {
    /// Creates the converter, which has no configuration keys.
    ///
    /// # Errors
    /// Never fails. The `Result` matches the other converters' constructors.
    pub fn new(_config: &ConfigMap) -> Result<Self> {
        Ok(Self {
            inference: Inference::new(),
        })
    }
}

impl HeaderConverter for SimpleHeaderConverter {
    fn from_connect_header(
        &mut self,
        _topic: &str,
        _header: &str,
        schema: Option<&SchemaRef>,
        value: &Value,
    ) -> Result<Option<Bytes>> {
        Ok(match value {
            Value::Null => None,
            Value::String(text) => Some(text.clone().into_bytes()),
            other => Some(text::format_value(schema, other).into()),
        })
    }

    fn to_connect_header(
        &mut self,
        _topic: &str,
        _header: &str,
        bytes: Option<&Bytes>,
    ) -> Result<SchemaAndValue> {
        let Some(bytes) = bytes else {
            return Ok(SchemaAndValue::default());
        };
        let text = readable(bytes);
        if text.is_empty() {
            return Ok(string(text));
        }
        Ok(self.inference.infer(&text).unwrap_or_else(|| string(text)))
    }

    fn is_stateless(&self) -> bool {
        true
    }
}

fn string(text: ByteString) -> SchemaAndValue {
    SchemaAndValue {
        schema: Some(Schema::required(Type::String)),
        value: Value::String(text),
    }
}

/// Decodes the bytes as UTF-8. Invalid sequences become U+FFFD.
fn readable(bytes: &Bytes) -> ByteString {
    ByteString::try_from(bytes.clone()).unwrap_or_else(|_| match String::from_utf8_lossy(bytes) {
        Cow::Borrowed(text) => text.into(),
        Cow::Owned(text) => text.into(),
    })
}

#[cfg(test)]
mod tests;
