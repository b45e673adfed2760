//! The logins that send Kafka a bearer token: MSK IAM, Google, and the OAuth handlers of Kafka and Strimzi.
//!
//! [`TokenLogin::read`] interprets the settings of a Java client. [`TokenLogin::tokens`] returns the login's cache, which
//! the whole process shares and a background thread refreshes.
//!
//! [`aws::Identity`] signs the logins of connectors to other AWS services.
//!
//! Errors and log lines never contain a token, a secret or the body of a response.

mod assertion;
pub mod aws;
mod cache;
mod endpoint;
mod google;
mod jwt;
mod kafka;
mod msk;
mod options;
mod requests;
pub mod sigv4;
mod strimzi;

use std::fmt;
use std::sync::Arc;

use reqsign_core::{Context, OsEnv};
use serde::{Deserialize, Serialize};
use towpath_config_files::text;
use towpath_connect::{Password, SettingError, hosts};
use towpath_key_stores::Login;

pub use cache::{Subscription, Tokens};

use options::{HANDLER, JAAS, Options};

/// Amazon's own SASL mechanism. librdkafka lacks it, but MSK accepts the same signature through OAUTHBEARER.
pub const AWS_MSK_IAM: &str = "AWS_MSK_IAM";

/// Everything that a client needs to log in with a token. It may contain secrets, so `Debug` shows only its kind.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenLogin {
    source: Source,
    extensions: Vec<(String, String)>,
}

/// Where tokens come from. Logins with equal sources share their tokens.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
enum Source {
    Endpoint(endpoint::Endpoint),
    Stored(endpoint::Stored),
    Google,
    /// Plain access tokens from the credentials at this path.
    GoogleFile(String),
    Msk(msk::Msk),
}

/// A bearer token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Token {
    pub value: Password,
    /// The expiry time, in milliseconds since the Unix epoch.
    pub expires_at_ms: i64,
}

/// The reason that a login has no token.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct LoginError {
    message: String,
    /// Whether a retry can succeed without a change of configuration.
    pub is_transient: bool,
}

impl TokenLogin {
    /// Reads the login of a client whose `sasl.mechanism` is OAUTHBEARER or [`AWS_MSK_IAM`], and returns it with
    /// warnings about the settings that it ignores. `get` looks up the client's settings, and must return `None` for
    /// empty values.
    ///
    /// # Errors
    /// If a setting is missing or invalid, or asks for something that is not supported.
    pub fn read<'a>(
        get: &dyn Fn(&str) -> Option<&'a str>,
        jaas: &Login,
    ) -> Result<(Self, Vec<SettingError>), SettingError> {
        Self::from_options(Options::new(
            &|key| get(key),
            jaas,
            Context::new().with_env(OsEnv),
        ))
    }

    /// Reads the login that a Kafka client has with Kafka's own handler, this JAAS entry and this token endpoint.
    ///
    /// # Errors
    /// If the entry lacks the client's ID or secret, or has an invalid option.
    pub fn client_credentials(url: &reqwest::Url, jaas: &Login) -> Result<Self, SettingError> {
        let source = kafka::read_endpoint(&mut Options::new(&|_| None, jaas, Context::new()), url)?;
        let extensions = Vec::new();
        Ok(Self { source, extensions })
    }

    /// Reads a login for Google's APIs from a credentials file, by default the worker's. Returns `None` unless the
    /// credentials are federated or impersonated.
    ///
    /// # Errors
    /// If the credentials are federated or impersonated, but are incomplete or not supported.
    pub fn google_exchange(path: Option<&str>) -> Result<Option<Self>, LoginError> {
        let source = google::read_exchanged(path, &Context::new().with_env(OsEnv))?;
        let extensions = Vec::new();
        Ok(source.map(|source| Self { source, extensions }))
    }

    fn from_options(mut options: Options<'_>) -> Result<(Self, Vec<SettingError>), SettingError> {
        let mechanism = options.setting("sasl.mechanism").unwrap_or_default();
        let (source, extensions) = if mechanism.eq_ignore_ascii_case(AWS_MSK_IAM) {
            options.require_module("IAMLoginModule", AWS_MSK_IAM)?;
            (msk::read(&mut options, true)?, Vec::new())
        } else {
            options.require_module("OAuthBearerLoginModule", "OAUTHBEARER")?;
            match options.class(HANDLER) {
                Some("IAMOAuthBearerLoginCallbackHandler") => (msk::read(&mut options, false)?, Vec::new()),
                Some("GcpLoginCallbackHandler") => (google::read(&options)?, Vec::new()),
                Some("JaasClientOauthLoginCallbackHandler") => (
                    strimzi::read(&mut options)?,
                    options.extensions("oauth.sasl.extension.")?,
                ),
                _ => (kafka::read(&mut options)?, options.extensions("extension_")?),
            }
        };
        Ok((Self { source, extensions }, options.into_warnings()))
    }

    /// Returns the login as text, which contains its secrets.
    pub fn encode(&self) -> String {
        serde_json::to_string(self).expect("all map keys are strings")
    }

    /// The inverse of [`Self::encode`].
    pub fn decode(text: &str) -> Option<Self> {
        serde_json::from_str(text).ok()
    }

    /// The SASL extensions to send with each token.
    pub fn extensions(&self) -> &[(String, String)] {
        &self.extensions
    }

    /// Returns the login's token cache, and starts to fill it if it is new.
    pub fn tokens(&self) -> Arc<Tokens> {
        Tokens::shared(&self.source)
    }
}

