//! The JSON of the REST routes that the server writes and kcctl reads, with conversions from the gRPC messages. Doc
//! comments on these types become descriptions in the OpenAPI document.
//!
//! A field that a reader must tolerate missing has `serde(default)`. `schemars(!default)` keeps that default out of the
//! OpenAPI document, because the server always writes the field.

pub mod backfill;
pub mod diagnostics;
pub mod events;
pub mod health;
pub mod load;
pub mod logs;
pub mod plugins;
pub mod runs;

use chrono::{DateTime, SecondsFormat};

/// The user name with which `towpath replicate` identifies its own requests to its API.
pub const COMMAND_LINE_USER: &str = "towpath-replicate";
/// The file in which `towpath replicate` keeps the token of its API. The second line lists the API's ports, separated by
/// spaces. The process locks the file while it listens on them.
pub const TOKEN_FILE: &str = "api-token";
/// The header with the percent-encoded path of the [`TOKEN_FILE`], in the response to a request without the token.
pub const TOKEN_FILE_HEADER: &str = "towpath-token-file";

/// Formats a time as `2026-01-31T12:00:00.000Z`. Returns `None` if it is out of range.
pub fn iso(time_ms: i64) -> Option<String> {
    let time = DateTime::from_timestamp_millis(time_ms)?;
    Some(time.to_rfc3339_opts(SecondsFormat::Millis, true))
}

/// Quotes `text` as one argument of a command that a message suggests, so that a POSIX shell does not interpret it.
pub fn shell_word(text: &str) -> String {
    let is_plain = |letter: char| letter.is_alphanumeric() || "._-".contains(letter);
    if text.chars().all(is_plain) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}
