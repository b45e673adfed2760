//! Tests turning exactly-once source support on and off in the worker configuration.

use towpath_testkit::{Service, Services};

use super::{committed, lines, source, unique_name, wait_position};
use crate::cluster::Cluster;
use crate::file_connectors::append;

/// The number of lines appended for each worker configuration.
const STEP: usize = 2_000;

#[tokio::test(flavor = "multi_thread")]
async fn source_keeps_its_offset_when_exactly_once_support_is_toggled() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let name = unique_name("eos-switch");
    let topic = format!("{name}-offsets");
    let mut cluster =
        Cluster::start_exactly_once_with(services.kafka_bootstrap(), "disabled", &topic, &[]).await;
    let input = cluster.file("in.txt");
    let mut count = STEP;
    std::fs::write(&input, lines(0..count)).unwrap();
    cluster.rest.create(&name, source(&input, &name)).await;
    wait_position(&cluster, &name, lines(0..count).len()).await;
    for support in [
        "preparing",
        "enabled",
        "disabled",
        "enabled",
        "preparing",
        "enabled",
    ] {
        // The previous run has committed everything that it read before it is killed.
        cluster.set_exactly_once(support, &topic);
        cluster.kill_worker(0).await;
        cluster.rest.wait_running(&name, 1).await;
        append(&input, &lines(count..count + STEP));
        count += STEP;
        wait_position(&cluster, &name, lines(0..count).len()).await;
    }
    let seen = committed(&services, &name).await;
    assert!(
        seen.iter().copied().eq(0..count),
        "{} lines: {seen:?}",
        seen.len()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn switch_to_at_least_once_after_a_worker_kill_causes_no_duplicates() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let name = unique_name("eos-back");
    let topic = format!("{name}-offsets");
    let mut cluster = Cluster::start_exactly_once(services.kafka_bootstrap(), &topic).await;
    let input = cluster.file("in.txt");
    std::fs::write(&input, lines(0..super::LINES)).unwrap();
    cluster.rest.create(&name, source(&input, &name)).await;
    wait_position(&cluster, &name, lines(0..super::LINES).len() / 10).await;
    // Kill the worker mid-copy, when the control plane's offsets lag behind Kafka's and a transaction is open.
    cluster.set_exactly_once("disabled", &topic);
    cluster.kill_worker(0).await;
    wait_position(&cluster, &name, lines(0..super::LINES).len()).await;
    let seen = committed(&services, &name).await;
    assert!(
        seen.iter().copied().eq(0..super::LINES),
        "{} lines: {seen:?}",
        seen.len()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn sinks_run_although_the_offsets_topic_is_unfit_for_exactly_once() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let name = unique_name("eos-unfit");
    services.topics().create(&name, 1, "delete").await.unwrap();
    let cluster = Cluster::start_exactly_once(services.kafka_bootstrap(), &name).await;
    let sink = crate::sequence_load::connector("FileStreamSink", &cluster.file("out.txt"), ("topics", &name));
    cluster.rest.create(&name, sink).await;
    cluster.rest.wait_running(&name, 1).await;
}
