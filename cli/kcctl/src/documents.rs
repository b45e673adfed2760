//! Reads connector documents from files, directories or standard input. A file holds one or more JSON or YAML
//! documents, or one configuration as Java properties.

mod error;
mod fields;
mod repeated;
mod strimzi;
mod walk;
mod yaml;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use towpath_config_files::{json_comments, properties, text};
use towpath_types::{ConnectorConfig, TargetState};

pub(crate) use self::error::DocumentError;
pub(crate) use self::walk::SOURCE_FILE;

const STDIN: &str = "-";
const STDIN_ORIGIN: &str = "standard input";
const CLASS: &str = "connector.class";
/// The fields that `describe` prints besides `name` and `config`. They are ignored without a warning.
const DESCRIBED: [&str; 9] = [
    "tasks",
    "type",
    "status",
    "implementation",
    "task_configs",
    "topics",
    "diagnostics",
    "health",
    "warnings",
];

#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Document {
    /// The file and position of the document, for messages.
    pub(crate) origin: String,
    pub(crate) name: Option<String>,
    pub(crate) config: ConnectorConfig,
    /// The state in which the connector is created. It does not affect an existing connector.
    pub(crate) initial_state: Option<TargetState>,
    /// The state that every `apply` enforces.
    pub(crate) state: Option<TargetState>,
    /// The name in the nearest [`SOURCE_FILE`].
    pub(crate) source: Option<String>,
    /// Whether the file is in a subdirectory of a given directory.
    pub(crate) is_nested: bool,
    /// The label `strimzi.io/cluster` of a `KafkaConnector`.
    pub(crate) strimzi_cluster: Option<String>,
}

/// Everything that was found in the given files and directories.
#[derive(Debug, Default)]
pub(crate) struct Input {
    pub(crate) documents: Vec<Document>,
    pub(crate) skipped: Vec<Skipped>,
    /// Messages about fields that are not honored.
    pub(crate) warnings: Vec<String>,
    /// The source names of the given directories.
    pub(crate) sources: BTreeSet<String>,
    /// The canonical paths of the directories that have each source name, including subdirectories.
    pub(crate) source_directories: BTreeMap<String, BTreeSet<PathBuf>>,
    /// The given paths that are not directories with a [`SOURCE_FILE`].
    pub(crate) without_source: Vec<PathBuf>,
}

/// A file, directory or document that is not applied.
#[derive(Debug)]
pub(crate) struct Skipped {
    pub(crate) origin: String,
    pub(crate) reason: String,
    pub(crate) may_hold: MayHold,
}

/// The connectors that a skipped file, directory or document may define. `--prune` must not delete them.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum MayHold {
    Nothing,
    Connector(String),
    Anything,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Syntax {
    Json,
    Yaml,
    Properties,
}

/// How a file was reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Found {
    /// The user named it, so any object in it counts as a connector.
    Named,
    InDirectory,
    /// A hidden file in a directory. Such files usually configure other tools.
    Hidden,
}

impl Input {
    /// Reads all documents in `files` up front, so that a malformed one is found before any is applied.
    pub(crate) fn read(&mut self, files: &[PathBuf]) -> Result<(), DocumentError> {
        for file in files {
            if file.as_os_str() == STDIN {
                self.parse(&read_stdin()?, STDIN_ORIGIN, None, Found::Named)?;
            } else if file.is_dir() {
                walk::read_directory(self, file)?;
                continue;
            } else {
                self.read_file(file, Found::Named)?;
            }
            self.without_source.push(file.clone());
        }
        Ok(())
    }

    pub(crate) fn skip(&mut self, origin: String, reason: impl Into<String>, may_hold: MayHold) {
        self.skipped.push(Skipped {
            origin,
            reason: reason.into(),
            may_hold,
        });
    }

    fn read_file(&mut self, path: &Path, found: Found) -> Result<(), DocumentError> {
        let (bytes, origin) = read_bytes(path)?;
        self.parse(&bytes, &origin, Syntax::from_path(path), found)
    }

