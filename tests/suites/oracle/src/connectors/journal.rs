//! The file in which a task logs what it has observed.

use std::io::Write;
use std::path::PathBuf;

use serde_json::Value as Json;
use towpath_connect::{ConfigMap, ConnectorError, Result};

use crate::keys::JOURNAL;

#[derive(Debug, Default)]
pub(super) struct Journal {
    file: PathBuf,
}

impl Journal {
    pub(super) fn from_config(config: &ConfigMap) -> Self {
        Self {
            file: config.get(JOURNAL).unwrap_or_default().into(),
        }
    }

    /// Appends lines, which are visible to readers when this returns.
    pub(super) fn write(&self, lines: &[Json]) -> Result<()> {
        let text: String = lines.iter().map(|line| format!("{line}\n")).collect();
        let file = std::fs::OpenOptions::new()
            .create(true)
            .append(true)
            .open(&self.file);
        file.and_then(|mut file| file.write_all(text.as_bytes()))
            .map_err(|cause| ConnectorError::external("the journal cannot be written").with_source(cause))
    }
}
