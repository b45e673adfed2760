//! Tests of what the control plane does for tenants: quotas, lists, and the audit of reads.

use futures::future::join_all;
use towpath_wire::v1;
use towpath_wire::v1::tenants_client::TenantsClient;

use super::*;
use crate::cluster::source_config;
use crate::copies;

async fn define(cluster: &Guarded, orders: Value) {
    let mut file = access(&cluster.provider);
    file["tenants"] = json!({"orders": orders, "billing": {"connectors": ["billing-*"]}});
    cluster.files.write("access", &file.to_string());
    let admin = cluster.user("admin");
    let is_loaded = || async { admin.get("/tenants").await.body["tenants"][1]["name"] == "orders" };
    wait_until("the tenants", DEADLINE, is_loaded).await.unwrap();
}

async fn put(client: &Client, name: &str, tasks: &str) -> Answer {
    let mut config = source_config();
    config["tasks.max"] = json!(tasks);
    let path = format!("/connectors/{name}/config");
    client.send(Method::PUT, &path, Some(&config)).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn quotas_are_enforced_for_concurrent_requests_patches_and_rollbacks() {
    let cluster = Guarded::start().await;
    let (_worker, orders) = (cluster.worker().await, cluster.user("orders"));
    define(
        &cluster,
        json!({"connectors": ["orders-*"], "quotas": {"connectors": 3, "tasks": 5}}),
    )
    .await;

    assert_eq!(put(&orders, "orders-first", "3").await.status, 201);
    assert_eq!(put(&orders, "orders-first", "1").await.status, 200);
    let names: Vec<_> = (0..12).map(|number| format!("orders-{number}")).collect();
    let answers = join_all(names.iter().map(|name| put(&orders, name, "2"))).await;
    let (created, rejected): (Vec<_>, Vec<_>) = answers.iter().partition(|answer| answer.status == 201);
    assert_eq!(created.len(), 2);
    assert!(
        rejected
            .iter()
            .all(|answer| answer.text.contains("tenants.orders.quotas.connectors"))
    );

    let path = "/connectors/orders-first/config";
    let first = orders.get("/connectors/orders-first/history").await.body[0]["config"].clone();
    let validate = format!(
        "/connector-plugins/{}/config/validate",
        first["connector.class"].as_str().unwrap()
    );
    for (method, path, body, expected) in [
        (Method::PUT, path, first.clone(), "would have 7 tasks"),
        (Method::PUT, validate.as_str(), first, "would have 7 tasks"),
        (
            Method::PATCH,
            path,
            json!({"tasks.max": "2"}),
            "would have 6 tasks",
        ),
        (
            Method::PATCH,
            path,
            json!({"tasks.max.enforce": "false"}),
            "has a quota on tasks",
        ),
    ] {
        let answer = orders.send(method, path, Some(&body)).await.unwrap();
        assert!(answer.text.contains(expected), "{body}: {}", answer.text);
    }

    let listed = TenantsClient::new(orders.grpc.clone())
        .list(v1::ListTenantsRequest {})
        .await;
    let listed = listed.unwrap().into_inner().tenants;
    assert_eq!(json!(listed), orders.get("/tenants").await.body["tenants"]);
    assert_eq!(listed.len(), 1, "another team's tenant is hidden");
    assert_eq!(json!(listed[0].usage), json!({"connectors": 3, "tasks": 5}));
    let metrics = cluster.user("admin").get("/metrics").await.text;
    for line in [
        r#"towpath_tenant_usage{tenant="orders",resource="tasks"} 5"#,
        r#"towpath_tenant_quota{tenant="orders",resource="connectors"} 3"#,
        r#"towpath_tenant_quota_rejections_total{tenant="orders"} 13"#,
    ] {
        assert!(metrics.contains(line), "{line}\n{metrics}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn connector_from_before_its_tenant_can_be_edited_above_the_quota() {
    let cluster = Guarded::start().await;
    let (_worker, admin) = (cluster.worker().await, cluster.user("admin"));
    put(&admin, "orders-1", "2").await;

    define(
        &cluster,
        json!({"connectors": ["orders-*"], "quotas": {"tasks": 1}, "allow": {}}),
    )
    .await;
    let unchanged = put(&admin, "orders-1", "2").await;
    assert_eq!(unchanged.status, 200, "a tenant above its quota can still edit");
}

#[tokio::test(flavor = "multi_thread")]
async fn record_taps_and_dlq_reads_are_audited() {
    let cluster = Guarded::start().await;
    let (_worker, orders) = (cluster.worker().await, cluster.user("orders"));
    put(&orders, "orders-1", "1").await;
    for path in [
        "records?topic=orders.paid",
        "dead-letters",
        "dead-letters/letter?id=0:17",
    ] {
        orders.get(&format!("/connectors/orders-1/{path}")).await;
    }
    let audit = cluster.user("admin").get("/admin/audit?after=1").await.body;
    let summary = |entry: &Value| {
        let read = &entry["changes"][0];
        let parts = [
            &entry["user"],
            &entry["action"],
            &entry["target"],
            &read["key"],
            &read["after"],
        ];
        parts.map(|part| part.as_str().unwrap()).join(" ")
    };
    assert_eq!(
        audit["entries"]
            .as_array()
            .unwrap()
            .iter()
            .map(summary)
            .collect::<Vec<_>>(),
        [
            "orders records.read orders-1 tap orders.paid",
            "orders records.read orders-1 letters *",
            "orders records.read orders-1 letters 0:17",
        ]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn running_connectors_share_a_rate_quota() {
    let cluster = Guarded::start().await;
    let (_worker, orders) = (cluster.worker().await, cluster.user("orders"));
    put(&orders, "orders-1", "1").await;
    put(&orders, "orders-2", "1").await;
    let limit = || async { orders.get("/connectors/orders-1/load").await.body["record_rate_limit"].as_u64() };
    assert_eq!(limit().await, None);
    define(
        &cluster,
        json!({"connectors": ["orders-*"], "quotas": {"record_rate": 900}}),
    )
    .await;
    assert_eq!(limit().await, Some(450));
    orders
        .send(Method::PUT, "/connectors/orders-2/pause", None)
        .await
        .unwrap();
    assert_eq!(limit().await, Some(900));
}

#[tokio::test(flavor = "multi_thread")]
async fn connector_whose_tasks_have_failed_has_no_share_of_a_rate_quota() {
    let cluster = Guarded::start().await;
    let (_worker, orders) = (cluster.worker().await, cluster.user("orders"));
    define(
        &cluster,
        json!({"connectors": ["orders-*"], "quotas": {"record_rate": 900}}),
    )
    .await;
    put(&orders, "orders-1", "1").await;
    put(&orders, "orders-2", "1").await;
    for (file, state, share) in [("/no/such/dir/in", "FAILED", 900), ("/data/in", "RUNNING", 450)] {
        let (path, patch) = ("/connectors/orders-2/config", json!({"file": file}));
        orders.send(Method::PATCH, path, Some(&patch)).await.unwrap();
        let limit =
            || async { orders.get("/connectors/orders-1/load").await.body["record_rate_limit"].as_u64() };
        let has_state = || async {
            // Reading the limit caches it, so the task's report must invalidate it.
            limit().await;
            orders.get("/connectors/orders-2/status").await.body["tasks"][0]["state"] == state
        };
        wait_until("the task's state", DEADLINE, has_state).await.unwrap();
        assert_eq!(limit().await, Some(share));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn transform_preview_refuses_invalid_and_oversized_records() {
    let cluster = Guarded::start().await;
    let (_worker, orders) = (cluster.worker().await, cluster.user("orders"));
    let preview = async |records: Value| {
        let body = json!({"config": source_config(), "records": records});
        orders
            .send(Method::POST, "/transforms/preview", Some(&body))
            .await
            .unwrap()
    };
    for (records, status, expected) in [
        (json!(["private"]), 400_u16, "a list of objects"),
        (json!([{"value": "x".repeat(256 * 1024)}]), 413, "262144 bytes"),
    ] {
        let answer = preview(records).await;
        assert!(
            answer.status == status && answer.text.contains(expected),
            "{}",
            answer.text
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn ordered_sink_cannot_use_the_source_of_another_tenant() {
    let cluster = Guarded::start().await;
    let _worker = ScriptedWorker::over(cluster.user("worker:w*").grpc, copies::able_worker("w2")).await;
    define(&cluster, json!({"connectors": ["orders-*"]})).await;
    let admin = cluster.user("admin");
    for (name, config, verdict) in [
        ("orders-in", copies::source("db"), "healthy"),
        ("orders-out", copies::sink("orders-in"), "healthy"),
        ("billing-out", copies::sink("orders-in"), "failing"),
    ] {
        admin
            .send(Method::PUT, &format!("/connectors/{name}/config"), Some(&config))
            .await
            .unwrap();
        let health = admin.get(&format!("/connectors/{name}/health")).await;
        assert_eq!(health.body["verdict"], verdict, "{}", health.text);
    }
}
