//! Formats search engine errors for display. Reasons are truncated, and the record keys and values that they quote are
//! removed.

use std::fmt;

use serde::{Deserialize, Deserializer};

/// The maximum length of a reason, in characters. Some search engines include whole queries or shard lists.
const MAX_LENGTH: usize = 400;
/// Markers in an error reason. The text after a marker quotes record data.
const BEFORE_DATA: &[&str] = &[
    " in document with id ",
    " Preview of field's value",
    " The prefix of the first immense term",
    "]/[",
];
/// Cluster blocks that are lifted once disk space is available: the index write block and the index creation block.
const DISK_BLOCKS: &[&str] = &["/12/", CREATION_BLOCK];
pub const CREATION_BLOCK: &str = "/10/cluster create-index";
pub const TOO_MANY_SHARDS: &str = "shards open";
pub const TOO_MANY_FIELDS: &str = "Limit of total fields";
/// The text after this marker in a message from AWS repeats the request's headers, including the session token.
const BEFORE_HEADERS: &str = "The Canonical String";

/// The `error` object of a response or of one bulk item.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub struct EngineError {
    #[serde(rename = "type", default)]
    pub kind: String,
    #[serde(default, deserialize_with = "text_or_null")]
    pub reason: String,
    #[serde(default)]
    caused_by: Option<Box<EngineError>>,
    /// Why Elasticsearch rejected an API key.
    additional_unsuccessful_credentials: Option<Box<serde_json::Value>>,
}

/// The reason is null if the exception has no message.
fn text_or_null<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

/// The `error` field of a response: an object, or a plain string in older releases and in some responses of newer ones.
#[derive(Deserialize)]
#[serde(untagged)]
enum Error {
    Full(EngineError),
    Text(String),
}

#[derive(Deserialize)]
struct Body {
    error: Option<Error>,
    /// The error of an AWS endpoint.
    #[serde(alias = "Message")]
    message: Option<String>,
}

impl EngineError {
    /// Parses the error in a response body. An HTML body gives an empty error.
    pub fn from_body(body: &[u8]) -> Self {
        match serde_json::from_slice::<Body>(body) {
            Ok(Body {
                error: Some(Error::Full(error)),
                ..
            }) => error,
            Ok(Body {
                error: Some(Error::Text(reason)),
                ..
            }) => Self {
                reason,
                ..Self::default()
            },
            Ok(Body {
                message: Some(message),
                ..
            }) => Self {
                reason: message.split(BEFORE_HEADERS).take(1).map(str::trim).collect(),
                ..Self::default()
            },
            // Ignore an HTML error page from a proxy, because it adds nothing to the status code.
            Err(_) if body.trim_ascii_start().starts_with(b"<") => Self::default(),
            Ok(_) | Err(_) => Self {
                reason: String::from_utf8_lossy(body).trim().to_owned(),
                ..Self::default()
            },
        }
    }

    /// Whether the search engine is blocking writes until disk space is freed.
    pub fn is_full_disk(&self) -> bool {
        self.kind.ends_with("_block_exception") && DISK_BLOCKS.iter().any(|block| self.reason.contains(block))
    }

    /// Whether AWS rejected a signature because of clock skew or expired credentials.
    pub fn is_expired_signature(&self) -> bool {
        [
            "request is expired",
            "Signature expired",
            "Signature not yet current",
        ]
        .iter()
        .any(|text| self.reason.contains(text))
    }

    /// Whether AWS could not authenticate a request. Status 403 alone could also mean a missing permission.
    pub fn is_wrong_signature(&self) -> bool {
        [
            "request is invalid",
            "request signature",
            "Credential should be scoped",
        ]
        .iter()
        .any(|text| self.reason.contains(text))
    }

    /// Returns the `caused_by` reason if it adds detail. The top-level reason often names at most the field.
    fn cause(&self) -> Option<String> {
        if let Some(detail) = &self.additional_unsuccessful_credentials {
            return detail.as_str().map(without_data);
        }
        let cause = self.caused_by.as_deref()?;
        let first_line = cause.reason.lines().next()?;
        // Include the out-of-range number, because the field name alone is not enough to find it.
        if first_line.contains("out of range") {
            return Some(first_line.to_owned());
        }
        let says_little = self.reason.starts_with("failed to parse") && !self.reason.contains(" field [");
        says_little.then(|| without_data(first_line))
    }
}

impl fmt::Display for EngineError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = [
            self.kind.clone(),
            without_data(&self.reason),
            self.cause().unwrap_or_default(),
        ];
        let parts: Vec<&str> = parts
            .iter()
            .map(String::as_str)
            .filter(|part| !part.is_empty())
            .collect();
        let text = parts.join(": ");
        match text.char_indices().nth(MAX_LENGTH) {
            Some((end, _)) => write!(f, "{}…", text.get(..end).unwrap_or_default()),
            None => f.write_str(&text),
        }
    }
}

