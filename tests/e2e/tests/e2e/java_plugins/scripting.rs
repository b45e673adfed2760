//! Debezium's scripted transforms on the records of the native CDC connector, installed as their error advises.

use serde_json::{Value, json};
use towpath_testkit::{Service, Services, wait_until_eq};

use super::debezium::Shop;
use super::install::{environment, install};
use super::{TIMEOUT, refusal, until, worker_lines};
use crate::cluster::Cluster;
use crate::news_database::merge;

const FILTER: &str = "io.debezium.transforms.Filter";

/// Keeps four rows of the snapshot and all later changes, and routes odd IDs to another topic.
fn scripted_source(shop: &Shop<'_>) -> Value {
    let mut source = shop.native_source();
    let route = format!("value.after.id % 2 == 1 ? '{}.odd' : null", shop.database);
    let transforms = json!({
        "transforms": "keep,route",
        "transforms.keep.type": FILTER,
        "transforms.keep.language": "jsr223.groovy",
        "transforms.keep.condition": "value.op != 'r' || value.after.id <= 4",
        "transforms.route.type": "io.debezium.transforms.ContentBasedRouter",
        "transforms.route.language": "jsr223.groovy",
        "transforms.route.topic.expression": route,
    });
    merge(&mut source, transforms);
    source
}

async fn lists_filter(cluster: &Cluster) -> bool {
    let plugins = cluster.rest.get("/connector-plugins?connectorsOnly=false").await;
    plugins
        .as_array()
        .unwrap()
        .iter()
        .any(|plugin| plugin["class"] == FILTER)
}

async fn expect_ids(services: &Services, topic: String, expected: Value) {
    let ids = || async {
        let events = services.topics().values(&topic).await.unwrap();
        let id = |event: &String| serde_json::from_str::<Value>(event).unwrap()["after"]["id"].clone();
        Value::from_iter(events.iter().map(id))
    };
    wait_until_eq(&topic, TIMEOUT, expected, ids).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn scripted_transforms_are_installed_by_the_advised_command_and_enabled_by_the_advised_variable() {
    let services = Services::require(&[Service::Kafka, Service::Postgres])
        .await
        .unwrap();
    let home = tempfile::tempdir().unwrap();
    let mut environment = environment(&services, home.path()).await;
    let lines = worker_lines(&services, &["file"]).await + "plugin.path=\n";
    let kafka = services.kafka_bootstrap();
    let cluster = Cluster::launch_in(environment.clone(), kafka, 1, &[], lines.clone()).await;
    let shop = Shop::create(&services, "scripted").await;
    let source = scripted_source(&shop);

    let message = refusal(&cluster, &json!({ "name": "orders", "config": source })).await;
    let (_, advice) = message.split_once("`towpath plugin install ").expect(&message);
    let (coordinates, _) = advice.split_once('`').unwrap();
    let log = cluster.file("install.log");
    let output = install(
        &services,
        Service::JavaPlugins,
        log,
        environment.clone(),
        coordinates,
    )
    .await
    .unwrap();
    assert!(!output.contains("failed to load"), "{output}");
    until(&cluster, "the worker to list the filter", || {
        lists_filter(&cluster)
    })
    .await;

    cluster.rest.create("orders", source).await;
    expect_ids(
        &services,
        format!("{}.public.orders", shop.database),
        json!([2, 4]),
    )
    .await;
    shop.sql("INSERT INTO orders (id) VALUES (2001)").await;
    expect_ids(&services, format!("{}.odd", shop.database), json!([1, 3, 2001])).await;
    drop(cluster);

    // The container image has the same files in a folder that only the variable adds.
    assert!(message.contains("`ENABLE_DEBEZIUM_SCRIPTING=true`"), "{message}");
    std::fs::rename(
        home.path().join("plugins"),
        home.path().join("debezium-scripting"),
    )
    .unwrap();
    environment.push(("TOWPATH_OPTIONAL_PLUGIN_DIR", home.path().display().to_string()));
    for is_enabled in [false, true] {
        let variable = [("ENABLE_DEBEZIUM_SCRIPTING", is_enabled.to_string())];
        let environment = [&environment[..], &variable].concat();
        let cluster = Cluster::launch_in(environment, kafka, 1, &[], lines.clone()).await;
        assert_eq!(lists_filter(&cluster).await, is_enabled);
    }
}
