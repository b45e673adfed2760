//! Tests with realistic tokens and key sets, served by a mock provider on a local port.

use std::sync::{Arc, Mutex};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _};
use serde_json::json;
use towpath_testkit::http::{Mock, reply, reply_json};

use super::key_set::is_safe_redirect;
use super::*;
use crate::guard::roles::Role;

struct Key {
    id: &'static str,
    pair: EcdsaKeyPair,
}

impl Key {
    fn new(id: &'static str) -> Self {
        let algorithm = &ECDSA_P256_SHA256_FIXED_SIGNING;
        let random = SystemRandom::new();
        let bytes = EcdsaKeyPair::generate_pkcs8(algorithm, &random).unwrap();
        let pair = EcdsaKeyPair::from_pkcs8(algorithm, bytes.as_ref(), &random).unwrap();
        Self { id, pair }
    }

    fn jwk(&self) -> Value {
        let point = self.pair.public_key().as_ref();
        let [x, y] = [&point[1..33], &point[33..]].map(|part| URL_SAFE_NO_PAD.encode(part));
        json!({"kty": "EC", "crv": "P-256", "kid": self.id, "x": x, "y": y})
    }

    /// Signs a valid admin token, with `header` and `claims` overriding the defaults.
    fn token(&self, header: Value, claims: Value) -> String {
        let valid = json!({"iss": "idp", "aud": "towpath", "sub": "s1", "exp": unix_seconds() + 3_600, "groups": ["ops"]});
        let parts = [
            merged(json!({"alg": "ES256", "kid": self.id}), header),
            merged(valid, claims),
        ];
        let signed = parts
            .map(|part| URL_SAFE_NO_PAD.encode(part.to_string()))
            .join(".");
        let signature = self.pair.sign(&SystemRandom::new(), signed.as_bytes()).unwrap();
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature))
    }
}

fn merged(mut base: Value, changes: Value) -> Value {
    for (name, value) in changes.as_object().unwrap() {
        base[name] = value.clone();
    }
    base
}

struct Provider {
    key: Key,
    served: Arc<Mutex<Value>>,
    server: Mock,
}

impl Provider {
    fn start() -> Self {
        let key = Key::new("first");
        let served = Arc::new(Mutex::new(json!([key.jwk()])));
        let keys = Arc::clone(&served);
        let server = Mock::start(move |request| match request.line().as_str() {
            "GET /keys" => reply_json(200, json!({"keys": *keys.lock().unwrap()})),
            "GET /moved" => reply(307, "").header("location", "/keys"),
            "GET /loop" => reply(307, "").header("location", "/loop"),
            _ => reply(404, ""),
        });
        Self { key, served, server }
    }

    fn oidc(&self, changes: Value) -> Oidc {
        let url = format!("{}/keys", self.server.url);
        let settings =
            json!({"issuer": "idp", "audience": "towpath", "jwks_url": url, "groups": {"ops": ["admin"]}});
        let settings = yaml_serde::from_str(&merged(settings, changes).to_string()).unwrap();
        Oidc::new(settings, Path::new("")).unwrap()
    }

    async fn login(&self, settings: Value, claims: Value) -> Result<User, Denial> {
        self.oidc(settings)
            .identify(&self.key.token(json!({}), claims))
            .await
    }
}

#[tokio::test]
async fn entries_of_the_key_set_that_are_not_understood_are_skipped() {
    let provider = Provider::start();
    let with_null_member = merged(provider.key.jwk(), json!({"n": null, "alg": null}));
    *provider.served.lock().unwrap() = json!([null, 7, {"kty": "RSA", "n": 1}, with_null_member]);
    provider.login(json!({}), json!({})).await.unwrap();
}

#[tokio::test]
async fn jwks_redirects_are_followed_except_loops_and_tls_downgrades() {
    let provider = Provider::start();
    let at = |path: &str| json!({"jwks_url": format!("{}/{path}", provider.server.url)});
    provider.login(at("moved"), json!({})).await.unwrap();
    let looped = provider.login(at("loop"), json!({})).await;
    assert!(matches!(looped, Err(Denial::Unchecked(_))), "{looped:?}");
    for (from, to, expected) in [
        ("https://a.invalid", "https://b.invalid", true),
        ("https://a.invalid", "http://a.invalid", false),
        ("https://a.invalid", "http://localhost", false),
        ("http://localhost", "http://a.invalid", false),
    ] {
        assert_eq!(
            is_safe_redirect(&[from.parse().unwrap()], &to.parse().unwrap()),
            expected,
            "{from} to {to}"
        );
    }
}

