//! The login of Google's `GcpLoginCallbackHandler`: an access token from the application default credentials (ADC),
//! wrapped in the format that Managed Service for Apache Kafka expects. The GCS sink uses the plain access token.

mod federation;
mod impersonation;

use std::path::PathBuf;

use reqsign_core::Context;
use reqwest::Url;
use serde_json::{Value as Json, json};
use towpath_connect::SettingError;
use towpath_http_client::oauth::TokenError;
use towpath_key_stores::private_key;

use self::federation::Subject;
use self::impersonation::Impersonation;
use crate::endpoint::{JWT_BEARER_GRANT, http_url};
use crate::options::{HANDLER, Options};
use crate::{LoginError, Source, Token, jwt, read_text, requests};

const FILE_VARIABLE: &str = "GOOGLE_APPLICATION_CREDENTIALS";
const PRINCIPAL_VARIABLE: &str = "GOOGLE_MANAGED_KAFKA_AUTH_PRINCIPAL";
const EXTERNAL: &str = "external_account";
const IMPERSONATED: &str = "impersonated_service_account";
const TOKEN_URL: &str = "https://oauth2.googleapis.com/token";
const SCOPE: &str = "https://www.googleapis.com/auth/cloud-platform";

/// Credentials, and the service accounts that are impersonated with them in turn.
struct Account {
    credentials: Credentials,
    impersonations: Vec<Impersonation>,
}

/// The source of the first access token. The files are JSON.
enum Credentials {
    ServiceAccount(Json),
    User(Json),
    External(Json, Subject),
    /// The URL of the default service account on the metadata server.
    Metadata(String),
}

/// Checks that the worker has credentials of a supported type.
pub(crate) fn read(options: &Options<'_>) -> Result<Source, SettingError> {
    match Account::find(&options.environment) {
        Ok(_) => Ok(Source::Google),
        Err(error) => Err(SettingError::new(
            HANDLER,
            format!("needs Google credentials: {error}"),
        )),
    }
}

pub(crate) async fn fetch(environment: &Context) -> Result<Token, LoginError> {
    let account = Account::find(environment)?;
    let now_ms = towpath_clock::now_ms();
    let (token, response) = Box::pin(account.access_token(environment, now_ms)).await?;

    let principal = match (
        variable(environment, PRINCIPAL_VARIABLE),
        account.impersonations.last(),
    ) {
        (Some(principal), _) => principal,
        (None, Some(impersonation)) => impersonation.account.clone(),
        (None, None) => account.credentials.email(&response).await?,
    };

    let access_token = token.value.expose();
    let expiry = token.expires_at_ms / 1000;
    let header = json!({"typ": "JWT", "alg": "GOOG_OAUTH2_TOKEN"});
    let claims = json!({"exp": expiry, "iat": now_ms / 1000, "scope": "kafka", "sub": principal});
    let parts = [header.to_string(), claims.to_string(), access_token.to_owned()];
    Ok(Token::new(parts.map(jwt::encode).join("."), expiry * 1000))
}

/// Returns a source of plain access tokens if the credentials file is federated or impersonated. `path` defaults to the
/// worker's credentials file.
pub(crate) fn read_exchanged(
    path: Option<&str>,
    environment: &Context,
) -> Result<Option<Source>, LoginError> {
    let Some(path) = path.map(str::to_owned).or_else(|| default_file(environment)) else {
        return Ok(None);
    };
    let file = read_json(&path).unwrap_or_default();
    if file["type"] != EXTERNAL && file["type"] != IMPERSONATED {
        return Ok(None);
    }
    Account::parse(&path, &file).map(|_| Some(Source::GoogleFile(path)))
}

pub(crate) async fn fetch_access_token(path: &str, environment: &Context) -> Result<Token, LoginError> {
    let account = Account::parse(path, &read_json(path)?)?;
    Ok(
        Box::pin(account.access_token(environment, towpath_clock::now_ms()))
            .await?
            .0,
    )
}

impl Account {
    fn find(environment: &Context) -> Result<Self, LoginError> {
        let Some(path) = default_file(environment) else {
            if variable(environment, "NO_GCE_CHECK").is_some_and(|value| value.eq_ignore_ascii_case("true")) {
                let message =
                    format!("`{FILE_VARIABLE}` is not set, and `NO_GCE_CHECK` excludes the metadata server");
                return Err(LoginError::permanent(message));
            }
            let host = variable(environment, "GCE_METADATA_HOST");
            let host = host.as_deref().unwrap_or("metadata.google.internal");
            let url = format!("http://{host}/computeMetadata/v1/instance/service-accounts/default");
            return Ok(Self::new(Credentials::Metadata(url)));
        };
        Self::parse(&path, &read_json(&path)?)
    }

    fn new(credentials: Credentials) -> Self {
        Self {
            credentials,
            impersonations: Vec::new(),
        }
    }

    fn parse(path: &str, file: &Json) -> Result<Self, LoginError> {
        let mut account = match file["type"].as_str() {
            Some("service_account") => return Ok(Self::new(Credentials::ServiceAccount(file.clone()))),
            Some("authorized_user") => return Ok(Self::new(Credentials::User(file.clone()))),
            Some(EXTERNAL) => Self::new(Credentials::External(
                file.clone(),
                Subject::parse(&file["credential_source"])?,
            )),
            Some(IMPERSONATED) => Self::parse(path, &file["source_credentials"])?,
            Some(other) => {
                return Err(LoginError::permanent(format!(
                    "`{path}` has the type `{other}`; use `service_account`, `authorized_user`, `{EXTERNAL}` or `{IMPERSONATED}`"
                )));
            }
            None => {
                return Err(LoginError::permanent(format!(
                    "`{path}` is not a credentials file"
                )));
            }
        };

        if file["type"] == IMPERSONATED || file[impersonation::URL].is_string() {
            account.impersonations.push(Impersonation::parse(file)?);
        }
        Ok(account)
    }

