//! Tests of the gRPC API: parity with REST, the watch stream, reflection and health.

use tonic::Code;
use tonic::transport::Channel;
use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;
use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;
use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;
use tonic_reflection::pb::v1::{ServerReflectionRequest, ServiceResponse};
use towpath_wire::v1;
use towpath_wire::v1::connectors_client::ConnectorsClient;
use towpath_wire::v1::{cluster_client::ClusterClient, plugins_client::PluginsClient};

use crate::cluster::{Cluster, DEADLINE};

pub(crate) async fn channel(cluster: &Cluster) -> Channel {
    let endpoint = tonic::transport::Endpoint::from_shared(format!("http://{}", cluster.grpc)).unwrap();
    endpoint.connect().await.unwrap()
}

fn config(topic: &str) -> v1::Config {
    let entry = |key: &str, value: &str| v1::ConfigEntry {
        key: key.into(),
        value: Some(value.into()),
    };
    v1::Config {
        entries: vec![
            entry("connector.class", "FileStreamSource"),
            entry("topic", topic),
        ],
    }
}

fn creation(name: &str) -> v1::CreateConnectorRequest {
    v1::CreateConnectorRequest {
        name: name.into(),
        config: Some(config("t")),
        initial_state: 0,
    }
}

async fn next(events: &mut tonic::Streaming<v1::ConnectorEvent>) -> v1::ConnectorEvent {
    tokio::time::timeout(DEADLINE, events.message())
        .await
        .expect("an event in time")
        .unwrap()
        .expect("a stream")
}

#[tokio::test]
async fn grpc_operations_and_errors_match_the_rest_api() {
    let (cluster, _worker) = Cluster::with_worker().await;
    let mut client = ConnectorsClient::new(channel(&cluster).await);
    let created = client.create(creation("a/b")).await.unwrap().into_inner();
    assert_eq!(
        (created.kind(), created.target_state()),
        (v1::ConnectorKind::Source, v1::TargetState::Running)
    );
    let again = client.create(creation("a/b")).await.unwrap_err();
    assert_eq!(
        (again.code(), again.message()),
        (Code::AlreadyExists, "Connector a/b already exists")
    );
    let unknown = client
        .get(v1::GetConnectorRequest { name: "nope".into() })
        .await
        .unwrap_err();
    assert_eq!(
        (unknown.code(), unknown.message()),
        (Code::NotFound, "Connector nope not found")
    );
    assert!(unknown.metadata().get("towpath-request-id").is_some());
    let invalid = v1::PutConfigRequest {
        name: "x".into(),
        config: Some(v1::Config::default()),
    };
    assert_eq!(
        client.put_config(invalid).await.unwrap_err().code(),
        Code::InvalidArgument
    );
    let put = v1::PutConfigRequest {
        name: "a/b".into(),
        config: Some(config("u")),
    };
    assert!(!client.put_config(put).await.unwrap().into_inner().created);
    let status = cluster.wait_until_running("a%2Fb", 1).await;
    let over_grpc = client
        .get_status(v1::GetConnectorStatusRequest { name: "a/b".into() })
        .await
        .unwrap()
        .into_inner();
    assert_eq!(
        over_grpc.tasks[0].status.as_ref().unwrap().worker_id,
        status.body["tasks"][0]["worker_id"]
    );
    let list = v1::ListConnectorsRequest {
        with_status: true,
        with_info: false,
    };
    let list = client.list(list).await.unwrap().into_inner().connectors;
    assert!(list[0].status.is_some() && list[0].connector.is_none());
    cluster.stop().await;
}

#[tokio::test]
async fn plugins_service_lists_describes_and_validates() {
    let (cluster, worker) = Cluster::with_worker().await;
    cluster.create("c").await;
    worker.wait_until_running(|units| units.len() == 2).await;
    let mut plugins = PluginsClient::new(channel(&cluster).await);
    let all = plugins
        .list(v1::ListPluginsRequest {
            connectors_only: false,
        })
        .await
        .unwrap()
        .into_inner()
        .plugins;
    assert_eq!(all.len(), 53);
    let described = plugins
        .describe(v1::DescribePluginRequest {
            name: "RegexRouter".into(),
        })
        .await
        .unwrap();
    assert!(described.into_inner().keys_json.contains("\"regex\""));
    let request = v1::ValidateRequest {
        plugin: "FileStreamSource".into(),
        config: Some(config("t")),
    };
    assert_eq!(
        plugins.validate(request).await.unwrap().into_inner().error_count,
        1,
        "the name is missing"
    );
    let mut client = ClusterClient::new(channel(&cluster).await);
    let info = client.get_info(v1::GetInfoRequest {}).await.unwrap().into_inner();
    assert_eq!(
        (info.version.as_str(), info.kafka_cluster_id.as_str()),
        ("4.3.1", "CLUSTERID")
    );
    cluster.stop().await;
}