#[tokio::test]
async fn new_signing_key_is_accepted_right_after_a_retired_key_is_rejected() {
    let provider = Provider::start();
    let oidc = provider.oidc(json!({}));
    let token = |key: &Key| key.token(json!({}), json!({}));
    let retired = oidc.identify(&token(&Key::new("retired"))).await;
    assert!(matches!(retired, Err(Denial::Token(_))), "{retired:?}");
    let new = Key::new("new");
    *provider.served.lock().unwrap() = json!([new.jwk()]);
    oidc.identify(&token(&new)).await.unwrap();
}

#[tokio::test]
async fn id_dpop_and_logout_tokens_are_rejected_as_bearer_tokens() {
    let provider = Provider::start();
    let oidc = provider.oidc(json!({}));

    for (header, claims, refusal) in [
        (
            json!({"typ": "JWT"}),
            json!({"typ": "Bearer", "nonce": "n"}),
            None,
        ),
        (json!({"typ": "at+jwt"}), json!({"token_use": "access"}), None),
        (json!({"typ": "JWT"}), json!({"typ": "ID"}), Some("ID token")),
        (json!({}), json!({"token_use": "id"}), Some("ID token")),
        (
            json!({}),
            json!({"typ": "DPoP", "cnf": {"jkt": "x"}}),
            Some("DPoP"),
        ),
        (
            json!({"typ": "application/logout+jwt"}),
            json!({}),
            Some("not an access token"),
        ),
    ] {
        let outcome = oidc.identify(&provider.key.token(header, claims.clone())).await;
        match (outcome, refusal) {
            (Ok(_), None) => {}
            (Err(Denial::Token(text)), Some(refusal)) if text.contains(refusal) => {}
            (other, _) => panic!("{claims}: {other:?}"),
        }
    }

    provider
        .login(json!({"accept_id_tokens": true}), json!({"typ": "ID"}))
        .await
        .unwrap();
}

#[tokio::test]
async fn any_listed_issuer_and_audience_is_accepted() {
    let provider = Provider::start();
    let settings = json!({"issuer": ["v1", "v2"], "audience": ["api://towpath", 2_345_678_901_u64]});
    for (issuer, audience, expected) in [
        ("v1", "api://towpath", true),
        ("v2", "2345678901", true),
        ("v3", "api://towpath", false),
        ("v1", "other", false),
    ] {
        let user = provider
            .login(settings.clone(), json!({"iss": issuer, "aud": audience}))
            .await;
        assert_eq!(user.is_ok(), expected, "{issuer} {audience}");
    }
}

#[tokio::test]
async fn user_name_comes_from_the_first_configured_claim_in_the_token() {
    let provider = Provider::start();
    for (setting, claims, expected) in [
        (
            json!("preferred_username"),
            json!({"preferred_username": "ann"}),
            "ann",
        ),
        (json!("preferred_username"), json!({}), "s1"),
        (
            json!(["preferred_username", "azp"]),
            json!({"azp": "deploy"}),
            "deploy",
        ),
    ] {
        let user = provider.login(json!({"user_claim": setting}), claims).await;
        assert_eq!(user.unwrap().name, expected);
    }
}

#[tokio::test]
async fn a_claim_path_may_contain_a_client_id_with_dots() {
    let provider = Provider::start();
    let settings = json!({"groups_claim": "resource_access.connect.example.com.roles"});
    for (client, expected) in [("connect.example.com", true), ("connect", false)] {
        let claims = json!({"resource_access": {client: {"roles": ["ops"]}}});
        let user = provider.login(settings.clone(), claims).await.unwrap();
        assert_eq!(user.has(Role::Admin, None), expected, "{client}");
    }
}

#[tokio::test]
async fn group_overage_is_explained_unless_another_claim_gives_a_role() {
    let provider = Provider::start();
    let claims = json!({"groups": null, "_claim_names": {"groups": "src1"}, "roles": ["ops"]});
    let denial = provider.login(json!({}), claims.clone()).await.unwrap_err();
    assert_eq!(denial.codes().0, http::StatusCode::FORBIDDEN);
    assert!(denial.to_string().contains("group overage"), "{denial}");
    let user = provider
        .login(json!({"groups_claim": ["groups", "roles"]}), claims)
        .await;
    assert!(user.unwrap().has(Role::Admin, None));
}
