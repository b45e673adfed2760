//! Google's identity federation: exchanges another provider's credential, the subject token, for an access token.

use reqsign_core::Context;
use reqwest::{Method, Url};
use serde_json::{Value as Json, json};

use super::{SCOPE, field, url_field};
use crate::aws::{self, Identity, Timestamp};
use crate::endpoint::http_url;
use crate::{LoginError, read_text, requests, sigv4};

/// Where the subject token comes from.
pub(super) enum Subject {
    File(String),
    Url(Url),
    Aws,
}

impl Subject {
    pub(super) fn parse(source: &Json) -> Result<Self, LoginError> {
        match (source["environment_id"].as_str(), source["file"].as_str()) {
            (Some("aws1"), _) => Ok(Self::Aws),
            (None, Some(path)) => Ok(Self::File(path.to_owned())),
            (None, None) if source["url"].is_string() => url_field(source, "url").map(Self::Url),
            _ => Err(LoginError::permanent(
                "the `credential_source` of an `external_account` must be a file, a URL or AWS; executables and certificates are not supported",
            )),
        }
    }

    /// Returns the URL of the token service, and its response.
    pub(super) async fn exchange(
        &self,
        file: &Json,
        environment: &Context,
    ) -> Result<(Url, Vec<u8>), LoginError> {
        let subject = self.token(file, environment).await.map_err(|error| {
            LoginError::new(
                format!("cannot get the token of `credential_source`: {error}"),
                error.is_transient,
            )
        })?;

        let url = url_field(file, "token_url")?;
        let options = file["workforce_pool_user_project"]
            .as_str()
            .map(|project| json!({"userProject": project}).to_string());
        let mut form = vec![
            ("grant_type", "urn:ietf:params:oauth:grant-type:token-exchange"),
            ("audience", field(file, "audience")?),
            ("scope", SCOPE),
            (
                "requested_token_type",
                "urn:ietf:params:oauth:token-type:access_token",
            ),
            ("subject_token", subject.as_str()),
            ("subject_token_type", field(file, "subject_token_type")?),
        ];

        let mut request = requests::cloud_client(&url)?.post(url.clone());
        match file["client_id"].as_str() {
            Some(id) => request = request.basic_auth(id, file["client_secret"].as_str()),
            None => form.extend(options.as_deref().map(|options| ("options", options))),
        }

        let body = requests::send(&url, request.form(&form)).await.map_err(|error| {
            let advice = if error.is_transient {
                ""
            } else {
                "; check its expiry, the `audience` and the provider's conditions"
            };
            LoginError::new(
                format!("cannot exchange the token of `credential_source`: {error}{advice}"),
                error.is_transient,
            )
        })?;
        Ok((url, body))
    }

    async fn token(&self, file: &Json, environment: &Context) -> Result<String, LoginError> {
        let source = &file["credential_source"];
        let content = match self {
            Self::Aws => return Box::pin(caller_identity(file, environment)).await,
            Self::File(path) => read_text(path)?.into_bytes(),
            Self::Url(url) => {
                let mut request = requests::cloud_client(url)?.get(url.clone());
                for (name, value) in source["headers"].as_object().into_iter().flatten() {
                    request = request.header(name, value.as_str().unwrap_or_default());
                }
                requests::send(url, request).await?
            }
        };

        let token = if source["format"]["type"] == "json" {
            let content: Json = serde_json::from_slice(&content).unwrap_or_default();
            let name = field(&source["format"], "subject_token_field_name")?;
            content[name].as_str().unwrap_or_default().to_owned()
        } else {
            String::from_utf8_lossy(&content).trim().to_owned()
        };

        if token.is_empty() {
            return Err(LoginError::transient("it is empty, or does not match `format`"));
        }
        Ok(token)
    }
}

/// Describes a signed `GetCallerIdentity` request, which Google sends to AWS.
async fn caller_identity(file: &Json, environment: &Context) -> Result<String, LoginError> {
    let identity = Identity::with_environment(aws::Settings::default(), "", environment.clone())
        .map_err(|error| LoginError::permanent(error.to_string()))?;
    let credential = &identity.credential().await?;
    let region = identity.region().await?;

    let address =
        field(&file["credential_source"], "regional_cred_verification_url")?.replace("{region}", region);
    let mut url = http_url(&address)
        .ok_or_else(|| LoginError::permanent("`regional_cred_verification_url` must be a URL"))?;

    let signer = sigv4::Signer {
        credential,
        region,
        service: "sts",
        now: Timestamp::now(),
    };
    let mut headers = vec![json!({"key": "x-goog-cloud-target-resource", "value": field(file, "audience")?})];
    for (name, value) in &signer.sign(&Method::POST, &mut url, None)? {
        // Capitalize `Authorization`, because Google documents only that spelling.
        let name = name.as_str().replace("authorization", "Authorization");
        headers.push(json!({"key": name, "value": value.to_str().unwrap_or_default()}));
    }
    Ok(sigv4::encode(
        &json!({"headers": headers, "method": "POST", "url": address}).to_string(),
    ))
}
