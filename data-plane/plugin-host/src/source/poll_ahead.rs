//! Decides whether a hosted source is polled before its previous batch has been sent. That batch is discarded when the
//! task stops or fails, so this is safe only if a new task reads it again.

use std::path::Path;

use towpath_connect::ConfigMap;
use towpath_plugin_catalog::POLL_AHEAD;

use crate::messages::Started;

const FILE_SOURCE: &str = "org.apache.kafka.connect.file.FileStreamSourceConnector";

/// Returns the user's choice, which overrides [`is_safe`].
pub(super) fn setting(config: &ConfigMap) -> Option<bool> {
    let value = config.get(POLL_AHEAD)?;
    Some(value.trim().eq_ignore_ascii_case("true"))
}

pub(super) fn is_safe(class: &str, config: &ConfigMap, started: &Started) -> bool {
    // The file source cannot replay its standard input or a pipe.
    let reads_a_file =
        class == FILE_SOURCE && config.get("file").is_some_and(|file| Path::new(file).is_file());
    (started.can_replay || reads_a_file) && !started.follows_commits
}
