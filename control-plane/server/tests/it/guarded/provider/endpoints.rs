//! The endpoints of the mock identity provider: discovery, keys, a login page, UserInfo, and a token endpoint that
//! checks the client, the redirect URI and PKCE. The browser tests in `tests/e2e` include this file too.

use std::collections::HashMap;
use std::path::Path;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::UNIX_EPOCH;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use reqwest::Url;
use ring::digest::{SHA256, digest};
use ring::rand::{SecureRandom as _, SystemRandom};
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _};
use serde_json::{Value, json};
use towpath_testkit::http::{Mock, Request, Response, reply, reply_json, tls_from_pem};

/// The secret of the client `confidential`. The client `public` has none.
pub(crate) const CLIENT_SECRET: &str = "s3cret+/=";
const ENCODED_CREDENTIALS: &str = "confidential:s3cret%2B%2F%3D";

type Parameters = HashMap<String, String>;

pub(crate) struct Endpoints {
    issuer: OnceLock<String>,
    /// The redirect URI that both clients have registered.
    redirect_uri: String,
    pub(crate) key: Mutex<EcdsaKeyPair>,
    /// The authorization request of each code that has not been redeemed.
    codes: Mutex<HashMap<String, Parameters>>,
}

impl Endpoints {
    /// Serves the endpoints, over TLS if `identity` names a PEM file.
    pub(crate) fn serve(redirect_uri: &str, identity: Option<&Path>) -> (Mock, Arc<Self>) {
        let endpoints = Arc::new(Self {
            issuer: OnceLock::new(),
            redirect_uri: redirect_uri.to_owned(),
            key: Mutex::new(new_key()),
            codes: Mutex::default(),
        });
        let shared = Arc::clone(&endpoints);
        let server = Mock::with_tls(identity.map(tls_from_pem), move |request| {
            shared.respond(&request)
        });
        endpoints.issuer.set(server.url.clone()).unwrap();
        (server, endpoints)
    }

    fn respond(&self, request: &Request) -> Response {
        let authorization = request.header("authorization");
        match (request.method.as_str(), request.uri.path()) {
            ("GET", "/.well-known/openid-configuration") => reply_json(200, discovery(self.issuer.wait())),
            ("GET", "/keys") => reply_json(200, keys(self)),
            ("GET", "/authorize") => authorize(self, request.uri.query().unwrap_or_default()),
            ("POST", "/token") => match self.redeem(authorization, &parameters(request.text())) {
                Ok(tokens) => reply_json(200, tokens),
                Err(error) => reply_json(400, json!({"error": error})),
            },
            ("GET", "/userinfo") => {
                let token = authorization.unwrap().strip_prefix("Bearer ");
                reply(200, URL_SAFE_NO_PAD.decode(token.unwrap()).unwrap())
            }
            _ => reply(404, ""),
        }
    }

    /// Signs a valid access token for a member of `group`, with `changes` overriding its claims.
    pub(crate) fn token(&self, group: &str, changes: &Value) -> String {
        let mut claims = json!({
            "iss": self.issuer.get(), "aud": ["other", "towpath"], "sub": group,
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

    fn redeem(&self, authorization: Option<&str>, form: &Parameters) -> Result<Value, &'static str> {
        let credentials = format!("Basic {}", STANDARD.encode(ENCODED_CREDENTIALS));
        let client = match authorization {
            Some(header) if header == credentials => "confidential",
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

fn discovery(issuer: &str) -> Value {
    json!({
        "issuer": issuer,
        "authorization_endpoint": format!("{issuer}/authorize"),
        "token_endpoint": format!("{issuer}/token"),
        "userinfo_endpoint": format!("{issuer}/userinfo"),
    })
}

fn keys(provider: &Endpoints) -> Value {
    let point = provider.key.lock().unwrap().public_key().as_ref().to_vec();
    let [x, y] = [&point[1..33], &point[33..]].map(|part| URL_SAFE_NO_PAD.encode(part));
    json!({"keys": [{"kty": "EC", "crv": "P-256", "x": x, "y": y}]})
}

/// Shows a login page, whose links repeat the request with `user`. A test can add `claims` to change the ID token.
fn authorize(provider: &Endpoints, query: &str) -> Response {
    let request = parameters(query);
    let is_valid = ["confidential", "public"].contains(&value(&request, "client_id"))
        && value(&request, "redirect_uri") == provider.redirect_uri
        && value(&request, "response_type") == "code"
        && value(&request, "code_challenge_method") == "S256"
        && has_scope(&request, "openid");
    if !is_valid {
        return reply(400, "invalid authorization request");
    }
    let mut back = Url::parse(&provider.redirect_uri).unwrap();
    back.query_pairs_mut()
        .append_pair("state", value(&request, "state"));
    match value(&request, "user") {
        "" => {
            let links =
                ["editor", "cancel"].map(|user| format!("<p><a href=\"?{query}&user={user}\">{user}</a>"));
            return reply(200, links.concat()).header("content-type", "text/html");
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
    reply(303, "").header("location", back.as_str())
}

fn parameters(query: &str) -> Parameters {
    let url = Url::parse(&format!("form:?{query}")).unwrap();
    url.query_pairs().into_owned().collect()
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
