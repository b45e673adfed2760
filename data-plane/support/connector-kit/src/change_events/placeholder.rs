//! Recognizes Debezium's placeholder for a large (TOAST) PostgreSQL value that an update did not change.

use std::sync::LazyLock;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE};
use md5::{Digest as _, Md5};
use towpath_connect::Value;

/// The default of `unavailable.value.placeholder`.
pub const UNCHANGED: &str = "__debezium_unavailable_value";

static DEFAULT: LazyLock<Placeholder> = LazyLock::new(|| Placeholder::from_bytes(UNCHANGED.into()));

/// A source's placeholder, in the forms that it takes for the different column types.
#[derive(Clone, Debug)]
pub struct Placeholder {
    bytes: Vec<u8>,
    text: String,
    /// The other texts that stand for it.
    encodings: Vec<String>,
}

impl Placeholder {
    /// Parses the value of `unavailable.value.placeholder`, which is text, or `hex:` and bytes. Returns `None` if it is
    /// empty.
    pub fn from_setting(setting: &str) -> Option<Self> {
        let decoded = setting
            .strip_prefix("hex:")
            .and_then(|digits| hex::decode(digits).ok());
        let bytes = decoded.unwrap_or_else(|| setting.into());
        (!bytes.is_empty()).then(|| Self::from_bytes(bytes))
    }

    fn from_bytes(bytes: Vec<u8>) -> Self {
        let text = String::from_utf8_lossy(&bytes).into_owned();
        let uuid = uuid::Builder::from_md5_bytes(Md5::digest(&bytes).into()).into_uuid();

        let mut encodings = vec![
            // The element of an array of UUIDs.
            uuid.to_string(),
            // An `hstore` as JSON.
            serde_json::json!({ &text: &text }).to_string(),
            // Bytes under `binary.handling.mode`, or in JSON without schemas.
            hex::encode(&bytes),
            STANDARD.encode(&bytes),
            URL_SAFE.encode(&bytes),
        ];
        encodings.dedup();

        Self {
            bytes,
            text,
            encodings,
        }
    }

    /// The form that it takes in a string field.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Whether a value is this placeholder, in any of its forms.
    #[inline]
    pub fn matches(&self, value: &Value) -> bool {
        match value {
            Value::String(text) => {
                **text == *self.text || self.encodings.iter().any(|encoding| **text == **encoding)
            }
            Value::Bytes(bytes) => *bytes == self.bytes,
            Value::Map(map) => {
                map.len() == 1 && map.get(&self.text).and_then(Value::as_str) == Some(&self.text)
            }
            Value::Array(elements) => {
                // In an array of integers or dates, the placeholder's bytes are the elements.
                let numbers = self.bytes.iter().map(|byte| Some(i64::from(byte.cast_signed())));
                matches!(&elements[..], [only] if self.matches(only))
                    || elements.iter().map(Value::as_integer).eq(numbers)
            }
            _ => false,
        }
    }
}

/// Whether a value is the default placeholder, in any of its forms.
#[inline]
pub fn is_placeholder(value: &Value) -> bool {
    DEFAULT.matches(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn custom_placeholder_is_recognized_in_every_form() {
        let forms = [
            "abc".into(),
            "YWJj".into(),
            "616263".into(),
            r#"{"abc":"abc"}"#.into(),
            Value::Bytes("abc".into()),
            Value::Array(vec!["abc".into()]),
            Value::Array(vec!["90015098-3cd2-3fb0-9696-3f7d28e17f72".into()]),
            Value::Array([97, 98, 99].map(Value::Int32).to_vec()),
        ];

        for setting in ["abc", "hex:616263"] {
            let placeholder = Placeholder::from_setting(setting).unwrap();
            for form in &forms {
                assert!(placeholder.matches(form) && !is_placeholder(form), "{form:?}");
            }
            assert!(!placeholder.matches(&UNCHANGED.into()));
            assert!(!placeholder.matches(&Value::Array(Vec::new())));
        }
        assert!(Placeholder::from_setting("").is_none());
    }
}
