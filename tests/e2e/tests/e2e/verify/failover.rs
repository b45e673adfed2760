//! A verification during which the leader of a three-node control plane is killed.

use std::process::Command;

use towpath_testkit::{Process, Services, wait_until};
use towpath_wire::v1;

use super::faults::{self, Fault, Kind, Stage};
use super::pipeline::{Kcctl, Pipeline, exit_code};
use super::{POSTGRES_COPY, TIMEOUT};
use crate::nodes::{Group, Node};
use crate::programs::program;

fn kcctl(node: &Node, arguments: &[&str]) -> Command {
    let mut command = program("kcctl");
    command.arg(format!("--cluster=grpc://127.0.0.1:{}", node.grpc_port));
    command.args(arguments);
    command
}

impl Kcctl for Node {
    async fn succeeds(&self, arguments: &[&str]) {
        let mut command = tokio::process::Command::from(kcctl(self, arguments));
        let output = tokio::time::timeout(TIMEOUT, command.kill_on_drop(true).output()).await;
        let output = output.expect("kcctl ends in time").expect("kcctl can be started");
        assert!(output.status.success(), "{output:?}");
    }
}

async fn first_verification(node: &Node, source: &str) -> Option<v1::Verification> {
    let path = format!("/connectors/{source}/verifications/1");
    let (status, body) = node.rest.call(reqwest::Method::GET, &path, None).await;
    status.is_success().then(|| serde_json::from_value(body).unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn verify_never_calls_a_damaged_copy_equal_across_a_leader_change() {
    let services = Services::require(&POSTGRES_COPY.services()).await.unwrap();
    let mut group = Group::start(services.kafka_bootstrap()).await;
    let pipeline = Pipeline::create(&services, &group.nodes[0], "verify_failover", POSTGRES_COPY).await;
    let (source, sink) = (pipeline.source_name.as_str(), pipeline.sink_name.as_str());
    // Not the last row, which is the one whose event a restarted connector could send again.
    let (id, kind, stage) = (POSTGRES_COPY.rows - 50, Kind::Changed, Stage::Sink);
    faults::plant(&pipeline, &[Fault { id, kind, stage }]).await;

    let leader = group.leading().await;
    let mut old_leader = group.nodes.remove(leader);
    // kcctl connects to one node, which has to survive.
    let follower = &group.nodes[0];
    // The rate limit stretches the scans to 20 seconds.
    let command = kcctl(follower, &["verify", source, "--sink", sink, "--rate-limit=20"]);
    let mut client = Process::spawn(command, group.path("verify.txt")).unwrap();
    let is_reading = || async {
        let result = first_verification(follower, source).await?.result?;
        (result.state == "RUNNING" && result.reason().starts_with("reading")).then_some(())
    };
    let began = wait_until("the verification to read rows", TIMEOUT, is_reading).await;
    assert!(began.is_ok(), "{}", client.output().unwrap());
    old_leader.process.kill().unwrap();
    let killed_ms = towpath_clock::now_ms();

    let code = client.wait(TIMEOUT).await.unwrap().code();
    let output = client.output().unwrap();
    println!("{output}");
    let ended = first_verification(follower, source).await.unwrap();
    let ended_ms = ended.ended_ms.expect("kcctl follows the verification to its end");
    assert!(ended_ms > killed_ms, "the new leader stores the end");
    assert!(!pipeline.differences().await.is_empty(), "the fault remains");
    let state = ended.result.unwrap().state;
    let conclusion = match state.as_str() {
        "DIFFERENT" => "Different: 1 key(s) differ",
        "INCONCLUSIVE" => "verification 1 is inconclusive",
        other => panic!("the damaged copy is {other}"),
    };
    assert!(output.contains(conclusion), "{conclusion}");
    assert_eq!(code, Some(exit_code(&state)));
    pipeline.remove(follower).await;
}
