//! Tests of visibility, auditing, rate limits, and reloading files while the node runs.

use towpath_wire::v1;
use towpath_wire::v1::connectors_client::ConnectorsClient;
use towpath_wire::v1::events_client::EventsClient;
use towpath_wire::v1::monitoring_client::MonitoringClient;

use super::*;
use crate::cluster::source_config;

async fn put(client: &Client, name: &str, topic: &str) -> Answer {
    let mut config = source_config();
    config["topic"] = json!(topic);
    config["pin"] = json!(format!("s3cret-{topic}"));
    client
        .send(Method::PUT, &format!("/connectors/{name}/config"), Some(&config))
        .await
        .unwrap()
}

/// Returns everything that REST and gRPC show this user about `orders-1`, including in lists.
async fn views(client: &Client) -> Vec<String> {
    let (mut grpc, name) = (ConnectorsClient::new(client.grpc.clone()), || {
        "orders-1".to_owned()
    });
    let list = v1::ListConnectorsRequest {
        with_info: true,
        with_status: false,
    };
    let mut watch = grpc
        .watch(v1::WatchRequest::default())
        .await
        .unwrap()
        .into_inner();
    vec![
        client.get("/connectors?expand=info").await.text,
        client.get("/connectors/orders-1").await.text,
        client.get("/connectors/orders-1/config").await.text,
        client.get("/connectors/orders-1/tasks").await.text,
        format!("{:?}", grpc.list(list).await.unwrap()),
        format!(
            "{:?}",
            grpc.get(v1::GetConnectorRequest { name: name() }).await.unwrap()
        ),
        format!(
            "{:?}",
            grpc.list_tasks(v1::ListTasksRequest { name: name() })
                .await
                .unwrap()
        ),
        format!("{:?}", watch.message().await.unwrap()),
    ]
}

/// Returns the events and the load of the whole cluster, as REST and gRPC show them to this user.
async fn cluster_views(client: &Client) -> Vec<String> {
    let mut events = EventsClient::new(client.grpc.clone());
    let mut monitoring = MonitoringClient::new(client.grpc.clone());
    let events = events.list(v1::ListEventsRequest::default()).await.unwrap();
    let load = monitoring.get_load(v1::GetLoadRequest {}).await.unwrap();
    vec![
        client.get("/events").await.text,
        client.get("/load").await.text,
        client.get("/overview").await.text,
        client.get("/overview?details=true").await.text,
        format!("{:?}", events.into_inner()),
        format!("{:?}", load.into_inner()),
    ]
}

