//! Converts between Connect schemas and JSON Schema.

pub(crate) mod document;
mod keywords;
pub(crate) mod read;
mod read_all_of;
pub(crate) mod write;

/// Returns a JSON Schema's title, which the registry uses as its record name.
pub(crate) fn title(text: &str) -> Option<String> {
    let schema: serde_json::Value = serde_json::from_str(text).ok()?;
    schema.get("title")?.as_str().map(str::to_owned)
}

/// Adds `$schema` to a generated schema that has no `properties` at its root, such as that of an optional struct.
/// Apicurio guesses a schema's format from these two keywords, whatever format the request names.
pub(crate) fn with_recognizable_format(text: String) -> String {
    let root: serde_json::Map<_, _> = serde_json::from_str(&text).unwrap_or_default();
    if root.contains_key("properties") {
        return text;
    }

    let separator = if root.is_empty() { "" } else { "," };
    let rest = text.strip_prefix('{').unwrap_or("}");
    format!(r#"{{"$schema":"http://json-schema.org/draft-07/schema#"{separator}{rest}"#)
}
