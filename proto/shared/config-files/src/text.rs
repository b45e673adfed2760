//! Decodes text files as editors save them: UTF-8 or UTF-16, with or without a byte order mark (BOM).

use std::io::{self, Read};
use std::path::Path;

pub fn read(path: &Path) -> io::Result<String> {
    decode(&std::fs::read(path)?)
}

pub fn read_stdin() -> io::Result<String> {
    let mut bytes = Vec::new();
    io::stdin().read_to_end(&mut bytes)?;
    decode(&bytes)
}

fn decode(bytes: &[u8]) -> io::Result<String> {
    let encoding = match bytes {
        // Detect UTF-16 without a BOM: these files start with an ASCII character and contain no NUL.
        [0, 1..=255, ..] => encoding_rs::UTF_16BE,
        [1..=255, 0, ..] => encoding_rs::UTF_16LE,
        _ => encoding_rs::UTF_8,
    };
    // A BOM overrides the detected encoding, and is removed.
    let (text, _, is_damaged) = encoding.decode(bytes);
    if is_damaged {
        let problem = "it is neither UTF-8 nor UTF-16; save it as UTF-8";
        return Err(io::Error::new(io::ErrorKind::InvalidData, problem));
    }
    Ok(text.into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_encoding_that_an_editor_chose_does_not_matter() {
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
        let refused = decode(b"name=gr\xfcn").unwrap_err();
        assert!(refused.to_string().contains("save it as UTF-8"));
    }
}
