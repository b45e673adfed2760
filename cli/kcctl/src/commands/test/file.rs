//! Reads a test file and the files that it references.

use std::path::{Path, PathBuf};

use serde::Deserialize;
use serde_json::Value;
use towpath_config_files::{properties, text};
use towpath_types::ConnectorConfig;

use super::error::TestError;
use super::worker::{Kind, Request};
use crate::documents::Input;

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with `cases`")]
pub(super) struct TestFile {
    connector: Option<PathBuf>,
    /// Overrides the connector's keys; null removes one.
    #[serde(default)]
    config: ConnectorConfig,
    worker: Option<PathBuf>,
    /// The folders of plugins in other languages.
    #[serde(default)]
    plugins: Vec<PathBuf>,
    #[serde(rename = "type")]
    kind: Option<Kind>,
    pub(super) cases: Vec<Case>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with `in` and `out`")]
pub(super) struct Case {
    pub(super) name: Option<String>,
    #[serde(rename = "in")]
    input: Value,
    pub(super) out: Option<Value>,
    pub(super) error: Option<String>,
}

impl TestFile {
    pub(super) fn read(path: &Path) -> Result<Self, TestError> {
        let text = read_text(path)?;
        let file = match serde_json::from_str(&text) {
            Ok(json) => Self::from_json(json)?,
            Err(error) if has_extension(path, "json") => return Err(error.into()),
            Err(_) => yaml_serde::from_str(&text)?,
        };
        if file.cases.is_empty() {
            return Err(TestError::NoCases);
        }
        Ok(file)
    }

    fn from_json(mut json: Value) -> Result<Self, serde_json::Error> {
        let config = json.get_mut("config").and_then(Value::as_object_mut);
        for (_, value) in config.into_iter().flatten() {
            if value.is_number() || value.is_boolean() {
                *value = value.to_string().into();
            }
        }
        serde_json::from_value(json)
    }

    /// Builds the request for the worker. Paths in the test file are relative to `folder`.
    pub(super) fn request(&self, folder: &Path) -> Result<Request<'_>, TestError> {
        let connector = self.connector.as_ref().map(|path| read_config(folder.join(path)));
        let mut config = connector.transpose()?.unwrap_or_default();
        config.extend(self.config.clone());
        let worker = self
            .worker
            .as_ref()
            .map(|path| read_properties(&folder.join(path)));
        Ok(Request {
            config: config
                .into_iter()
                .filter_map(|(key, value)| Some((key, value?)))
                .collect(),
            worker: worker.transpose()?.unwrap_or_default(),
            plugins: self.plugins.iter().map(|path| folder.join(path)).collect(),
            kind: self.kind,
            records: self.cases.iter().map(|case| &case.input).collect(),
        })
    }
}

fn read_config(path: PathBuf) -> Result<ConnectorConfig, TestError> {
    if has_extension(&path, "properties") {
        return Ok(read_properties(&path)?.into_iter().collect());
    }
    let mut input = Input::default();
    input
        .read(&[path])
        .map_err(|error| TestError::Connector(Box::new(error.into())))?;
    match input.documents.as_slice() {
        [only] => Ok(only.config.clone()),
        several => Err(TestError::SeveralConnectors(several.len())),
    }
}

fn read_properties(path: &Path) -> Result<Vec<(String, String)>, TestError> {
    let bytes = std::fs::read(path).map_err(|cause| TestError::Read(path.to_owned(), cause))?;
    properties::parse_bytes(&bytes).map_err(|cause| TestError::Properties(path.to_owned(), cause))
}

pub(super) fn read_text(path: &Path) -> Result<String, TestError> {
    text::read(path).map_err(|cause| TestError::Read(path.to_owned(), cause))
}

pub(super) fn has_extension(path: &Path, wanted: &str) -> bool {
    path.extension()
        .is_some_and(|extension| extension.eq_ignore_ascii_case(wanted))
}
