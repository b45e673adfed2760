//! The settings of a connection.

mod login;

use std::time::Duration;

use towpath_connect::{ConfigMap, ConnectorError, ParsedConfig, Password, Result};
use towpath_database::iam::IamLogin;
use towpath_database::properties::{Properties, PropertyError};

use crate::keys;
use crate::url::JdbcUrl;
use crate::validation::KeyError;

/// The total timeout for opening a usable connection, across all hosts.
pub const OPEN_TIMEOUT: Duration = Duration::from_secs(60);

/// How to reach the database.
#[derive(Clone, Debug)]
pub struct Connection {
    pub url: JdbcUrl,
    pub user: Option<String>,
    pub password: Option<Password>,
    /// The IAM login, if any. An error is reported by validation, and by every attempt to connect.
    iam: Result<Option<IamLogin>, PropertyError>,
    pub properties: Properties,
    pub isolation: Isolation,
    /// The number of connection attempts when a connector or task starts.
    pub attempts: u32,
    /// The delay between attempts at startup, and the maximum delay between later attempts.
    pub backoff: Duration,
}

/// `transaction.isolation.mode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Isolation {
    Default,
    ReadUncommitted,
    ReadCommitted,
    RepeatableRead,
    Serializable,
    SqlServerSnapshot,
}

impl Isolation {
    pub fn from_config(parsed: &ParsedConfig) -> Self {
        match parsed.string(keys::ISOLATION).to_ascii_uppercase().as_str() {
            "READ_UNCOMMITTED" => Self::ReadUncommitted,
            "READ_COMMITTED" => Self::ReadCommitted,
            "REPEATABLE_READ" => Self::RepeatableRead,
            "SERIALIZABLE" => Self::Serializable,
            "SQL_SERVER_SNAPSHOT" => Self::SqlServerSnapshot,
            _ => Self::Default,
        }
    }

    /// The standard SQL name of the level; `None` keeps the server's default.
    pub fn sql(self) -> Option<&'static str> {
        match self {
            Self::Default | Self::SqlServerSnapshot => None,
            Self::ReadUncommitted => Some("READ UNCOMMITTED"),
            Self::ReadCommitted => Some("READ COMMITTED"),
            Self::RepeatableRead => Some("REPEATABLE READ"),
            Self::Serializable => Some("SERIALIZABLE"),
        }
    }
}

/// Returns the connection settings if `problems` is empty.
///
/// # Errors
/// Returns a `Config` error that lists every problem, one per line.
pub fn checked_connection(
    problems: Vec<KeyError>,
    parsed: &ParsedConfig,
    config: &ConfigMap,
) -> Result<Connection> {
    if !problems.is_empty() {
        let lines: Vec<String> = problems.into_iter().map(|(_, message)| message).collect();
        return Err(ConnectorError::config(lines.join("\n")));
    }
    connection(parsed, config)
        .ok_or_else(|| ConnectorError::bug("the connection's settings were checked but cannot be read"))
}

/// Reads the connection settings. Returns `None` if the URL is invalid.
pub fn connection(parsed: &ParsedConfig, config: &ConfigMap) -> Option<Connection> {
    let url = JdbcUrl::parse(parsed.string(keys::URL)).ok()?;
    let mut properties = Properties::default();
    for (name, value) in &url.parameters {
        properties.set(name, value);
    }

    let own = [
        keys::URL,
        keys::USER,
        keys::PASSWORD,
        keys::ATTEMPTS,
        keys::BACKOFF,
    ];
    let keys_for_the_client = config.iter().filter(|(key, _)| !own.contains(key));
    for (key, value) in keys_for_the_client {
        if let (Some(name), Some(value)) = (key.strip_prefix(keys::CONNECTION_PREFIX), value) {
            properties.set(name, value);
        }
    }

    let user_in_url = properties.take("user").or_else(|| url.user.clone());
    let password_in_url = properties
        .take("password")
        .map(Password::new)
        .or_else(|| url.password.clone());
    let user = parsed
        .optional_string(keys::USER)
        .filter(|user| !user.is_empty())
        .map(str::to_owned);
    let password = parsed.password(keys::PASSWORD).cloned();
    let password = match password {
        Some(password) if !password.expose().is_empty() => Some(password),
        empty => password_in_url.or(empty),
    };
    let user = user.or(user_in_url).filter(|user| !user.is_empty());

    Some(Connection {
        iam: login::take_iam(&mut properties, &url, user.as_deref(), password.as_ref()),
        user,
        password,
        url,
        properties,
        isolation: Isolation::from_config(parsed),
        attempts: u32::try_from(parsed.long(keys::ATTEMPTS)).unwrap_or(1).max(1),
        backoff: parsed.duration_ms(keys::BACKOFF),
    })
}

#[cfg(test)]
pub(crate) fn from_url(url: &str) -> Connection {
    let config = [(keys::URL, url)].into_iter().collect();
    let definition = towpath_connect::ConfigDef::new()
        .define(keys::url())
        .read_as_null(keys::is_connection_key);
    connection(&definition.parse(&config).unwrap(), &config).unwrap()
}
