//! A test node with TLS, an access file and an audit log, plus a mock identity provider.

mod access_and_audit;
mod authorization_matrix;
mod conflicts;
mod load_history;
mod pipelines;
mod provider;
mod sessions;
pub(crate) mod shadows;
mod tenants;
mod verdicts;
mod verifications;

use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::path::PathBuf;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use reqwest::Method;
use ring::{digest, pbkdf2};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;
use towpath_server::{Config, ControlPlane, Group, PlacementSettings, Running, Security, Storage};
use towpath_testkit::{free_port, wait_until};
use towpath_transport::{
    Authority, CertificateRequest, ClientAuth, Dialer, PemFile, PemFiles, Subject, Tls, unix_seconds,
};
use towpath_types::NodeId;

use self::provider::Provider;
use crate::cluster::{Answer, DEADLINE, LONG_LEASE};
use crate::worker::{ScriptedWorker, WorkerOptions};

/// User names and roles. Each user can use every authentication method, and is also a group at the identity provider.
const USERS: [(&str, &str); 6] = [
    ("viewer", "viewer"),
    ("operator", "operator"),
    ("editor", "editor"),
    ("admin", "admin"),
    ("orders", "editor:orders-*"),
    ("billing", "editor:billing-*"),
];

struct Files {
    folder: TempDir,
    authority: Authority,
}

struct Guarded {
    node: Running,
    peer: SocketAddr,
    provider: Provider,
    files: Files,
}

struct Client {
    base: String,
    rest: reqwest::Client,
    grpc: Channel,
    grpc_on_rest_port: Channel,
    peer: Channel,
    headers: http::HeaderMap,
}

impl Files {
    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn pem(&self, name: &str) -> PemFile {
        PemFile::new(name, self.path(name))
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.path("new"), text).unwrap();
        std::fs::rename(self.path("new"), self.path(name)).unwrap();
    }

    fn issue(&self, name: &str, expires: u64) {
        let request = CertificateRequest {
            subject: Subject::from_name(name),
            hosts: vec!["127.0.0.1".to_owned()],
            expires,
        };
        self.write(name, &self.authority.issue(&request).unwrap());
    }

    /// Loads the TLS settings for `name`, issuing its certificate if needed.
    fn tls(&self, name: Option<&str>) -> Tls {
        if let Some(name) = name.filter(|name| !self.path(name).exists()) {
            self.issue(name, unix_seconds() + 3_600);
        }
        let files = PemFiles {
            certificate: name.map(|name| self.pem(name)),
            key: None,
            authorities: Some(self.pem("ca")),
            revocations: Some(self.pem("crl")),
        };
        files.load(ClientAuth::Requested).unwrap()
    }

    fn revoke(&self, name: &str) {
        self.write(
            "crl",
            &self.authority.revoke(&self.pem("crl"), &self.pem(name)).unwrap(),
        );
    }
}

impl Guarded {
    async fn start() -> Self {
        Self::with_limits(Security::default()).await
    }

    async fn with_limits(limits: Security) -> Self {
        Self::with_access(limits, |_, provider| access(provider)).await
    }

    /// Starts a node with the access file that `build_access` returns.
    async fn with_access(limits: Security, build_access: impl FnOnce(&Files, &Provider) -> Value) -> Self {
        let files = Files {
            folder: tempfile::tempdir().unwrap(),
            authority: Authority::generate().unwrap(),
        };
        files.write("ca", &files.authority.certificate_pem());
        files.write("crl", &files.authority.empty_revocation_list().unwrap());
        files.write("passwords", "legacy: legacy-password\nmachine: forgotten\n");
        files.issue("worker:provider", unix_seconds() + 3_600);
        let provider = Provider::start(&files.path("worker:provider"));
        files.write("access", &build_access(&files, &provider).to_string());
        let peer = SocketAddr::from(([127, 0, 0, 1], free_port().unwrap()));
        let config = Config {
            rest_address: "127.0.0.1:0".to_owned(),
            grpc_address: "127.0.0.1:0".to_owned(),
            storage: Storage::Disk {
                data_dir: files.path("data"),
                node: NodeId(1),
                peer_address: peer.to_string(),
                advertised_host: None,
                group: Group::Alone,
                restore: None,
            },
            lease: LONG_LEASE,
            placement: PlacementSettings {
                load_interval: Duration::from_millis(100),
                ..PlacementSettings::default()
            },
            security: Security {
                tls: Some(files.tls(Some("node:1"))),
                access_file: Some(files.path("access")),
                audit_log: Some(files.path("audit")),
                ..limits
            },
            ..Config::in_memory()
        };
        let node = ControlPlane::start(config, CancellationToken::new())
            .await
            .unwrap();
        let guarded = Self {
            node,
            peer,
            provider,
            files,
        };
        let admin = guarded.user("admin");
        wait_until("a leader", DEADLINE, || async {
            admin.get("/health").await.status == 200
        })
        .await
        .unwrap();
        guarded
    }

