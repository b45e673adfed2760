//! Tests the providers against a mock API server. `tests/e2e` has the test against a real one.

use std::sync::{Arc, Mutex};

use serde_json::{Value, json};
use tempfile::TempDir;
use towpath_connect::ErrorKind;
use towpath_testkit::http::{Mock, Request, Response, reply_json};

use super::*;

/// Gives every request the same response.
struct MockApi {
    server: Mock,
    response: Arc<Mutex<Response>>,
    service_account: TempDir,
}

impl MockApi {
    fn start(object: Value) -> Self {
        let response = Arc::new(Mutex::new(reply_json(200, object)));
        let current = Arc::clone(&response);
        let service_account = TempDir::new().unwrap();
        std::fs::write(service_account.path().join("token"), "first\n").unwrap();
        std::fs::write(service_account.path().join("namespace"), "home\n").unwrap();
        Self {
            server: Mock::start(move |_| current.lock().unwrap().clone()),
            response,
            service_account,
        }
    }

    fn provider(&self, kind: Kind, params: &ConfigMap) -> KubernetesConfigProvider {
        let file = |name| Some(self.service_account.path().join(name).display().to_string());
        let settings = ApiSettings::from_environment(|name| match name {
            "KUBERNETES_MASTER" => Some(self.server.url.clone()),
            "KUBERNETES_AUTH_SERVICEACCOUNT_TOKEN" => file("token"),
            "KUBENAMESPACE" => file("namespace"),
            _ => None,
        });
        KubernetesConfigProvider::new(kind, params, settings)
    }

    fn secrets(&self) -> KubernetesConfigProvider {
        self.provider(Kind::Secret, &ConfigMap::new())
    }

    /// Changes the response, and expires the cached one.
    async fn respond(&self, status: u16, body: Value) {
        *self.response.lock().unwrap() = reply_json(status, body);
        tokio::time::advance(cache::MAX_AGE).await;
    }

    /// Each request as `PATH AUTHORIZATION`.
    fn requests(&self) -> Vec<String> {
        let text =
            |request: &Request| format!("{} {}", request.uri, request.header("authorization").unwrap());
        self.server.requests().iter().map(text).collect()
    }
}

fn secret(password_base64: &str) -> Value {
    json!({ "kind": "Secret", "data": { "password": password_base64 } })
}

fn value(provider: &KubernetesConfigProvider, path: &str, key: &str) -> Result<String> {
    Ok(provider.get(path, &BTreeSet::from([key]))?.values[key].clone())
}

#[tokio::test(start_paused = true)]
async fn secret_is_fetched_lazily_with_the_current_token_and_cached_briefly() {
    let api = MockApi::start(secret("b2xk"));
    let provider = api.secrets();
    assert!(api.requests().is_empty());
    for path in ["db", "home/db"] {
        assert_eq!(value(&provider, path, "password").unwrap(), "old");
    }
    std::fs::write(api.service_account.path().join("token"), "second").unwrap();
    api.respond(200, secret("bmV3")).await;
    assert_eq!(value(&provider, "db", "password").unwrap(), "new");
    let expected =
        ["first", "second"].map(|token| format!("/api/v1/namespaces/home/secrets/db Bearer {token}"));
    assert_eq!(api.requests(), expected);
}

#[test]
fn glob_pattern_joins_matching_values_in_key_order() {
    let data = json!({ "b.crt": "B", "a.crt": "A", "a.key": "K", "a-crt": "X" });
    let api = MockApi::start(json!({ "kind": "ConfigMap", "data": data }));
    let provider = api.provider(Kind::ConfigMap, &ConfigMap::new());
    for (key, expected) in [
        ("*.crt", "A\nB"),
        ("a?crt", "X\nA"),
        ("[a-b].crt", "A\nB"),
        ("[!a].*", "B"),
        ("a[-]crt", "X"),
        ("a\\.key", "K"),
        ("a.crt", "A"),
        ("missing", ""),
        ("*.pem", ""),
    ] {
        assert_eq!(value(&provider, "team/ca", key).unwrap(), expected, "{key}");
    }
    let error = value(&provider, "team/ca", "[a").unwrap_err();
    assert_eq!(error.message(), "the key `[a` is not a valid glob pattern");
    assert_eq!(
        api.requests()[0],
        "/api/v1/namespaces/team/configmaps/ca Bearer first"
    );

    let provider = api.provider(Kind::ConfigMap, &[("separator", ",")].into_iter().collect());
    assert_eq!(value(&provider, "team/ca", "*.crt").unwrap(), "A,B");
}

#[test]
fn an_invalid_path_sends_no_request() {
    let api = MockApi::start(secret("b2xk"));
    let provider = api.secrets();
    for path in [
        "",
        ".",
        "..",
        "../db",
        "a/..",
        "a/",
        "/db",
        "a/b/c",
        "%2e%2e",
        "db?watch=1",
        "db#",
        "DB",
    ] {
        let error = value(&provider, path, "password").unwrap_err();
        assert!(
            error.message().contains("must be NAMESPACE/NAME or NAME"),
            "{error}"
        );
    }
    assert!(api.requests().is_empty());
}

#[tokio::test(start_paused = true)]
async fn cached_secret_is_used_during_an_outage_but_not_after_a_rejection() {
    let api = MockApi::start(secret("b2xk"));
    let provider = api.secrets();
    value(&provider, "db", "password").unwrap();
    api.respond(503, json!({})).await;
    assert_eq!(value(&provider, "db", "password").unwrap(), "old");
    let error = value(&provider, "other", "password").unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Retriable);

    for (status, reason) in [
        (403, "resources: [secrets], resourceNames: [db], verbs: [get]"),
        (404, "it does not exist"),
        (401, "rejected the token"),
        (200, "is not such an object"),
    ] {
        api.respond(status, json!({ "kind": "Status" })).await;
        let error = value(&provider, "db", "password").unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Config);
        assert!(
            error.message().starts_with("cannot read Secret home/db: "),
            "{error}"
        );
        assert!(error.message().contains(reason), "{error}");
    }
}

#[test]
fn the_server_address_comes_from_the_environment() {
    let settings = |host: &str| {
        ApiSettings::from_environment(|name| match name {
            "KUBERNETES_SERVICE_HOST" => Some(host.to_owned()),
            "KUBERNETES_SERVICE_PORT" => Some("6443".to_owned()),
            _ => None,
        })
    };
    assert_eq!(settings("127.0.0.1").server().unwrap(), "https://127.0.0.1:6443");
    assert_eq!(settings("::1").server().unwrap(), "https://[::1]:6443");
    let error = settings("").server().unwrap_err();
    assert!(error.message().contains("set KUBERNETES_MASTER"), "{error}");
}
