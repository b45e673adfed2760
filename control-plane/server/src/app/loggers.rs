//! Reads and changes the log levels of running workers. Levels are not replicated: a worker that starts later uses its
//! own configured levels.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use towpath_rest::logs::LoggerLevel;
use towpath_wire::v1;
use towpath_wire::v1::worker_answer::Answer;
use towpath_wire::v1::worker_request::Request;

use super::App;
use super::asking::error_from_answer;
use crate::error::ApiError;
use crate::sessions::LiveSession;

/// Timeout for a worker's response. The levels are in its memory.
const DEADLINE: Duration = Duration::from_secs(5);
/// The log levels, from least to most verbose.
const LEVELS: [&str; 6] = ["OFF", "ERROR", "WARN", "INFO", "DEBUG", "TRACE"];

impl App {
    /// Returns the loggers of one worker, or of all connected workers, sorted by name. Each has the most verbose level
    /// among the workers.
    pub(crate) async fn loggers(
        &self,
        worker: Option<&str>,
    ) -> Result<BTreeMap<String, LoggerLevel>, ApiError> {
        let request = Request::ListLoggers(v1::ListLoggers {});
        let answers = self
            .ask_all(&self.workers_called(worker).await?, &request)
            .await?;
        let mut loggers: BTreeMap<String, LoggerLevel> = BTreeMap::new();
        for logger in answers {
            let known = loggers.entry(logger.name).or_insert_with(|| LoggerLevel {
                level: logger.level.clone(),
                last_modified: None,
            });
            if rank(&logger.level) > rank(&known.level) {
                known.level = logger.level;
            }
            known.last_modified = known.last_modified.max(logger.last_modified);
        }
        Ok(loggers)
    }

    pub(crate) async fn logger(&self, name: &str, worker: Option<&str>) -> Result<LoggerLevel, ApiError> {
        let found = self.loggers(worker).await?.remove(&canonical(name));
        found.ok_or_else(|| ApiError::UnknownLogger(name.to_owned()))
    }

    /// Sets a level on one worker, or on all connected workers. Returns the sorted names of the loggers that changed.
    pub(crate) async fn set_log_level(
        &self,
        name: &str,
        level: &str,
        worker: Option<&str>,
    ) -> Result<Vec<String>, ApiError> {
        let level = known_level(level).ok_or_else(|| ApiError::InvalidLogLevel(level.to_owned()))?;
        let request = Request::SetLogLevel(v1::SetLogLevel {
            logger: canonical(name),
            level: level.to_owned(),
        });
        let changed = self
            .ask_all(&self.workers_called(worker).await?, &request)
            .await?;
        let mut names: Vec<String> = changed.into_iter().map(|logger| logger.name).collect();
        names.sort_unstable();
        names.dedup();
        Ok(names)
    }

    async fn workers_called(&self, name: Option<&str>) -> Result<Vec<Arc<LiveSession>>, ApiError> {
        let mut workers = self.connected_workers().await?;
        if let Some(name) = name {
            workers.retain(|worker| worker.reporter.worker.as_str() == name);
        }
        if workers.is_empty() {
            Err(ApiError::WorkerGone)
        } else {
            Ok(workers)
        }
    }

    /// Sends the request to all `workers` and collects the loggers from their responses. Fails only if every worker
    /// fails.
    async fn ask_all(
        &self,
        workers: &[Arc<LiveSession>],
        request: &Request,
    ) -> Result<Vec<v1::Logger>, ApiError> {
        let answers = join_all(workers.iter().map(|worker| worker.ask(request.clone(), DEADLINE))).await;

        let mut loggers = Vec::new();
        let mut refused = None;
        let mut is_answered = false;
        for answer in answers {
            match answer {
                Ok(Answer::Loggers(answer)) => {
                    is_answered = true;
                    loggers.extend(answer.loggers);
                }
                Ok(other) => refused = Some(error_from_answer(other)),
                Err(error) => refused = Some(error.into()),
            }
        }

        match refused {
            Some(error) if !is_answered => Err(error),
            _ => Ok(loggers),
        }
    }
}

/// Normalizes a logger's name. `root` is case-insensitive, as in Kafka Connect.
fn canonical(name: &str) -> String {
    if name.eq_ignore_ascii_case("root") {
        "root".to_owned()
    } else {
        name.to_owned()
    }
}

/// Parses a level. Java's `FATAL` and `ALL` map to the nearest supported level.
fn known_level(text: &str) -> Option<&'static str> {
    match text.to_ascii_uppercase().as_str() {
        "FATAL" => Some("ERROR"),
        "ALL" => Some("TRACE"),
        other => LEVELS.into_iter().find(|level| *level == other),
    }
}

fn rank(level: &str) -> Option<usize> {
    LEVELS.iter().position(|known| *known == level)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn java_log_levels_are_parsed_case_insensitively() {
        for (text, level) in [
            ("debug", Some("DEBUG")),
            ("Off", Some("OFF")),
            ("FATAL", Some("ERROR")),
            ("all", Some("TRACE")),
            ("", None),
            ("LOUD", None),
        ] {
            assert_eq!(known_level(text), level, "{text}");
        }
    }
}
