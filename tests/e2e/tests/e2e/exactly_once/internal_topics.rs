//! `internal.topics.automatic.creation.enable=false` (KIP-1209), with and without exactly-once delivery.

use reqwest::Method;
use serde_json::json;
use towpath_testkit::{Service, Services, wait_until, wait_until_eq};

use super::{TIMEOUT, committed, lines, source, unique_name};
use crate::cluster::{Cluster, exactly_once_lines};

async fn source_fails_until_its_offsets_topics_are_created(support: &str) {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let name = unique_name(&format!("no-creation-{support}"));
    let (shared, own) = (format!("{name}-shared"), format!("{name}-own"));
    let worker = exactly_once_lines(support, &shared) + "internal.topics.automatic.creation.enable=false\n";
    let cluster = Cluster::start_with_lines(services.kafka_bootstrap(), worker).await;
    let is_missing =
        |topic: &str| format!("{topic}\" does not exist, and `internal.topics.automatic.creation.enable`");

    let is_logged = || async { cluster.logs().contains(&is_missing(&shared)) };
    wait_until("the worker's warning", TIMEOUT, is_logged)
        .await
        .unwrap();

    let input = cluster.file("in.txt");
    std::fs::write(&input, lines(0..3)).unwrap();
    let mut config = source(&input, &name);
    config["offsets.storage.topic"] = json!(own);
    cluster.rest.create(&name, config).await;

    wait_until("the status", TIMEOUT, || cluster.rest.states(&name))
        .await
        .unwrap();

    // Creating a topic fails if the worker has already created it.
    let mut missing = vec![shared, own];
    while !missing.is_empty() {
        let named = || async {
            let trace = cluster.rest.traces(&name).await;
            missing
                .iter()
                .position(|topic| trace.contains(&is_missing(topic)))
                .ok_or(trace)
        };
        let topic = missing.remove(wait_until("the task's error", TIMEOUT, named).await.unwrap());
        assert_eq!(committed(&services, &name).await, [0; 0]);

        services.topics().create(&topic, 1, "compact").await.unwrap();
        let restart = format!("/connectors/{name}/restart?includeTasks=true");
        assert_eq!(cluster.rest.call(Method::POST, &restart, None).await.0, 202);
    }

    let copied = || committed(&services, &name);
    wait_until_eq("the lines", TIMEOUT, vec![0, 1, 2], copied)
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_offsets_topics_are_not_created_for_an_exactly_once_source() {
    source_fails_until_its_offsets_topics_are_created("enabled").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_offsets_topics_are_not_created_for_an_at_least_once_source() {
    source_fails_until_its_offsets_topics_are_created("disabled").await;
}
