//! Reads the settings of Kafka's `OAuthBearerLoginCallbackHandler` and its token retrievers.

use std::time::Duration;

use reqwest::Url;
use towpath_connect::SettingError;
use url::form_urlencoded;

use crate::Source;
use crate::assertion::{Assertion, KEY_FILE};
use crate::endpoint::{Endpoint, JWT_ASSERTION_TYPE, JWT_BEARER_GRANT, Lifetime, Stored, Value, http_url};
use crate::options::{HANDLER, Options, missing_credentials, readable};

pub(crate) const URL: &str = "sasl.oauthbearer.token.endpoint.url";
const ALLOWED_URLS: &str = "org.apache.kafka.sasl.oauthbearer.allowed.urls";
const RETRIEVER: &str = "sasl.oauthbearer.jwt.retriever.class";
const ASSERTION_FILE: &str = "sasl.oauthbearer.assertion.file";
const CLIENT_ID: &str = "sasl.oauthbearer.client.credentials.client.id";
const CLIENT_SECRET: &str = "sasl.oauthbearer.client.credentials.client.secret";
const SCOPE: &str = "sasl.oauthbearer.scope";
const HANDLERS: &str = "`OAuthBearerLoginCallbackHandler`, `IAMOAuthBearerLoginCallbackHandler`, \
                        `GcpLoginCallbackHandler` or `JaasClientOauthLoginCallbackHandler`";
const RETRIEVERS: [&str; 4] = [
    "DefaultJwtRetriever",
    "ClientCredentialsJwtRetriever",
    "JwtBearerJwtRetriever",
    "FileJwtRetriever",
];

/// Reads a login's token source. An unknown handler or retriever class is replaced by Kafka's own, with a warning, if
/// the settings are sufficient for Kafka's class.
pub(crate) fn read(options: &mut Options<'_>) -> Result<Source, SettingError> {
    let source = source(options);
    let retrievers = format!("one of `{}`", RETRIEVERS.join("`, `"));
    for (key, known, choices) in [
        (HANDLER, &["OAuthBearerLoginCallbackHandler"][..], HANDLERS),
        (RETRIEVER, &RETRIEVERS[..], retrievers.as_str()),
    ] {
        let Some(class) = options.class(key).filter(|class| !known.contains(class)) else {
            continue;
        };
        let unknown = format!("names `{class}`, a Java class that is not built in");
        if source.is_err() {
            return Err(SettingError::new(key, format!("{unknown}: use {choices}")));
        }
        options.warn(SettingError::new(
            key,
            format!("{unknown}: tokens come from `{URL}`"),
        ));
    }
    source
}

fn source(options: &mut Options<'_>) -> Result<Source, SettingError> {
    let url = options
        .listed(URL, ALLOWED_URLS)?
        .ok_or_else(|| SettingError::new(URL, "must be set for `sasl.mechanism=OAUTHBEARER`"))?;
    match http_url(url) {
        Some(url) => read_endpoint(options, &url),
        None => token_file(url),
    }
}

pub(crate) fn read_endpoint(options: &mut Options<'_>, url: &Url) -> Result<Source, SettingError> {
    if options.class(RETRIEVER) == Some("FileJwtRetriever") {
        return Err(SettingError::new(
            URL,
            "must be a `file:` URL for `FileJwtRetriever`",
        ));
    }

    let mut endpoint = Endpoint::new(url, options, "", |options, name| {
        options.option_or_empty(name).map(str::to_owned)
    })?;
    for (key, timeout) in [
        ("sasl.login.connect.timeout.ms", &mut endpoint.connect_timeout),
        ("sasl.login.read.timeout.ms", &mut endpoint.read_timeout),
    ] {
        if let Some(ms @ 1..) = options.parsed::<u32>(key, "a number of milliseconds")? {
            *timeout = Duration::from_millis(ms.into());
        }
    }

    let has_issuer = options.setting("sasl.oauthbearer.assertion.claim.iss").is_some();
    let scope = setting_or_option(options, SCOPE, "scope");
    if options.class(RETRIEVER) == Some("JwtBearerJwtRetriever") {
        endpoint.push("grant_type", Value::text(JWT_BEARER_GRANT));
        endpoint.push("assertion", assertion(options)?);
    } else if options.setting(ASSERTION_FILE).is_some() || (has_issuer && options.setting(KEY_FILE).is_some())
    {
        endpoint.push("grant_type", Value::text("client_credentials"));
        endpoint.push("client_assertion_type", Value::text(JWT_ASSERTION_TYPE));
        endpoint.push("client_assertion", assertion(options)?);
        if let Some(id) = setting_or_option(options, CLIENT_ID, "clientId") {
            endpoint.push("client_id", Value::Text(id));
        }
    } else {
        return client_secret(options, endpoint, scope);
    }

    if let Some(scope) = scope {
        endpoint.push("scope", Value::Text(scope));
    }
    Ok(Source::Endpoint(endpoint))
}

fn client_secret(
    options: &mut Options<'_>,
    mut endpoint: Endpoint,
    scope: Option<String>,
) -> Result<Source, SettingError> {
    let id = setting_or_option(options, CLIENT_ID, "clientId");
    let secret = setting_or_option(options, CLIENT_SECRET, "clientSecret");
    let (id, secret) = id
        .zip(secret)
        .ok_or_else(|| missing_credentials("options `clientId` and `clientSecret`"))?;

    let is_encoded = options.flag("sasl.oauthbearer.header.urlencode")?;
    let encode = |text: String| {
        if is_encoded {
            form_urlencoded::byte_serialize(text.as_bytes()).collect()
        } else {
            text
        }
    };
    endpoint.basic = Some((encode(id), encode(secret)));
    endpoint.push("grant_type", Value::text("client_credentials"));

    // Parse the scope as form data. Kafka puts it into the form unchanged, so it may already be encoded, or may append
    // fields such as `&audience=`.
    let fields = scope.map(|scope| format!("scope={}", encode(scope)));
    for (name, value) in form_urlencoded::parse(fields.unwrap_or_default().as_bytes()) {
        endpoint.push(&name, Value::text(&value));
    }
    Ok(Source::Endpoint(endpoint))
}

fn token_file(url: &str) -> Result<Source, SettingError> {
    let url = Url::parse(url).ok().filter(|url| url.scheme() == "file");
    let path = url.and_then(|url| url.to_file_path().ok());
    let path = path.ok_or_else(|| SettingError::new(URL, "must be an `https:`, `http:` or `file:` URL"))?;
    let path = readable(&path.to_string_lossy()).map_err(|rest| SettingError::new(URL, rest))?;
    Ok(Source::Stored(Stored {
        token: Value::JwtFile(path),
        lifetime: Lifetime::default(),
    }))
}

fn assertion(options: &Options<'_>) -> Result<Value, SettingError> {
    match options.file(ASSERTION_FILE)? {
        Some(path) => Ok(Value::File(path)),
        None => Assertion::read(options).map(Value::Signed),
    }
}

/// Returns a setting, or else the older JAAS option that it replaces.
fn setting_or_option(options: &mut Options<'_>, key: &str, option: &str) -> Option<String> {
    let setting = options.setting(key).map(str::to_owned);
    setting.or_else(|| options.option(option))
}
