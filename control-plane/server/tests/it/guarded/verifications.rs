//! Tests of the roles that a verification needs beyond the one for its source, and of its audit entries.

use super::*;
use crate::verifications::{cdc_config, options, reports, respond, sink_config};

const LIST: &str = "/connectors/orders-cdc/verifications";
const FIRST: &str = "/connectors/orders-cdc/verifications/1";

async fn status_of(client: &Client, method: Method, path: &str, body: Value) -> u16 {
    let answer = client.send(method, path, Some(&body)).await.unwrap();
    answer.status.as_u16()
}

#[tokio::test(flavor = "multi_thread")]
async fn verification_needs_roles_for_both_connectors_and_reading_its_keys_is_audited() {
    let cluster = Guarded::start().await;
    let worker = ScriptedWorker::over(cluster.user("worker:w*").grpc, options("w1")).await;
    let [admin, operator, viewer, orders] =
        ["admin", "operator", "viewer", "orders"].map(|name| cluster.user(name));
    let (source, sink) = ("/connectors/orders-cdc/config", "/connectors/billing-sink/config");
    assert_eq!(status_of(&admin, Method::PUT, source, cdc_config()).await, 201);
    assert_eq!(status_of(&admin, Method::PUT, sink, sink_config()).await, 201);

    let request = json!({"sink": "billing-sink"});
    assert_eq!(status_of(&orders, Method::POST, LIST, request.clone()).await, 403);
    assert_eq!(
        status_of(
            &orders,
            Method::PATCH,
            source,
            json!({"verify.sink": "billing-sink"})
        )
        .await,
        403
    );
    assert_eq!(
        status_of(&operator, Method::POST, LIST, json!({"repair": true})).await,
        403
    );
    assert_eq!(status_of(&operator, Method::POST, LIST, request).await, 202);
    assert_eq!(
        status_of(&orders, Method::POST, &format!("{FIRST}/cancel"), json!({})).await,
        403
    );
    respond(&worker, reports("RUNNING")).await;
    respond(&worker, reports("DIFFERENT")).await;
    let has_ended = || async { viewer.get(FIRST).await.body["result"]["state"] == "DIFFERENT" };
    wait_until("the end", DEADLINE, has_ended).await.unwrap();

    for client in [&viewer, &orders] {
        assert_eq!(client.get(FIRST).await.body["result"]["has_details"], false);
    }
    for path in [
        FIRST,
        "/connectors/orders-cdc/health",
        "/connectors/orders-cdc/events",
    ] {
        assert!(!orders.get(path).await.text.contains("billing"), "{path}");
    }
    let (read, _) = tokio::join!(operator.get(FIRST), respond(&worker, reports("DIFFERENT")));
    assert_eq!(read.body["result"]["differences"][0]["key"], "id=secret");
    let audit = admin.get("/admin/audit").await.text;
    assert_eq!(audit.matches("verification.read").count(), 1, "{audit}");
    assert!(!audit.contains("id=secret"));
}
