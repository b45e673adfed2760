//! Runs the conformance suite on Elasticsearch and OpenSearch.
#![cfg(test)]

use serde_json::{Map, Value as Json};
use towpath_connect::ConfigMap;
use towpath_search_target::SearchTarget;
use towpath_testkit::{Service, Services, process_tag};

#[tokio::test]
async fn elasticsearch_conforms() {
    let services = Services::require(&[Service::Elasticsearch]).await.unwrap();
    check(services.elasticsearch_url()).await;
}

#[tokio::test]
async fn opensearch_conforms() {
    let services = Services::require(&[Service::OpenSearch]).await.unwrap();
    check(services.opensearch_url()).await;
}

async fn check(url: &str) {
    let prefix = format!("conformance-{}-", process_tag());
    let empty_target = async || {
        delete_indexes(url, &prefix).await;
        ConfigMap::from_iter([
            ("connection.url", url),
            ("copy.index.prefix", prefix.as_str()),
            // The suite would count a timeout on a busy machine as a failure.
            ("connection.timeout.ms", "120000"),
            ("read.timeout.ms", "120000"),
        ])
    };
    towpath_copy_conformance::check::<SearchTarget>(0..6, empty_target).await;
    delete_indexes(url, &prefix).await;
}

/// Elasticsearch refuses to delete indexes by a wildcard.
async fn delete_indexes(url: &str, prefix: &str) {
    let http = towpath_testkit::http::client();
    let listing = http.get(format!("{url}/{prefix}*/_alias?expand_wildcards=all"));
    let indexes: Map<String, Json> = listing.send().await.unwrap().json().await.unwrap();
    let names = Vec::from_iter(indexes.keys().cloned()).join(",");
    if !names.is_empty() {
        let response = http.delete(format!("{url}/{names}")).send().await.unwrap();
        response.error_for_status().unwrap();
    }
}
