//! Tests of who may read the records that a shadow quotes.

use towpath_wire::v1;

use super::*;
use crate::verifications::{cdc_config, options};

/// Answers for a shadow that has ended with one difference.
pub(crate) fn differs(question: v1::ShadowQuestion) -> v1::worker_answer::Answer {
    let example = v1::ShadowExample {
        connect: Some("card 4111".to_owned()),
        ..v1::ShadowExample::default()
    };
    let state = if question.start.is_some() {
        "RUNNING"
    } else {
        "DIFFERS"
    };
    v1::worker_answer::Answer::Shadow(Box::new(v1::Shadow {
        connector: question.connector,
        id: question.id,
        state: state.to_owned(),
        notes: vec!["cannot parse `card 4111`".to_owned(); usize::from(state == "DIFFERS")],
        differences: vec![v1::ShadowDifference {
            field: "value.balances.4111".to_owned(),
            example: Some(example),
            ..v1::ShadowDifference::default()
        }],
        ..v1::Shadow::default()
    }))
}

#[tokio::test(flavor = "multi_thread")]
async fn examples_of_a_shadow_are_shown_only_to_operators_and_audited() {
    let cluster = Guarded::start().await;
    let _worker = ScriptedWorker::over(cluster.user("worker:w*").grpc, options("w1")).await;
    let [admin, operator, viewer] = ["admin", "operator", "viewer"].map(|name| cluster.user(name));
    let request = json!({"config": cdc_config()});
    let path = "/connectors/orders-cdc/shadow";

    let started = admin.send(Method::POST, path, Some(&request)).await.unwrap();
    let path = format!("{path}?id={}", started.body["id"].as_str().expect(&started.text));
    let [hidden, shown] = [viewer.get(&path).await, operator.get(&path).await];

    assert_eq!(started.body["differences"][0]["example"], Value::Null);
    assert_eq!(hidden.body["differences"][0]["field"], "value");
    assert!(!hidden.text.contains("4111"), "{}", hidden.text);
    assert_eq!(shown.body["differences"][0]["example"]["connect"], "card 4111");
    let audit = admin.get("/admin/audit").await.text;
    assert_eq!(audit.matches("shadow.read").count(), 1, "{audit}");
}
