//! Decodes the escape sequences in JSON strings.

use crate::scan::{Ends, STRIDE};
use crate::text::Text;

/// Unescapes the contents of a string, given without its quotes and known to have no unescaped quote or control
/// character. Returns `None` for an invalid escape. A lone surrogate becomes U+FFFD.
pub(crate) fn unescape(text: &str) -> Option<String> {
    let mut out = Text::from(Vec::with_capacity(text.len()));
    let decode = |out: &mut Text, index: usize| match UNESCAPED[usize::from(*text.as_bytes().get(index + 1)?)]
    {
        0 => append_unicode(out, text.get(index..)?),
        byte => {
            out.push_byte(byte);
            Some(2)
        }
    };
    out.push_replacing(text.as_bytes(), Ends::InJson, decode)?;
    String::from_utf8(out.take()).ok()
}

/// Decodes the `\u` escape, or the surrogate pair, with which `text` begins. Returns its length.
#[inline(never)]
fn append_unicode(out: &mut Text, text: &str) -> Option<usize> {
    let (c, rest) = unicode(text.strip_prefix("\\u")?)?;
    out.push_short(c.encode_utf8(&mut [0; 4]).as_bytes());
    Some(text.len() - rest.len())
}

/// Maps the letter of a two-character escape to the byte that it stands for. Other entries are 0.
const UNESCAPED: [u8; 256] = {
    let mut bytes = [0; 256];
    bytes[b'"' as usize] = b'"';
    bytes[b'\\' as usize] = b'\\';
    bytes[b'/' as usize] = b'/';
    bytes[b'b' as usize] = 0x08;
    bytes[b'f' as usize] = 0x0c;
    bytes[b'n' as usize] = b'\n';
    bytes[b'r' as usize] = b'\r';
    bytes[b't' as usize] = b'\t';
    bytes
};

/// Returns the length of a prefix of a string's contents that has only plain bytes and whole escapes. It stops before
/// the closing quote or a control character, and may stop earlier. `bytes` must not begin within an escape.
pub(crate) fn escaped_length(bytes: &[u8]) -> usize {
    // The end of the last escape, which may be in the next stride.
    let mut escape_end = 0;
    let strides = bytes.as_chunks::<STRIDE>().0;
    for (number, stride) in strides.iter().enumerate() {
        let mut found = Ends::InJson.stride_mask(stride);
        while found != 0 {
            let offset = found.trailing_zeros() as usize;
            let index = number * STRIDE + offset;
            found &= found - 1;
            if index < escape_end {
                continue;
            }
            if stride[offset] != b'\\' {
                return index;
            }
            escape_end = index + 2;
        }
    }
    escape_end.max(strides.len() * STRIDE).min(bytes.len())
}

/// Decodes the digits after `\u`. Returns the character and the remaining text.
fn unicode(text: &str) -> Option<(char, &str)> {
    let (first, rest) = unit(text)?;
    if let Some((second, after)) = rest.strip_prefix("\\u").and_then(unit)
        && let Some(Ok(c)) = char::decode_utf16([first, second]).next()
        && c.len_utf16() == 2
    {
        return Some((c, after));
    }
    Some((
        char::from_u32(u32::from(first)).unwrap_or(char::REPLACEMENT_CHARACTER),
        rest,
    ))
}

fn unit(text: &str) -> Option<(u16, &str)> {
    let (digits, rest) = text.split_at_checked(4)?;
    if !digits.bytes().all(|b| b.is_ascii_hexdigit()) {
        return None;
    }
    Some((u16::from_str_radix(digits, 16).ok()?, rest))
}
