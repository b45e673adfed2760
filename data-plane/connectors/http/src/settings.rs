//! Parses a configuration into the components of a task. Each component reads its own keys; no connections are made.

use std::sync::Arc;

use towpath_connect::config_def::Default;
use towpath_connect::{ConfigMap, ConnectorError, ParsedConfig, Password, Result};

use crate::body::Framing;
use crate::endpoint::Endpoint;
use crate::keys::Flavour;
use crate::message::Encoder;
use crate::reporter::Reporter;
use crate::retry::RetryPolicy;

pub(crate) struct Settings {
    pub(crate) encoder: Encoder,
    pub(crate) framing: Framing,
    pub(crate) endpoint: Arc<Endpoint>,
    pub(crate) retry: RetryPolicy,
    pub(crate) reporter: Reporter,
}

/// A configuration whose values are individually valid. Keys that only the other flavour defines read as empty.
pub(crate) struct Values<'a> {
    pub(crate) flavour: Flavour,
    pub(crate) given: &'a ConfigMap,
    pub(crate) parsed: ParsedConfig,
}

/// An invalid configuration key. The message never includes the value, because URLs and headers can contain secrets.
#[derive(Debug, PartialEq)]
pub(crate) struct KeyError {
    pub(crate) key: String,
    pub(crate) message: String,
}

impl KeyError {
    /// `rest` continues a sentence that begins with the key.
    pub(crate) fn new(key: &str, rest: impl std::fmt::Display) -> Self {
        Self {
            key: key.to_owned(),
            message: format!("`{key}` {rest}"),
        }
    }
}

impl Settings {
    pub(crate) fn parse(flavour: Flavour, config: &ConfigMap) -> Result<Self> {
        Self::read(&Values::parse(flavour, config)?).map_err(|problems| {
            let messages: Vec<String> = problems.into_iter().map(|problem| problem.message).collect();
            ConnectorError::config(messages.join("\n"))
        })
    }

    pub(crate) fn read(values: &Values<'_>) -> Result<Self, Vec<KeyError>> {
        match (
            Encoder::read(values),
            Endpoint::read(values),
            RetryPolicy::read(values),
        ) {
            (Ok(encoder), Ok(endpoint), Ok(retry)) => Ok(Self {
                encoder,
                framing: Framing::read(values),
                endpoint: Arc::new(endpoint),
                retry,
                reporter: Reporter::read(values),
            }),
            (encoder, endpoint, retry) => {
                let mut problems =
                    Vec::from_iter([encoder.err(), endpoint.err(), retry.err()].into_iter().flatten());
                // The encoder and the endpoint both read the address filter.
                problems.dedup();
                Err(problems)
            }
        }
    }
}

impl<'a> Values<'a> {
    pub(crate) fn parse(flavour: Flavour, given: &'a ConfigMap) -> Result<Self> {
        Ok(Self {
            flavour,
            given,
            parsed: flavour.keys().parse(given)?,
        })
    }

    /// The value of a string or a password.
    pub(crate) fn text(&self, key: &str) -> &str {
        self.parsed
            .password(key)
            .map_or(self.parsed.string(key), Password::expose)
    }

    pub(crate) fn optional(&self, key: &str) -> Option<&str> {
        Some(self.text(key)).filter(|text| !text.is_empty())
    }

    pub(crate) fn credential(&self, key: &str) -> Result<&str, KeyError> {
        self.optional(key)
            .ok_or_else(|| KeyError::new(key, "must be set for the chosen type of authentication"))
    }

    pub(crate) fn is(&self, key: &str, word: &str) -> bool {
        self.text(key).eq_ignore_ascii_case(word)
    }

    /// The value with its spaces and line breaks, which parsing removes.
    pub(crate) fn untrimmed(&self, key: &str) -> String {
        match self.flavour.keys().key(key).map(|key| &key.default) {
            Some(Default::Text(default)) => self.given.get(key).unwrap_or(default).to_owned(),
            Some(Default::Null | Default::Required) | None => String::new(),
        }
    }

    /// Splits the value of `key` at the separator configured in `separator_key`.
    pub(crate) fn split(&self, key: &str, separator_key: &str) -> Vec<&str> {
        // The Java connector's separators are patterns, so people write `\|`.
        match self.text(separator_key).trim_start_matches('\\') {
            "" => vec![self.text(key)],
            separator => self.text(key).split(separator).collect(),
        }
    }
}