impl fmt::Debug for TokenLogin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("TokenLogin").field(&self.source.name()).finish()
    }
}

impl Source {
    /// A name for log lines.
    fn name(&self) -> &'static str {
        match self {
            Self::Endpoint(_) => "OAuth",
            Self::Stored(_) => "stored token",
            Self::Google | Self::GoogleFile(_) => "Google",
            Self::Msk(_) => "MSK IAM",
        }
    }

    /// Gets a new token. `environment` supplies the variables and the home directory.
    async fn fetch(&self, environment: &Context, identity: &mut msk::Identity) -> Result<Token, LoginError> {
        let token = match self {
            Self::Endpoint(endpoint) => endpoint.fetch().await?,
            Self::Stored(stored) => stored.fetch()?,
            Self::Google => google::fetch(environment).await?,
            Self::GoogleFile(path) => google::fetch_access_token(path, environment).await?,
            Self::Msk(msk) => msk.fetch(environment, identity).await?,
        };
        if !token.value.expose().bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(LoginError::permanent(
                "the token has characters that SASL does not allow",
            ));
        }
        if token.is_expired() {
            return Err(LoginError::transient(
                "the newest token has already expired; check its source and this machine's clock",
            ));
        }
        Ok(token)
    }
}

impl Token {
    fn new(value: impl Into<String>, expires_at_ms: i64) -> Self {
        Self {
            value: Password::new(value),
            expires_at_ms,
        }
    }

    fn is_expired(&self) -> bool {
        self.expires_at_ms <= towpath_clock::now_ms()
    }
}

impl LoginError {
    fn new(message: impl Into<String>, is_transient: bool) -> Self {
        Self {
            message: message.into(),
            is_transient,
        }
    }

    fn transient(message: impl Into<String>) -> Self {
        Self::new(message, true)
    }

    fn permanent(message: impl Into<String>) -> Self {
        Self::new(message, false)
    }
}

/// Checks the token endpoints that a connector names against `connector.allowed.hosts`. `get_override` looks up the
/// client settings that the connector overrides.
///
/// # Errors
/// If the worker has an allowlist and an endpoint is not on it.
pub fn check_overridden_endpoints<'a>(
    get_override: &dyn Fn(&str) -> Option<&'a str>,
    jaas: &'a Login,
) -> Result<(), SettingError> {
    for (key, url) in [
        (kafka::URL, get_override(kafka::URL)),
        (JAAS, get_override(JAAS).and(jaas.option(strimzi::URL))),
    ] {
        if let Some(url) = url.and_then(endpoint::http_url) {
            hosts::check(url.host_str(), url.port_or_known_default())
                .map_err(|error| SettingError::new(key, error))?;
        }
    }
    Ok(())
}

fn read_file(path: &str) -> Result<Vec<u8>, LoginError> {
    std::fs::read(path).map_err(|cause| unreadable(path, &cause))
}

fn read_text(path: &str) -> Result<String, LoginError> {
    text::read(path.as_ref()).map_err(|cause| unreadable(path, &cause))
}

/// The error is transient, because the file may be in the middle of a rotation.
fn unreadable(path: &str, cause: &std::io::Error) -> LoginError {
    LoginError::transient(format!("cannot read `{path}`: {cause}"))
}

#[cfg(test)]
mod tests;
