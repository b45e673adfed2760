//! Tests every REST route and gRPC method with every role and kind of credentials. The operations come from the OpenAPI
//! document and the protobuf schema. The expected permissions are listed here, following the manual.

use prost::Message as _;
use tonic::{Code, Status};
use tower::ServiceExt as _;
use towpath_wire::v1;

use super::*;

/// Pairs of callers and the operations that they may use. `C` is the path of a connector that the user `orders` owns.
const ALLOWED: [(&str, &str); 12] = [
    (
        "viewer operator editor admin orders billing",
        "GET:/ GET:/health GET:/ready GET:/openapi.json GET:/connectors GET:/connector-plugins \
         GET:/connector-plugins/{name}/config \
         Connectors/List Connectors/Watch Plugins/List Plugins/Describe Cluster/GetInfo Health/Check Health/Watch \
         ServerReflection/ServerReflectionInfo GET:/overview GET:/permissions GET:/events GET:/load Monitoring/GetLoad \
         GET:/load/history GET:/tenants Tenants/List POST:/session Verdicts/List GET:/pipelines Pipelines/List",
    ),
    (
        "viewer operator editor admin orders",
        "GET:C/offsets/at Records/FindOffsets GET:C/runs Runs/List GET:C/placement GET:C/load/history GET:C/health Verdicts/Get \
         GET:C/verifications GET:C/verifications/{number} Verifications/List Verifications/Get GET:C/copy Copies/Get \
         GET:C GET:C/config GET:C/status GET:C/diagnostics GET:C/events GET:C/tasks GET:C/tasks/{task}/status GET:C/topics \
         GET:C/offsets Connectors/Get Connectors/GetStatus Connectors/GetDiagnostics Connectors/ListTasks \
         Connectors/GetTopics Connectors/GetOffsets Events/List GET:C/load GET:C/warnings Connectors/GetWarnings \
         GET:/pipelines/{name} Pipelines/Describe GET:C/readiness Verdicts/GetReadiness GET:C/shadow Shadows/Get",
    ),
    (
        "viewer operator editor admin",
        "GET:/metrics GET:/admin/loggers GET:/admin/loggers/{name} Members/List \
         Workers/List Workers/Get Workers/ListLoggers Members/GetIdentity GET:/workers GET:/rebalance Placement/DryRun",
    ),
    (
        "operator editor admin orders",
        "GET:C/logs POST:C/restart POST:C/tasks/{task}/restart PUT:C/pause PUT:C/resume PUT:C/stop PUT:C/topics/reset \
         Connectors/Pause Connectors/Resume Connectors/Stop Connectors/Restart Connectors/RestartTask Monitoring/ReadLogs \
         POST:C/runs Runs/Start POST:C/health/acknowledge Verdicts/Acknowledge \
         POST:C/verifications POST:C/verifications/{number}/cancel Verifications/Start Verifications/Cancel \
         DELETE:C/shadow Shadows/Cancel \
         POST:C/prepare Placement/Prepare \
         PUT:C/worker DELETE:C/worker PUT:C/tasks/{task}/worker DELETE:C/tasks/{task}/worker Placement/Move Placement/Unpin \
         GET:C/records GET:C/dead-letters GET:C/dead-letters/letter Records/Tap Records/ListDeadLetters Records/GetDeadLetter",
    ),
    (
        "operator editor admin",
        "Workers/Drain Workers/Undrain PUT:/workers/{name}/drain DELETE:/workers/{name}/drain",
    ),
    (
        "editor admin orders",
        "POST:/connectors DELETE:C PUT:C/config PATCH:C/config PATCH:C/offsets DELETE:C/offsets Connectors/Create \
         Connectors/PutConfig Connectors/PatchConfig Connectors/Delete Connectors/AlterOffsets Connectors/ResetOffsets \
         GET:C/history History/List POST:C/dead-letters/replay Records/Replay POST:C/backfill Connectors/Backfill \
         POST:C/resync Copies/Resync PUT:/pipelines/{name} PATCH:/pipelines/{name} DELETE:/pipelines/{name} \
         POST:/pipelines/{name}/check POST:/pipelines/{name}/resync Pipelines/Check Pipelines/Create Pipelines/Change \
         Pipelines/Resync Pipelines/Delete POST:C/shadow Shadows/Start",
    ),
    (
        "editor admin orders billing",
        "PUT:/connector-plugins/{name}/config/validate Plugins/Validate POST:/transforms/preview",
    ),
    (
        "admin",
        "PUT:/admin/loggers/{name} GET:/admin/audit Workers/SetLogLevel Members/Remove Members/Backup \
         Members/SetIdentity",
    ),
    ("admin node", "Members/Add"),
    ("worker", "WorkerSessions/Open"),
    (
        "node",
        "RaftPeers/AppendEntries RaftPeers/Vote RaftPeers/InstallSnapshot RaftPeers/HandOver RaftPeers/Canvass",
    ),
    (
        "viewer operator editor admin orders billing roleless stranger worker node",
        "POST:/admin/certificates GET:/ui GET:/ui/{name} \
         GET:/session/options DELETE:/session POST:/session/sso POST:/session/sso/callback",
    ),
];

