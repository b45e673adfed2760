//! Tests of web UI sessions and single sign-on (SSO), with an HTTP client in the role of the browser.

use reqwest::Url;

use super::provider::{CLIENT_SECRET, REDIRECT_URL};
use super::*;

const PROOF: &str = "x-towpath-session";

fn access_with_sso(provider: &Provider) -> Value {
    let mut access = access(provider);
    access["sessions"] = json!({"key_file": "session-key"});
    access["oidc"]["sso"] = json!({
        "client_id": "confidential", "client_secret_file": "client-secret",
        "redirect_url": REDIRECT_URL, "scopes": ["groups"],
    });
    access
}

/// Starts a node with SSO. `change` edits its access file first.
async fn start(change: impl FnOnce(&mut Value)) -> Guarded {
    Guarded::with_access(Security::default(), |files, provider| {
        files.write("session-key", &"k".repeat(32));
        files.write("client-secret", &format!("{CLIENT_SECRET}\n"));
        let mut access = access_with_sso(provider);
        change(&mut access);
        access
    })
    .await
}

impl Client {
    async fn post(&self, path: &str, body: &Value) -> Answer {
        self.send(Method::POST, path, Some(body)).await.unwrap()
    }

    async fn create_session(&self) -> Answer {
        self.send(Method::POST, "/session", None).await.unwrap()
    }

    async fn start_sso(&self) -> Answer {
        self.post("/session/sso", &json!({"redirect_url": REDIRECT_URL}))
            .await
    }

    async fn finish_sso(&self, callback: &Value) -> Answer {
        self.post("/session/sso/callback", callback).await
    }
}

impl Guarded {
    /// Starts a login and completes it at the provider. Returns the body for the callback.
    async fn authorize(&self, user: &str, claims: &Value) -> Value {
        let started = self.client(None, None).start_sso().await;
        assert_eq!(started.status, 200, "{}", started.text);
        let browser = reqwest::Client::builder()
            .tls_backend_preconfigured(self.files.tls(None).client_config())
            .redirect(reqwest::redirect::Policy::none())
            .no_proxy();
        let request = browser
            .build()
            .unwrap()
            .get(started.body["url"].as_str().unwrap());
        let request = request.query(&[("user", user), ("claims", claims.to_string().as_str())]);
        let redirect = Answer::from_response(request.send().await.unwrap()).await;
        let back = Url::parse(redirect.header("location").expect(&redirect.text)).unwrap();
        let mut callback = json!({"redirect_url": REDIRECT_URL, "attempt": started.body["attempt"]});
        for (name, value) in back.query_pairs() {
            callback[name.into_owned()] = json!(value);
        }
        assert_eq!(callback["state"], started.body["state"]);
        callback
    }

    async fn log_in(&self, user: &str, claims: &Value) -> Answer {
        let callback = self.authorize(user, claims).await;
        self.client(None, None).finish_sso(&callback).await
    }

    /// Returns a client that sends the session in this response.
    fn session(&self, created: &Answer) -> Client {
        let cookie = created.header("set-cookie").expect(&created.text);
        let mut client = self.client(None, None);
        for (name, value) in [
            ("cookie", cookie.split(';').next()),
            (PROOF, created.body["proof"].as_str()),
        ] {
            client.headers.insert(name, value.unwrap().parse().unwrap());
        }
        client
    }
}

#[track_caller]
fn assert_refused(answer: &Answer, status: u16, reason: &str) {
    assert!(
        answer.status == status && answer.text.contains(reason),
        "{reason}: {}",
        answer.text
    );
    assert_eq!(answer.header("set-cookie"), None);
}

