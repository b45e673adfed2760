//! The OAuth2 client credentials flow: fetches a token on demand and caches it until it expires or is rejected.

use std::time::Duration;

use reqwest::header::{AUTHORIZATION, HeaderMap, HeaderValue};
use reqwest::{Client, StatusCode, Url};
use serde_json::Value as Json;
use tokio::sync::Mutex;
use tokio::time::Instant;
use towpath_connect::error::Chain;
use towpath_connector_kit::SettingError;

use crate::client;
use crate::endpoint::basic;
use crate::keys::Flavour;
use crate::retry::Statuses;
use crate::settings::{Values, credential, split};
use crate::template::http_url;

pub(crate) struct OAuth {
    url: Url,
    headers: HeaderMap,
    form: Vec<(String, String)>,
    token_field: String,
    /// Whether the response's `token_type` is the authentication scheme, as in Aiven's connector.
    uses_token_type: bool,
    renewing_statuses: Statuses,
    /// An async mutex: held while a token is fetched.
    token: Mutex<Option<Token>>,
}

struct Token {
    header: HeaderValue,
    renew_at: Option<Instant>,
}

impl OAuth {
    pub(crate) fn read(values: &Values<'_>) -> Result<Self, SettingError> {
        const HEADERS: &str = "oauth2.client.headers";
        const RENEW: &str = "oauth2.token.renew.on.status.codes";
        const ID: &str = "oauth2.client.id";
        let flavour = values.flavour;
        let url_key = flavour.pick("oauth2.token.url", "oauth2.access.token.url");
        let url = http_url(credential(values, url_key)?).map_err(|rest| SettingError::new(url_key, rest))?;
        client::check_host(values, url_key, url.as_str())?;
        let (id, secret) = (
            credential(values, ID)?,
            credential(values, "oauth2.client.secret")?,
        );
        let or = |key, default| values.optional(key).unwrap_or(default);

        let mut headers =
            client::headers(HEADERS, &split(values, HEADERS, "oauth2.client.header.separator"))?;
        let mut form = vec![(
            or("oauth2.request.grant.type.property", "grant_type"),
            or("oauth2.grant.type", "client_credentials"),
        )];
        form.extend(
            values
                .optional("oauth2.client.scope")
                .map(|scope| ("scope", scope)),
        );
        if values.is(
            flavour.pick("oauth2.client.auth.mode", "oauth2.client.authorization.mode"),
            "url",
        ) {
            form.push((or("oauth2.request.client.id.property", "client_id"), id));
            form.push((
                or("oauth2.request.client.secret.property", "client_secret"),
                secret,
            ));
        } else {
            headers.insert(AUTHORIZATION, client::header_value(ID, &basic(id, secret))?);
        }
        Ok(Self {
            url,
            headers,
            form: form
                .into_iter()
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .collect(),
            token_field: values
                .text(flavour.pick("oauth2.token.property", "oauth2.response.token.property"))
                .to_owned(),
            uses_token_type: flavour == Flavour::Aiven,
            renewing_statuses: Statuses::parse(RENEW, flavour.pick("401", values.text(RENEW)))?,
            token: Mutex::default(),
        })
    }

    pub(crate) async fn authorization(&self, client: &Client) -> Result<HeaderValue, String> {
        let mut kept = self.token.lock().await;
        match &*kept {
            Some(token) if token.renew_at.is_none_or(|at| Instant::now() < at) => Ok(token.header.clone()),
            _ => Ok(kept.insert(self.fetch(client).await?).header.clone()),
        }
    }

    pub(crate) fn renews_token_after(&self, status: StatusCode) -> bool {
        !status.is_success() && self.renewing_statuses.contains(status)
    }

    pub(crate) async fn forget_token(&self) {
        *self.token.lock().await = None;
    }

    async fn fetch(&self, client: &Client) -> Result<Token, String> {
        let server = self.url.origin().ascii_serialization();
        let request = client
            .post(self.url.clone())
            .form(&self.form)
            .headers(self.headers.clone());
        let response = client::exchange(request)
            .await
            .map_err(|cause| format!("{server} did not answer: {}", Chain(&cause)))?;
        if !response.status.is_success() {
            return Err(format!("{server} answered {}", response.status));
        }
        let json: Json = serde_json::from_str(&response.body).unwrap_or_default();
        let field = &self.token_field;
        // Some servers issue `bearer` tokens, but accept only `Bearer`.
        let scheme = json["token_type"]
            .as_str()
            .filter(|scheme| {
                self.uses_token_type && !scheme.is_empty() && !scheme.eq_ignore_ascii_case("bearer")
            })
            .unwrap_or("Bearer");
        let header = json[field]
            .as_str()
            .and_then(|token| client::header_value(field, &format!("{scheme} {token}")).ok());
        // Renew at 90% of the lifetime, so that the token does not expire during a request.
        let lifetime = json["expires_in"]
            .as_u64()
            .map(|seconds| Duration::from_secs(seconds) / 10 * 9);
        Ok(Token {
            header: header.ok_or_else(|| {
                format!("the response of {server} has no token in the JSON field `{field}`")
            })?,
            renew_at: lifetime.and_then(|lifetime| Instant::now().checked_add(lifetime)),
        })
    }
}