    fn client(&self, certificate: Option<&str>, authorization: Option<String>) -> Client {
        let tls = self.files.tls(certificate);
        let rest = reqwest::Client::builder()
            .tls_backend_preconfigured(tls.client_config())
            .no_proxy()
            .build()
            .unwrap();
        let dialer = Dialer::to_node(tls);
        let channel =
            |address: SocketAddr| dialer.connect_lazy(&dialer.endpoint(&address.to_string()).unwrap());
        Client {
            base: format!("https://{}", self.node.rest_address),
            rest,
            grpc: channel(self.node.grpc_address),
            grpc_on_rest_port: channel(self.node.rest_address),
            peer: channel(self.peer),
            headers: authorization
                .iter()
                .map(|value| (http::header::AUTHORIZATION, value.parse().unwrap()))
                .collect(),
        }
    }

    /// Returns a client that authenticates with a certificate.
    fn user(&self, name: &str) -> Client {
        self.client(Some(name), None)
    }

    fn basic(&self, user: &str, password: &str) -> Client {
        self.client(
            None,
            Some(format!("Basic {}", STANDARD.encode(format!("{user}:{password}")))),
        )
    }

    fn bearer(&self, token: &str) -> Client {
        self.client(None, Some(format!("Bearer {token}")))
    }

    async fn worker(&self) -> ScriptedWorker {
        ScriptedWorker::over(self.user("worker:w*").grpc, WorkerOptions::named("w1")).await
    }
}

impl Client {
    async fn send(&self, method: Method, path: &str, body: Option<&Value>) -> reqwest::Result<Answer> {
        let mut request = self
            .rest
            .request(method, format!("{}{path}", self.base))
            .headers(self.headers.clone());
        if let Some(body) = body {
            request = request.json(body);
        }
        Ok(Answer::from_response(request.send().await?).await)
    }

    async fn get(&self, path: &str) -> Answer {
        self.send(Method::GET, path, None).await.unwrap()
    }
}

fn access(provider: &Provider) -> Value {
    let mut access = json!({
        "password_file": "passwords",
        "users": {"legacy": {"roles": ["operator"]}, "gone": account("gone", "admin")},
        "oidc": {
            "issuer": provider.url, "audience": "towpath", "jwks_url": format!("{}/keys", provider.url),
            "ca_file": "ca", "groups_claim": "realm.roles",
        },
    });
    access["users"]["machine"] = json!({"certificate": true, "roles": ["admin"]});
    access["users"]["gone"]["expires"] = json!("2020-01-01T00:00:00Z");
    for (name, role) in USERS {
        access["users"][name] = account(name, role);
        access["oidc"]["groups"][name] = json!([role]);
    }
    access
}

/// Builds an account with the password `NAME-password`, hashed with one iteration, and the token `NAME-token`.
fn account(name: &str, role: &str) -> Value {
    let mut hash = [0; 32];
    pbkdf2::derive(
        pbkdf2::PBKDF2_HMAC_SHA256,
        NonZeroU32::MIN,
        b"salt",
        format!("{name}-password").as_bytes(),
        &mut hash,
    );
    let token = digest::digest(&digest::SHA256, format!("{name}-token").as_bytes());
    let token = hex::encode(token);
    json!({
        "password": format!("pbkdf2-sha256:1:c2FsdA:{}", STANDARD_NO_PAD.encode(hash)),
        "token": format!("sha256:{token}"),
        "certificate": true,
        "roles": [role],
    })
}
