//! Decides how far the worker relies on a hosted source to read its records again after a stop or a failure.

use std::path::Path;

use towpath_connect::ConfigMap;
use towpath_plugin_catalog::POLL_AHEAD;

use crate::messages::Started;

const FILE_SOURCE: &str = "org.apache.kafka.connect.file.FileStreamSourceConnector";
/// The packages whose sources always resume from their offsets.
const REPLAYING_PACKAGES: [&str; 2] = ["io.debezium.connector.", "org.apache.kafka.connect.mirror."];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Replay {
    /// Every poll is awaited and sent.
    Never,
    /// A stop may discard the running poll.
    AfterStop,
    /// The task is also polled while its previous batch is being sent.
    PollsAhead,
}

/// Returns the value of `source.poll.ahead`, or `None` if it is not set.
pub(super) fn poll_ahead_setting(config: &ConfigMap) -> Option<bool> {
    let value = config.get(POLL_AHEAD)?;
    Some(value.trim().eq_ignore_ascii_case("true"))
}

impl Replay {
    pub(super) fn new(class: &str, config: &ConfigMap, started: &Started) -> Self {
        // Trust the file source to replay only a regular file, because it cannot reread standard input or a pipe.
        let is_file = |file: &str| Path::new(file).is_file();
        let reads_a_file = class == FILE_SOURCE && config.get("file").is_some_and(is_file);
        let is_known = reads_a_file || REPLAYING_PACKAGES.iter().any(|name| class.starts_with(name));

        match poll_ahead_setting(config) {
            Some(true) => Self::PollsAhead,
            Some(false) => Self::Never,
            None if !is_known && !started.can_replay => Self::Never,
            None if started.follows_commits => Self::AfterStop,
            None => Self::PollsAhead,
        }
    }
}
