//! Applies the log levels of a Log4j 2 properties file, and follows changes to it. Strimzi's operator changes levels by
//! updating this file without restarting the pod.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::error::Error;
use std::path::{Path, PathBuf};
use std::time::Duration;

use towpath_clock::now_ms;
use towpath_config::environment::ROOT_LOGGER;
use towpath_connect::{ConfigMap, properties};
use tracing::level_filters::LevelFilter;
use tracing::{info, warn};

use crate::levels::{LogControl, ROOT, has_effect};

const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The levels of a file, as written. Loggers are sorted by name, so a package precedes the loggers within it.
#[derive(Debug, PartialEq, Eq)]
struct Levels {
    root: String,
    loggers: BTreeMap<String, String>,
}

/// A Log4j file whose levels are in effect.
pub(crate) struct Log4jFile {
    path: PathBuf,
    control: LogControl,
    /// The result of the last read. The file is applied only when it changes, so levels that were set over REST last
    /// until its next change.
    last_read: Option<Result<Levels, String>>,
}

impl Log4jFile {
    /// Reads the file and applies its levels.
    pub(crate) fn open(path: PathBuf, control: LogControl) -> Self {
        info!(file = %path.display(), "using the levels of this Log4j file; its appenders, layouts and filters are ignored");
        let mut file = Self {
            path,
            control,
            last_read: None,
        };
        file.refresh();
        file
    }

    /// Polls the file forever. Reads block, so await this on the main thread rather than in a spawned task.
    pub(crate) async fn follow(mut self) -> Infallible {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            self.refresh();
        }
    }

    fn refresh(&mut self) {
        let read = Levels::read(&self.path).map_err(|error| error.to_string());
        if self.last_read.as_ref() == Some(&read) {
            return;
        }
        match &read {
            Ok(levels) => levels.apply(&self.control),
            Err(error) => {
                warn!(error, file = %self.path.display(), "cannot read the Log4j file; log levels are unchanged");
            }
        }
        self.last_read = Some(read);
    }
}

impl Levels {
    fn read(path: &Path) -> Result<Self, Box<dyn Error>> {
        let file = properties::parse_bytes(&std::fs::read(path)?)?;
        let loggers = file.iter().filter_map(|(key, name)| {
            let logger = key
                .strip_suffix(".name")
                .filter(|key| key.starts_with("logger."))?;
            Some((name?.trim().to_owned(), level_of(&file, logger)?))
        });
        Ok(Self {
            // Log4j's default.
            root: level_of(&file, "rootLogger").unwrap_or_else(|| "ERROR".to_owned()),
            loggers: loggers.collect(),
        })
    }

    /// Applies the file's levels. The root level is set first, which also resets the loggers that are no longer in the
    /// file.
    fn apply(&self, control: &LogControl) {
        set_level(control, ROOT, &self.root);
        for (logger, level) in &self.loggers {
            set_level(control, logger, level);
        }
    }
}

/// Applies the levels from an image's variables, the root level first.
pub(crate) fn apply_variables(control: &LogControl, levels: &BTreeMap<String, String>) {
    let (root, others): (Vec<_>, Vec<_>) = levels.iter().partition(|(logger, _)| *logger == ROOT_LOGGER);
    for (logger, level) in root.into_iter().chain(others) {
        set_level(control, logger, level);
    }
}

fn set_level(control: &LogControl, logger: &str, written: &str) {
    let Some(level) = parse_level(written) else {
        warn!(logger, level = written, "ignoring an unknown Log4j level");
        return;
    };
    if !has_effect(logger) {
        info!(logger, "ignoring a Log4j logger that this worker does not have");
    } else if let Err(error) = control.set(logger, level, now_ms()) {
        warn!(logger, %error, "cannot set a Log4j level");
    }
}

/// Reads `LOGGER.level = LEVEL` or the short form `LOGGER = LEVEL, APPENDER`. The level may be a `${property}`.
fn level_of(file: &ConfigMap, logger: &str) -> Option<String> {
    let value = file
        .get(&format!("{logger}.level"))
        .or_else(|| file.get(logger))?;
    let level = value.split(',').next()?.trim();
    let name = level.strip_prefix("${").and_then(|rest| rest.strip_suffix('}'));
    let property = name.and_then(|name| file.get(&format!("property.{name}")));
    Some(property.unwrap_or(level).trim().to_ascii_uppercase()).filter(|level| !level.is_empty())
}

fn parse_level(level: &str) -> Option<LevelFilter> {
    match level {
        "FATAL" => Some(LevelFilter::ERROR),
        "ALL" => Some(LevelFilter::TRACE),
        _ => level.parse().ok(),
    }
}

#[cfg(test)]
mod tests {
    use tracing_subscriber::reload;

    use super::*;

    #[test]
    fn log_levels_reload_when_the_log4j_file_changes() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("log4j2.properties");
        let at_start = "info".parse().unwrap();
        let (_layer, handle) = reload::Layer::new(crate::logging::wanted(&at_start).unwrap());
        let control = LogControl::new(handle, &at_start);
        let levels = || {
            let loggers = control.loggers();
            [ROOT, "towpath_jdbc", "towpath_avro"].map(|name| loggers[name].level.to_string())
        };
        let text = "rootLogger = WARN, STDOUT\nproperty.verbose = all\n\
                    logger.a.name = io.confluent.connect.jdbc\nlogger.a.level = ${verbose}\n\
                    logger.b.name = io.confluent\nlogger.b.level = FATAL\n\
                    logger.c.name = io.confluent.connect.avro\nlogger.c.level = LOUD\n";
        std::fs::write(&path, text).unwrap();
        let mut file = Log4jFile::open(path.clone(), control.clone());
        assert_eq!(levels(), ["warn", "trace", "error"]);

        control.set("towpath_avro", LevelFilter::DEBUG, 1).unwrap();
        file.refresh();
        std::fs::remove_file(&path).unwrap();
        file.refresh();
        assert_eq!(levels(), ["warn", "trace", "debug"]);

        std::fs::write(&path, "rootLogger.level = INFO\n").unwrap();
        file.refresh();
        assert_eq!(levels(), ["info", "info", "info"]);
    }
}
