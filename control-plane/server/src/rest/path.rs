//! Request paths. A path is split before it is decoded, so that a name may contain an encoded slash.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

/// The characters to percent-encode in a path segment: all except the unreserved characters of RFC 3986.
const SEGMENT: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// A path that cannot be decoded into text.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the path of the request cannot be decoded: a segment must be UTF-8 text, percent-encoded, without %00"
)]
pub(crate) struct PathDecodeError;

/// Returns the decoded segments. Ignores one trailing slash, and matrix parameters (after a `;`), which no operation
/// uses.
pub(crate) fn segments(raw: &str) -> Result<Vec<String>, PathDecodeError> {
    let raw = raw.strip_prefix('/').unwrap_or(raw);
    let raw = raw.strip_suffix('/').unwrap_or(raw);
    if raw.is_empty() {
        return Ok(Vec::new());
    }
    raw.split('/').map(decode).collect()
}

fn decode(segment: &str) -> Result<String, PathDecodeError> {
    let (segment, _) = segment.split_once(';').unwrap_or((segment, ""));
    if !is_well_formed(segment.as_bytes()) {
        return Err(PathDecodeError);
    }
    let text = percent_decode_str(segment)
        .decode_utf8()
        .map_err(|_| PathDecodeError)?;
    if text.contains('\0') {
        return Err(PathDecodeError);
    }
    Ok(text.into_owned())
}

/// Checks that every `%` is followed by two hex digits, because the decoder would keep a malformed escape.
fn is_well_formed(segment: &[u8]) -> bool {
    let mut escapes = segment.iter().enumerate().filter(|(_, byte)| **byte == b'%');
    escapes.all(|(at, _)| {
        let digits = segment.get(at + 1..at + 3);
        digits.is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit))
    })
}

/// Percent-encodes one path segment for a `Location` header.
pub(crate) fn encode(segment: &str) -> String {
    utf8_percent_encode(segment, SEGMENT).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(raw: &str) -> Vec<String> {
        segments(raw).unwrap()
    }

    #[test]
    fn path_is_split_into_segments_before_percent_decoding() {
        assert_eq!(of("/"), Vec::<String>::new());
        assert_eq!(
            of("/connectors/with%2Fslash/config"),
            ["connectors", "with/slash", "config"]
        );
        assert_eq!(of("/connectors/with%25percent"), ["connectors", "with%percent"]);
        assert_eq!(of("/connectors/%C3%BCn%C3%AFcode"), ["connectors", "ünïcode"]);
        assert_eq!(of("/connectors/%20lead"), ["connectors", " lead"], "not trimmed");
        assert_eq!(of("/connectors/a+b"), ["connectors", "a+b"], "a plus is a plus");
    }

    #[test]
    fn trailing_slash_is_ignored_and_empty_segments_are_kept() {
        assert_eq!(of("/connectors/"), ["connectors"]);
        assert_eq!(of("//connectors"), ["", "connectors"]);
        assert_eq!(of("/connectors//"), ["connectors", ""]);
    }

    #[test]
    fn matrix_parameters_are_stripped_but_encoded_semicolons_are_kept() {
        assert_eq!(of("/connectors;v=1/a;x/status"), ["connectors", "a", "status"]);
        assert_eq!(of("/connectors/a%3Bx"), ["connectors", "a;x"]);
    }

    #[test]
    fn invalid_percent_encoding_is_rejected() {
        for raw in [
            "/connectors/%ZZ",
            "/connectors/%FF",
            "/connectors/%00",
            "/connectors/a%2",
            "/connectors/%",
        ] {
            assert_eq!(segments(raw), Err(PathDecodeError), "{raw}");
        }
    }

    #[test]
    fn name_round_trips_through_path_encoding() {
        for name in [
            "a b",
            "with/slash",
            "with%percent",
            "ü",
            "q\"uote",
            "a;b",
            "a?b#c",
            "+&:[",
            "..",
            "a\\b",
        ] {
            assert_eq!(of(&format!("/{}", encode(name))), [name]);
        }
        assert_eq!(encode("with/slash \"ü%"), "with%2Fslash%20%22%C3%BC%25");
    }
}