    fn parse(
        &mut self,
        bytes: &[u8],
        origin: &str,
        syntax: Option<Syntax>,
        found: Found,
    ) -> Result<(), DocumentError> {
        let (parsed, repeated) = parse_values(&decode(bytes, origin, syntax)?, origin, syntax)?;
        let mut values = Vec::new();
        let before = self.documents.len();
        for value in parsed {
            flatten(value, &mut values);
        }
        if values.is_empty() {
            let origin = origin.to_owned();
            return Err(DocumentError::Empty { origin });
        }

        let several = values.len() > 1;
        for (number, value) in (1..).zip(values) {
            let origin = if several {
                format!("{origin}, document {number}")
            } else {
                origin.to_owned()
            };
            match value {
                Value::Object(members) => self.add(members, origin, found)?,
                _ if found == Found::Named => return Err(DocumentError::Shape { origin }),
                _ => self.skip_unrecognized(origin, found),
            }
        }

        if let Some(key) = repeated.filter(|_| found != Found::Hidden || self.documents.len() > before) {
            let reason = format!(
                "`{key}` is set more than once, so it may hold several connectors; only the last value applies"
            );
            self.skip(format!("part of {origin}"), reason, MayHold::Anything);
        }
        Ok(())
    }

    fn add(
        &mut self,
        members: Map<String, Value>,
        origin: String,
        found: Found,
    ) -> Result<(), DocumentError> {
        if members.contains_key(CLASS) {
            self.add_bare(&members, origin)
        } else if members.contains_key("apiVersion") && members.contains_key("kind") {
            strimzi::add(self, &members, origin)
        } else if members.get("cases").is_some_and(Value::is_array) {
            self.skip(origin, "it is a file for `kcctl test`", MayHold::Nothing);
            Ok(())
        } else if found != Found::Named && !resembles_connector(&members) {
            self.skip_unrecognized(origin, found);
            Ok(())
        } else if members.contains_key("config") {
            self.add_named(&members, origin)
        } else {
            self.add_bare(&members, origin)
        }
    }

    fn skip_unrecognized(&mut self, origin: String, found: Found) {
        // Unless the file is hidden, it could be a connector's file that was truncated or encrypted.
        let may_hold = if found == Found::Hidden {
            MayHold::Nothing
        } else {
            MayHold::Anything
        };
        self.skip(origin, "it has no `connector.class`", may_hold);
    }

    fn add_bare(&mut self, members: &Map<String, Value>, origin: String) -> Result<(), DocumentError> {
        self.documents.push(Document {
            config: fields::config(members, &origin)?,
            origin,
            ..Document::default()
        });
        Ok(())
    }

    fn add_named(&mut self, members: &Map<String, Value>, origin: String) -> Result<(), DocumentError> {
        let Some(Value::Object(config)) = members.get("config") else {
            return Err(DocumentError::Shape { origin });
        };
        for key in members.keys().map(String::as_str) {
            let is_read = ["name", "config", "state", "initial_state"].contains(&key);
            // By convention, fields with these prefixes hold YAML anchors.
            let is_anchor = key.starts_with("x-") || key.starts_with('.');
            if !is_read && !is_anchor && !DESCRIBED.contains(&key) {
                self.warnings
                    .push(format!("{origin}: unknown field `{key}` is ignored"));
            }
        }
        self.documents.push(Document {
            name: fields::text(members, "name", &origin)?,
            config: fields::config(config, &origin)?,
            initial_state: fields::state(members, "initial_state", &origin)?,
            state: fields::state(members, "state", &origin)?,
            origin,
            ..Document::default()
        });
        Ok(())
    }
}

/// Whether an object without `connector.class` is meant as a connector, so that a typo in it is an error.
fn resembles_connector(members: &Map<String, Value>) -> bool {
    members.contains_key("tasks.max")
        || (members.contains_key("name") && members.contains_key("config"))
        || members.values().any(|value| value.get(CLASS).is_some())
        || members
            .get("spec")
            .is_some_and(|spec| spec.get("class").is_some())
}

/// Appends the items of an array or a Kubernetes `List`, or else the value itself.
fn flatten(mut value: Value, values: &mut Vec<Value>) {
    let kind = value.get("kind").and_then(Value::as_str);
    if matches!(kind, Some("List" | "KafkaConnectorList"))
        && let Some(items) = value.get_mut("items")
    {
        value = items.take();
    }
    match value {
        Value::Array(items) => items.into_iter().for_each(|item| flatten(item, values)),
        value => values.push(value),
    }
}

/// Decodes a document. Only properties may be in Latin-1.
fn decode<'a>(bytes: &'a [u8], origin: &str, syntax: Option<Syntax>) -> Result<Cow<'a, str>, DocumentError> {
    match properties::decode(bytes) {
        Ok(text) if is_properties(&text, syntax) => Ok(text),
        Ok(_) | Err(_) => decode_text(bytes, origin),
    }
}

fn is_properties(text: &str, syntax: Option<Syntax>) -> bool {
    // Ignore indented lines, because they may be part of a YAML string, as in a ConfigMap.
    let assigns_class = |line: &str| {
        line.split_once('=')
            .is_some_and(|(key, _)| key.trim_end() == CLASS)
    };
    syntax == Some(Syntax::Properties) || (syntax.is_none() && text.lines().any(assigns_class))
}

