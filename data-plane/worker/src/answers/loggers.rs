//! Lists and sets the log levels of this process.

use std::collections::BTreeMap;

use towpath_clock::now_ms;
use towpath_wire::v1;
use towpath_wire::v1::worker_answer::Answer;
use tracing::level_filters::LevelFilter;

use super::error;
use crate::levels::{Logger, has_effect};
use crate::logging::log_control;

const NO_LOG: &str =
    "The levels cannot be changed: the program that embeds this worker configures its own logging";

pub(super) fn list() -> Answer {
    match log_control() {
        Some(control) => answer(control.loggers()),
        None => error(500, NO_LOG.to_owned()),
    }
}

pub(super) fn set(change: &v1::SetLogLevel) -> Answer {
    let Some(control) = log_control() else {
        return error(500, NO_LOG.to_owned());
    };
    let Ok(level) = change.level.parse::<LevelFilter>() else {
        return error(404, format!("invalid log level '{}'.", change.level));
    };

    // Reject an empty name, which only gRPC can send, because it would be a prefix of every logger.
    if change.logger.is_empty() {
        return error(
            404,
            "The logger has no name. Use `root` for all loggers.".to_owned(),
        );
    }

    if !has_effect(&change.logger) {
        tracing::warn!(
            logger = change.logger,
            "no module of this worker has this logger name"
        );
    }
    match control.set(&change.logger, level, now_ms()) {
        Ok(changed) => {
            tracing::info!(logger = change.logger, %level, "log level changed");
            answer(changed)
        }
        Err(cause) => error(500, format!("The levels cannot be changed: {cause}")),
    }
}

fn answer(loggers: BTreeMap<String, Logger>) -> Answer {
    let loggers = loggers.into_iter().map(|(name, logger)| v1::Logger {
        name,
        level: logger.level.to_string().to_uppercase(),
        last_modified: logger.last_modified,
    });
    Answer::Loggers(v1::Loggers {
        loggers: loggers.collect(),
    })
}