async fn wait_for_status(client: &Client, path: &str, status: u16) {
    let has_status = || async { client.get(path).await.status == status };
    wait_until(&format!("{status} for {path}"), DEADLINE, has_status)
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn login_started_on_one_node_can_be_completed_on_another() {
    let cluster = start(|_| {}).await;
    let config = Config {
        rest_address: "127.0.0.1:0".to_owned(),
        grpc_address: "127.0.0.1:0".to_owned(),
        security: Security {
            tls: Some(cluster.files.tls(Some("node:2"))),
            access_file: Some(cluster.files.path("access")),
            ..Security::default()
        },
        ..Config::in_memory()
    };
    let other_node = ControlPlane::start(config, CancellationToken::new())
        .await
        .unwrap();
    let mut other = cluster.client(None, None);
    other.base = format!("https://{}", other_node.rest_address);

    let callback = cluster.authorize("orders", &json!({})).await;
    let created = other.finish_sso(&callback).await;

    let session = cluster.session(&created);
    assert_eq!(session.get("/permissions").await.body["user"], "orders");
    assert_eq!(session.get("/connectors/orders-1").await.status, 404);
    assert_eq!(session.get("/connectors/billing-1").await.status, 403);
    let cookie = created.header("set-cookie").unwrap();
    for part in [
        "__Host-",
        "; Secure",
        "; HttpOnly",
        "; SameSite=Strict",
        "; Max-Age=28800",
    ] {
        assert!(cookie.contains(part), "{cookie}");
    }
    assert_refused(&other.finish_sso(&callback).await, 403, "invalid_grant");
}

#[tokio::test(flavor = "multi_thread")]
async fn mismatched_login_callback_or_invalid_id_token_is_rejected() {
    let cluster = start(|_| {}).await;
    let (browser, unchanged) = (cluster.client(None, None), json!({}));
    for (field, status, reason) in [
        ("state", 400, "same `sessions.key_file`"),
        ("attempt", 400, "log in again"),
        // The provider rejects the PKCE verifier.
        ("code", 403, "invalid_grant"),
    ] {
        let mut callback = cluster.authorize("viewer", &unchanged).await;
        callback[field] = cluster.authorize("admin", &unchanged).await[field].take();
        assert_refused(&browser.finish_sso(&callback).await, status, reason);
    }
    for (claims, reason) in [
        (json!({"nonce": "other"}), "`nonce`"),
        (json!({"nonce": null}), "`nonce`"),
        (json!({"aud": "towpath"}), "another client"),
        (json!({"azp": "public"}), "another client"),
        (json!({"iss": "other"}), "another issuer"),
        (json!({"exp": unix_seconds() - 60}), "check the clocks"),
        (json!({"nbf": unix_seconds() + 3_600}), "check the clocks"),
        (
            json!({"realm": {"roles": ["/admin"]}}),
            "their groups, which are `/admin`",
        ),
        (json!({"realm": null}), "no groups in `realm.roles`"),
        (json!({"realm": null, "hasgroups": true}), "group overage"),
    ] {
        assert_refused(&cluster.log_in("admin", &claims).await, 403, reason);
    }
    let elsewhere = json!({"redirect_url": "https://other.invalid/ui"});
    assert_refused(&browser.post("/session/sso", &elsewhere).await, 400, REDIRECT_URL);
}

#[tokio::test(flavor = "multi_thread")]
async fn userinfo_supplies_the_groups_missing_from_an_id_token() {
    let cluster = start(|access| access["oidc"]["user_claim"] = json!("email")).await;
    let mut userinfo = json!({"email": "ann@example.com", "realm": {"roles": ["admin"]}});
    let thin = json!({"realm": null, "userinfo": userinfo});
    let session = cluster.session(&cluster.log_in("ann", &thin).await);
    assert_eq!(session.get("/permissions").await.body["user"], "ann@example.com");
    assert_eq!(session.get("/admin/audit").await.status, 200);

    let with_other_groups = json!({"userinfo": userinfo});
    assert_refused(
        &cluster.log_in("ann", &with_other_groups).await,
        403,
        "has no role",
    );
    userinfo["sub"] = json!("bob");
    let for_another_user = json!({"realm": null, "userinfo": userinfo});
    assert_refused(
        &cluster.log_in("ann", &for_another_user).await,
        403,
        "UserInfo request failed",
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn id_token_may_exceed_the_bearer_token_size_limit() {
    let cluster = start(|_| {}).await;
    let mut groups = vec!["a-directory-group-of-another-application"; 350];
    groups.push("admin");
    let claims = json!({"realm": {"roles": groups}});
    let session = cluster.session(&cluster.log_in("ann", &claims).await);
    assert_eq!(session.get("/admin/audit").await.status, 200);
    let bearer = cluster.bearer(&cluster.provider.token("ann", &claims));
    assert_refused(&bearer.get("/permissions").await, 401, "longer than 16 KB");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_ends_when_its_groups_lose_their_roles() {
    let cluster = start(|_| {}).await;
    let session = cluster.session(&cluster.log_in("admin", &json!({})).await);
    let mut access = access_with_sso(&cluster.provider);
    access["oidc"]["groups"] = json!({"renamed": ["admin"]});
    cluster.files.write("access", &access.to_string());
    wait_for_status(&session, "/permissions", 401).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn public_oidc_client_can_log_in_while_bearer_tokens_are_disabled() {
    let cluster = start(|access| {
        access["oidc"]["sso"]["client_id"] = json!("public");
        access["oidc"]["sso"]["client_secret_file"] = Value::Null;
        access["oidc"].as_object_mut().unwrap().remove("audience");
    })
    .await;
    cluster.log_in("stranger", &json!({})).await;
    let admin = cluster.session(&cluster.log_in("admin", &json!({})).await);

    let audit = admin.get("/admin/audit").await.body;
    let summary = |entry: &Value| {
        ["action", "user", "login", "outcome"]
            .map(|key| entry[key].as_str().unwrap())
            .join(" ")
    };
    let entries: Vec<String> = audit["entries"].as_array().unwrap().iter().map(summary).collect();
    assert_eq!(
        entries,
        ["sso.login stranger oidc refused", "sso.login admin oidc done"]
    );
    let bearer = cluster.bearer(&cluster.provider.token("admin", &json!({})));
    assert_refused(&bearer.get("/permissions").await, 401, "another audience");
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_that_do_not_match_the_provider_are_reported_at_login() {
    let cluster = start(|access| access["oidc"]["sso"]["client_secret_file"] = json!("session-key")).await;
    assert_refused(&cluster.log_in("admin", &json!({})).await, 403, "invalid_client");
    for (suffix, reason) in [("/", "must be identical"), ("/realm", "cannot be fetched")] {
        let cluster = start(|access| {
            let issuer = &mut access["oidc"]["issuer"];
            *issuer = json!(format!("{}{suffix}", issuer.as_str().unwrap()));
        })
        .await;
        assert_refused(&cluster.client(None, None).start_sso().await, 502, reason);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn session_is_revoked_when_its_credential_or_the_session_key_changes() {
    let cluster = start(|_| {}).await;
    let password = cluster.session(&cluster.basic("editor", "editor-password").create_session().await);
    let token = cluster.session(&cluster.bearer("editor-token").create_session().await);
    let expiring = cluster.session(&cluster.bearer("viewer-token").create_session().await);
    let sso = cluster.session(&cluster.log_in("admin", &json!({})).await);
    for client in [&password, &token, &expiring, &sso] {
        assert_eq!(client.get("/permissions").await.status, 200);
    }
    assert_eq!(token.get("/admin/audit").await.status, 403);

    let mut access = access_with_sso(&cluster.provider);
    access["users"]["editor"]["password"] = account("new", "editor")["password"].take();
    access["users"]["editor"]["roles"] = json!(["admin"]);
    access["users"]["viewer"]["expires"] = json!("2020-01-01T00:00:00Z");
    access["oidc"]["sso"]["client_id"] = json!("public");
    cluster.files.write("access", &access.to_string());
    wait_for_status(&token, "/admin/audit", 200).await;
    for client in [&password, &expiring, &sso] {
        let ended = client.get("/permissions").await;
        assert_refused(&ended, 401, "session has ended");
        assert_eq!(ended.header("www-authenticate"), Some("Bearer realm=\"towpath\""));
    }

    cluster.files.write("session-key", &"n".repeat(32));
    wait_for_status(&token, "/permissions", 401).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn session_requires_cookie_proof_and_a_revocable_credential() {
    let cluster = start(|_| {}).await;
    let created = cluster.bearer("admin-token").create_session().await;
    for half in ["cookie", PROOF] {
        let mut client = cluster.session(&created);
        client.headers.remove(half);
        assert_eq!(client.get("/permissions").await.status, 401, "without {half}");
    }
    for client in [
        cluster.session(&created),
        cluster.user("admin"),
        cluster.basic("legacy", "legacy-password"),
        cluster.bearer(&cluster.provider.token("admin", &json!({}))),
    ] {
        assert_refused(&client.create_session().await, 400, "A session needs");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn sessions_and_sso_are_off_unless_the_access_file_enables_them() {
    let cluster = Guarded::start().await;
    let browser = cluster.client(None, None);
    assert_eq!(
        browser.get("/session/options").await.body,
        json!({"sessions": false, "sso": false})
    );
    assert_refused(&browser.start_sso().await, 404, "`oidc.sso`");
    assert_refused(
        &cluster.bearer("admin-token").create_session().await,
        404,
        "`sessions`",
    );
}
