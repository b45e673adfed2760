//! The output of `towpath replicate` as a log on standard error, in the formats of the process's other log lines.

use std::io::Write as _;

use chrono::{DateTime, SecondsFormat, Utc};
use serde_json::json;
use towpath_telemetry::LogFormat;

const TARGET: &str = "towpath::replicate";

/// Writes a command's messages with a time and a level. Unlike the `tracing` log, it has no filter.
#[derive(Clone, Copy, Debug)]
pub struct CommandLog(pub LogFormat);

#[derive(Clone, Copy, Debug)]
pub enum Level {
    Info,
    Warn,
    Error,
}

impl CommandLog {
    /// Writes one entry for each line of `text` that is not blank.
    pub fn write(self, level: Level, text: &str) {
        let time = DateTime::<Utc>::from(towpath_clock::now()).to_rfc3339_opts(SecondsFormat::Micros, true);
        let level = match level {
            Level::Info => "INFO",
            Level::Warn => "WARN",
            Level::Error => "ERROR",
        };
        let entry = |message: &str| match self.0 {
            LogFormat::Text => format!("{time} {level:>5} {message}\n"),
            LogFormat::Json => {
                let entry = json!({"time": time, "level": level, "target": TARGET, "message": message});
                format!("{entry}\n")
            }
        };

        let lines = text.lines().filter(|line| !line.trim().is_empty());
        let entries: String = lines.map(entry).collect();
        // There is nowhere to report a failed write to standard error.
        let _gone = std::io::stderr().write_all(entries.as_bytes());
    }
}
