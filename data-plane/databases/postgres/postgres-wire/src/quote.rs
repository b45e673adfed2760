//! Quotes values for SQL and replication commands.

/// Returns `text` as an SQL string constant that does not depend on `standard_conforming_strings`. Behind a pooler, the
/// server parses a query before that setting takes effect.
pub fn quote_literal(text: &str) -> String {
    let escape = if text.contains('\\') { "E" } else { "" };
    format!("{escape}'{}'", text.replace('\\', r"\\").replace('\'', "''"))
}
