//! Connection settings from Debezium's `database.*` and `driver.*` keys.

use std::fmt;
use std::time::Duration;

use towpath_connect::config::Password;
use towpath_connect::{ConfigMap, hosts};
use towpath_connector_kit::SettingError;
use towpath_database::debezium::{iam_login, key_of, properties, query_timeout, required, split_statements};
use towpath_database::iam::{IamLogin, TokenError};
use towpath_database::mysql::options;
use towpath_database::properties::Properties;
use towpath_database::socket;
use towpath_database::tls::{self, TlsMode, TlsSettings};

use crate::error::SSL_MODE;

const DEFAULT_PORT: u16 = 3306;
const DEFAULT_CONNECT_TIMEOUT_MS: u64 = 30_000;

/// The names under `database.` that the connector reads, apart from the properties that the JDBC connector supports.
const CONNECTOR_KEYS: [&str; 23] = [
    "hostname",
    "port",
    "user",
    "password",
    "initial.statements",
    "query.timeout.ms",
    "server.name",
    "server.id",
    "server.id.offset",
    "include.list",
    "exclude.list",
    "whitelist",
    "blacklist",
    "protocol",
    "jdbc.driver",
    "ssl.mode",
    "ssl.keystore",
    "ssl.keystore.password",
    "ssl.truststore",
    "ssl.truststore.password",
    "serverRSAPublicKeyFile",
    "allowPublicKeyRetrieval",
    "tcpKeepAlive",
];
/// Properties that the JDBC connector supports and this client does not.
const JDBC_ONLY: [&str; 11] = [
    "connectTimeout",
    "forceConnectionTimeZoneToSession",
    "jdbcCompliantTruncation",
    "nullCatalogMeansCurrent",
    "nullDatabaseMeansCurrent",
    "preserveInstants",
    "timezone",
    "tinyInt1isBit",
    "transformedBitIsBoolean",
    "yearIsDateType",
    "zeroDateTimeBehavior",
];
/// Like `JDBC_ONLY`, for properties whose feature can be turned off.
const JDBC_ONLY_FEATURES: [&str; 2] = ["socketTimeout", "useCompression"];

/// How to reach and log in to a server. It prints as `host:port`.
#[derive(Clone, Debug)]
pub struct Settings {
    pub(crate) host: String,
    pub(crate) port: u16,
    user: String,
    pub(crate) password: Password,
    pub(crate) iam: Option<IamLogin>,
    pub(crate) tls: TlsSettings,
    pub(crate) connect_timeout: Duration,
    pub(crate) query_timeout: Option<Duration>,
    pub(crate) initial_statements: Vec<String>,
    pub(crate) properties: Properties,
    ignored_properties: Vec<String>,
}

impl Settings {
    /// Reads the settings from a connector's configuration. `connector.class` selects the default of
    /// `database.ssl.mode`: off for MariaDB's connector, otherwise preferred.
    ///
    /// # Errors
    /// If a required key is missing, a value is invalid, or the worker's `connector.allowed.hosts` excludes the host.
    pub fn from_config(config: &ConfigMap) -> Result<Self, SettingError> {
        let mut properties = properties(config);
        let (host, port) = address(&properties)?;
        let mut tls = tls_settings(config, &properties)?;
        let iam = iam_login(
            &mut properties,
            &[(host.as_str(), port)],
            &mut tls.mode,
            "ssl.mode",
        )?;

        // Use `take`, because `get` would trim whitespace around the password.
        let password = Password::new(properties.take("password").unwrap_or_default());
        Ok(Self {
            host,
            port,
            user: required(&properties, "user")?.to_owned(),
            password,
            iam,
            tls,
            connect_timeout: connect_timeout(config)?,
            query_timeout: query_timeout(&properties)?,
            initial_statements: split_statements(properties.get("initial.statements").unwrap_or_default()),
            ignored_properties: ignored_properties(config, &properties),
            properties,
        })
    }

    pub fn user(&self) -> &str {
        &self.user
    }

    /// Returns the settings for one new connection. With IAM authentication, their password is a new token.
    pub(crate) async fn for_login(&self) -> Result<Self, TokenError> {
        let mut settings = self.clone();
        if let Some(iam) = &self.iam {
            settings.password = iam.token().await?;
        }
        Ok(settings)
    }

