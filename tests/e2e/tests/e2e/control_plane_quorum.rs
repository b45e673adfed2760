//! Tests a three-node control plane: any node serves any request, and losing one node loses no data.

use reqwest::{Method, StatusCode};
use serde_json::json;
use towpath_testkit::{Service, Services, wait_until};

use crate::nodes::{Group, READY, kcctl, kcctl_members, source};

#[tokio::test(flavor = "multi_thread")]
async fn every_node_serves_consistent_configs_across_a_leader_kill() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let mut group = Group::start(services.kafka_bootstrap()).await;
    std::fs::write(group.file("in.txt"), "one\n").unwrap();

    // Each node creates a connector, and immediately sees those created through the other nodes.
    for number in 0..3 {
        let config = source(&group.file("in.txt"), &format!("group-{number}"));
        let name = format!("source-{number}");
        let rest = &group.nodes[number].rest;
        rest.create(&name, config.clone()).await;
        for node in &group.nodes {
            let mut expected = config.clone();
            expected["name"] = json!(name);
            assert_eq!(
                node.rest.get(&format!("/connectors/{name}/config")).await,
                expected
            );
        }
        rest.wait_running(&name, 1).await;
    }

    let leader = group.leader().await;
    group.nodes[leader - 1].process.kill().unwrap();
    group.nodes.remove(leader - 1);
    // A read waits for the new leader instead of failing.
    let read = group.nodes[0].rest.get("/connectors").await;
    assert_eq!(read, json!(["source-0", "source-1", "source-2"]));
    let config = source(&group.file("in.txt"), "group-3");
    let path = "/connectors/source-3/config";
    let (status, body) = group.nodes[0].rest.call(Method::PUT, path, Some(&config)).await;
    assert_eq!(status, StatusCode::CREATED, "{body}");
    for node in &group.nodes {
        assert_eq!(
            node.rest.get("/connectors").await,
            json!(["source-0", "source-1", "source-2", "source-3"])
        );
    }
    group.nodes[1].rest.wait_running("source-3", 1).await;
    group.nodes[1].rest.wait_running("source-0", 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn source_keeps_running_while_a_frozen_leader_is_replaced() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let mut group = Group::start(services.kafka_bootstrap()).await;
    std::fs::write(group.file("in.txt"), "one\n").unwrap();
    let config = source(&group.file("in.txt"), "group-frozen");
    group.nodes[0].rest.create("source", config).await;
    group.nodes[0].rest.wait_running("source", 1).await;

    let leader = group.leading().await;
    let logged_before = group.worker_log().len();
    let frozen = group.nodes.remove(leader);
    frozen.process.pause().unwrap();

    // A read that a follower has forwarded to the frozen leader is repeated with the next one.
    let follower = &group.nodes[0].rest;
    assert_eq!(follower.get("/connectors").await, json!(["source"]));

    let log = || group.worker_log().split_off(logged_before);
    wait_until("the worker to register again", READY * 2, || async {
        log().contains("registered with the control plane")
    })
    .await
    .unwrap();
    follower.wait_running("source", 1).await;
    assert!(
        !log().contains("has not renewed this worker's lease"),
        "{}",
        log()
    );
    assert!(!log().contains("unit ended"), "{}", log());
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_node_can_be_replaced_by_an_automatically_joining_node() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let mut group = Group::start(services.kafka_bootstrap()).await;
    let dead = group.leader().await;
    group.nodes[dead - 1].process.kill().unwrap();
    group.nodes.remove(dead - 1);

    let join = [format!("--join=127.0.0.1:{}", group.nodes[0].grpc_port)];
    let joining = group.spawn(4, &join);
    wait_until("the new node to have a vote", READY, || async {
        kcctl_members(&group.nodes[0]).is_some_and(|members| {
            members
                .iter()
                .any(|member| member["node"] == json!(4) && member["votes"] == json!(true))
        })
    })
    .await
    .unwrap();
    let removed = kcctl(&joining, &["cluster", "remove", &dead.to_string()]);
    assert!(
        removed.status.success(),
        "{}",
        String::from_utf8_lossy(&removed.stderr)
    );
    assert_eq!(kcctl_members(&joining).unwrap().len(), 3);
    std::fs::write(group.file("in.txt"), "one\n").unwrap();
    let config = source(&group.file("in.txt"), "group-joined");
    joining.rest.create("through-the-new-node", config).await;
    joining.rest.wait_running("through-the-new-node", 1).await;
}
