//! The endpoints of the mock identity provider: discovery, keys, a login page, UserInfo, and a token endpoint that
//! checks the client, the redirect URI and PKCE. The browser tests in `tests/e2e` include this file too.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::UNIX_EPOCH;

use axum::extract::{Query, State};
use axum::http::header::AUTHORIZATION;
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::{Html, IntoResponse as _, Redirect, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use reqwest::Url;
use ring::digest::{SHA256, digest};
use ring::rand::{SecureRandom as _, SystemRandom};
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _};
use serde_json::{Value, json};

/// The secret of the client `confidential`. The client `public` has none.
pub(crate) const CLIENT_SECRET: &str = "s3cret+/=";
const ENCODED_CREDENTIALS: &str = "confidential:s3cret%2B%2F%3D";

type Parameters = HashMap<String, String>;

pub(crate) struct Endpoints {
    issuer: String,
    /// The redirect URI that both clients have registered.
    redirect_uri: String,
    pub(crate) key: Mutex<EcdsaKeyPair>,
    /// The authorization request of each code that has not been redeemed.
    codes: Mutex<HashMap<String, Parameters>>,
}

impl Endpoints {
    pub(crate) fn new(issuer: &str, redirect_uri: &str) -> Arc<Self> {
        Arc::new(Self {
            issuer: issuer.to_owned(),
            redirect_uri: redirect_uri.to_owned(),
            key: Mutex::new(new_key()),
            codes: Mutex::default(),
        })
    }

    pub(crate) fn router(self: &Arc<Self>) -> Router {
        Router::new()
            .route("/.well-known/openid-configuration", get(discovery))
            .route("/keys", get(keys))
            .route("/authorize", get(authorize))
            .route("/token", post(token))
            .route("/userinfo", get(userinfo))
            .with_state(Arc::clone(self))
    }

    /// Signs a valid access token for a member of `group`, with `changes` overriding its claims.
    pub(crate) fn token(&self, group: &str, changes: &Value) -> String {
        let mut claims = json!({
            "iss": self.issuer, "aud": ["other", "towpath"], "sub": group,
            "exp": UNIX_EPOCH.elapsed().unwrap().as_secs() + 3_600, "realm": {"roles": [group]},
        });
        merge(&mut claims, changes);
        let signed = [json!({"alg": "ES256"}), claims]
            .map(|part| URL_SAFE_NO_PAD.encode(part.to_string()))
            .join(".");
        let key = self.key.lock().unwrap();
        let signature = key.sign(&SystemRandom::new(), signed.as_bytes()).unwrap();
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature))
    }

    fn redeem(&self, headers: &HeaderMap, form: &Parameters) -> Result<Value, &'static str> {
        let credentials = format!("Basic {}", STANDARD.encode(ENCODED_CREDENTIALS));
        let client = match headers.get(AUTHORIZATION) {
            Some(header) if *header == credentials => "confidential",
            None if value(form, "client_id") == "public" => "public",
            _ => return Err("invalid_client"),
        };
        let request = self.codes.lock().unwrap().remove(value(form, "code"));
        let request = request.ok_or("invalid_grant")?;
        let challenge = URL_SAFE_NO_PAD.encode(digest(&SHA256, value(form, "code_verifier").as_bytes()));
        let is_valid = value(form, "grant_type") == "authorization_code"
            && value(form, "code_verifier").len() >= 43
            && value(&request, "code_challenge") == challenge
            && value(&request, "client_id") == client
            && value(&request, "redirect_uri") == value(form, "redirect_uri");
        if !is_valid {
            return Err("invalid_grant");
        }
        let mut claims = json!({"typ": "ID", "aud": client, "nonce": value(&request, "nonce")});
        if !has_scope(&request, "groups") {
            claims["realm"] = Value::Null;
        }
        if let Some(changes) = request.get("claims") {
            merge(&mut claims, &changes.parse().unwrap());
        }
        let user = value(&request, "user");
        // The access token holds the UserInfo response, which a test sets as the claim `userinfo`.
        let mut userinfo = json!({"sub": user});
        if let Some(changes) = claims.as_object_mut().unwrap().remove("userinfo") {
            merge(&mut userinfo, &changes);
        }
        let access_token = URL_SAFE_NO_PAD.encode(userinfo.to_string());
        Ok(json!({"access_token": access_token, "id_token": self.token(user, &claims)}))
    }
}

