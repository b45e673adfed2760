//! Escapes JSON strings as Jackson does: control characters and characters outside the Basic Multilingual Plane are
//! escaped, and other text is written as UTF-8.

use crate::scan::{Ends, is_one_run, run_length};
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
    let mut rest = text;
    loop {
        let plain = run_length(rest.as_bytes(), ends);
        let Some((start, escaped)) = rest.split_at_checked(plain) else {
            return;
        };
        out.push(start.as_bytes());
        let mut chars = escaped.chars();
        let Some(c) = chars.next() else {
            return;
        };
        append_escape(out, c);
        rest = chars.as_str();
    }
}

fn append_escape(out: &mut Text, c: char) {
    let short = match c {
        '"' => b"\\\"",
        '\\' => b"\\\\",
        '\u{8}' => b"\\b",
        '\t' => b"\\t",
        '\n' => b"\\n",
        '\u{c}' => b"\\f",
        '\r' => b"\\r",
        _ => {
            for unit in c.encode_utf16(&mut [0; 2]) {
                append_unit(out, *unit);
            }
            return;
        }
    };
    out.push(short);
}

fn append_unit(out: &mut Text, unit: u16) {
    const DIGITS: &[u8; 16] = b"0123456789ABCDEF";
    let digit = |shift: u16| DIGITS[usize::from((unit >> shift) & 0xf)];
    out.push(&[b'\\', b'u', digit(12), digit(8), digit(4), digit(0)]);
}
