//! Quotes values for SQL, in ways that are valid in every `sql_mode`.

/// Quotes a string for use in an expression. The meaning of a backslash and of an empty string depends on `sql_mode`,
/// so a string that is empty or has a backslash is written in hexadecimal. `SHOW ... LIKE` does not accept that form.
pub fn quote_literal(text: &str) -> String {
    if !text.is_empty() && !text.contains(['\\', '\0']) {
        return format!("'{}'", text.replace('\'', "''"));
    }
    format!("_utf8mb4 X'{}'", hex::encode(text))
}
