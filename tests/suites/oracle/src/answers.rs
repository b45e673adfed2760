//! Compares two REST API responses, ignoring server-specific values and the order of anything that Kafka Connect keeps
//! in hash maps.

use std::collections::BTreeSet;

use percent_encoding::percent_decode_str;
use serde_json::{Map as JsonMap, Value as Json};

use crate::differences::wanted_member;
use crate::systems::Answer;

/// Fields whose values may differ. Only their presence is compared.
const FREE: [&str; 6] = [
    "worker_id",
    "commit",
    "kafka_cluster_id",
    "documentation",
    "trace",
    "last_modified",
];
/// The text that precedes the list of all connectors in an error message.
const PLUGINS: &str = "available connectors are: ";
/// What Towpath appends to the error for an unknown transform, predicate or converter class.
const INSTALL_ADVICE: &str = " Install it with `towpath plugin install`, or put it on `plugin.path`.";
/// A field that only Towpath returns.
const OWN_VERSION: &str = "towpath_version";
/// Prefixes of the keys that a validation result lists in Java's hash order.
const UNORDERED: [&str; 6] = [
    "producer.override.",
    "consumer.override.",
    "admin.override.",
    "header.converter.",
    "key.converter.",
    "value.converter.",
];

/// Describes the first difference between the responses, showing both values.
pub(crate) fn difference(java: &Answer, towpath: &Answer) -> Option<String> {
    if java.status != towpath.status || place(java) != place(towpath) {
        let shown = |answer: &Answer| {
            let location = answer.location.as_deref().unwrap_or_default();
            format!("{} {location} {}", answer.status, short(&answer.body))
        };
        return Some(both("", &shown(java), &shown(towpath)));
    }
    find("", &java.body, &towpath.body)
}

/// Returns the decoded `Location`, because the systems may percent-encode different characters.
fn place(answer: &Answer) -> Option<String> {
    let location = answer.location.as_deref()?;
    Some(percent_decode_str(location).decode_utf8_lossy().into_owned())
}

fn short(json: &Json) -> String {
    json.to_string().chars().take(1000).collect()
}

fn both(path: &str, java: &str, towpath: &str) -> String {
    format!("{path}\n  Kafka Connect: {java}\n  Towpath:       {towpath}")
}

fn find(path: &str, java: &Json, towpath: &Json) -> Option<String> {
    match (java, towpath) {
        (Json::Object(java), Json::Object(towpath)) => in_members(path, java, towpath),
        (Json::Array(java), Json::Array(towpath)) => in_items(path, java, towpath),
        (Json::String(java), Json::String(towpath)) if same_text(java, towpath) => None,
        _ if java == towpath => None,
        _ => Some(both(path, &short(java), &short(towpath))),
    }
}

fn in_members(path: &str, java: &JsonMap<String, Json>, towpath: &JsonMap<String, Json>) -> Option<String> {
    let names = |members: &JsonMap<String, Json>| {
        let names = members.keys().filter(|name| *name != OWN_VERSION);
        names.cloned().collect::<BTreeSet<_>>()
    };
    if names(java) != names(towpath) {
        return Some(both(
            path,
            &format!("{:?}", names(java)),
            &format!("{:?}", names(towpath)),
        ));
    }

    let key = java.get("name").and_then(Json::as_str).unwrap_or_default();
    let is_plugin_version = key.ends_with("plugin.version");
    java.iter().find_map(|(name, one)| {
        let other = towpath.get(name)?;
        let is_free = FREE.contains(&name.as_str())
            || is_plugin_version && matches!(name.as_str(), "default_value" | "value" | "recommended_values");
        if is_free && one.is_null() == other.is_null() {
            return None;
        }
        if wanted_member(name, one, other).is_some() {
            return None;
        }

        let path = format!("{path}.{name}");
        match (name.as_str(), one, other) {
            ("recommended_values", Json::Array(one), Json::Array(other)) if names_a_plugin(key) => {
                let (one, other) = shared(one, other, Json::clone);
                let one = one.into();
                let other = other.into();
                find(&path, &one, &other).filter(|_| wanted_member(name, &one, &other).is_none())
            }
            ("configs", Json::Array(one), Json::Array(other)) => in_configs(&path, one, other),
            _ => find(&path, one, other),
        }
    })
}

/// Whether the key's value is a plugin class. Each system recommends its own plugins for such a key.
fn names_a_plugin(key: &str) -> bool {
    let is_of_a_step = key.starts_with("transforms.") || key.starts_with("predicates.");
    key.ends_with(".converter") || is_of_a_step && key.ends_with(".type")
}

/// Filters both lists down to their common items, keeping each list's order.
fn shared<K: PartialEq>(one: &[Json], other: &[Json], key: impl Fn(&Json) -> K) -> (Vec<Json>, Vec<Json>) {
    let only = |items: &[Json], of: &[Json]| {
        let known: Vec<K> = of.iter().map(&key).collect();
        items
            .iter()
            .filter(|item| known.contains(&key(item)))
            .cloned()
            .collect()
    };
    (only(one, other), only(other, one))
}