/// Parses `text` as JSON if it starts like JSON, and otherwise as properties or YAML. A YAML file may also contain JSON.
/// Also returns a [repeated key](repeated), which is an error in YAML.
fn parse_values(
    text: &str,
    origin: &str,
    syntax: Option<Syntax>,
) -> Result<(Vec<Value>, Option<&'static str>), DocumentError> {
    let origin = origin.to_owned();
    // Do not strip comments from YAML, where `//` is part of a value.
    let json = match syntax {
        Some(Syntax::Yaml) => text.to_owned(),
        _ => json_comments::blanked(text),
    };

    let starts_with_comment = syntax == Some(Syntax::Json) && text.trim_start().starts_with('/');
    if starts_with_comment || json.trim_start().starts_with(['{', '[']) {
        match serde_json::Deserializer::from_str(&json).into_iter().collect() {
            Ok(values) => return Ok((values, repeated::in_json(&json))),
            Err(_) if syntax == Some(Syntax::Yaml) => {}
            Err(source) => return Err(DocumentError::Json { origin, source }),
        }
    }

    if is_properties(text, syntax) {
        let entries =
            properties::parse(text).map_err(|source| DocumentError::Properties { origin, source })?;
        let repeated = repeated::among(entries.iter().map(|(key, _)| key));
        let entries = entries
            .into_iter()
            .map(|(key, value)| (key, Value::String(value)));
        let members: Map<String, Value> = entries.collect();
        let values = Vec::from_iter((!members.is_empty()).then_some(members.into()));
        return Ok((values, repeated));
    }

    let values = yaml::parse(text).map_err(|source| DocumentError::Yaml { origin, source })?;
    Ok((values, None))
}

impl Syntax {
    fn from_path(path: &Path) -> Option<Self> {
        match path.extension()?.to_str()?.to_ascii_lowercase().as_str() {
            "json" => Some(Self::Json),
            "yaml" | "yml" => Some(Self::Yaml),
            "properties" => Some(Self::Properties),
            _ => None,
        }
    }
}

/// Reads one JSON document from a file or standard input.
pub(crate) fn read_json<T: DeserializeOwned>(file: &Path) -> Result<T, DocumentError> {
    let (bytes, origin) = if file.as_os_str() == STDIN {
        (read_stdin()?, STDIN_ORIGIN.to_owned())
    } else {
        read_bytes(file)?
    };
    serde_json::from_str(&json_comments::blanked(&decode_text(&bytes, &origin)?))
        .map_err(|source| DocumentError::Json { origin, source })
}

fn read_stdin() -> Result<Vec<u8>, DocumentError> {
    let mut bytes = Vec::new();
    io::stdin()
        .read_to_end(&mut bytes)
        .map_err(|source| DocumentError::Read {
            origin: STDIN_ORIGIN.to_owned(),
            source,
        })?;
    Ok(bytes)
}

/// Returns the contents of a file and a description of the file for error messages.
fn read_bytes(path: &Path) -> Result<(Vec<u8>, String), DocumentError> {
    if !path.exists() {
        return Err(DocumentError::Missing(
            std::path::absolute(path).unwrap_or_else(|_| path.to_owned()),
        ));
    }
    let origin = format!("file `{}`", path.display());
    let bytes = std::fs::read(path).map_err(|source| DocumentError::Read {
        origin: origin.clone(),
        source,
    })?;
    Ok((bytes, origin))
}

fn decode_text<'a>(bytes: &'a [u8], origin: &str) -> Result<Cow<'a, str>, DocumentError> {
    text::decode(bytes).map_err(|cause| DocumentError::Read {
        origin: origin.to_owned(),
        source: cause.into(),
    })
}

impl Document {
    /// Returns the connector name: the document's own, or else `given`, or else the one in the configuration.
    /// It is trimmed, as the server does when it creates the connector.
    pub(crate) fn name_or<'a>(&'a self, given: Option<&'a str>) -> Option<&'a str> {
        let name = self.name.as_deref().or(given).or_else(|| self.config.get("name"));
        name.map(|name| name.trim_matches(|c| c <= ' '))
    }

    pub(crate) fn has_class(&self) -> bool {
        self.config.contains_key(CLASS)
    }

    /// Returns the connector name, or the document's origin if it has no name.
    pub(crate) fn label(&self, given: Option<&str>) -> String {
        self.name_or(given).unwrap_or(&self.origin).to_owned()
    }
}

#[cfg(test)]
mod tests;
