//! Escapes JSON strings as Jackson does: control characters and characters outside the Basic Multilingual Plane are
//! escaped, and other text is written as UTF-8.

use crate::scan::{Ends, is_one_run};
use crate::text::Text;

/// Appends `text` as a quoted JSON string, and escapes the characters in `ends`.
#[inline(always)]
pub(crate) fn append_string(out: &mut Text, text: &str, ends: Ends) {
    out.push_byte(b'"');
    if is_one_run(text.as_bytes(), ends) {
        out.push_short(text.as_bytes());
    } else {
        append_escaped(out, text, ends);
    }
    out.push_byte(b'"');
}

fn append_escaped(out: &mut Text, text: &str, ends: Ends) {
    // Reserve the space up front, because growing by doubling would leave a long record with much unused memory.
    out.reserve(text.len() + text.len() / 16);
    let escape = |out: &mut Text, index: usize| match SHORT_ESCAPES.get(usize::from(text.as_bytes()[index])) {
        Some(&letter) if letter != 0 => {
            out.push(&[b'\\', letter]);
            Some(1)
        }
        _ => append_units(out, text.get(index..)?),
    };
    out.push_replacing(text.as_bytes(), ends, escape)
        .expect("a run ends at the start of a character");
}

/// Maps each byte to the letter of its two-character escape, or to 0 if it has none. A lookup is faster than a `match`,
/// whose jumps are hard to predict.
const SHORT_ESCAPES: [u8; 128] = {
    let mut letters = [0; 128];
    letters[b'"' as usize] = b'"';
    letters[b'\\' as usize] = b'\\';
    letters[0x08] = b'b';
    letters[b'\t' as usize] = b't';
    letters[b'\n' as usize] = b'n';
    letters[0x0c] = b'f';
    letters[b'\r' as usize] = b'r';
    letters
};

/// Appends the first character as escaped UTF-16, and returns its length in `text`.
#[inline(never)]
fn append_units(out: &mut Text, text: &str) -> Option<usize> {
    let c = text.chars().next()?;
    for unit in c.encode_utf16(&mut [0; 2]) {
        append_unit(out, *unit);
    }
    Some(c.len_utf8())
}

fn append_unit(out: &mut Text, unit: u16) {
    const DIGITS: &[u8; 16] = b"0123456789ABCDEF";
    let digit = |shift: u16| DIGITS[usize::from((unit >> shift) & 0xf)];
    out.push(&[b'\\', b'u', digit(12), digit(8), digit(4), digit(0)]);
}

#[cfg(test)]
mod tests {
    use bytestring::ByteString;
    use proptest::prelude::*;

    use super::*;
    use crate::Cursor;

    proptest! {
        #[test]
        fn strings_with_escapes_at_any_distance_agree_with_serde_json(
            text in "([a-zé€]{0,70}[\"\\\\/\\x00-\\x1f😀]{1,3}){0,6}[a-z]{0,40}"
        ) {
            for ends in [Ends::InJson, Ends::ForJackson] {
                let mut out = Text::default();
                append_string(&mut out, &text, ends);
                prop_assert_eq!(&serde_json::from_slice::<String>(out.as_bytes()).unwrap(), &text);
                prop_assert!(ends == Ends::InJson || out.as_bytes().iter().all(|byte| *byte < 0xf0));
                let written = ByteString::try_from(out.take()).unwrap();
                prop_assert_eq!(Cursor::new(&written).text().unwrap(), text.as_str());
            }
            let written = ByteString::from(serde_json::to_string(&text).unwrap() + ",\"next\"");
            let mut cursor = Cursor::new(&written);
            prop_assert_eq!(cursor.text().unwrap(), text.as_str());
            prop_assert_eq!(cursor.rest(), ",\"next\"");
        }
    }
}
