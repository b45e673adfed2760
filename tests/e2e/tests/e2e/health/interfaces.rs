//! Checks that REST, gRPC, kcctl, the web UI's list and the metric show the same verdict.

use serde_json::Value;
use towpath_testkit::{Service, Services, wait_until};
use towpath_wire::v1::verdicts_client::VerdictsClient;
use towpath_wire::v1::{GetVerdictRequest, Verdict};

use super::pipeline::{Environment, Kind, Pipeline, TIMEOUT};
use super::steps::Step::{Arrives, Set, Write};

#[tokio::test(flavor = "multi_thread")]
async fn all_interfaces_show_the_same_verdict() {
    let environment = Environment::start(Services::require(&[Service::Kafka]).await.unwrap(), "").await;
    let pipeline = Box::pin(Pipeline::create(&environment, "", &Kind::FileSource.defaults())).await;
    pipeline
        .perform(&[Write, Arrives, Set("file", "{folder}/ordres.txt")])
        .await;
    let health = compare(&pipeline, "failing", Verdict::Failing, 2).await;
    assert!(
        health["reasons"][0]["message"]
            .as_str()
            .unwrap()
            .contains("ordres.txt"),
        "{health}"
    );

    pipeline
        .perform(&[Set("file", "{folder}/data/orders.txt"), Write, Arrives])
        .await;
    compare(&pipeline, "healthy", Verdict::Healthy, 0).await;
}

/// Waits until REST shows `verdict`, compares the other interfaces with that response, and returns it.
async fn compare(pipeline: &Pipeline<'_>, verdict: &str, in_grpc: Verdict, in_metric: u8) -> Value {
    let (cluster, name) = (&pipeline.environment.cluster, &pipeline.name);
    let rest = &cluster.rest;
    let complete = || async {
        let health = rest.get(&format!("/connectors/{name}/health")).await;
        let is_complete = health["verdict"] == verdict && health["is_partial"] == false;
        if is_complete { Ok(health) } else { Err(health) }
    };
    let health = wait_until(verdict, TIMEOUT, complete).await.unwrap();
    assert_eq!(
        rest.get("/connectors?expand=health").await[name]["health"],
        health
    );
    assert_eq!(rest.get("/overview").await["connectors"][0]["health"], health);

    let fields =
        |reason: &Value| ["code", "message", "fix"].map(|field| reason[field].as_str().unwrap().to_owned());
    let reasons: Vec<_> = health["reasons"].as_array().unwrap().iter().map(fields).collect();
    let address = format!("http://127.0.0.1:{}", cluster.grpc_port);
    let mut client = VerdictsClient::connect(address).await.unwrap();
    let response = client
        .get(GetVerdictRequest { name: name.clone() })
        .await
        .unwrap()
        .into_inner();
    assert_eq!(response.verdict(), in_grpc);
    let grpc_reasons = response
        .reasons
        .into_iter()
        .map(|reason| [reason.code, reason.message, reason.fix]);
    assert_eq!(grpc_reasons.collect::<Vec<_>>(), reasons);

    let listed = pipeline.kcctl(&["get", "connectors"]).await;
    let described = pipeline.kcctl(&["describe", "connector", name]).await;
    let has_verdict = |output: &str, label: &str| {
        output
            .lines()
            .any(|line| line.contains(label) && line.contains(verdict))
    };
    assert!(has_verdict(&listed, name), "{listed}");
    assert!(has_verdict(&described, "Health:"), "{described}");
    for [_, message, fix] in &reasons {
        // The list shortens the message.
        assert!(listed.contains(&format!("{message:.20}")), "{listed}");
        assert!(
            described.contains(message) && described.contains(fix),
            "{described}"
        );
    }

    let sample = format!("towpath_connector_health{{connector=\"{name}\"}} {in_metric}\n");
    let has_sample = || async {
        let response = towpath_testkit::http::get(format!("{}/metrics", rest.base)).await;
        response.unwrap().text().await.unwrap().contains(&sample)
    };
    wait_until(&sample, TIMEOUT, has_sample).await.unwrap();
    health
}
