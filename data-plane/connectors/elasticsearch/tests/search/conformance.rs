//! Runs the conformance suite against each connector class.

use std::sync::Arc;

use serde_json::json;
use towpath_connect::{ConfigMap, SinkRecord};
use towpath_testkit::conformance;
use towpath_testkit::http::{Mock, reply};

use crate::harness::{Search, numbered, object};

/// Builds records as a task receives them when its connector has a dead letter topic.
fn records(topic: &str) -> Vec<SinkRecord> {
    let with_original = |record: SinkRecord| record.with_original(Arc::default());
    numbered(topic, 0..3).into_iter().map(with_original).collect()
}

async fn assert_broken(config: &ConfigMap, topic: &str) {
    for plugin in towpath_elasticsearch::plugins() {
        let outcome = conformance::broken_pipeline(&plugin, config, &records(topic)).await;
        assert!(outcome.is_ok(), "{topic}: {outcome:?}");
    }
}

#[tokio::test]
async fn sinks_pass_the_conformance_suite() {
    for plugin in towpath_elasticsearch::plugins() {
        let search = Search::shared("conformance").await;
        let written = async || search.ids().await.iter().map(|id| id.parse().unwrap()).collect();
        conformance::sink(&plugin, &search.config(&[]), written)
            .await
            .expect(plugin.class);
    }
}

#[test]
fn every_key_of_the_java_connectors_is_known() {
    let lists = [include_str!("confluent_keys.txt"), include_str!("aiven_keys.txt")];
    for (plugin, keys) in towpath_elasticsearch::plugins().iter().zip(lists) {
        conformance::original_keys(plugin, keys).unwrap();
    }
}

#[tokio::test]
async fn document_that_violates_the_mapping_is_a_bad_record() {
    for plugin in towpath_elasticsearch::plugins() {
        let search = Search::shared("bad-record").await;
        let mut records = records(&search.index);
        records[1].record.value = object(&[("n", "text".into())]);
        conformance::bad_record(&plugin, &search.config(&[]), &records, 1)
            .await
            .expect(plugin.class);
    }
}

#[tokio::test]
async fn unwritable_index_error_is_never_tolerated() {
    for (name, definition) in [
        ("closed", json!({})),
        ("blocked", json!({ "settings": { "index.blocks.write": true } })),
        (
            "no-pipeline",
            json!({ "settings": { "index.default_pipeline": "missing" } }),
        ),
    ] {
        let search = Search::shared(name).await;
        let path = format!("/{}", search.index);
        search.request("PUT", &path, Some(definition)).await;
        if name == "closed" {
            search.request("POST", &format!("{path}/_close"), None).await;
        }
        assert_broken(&search.config(&[]), &search.index).await;
    }
}

#[tokio::test]
async fn alias_without_a_write_index_is_never_tolerated() {
    let search = Search::shared("alias").await;
    let alias = &search.index;
    let definition = json!({ "aliases": { alias: { "is_write_index": false } } });
    search
        .request("PUT", &format!("/{alias}-1"), Some(definition))
        .await;
    assert_broken(&search.config(&[]), alias).await;
}

#[tokio::test]
async fn missing_mapping_or_invalid_index_name_is_never_tolerated() {
    let search = Search::shared("unmappable").await;
    assert_broken(&search.config(&[("schema.ignore", "false")]), &search.index).await;
    assert_broken(&search.config(&[]), "__x").await;
}

#[tokio::test]
async fn proxy_rejecting_every_bulk_is_never_tolerated() {
    for status in [400, 401, 404] {
        let proxy = Mock::start(move |request| match request.uri.path() {
            "/_bulk" => reply(status, "<html>No</html>"),
            _ => reply(200, "{}"),
        });
        let search = Search::at(&proxy.url, "proxy");
        assert_broken(&search.config(&[]), &search.index).await;
    }
}