#[tokio::test]
async fn watch_streams_initial_state_updates_and_deletions() {
    let (cluster, _worker) = Cluster::with_worker().await;
    cluster.create("there").await;
    cluster.create("unwatched").await;
    cluster.wait_until_running("there", 1).await;
    let mut client = ConnectorsClient::new(channel(&cluster).await);
    let request = v1::WatchRequest {
        names: vec!["there".into(), "later".into()],
    };
    let mut events = client.watch(request).await.unwrap().into_inner();
    let first = next(&mut events).await;
    assert_eq!(first.name, "there");
    cluster.create("later").await;
    let mut last = first.revision;
    loop {
        let event = next(&mut events).await;
        assert!(event.revision >= last, "revisions do not go back");
        last = event.revision;
        assert_eq!(event.name, "later");
        let Some(v1::connector_event::Event::Updated(updated)) = event.event else {
            panic!("expected an update")
        };
        if updated.status.is_some_and(|status| status.tasks.len() == 1) {
            break;
        }
    }
    cluster.send(reqwest::Method::DELETE, "/connectors/there").await;
    loop {
        let event = next(&mut events).await;
        if event.event == Some(v1::connector_event::Event::Deleted(v1::Deleted {})) {
            assert_eq!(event.name, "there");
            break;
        }
    }
    cluster.stop().await;
}

#[tokio::test]
async fn watch_reports_lease_expiry_without_a_new_revision() {
    let cluster = Cluster::with_short_lease().await;
    let worker = cluster.join("worker-1:8083").await;
    cluster.create("c").await;
    cluster.wait_until_running("c", 1).await;
    let mut client = ConnectorsClient::new(channel(&cluster).await);
    let mut events = client
        .watch(v1::WatchRequest::default())
        .await
        .unwrap()
        .into_inner();
    let state_of = |event: &v1::ConnectorEvent| match &event.event {
        Some(v1::connector_event::Event::Updated(updated)) => {
            let task = &updated.status.as_ref().unwrap().tasks[0];
            task.status.as_ref().unwrap().state()
        }
        other => panic!("expected an update, got {other:?}"),
    };
    let running = next(&mut events).await;
    assert_eq!(state_of(&running), v1::UnitState::Running);
    worker.go_silent();
    let overdue = next(&mut events).await;
    assert_eq!(
        (state_of(&overdue), overdue.revision),
        (v1::UnitState::Unassigned, running.revision)
    );
    cluster.stop().await;
}

#[tokio::test]
async fn slow_watcher_does_not_block_writes_and_gets_the_latest_state() {
    let (cluster, _worker) = Cluster::with_worker().await;
    let mut client = ConnectorsClient::new(channel(&cluster).await);
    let mut events = client
        .watch(v1::WatchRequest::default())
        .await
        .unwrap()
        .into_inner();
    for n in 0..100 {
        cluster.create(&format!("c{n}")).await;
    }
    cluster.send(reqwest::Method::DELETE, "/connectors/c0").await;
    cluster.wait_until_running("c99", 1).await;
    let mut seen = std::collections::BTreeSet::new();
    while seen.len() < 99 || seen.contains("c0") {
        let event = next(&mut events).await;
        match event.event.unwrap() {
            v1::connector_event::Event::Updated(_) => seen.insert(event.name),
            v1::connector_event::Event::Deleted(_) => seen.remove(&event.name),
        };
    }
    cluster.stop().await;
}

#[tokio::test]
async fn shutdown_closes_watch_streams_and_worker_sessions() {
    let (cluster, mut worker) = Cluster::with_worker().await;
    let mut client = ConnectorsClient::new(channel(&cluster).await);
    let mut events = client
        .watch(v1::WatchRequest::default())
        .await
        .unwrap()
        .into_inner();
    let rest = cluster.url("/");
    cluster.stop().await;
    worker.ended().await;
    assert!(matches!(events.message().await, Ok(None) | Err(_)));
    assert!(
        towpath_testkit::http::get(rest).await.is_err(),
        "nobody listens any more"
    );
}

#[tokio::test]
async fn reflection_lists_the_public_services_and_health() {
    let (cluster, _worker) = Cluster::with_worker().await;
    let mut client = ServerReflectionClient::new(channel(&cluster).await);
    let question = ServerReflectionRequest {
        host: String::new(),
        message_request: Some(MessageRequest::ListServices(String::new())),
    };
    let answers = client.server_reflection_info(tokio_stream::once(question)).await;
    let answer = answers.unwrap().into_inner().message().await.unwrap().unwrap();
    let Some(MessageResponse::ListServicesResponse(listed)) = answer.message_response else {
        panic!("expected services, got {answer:?}")
    };
    let names: Vec<String> = listed
        .service
        .into_iter()
        .map(|ServiceResponse { name }| name)
        .collect();
    for expected in ["grpc.health.v1.Health", "towpath.v1.Connectors"] {
        assert!(names.iter().any(|name| name == expected), "{expected}: {names:?}");
    }
    for internal in ["towpath.v1.RaftPeers", "towpath.v1.WorkerSessions"] {
        assert!(!names.iter().any(|name| name == internal), "{names:?}");
    }
    // Tools describe every listed service, and fail on one that has no descriptor.
    for name in names {
        let request = ServerReflectionRequest {
            host: String::new(),
            message_request: Some(MessageRequest::FileContainingSymbol(name.clone())),
        };
        let answers = client.server_reflection_info(tokio_stream::once(request)).await;
        let answer = answers.unwrap().into_inner().message().await.unwrap().unwrap();
        assert!(
            matches!(
                answer.message_response,
                Some(MessageResponse::FileDescriptorResponse(_))
            ),
            "{name}: {answer:?}"
        );
    }
    cluster.stop().await;
}
