//! Quotes names and values for SQL and replication commands.

/// Returns `name` in double quotes.
pub fn quote_identifier(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// Returns `text` as an SQL string constant that does not depend on `standard_conforming_strings`. Behind a pooler, the
/// server parses a query before that setting takes effect.
pub fn quote_literal(text: &str) -> String {
    let escape = if text.contains('\\') { "E" } else { "" };
    format!("{escape}'{}'", text.replace('\\', r"\\").replace('\'', "''"))
}