#[tokio::test(flavor = "multi_thread")]
async fn users_see_only_their_connectors_and_only_editors_see_config_values() {
    let cluster = Guarded::start().await;
    let (_worker, admin) = (cluster.worker().await, cluster.user("admin"));
    for name in ["billing-1", "orders-1"] {
        assert_eq!(
            put(&admin, name, "a").await.header("location").unwrap(),
            format!("{}/connectors/{name}", admin.base)
        );
    }
    let has_tasks = || async { admin.get("/connectors/orders-1/tasks").await.body[0].is_object() };
    wait_until("tasks", DEADLINE, has_tasks).await.unwrap();
    for view in views(&cluster.user("orders")).await {
        assert!(
            view.contains("/data/in.txt") && !view.contains("billing"),
            "{view}"
        );
    }
    for view in cluster_views(&cluster.user("orders")).await {
        assert!(view.contains("orders-1") && !view.contains("billing"), "{view}");
        assert!(
            !view.contains("WORKER_JOINED") && !view.contains("version"),
            "no workers: {view}"
        );
    }
    for view in cluster_views(&admin).await {
        assert!(view.contains("billing-1"), "{view}");
        assert!(
            view.contains("WORKER_JOINED") || view.contains("version"),
            "workers: {view}"
        );
    }
    for view in views(&cluster.user("operator")).await {
        assert!(
            view.contains("[hidden]") && !view.contains("/data/in.txt") && !view.contains("s3cret"),
            "{view}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn overview_shows_the_dlq_topic_only_to_editors_of_the_sink() {
    let cluster = Guarded::start().await;
    let (_worker, admin) = (cluster.worker().await, cluster.user("admin"));
    let sink = json!({
        "connector.class": "FileStreamSink", "topics": "sales", "errors.deadletterqueue.topic.name": "rejects",
    });
    let created = admin.send(Method::PUT, "/connectors/orders-1/config", Some(&sink));
    assert_eq!(created.await.unwrap().status, 201);
    for (user, expected) in [
        ("orders", [true, true]),
        ("viewer", [true, false]),
        ("billing", [false, false]),
    ] {
        let text = cluster.user(user).get("/overview?details=true").await.text;
        assert_eq!(
            ["sales", "rejects"].map(|topic| text.contains(topic)),
            expected,
            "{user}: {text}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn permissions_list_each_allowed_action_once() {
    let cluster = Guarded::start().await;
    let orders = cluster.user("orders");
    for (query, action, expected) in [
        ("", "connector.configure", 1),
        ("?connector=orders-1", "connector.configure", 1),
        ("?connector=billing-1", "connector.configure", 0),
        ("?connector=billing-1", "connector.list", 1),
        ("", "cluster.read", 0),
        ("", "raft", 0),
    ] {
        let body = orders.get(&format!("/permissions{query}")).await.body;
        let actions = body["actions"].as_array().unwrap();
        let count = actions.iter().filter(|listed| *listed == action).count();
        assert_eq!(count, expected, "{query} {action}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_and_denied_requests_are_audited_without_secrets() {
    let cluster = Guarded::start().await;
    let (_worker, orders) = (cluster.worker().await, cluster.bearer("orders-token"));
    put(&orders, "orders-1", "a").await;
    put(&orders, "orders-1", "b").await;
    put(&orders, "billing-1", "a").await;
    cluster.basic("admin", "s3cret").get("/").await;
    let admin = cluster.user("admin");
    ConnectorsClient::new(admin.grpc.clone())
        .delete(v1::DeleteConnectorRequest {
            name: "orders-1".to_owned(),
        })
        .await
        .unwrap();

    let file = std::fs::read_to_string(cluster.files.path("audit")).unwrap();
    assert!(
        !file.contains("s3cret") && !file.contains("orders-token"),
        "{file}"
    );
    let entries: Vec<Value> = file.lines().map(|line| line.parse().unwrap()).collect();
    let summary = |entry: &Value| {
        ["user", "address", "action", "target", "outcome", "status"]
            .map(|key| entry[key].as_str().unwrap_or("-"))
            .join(" ")
    };
    assert_eq!(
        entries.iter().map(summary).collect::<Vec<_>>(),
        [
            "orders 127.0.0.1 connector.configure orders-1 done 201",
            "orders 127.0.0.1 connector.configure orders-1 done 200",
            "orders 127.0.0.1 connector.configure billing-1 refused 403",
            "admin 127.0.0.1 info - refused 401",
            "admin 127.0.0.1 connector.delete orders-1 done Ok",
        ]
    );
    assert_eq!(
        entries[1]["changes"],
        json!([{"key": "topic", "before": "a", "after": "b"}, {"key": "pin", "before": "[hidden]", "after": "[hidden]"}])
    );
    assert_eq!(
        admin.get("/admin/audit?after=1").await.body["entries"],
        json!(entries[1..])
    );
    assert!(
        admin
            .get("/connectors/orders-1/events")
            .await
            .text
            .contains(r#""user":"orders""#)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrency_limit_of_one_user_does_not_affect_other_users() {
    let cluster = Guarded::with_limits(Security {
        max_concurrent_requests: NonZeroU32::new(1),
        ..Security::default()
    })
    .await;
    let viewer = cluster.user("viewer");
    let wait = || Box::pin(viewer.get("/events?wait_ms=30000"));
    let (refused, _waiting) = futures::future::select(wait(), wait()).await.factor_first();
    assert_eq!(
        (refused.status.as_u16(), refused.header("retry-after")),
        (429, Some("1"))
    );
    assert_eq!(cluster.user("editor").get("/connectors").await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn certificates_signing_keys_and_access_file_reload_without_a_restart() {
    let cluster = Guarded::start().await;
    let oidc = || cluster.bearer(&cluster.provider.token("viewer", &json!({})));
    let becomes = async |client: &Client, path: &str, expected: Option<u16>| {
        let status = || async {
            client
                .send(Method::GET, path, None)
                .await
                .ok()
                .map(|answer| answer.status.as_u16())
        };
        towpath_testkit::wait_until_eq(path, DEADLINE, expected, status)
            .await
            .unwrap();
    };
    let (editor, viewer) = (cluster.user("editor"), cluster.basic("viewer", "viewer-password"));
    for client in [&editor, &viewer, &oidc()] {
        assert_eq!(client.get("/").await.status, 200);
    }

    // New clients reject the node's old certificate, so from here on they can connect only if the node has reloaded it.
    cluster.files.revoke("node:1");
    cluster.files.issue("node:1", unix_seconds() + 3_600);
    cluster.files.revoke("editor");
    becomes(&editor, "/", None).await;
    cluster.provider.replace_key();
    becomes(&oidc(), "/", Some(200)).await;

    let mut changed = access(&cluster.provider);
    changed["open"] = json!(["health"]);
    changed["users"].as_object_mut().unwrap().remove("viewer");
    cluster.files.write("access", &changed.to_string());
    becomes(&viewer, "/", Some(401)).await;
    let anyone = cluster.client(None, None);
    assert_eq!(anyone.get("/health").await.status, 200);
    assert_eq!(anyone.get("/metrics").await.status, 401);
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_client_certificate_or_non_node_server_is_rejected() {
    let cluster = Guarded::start().await;
    cluster.files.issue("editor", unix_seconds() - 60);
    assert!(cluster.user("editor").send(Method::GET, "/", None).await.is_err());

    let dialer = Dialer::to_node_or_plain_text(cluster.files.tls(Some("node:2")));
    let error = dialer
        .connect(&dialer.endpoint(&cluster.provider.url).unwrap())
        .await
        .unwrap_err();
    assert!(
        towpath_server::Chain(&error).to_string().contains("not a node's"),
        "{error:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn dlq_replay_is_audited_with_record_ids_but_not_contents() {
    let cluster = Guarded::start().await;
    let (_worker, orders) = (cluster.worker().await, cluster.bearer("orders-token"));
    put(&orders, "orders-1", "a").await;
    let body = json!({"letters": ["0:17"], "value": {"format": "text", "text": "private"}});
    let path = "/connectors/orders-1/dead-letters/replay";
    orders.send(Method::POST, path, Some(&body)).await.unwrap();

    let audit = cluster.user("admin").get("/admin/audit?after=1").await;
    let entry = &audit.body["entries"][0];
    assert_eq!([&entry["user"], &entry["action"]], ["orders", "records.replay"]);
    assert_eq!(entry["changes"][0]["after"], "0:17");
    assert_eq!(entry["changes"][1]["key"], "value");
    assert!(!audit.text.contains("private"), "{}", audit.text);
}
