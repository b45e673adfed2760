//! The OAuth client for single sign-on (SSO): the authorization code flow with PKCE. The node redeems the code, so the
//! browser sees no token and never contacts the provider from a script.
//!
//! A login attempt is a random value that the browser tab keeps. The state, the nonce and the PKCE verifier are derived
//! from it with the session key, so any node can finish a login that another node started.

use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::header::ACCEPT;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::redirect::Policy;
use reqwest::{Client, RequestBuilder, Url};
use ring::digest::{SHA256, digest};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use tokio::sync::Semaphore;
use towpath_transport::{Reloading, random_bytes};
use towpath_types::{Chain, SettingError};

use super::discovery::{Discovery, Endpoints};
use super::{OneOrMore, client, texts};
use crate::guard::cookie::SessionKey;
use crate::guard::secrets::{fingerprint, watch_secret_file};
use crate::guard::session_error::SessionError;

/// How long a user may take to log in at the provider.
const ATTEMPT_SECONDS: u64 = 15 * 60;
/// Maximum requests that wait for the provider. They need no login, so they must not exhaust the server.
const MAX_WAITING: usize = 64;
const DEFAULT_SCOPES: [&str; 2] = ["profile", "email"];
/// The characters that are escaped in client credentials (RFC 6749, section 2.3.1).
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a map with `client_id` and `redirect_url`")]
pub(super) struct SsoSettings {
    client_id: String,
    pub(super) client_secret_file: Option<PathBuf>,
    redirect_url: OneOrMore,
    scopes: Option<OneOrMore>,
}

pub(in crate::guard) struct Sso {
    client_id: String,
    /// `None` for a public client.
    client_secret: Option<Reloading<String>>,
    redirect_urls: Vec<String>,
    scope: String,
    /// Identifies the provider and the client in a session.
    pub(super) fingerprint: String,
    discovery: Discovery,
    http: Client,
    waiting: Semaphore,
}

/// A login that has been started.
#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
pub(crate) struct Authorization {
    /// The address at the identity provider to which the browser navigates.
    url: String,
    /// The `state` with which the provider must send the browser back.
    state: String,
    /// A secret that the browser keeps until the provider sends it back.
    attempt: String,
}

/// The identity provider's response to a login.
#[derive(Deserialize, JsonSchema)]
#[schemars(inline)]
pub(crate) struct Callback {
    /// As sent when the login was started.
    redirect_url: String,
    /// As returned when the login was started.
    attempt: String,
    state: String,
    code: String,
}

/// The tokens for which an authorization code was exchanged.
pub(super) struct Tokens {
    pub(super) id: String,
    access: Option<String>,
}

impl Sso {
    pub(super) fn new(
        settings: &SsoSettings,
        issuer: &str,
        ca_file: Option<PathBuf>,
        folder: &Path,
    ) -> Result<Self, SettingError> {
        if settings.client_id.trim().is_empty() {
            return Err(SettingError::new("oidc.sso.client_id", "must not be empty"));
        }

        let issuer_url = client::secure_url("oidc.issuer", issuer)?;
        let redirect_urls = settings.redirect_url.0.iter().map(|url| parse_redirect_url(url));
        let client_secret = settings.client_secret_file.as_ref().map(|file| {
            watch_secret_file("oidc.sso.client_secret_file", folder.join(file), |text| {
                (!text.is_empty()).then(|| text.to_owned()).ok_or("is empty")
            })
        });

        let mut scopes: Vec<&str> = match &settings.scopes {
            Some(scopes) => scopes.0.iter().flat_map(|text| text.split_whitespace()).collect(),
            None => DEFAULT_SCOPES.to_vec(),
        };
        if !scopes.contains(&"openid") {
            scopes.insert(0, "openid");
        }

        Ok(Self {
            client_id: settings.client_id.clone(),
            redirect_urls: redirect_urls.collect::<Result<_, _>>()?,
            client_secret: client_secret.transpose()?,
            scope: scopes.join(" "),
            fingerprint: fingerprint(format!("{issuer} {}", settings.client_id).as_bytes()),
            discovery: Discovery::new(issuer.to_owned()),
            // Follow no redirects, because one could take the code and the client secret to another server.
            http: client::build(&issuer_url, ca_file, Policy::none())?,
            waiting: Semaphore::new(MAX_WAITING),
        })
    }

