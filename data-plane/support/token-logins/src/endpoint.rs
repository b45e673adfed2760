//! Gets tokens from an OAuth token endpoint, from a file or from the settings.

use std::collections::BTreeMap;
use std::time::Duration;

use reqwest::Url;
use reqwest::header::{ACCEPT, AUTHORIZATION};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use towpath_connect::SettingError;
use towpath_http_client::oauth::TokenError;
use towpath_http_client::{Credentials, Proxy, Tls, Verification};

use crate::assertion::Assertion;
use crate::options::{Options, invalid_option};
use crate::{LoginError, Token, jwt, read_text, requests};

pub(crate) const JWT_BEARER_GRANT: &str = "urn:ietf:params:oauth:grant-type:jwt-bearer";
pub(crate) const JWT_ASSERTION_TYPE: &str = "urn:ietf:params:oauth:client-assertion-type:jwt-bearer";
/// The assumed lifetime of a token that does not state one.
const DEFAULT_LIFETIME_MS: i64 = 300_000;
const HOST_NAME_CHECK: &str = "ssl.endpoint.identification.algorithm";
/// The TLS options of a token endpoint. Store types are detected from the contents.
const TLS_OPTIONS: [&str; 11] = [
    HOST_NAME_CHECK,
    "ssl.key.password",
    "ssl.keystore.certificate.chain",
    "ssl.keystore.key",
    "ssl.keystore.location",
    "ssl.keystore.password",
    "ssl.keystore.type",
    "ssl.truststore.certificates",
    "ssl.truststore.location",
    "ssl.truststore.password",
    "ssl.truststore.type",
];

/// A value that is determined again for each token.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Value {
    Text(String),
    /// The contents of the file at this path.
    File(String),
    /// Like `File`, for a file that must contain a JWT.
    JwtFile(String),
    Signed(Assertion),
}

/// A token request.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Endpoint {
    url: String,
    tls: BTreeMap<String, String>,
    form: Vec<(String, Value)>,
    /// The client ID and secret for the `Authorization` header.
    pub(crate) basic: Option<(String, String)>,
    pub(crate) accepts_json: bool,
    pub(crate) connect_timeout: Duration,
    pub(crate) read_timeout: Duration,
    pub(crate) lifetime: Lifetime,
}

/// A token that another program has obtained.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Stored {
    pub(crate) token: Value,
    pub(crate) lifetime: Lifetime,
}

/// How a token's expiry is determined.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Lifetime {
    /// Whether to ignore the token's contents, even if it looks like a JWT.
    pub(crate) is_opaque: bool,
    pub(crate) max_ms: Option<i64>,
}

impl Value {
    pub(crate) fn text(text: &str) -> Self {
        Self::Text(text.to_owned())
    }

    fn resolve(&self) -> Result<String, LoginError> {
        match self {
            Self::Text(text) => Ok(text.clone()),
            Self::File(path) => match read_text(path)?.trim() {
                "" => Err(LoginError::transient(format!("`{path}` is empty"))),
                text => Ok(text.to_owned()),
            },
            Self::JwtFile(path) => Some(Self::File(path.clone()).resolve()?)
                .filter(|text| jwt::claims(text).is_some())
                .ok_or_else(|| LoginError::transient(format!("`{path}` does not contain a JWT"))),
            Self::Signed(assertion) => assertion.sign(),
        }
    }
}

impl Lifetime {
    fn token(self, value: &str, expires_in_ms: Option<i64>) -> Token {
        let after = |ms: i64| towpath_clock::now_ms().saturating_add(ms);
        let claimed = jwt::expiry_ms(value).filter(|_| !self.is_opaque);
        let expiry = claimed.unwrap_or_else(|| after(expires_in_ms.unwrap_or(DEFAULT_LIFETIME_MS)));
        Token::new(value, expiry.min(self.max_ms.map_or(i64::MAX, after)))
    }
}

impl Stored {
    pub(crate) fn fetch(&self) -> Result<Token, LoginError> {
        Ok(self.lifetime.token(&self.token.resolve()?, None))
    }
}

impl Endpoint {
    /// Creates a request without form fields. `tls_option` looks up a JAAS option such as `ssl.truststore.location`,
    /// which the user writes with `prefix`.
    pub(crate) fn new(
        url: &Url,
        options: &mut Options<'_>,
        prefix: &str,
        tls_option: fn(&mut Options<'_>, &str) -> Option<String>,
    ) -> Result<Self, SettingError> {
        let given = |name: &str| Some((name.to_owned(), tls_option(options, &format!("{prefix}{name}"))?));
        let endpoint = Self {
            url: url.to_string(),
            tls: TLS_OPTIONS.into_iter().filter_map(given).collect(),
            form: Vec::new(),
            basic: None,
            accepts_json: true,
            connect_timeout: requests::CONNECT_TIMEOUT,
            read_timeout: requests::READ_TIMEOUT,
            lifetime: Lifetime::default(),
        };
        match endpoint.tls() {
            Ok(_) => Ok(endpoint),
            Err(error) => Err(invalid_option(&format!("{prefix}{}", error.key), &error.reason())),
        }
    }

    /// Adds a form field.
    pub(crate) fn push(&mut self, name: &str, value: Value) {
        self.form.push((name.to_owned(), value));
    }

    /// Loads the stores.
    fn tls(&self) -> Result<Tls, SettingError> {
        let verification = match self.tls.get(HOST_NAME_CHECK) {
            Some(algorithm) if algorithm.is_empty() => Verification::WithoutHostName,
            _ => Verification::Full,
        };
        let get = |name: &str| {
            self.tls
                .get(name)
                .map(String::as_str)
                .filter(|value| !value.is_empty())
        };
        Tls::read("", get, verification)
    }

    pub(crate) async fn fetch(&self) -> Result<Token, LoginError> {
        let url = Url::parse(&self.url).expect("the text came from a URL");
        // Treat a failure to load the stores as transient. They were valid when the login was read, so they are
        // probably being rotated.
        let tls = self
            .tls()
            .map_err(|error| LoginError::transient(format!("the option {error}")))?;
        let client = requests::client(
            &tls,
            &Proxy::Environment,
            [self.connect_timeout, self.read_timeout],
        )?;

        let form = self.form.iter().map(|(name, value)| Ok((name, value.resolve()?)));
        let mut request = client
            .post(url.clone())
            .form(&form.collect::<Result<Vec<_>, LoginError>>()?);
        if self.accepts_json {
            request = request.header(ACCEPT, "application/json");
        }
        if let Some((id, secret)) = &self.basic {
            request = request.header(AUTHORIZATION, Credentials::new(id, secret).basic_header());
        }

        let response: Json =
            serde_json::from_slice(&requests::send(&url, request).await?).unwrap_or_default();
        let field = |name: &str| {
            response[name]
                .as_str()
                .map(str::trim)
                .filter(|token| !token.is_empty())
        };
        let value = field("access_token").or_else(|| field("id_token"));
        let value = value.ok_or_else(|| requests::failure(&url, TokenError::NoToken))?;
        Ok(self
            .lifetime
            .token(value, jwt::seconds_as_ms(&response["expires_in"])))
    }
}

pub(crate) fn http_url(text: &str) -> Option<Url> {
    Url::parse(text)
        .ok()
        .filter(|url| matches!(url.scheme(), "http" | "https"))
}
