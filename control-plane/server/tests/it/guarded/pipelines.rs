//! Tests of the roles that a pipeline needs for each of its connectors, and of its audit entries.

use towpath_testkit::wait_until;
use towpath_types::UnitId;
use towpath_wire::v1;
use towpath_wire::v1::worker_message::Message as FromWorker;

use super::*;
use crate::copies::sink;
use crate::verifications::{cdc_config, options};

const PIPELINE: &str = "/pipelines/db";

async fn send(client: &Client, method: Method, path: &str, body: &Value) -> Answer {
    client.send(method, path, Some(body)).await.unwrap()
}

async fn audit(admin: &Client, action: &str) -> Vec<Value> {
    let answer = admin.get("/admin/audit").await;
    assert!(!answer.text.contains("hunter2"), "{}", answer.text);
    let entries = answer.body["entries"].as_array().unwrap().iter();
    entries
        .filter(|entry| entry["action"] == action)
        .cloned()
        .collect()
}

async fn create_connectors(admin: &Client) {
    let mut source = cdc_config();
    for (key, value) in [
        ("copy.ordered", "true"),
        ("topic.prefix", "db"),
        ("database.hostname", "primary"),
        ("database.password", "hunter2"),
    ] {
        source[key] = json!(value);
    }
    for (name, config) in [("orders-in", source), ("billing-out", sink("orders-in"))] {
        let answer = send(admin, Method::PUT, &format!("/connectors/{name}/config"), &config).await;
        assert_eq!(answer.status, 201, "{}", answer.text);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn pipeline_needs_roles_for_all_connectors_and_its_deletion_is_one_audit_entry() {
    let cluster = Guarded::start().await;
    let _worker = ScriptedWorker::over(cluster.user("worker:w*").grpc, options("w1")).await;
    let [admin, viewer, orders] = ["admin", "viewer", "orders"].map(|name| cluster.user(name));
    create_connectors(&admin).await;

    assert_eq!(
        admin.get(PIPELINE).await.body["source_url"],
        "postgresql://primary:5432/"
    );
    assert_eq!(
        viewer.get(PIPELINE).await.body["source_url"],
        "postgresql://primary:5432/"
    );
    assert_eq!(orders.get("/pipelines").await.body["pipelines"], json!([]));
    for method in [Method::GET, Method::PATCH, Method::DELETE] {
        assert_eq!(orders.send(method, PIPELINE, None).await.unwrap().status, 403);
    }
    assert_eq!(audit(&admin, "pipeline.describe").await.len(), 1);
    for (connector, may_delete) in [("orders-in", true), ("billing-out", false)] {
        let actions = orders.get(&format!("/permissions?connector={connector}")).await;
        assert_eq!(actions.text.contains("pipeline.delete"), may_delete);
    }

    let misplaced = send(
        &admin,
        Method::DELETE,
        &format!("{PIPELINE}?force=true"),
        &json!({"dry_run": true}),
    )
    .await;
    assert_eq!(misplaced.status, 400, "{}", misplaced.text);
    for (query, status, afterwards) in [
        ("dryRun=true&force=true", 400, 200),
        ("dry_run=1&force=true", 400, 200),
        ("dry_run=true", 200, 200),
        ("force=true", 200, 404),
    ] {
        let answer = admin
            .send(Method::DELETE, &format!("{PIPELINE}?{query}"), None)
            .await
            .unwrap();
        assert_eq!(answer.status, status, "{query}: {}", answer.text);
        assert_eq!(admin.get(PIPELINE).await.status, afterwards, "{query}");
    }
    let entries = audit(&admin, "pipeline.delete").await;
    let outcomes = Value::from_iter(entries.iter().map(|entry| entry["outcome"].clone()));
    assert_eq!(outcomes, json!(["refused", "failed", "failed", "failed", "done"]));
    assert_eq!(entries[4]["target"], "db");
    for key in ["orders-in/topic.prefix", "billing-out/topics"] {
        assert!(entries[4]["changes"].to_string().contains(key), "{}", entries[4]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn key_of_a_rejected_row_is_shown_only_to_those_who_may_read_records() {
    const REASON: &str = r#"a value does not fit, in the row with email = "ann@example.com""#;
    let cluster = Guarded::start().await;
    let mut options = options("w1");
    for plugin in &mut options.plugins {
        plugin.keys_json = json!([{"name": "copy.ordered"}]).to_string();
    }
    let worker = ScriptedWorker::over(cluster.user("worker:w*").grpc, options).await;
    let [admin, operator, viewer] = ["admin", "operator", "viewer"].map(|name| cluster.user(name));
    create_connectors(&admin).await;
    let task = UnitId::task(&"billing-out".parse().unwrap(), 0);
    worker.wait_until_running(|units| units.contains_key(&task)).await;

    let epoch = worker.running()[&task];
    let unit = Some(v1::UnitId::from(&task));
    let findings = vec![v1::HealthReason {
        message: REASON.to_owned(),
        ..Default::default()
    }];
    let units = vec![v1::UnitHealth {
        unit: unit.clone(),
        epoch,
        findings,
    }];
    worker
        .say(FromWorker::HealthReports(v1::HealthReports { units }))
        .await;
    let tables = vec![v1::ReportedTable {
        reason: REASON.to_owned(),
        ..Default::default()
    }];
    let report = v1::SinkCopyReport {
        unit: unit.clone(),
        epoch,
        progress: Some(v1::CopyProgress::default()),
        tables: Some(v1::ReportedTables { tables }),
    };
    worker.say(FromWorker::CopyReport(report)).await;
    let reports = vec![v1::UnitReport {
        unit,
        epoch,
        state: v1::UnitState::Running.into(),
        trace: Some(REASON.to_owned()),
        ..Default::default()
    }];
    worker
        .say(FromWorker::UnitReports(v1::UnitReports { reports }))
        .await;

    for path in [
        "/connectors/billing-out/status",
        "/connectors/billing-out/health",
        "/connectors/billing-out/copy",
        "/connectors?expand=health",
        "/overview",
        "/pipelines",
        PIPELINE,
    ] {
        let read = || async { Some(viewer.get(path).await.text).filter(|text| text.contains("email =")) };
        let text = wait_until(path, Duration::from_secs(30), read).await.unwrap();
        assert!(!text.contains("ann@"), "{text}");
        let text = operator.get(path).await.text;
        assert_eq!(text.contains("ann@"), !path.ends_with("status"), "{text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_pipeline_is_audited_as_failed_and_reveals_no_password() {
    let cluster = Guarded::start().await;
    let (admin, url) = (cluster.user("admin"), "oracle://app:hunter2@db/shop");
    for (body, status, part) in [
        (json!({"target_urls": url}), 400, "expected a sequence"),
        (json!({"from": url}), 400, "unknown field `from`"),
        (json!({"source_url": url}), 400, "postgresql://"),
        (
            json!({"source_url": url, "return_findings": true}),
            200,
            "invalid-request",
        ),
    ] {
        let answer = send(&admin, Method::PUT, PIPELINE, &body).await;
        assert_eq!(answer.status, status, "{}", answer.text);
        assert!(
            answer.text.contains(part) && !answer.text.contains("hunter2"),
            "{}",
            answer.text
        );
        assert_eq!(
            audit(&admin, "pipeline.create").await.pop().unwrap()["outcome"],
            "failed"
        );
    }
}