/// The status with which a request was denied (401 or 403), or `None` if it reached the operation.
type DenialStatus = Option<u16>;

fn expected(who: &str, operation: &str) -> DenialStatus {
    let has = |list: &str, word: &str| list.split(' ').any(|item| item == word);
    let row = ALLOWED.iter().find(|(_, operations)| has(operations, operation));
    let (allowed, _) = row.unwrap_or_else(|| panic!("say who may call {operation}"));
    let is_by_certificate = has("worker node", allowed) || (who, operation) == ("worker", "Workers/Drain");
    let lacks_login = has("stranger worker node", who) && !is_by_certificate;
    (!has(allowed, who)).then_some(if lacks_login { 401 } else { 403 })
}

async fn rest_routes(cluster: &Guarded) -> Vec<(Method, String)> {
    let description = cluster.user("admin").get("/openapi.json").await.body;
    let mut routes = vec![(Method::GET, "/metrics".to_owned())];
    for (path, verbs) in description["paths"].as_object().unwrap() {
        routes.extend(
            verbs
                .as_object()
                .unwrap()
                .keys()
                .map(|verb| (verb.to_uppercase().parse().unwrap(), path.clone())),
        );
    }
    routes
}

fn grpc_methods() -> Vec<String> {
    let schema = [
        towpath_wire::FILE_DESCRIPTOR_SET,
        tonic_health::pb::FILE_DESCRIPTOR_SET,
        tonic_reflection::pb::v1::FILE_DESCRIPTOR_SET,
        tonic_reflection::pb::v1alpha::FILE_DESCRIPTOR_SET,
    ]
    .concat();
    let mut paths = Vec::new();
    for file in prost_types::FileDescriptorSet::decode(schema.as_slice())
        .unwrap()
        .file
    {
        for service in &file.service {
            paths.extend(
                service
                    .method
                    .iter()
                    .map(|method| format!("/{}.{}/{}", file.package(), service.name(), method.name())),
            );
        }
    }
    paths
}

fn clients(cluster: &Guarded) -> Vec<(&'static str, Client)> {
    let oidc = |group, changes| cluster.bearer(&cluster.provider.token(group, &changes));
    let with_old_key = oidc("admin", json!({}));
    cluster.provider.replace_key();
    let mut clients = vec![
        ("node", cluster.user("node:2")),
        ("worker", cluster.user("worker:w2")),
        ("operator", cluster.basic("legacy", "legacy-password")),
        ("roleless", oidc("unknown", json!({"sub": "admin"}))),
    ];
    for (name, _) in USERS {
        let logins = [
            cluster.user(name),
            cluster.basic(name, &format!("{name}-password")),
            cluster.bearer(&format!("{name}-token")),
            oidc(name, json!({})),
        ];
        clients.extend(logins.map(|client| (name, client)));
    }
    let strangers = [
        cluster.client(None, None),
        // Invalid credentials.
        cluster.basic("admin", "viewer-password"),
        cluster.basic("unknown", "admin-password"),
        cluster.bearer("admin-password"),
        cluster.user("legacy"),
        cluster.basic("machine", "forgotten"),
        with_old_key,
        oidc("admin", json!({"iss": "other"})),
        oidc("admin", json!({"aud": "other"})),
        oidc("admin", json!({"exp": null})),
        oidc("admin", json!({"nbf": unix_seconds() + 3_000})),
        // Expired credentials.
        oidc("admin", json!({"exp": unix_seconds() - 60})),
        cluster.basic("gone", "gone-password"),
        cluster.bearer("gone-token"),
        cluster.user("gone"),
    ];
    clients.extend(strangers.map(|client| ("stranger", client)));
    clients
}

impl Client {
    async fn over_http2(
        &self,
        method: Method,
        path: &str,
        content_type: &str,
        body: Vec<u8>,
    ) -> http::response::Parts {
        let request = http::Request::builder()
            .method(method)
            .uri(path)
            .header("content-type", content_type);
        let mut request = request
            .body(tonic::body::Body::new(axum::body::Body::from(body)))
            .unwrap();
        request.headers_mut().extend(self.headers.clone());
        let channel = if path.contains("RaftPeers") {
            &self.peer
        } else {
            &self.grpc
        };
        channel.clone().oneshot(request).await.unwrap().into_parts().0
    }

