//! Reads the `oauth2.*` settings of both connector classes and formats errors from the token endpoint.

use reqwest::header::{AUTHORIZATION, HeaderValue};
use reqwest::{Client, StatusCode};
use towpath_connect::Password;
use towpath_connect::error::Chain;
use towpath_connector_kit::SettingError;
use towpath_http_client::Credentials;
use towpath_http_client::oauth::{Refresh, TokenError, TokenRequest, TokenSource, error_code};

use crate::client;
use crate::keys::Flavour;
use crate::retry::Statuses;
use crate::settings::{Values, credential, split};
use crate::template::http_url;

pub(crate) struct OAuth {
    tokens: TokenSource,
    renewing_statuses: Statuses,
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
        let id = credential(values, ID)?;
        let secret = credential(values, "oauth2.client.secret")?;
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
            headers.insert(AUTHORIZATION, Credentials::new(id, secret).basic_header());
        }
        let request = TokenRequest {
            url,
            headers,
            form: form
                .into_iter()
                .map(|(name, value)| (name.to_owned(), Password::new(value)))
                .collect(),
            token_field: values
                .text(flavour.pick("oauth2.token.property", "oauth2.response.token.property"))
                .to_owned(),
            uses_token_type: flavour == Flavour::Aiven,
            refresh: Refresh::NearExpiry,
            timeout: None,
        };
        Ok(Self {
            tokens: TokenSource::new(request),
            renewing_statuses: Statuses::parse(RENEW, flavour.pick("401", values.text(RENEW)))?,
        })
    }

    pub(crate) async fn authorization(&self, client: &Client) -> Result<HeaderValue, String> {
        let token = self.tokens.token(client).await;
        token.map(|token| token.header).map_err(|error| {
            let TokenRequest { url, token_field, .. } = self.tokens.request();
            let server = url.origin().ascii_serialization();
            match error {
                TokenError::NoResponse(cause) => format!("{server} did not answer: {}", Chain(&cause)),
                TokenError::Refused { status, body } => match error_code(&body) {
                    Some(code) => format!("{server} answered {status} ({code})"),
                    None => format!("{server} answered {status}"),
                },
                TokenError::NoToken => {
                    format!("the response of {server} has no token in the JSON field `{token_field}`")
                }
            }
        })
    }

    pub(crate) fn renews_token_after(&self, status: StatusCode) -> bool {
        !status.is_success() && self.renewing_statuses.contains(status)
    }

    pub(crate) async fn forget_token(&self) {
        self.tokens.invalidate().await;
    }
}