    /// Starts a login.
    pub(in crate::guard) async fn authorize(
        &self,
        key: &SessionKey,
        redirect_url: &str,
        now: u64,
    ) -> Result<Authorization, SessionError> {
        self.check_redirect_url(redirect_url)?;
        let _turn = self.waiting.try_acquire().map_err(|_| SessionError::Busy)?;
        let mut url = self.endpoints().await?.authorization;

        let random = URL_SAFE_NO_PAD.encode(random_bytes::<32>());
        let attempt = format!("{}.{random}", now + ATTEMPT_SECONDS);
        let state = key.sign(&["state", &attempt, redirect_url]);
        let challenge = digest(&SHA256, key.sign(&["verifier", &attempt]).as_bytes());

        url.query_pairs_mut()
            .append_pair("response_type", "code")
            .append_pair("client_id", &self.client_id)
            .append_pair("redirect_uri", redirect_url)
            .append_pair("scope", &self.scope)
            .append_pair("state", &state)
            .append_pair("nonce", &key.sign(&["nonce", &attempt]))
            .append_pair("code_challenge", &URL_SAFE_NO_PAD.encode(challenge))
            .append_pair("code_challenge_method", "S256");

        Ok(Authorization {
            url: url.into(),
            state,
            attempt,
        })
    }

    /// Exchanges the authorization code for tokens. The caller must verify the ID token.
    pub(super) async fn redeem(
        &self,
        key: &SessionKey,
        callback: &Callback,
        now: u64,
    ) -> Result<Tokens, SessionError> {
        callback.check_state(key, now)?;
        let _turn = self.waiting.try_acquire().map_err(|_| SessionError::Busy)?;
        let request = self.token_request(self.endpoints().await?, key, callback);
        let response = send(request).await.map_err(|error| {
            tracing::warn!(error = %Chain(&*error), "the OIDC token request failed");
            SessionError::Provider("the token request failed; the node's log has the details".to_owned())
        })?;

        if let Some(error) = response["error"].as_str() {
            let description = response["error_description"].as_str();
            let reason = description.map_or_else(|| error.to_owned(), |text| format!("{text} ({error})"));
            return Err(SessionError::Rejected(reason));
        }

        let token = |name: &str| response[name].as_str().map(str::to_owned);
        let id = token("id_token");
        Ok(Tokens {
            id: id.ok_or_else(|| SessionError::Provider("its response has no ID token".to_owned()))?,
            access: token("access_token"),
        })
    }

    /// Adds the claims that only the UserInfo endpoint has to those of a verified ID token. Returns `false` if the
    /// request fails.
    pub(super) async fn add_userinfo(&self, tokens: &Tokens, claims: &mut Value) -> bool {
        let Ok(endpoints) = self.endpoints().await else {
            return false;
        };
        let (Some(url), Some(access_token)) = (endpoints.userinfo, &tokens.access) else {
            return true;
        };

        match self.fetch_userinfo(url, access_token, &claims["sub"]).await {
            Ok(userinfo) => {
                for (name, value) in userinfo {
                    if claims[&name].is_null() {
                        claims[&name] = value;
                    }
                }
                true
            }
            Err(error) => {
                tracing::warn!(error = %Chain(&*error), "the OIDC UserInfo request failed");
                false
            }
        }
    }

    async fn fetch_userinfo(
        &self,
        url: Url,
        access_token: &str,
        subject: &Value,
    ) -> Result<Map<String, Value>, tower::BoxError> {
        let request = self.http.get(url).header(ACCEPT, "application/json");
        let response = request.bearer_auth(access_token).send().await?;
        let body = client::read_body(response.error_for_status()?).await?;
        let userinfo: Map<String, Value> = serde_json::from_slice(&body)
            .map_err(|_| "the response is not a JSON object; signed responses are not supported")?;
        // The subjects must match (OpenID Connect Core, section 5.3.2).
        if userinfo.get("sub") != Some(subject) {
            return Err("the response is about another user (`sub`) than the ID token".into());
        }
        Ok(userinfo)
    }