async fn discovery(State(provider): State<Arc<Endpoints>>) -> Json<Value> {
    let issuer = &provider.issuer;
    Json(json!({
        "issuer": issuer,
        "authorization_endpoint": format!("{issuer}/authorize"),
        "token_endpoint": format!("{issuer}/token"),
        "userinfo_endpoint": format!("{issuer}/userinfo"),
    }))
}

async fn userinfo(headers: HeaderMap) -> Vec<u8> {
    let token = headers[AUTHORIZATION].to_str().unwrap().strip_prefix("Bearer ");
    URL_SAFE_NO_PAD.decode(token.unwrap()).unwrap()
}

async fn keys(State(provider): State<Arc<Endpoints>>) -> Json<Value> {
    let point = provider.key.lock().unwrap().public_key().as_ref().to_vec();
    let [x, y] = [&point[1..33], &point[33..]].map(|part| URL_SAFE_NO_PAD.encode(part));
    Json(json!({"keys": [{"kty": "EC", "crv": "P-256", "x": x, "y": y}]}))
}

/// Shows a login page, whose links repeat the request with `user`. A test can add `claims` to change the ID token.
async fn authorize(
    State(provider): State<Arc<Endpoints>>,
    Query(request): Query<Parameters>,
    uri: Uri,
) -> Response {
    let is_valid = ["confidential", "public"].contains(&value(&request, "client_id"))
        && value(&request, "redirect_uri") == provider.redirect_uri
        && value(&request, "response_type") == "code"
        && value(&request, "code_challenge_method") == "S256"
        && has_scope(&request, "openid");
    if !is_valid {
        return (StatusCode::BAD_REQUEST, "invalid authorization request").into_response();
    }
    let mut back = Url::parse(&provider.redirect_uri).unwrap();
    back.query_pairs_mut()
        .append_pair("state", value(&request, "state"));
    match value(&request, "user") {
        "" => {
            let links =
                ["editor", "cancel"].map(|user| format!("<p><a href=\"{uri}&user={user}\">{user}</a>"));
            return Html(links.concat()).into_response();
        }
        "cancel" => {
            back.query_pairs_mut()
                .append_pair("error", "access_denied")
                .append_pair("error_description", "<b>Cancelled</b>");
        }
        _ => {
            let mut random = [0; 16];
            SystemRandom::new().fill(&mut random).unwrap();
            let code = STANDARD.encode(random);
            back.query_pairs_mut().append_pair("code", &code);
            provider.codes.lock().unwrap().insert(code, request.clone());
        }
    }
    Redirect::to(back.as_str()).into_response()
}

async fn token(State(provider): State<Arc<Endpoints>>, headers: HeaderMap, body: String) -> Response {
    let as_query: Uri = format!("/?{body}").parse().unwrap();
    let Query(form) = Query::<Parameters>::try_from_uri(&as_query).unwrap();
    match provider.redeem(&headers, &form) {
        Ok(tokens) => Json(tokens).into_response(),
        Err(error) => (StatusCode::BAD_REQUEST, Json(json!({"error": error}))).into_response(),
    }
}

fn value<'a>(parameters: &'a Parameters, name: &str) -> &'a str {
    parameters.get(name).map_or("", String::as_str)
}

fn has_scope(request: &Parameters, scope: &str) -> bool {
    value(request, "scope")
        .split(' ')
        .any(|requested| requested == scope)
}

fn merge(claims: &mut Value, changes: &Value) {
    for (name, value) in changes.as_object().unwrap() {
        claims[name] = value.clone();
    }
}

pub(crate) fn new_key() -> EcdsaKeyPair {
    let (algorithm, random) = (&ECDSA_P256_SHA256_FIXED_SIGNING, SystemRandom::new());
    let key = EcdsaKeyPair::generate_pkcs8(algorithm, &random).unwrap();
    EcdsaKeyPair::from_pkcs8(algorithm, key.as_ref(), &random).unwrap()
}
