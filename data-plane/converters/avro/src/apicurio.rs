//! The configuration keys of Apicurio's converters, which are translated to Confluent's keys for the registry client.
//!
//! Apicurio 3's Avro format is the same as Confluent's, so for that format the converter uses the registry's
//! Confluent-compatible API. Every other format uses version 2 of Apicurio's own API, which registries 2 and 3 both
//! serve.

pub(crate) mod ext_json;
mod format;

use towpath_connect::config_def::{ConfigWarning, UnsupportedKey};
use towpath_connect::{ConfigDef, ConfigKey, ConfigMap, ConnectorError, ConverterRole, ParsedConfig, Result};
use towpath_connector_kit::key::{DefineAll, flag, long, optional, secret};
use towpath_schema_registry::ApicurioFormat;

use crate::converter::AvroConverter;
use crate::settings::Dialect;

const URL: &str = "apicurio.registry.url";
const AUTO_REGISTER: &str = "apicurio.registry.auto-register";
const FIND_LATEST: &str = "apicurio.registry.find-latest";
const CHECK_PERIOD: &str = "apicurio.registry.check-period-ms";
const RETRY_COUNT: &str = "apicurio.registry.retry-count";
const RETRY_BACKOFF: &str = "apicurio.registry.retry-backoff-ms";

/// The prefixes of the login keys in Apicurio 3 and in Apicurio 2.
const LOGIN_PREFIXES: [&str; 2] = ["apicurio.registry.auth.", "apicurio.auth."];
const USERNAME: &str = "username";
const PASSWORD: &str = "password";
const TOKEN_ENDPOINT: &str = "service.token.endpoint";
const CLIENT_ID: &str = "client.id";
const CLIENT_SECRET: &str = "client.secret";
const CLIENT_SCOPE: &str = "client.scope";

/// The URL path that all of a registry's APIs start with. The next constants are the paths of the two APIs that are
/// used.
const APIS: &str = "/apis/";
const VERSION_2_API: &str = "/apis/registry/v2";
const CONFLUENT_API: &str = "/apis/ccompat/v7";

/// The default of [`CHECK_PERIOD`] in Apicurio.
const DEFAULT_CHECK_PERIOD_MS: i64 = 30_000;

/// The keys of AvroConverter.
pub(crate) fn config_def() -> ConfigDef {
    crate::settings::define(format::define_avro(registry_keys()))
}

/// # Errors
/// `Config` if the configuration is invalid or selects an unsupported format.
pub(crate) fn avro_converter(config: &ConfigMap, role: ConverterRole) -> Result<AvroConverter> {
    let parsed = config_def().parse(config)?;
    let apicurio = format::of_avro(config)?;
    let mut translated = to_confluent(config, &parsed, apicurio)?;
    let Some(apicurio) = apicurio else {
        return AvroConverter::new(&translated, role, Dialect::Apicurio);
    };
    for (key, _) in format::CONFLUENT_KEYS {
        translated.remove(key);
    }
    Ok(AvroConverter::new(&translated, role, Dialect::Apicurio2)?.with_apicurio_api(apicurio))
}

/// The keys that both converters have.
fn registry_keys() -> ConfigDef {
    let def = ConfigDef::new()
        .pass_through("schema.registry.")
        .pass_through("request.header.");
    let def = def.define_all([
        ConfigKey::string(URL).high().doc(
            "The address of the registry, such as `http://registry:8080/apis/registry/v3`. Its path selects the \
             format of Apicurio 2 or 3.",
        ),
        flag(AUTO_REGISTER, false).doc("Whether schemas that the registry does not know are registered."),
        flag(FIND_LATEST, false).doc(
            "Whether values are written with the latest schema of their topic. Needs \
             `apicurio.registry.auto-register=false`.",
        ),
        long(CHECK_PERIOD, DEFAULT_CHECK_PERIOD_MS).low().doc(
            "How long the latest schema is cached, in milliseconds, rounded up to seconds. With Apicurio 3's Avro \
             format, it is cached until the task restarts unless this key is set.",
        ),
        long(RETRY_COUNT, 3)
            .low()
            .doc("How many times a request is retried."),
        long(RETRY_BACKOFF, 300)
            .low()
            .doc("The backoff before the first retry, in milliseconds."),
    ]);

    let def = def.define_all(LOGIN_PREFIXES.map(login_keys).concat());
    let def = [
        (
            "apicurio.auth.service.url",
            "set `apicurio.auth.service.token.endpoint`",
        ),
        (
            "apicurio.auth.realm",
            "set `apicurio.auth.service.token.endpoint`",
        ),
        ("apicurio.registry.request.ssl.*", "use `schema.registry.ssl.*`"),
        ("apicurio.registry.request.headers.*", "use `request.header.*`"),
    ]
    .into_iter()
    .fold(def, |def, (key, advice)| {
        def.unsupported(UnsupportedKey::ignored(key, advice))
    });
    towpath_schema_registry::transport_keys(def).warn_with(latest_while_registering)
}

