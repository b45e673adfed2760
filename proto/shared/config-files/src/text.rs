//! Turns the files that users write into text. A file is UTF-8, or UTF-16 with a byte order mark (BOM).

use std::borrow::Cow;
use std::io;
use std::path::Path;

/// Why bytes are not text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    #[error("it is neither valid UTF-8 nor valid UTF-16; save it as UTF-8")]
    Malformed,
    /// ASCII text in UTF-16 without a BOM is also valid UTF-8, with a NUL beside each character.
    #[error("it has NUL bytes, as binary data or UTF-16 without a byte order mark does; save it as UTF-8")]
    Nul,
}

impl From<DecodeError> for io::Error {
    fn from(error: DecodeError) -> Self {
        Self::new(io::ErrorKind::InvalidData, error)
    }
}

pub fn read(path: &Path) -> io::Result<String> {
    Ok(decode(&std::fs::read(path)?)?.into_owned())
}

/// Decodes the bytes in the encoding that their BOM names, or else as UTF-8. The BOM is removed.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, DecodeError> {
    let (text, _, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    if text.contains('\0') {
        return Err(DecodeError::Nul);
    }
    if is_malformed {
        return Err(DecodeError::Malformed);
    }
    Ok(text)
}

/// Decodes each line on its own, for a file whose lines are independent, so that a bad one does not hide the others.
pub fn lines(bytes: &[u8]) -> impl Iterator<Item = Result<Cow<'_, str>, DecodeError>> {
    bytes.split(|byte| *byte == b'\n').map(decode)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "{\"name\": \"größe €\"}";

    fn utf16(text: &str) -> [Vec<u8>; 2] {
        [u16::to_le_bytes, u16::to_be_bytes].map(|unit| text.encode_utf16().flat_map(unit).collect())
    }

    #[test]
    fn a_bom_selects_the_encoding_and_is_removed() {
        let marked = format!("\u{feff}{TEXT}");
        let [little, big] = utf16(&marked);

        for bytes in [TEXT.into(), marked.into_bytes(), little, big] {
            assert_eq!(decode(&bytes).unwrap(), TEXT);
        }
    }

    #[test]
    fn other_encodings_are_refused_with_their_cause() {
        for bytes in [utf16("a=1"), utf16(TEXT)].concat() {
            assert_eq!(decode(&bytes), Err(DecodeError::Nul), "{bytes:?}");
        }
        assert_eq!(decode(b"\xff\xfe\0\0a\0\0\0"), Err(DecodeError::Nul), "UTF-32");
        assert_eq!(decode(b"name=gr\xfcn"), Err(DecodeError::Malformed));
    }

    #[test]
    fn bad_line_does_not_hide_the_others() {
        let read = Vec::from_iter(lines(b"\xef\xbb\xbfa\n# f\xfcr\n\0\0b\nc").flatten());
        assert_eq!(read, ["a", "c"]);
    }
}
