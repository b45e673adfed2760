//! Changes Kafka Connect's responses to show the defaults in which Towpath differs. See `docs/reference/defaults.md`.

use serde_json::Value;

/// The end of a key, Kafka Connect's default, and Towpath's.
const CHANGED: [(&str, &str, Option<&str>); 2] = [
    ("replace.null.with.default", "true", None),
    (
        "errors.deadletterqueue.context.headers.enable",
        "false",
        Some("true"),
    ),
];

/// Changes the definitions of those keys in a response, and their values unless `request` has the key.
pub fn adopt_changed_defaults(response: &mut Value, request: &str) {
    match response {
        Value::Array(items) => items
            .iter_mut()
            .for_each(|item| adopt_changed_defaults(item, request)),
        Value::Object(members) => {
            let name = members.get("name").and_then(Value::as_str).unwrap_or_default();
            let is_given = request.contains(&format!("\"{name}\""));
            let changed = CHANGED.iter().find(|(end, ..)| name.ends_with(end));

            for (member, value) in members {
                let shows_default = member == "default_value" || (member == "value" && !is_given);
                match changed {
                    Some(&(_, original, ours)) if shows_default && value == original => *value = ours.into(),
                    _ => adopt_changed_defaults(value, request),
                }
            }
        }
        _ => {}
    }
}