    /// Checks that an ID token was issued to this client, for this attempt.
    pub(super) fn check_recipient(
        &self,
        claims: &Value,
        key: &SessionKey,
        callback: &Callback,
    ) -> Result<(), SessionError> {
        let is_for_client = texts(&claims["aud"]).any(|audience| audience == self.client_id)
            && claims["azp"].as_str().is_none_or(|party| party == self.client_id);
        if !is_for_client {
            return Err(SessionError::IdToken("it is for another client"));
        }
        let nonce = claims["nonce"].as_str().unwrap_or_default();
        if !key.verify(&["nonce", &callback.attempt], nonce) {
            return Err(SessionError::IdToken("its `nonce` is not that of this login"));
        }
        Ok(())
    }

    fn check_redirect_url(&self, url: &str) -> Result<(), SessionError> {
        if self.redirect_urls.iter().any(|known| known == url) {
            return Ok(());
        }
        Err(SessionError::UnknownRedirect(self.redirect_urls.join(" or ")))
    }

    async fn endpoints(&self) -> Result<Endpoints, SessionError> {
        let endpoints = self.discovery.endpoints(&self.http).await;
        endpoints.map_err(SessionError::Provider)
    }

    fn token_request(&self, endpoints: Endpoints, key: &SessionKey, callback: &Callback) -> RequestBuilder {
        let verifier = key.sign(&["verifier", &callback.attempt]);
        let secret = self.client_secret.as_ref().map(Reloading::get);
        let mut request = self.http.post(endpoints.token).header(ACCEPT, "application/json");
        let mut form = vec![
            ("grant_type", "authorization_code"),
            ("code", callback.code.as_str()),
            ("redirect_uri", callback.redirect_url.as_str()),
            ("code_verifier", verifier.as_str()),
        ];
        match &secret {
            Some(secret) if endpoints.accepts_basic_auth => {
                let user = utf8_percent_encode(&self.client_id, ESCAPED);
                request = request.basic_auth(user, Some(utf8_percent_encode(secret, ESCAPED)));
            }
            Some(secret) => form.extend([
                ("client_id", self.client_id.as_str()),
                ("client_secret", secret.as_str()),
            ]),
            None => form.push(("client_id", self.client_id.as_str())),
        }
        request.form(&form)
    }
}

impl Callback {
    /// Checks the `state` parameter. It is the signature of the attempt, so it also protects the expiry time and the
    /// redirect URL.
    fn check_state(&self, key: &SessionKey, now: u64) -> Result<(), SessionError> {
        let expiry = self
            .attempt
            .split('.')
            .next()
            .and_then(|text| text.parse::<u64>().ok());
        let is_signed = key.verify(&["state", &self.attempt, &self.redirect_url], &self.state);
        if !is_signed {
            return Err(SessionError::UnknownAttempt);
        }
        if expiry.is_none_or(|expiry| expiry <= now) {
            return Err(SessionError::ExpiredAttempt);
        }
        Ok(())
    }
}

/// Returns the URL as a browser would write it.
fn parse_redirect_url(text: &str) -> Result<String, SettingError> {
    const SETTING: &str = "oidc.sso.redirect_url";
    let url = client::secure_url(SETTING, text)?;
    if !url.path().ends_with("/ui") || url.query().is_some() || url.fragment().is_some() {
        let problem =
            "must be the address of the web UI and end in `/ui`, as in https://connect.example.com/ui";
        return Err(SettingError::new(SETTING, problem));
    }
    Ok(url.into())
}

/// Returns the JSON body regardless of the status, because OAuth errors are JSON too.
async fn send(request: RequestBuilder) -> Result<Value, tower::BoxError> {
    let response = request.send().await?;
    let status = response.status();
    let body = client::read_body(response).await?;
    serde_json::from_slice(&body)
        .map_err(|_| format!("the response has status {status} and is not JSON").into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::guard::cookie::Cookies;

    #[test]
    fn login_attempt_expires_and_cannot_be_extended() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("key"), "k".repeat(32)).unwrap();
        let settings = yaml_serde::from_str("key_file: key").unwrap();
        let key = Cookies::new(&settings, folder.path()).unwrap().key();
        let callback = |attempt: &str| Callback {
            redirect_url: "url".to_owned(),
            attempt: attempt.to_owned(),
            state: key.sign(&["state", "100.random", "url"]),
            code: String::new(),
        };
        assert!(callback("100.random").check_state(&key, 99).is_ok());
        assert!(callback("100.random").check_state(&key, 100).is_err());
        assert!(callback("200.random").check_state(&key, 100).is_err());
    }
}
