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