    async fn call(&self, path: &str) -> DenialStatus {
        // `SetIdentity` reads the first field as a group ID, and a new one would disconnect the worker.
        let name = if path.ends_with("/SetIdentity") {
            ""
        } else {
            "orders-x"
        }
        .to_owned();
        let message = v1::GetConnectorRequest { name }.encode_to_vec();
        let framed = [vec![0, 0, 0, 0, message.len().try_into().unwrap()], message].concat();
        let answer = self
            .over_http2(Method::POST, path, "application/grpc", framed)
            .await;
        match Status::from_header_map(&answer.headers)?.code() {
            Code::Unauthenticated => Some(401),
            Code::PermissionDenied => Some(403),
            Code::Unimplemented | Code::ResourceExhausted => panic!("{path} was not reached"),
            _ => None,
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_operation_enforces_its_documented_roles() {
    let cluster = Guarded::start().await;
    let _worker = cluster.worker().await;
    let (routes, methods) = (rest_routes(&cluster).await, grpc_methods());
    let refusal =
        |status: http::StatusCode| Some(status.as_u16()).filter(|status| [401, 403, 429].contains(status));
    for (index, (who, mut client)) in clients(&cluster).into_iter().enumerate() {
        for (method, pattern) in &routes {
            let operation = format!("{method}:{}", pattern.replace("/connectors/{name}", "C"));
            let expected = expected(who, &operation);
            let path = pattern
                .replace("{name}", "orders-x")
                .replace("{task}", "0")
                .replace("{number}", "1");
            let has_body = method == Method::POST && !path.starts_with("/pipelines/");
            let body = has_body.then(|| json!({"name": "orders-x", "config": {}}));
            let answer = client.send(method.clone(), &path, body.as_ref()).await.unwrap();
            assert_eq!(
                refusal(answer.status),
                expected,
                "client {index}, {who}: {operation}"
            );
            if path != "/metrics" {
                let path = format!("/towpath.v1.Rest{}", path.trim_end_matches('/'));
                let body = body.map(|body| body.to_string().into_bytes()).unwrap_or_default();
                let relayed = client
                    .over_http2(method.clone(), &path, "application/json", body)
                    .await;
                assert_eq!(
                    refusal(relayed.status),
                    expected,
                    "client {index}, {who}: {operation} at the gRPC port"
                );
            }
        }
        for path in &methods {
            assert_eq!(
                client.call(path).await,
                expected(who, path.rsplit('.').next().unwrap()),
                "client {index}, {who}: {path}"
            );
        }
        client.grpc = client.grpc_on_rest_port.clone();
        let is_on_rest_port = |path: &&String| path.contains(".Workers/") || path.contains(".Members/");
        for path in methods.iter().filter(is_on_rest_port) {
            assert_eq!(
                client.call(path).await,
                expected(who, path.rsplit('.').next().unwrap()),
                "client {index}, {who}: {path} at the REST port"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_nodes_can_forward_requests_on_behalf_of_a_user() {
    let cluster = Guarded::start().await;
    for (certificate, expected) in [
        (None, 401),
        (Some("viewer"), 403),
        (Some("worker:w1"), 401),
        (Some("node:2"), 200),
    ] {
        let mut client = cluster.client(certificate, None);
        client.headers.insert("towpath-forwarded", "1".parse().unwrap());
        client.headers.insert("towpath-subject", "admin".parse().unwrap());
        let answer = client
            .over_http2(
                Method::GET,
                "/towpath.v1.Rest/admin/audit",
                "application/json",
                Vec::new(),
            )
            .await;
        assert_eq!(answer.status, expected, "{certificate:?}");
        assert!(client.get("/admin/audit").await.status.is_client_error());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rest_port_rejects_worker_sessions_and_grpc_calls_sent_as_plain_text() {
    let cluster = Guarded::start().await;
    let mut admin = cluster.user("admin");
    admin.grpc = admin.grpc_on_rest_port.clone();
    for (path, content_type, status) in [
        ("/towpath.v1.Members/List", "application/grpc", 200),
        ("/towpath.v1.Members/List", "text/plain", 404),
        ("/towpath.v1.WorkerSessions/Open", "application/grpc", 404),
    ] {
        let answer = admin
            .over_http2(Method::POST, path, content_type, vec![0; 5])
            .await;
        assert_eq!(answer.status, status, "{path} as {content_type}");
    }
}
