//! Alters a table while it is being copied: once in a way that the registry accepts, and once in a way that it rejects.

use std::sync::Arc;

use reqwest::Method;
use serde_json::{Value, json};
use towpath_testkit::{Service, Services, wait_until, wait_until_eq};

use super::{Load, Pipeline, SOME, TIMEOUT};
use crate::cluster::Cluster;
use crate::dead_letters::tolerant;

async fn versions(services: &Services, topic: &str) -> Value {
    let url = format!(
        "{}/subjects/{topic}-value/versions",
        services.schema_registry_url()
    );
    towpath_testkit::http::get(url)
        .await
        .unwrap()
        .json()
        .await
        .unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn schema_changes_under_load_lose_no_records_and_rejections_are_reported() {
    let needed = [Service::Kafka, Service::MariaDb, Service::Apicurio];
    let services = Arc::new(Services::require(&needed).await.unwrap());
    let registry = services.schema_registry_url();
    let cluster = Cluster::start(services.kafka_bootstrap(), 1).await;
    let rest = &cluster.rest;
    let load = Load::start(&services, "registry_changes").await;
    let strict = Pipeline::start(&cluster, &load, "strict", ([registry; 2], &json!({}))).await;
    let dead_letters = format!("{}-dead", strict.topic);
    let lenient = tolerant(&dead_letters);
    let lenient = Pipeline::start(&cluster, &load, "lenient", ([registry; 2], &lenient)).await;

    load.alter("ADD COLUMN note VARCHAR(20)").await;
    for way in [&strict, &lenient] {
        let is_registered = || versions(&services, &way.topic);
        wait_until_eq("the second version", TIMEOUT, json!([1, 2]), is_registered)
            .await
            .unwrap();
        way.arrivals.wait_for_more(SOME).await;
    }

    load.alter("MODIFY COLUMN amount VARCHAR(20)").await;
    for way in [&strict, &lenient] {
        let refused = format!(
            "Error registering Avro schema under subject \"{}-value\"",
            way.topic
        );
        let is_named = || async { rest.traces(&way.source).await.contains(&refused) };
        wait_until("the task to name the schema", TIMEOUT, is_named)
            .await
            .unwrap();
        let failed = Some(("RUNNING".to_owned(), vec!["FAILED".to_owned()]));
        assert_eq!(rest.states(&way.source).await, failed);
    }
    let rows = load.stop().await;

    // An operator allows the schema change and restarts the tasks. Neither has skipped a row.
    for way in [&strict, &lenient] {
        let config = format!("{registry}/config/{}-value", way.topic);
        let none = json!({ "compatibility": "NONE" });
        let allowed = towpath_testkit::http::client()
            .put(config)
            .json(&none)
            .send()
            .await;
        assert!(allowed.unwrap().status().is_success());
        let restart = format!("/connectors/{}/tasks/0/restart", way.source);
        assert_eq!(rest.call(Method::POST, &restart, None).await.0, 204);
        way.arrivals.expect_exactly_once(rows).await;
    }
}
