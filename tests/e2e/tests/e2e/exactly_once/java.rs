//! Moves sources from the Java runtime to Towpath and back. Each runtime resumes from the offsets that the other left
//! in Kafka.

use reqwest::Method;
use serde_json::{Value, json};
use towpath_testkit::{Service, Services, wait_until};

use super::{TIMEOUT, committed, lines, source, stop, unique_name, wait_position};
use crate::cluster::Cluster;
use crate::rest::Rest;

/// The offsets topic of the Kafka Connect worker that `tests/services` starts.
const JAVAS: &str = "java-connect-offsets";

#[tokio::test(flavor = "multi_thread")]
async fn source_migrates_from_kafka_connect_and_back_without_duplicates() {
    round_trip("eos-java", JAVAS, json!({})).await;
}

/// The two workers share only the connector's own offsets topic.
#[tokio::test(flavor = "multi_thread")]
async fn source_with_its_own_offsets_topic_migrates_without_duplicates() {
    let own = json!({ "offsets.storage.topic": unique_name("eos-java-own-offsets") });
    round_trip("eos-java-own", &unique_name("eos-java-own-worker"), own).await;
}

async fn round_trip(name: &str, offsets_topic: &str, more: Value) {
    let services = Services::require(&[Service::Kafka, Service::Connect])
        .await
        .unwrap();
    let java = Rest::new(services.connect_url().to_owned());
    let cluster = Cluster::start_exactly_once(services.kafka_bootstrap(), offsets_topic).await;
    let name = unique_name(name);
    let path = format!("/connectors/{name}");
    let input = cluster.file("in.txt");
    let mut config = source(&input, &name);
    // Java's file source holds back lines beyond a full batch until the file grows.
    config["batch.size"] = json!("2000");
    crate::news_database::merge(&mut config, more);
    std::fs::write(&input, lines(0..100)).unwrap();
    java.create(&name, config.clone()).await;
    let all = || async { committed(&services, &name).await.len() == 100 };
    wait_until("the lines of the Java runtime", TIMEOUT, all)
        .await
        .unwrap();
    // The last offset is written when the connector is stopped.
    stop(&java, &name).await;

    std::fs::write(&input, lines(0..200)).unwrap();
    cluster.rest.create(&name, config).await;
    wait_position(&cluster, &name, lines(0..200).len()).await;
    stop(&cluster.rest, &name).await;

    std::fs::write(&input, lines(0..300)).unwrap();
    let (status, _) = java.call(Method::PUT, &format!("{path}/resume"), None).await;
    assert_eq!(status, 202);
    let all = || async { committed(&services, &name).await.len() >= 300 };
    wait_until("the last lines", TIMEOUT, all).await.unwrap();
    let seen = committed(&services, &name).await;
    assert!(seen.iter().copied().eq(0..300), "{} lines: {seen:?}", seen.len());
    let (status, _) = java.call(Method::DELETE, &path, None).await;
    assert_eq!(status, 204);
}
