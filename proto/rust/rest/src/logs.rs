//! The workers' log lines for a connector, and their log levels.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use towpath_wire::v1;

use crate::iso;

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct LogLines {
    pub lines: Vec<LogLine>,
    /// The cursors to pass as `after` in the next request, to get newer lines.
    pub after: Vec<String>,
    /// Workers whose lines are partly or entirely missing.
    #[serde(default)]
    #[schemars(!default)]
    pub missing: Vec<MissingLines>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct LogLine {
    #[schemars(extend("format" = "date-time"))]
    pub time: Option<String>,
    #[schemars(extend("enum" = ["ERROR", "WARN", "INFO", "DEBUG", "TRACE"]))]
    pub level: String,
    pub worker: String,
    /// `null` for the connector instance.
    pub task: Option<u32>,
    /// The module that logged the line.
    pub target: String,
    pub message: String,
    #[schemars(with = "BTreeMap<String, String>")]
    pub fields: Map<String, Value>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct MissingLines {
    pub worker: String,
    pub reason: String,
}

/// Parses a cursor of [`LogLines::after`]: `LOG.SEQUENCE.WORKER`. The worker name comes last, because it may contain any
/// character, including dots.
pub fn parse_cursor(text: &str) -> Option<v1::LogPosition> {
    let (log, rest) = text.split_once('.')?;
    let (sequence, worker) = rest.split_once('.')?;
    Some(v1::LogPosition {
        worker: worker.to_owned(),
        log: log.to_owned(),
        sequence: sequence.parse().ok()?,
    })
}

impl From<v1::LogLines> for LogLines {
    fn from(message: v1::LogLines) -> Self {
        let after = |at: v1::LogPosition| format!("{}.{}.{}", at.log, at.sequence, at.worker);
        let missing = |missing: v1::MissingLines| MissingLines {
            worker: missing.worker,
            reason: missing.reason,
        };
        Self {
            lines: message.lines.into_iter().map(Into::into).collect(),
            after: message.read.into_iter().map(after).collect(),
            missing: message.missing.into_iter().map(missing).collect(),
        }
    }
}

impl From<v1::LogLine> for LogLine {
    fn from(line: v1::LogLine) -> Self {
        let field = |field: v1::LogField| (field.name, field.value.into());
        Self {
            time: iso(line.time_ms),
            level: line.level,
            worker: line.worker,
            task: line.task,
            target: line.target,
            message: line.message,
            fields: line.fields.into_iter().map(field).collect(),
        }
    }
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct LoggerLevel {
    #[schemars(extend("enum" = ["OFF", "ERROR", "WARN", "INFO", "DEBUG", "TRACE"]))]
    pub level: String,
    /// Milliseconds since the epoch. `null` if the level has not changed since startup.
    pub last_modified: Option<i64>,
}