fn login_keys(prefix: &str) -> Vec<ConfigKey> {
    let key = |name: &str| format!("{prefix}{name}");
    vec![
        optional(key(USERNAME)).doc("The user name for basic authentication."),
        secret(key(PASSWORD)).doc("The user's password."),
        optional(key(TOKEN_ENDPOINT)).doc("The OAuth token endpoint."),
        optional(key(CLIENT_ID)).doc("The OAuth client id."),
        secret(key(CLIENT_SECRET)).doc("The client's secret for OAuth."),
        optional(key(CLIENT_SCOPE)).doc("The scope of tokens."),
    ]
}

fn latest_while_registering(config: &ConfigMap) -> Vec<ConfigWarning> {
    let is_true = |key| {
        config
            .get(key)
            .is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
    };
    let warning = || {
        ConfigWarning::new(
            FIND_LATEST,
            format!("this key has no effect while `{AUTO_REGISTER}` is true"),
        )
    };
    Vec::from_iter((is_true(FIND_LATEST) && is_true(AUTO_REGISTER)).then(warning))
}

/// Translates a configuration to Confluent's keys. Other keys, such as `schema.registry.ssl.truststore.location`, are
/// kept unchanged. The URL is that of Apicurio's own API if there is an `apicurio` format.
///
/// # Errors
/// `Config` if the login keys are incomplete.
fn to_confluent(
    config: &ConfigMap,
    parsed: &ParsedConfig,
    apicurio: Option<ApicurioFormat>,
) -> Result<ConfigMap> {
    let mut confluent: ConfigMap = ConfigMap::new();
    for (key, value) in config.iter().filter(|(key, _)| !key.starts_with("apicurio.")) {
        match value {
            Some(value) => confluent.insert(key, value),
            None => confluent.insert_null(key),
        }
    }

    let url = parsed.string(URL);
    let host = url.split_once(APIS).map_or(url, |(host, _)| host);
    let api = apicurio.map_or(CONFLUENT_API, |_| VERSION_2_API);
    confluent.insert(
        "schema.registry.url",
        format!("{}{api}", host.trim_end_matches('/')),
    );

    if apicurio.is_some() || config.contains_key(CHECK_PERIOD) {
        let seconds = parsed.duration_ms(CHECK_PERIOD).as_millis().div_ceil(1000);
        confluent.insert("latest.cache.ttl.sec", seconds.to_string());
    }
    for (key, of_apicurio) in [
        ("auto.register.schemas", parsed.boolean(AUTO_REGISTER)),
        ("use.latest.version", parsed.boolean(FIND_LATEST)),
    ] {
        confluent.insert(key, of_apicurio.to_string());
    }
    confluent.insert("max.retries", parsed.long(RETRY_COUNT).to_string());
    confluent.insert("retries.wait.ms", parsed.long(RETRY_BACKOFF).to_string());

    for prefix in LOGIN_PREFIXES {
        if login(parsed, prefix, &mut confluent)? {
            break;
        }
    }
    Ok(confluent)
}

/// Translates the login keys with this prefix. Returns whether they define a login.
fn login(parsed: &ParsedConfig, prefix: &str, confluent: &mut ConfigMap) -> Result<bool> {
    let text = |name: &str| parsed.optional_string(&format!("{prefix}{name}"));
    let password = |name: &str| parsed.password(&format!("{prefix}{name}"));
    let missing = |name: &str, with: &str| {
        ConnectorError::config(format!("`{prefix}{name}` must be set with `{prefix}{with}`"))
    };

    if let Some(endpoint) = text(TOKEN_ENDPOINT) {
        let client = text(CLIENT_ID).ok_or_else(|| missing(CLIENT_ID, TOKEN_ENDPOINT))?;
        let secret = password(CLIENT_SECRET).ok_or_else(|| missing(CLIENT_SECRET, TOKEN_ENDPOINT))?;
        confluent.insert("bearer.auth.credentials.source", "OAUTHBEARER");
        confluent.insert("bearer.auth.issuer.endpoint.url", endpoint);
        confluent.insert("bearer.auth.client.id", client);
        confluent.insert("bearer.auth.client.secret", secret.expose());
        if let Some(scope) = text(CLIENT_SCOPE) {
            confluent.insert("bearer.auth.scope", scope);
        }
    } else if let Some(user) = text(USERNAME) {
        let password = password(PASSWORD).ok_or_else(|| missing(PASSWORD, USERNAME))?;
        confluent.insert("basic.auth.credentials.source", "USER_INFO");
        confluent.insert("basic.auth.user.info", format!("{user}:{}", password.expose()));
    } else {
        return Ok(false);
    }
    Ok(true)
}

#[cfg(test)]
mod tests;
