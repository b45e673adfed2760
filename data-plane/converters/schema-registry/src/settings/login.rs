//! Authentication settings for the registry.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use towpath_connect::{ConfigMap, ConnectorError, ParsedConfig, Password, Result};
use towpath_http_client::Credentials;
use towpath_http_client::oauth::{Refresh, TokenRequest, TokenSource};
use towpath_key_stores::Login as Jaas;
use towpath_token_logins::{TokenLogin, Tokens};
use url::Url;

use super::non_empty_value;

const BASIC: &str = "basic.auth.credentials.source";
const BEARER: &str = "bearer.auth.credentials.source";
const JAAS: &str = "sasl.jaas.config";

/// The source of the `Authorization` header.
#[derive(Clone, Debug)]
pub(crate) enum Login {
    /// One header per URL, for URLs that contain credentials.
    Urls(Vec<Option<Password>>),
    /// The same header for every request.
    Fixed(Password),
    /// An OAuth token, which is refreshed before it expires.
    OAuth(OAuth),
}

/// The client credentials grant of OAuth 2.
#[derive(Clone, Debug)]
pub(crate) struct OAuth {
    pub(crate) tokens: Arc<TokenSource>,
    /// The inherited Kafka login. If it is set, its tokens are used instead of `tokens`.
    pub(crate) kafka: Option<KafkaLogin>,
    /// The `extension_identityPoolId` option of `sasl.jaas.config`, if the Kafka login is inherited.
    identity_pool: Option<String>,
}

/// A login whose tokens are shared with the worker's Kafka clients.
#[derive(Clone, Debug)]
pub(crate) struct KafkaLogin {
    login: Box<TokenLogin>,
    /// Set by the first request, so that validating a configuration fetches no token.
    tokens: OnceLock<Arc<Tokens>>,
}

impl KafkaLogin {
    /// Returns the shared Kafka login, or `None` if the converter's own settings change the token request or its
    /// connection.
    fn read(config: &ConfigMap, url: &Url, jaas: &Jaas) -> Result<Option<Self>> {
        const OVERRIDES: [&str; 5] = [
            "bearer.auth.cache.",
            "bearer.auth.issuer.",
            "bearer.auth.client.",
            "bearer.auth.scope",
            "proxy.host",
        ];

        let has = |part: &str| {
            let is_filled = |value: Option<&str>| value.is_some_and(|value| !value.trim().is_empty());
            config
                .iter()
                .any(|(key, value)| key.contains(part) && is_filled(value))
        };
        let uses_registry_tls = has("schema.registry.ssl.") && jaas.options_with("ssl.").next().is_none();
        if uses_registry_tls || OVERRIDES.into_iter().any(has) {
            return Ok(None);
        }

        let login = TokenLogin::client_credentials(url, jaas)?;
        Ok(Some(Self {
            login: Box::new(login),
            tokens: OnceLock::new(),
        }))
    }

    pub(crate) fn tokens(&self) -> &Tokens {
        self.tokens.get_or_init(|| self.login.tokens())
    }
}

impl Login {
    /// Parses the authentication settings. `users` holds the credentials taken from each URL.
    pub(super) fn read(
        config: &ConfigMap,
        parsed: &ParsedConfig,
        users: Vec<Option<Password>>,
    ) -> Result<Self> {
        // Both `*.credentials.source` keys have defaults, so as in Java, only a value that the user set counts.
        let given = |key: &str| config.get(key).map(str::trim).filter(|source| !source.is_empty());
        match (given(BASIC), given(BEARER)) {
            (Some(_), Some(_)) => Err(ConnectorError::config(format!(
                "Only one of '{BASIC}' and '{BEARER}' may be specified"
            ))),
            (None, None) | (Some("URL"), None) => Ok(Self::Urls(users)),
            (Some("USER_INFO"), None) => user_info(parsed),
            (Some("SASL_INHERIT"), None) => inherited(parsed),
            (Some(_), None) => Err(ConnectorError::config(format!(
                "`{BASIC}` must be URL, USER_INFO or SASL_INHERIT"
            ))),
            (None, Some("STATIC_TOKEN")) => match secret(parsed, "bearer.auth.token") {
                Some(token) => Ok(Self::Fixed(Password::new(format!("Bearer {token}")))),
                None => Err(ConnectorError::config(format!(
                    "`bearer.auth.token` must be set, as `{BEARER}` is STATIC_TOKEN"
                ))),
            },
            (None, Some("OAUTHBEARER")) => OAuth::read(config, parsed, None).map(Self::OAuth),
            (None, Some("SASL_OAUTHBEARER_INHERIT")) => {
                let kafka = kafka_login(parsed, &format!("`{BEARER}` is SASL_OAUTHBEARER_INHERIT"))?;
                OAuth::read(config, parsed, Some(&kafka)).map(Self::OAuth)
            }
            (None, Some(_)) => Err(ConnectorError::config(format!(
                "`{BEARER}` must be STATIC_TOKEN, OAUTHBEARER or SASL_OAUTHBEARER_INHERIT; others are not supported"
            ))),
        }
    }

    pub(super) fn identity_pool(&self) -> Option<&str> {
        match self {
            Self::OAuth(oauth) => oauth.identity_pool.as_deref(),
            Self::Urls(_) | Self::Fixed(_) => None,
        }
    }
}

