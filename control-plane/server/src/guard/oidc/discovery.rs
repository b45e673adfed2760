//! The endpoints of an OpenID Connect provider, fetched from its discovery document and cached.

use std::time::Duration;

use reqwest::{Client, Url};
use serde::Deserialize;
use tokio::sync::Mutex;
use tokio::time::Instant;
use towpath_types::Chain;

use super::client::{read_body, secure_url};

/// How long the endpoints are cached.
const FRESH: Duration = Duration::from_secs(300);
/// How long a failure is cached. Failures are cached because anyone can start a login.
const RETRY_DELAY: Duration = Duration::from_secs(3);

pub(super) struct Discovery {
    issuer: String,
    /// The last result, and when it expires. Locked during a fetch, so that only one runs at a time.
    cached: Mutex<Option<(Instant, Result<Endpoints, String>)>>,
}

#[derive(Clone)]
pub(super) struct Endpoints {
    pub(super) authorization: Url,
    pub(super) token: Url,
    /// `None` if the provider has no UserInfo endpoint, or one without TLS.
    pub(super) userinfo: Option<Url>,
    /// Whether the token endpoint takes the client secret in the `Authorization` header. If not, it goes in the body.
    pub(super) accepts_basic_auth: bool,
}

#[derive(Deserialize)]
struct Document {
    issuer: String,
    authorization_endpoint: String,
    token_endpoint: String,
    userinfo_endpoint: Option<String>,
    token_endpoint_auth_methods_supported: Option<Vec<String>>,
}

impl Discovery {
    pub(super) fn new(issuer: String) -> Self {
        Self {
            issuer,
            cached: Mutex::default(),
        }
    }

    /// Returns the endpoints, or the reason why there are none.
    pub(super) async fn endpoints(&self, client: &Client) -> Result<Endpoints, String> {
        let mut cached = self.cached.lock().await;
        if let Some((_, result)) = cached.as_ref().filter(|(expiry, _)| Instant::now() < *expiry) {
            return result.clone();
        }
        let issuer = self.issuer.trim_end_matches('/');
        let url = format!("{issuer}/.well-known/openid-configuration");
        let result = match fetch(client, &url).await {
            Ok(document) => document.into_endpoints(&self.issuer),
            Err(error) => {
                tracing::warn!(url, error = %Chain(&*error), "the OIDC discovery document cannot be fetched");
                Err(format!("{url} cannot be fetched; the node's log has the details"))
            }
        };
        let lifetime = if result.is_ok() { FRESH } else { RETRY_DELAY };
        *cached = Some((Instant::now() + lifetime, result.clone()));
        result
    }
}

impl Document {
    fn into_endpoints(self, issuer: &str) -> Result<Endpoints, String> {
        if self.issuer != issuer {
            return Err(format!(
                "its issuer is `{}`, but `oidc.issuer` is `{issuer}`; the two must be identical",
                self.issuer
            ));
        }
        let url = |name: &str, text: &str| secure_url(name, text).map_err(|error| format!("its {error}"));
        let methods = self.token_endpoint_auth_methods_supported;
        Ok(Endpoints {
            authorization: url("authorization_endpoint", &self.authorization_endpoint)?,
            token: url("token_endpoint", &self.token_endpoint)?,
            userinfo: self
                .userinfo_endpoint
                .and_then(|text| url("userinfo_endpoint", &text).ok()),
            accepts_basic_auth: methods.is_none_or(|all| all.iter().any(|one| one == "client_secret_basic")),
        })
    }
}

async fn fetch(client: &Client, url: &str) -> Result<Document, tower::BoxError> {
    let response = client.get(url).send().await?;
    if !response.status().is_success() {
        return Err(format!("the response has status {}", response.status()).into());
    }
    Ok(serde_json::from_slice(&read_body(response).await?)?)
}
