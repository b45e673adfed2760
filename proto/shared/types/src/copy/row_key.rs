//! Names a row by its key in a copy's messages, and hides that key from users who may not read records.

const PREFIX: &str = "the row with ";
const VALUE_START: &str = " = \"";
/// The length at which a key's value is cut.
const MAX_VALUE_CHARS: usize = 100;

/// Returns a text such as `the row with id = "7"`, or `None` if the key has no column.
pub fn describe<'a>(key: impl IntoIterator<Item = (&'a str, &'a [u8])>) -> Option<String> {
    let parts = Vec::from_iter(key.into_iter().map(|(column, value)| {
        let value = String::from_iter(String::from_utf8_lossy(value).chars().take(MAX_VALUE_CHARS));
        format!("{column} = {value:?}")
    }));
    (!parts.is_empty()).then(|| format!("{PREFIX}{}", parts.join(", ")))
}

/// Hides the values that [`describe`] has put into a message, even if the message was truncated since.
pub fn redact(message: &str) -> String {
    let (before, mut rest) = message.split_at(message.find(PREFIX).unwrap_or(message.len()));
    let mut redacted = before.to_owned();
    while let Some((text, value)) = rest.split_once(VALUE_START) {
        redacted += text;
        redacted += " = [hidden]";
        rest = after_closing_quote(value);
    }
    redacted + rest
}

fn after_closing_quote(text: &str) -> &str {
    let mut chars = text.chars();
    while let Some(next) = chars.next() {
        match next {
            '"' => break,
            '\\' => _ = chars.next(),
            _ => {}
        }
    }
    chars.as_str()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_part_of_a_value_remains_wherever_the_message_is_cut() {
        let key: [(&str, &[u8]); 2] = [("email", br#"7", x = "7\"#), ("id", b"7\n\xff7")];
        let row = describe(key).unwrap();
        let message = format!("check = \"a\" fails in {row}: fix it\nand {row}");

        let hidden = "the row with email = [hidden], id = [hidden]";
        assert_eq!(
            redact(&message),
            format!("check = \"a\" fails in {hidden}: fix it\nand {hidden}")
        );
        for (end, _) in message.char_indices() {
            assert!(!redact(message.split_at(end).0).contains('7'), "{end}");
        }
    }
}
