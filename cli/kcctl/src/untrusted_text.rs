//! Sanitizes untrusted text for the terminal, so that it cannot move the cursor, change colours or imitate other lines.

/// Escapes control characters and indents continuation lines.
pub(crate) fn sanitize(text: &str) -> String {
    sanitize_trace(text.trim_end())
        .replace('\t', "    ")
        .replace('\n', "\n    ")
}

/// Escapes control characters and joins all lines into one.
pub fn sanitize_line(text: &str) -> String {
    sanitize(&text.replace(['\n', '\t'], " "))
}

/// Escapes control characters, but keeps the newlines and tabs of a stack trace.
pub(crate) fn sanitize_trace(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for c in text.chars().filter(|c| *c != '\r') {
        if (c.is_control() && !matches!(c, '\n' | '\t')) || is_bidi_control(c) {
            out.extend(c.escape_unicode());
        } else {
            out.push(c);
        }
    }
    out
}

/// Whether `c` is a bidirectional control character, which changes the display order of text.
fn is_bidi_control(c: char) -> bool {
    matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sanitize_escapes_control_characters_and_keeps_line_breaks() {
        assert_eq!(sanitize("größe 😀"), "größe 😀");
        assert_eq!(
            sanitize("\u{1b}[2Jgone\u{7}\u{9b}"),
            "\\u{1b}[2Jgone\\u{7}\\u{9b}"
        );
        assert_eq!(sanitize("a.B: no\r\n\tat x\n"), "a.B: no\n        at x");
        assert_eq!(sanitize("\u{202e}txt"), "\\u{202e}txt");
        assert_eq!(sanitize_line("a\nb"), "a b");
    }
}
