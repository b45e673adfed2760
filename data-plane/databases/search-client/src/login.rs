//! The logins to the search engine: a password, an API key, or an AWS signature (SigV4).

use base64::prelude::{BASE64_STANDARD, Engine as _};
use reqwest::Method;
use reqwest::header::{AUTHORIZATION, HeaderMap, HeaderValue};
use towpath_connect::{ConfigMap, ConfigWarning, Password};
use towpath_connector_kit::SettingError;
use towpath_http_client::Credentials;
use towpath_token_logins::aws::{self, Identity, IdentityError, Timestamp};
use towpath_token_logins::{LoginError, sigv4};
use url::Url;

use crate::flavour::Flavour;

const USER: &str = "connection.username";
const PASSWORD: &str = "connection.password";
pub const API_KEY: &str = "api.key.value";
pub const REGION: &str = "aws.region";
pub const SERVICE: &str = "aws.service.signing.name";
pub const KEY_ID: &str = "aws.access_key_id";
pub const SECRET_KEY: &str = "aws.secret_access_key";
pub const ROLE: &str = "aws.sts.role.arn";
pub const EXTERNAL_ID: &str = "aws.sts.role.external.id";
pub const SESSION_NAME: &str = "aws.sts.role.session.name";
pub const SESSION_SECONDS: &str = "aws.sts.role.session.duration";
/// The signing name of OpenSearch Serverless.
const AOSS: &str = "aoss";
pub const AOSS_LIMITS: &str = "OpenSearch Serverless has no refresh or scroll API";

#[derive(Clone, Debug)]
pub enum Login {
    None,
    Basic(Credentials),
    /// The `Authorization` header, marked as sensitive.
    ApiKey(HeaderValue),
    Aws {
        identity: Identity,
        service: &'static str,
    },
}

impl Login {
    pub fn read(flavour: Flavour, config: &ConfigMap) -> Result<Self, SettingError> {
        let is_set = |key| value(config, key).is_some();
        if flavour == Flavour::OpenSearch && [REGION, KEY_ID, SECRET_KEY, ROLE].into_iter().any(is_set) {
            return Self::read_aws(config);
        }
        if let (Some(user), Some(password)) = (value(config, USER), value(config, PASSWORD)) {
            return Ok(Self::Basic(Credentials::new(user, password)));
        }
        let encoded = match value(config, API_KEY) {
            None => return Ok(Self::None),
            Some(key) if key.contains(':') => BASE64_STANDARD.encode(key),
            Some(key) => key.to_owned(),
        };
        let mut header = HeaderValue::try_from(format!("ApiKey {encoded}"))
            .map_err(|_| SettingError::new(API_KEY, "must be the encoded key or `ID:KEY`, on one line"))?;
        header.set_sensitive(true);
        Ok(Self::ApiKey(header))
    }

    fn read_aws(config: &ConfigMap) -> Result<Self, SettingError> {
        let get = |key| value(config, key).map(str::to_owned);
        if let Some(key) = [USER, API_KEY]
            .into_iter()
            .find(|key| value(config, key).is_some())
        {
            return Err(SettingError::new(
                key,
                "cannot be combined with the `aws.*` keys; remove one login",
            ));
        }

        let region =
            get(REGION).ok_or_else(|| SettingError::new(REGION, "must be set to sign requests for AWS"))?;
        let service = match value(config, SERVICE) {
            Some(AOSS) => AOSS,
            None if get("connection.url").is_some_and(|url| url.contains(".aoss.")) => AOSS,
            Some("es") | None => "es",
            Some(_) => {
                return Err(SettingError::new(
                    SERVICE,
                    "must be `es`, or `aoss` for OpenSearch Serverless",
                ));
            }
        };

        for key in [towpath_copy::keys::ORDERED, "change.events.unwrap"] {
            if service == AOSS && get(key).is_some_and(|text| text.eq_ignore_ascii_case("true")) {
                let problem =
                    format!("cannot be used, because {AOSS_LIMITS}; write to an OpenSearch Service domain");
                return Err(SettingError::new(key, problem));
            }
        }

        let seconds = value(config, SESSION_SECONDS).unwrap_or("3600").parse::<u32>();
        let Ok(seconds @ 900..=43_200) = seconds else {
            return Err(SettingError::new(
                SESSION_SECONDS,
                "must be between 900 and 43200",
            ));
        };

        let settings = aws::Settings {
            region: Some(region),
            access_key_id: get(KEY_ID),
            secret_access_key: get(SECRET_KEY).map(Password::new),
            role_arn: get(ROLE),
            external_id: get(EXTERNAL_ID).map(Password::new),
            session_name: get(SESSION_NAME),
            session_seconds: Some(seconds),
            session_token: None,
        };
        let identity = Identity::new(settings, "").map_err(|error| match error {
            IdentityError::IncompleteKey => SettingError::new(KEY_ID, error),
            IdentityError::Region | IdentityError::Forbidden(_) => SettingError::new(REGION, error),
        })?;
        Ok(Self::Aws { identity, service })
    }

