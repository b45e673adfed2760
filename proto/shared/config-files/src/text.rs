//! Decodes text files as editors save them: UTF-8 or UTF-16, with or without a byte order mark (BOM).

use std::borrow::Cow;
use std::io::{self, Read};
use std::path::Path;

pub fn read(path: &Path) -> io::Result<String> {
    to_text(&std::fs::read(path)?)
}

pub fn read_stdin() -> io::Result<String> {
    let mut bytes = Vec::new();
    io::stdin().read_to_end(&mut bytes)?;
    to_text(&bytes)
}

fn to_text(bytes: &[u8]) -> io::Result<String> {
    let problem = "it is neither UTF-8 nor UTF-16; save it as UTF-8";
    let text = decode(bytes).ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, problem))?;
    Ok(text.into_owned())
}

/// Decodes a configuration file saved as UTF-8 or UTF-16, and strips any byte order mark (BOM). Returns `None` if the
/// bytes are in neither encoding.
pub fn decode(bytes: &[u8]) -> Option<Cow<'_, str>> {
    let encoding = match bytes {
        // Detect UTF-16 without a BOM: a configuration starts with an ASCII character and never contains NUL.
        [0, 1..=255, ..] => encoding_rs::UTF_16BE,
        [1..=255, 0, ..] => encoding_rs::UTF_16LE,
        _ => encoding_rs::UTF_8,
    };
    // A BOM overrides the detected encoding.
    let (text, _, is_damaged) = encoding.decode(bytes);
    (!is_damaged).then_some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn utf8_and_utf16_are_decoded_with_or_without_a_bom() {
        let text = "{\"name\": \"größe €\"}";
        let marked = format!("\u{feff}{text}");
        let little = |text: &str| {
            text.encode_utf16()
                .flat_map(u16::to_le_bytes)
                .collect::<Vec<u8>>()
        };
        let big = |text: &str| {
            text.encode_utf16()
                .flat_map(u16::to_be_bytes)
                .collect::<Vec<u8>>()
        };

        for bytes in [
            text.into(),
            marked.clone().into_bytes(),
            little(&marked),
            big(&marked),
            little(text),
            big(text),
        ] {
            assert_eq!(decode(&bytes).unwrap(), text);
        }

        let refused = to_text(b"name=gr\xfcn").unwrap_err();
        assert!(refused.to_string().contains("save it as UTF-8"));
    }
}
