//! The configuration keys that the sources and sinks of all engines share.

use towpath_connect::ConfigKey;
use towpath_connect::config_def::Validator;
use towpath_connect::copy::DERIVED_TABLES;
pub use towpath_connect::copy::check_settings::{
    DEFINITIONS as CHECK_DEFINITIONS, EXISTING as CHECK_EXISTING, FINGERPRINT as CHECK_FINGERPRINT,
    RELEASED as CHECK_RELEASED, TABLES as CHECK_TABLES, TARGETS as CHECK_TARGETS,
};
pub use towpath_connect::copy::{CASTS, DEFAULT_SCHEMA, EMBED, ORDERED, REPLACES, SOURCE, WHERE, topic};
pub use towpath_connect::copy::{EMBED_ONLY, LOCKSTEP, SEARCHABLE};
use towpath_connector_kit::key::{flag, int, long, optional};

pub const JOB_MIN_ROWS: &str = "copy.job.min.rows";
pub const KEEP_DROPPED: &str = "copy.keep.dropped";
pub const SKIP_OFFSETS: &str = "copy.skip.offsets";
pub const LOAD_COMMIT_BYTES: &str = "copy.load.commit.bytes";
pub const LOAD_WINDOW_BYTES: &str = "copy.load.window.bytes";
pub const RECORD_MAX_BYTES: &str = "copy.record.max.bytes";
pub const SCAN_MAX_MS: &str = "copy.scan.max.ms";
pub const SCAN_MIN_BYTES: &str = "copy.scan.min.bytes";

/// The keys of [`Settings`](crate::source::Settings) and of row conditions, to add to a source's `ConfigDef`.
pub fn writer_keys() -> Vec<ConfigKey> {
    vec![
        optional(WHERE).doc(
            "With `copy.ordered`, the rows to copy: `TABLE: CONDITION` rules separated by semicolons, such as \
             `articles: status = 'published' AND deleted_at IS NULL`.",
        ),
        flag(DERIVED_TABLES, false).low().doc(
            "Whether a change of the pipeline's `--where` or `--embed` also selects the tables that the rules name. \
             Only the control plane reads it.",
        ),
        long(LOAD_WINDOW_BYTES, 32 << 20).valid(Validator::AtLeast(1024)).low().doc(
            "With `copy.ordered`, how far loads may be ahead of the sink. The window shrinks to keep live tables fresh.",
        ),
        int(RECORD_MAX_BYTES, 512 << 10).valid(Validator::Between(1024, 1_000_000)).low().doc(
            "With `copy.ordered`, the largest record value. Lower it if the broker's or the worker's limit is lower. \
             Larger rows span records.",
        ),
        long(SCAN_MAX_MS, 60_000).valid(Validator::Between(0, 3_600_000)).internal().doc(
            "Only for tests: the time after which a scan closes its snapshot.",
        ),
        long(SCAN_MIN_BYTES, 16 << 20).valid(Validator::AtLeast(0)).internal().doc(
            "Only for tests: the size from which a table is loaded in scans.",
        ),
    ]
}

/// Quotes a setting's value for a command in a message.
pub fn shell_word(text: &str) -> String {
    if text
        .chars()
        .all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
    {
        return text.to_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}
