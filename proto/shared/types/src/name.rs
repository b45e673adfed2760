//! Connector names. As in Kafka Connect, a name is any non-empty string without control characters.

use std::borrow::Borrow;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// A validated connector name. It is reference-counted, because it is cloned into every unit, assignment and log line.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct ConnectorName(Arc<str>);

/// An invalid connector name. `Display` is Kafka Connect's wording for the part after `Invalid value <v> for
/// configuration name: `.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    #[error("String may not be empty")]
    Empty,
    #[error("String may not contain control sequences but had the following ASCII chars: {}", join(.codes))]
    ControlCharacters { codes: Vec<u32> },
}

impl ConnectorName {
    /// Validates the name without trimming it. Where Kafka Connect trims names, the caller must do so first.
    pub fn new(name: impl AsRef<str>) -> Result<Self, NameError> {
        let name = name.as_ref();
        if name.is_empty() {
            return Err(NameError::Empty);
        }
        let codes: Vec<u32> = name.chars().filter(|c| c.is_control()).map(u32::from).collect();
        if codes.is_empty() {
            Ok(Self(name.into()))
        } else {
            Err(NameError::ControlCharacters { codes })
        }
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

fn join(codes: &[u32]) -> String {
    codes.iter().map(u32::to_string).collect::<Vec<_>>().join(", ")
}

impl FromStr for ConnectorName {
    type Err = NameError;

    fn from_str(name: &str) -> Result<Self, NameError> {
        Self::new(name)
    }
}

impl TryFrom<String> for ConnectorName {
    type Error = NameError;

    fn try_from(name: String) -> Result<Self, NameError> {
        Self::new(name)
    }
}

impl From<ConnectorName> for String {
    fn from(name: ConnectorName) -> Self {
        name.0.as_ref().to_owned()
    }
}

impl AsRef<str> for ConnectorName {
    fn as_ref(&self) -> &str {
        &self.0
    }
}

/// A name is ordered and hashed like its string, so maps keyed by name can be queried with a `&str`.
impl Borrow<str> for ConnectorName {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for ConnectorName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for ConnectorName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connector_name_may_contain_spaces_slashes_quotes_and_unicode() {
        for name in [
            "orders",
            " lead",
            "with/slash",
            "with%percent",
            "a b",
            "q\"uote",
            "über",
            "日本",
            "a\\b",
        ] {
            assert_eq!(ConnectorName::new(name).unwrap().as_str(), name);
        }
    }

    #[test]
    fn empty_name_is_rejected_with_the_kafka_connect_message() {
        assert_eq!(
            ConnectorName::new("").unwrap_err().to_string(),
            "String may not be empty"
        );
    }

    #[test]
    fn name_with_control_characters_is_rejected_with_their_codes() {
        let error = ConnectorName::new("a\u{7}b\u{1b}").unwrap_err();
        assert_eq!(
            error.to_string(),
            "String may not contain control sequences but had the following ASCII chars: 7, 27"
        );
        assert!(
            ConnectorName::new("c1\u{85}").is_err(),
            "ISO control characters reach up to 159"
        );
    }

    #[test]
    fn connector_name_is_validated_on_deserialization() {
        assert!(serde_json::from_str::<ConnectorName>(r#""orders""#).is_ok());
        assert!(serde_json::from_str::<ConnectorName>(r#""""#).is_err());
    }
}