/// Truncates a reason where it starts quoting the record, and masks any quoted strings before that point.
fn without_data(reason: &str) -> String {
    // Keep the shard limit's message whole. Its counts, such as `[10]/[10]`, would be mistaken for record data.
    if reason.starts_with("Validation Failed: 1: this action would add") {
        return reason.to_owned();
    }

    let ends = BEFORE_DATA.iter().filter_map(|marker| reason.find(marker));
    let about = reason
        .get(..ends.min().unwrap_or(reason.len()))
        .unwrap_or_default();

    let mut shown = String::with_capacity(about.len());
    let mut rest = about;
    while let Some((before, quote, after)) = next_quote(rest) {
        shown.push_str(before);
        shown.push(quote);
        let Some((quoted, next)) = after.split_once(quote) else {
            shown.push('…');
            return shown;
        };
        // Keep a single quoted character: it describes a rule ("must not start with '_'") and is not record data.
        shown.push_str(if quoted.chars().count() > 1 { "…" } else { quoted });
        shown.push(quote);
        rest = next;
    }
    shown.push_str(rest);
    shown
}

/// Splits the text at the next quotation mark, ignoring apostrophes.
fn next_quote(text: &str) -> Option<(&str, char, &str)> {
    let mut previous = ' ';
    for (index, character) in text.char_indices() {
        if matches!(character, '\'' | '"') && !previous.is_alphanumeric() {
            return Some((text.get(..index)?, character, text.get(index + 1..)?));
        }
        previous = character;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn shows(body: &str, expected: &str) {
        assert_eq!(EngineError::from_body(body.as_bytes()).to_string(), expected);
    }

    #[test]
    fn error_reason_omits_record_keys_and_values() {
        shows(
            r#"{"error":{"type":"mapper_parsing_exception","reason":"failed to parse field [n] of type [long] in document with id 'secret'. Preview of field's value: 'secret'","caused_by":{"type":"illegal_argument_exception","reason":"For input string: \"secret\""}}}"#,
            "mapper_parsing_exception: failed to parse field [n] of type [long]",
        );
        shows(
            r#"{"error":{"type":"illegal_argument_exception","reason":"Limit of total fields [5] has been exceeded"}}"#,
            "illegal_argument_exception: Limit of total fields [5] has been exceeded",
        );
        shows(
            r#"{"error":{"type":"invalid_index_name_exception","reason":"Invalid index name [__x], must not start with '_', '-', or '+'"}}"#,
            "invalid_index_name_exception: Invalid index name [__x], must not start with '_', '-', or '+'",
        );
        shows(
            r#"{"error":{"type":"x","reason":"can't take 'secret' or \"secret\""}}"#,
            "x: can't take '…' or \"…\"",
        );
    }

    #[test]
    fn error_reason_includes_the_cause_for_generic_and_out_of_range_errors() {
        shows(
            r#"{"error":{"type":"mapper_parsing_exception","reason":"failed to parse","caused_by":{"reason":"object field starting or ending with a [.] makes object resolution ambiguous: [x.]"}}}"#,
            "mapper_parsing_exception: failed to parse: object field starting or ending with a [.] makes object resolution ambiguous: [x.]",
        );
        shows(
            r#"{"error":{"type":"m","reason":"failed to parse field [n] of type [long] in document with id 'a'","caused_by":{"reason":"Numeric value (18446744073709551615) out of range of `long`\n at [Source"}}}"#,
            "m: failed to parse field [n] of type [long]: Numeric value (18446744073709551615) out of range of `long`",
        );
    }

    #[test]
    fn unstructured_error_body_is_truncated_and_html_is_omitted() {
        shows("Unauthorized", "Unauthorized");
        shows(r#"{"error":"no such thing","status":400}"#, "no such thing");
        shows("<html><body>Bad gateway</body></html>", "");
        assert_eq!(
            EngineError::from_body("ä".repeat(5000).as_bytes())
                .to_string()
                .chars()
                .count(),
            MAX_LENGTH + 1
        );
    }

    #[test]
    fn full_disk_block_is_distinguished_from_a_manual_write_block() {
        let block = |reason: &str| EngineError {
            kind: "cluster_block_exception".to_owned(),
            reason: reason.to_owned(),
            ..EngineError::default()
        };
        assert!(block("index [i] blocked by: [TOO_MANY_REQUESTS/12/disk usage exceeded flood-stage watermark, index has read-only-allow-delete block];").is_full_disk());
        assert!(
            block("index [i] blocked by: [FORBIDDEN/12/index read-only / allow delete (api)];")
                .is_full_disk()
        );
        assert!(block("blocked by: [FORBIDDEN/10/cluster create-index blocked (api)];").is_full_disk());
        assert!(!block("index [i] blocked by: [FORBIDDEN/8/index write (api)];").is_full_disk());
    }

    #[test]
    fn null_reason_does_not_hide_the_type() {
        let error = EngineError::from_body(
            br#"{"error":{"type":"script_exception","reason":null,"caused_by":{"reason":null}}}"#,
        );
        assert_eq!(
            (error.kind.as_str(), error.reason.as_str()),
            ("script_exception", "")
        );
    }
}
