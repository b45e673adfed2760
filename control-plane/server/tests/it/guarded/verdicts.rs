//! Tests that lists of health verdicts show only the connectors that the caller may view, and of acknowledgements.

use towpath_wire::v1;
use towpath_wire::v1::verdicts_client::VerdictsClient;

use super::*;
use crate::cluster::source_config;

#[tokio::test(flavor = "multi_thread")]
async fn team_sees_only_the_verdicts_of_its_own_connectors() {
    let cluster = Guarded::start().await;
    let (_worker, admin, team) = (
        cluster.worker().await,
        cluster.user("admin"),
        cluster.user("orders"),
    );
    for name in ["orders-1", "billing-1"] {
        let path = format!("/connectors/{name}/config");
        admin
            .send(Method::PUT, &path, Some(&source_config()))
            .await
            .unwrap();
    }
    for path in ["/connectors?expand=health", "/overview"] {
        let text = team.get(path).await.text;
        assert!(text.contains("verdict") && !text.contains("billing"), "{text}");
    }
    let mut client = VerdictsClient::new(team.grpc.clone());
    let listed = client
        .list(v1::ListVerdictsRequest {})
        .await
        .unwrap()
        .into_inner();
    let names: Vec<_> = listed.connectors.iter().map(|health| &health.name).collect();
    assert_eq!(names, ["orders-1"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn acknowledgement_is_audited_with_its_tables() {
    let cluster = Guarded::start().await;
    let (worker, admin) = (cluster.worker().await, cluster.user("admin"));
    admin
        .send(Method::PUT, "/connectors/c/config", Some(&source_config()))
        .await
        .unwrap();
    crate::verdicts::report_gaps(&worker, "c", &["public.orders"]).await;
    let operator = cluster.user("operator");
    operator
        .send(Method::POST, "/connectors/c/health/acknowledge", None)
        .await
        .unwrap();
    for (path, kind) in [
        ("/admin/audit", "connector.acknowledge"),
        ("/connectors/c/events", "LOSS_ACKNOWLEDGED"),
    ] {
        let text = admin.get(path).await.text;
        assert!(
            [kind, "operator", "public.orders"]
                .iter()
                .all(|part| text.contains(part)),
            "{text}"
        );
    }
}