    /// Returns the headers for one attempt. `body` must be the bytes that are sent, after any compression.
    pub async fn headers(
        &self,
        method: &Method,
        url: &mut Url,
        body: &[u8],
    ) -> Result<HeaderMap, LoginError> {
        let authorization = match self {
            Self::None => return Ok(HeaderMap::new()),
            Self::Basic(credentials) => credentials.basic_header(),
            Self::ApiKey(header) => header.clone(),
            Self::Aws { identity, service } => {
                let signer = sigv4::Signer {
                    credential: &Box::pin(identity.credential()).await?,
                    region: Box::pin(identity.region()).await?,
                    service,
                    now: Timestamp::now(),
                };
                return signer.sign(method, url, Some(body));
            }
        };
        Ok(HeaderMap::from_iter([(AUTHORIZATION, authorization)]))
    }

    pub fn is_aoss(&self) -> bool {
        matches!(self, Self::Aws { service: AOSS, .. })
    }

    /// The keys on which validation reports a rejected login.
    pub fn keys(&self) -> &'static [&'static str] {
        match self {
            Self::None | Self::Basic(_) => &[USER, PASSWORD],
            Self::ApiKey(_) => &[API_KEY],
            Self::Aws { .. } => &[REGION],
        }
    }

    /// The advice to show the user for status 401 or 403.
    pub fn advice(&self) -> &'static str {
        match self {
            Self::None => {
                "set `connection.username` and `connection.password`, `api.key.value`, or the OpenSearch class's `aws.region`"
            }
            Self::Basic(_) => "check `connection.username`, `connection.password` and the user's permissions",
            Self::ApiKey(_) => "check `api.key.value`, and the key's expiry and privileges",
            Self::Aws { service: AOSS, .. } => {
                "check the AWS credentials, `aws.region`, and the collection's data access and network policies"
            }
            Self::Aws { .. } => {
                "check the AWS credentials, `aws.region`, and the domain's access policy and role mappings"
            }
        }
    }
}

/// Reports the login keys that have no effect.
pub fn warnings(flavour: Flavour, config: &ConfigMap) -> Vec<ConfigWarning> {
    let is_set = |key: &str| value(config, key).is_some();
    let mut found = Vec::new();
    if is_set(API_KEY) && is_set(USER) {
        found.push(ConfigWarning::new(
            API_KEY,
            format!("`{USER}` takes precedence over this key; remove one login"),
        ));
    }

    for (key, needed) in [
        (SERVICE, REGION),
        (EXTERNAL_ID, ROLE),
        (SESSION_NAME, ROLE),
        (SESSION_SECONDS, ROLE),
    ] {
        if flavour == Flavour::OpenSearch && is_set(key) && !is_set(needed) {
            found.push(ConfigWarning::new(
                key,
                format!("this key has no effect without `{needed}`"),
            ));
        }
    }
    found
}

fn value<'a>(config: &'a ConfigMap, key: &str) -> Option<&'a str> {
    config
        .get(key)
        .map(|text| text.trim_matches(|c| c <= ' '))
        .filter(|text| !text.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn api_key_with_a_user_name_only_warns() {
        let config = ConfigMap::from_iter([(API_KEY, "key"), (USER, "user"), (PASSWORD, "password")]);
        let found = warnings(Flavour::Confluent, &config);
        assert!(matches!(&found[..], [warning] if warning.key == API_KEY && !warning.is_blocking));
    }
}
