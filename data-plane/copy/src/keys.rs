//! The configuration keys that the sources and sinks of all engines share.

use towpath_connect::ConfigKey;
use towpath_connect::config_def::Validator;
pub use towpath_connect::copy::{CASTS, DEFAULT_SCHEMA, ORDERED, REPLACES, SOURCE, topic};
use towpath_connector_kit::key::{int, long};

pub const CHECK_DEFINITIONS: &str = "copy.check.definitions";
pub const CHECK_EXISTING: &str = "copy.check.existing";
pub const KEEP_DROPPED: &str = "copy.keep.dropped";
pub const SKIP_OFFSETS: &str = "copy.skip.offsets";
pub const LOAD_WINDOW_BYTES: &str = "copy.load.window.bytes";
pub const RECORD_MAX_BYTES: &str = "copy.record.max.bytes";

/// The keys of [`Settings`](crate::source::Settings), for a source's definition.
pub fn writer_keys() -> Vec<ConfigKey> {
    vec![
        long(LOAD_WINDOW_BYTES, 32 << 20).valid(Validator::AtLeast(1024)).low().doc(
            "With `copy.ordered`, how far loads may be ahead of the sink. Live changes wait behind this much data.",
        ),
        int(RECORD_MAX_BYTES, 512 << 10).valid(Validator::Between(1024, 1_000_000)).low().doc(
            "With `copy.ordered`, the largest record value. Lower it if the broker's or the worker's limit is lower. \
             Larger rows span records.",
        ),
    ]
}

/// Quotes a setting's value for a command in a message.
pub(crate) fn shell_word(text: &str) -> String {
    if text
        .chars()
        .all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
    {
        return text.to_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}
