//! Keeps vectors in `_source`. Recent search engines store them only in the vector index by default, and then omit or
//! round them in responses, so a document that the sink reads back and rewrites would lose them.

use serde_json::Value as Json;
use towpath_connect::Result;

use crate::cluster::{Cluster, Object};
use crate::state::Index;

/// The reason for reloading an index that an earlier release has created without the setting.
pub(crate) const NOT_STORED: &str =
    "its index does not store vectors in `_source`, so updates may have erased some";

const VECTOR_TYPES: [&str; 4] = ["dense_vector", "sparse_vector", "rank_vectors", "knn_vector"];
/// The settings that remove vectors from `_source`: Elasticsearch's since 9.2, and OpenSearch's since 3.0.
const SETTINGS: [&str; 2] = [
    "index.mapping.exclude_source_vectors",
    "index.knn.derived_source.enabled",
];
/// Enables OpenSearch's vector search, without which it does not remove vectors.
const KNN: &str = "index.knn";

/// Returns the setting by which an index with these mappings omits vectors, if it does.
pub(crate) async fn omitting_setting(
    cluster: &Cluster,
    index: &str,
    mappings: &Json,
) -> Result<Option<&'static str>> {
    if !has_vectors(mappings) {
        return Ok(None);
    }

    // Ask for the defaults too, because they depend on the server, and on the version that has created the index.
    let endpoint = format!(
        "/_settings/{}?include_defaults=true&flat_settings=true",
        SETTINGS.join(",")
    );
    let found = cluster
        .list(index, &endpoint)
        .await?
        .remove(index)
        .unwrap_or_default();
    let is_on = |key: &&str| {
        found["settings"][key]
            .as_str()
            .or(found["defaults"][key].as_str())
            == Some("true")
    };
    Ok(SETTINGS.into_iter().find(is_on))
}

/// Whether an existing index omits vectors.
pub(crate) async fn are_omitted(cluster: &Cluster, index: &Index) -> Result<bool> {
    let may_have_vectors = |kind: &str| VECTOR_TYPES.contains(&kind) || matches!(kind, "object" | "nested");
    if index.stores_vectors || !index.template_fields.values().any(|kind| may_have_vectors(kind)) {
        return Ok(false);
    }

    let found = cluster.list(&index.name, "/_mapping").await?.remove(&index.name);
    let setting = omitting_setting(cluster, &index.name, &found.unwrap_or_default()["mappings"]).await?;
    Ok(setting.is_some())
}

/// Returns a template's nested `settings` with dotted keys, and with the setting `key` turned off.
pub(crate) fn disable(settings: &Json, key: &str) -> Json {
    let mut flat = Object::new();
    flatten(settings, "", &mut flat);
    flat.insert(key.to_owned(), false.into());
    // OpenSearch rejects its setting unless the same request has this one, even if a template supplies it.
    if key.starts_with(KNN) {
        flat.entry(KNN).or_insert(true.into());
    }
    flat.into()
}

fn flatten(settings: &Json, prefix: &str, flat: &mut Object) {
    for (name, value) in settings.as_object().into_iter().flatten() {
        if value.is_object() {
            flatten(value, &format!("{prefix}{name}."), flat);
        } else {
            flat.insert(format!("{prefix}{name}"), value.clone());
        }
    }
}

fn has_vectors(mapping: &Json) -> bool {
    let mut fields = mapping["properties"].as_object().into_iter().flatten();
    mapping["type"]
        .as_str()
        .is_some_and(|kind| VECTOR_TYPES.contains(&kind))
        || fields.any(|(_, field)| has_vectors(field))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn request_for_opensearch_has_both_settings_once() {
        let expected = json!({ "index.knn": true, "index.knn.derived_source.enabled": false });
        // OpenSearch nests settings in this way, because `knn` has a value of its own.
        let template = json!({ "index": { "knn": true, "knn.derived_source": { "enabled": "true" } } });
        for settings in [Json::Null, template] {
            assert_eq!(disable(&settings, SETTINGS[1]), expected);
        }
    }
}
