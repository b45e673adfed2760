//! Reads schemas as Avro's Java parser does: JSON that may have comments.

use std::path::Path;

use serde_json::Value as Json;
use towpath_connect::text;

/// The size limit for `schema.filename`. It equals the limit for a connector configuration, and so for `schema.string`.
const MAX_FILE_MB: u64 = 10;

pub(crate) fn read_file(path: &str) -> Result<String, String> {
    let unreadable = |cause| format!("the worker could not read file \"{path}\": {cause}");
    let metadata = std::fs::metadata(path).map_err(unreadable)?;
    if !metadata.is_file() || metadata.len() > MAX_FILE_MB << 20 {
        return Err(format!(
            "\"{path}\" must be a regular file of at most {MAX_FILE_MB} MB"
        ));
    }
    text::read(Path::new(path)).map_err(unreadable)
}

pub(crate) fn parse(text: &str) -> Result<Json, String> {
    serde_json::from_slice(&without_comments(text))
        .map_err(|cause| format!("the schema is not valid JSON: {cause}"))
}

/// Replaces comments with spaces, so that parse errors report the original line and column.
fn without_comments(text: &str) -> Vec<u8> {
    let mut bytes = text.as_bytes().to_vec();
    let mut index = 0;
    let mut is_quoted = false;
    while index < bytes.len() {
        let rest = &mut bytes[index..];
        index += match rest {
            [b'\\', ..] if is_quoted => 2,
            [b'"', ..] => {
                is_quoted = !is_quoted;
                1
            }
            [b'/', b'/', ..] if !is_quoted => blank_comment(rest, b"\n"),
            [b'/', b'*', ..] if !is_quoted => blank_comment(rest, b"*/"),
            _ => 1,
        };
    }
    bytes
}

/// Replaces the comment at the start of `text` with spaces and returns its length.
fn blank_comment(text: &mut [u8], end: &[u8]) -> usize {
    let inner = text[2..].windows(end.len()).position(|window| window == end);
    let length = inner.map_or(text.len(), |inner| 2 + inner + end.len());
    for byte in text[..length].iter_mut().filter(|byte| **byte != b'\n') {
        *byte = b' ';
    }
    length
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn comments_are_skipped_and_strings_are_kept(text in r#"[a/*"\\é]{0,12}"#, comment in r#"[a/"\\é]{0,8}"#) {
            let json = serde_json::json!(text);
            prop_assert_eq!(super::parse(&format!("/*{comment}*/ //{comment}\r\n{json}//{comment}")), Ok(json));
        }
    }
}