    /// The keys of the properties that are set but have no effect.
    pub fn ignored_properties(&self) -> Vec<String> {
        self.ignored_properties.clone()
    }
}

impl fmt::Display for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port, .. } = self;
        if host.contains(':') && !socket::is_path(host) {
            write!(f, "[{host}]:{port}")
        } else {
            write!(f, "{host}:{port}")
        }
    }
}

fn address(properties: &Properties) -> Result<(String, u16), SettingError> {
    const KEY: &str = "database.hostname";
    let port = properties.get("port").map_or(Ok(DEFAULT_PORT), str::parse);
    let port = port.ok().filter(|port| *port != 0);
    let port = port.ok_or_else(|| SettingError::new("database.port", "must be between 1 and 65535"))?;
    let host = required(properties, "hostname")?.trim_matches(['[', ']']);
    let is_invalid =
        host.is_empty() || host.contains(['/', '@', ' ', ',', '\0']) || host.matches(':').count() == 1;
    if is_invalid && !socket::is_path(host) {
        return Err(SettingError::new(
            KEY,
            "must be one host name or IP address, without a port, or the path of a Unix socket",
        ));
    }
    hosts::check(Some(host), Some(port)).map_err(|error| SettingError::new(KEY, error))?;
    Ok((host.to_owned(), port))
}

fn connect_timeout(config: &ConfigMap) -> Result<Duration, SettingError> {
    const KEY: &str = "connect.timeout.ms";
    let text = config.get(KEY).map(str::trim).filter(|text| !text.is_empty());
    let millis = text.map_or(Ok(DEFAULT_CONNECT_TIMEOUT_MS), str::parse);
    let millis = millis.ok().filter(|millis| *millis > 0);
    let millis = millis.ok_or_else(|| SettingError::new(KEY, "must be a positive number of milliseconds"))?;
    Ok(Duration::from_millis(millis))
}

/// Reads the TLS settings. `database.ssl.*` takes precedence over the drivers' properties. Without those keys, the
/// properties can make the default stricter but cannot turn TLS off, because Debezium always passes its own mode to the
/// driver.
fn tls_settings(config: &ConfigMap, properties: &Properties) -> Result<TlsSettings, SettingError> {
    let class = config.get("connector.class").unwrap_or_default();
    let is_mariadb = class.to_ascii_lowercase().contains("mariadb");
    let driver = options::tls(properties, is_mariadb).map_err(|error| {
        SettingError::sentence(
            &key_of(config, error.property.unwrap_or("sslMode")),
            error.message,
        )
    })?;

    let authority = tls::store(properties, &[("ssl.truststore", "ssl.truststore.password")]);
    let mode = match properties.get("ssl.mode") {
        Some(word) => options::parse_tls_mode(word).ok_or_else(|| {
            let expected = if is_mariadb {
                "must be `disable`, `trust`, `verify-ca` or `verify-full`"
            } else {
                "must be `disabled`, `preferred`, `required`, `verify_ca` or `verify_identity`"
            };
            SettingError::new(SSL_MODE, expected)
        })?,
        None if authority.is_some() && !driver.mode.verifies() => TlsMode::VerifyAuthority,
        None if driver.mode == TlsMode::Off && !is_mariadb => TlsMode::Prefer,
        None => driver.mode,
    };

    let key = tls::store(properties, &[("ssl.keystore", "ssl.keystore.password")]);
    Ok(TlsSettings {
        mode,
        authority: authority.or(driver.authority),
        certificate: driver.certificate.filter(|_| key.is_none()),
        key: key.or(driver.key),
    })
}

fn ignored_properties(config: &ConfigMap, properties: &Properties) -> Vec<String> {
    let [supported, _tuning] = options::KNOWN;
    let mut names = properties.unknown_names(&[&CONNECTOR_KEYS, supported]);
    // `database.history.*` are the old names of `schema.history.internal.*`.
    names.retain(|name| !name.starts_with("history"));
    let is_set = |name: &&str| properties.get(name).is_some();
    let features = JDBC_ONLY_FEATURES
        .into_iter()
        .filter(|name| properties.flag(name) != Some(false));
    names.extend(
        JDBC_ONLY
            .into_iter()
            .chain(features)
            .filter(is_set)
            .map(str::to_owned),
    );
    names.iter().map(|name| key_of(config, name)).collect()
}

#[cfg(test)]
mod tests;
