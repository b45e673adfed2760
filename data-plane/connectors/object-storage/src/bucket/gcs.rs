//! The client for Google Cloud Storage, which uses its XML API.

use std::sync::Arc;

use async_trait::async_trait;
use object_store::gcp::{GcpCredential, GoogleCloudStorageBuilder};
use object_store::{CredentialProvider, Error, ObjectStore};
use towpath_connect::{ConfigKey, identities};
use towpath_connector_kit::SettingError;
use towpath_connector_kit::key::{secret, text};
use towpath_token_logins::TokenLogin;

use super::{Connection, allowed, credentials_required_error};
use crate::settings::Values;

const PATH: &str = "gcs.credentials.path";
const JSON: &str = "gcs.credentials.json";

/// Federated or impersonated credentials, which `object_store` cannot read.
#[derive(Debug)]
struct ExchangedTokens(TokenLogin);

pub(super) fn keys() -> Vec<ConfigKey> {
    vec![
        text(PATH, "").doc("The path of a credentials file. By default, the worker's credentials are used."),
        secret(JSON).doc("The text of a service account's key file."),
    ]
}

pub(super) fn unused_keys(values: &Values<'_>) -> Vec<String> {
    Vec::from_iter(values.optional(JSON).map(|_| PATH.to_owned()))
}

/// Returns the worker's identity unless the configuration has its own credentials. A credentials file is checked
/// against the tenant's `files` instead.
pub(super) fn worker_identity(values: &Values<'_>) -> Option<(&'static str, &'static str)> {
    let own = values.optional(JSON).or(values.optional(PATH));
    own.is_none().then_some((JSON, "google"))
}

pub(super) fn store(
    values: &Values<'_>,
    connection: Connection<'_>,
) -> Result<Box<dyn ObjectStore>, SettingError> {
    let (builder, problem) = if let Some(json) = values.optional(JSON) {
        (
            GoogleCloudStorageBuilder::new().with_service_account_key(json),
            SettingError::new(
                JSON,
                format!("must be the text of a service account's key file; other credentials need `{PATH}`"),
            ),
        )
    } else if connection.endpoint.is_some() || super::transport::proxy_can_intercept_tls(values) {
        return Err(credentials_required_error(JSON));
    } else if let Some(path) = values.optional(PATH) {
        (
            GoogleCloudStorageBuilder::new().with_application_credentials(path),
            SettingError::new(
                PATH,
                "must be a readable file with service account, user, federated or impersonated credentials",
            ),
        )
    } else {
        (
            GoogleCloudStorageBuilder::from_env(),
            SettingError::new(
                PATH,
                "must be set: the worker's default credentials cannot be used",
            ),
        )
    };

    // Always set the base URL, because `object_store` would otherwise take it from the credentials.
    let url = connection
        .endpoint
        .as_ref()
        .map_or("https://storage.googleapis.com", reqwest::Url::as_str);
    let builder = builder
        .with_base_url(&allowed(values, url)?)
        .with_bucket_name(connection.bucket)
        .with_http_connector(connection.transport)
        .with_retry(connection.retry);

    // Discard the `object_store` error, which may quote the private key.
    let store = match builder.clone().build() {
        Ok(store) => Some(store),
        // Federated credentials name files and URLs for the worker to read, so a configuration may not supply their text.
        Err(_) if values.optional(JSON).is_some() => None,
        Err(_) => ExchangedTokens::read(values.optional(PATH))?
            .and_then(|tokens| builder.with_credentials(Arc::new(tokens)).build().ok()),
    };
    Ok(Box::new(store.ok_or(problem)?))
}

impl ExchangedTokens {
    fn read(path: Option<&str>) -> Result<Option<Self>, SettingError> {
        let login = TokenLogin::google_exchange(path)
            .map_err(|error| SettingError::new(PATH, format!("must name usable credentials: {error}")))?;
        if login.is_some() {
            identities::check("google").map_err(|problem| SettingError::new(PATH, problem))?;
        }
        Ok(login.map(Self))
    }
}

#[async_trait]
impl CredentialProvider for ExchangedTokens {
    type Credential = GcpCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<GcpCredential>> {
        match self.0.tokens().token().await {
            Ok(token) => Ok(Arc::new(GcpCredential {
                bearer: token.value.expose().to_owned(),
            })),
            Err(error) if error.is_transient => Err(Error::Generic {
                store: "GCS",
                source: error.into(),
            }),
            Err(error) => Err(Error::Unauthenticated {
                path: "/".to_owned(),
                source: error.into(),
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use towpath_connect::ConfigMap;
    use towpath_testkit::http::{Mock, reply, reply_json};

    use super::*;
    use crate::bucket::Bucket;
    use crate::keys::Flavour;

    #[tokio::test]
    async fn federated_credentials_are_renewed_and_accepted_only_from_a_file() {
        let google = Mock::start(|request| match request.uri.path() {
            "/subject" => reply(200, "subject"),
            "/sts" => reply_json(
                200,
                json!({"access_token": format!("t{}", request.repeats), "expires_in": 3600}),
            ),
            _ => reply(404, ""),
        });
        let text = json!({
            "type": "external_account", "audience": "pool", "subject_token_type": "jwt",
            "token_url": format!("{}/sts", google.url), "credential_source": {"url": format!("{}/subject", google.url)},
        }).to_string();
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, &text).unwrap();
        let path = file.path().to_str().unwrap();
        for (key, value, is_accepted) in [(PATH, path, true), (JSON, text.as_str(), false)] {
            let config = ConfigMap::from_iter([
                ("gcs.bucket.name", "b"),
                ("format.class", "JsonFormat"),
                ("flush.size", "1"),
                (key, value),
            ]);
            assert_eq!(
                Bucket::read(&Values::parse(Flavour::Gcs, &config).unwrap()).is_ok(),
                is_accepted
            );
        }
        assert!(google.requests().is_empty());

        let tokens = ExchangedTokens::read(Some(path)).unwrap().unwrap();
        for expected in ["t0", "t1"] {
            assert_eq!(tokens.get_credential().await.unwrap().bearer, expected);
            tokens.0.tokens().refresh().await;
        }
    }
}
