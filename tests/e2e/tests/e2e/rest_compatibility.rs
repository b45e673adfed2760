//! Replays requests recorded from the Java runtime against Towpath on a real broker, and compares the responses.

use std::time::Duration;

use towpath_testkit::replay::{Replay, recorded, report, served};
use towpath_testkit::{Service, Services, wait_until};

use crate::cluster::Cluster;

const TIMEOUT: Duration = Duration::from_secs(30);
/// The recorded request about a MirrorMaker connector, which this worker does not have.
const MIRROR_MAKER: u32 = 18;

#[tokio::test(flavor = "multi_thread")]
async fn rest_responses_match_those_recorded_from_kafka_connect() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let cluster = Cluster::start(services.kafka_bootstrap(), 1).await;
    std::fs::write(cluster.file("in.txt"), "one\ntwo\nthree\n").unwrap();
    let recorded = recorded().unwrap();
    let mut lines = served(&recorded);
    assert_eq!(lines.len(), 210, "of 222: 12 about loggers");
    lines.retain(|line| line.n != MIRROR_MAKER);
    // Unlike the recorded worker, this one registers before it knows the Kafka cluster ID.
    let knows_kafka = || async { cluster.rest.get("/").await["kafka_cluster_id"] != "" };
    wait_until("the id of the Kafka cluster", TIMEOUT, knows_kafka)
        .await
        .unwrap();
    let replay = Replay::new(cluster.rest.base.clone(), cluster.folder.path());
    let differences = replay.run(lines).await;
    assert!(differences.is_empty(), "{}", report(&differences));
}
