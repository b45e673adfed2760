//! A mock identity provider that serves its key as a JWKS over TLS and signs tokens.

use std::sync::{Arc, Mutex};

use axum::{Json, Router};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _};
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use towpath_transport::{Protection, Server, Tls, unix_seconds};

pub(super) struct Provider {
    pub(super) url: String,
    key: Arc<Mutex<EcdsaKeyPair>>,
    _server: JoinSet<()>,
}

impl Provider {
    pub(super) async fn start(tls: Tls) -> Self {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("https://{}", listener.local_addr().unwrap());
        let key = Arc::new(Mutex::new(new_key()));
        let served = Arc::clone(&key);
        let routes: Router = Router::new().fallback(move || {
            let point = served.lock().unwrap().public_key().as_ref().to_vec();
            let [x, y] = [&point[1..33], &point[33..]].map(|part| URL_SAFE_NO_PAD.encode(part));
            std::future::ready(Json(
                json!({"keys": [{"kty": "EC", "crv": "P-256", "x": x, "y": y}]}),
            ))
        });
        let protection = Protection {
            tls: Some(tls),
            ..Protection::default()
        };
        let mut server = JoinSet::new();
        server.spawn(Server::new(routes, protection).run(listener, CancellationToken::new()));
        Self {
            url,
            key,
            _server: server,
        }
    }

    pub(super) fn replace_key(&self) {
        *self.key.lock().unwrap() = new_key();
    }

    /// Signs a valid token for a member of `group`, with `changes` overriding its claims.
    pub(super) fn token(&self, group: &str, changes: &Value) -> String {
        let mut claims = json!({
            "iss": "idp", "aud": ["other", "towpath"], "sub": group,
            "exp": unix_seconds() + 3_600, "realm": {"roles": [group]},
        });
        claims
            .as_object_mut()
            .unwrap()
            .extend(changes.as_object().unwrap().clone());
        let signed = [json!({"alg": "ES256"}), claims]
            .map(|part| URL_SAFE_NO_PAD.encode(part.to_string()))
            .join(".");
        let signature = self
            .key
            .lock()
            .unwrap()
            .sign(&SystemRandom::new(), signed.as_bytes())
            .unwrap();
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature))
    }
}

fn new_key() -> EcdsaKeyPair {
    let (algorithm, random) = (&ECDSA_P256_SHA256_FIXED_SIGNING, SystemRandom::new());
    let key = EcdsaKeyPair::generate_pkcs8(algorithm, &random).unwrap();
    EcdsaKeyPair::from_pkcs8(algorithm, key.as_ref(), &random).unwrap()
}
