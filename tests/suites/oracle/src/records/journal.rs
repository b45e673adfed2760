//! Reads the journals that the test connectors of both systems write.

use std::path::{Path, PathBuf};

use serde_json::Value as Json;

use crate::Outcome;

/// What a task has written so far.
#[derive(Debug, Default)]
pub(super) struct Journal {
    /// The records that a sink received.
    pub(super) records: Vec<Json>,
    /// The number of records processed, including dropped ones.
    pub(super) done: usize,
    pub(super) is_stopped: bool,
}

impl Journal {
    pub(super) fn path(folder: &Path, connector: &str) -> PathBuf {
        folder.join(format!("{connector}.journal"))
    }

    /// Reads a connector's journal, which is empty if its task has not started.
    pub(super) fn read(folder: &Path, connector: &str) -> Outcome<Self> {
        let text = match std::fs::read_to_string(Self::path(folder, connector)) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => String::new(),
            Err(error) => return Err(error.into()),
        };
        let whole = text.rsplit_once('\n').map_or("", |(whole, _)| whole);
        let mut journal = Self::default();
        for line in whole.lines() {
            let line: Json = serde_json::from_str(line)?;
            if let Some(done) = line["done"].as_u64() {
                journal.done = usize::try_from(done)?;
            } else if line["stopped"] == true {
                journal.is_stopped = true;
            } else {
                journal.records.push(line);
            }
        }
        Ok(journal)
    }
}