    /// Returns the access token after all impersonations, and the response that contained the first token.
    async fn access_token(&self, environment: &Context, now_ms: i64) -> Result<(Token, Json), LoginError> {
        let (url, response) = self.credentials.request_token(environment).await?;
        let response: Json = serde_json::from_slice(&response).unwrap_or_default();
        let (value, lifetime_ms) = response["access_token"]
            .as_str()
            .zip(jwt::seconds_as_ms(&response["expires_in"]))
            .ok_or_else(|| requests::failure(&url, TokenError::NoToken))?;
        let mut token = Token::new(value, now_ms.saturating_add(lifetime_ms));
        for impersonation in &self.impersonations {
            token = impersonation.exchange(&token).await?;
        }
        Ok((token, response))
    }
}

impl Credentials {
    /// Requests the first access token. Returns the requested URL and its response.
    async fn request_token(&self, environment: &Context) -> Result<(Url, Vec<u8>), LoginError> {
        match self {
            Self::External(file, subject) => subject.exchange(file, environment).await,
            Self::Metadata(account) => metadata(&format!("{account}/token?scopes={SCOPE}")).await,
            Self::ServiceAccount(file) => {
                let assertion = assertion(file)?;
                post(
                    file,
                    &[("grant_type", JWT_BEARER_GRANT), ("assertion", &assertion)],
                )
                .await
            }
            Self::User(file) => {
                let mut form = vec![("grant_type", "refresh_token")];
                for name in ["client_id", "client_secret", "refresh_token"] {
                    form.push((name, field(file, name)?));
                }
                post(file, &form).await
            }
        }
    }

    /// Returns the address of the account that `response` was issued to.
    async fn email(&self, response: &Json) -> Result<String, LoginError> {
        match self {
            Self::ServiceAccount(file) => field(file, "client_email").map(str::to_owned),
            Self::Metadata(account) => {
                let (_, email) = metadata(&format!("{account}/email")).await?;
                Ok(String::from_utf8_lossy(&email).trim().to_owned())
            }
            Self::User(_) | Self::External(..) => {
                let claims = response["id_token"]
                    .as_str()
                    .and_then(jwt::claims)
                    .unwrap_or_default();
                claims["email"].as_str().map(str::to_owned).ok_or_else(|| {
                    LoginError::permanent(format!(
                        "Google did not name the account; set `{PRINCIPAL_VARIABLE}`"
                    ))
                })
            }
        }
    }
}

fn variable(environment: &Context, name: &str) -> Option<String> {
    environment.env_var(name).filter(|value| !value.is_empty())
}

fn default_file(environment: &Context) -> Option<String> {
    variable(environment, FILE_VARIABLE).or_else(|| gcloud_file(environment))
}

fn read_json(path: &str) -> Result<Json, LoginError> {
    Ok(serde_json::from_str(&read_text(path)?).unwrap_or_default())
}

/// The file that `gcloud auth application-default login` writes, if it exists.
fn gcloud_file(environment: &Context) -> Option<String> {
    let folder = variable(environment, "CLOUDSDK_CONFIG").map(PathBuf::from);
    let folder = folder.or_else(|| Some(environment.home_dir()?.join(".config/gcloud")))?;
    let path = folder.join("application_default_credentials.json");
    path.is_file().then(|| path.display().to_string())
}

fn field<'a>(file: &'a Json, name: &str) -> Result<&'a str, LoginError> {
    let value = file[name].as_str();
    value.ok_or_else(|| LoginError::permanent(format!("the Google credentials file has no `{name}`")))
}

fn url_field(file: &Json, name: &str) -> Result<Url, LoginError> {
    http_url(field(file, name)?).ok_or_else(|| {
        LoginError::permanent(format!("`{name}` in the Google credentials file must be a URL"))
    })
}

fn assertion(file: &Json) -> Result<String, LoginError> {
    let key = private_key(field(file, "private_key")?.as_bytes(), None)
        .map_err(|cause| LoginError::permanent(format!("the Google credentials file {cause}")))?;
    let mut header = json!({"alg": "RS256", "typ": "JWT"});
    if let Some(id) = file["private_key_id"].as_str() {
        header["kid"] = id.into();
    }
    let now = towpath_clock::now_ms() / 1000;
    let issuer = field(file, "client_email")?;
    let claims = json!({"iss": issuer, "scope": SCOPE, "aud": TOKEN_URL, "iat": now, "exp": now + 3600});
    jwt::sign(&header, &claims, key.secret_der())
}

async fn post(file: &Json, form: &[(&str, &str)]) -> Result<(Url, Vec<u8>), LoginError> {
    let url = http_url(file["token_uri"].as_str().unwrap_or(TOKEN_URL))
        .ok_or_else(|| LoginError::permanent("the Google credentials file has an invalid `token_uri`"))?;
    let request = requests::cloud_client(&url)?.post(url.clone()).form(form);
    let body = requests::send(&url, request).await?;
    Ok((url, body))
}

async fn metadata(url: &str) -> Result<(Url, Vec<u8>), LoginError> {
    let url =
        http_url(url).ok_or_else(|| LoginError::permanent("`GCE_METADATA_HOST` must be a host name"))?;
    let request = requests::cloud_client(&url)?.get(url.clone());
    let body = requests::send(&url, request.header("Metadata-Flavor", "Google")).await;
    let body = body.map_err(|error| {
        let message = format!("the metadata server {error}; outside Google Cloud, set `{FILE_VARIABLE}`");
        LoginError::new(message, error.is_transient)
    })?;
    Ok((url, body))
}
