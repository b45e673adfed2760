//! Tests that the load history and a connector's placement show only what the caller's roles allow.

use towpath_testkit::wait_until_eq;

use super::*;
use crate::cluster::source_config;

async fn latest_lag(client: &Client, path: &str) -> Option<f64> {
    client.get(path).await.body["samples"].as_array()?.last()?["lag"].as_f64()
}

#[tokio::test(flavor = "multi_thread")]
async fn team_sees_only_its_own_load_history_and_no_worker_list() {
    let cluster = Guarded::start().await;
    let (_worker, admin, team) = (
        cluster.worker().await,
        cluster.user("admin"),
        cluster.user("orders"),
    );
    for name in ["orders-1", "orders-2", "billing-1"] {
        let path = format!("/connectors/{name}/config");
        admin
            .send(Method::PUT, &path, Some(&source_config()))
            .await
            .unwrap();
    }
    // Each connector has one task, for which the mock worker reports a lag of 7.
    wait_until_eq("a sample of all tasks", DEADLINE, Some(21.0), || {
        latest_lag(&admin, "/load/history")
    })
    .await
    .unwrap();
    assert_eq!(latest_lag(&team, "/load/history").await, Some(14.0));
    assert_eq!(
        latest_lag(&team, "/connectors/orders-1/load/history").await,
        Some(7.0)
    );
    assert_eq!(team.get("/connectors/orders-9/load/history").await.status, 404);

    let path = "/connectors/orders-1/placement";
    assert_eq!(admin.get(path).await.body["destinations"], json!(["w1"]));
    assert_eq!(team.get(path).await.body.get("destinations"), Some(&Value::Null));
}
