//! Exchanges an access token for one of a service account, with Google's IAM Credentials API.

use percent_encoding::percent_decode_str;
use reqsign_core::time::Timestamp;
use reqwest::Url;
use serde_json::{Value as Json, json};
use towpath_http_client::oauth::TokenError;

use super::{SCOPE, url_field};
use crate::{LoginError, Token, jwt, requests};

pub(super) const URL: &str = "service_account_impersonation_url";

pub(super) struct Impersonation {
    pub(super) account: String,
    url: Url,
    body: Json,
    quota_project: Option<String>,
}

impl Impersonation {
    pub(super) fn parse(file: &Json) -> Result<Self, LoginError> {
        let url = url_field(file, URL)?;
        let account = url
            .path()
            .rsplit('/')
            .next()
            .and_then(|last| last.strip_suffix(":generateAccessToken"));
        let account = account.ok_or_else(|| {
            LoginError::permanent(format!("`{URL}` must end with `ACCOUNT:generateAccessToken`"))
        })?;
        let lifetime_ms =
            jwt::seconds_as_ms(&file["service_account_impersonation"]["token_lifetime_seconds"]);
        let lifetime = format!("{}s", lifetime_ms.map_or(3600, |ms| ms / 1000));
        Ok(Self {
            account: percent_decode_str(account).decode_utf8_lossy().into_owned(),
            body: json!({"delegates": file["delegates"], "scope": [SCOPE], "lifetime": lifetime}),
            quota_project: file["source_credentials"]["quota_project_id"]
                .as_str()
                .map(str::to_owned),
            url: url.clone(),
        })
    }

    pub(super) async fn exchange(&self, source: &Token) -> Result<Token, LoginError> {
        let Self { account, url, .. } = self;
        let mut request = requests::cloud_client(url)?
            .post(url.clone())
            .bearer_auth(source.value.expose());
        if let Some(project) = &self.quota_project {
            request = request.header("x-goog-user-project", project);
        }

        let response = requests::send(url, request.json(&self.body))
            .await
            .map_err(|error| {
                let advice = if error.is_transient {
                    ""
                } else {
                    "; the caller needs `iam.serviceAccounts.getAccessToken` on that account"
                };
                LoginError::new(
                    format!("cannot impersonate \"{account}\": {error}{advice}"),
                    error.is_transient,
                )
            })?;

        let response: Json = serde_json::from_slice(&response).unwrap_or_default();
        let expiry = response["expireTime"]
            .as_str()
            .and_then(|time| time.parse::<Timestamp>().ok());
        match (response["accessToken"].as_str(), expiry) {
            (Some(token), Some(expiry)) => Ok(Token::new(token, expiry.as_second() * 1000)),
            _ => Err(requests::failure(url, TokenError::NoToken)),
        }
    }
}
