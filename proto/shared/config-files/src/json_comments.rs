//! Removes the `//` and `/* */` comments with which blog posts and manuals annotate JSON.

/// Replaces each comment with spaces, so that a parse error still names the right line and column. A block comment that
/// does not end is kept: the parser then rejects it, instead of the rest of the file being dropped.
pub fn blanked(json: &str) -> String {
    let mut out = String::with_capacity(json.len());
    let mut rest = json;
    while !rest.is_empty() {
        let (length, is_comment) = next_part(rest);
        let (part, after) = rest.split_at(length);
        if is_comment {
            out.extend(part.bytes().map(|byte| if byte == b'\n' { '\n' } else { ' ' }));
        } else {
            out.push_str(part);
        }
        rest = after;
    }
    out
}

/// Returns the length of the comment, string or other text at the start of `text`, and whether it is a comment.
fn next_part(text: &str) -> (usize, bool) {
    if text.starts_with("//") {
        return (text.find(['\n', '\r']).unwrap_or(text.len()), true);
    }
    if let Some(inside) = text.strip_prefix("/*") {
        return inside
            .find("*/")
            .map_or((text.len(), false), |end| (end + "/**/".len(), true));
    }

    let mut bytes = text.bytes().enumerate().skip(1);
    let end = if text.starts_with('"') {
        let mut is_escaped = false;
        let closing = bytes.find(|&(_, byte)| {
            let closes = byte == b'"' && !is_escaped;
            is_escaped = byte == b'\\' && !is_escaped;
            closes
        });
        closing.map(|(at, _)| at + 1)
    } else {
        bytes
            .find(|(_, byte)| matches!(byte, b'"' | b'/'))
            .map(|(at, _)| at)
    };
    (end.unwrap_or(text.len()), false)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn error_after_a_comment_names_its_position_in_the_file() {
        let text = blanked("/* größe\n */ {\"a\": // \"\n /* é */ 1,}");
        let error = serde_json::from_str::<Value>(&text).unwrap_err();
        assert_eq!((error.line(), error.column()), (3, 13));
    }

    #[test]
    fn unterminated_block_comment_is_kept() {
        let text = "{} /*/ {\"name\": \"b\"}";
        assert_eq!(blanked(text), text);
    }

    proptest! {
        #[test]
        fn comments_never_change_the_strings(
            key in r#"[/*"\\aé\n]{0,8}"#,
            value in r#"[/*"\\aé\n]{0,8}"#,
            line in r#"[/*"\\aé]{0,8}"#,
            block in r#"[/"\\aé\n]{0,8}"#,
        ) {
            let quoted_key = json!(key);
            let quoted_value = json!(value);
            let text = format!("//{line}\r\n{{{quoted_key}/*{block}*/:{quoted_value}//{line}\n}}//{line}");
            let parsed: Value = serde_json::from_str(&blanked(&text)).unwrap();
            prop_assert_eq!(parsed, json!({ key: value }));
        }
    }
}
