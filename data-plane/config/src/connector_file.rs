//! Parses the connector files of a standalone worker. A file is a flat JSON object, the JSON body of a create request,
//! or Java properties. The format is detected from the content, not the file extension. JSON may have comments.

use indexmap::IndexMap;
use serde_json::value::RawValue;
use towpath_config_files::json_comments;
use towpath_config_files::properties::{self, PropertiesError};
use towpath_config_files::text::{self, DecodeError};
use towpath_types::{ConnectorConfig, TargetState};

const NAME: &str = "name";

/// Values are kept raw so that numbers keep their original spelling.
type Object = IndexMap<String, Box<RawValue>>;

/// A connector to create.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectorFile {
    pub name: String,
    /// The configuration, including `name`.
    pub config: ConnectorConfig,
    /// The state to create the connector in. `None` means RUNNING.
    pub initial_state: Option<TargetState>,
}

/// An invalid connector file.
#[derive(Debug, thiserror::Error)]
pub enum ConnectorFileError {
    #[error("Connector configuration at '{path}' is missing the mandatory 'name' configuration")]
    NoName { path: String },
    #[error("Connector name configuration in 'config' doesn't match the one specified in 'name' at '{path}'")]
    OtherName { path: String },
    #[error(
        "Connector configuration at '{path}' is JSON, but neither a flat object nor {{\"name\": …, \"config\": \
         {{…}}}}: every value must be a string, a number or a boolean"
    )]
    OtherJson { path: String },
    #[error(
        "Connector configuration at '{path}' has an unknown initial_state '{word}': must be one of {expected}"
    )]
    InitialState {
        path: String,
        word: String,
        expected: &'static str,
    },
    #[error("Connector configuration at '{path}' could not be read as text")]
    Encoding {
        path: String,
        #[source]
        source: DecodeError,
    },
    #[error("Connector configuration at '{path}' is malformed JSON")]
    Malformed {
        path: String,
        #[source]
        source: serde_json::Error,
    },
    #[error("Connector configuration at '{path}' could not be read as properties")]
    Properties {
        path: String,
        #[source]
        source: PropertiesError,
    },
}

/// Parses the content of a connector file. `path` is only used in error messages.
///
/// # Errors
/// When the content is not a valid connector definition.
pub fn parse(path: &str, content: &[u8]) -> Result<ConnectorFile, ConnectorFileError> {
    let undecodable = |source| ConnectorFileError::Encoding {
        path: path.to_owned(),
        source,
    };

    // A leading `{` means JSON, because no realistic property name starts with one.
    let as_properties = properties::decode(content).map_err(undecodable)?;
    if !json_comments::blanked(&as_properties)
        .trim_start()
        .starts_with('{')
    {
        return from_properties(path, &as_properties);
    }

    let json = json_comments::blanked(&text::decode(content).map_err(undecodable)?);
    let object: Object = serde_json::from_str(&json).map_err(|source| ConnectorFileError::Malformed {
        path: path.to_owned(),
        source,
    })?;
    match texts(&object) {
        Some(config) => flat(path, config),
        None => parse_create_request(path, &object),
    }
}

fn from_properties(path: &str, text: &str) -> Result<ConnectorFile, ConnectorFileError> {
    let entries = properties::parse(text).map_err(|source| ConnectorFileError::Properties {
        path: path.to_owned(),
        source,
    })?;
    flat(path, entries.into_iter().collect())
}

fn flat(path: &str, config: ConnectorConfig) -> Result<ConnectorFile, ConnectorFileError> {
    let name = config.get(NAME).ok_or_else(|| ConnectorFileError::NoName {
        path: path.to_owned(),
    })?;
    Ok(ConnectorFile {
        name: name.to_owned(),
        config,
        initial_state: None,
    })
}

/// Parses the body of a create request. Unknown fields are ignored.
fn parse_create_request(path: &str, object: &Object) -> Result<ConnectorFile, ConnectorFileError> {
    let config = object
        .get("config")
        .and_then(|config| serde_json::from_str::<Object>(config.get()).ok())
        .and_then(|config| texts(&config));
    let mut config = config.ok_or_else(|| ConnectorFileError::OtherJson {
        path: path.to_owned(),
    })?;

    let member = |name| object.get(name).and_then(|value| text(value)).flatten();
    let name = member(NAME).ok_or_else(|| ConnectorFileError::NoName {
        path: path.to_owned(),
    })?;
    match config.entry(NAME) {
        Some(own) if own != Some(name.as_str()) => {
            return Err(ConnectorFileError::OtherName {
                path: path.to_owned(),
            });
        }
        Some(_) => {}
        None => config.insert(NAME, name.as_str()),
    }

    let initial_state = member("initial_state")
        .map(|word| word.parse::<TargetState>())
        .transpose()
        .map_err(|unknown| ConnectorFileError::InitialState {
            path: path.to_owned(),
            word: unknown.word,
            expected: unknown.expected,
        })?;
    Ok(ConnectorFile {
        name,
        config,
        initial_state,
    })
}

/// Converts the object to a configuration. Returns `None` unless all values are scalars.
fn texts(object: &Object) -> Option<ConnectorConfig> {
    let entries: Option<Vec<(String, Option<String>)>> = object
        .iter()
        .map(|(key, value)| Some((key.clone(), text(value)?)))
        .collect();
    let mut config = ConnectorConfig::new();
    config.extend(entries?);
    Some(config)
}

/// Returns a scalar as text, keeping the spelling of numbers. `Some(None)` is JSON null.
fn text(value: &RawValue) -> Option<Option<String>> {
    let written = value.get();
    match written.chars().next()? {
        '{' | '[' => None,
        '"' => serde_json::from_str(written).ok().map(Some),
        _ if written == "null" => Some(None),
        _ => Some(Some(written.to_owned())),
    }
}