fn secret<'a>(parsed: &'a ParsedConfig, key: &str) -> Option<&'a str> {
    let secret = parsed.password(key)?.expose();
    (!secret.is_empty()).then_some(secret)
}

fn basic(user_info: &str) -> Password {
    Password::new(format!("Basic {}", STANDARD.encode(user_info)))
}

fn user_info(parsed: &ParsedConfig) -> Result<Login> {
    secret(parsed, "basic.auth.user.info")
        .map(|user_info| Login::Fixed(basic(user_info)))
        .ok_or_else(|| {
            ConnectorError::config(format!(
                "`basic.auth.user.info` must be set to `user:password`, as `{BASIC}` is USER_INFO"
            ))
        })
}

/// Parses `sasl.jaas.config`. `reason` names the setting that requires it, for the error message.
fn kafka_login(parsed: &ParsedConfig, reason: &str) -> Result<Jaas> {
    let text = secret(parsed, JAAS).ok_or_else(|| {
        ConnectorError::config(format!(
            "`{JAAS}` must be set for this converter too, as {reason}"
        ))
    })?;
    Jaas::parse(text).map_err(|problem| ConnectorError::config(format!("`{JAAS}` {problem}")))
}

fn inherited(parsed: &ParsedConfig) -> Result<Login> {
    let login = kafka_login(parsed, &format!("`{BASIC}` is SASL_INHERIT"))?;
    match (login.option("username"), login.option("password")) {
        (Some(user), Some(password)) => Ok(Login::Fixed(basic(&format!("{user}:{password}")))),
        _ => Err(ConnectorError::config(format!(
            "`{JAAS}` must have the options `username` and `password`, as `{BASIC}` is SASL_INHERIT"
        ))),
    }
}

impl OAuth {
    /// Parses the OAuth settings. `kafka` is the inherited `sasl.jaas.config`, which `bearer.auth.*` keys override.
    fn read(config: &ConfigMap, parsed: &ParsedConfig, kafka: Option<&Jaas>) -> Result<Self> {
        const ENDPOINT: &str = "bearer.auth.issuer.endpoint.url";
        const KAFKA_ENDPOINT: &str = "sasl.oauthbearer.token.endpoint.url";
        const CLIENT: &str = "bearer.auth.client.id";
        const SECRET: &str = "bearer.auth.client.secret";

        let missing = |key: &str, inherited: &str| {
            ConnectorError::config(match kafka {
                None => format!("`{key}` must be set, as `{BEARER}` is OAUTHBEARER"),
                Some(_) => {
                    format!("`{key}` or `{inherited}` must be set, as `{BEARER}` is SASL_OAUTHBEARER_INHERIT")
                }
            })
        };

        let option = |name| kafka.and_then(|login| login.option(name));
        let endpoint =
            non_empty_value(parsed, ENDPOINT).or(kafka.and(non_empty_value(parsed, KAFKA_ENDPOINT)));
        let endpoint = endpoint.ok_or_else(|| missing(ENDPOINT, KAFKA_ENDPOINT))?;
        let client = non_empty_value(parsed, CLIENT).or(option("clientId"));
        let client = client.ok_or_else(|| missing(CLIENT, "clientId"))?;
        let secret = secret(parsed, SECRET).or(option("clientSecret"));
        let secret = secret.ok_or_else(|| missing(SECRET, "clientSecret"))?;
        let scope = parsed.optional_string("bearer.auth.scope").or(option("scope"));

        let url = Url::parse(endpoint).map_err(|cause| {
            ConnectorError::config(format!("the token endpoint (`{ENDPOINT}`) is not a URL"))
                .with_source(cause)
        })?;
        let buffer =
            u64::try_from(parsed.long("bearer.auth.cache.expiry.buffer.seconds")).unwrap_or_default();
        Ok(Self {
            kafka: kafka.map_or(Ok(None), |jaas| KafkaLogin::read(config, &url, jaas))?,
            tokens: Arc::new(TokenSource::new(TokenRequest {
                refresh: Refresh::Ahead(Duration::from_secs(buffer)),
                ..TokenRequest::new(url, &Credentials::new(client, secret), scope)
            })),
            identity_pool: option("extension_identityPoolId").map(str::to_owned),
        })
    }
}

/// Splits the credentials off each URL and turns them into an `Authorization` header. As in Java, the text between `//`
/// and `@` is used verbatim, without percent-decoding.
pub(super) fn take_users(urls: &[String]) -> Result<(Vec<Url>, Vec<Option<Password>>)> {
    let mut taken = (Vec::new(), Vec::new());
    for text in urls {
        let mut url = Url::parse(text).map_err(|cause| {
            ConnectorError::config("`schema.registry.url` contains an invalid URL").with_source(cause)
        })?;
        // Both calls fail only for URLs without a host, which cannot contain credentials.
        url.set_username("").ok();
        url.set_password(None).ok();
        let after_scheme = text.split_once("://").map_or("", |(_, rest)| rest);
        let authority = after_scheme.split(['/', '?', '#']).next().unwrap_or_default();
        taken.0.push(url);
        taken
            .1
            .push(authority.rsplit_once('@').map(|(user_info, _)| basic(user_info)));
    }
    Ok(taken)
}