/// Whether the plugin is Apicurio's converter, which the Java worker has only for the Avro comparison.
fn is_of_tests(plugin: &Json) -> bool {
    plugin["class"]
        .as_str()
        .is_some_and(|class| class.starts_with("io.apicurio."))
}

fn in_items(path: &str, java: &[Json], towpath: &[Json]) -> Option<String> {
    let mut java = java.to_vec();
    let mut towpath = towpath.to_vec();
    if java
        .iter()
        .chain(&towpath)
        .all(|item| item.get("class").is_some())
    {
        java.retain(|plugin| !is_of_tests(plugin));
        // Compare only the plugins that both systems have.
        (java, towpath) = shared(&java, &towpath, |plugin| {
            (plugin["class"].clone(), plugin["type"].clone())
        });
    }

    let is_unordered =
        |items: &[Json]| path.is_empty() && items.iter().all(Json::is_string) || path.ends_with(".offsets");
    if is_unordered(&java) {
        java.sort_by_key(ToString::to_string);
        towpath.sort_by_key(ToString::to_string);
    }

    if java.len() != towpath.len() {
        return Some(both(path, &short(&java.into()), &short(&towpath.into())));
    }
    let mut pairs = java.iter().zip(&towpath).enumerate();
    pairs.find_map(|(index, (one, other))| find(&format!("{path}[{index}]"), one, other))
}

/// Compares the `configs` lists of two validation results.
fn in_configs(path: &str, java: &[Json], towpath: &[Json]) -> Option<String> {
    let name = |config: &Json| {
        config["value"]["name"]
            .as_str()
            .or(config["definition"]["name"].as_str())
            .unwrap_or_default()
            .to_owned()
    };

    let split = |configs: &[Json]| {
        let names = configs.iter().map(name);
        let (mut unordered, ordered): (Vec<_>, Vec<_>) =
            names.partition(|name| UNORDERED.iter().any(|part| name.starts_with(part)));
        unordered.sort_unstable();
        (ordered, unordered)
    };
    if split(java) != split(towpath) {
        return Some(both(
            path,
            &format!("{:?}", split(java)),
            &format!("{:?}", split(towpath)),
        ));
    }

    let sorted = |configs: &[Json]| {
        let mut configs = configs.to_vec();
        // A key may appear twice.
        configs.sort_by_key(name);
        configs
    };
    let java = sorted(java);
    let towpath = sorted(towpath);
    let mut pairs = java.iter().zip(&towpath);
    pairs.find_map(|(one, other)| find(&format!("{path}[{}]", name(one)), one, other))
}

/// Whether two texts are equal apart from the order of map entries, in JSON or in Java's map format.
pub(crate) fn same_text(java: &str, towpath: &str) -> bool {
    let towpath = towpath.replace(INSTALL_ADVICE, "");
    let [java, towpath] = [java, towpath.as_str()].map(without_plugins);
    java == towpath || parts(java) == parts(towpath)
}

/// Strips the list of available connectors, which differs between the systems.
fn without_plugins(text: &str) -> &str {
    text.split_once(PLUGINS).map_or(text, |(before, _)| before)
}

/// Splits a text such as `{b=2, a=1}` into sorted tokens such as `a=1` and `b=2`.
fn parts(text: &str) -> Vec<&str> {
    let mut parts: Vec<&str> = text.split([',', ' ', '{', '}', '[', ']']).collect();
    parts.sort_unstable();
    parts
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn comparison_ignores_server_specific_values() {
        let java = json!({"state": "FAILED", "worker_id": "a:1", "trace": "x"});
        assert_eq!(
            find(
                "",
                &java,
                &json!({"state": "FAILED", "worker_id": "b:2", "trace": "y"})
            ),
            None
        );
        assert!(find("", &java, &json!({"state": "FAILED", "worker_id": "b:2"})).is_some());
        assert_eq!(find("", &json!(["a", "b"]), &json!(["b", "a"])), None);
        assert!(find("", &json!({"errors": ["a", "b"]}), &json!({"errors": ["b", "a"]})).is_some());
        assert!(same_text("{a=1, b=x}", "{b=x, a=1}"));
        assert!(!same_text("{a=1, b=2}", "{b=1, a=2}"));
    }

    #[test]
    fn comparison_covers_only_plugins_that_both_servers_list() {
        let plugin = |class: &str| json!({"class": class, "type": "sink"});
        let java = json!([plugin("a"), plugin("b"), plugin("c")]);
        assert_eq!(
            find("", &java, &json!([plugin("a"), plugin("x"), plugin("c")])),
            None
        );
        assert!(find("", &java, &json!([plugin("c"), plugin("a")])).is_some());
    }
}
