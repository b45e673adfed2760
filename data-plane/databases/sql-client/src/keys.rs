//! The configuration keys that describe a connection.

use towpath_connect::Width;
use towpath_connect::config_def::{ConfigKey, ConfigValue, Validator, invalid};
use towpath_connector_kit::key::{int, long, optional, secret, text};

use crate::database::Database;
use crate::url::{JdbcUrl, USE_JAVA};

pub const URL: &str = "connection.url";
pub const USER: &str = "connection.user";
pub const PASSWORD: &str = "connection.password";
pub const ATTEMPTS: &str = "connection.attempts";
pub const BACKOFF: &str = "connection.backoff.ms";
/// Keys with this prefix that the connector does not define are passed to the database driver as properties.
pub const CONNECTION_PREFIX: &str = "connection.";
pub const CREDENTIALS_PROVIDER: &str = "jdbc.credentials.provider.class";
pub const DIALECT: &str = "dialect.name";
pub const ISOLATION: &str = "transaction.isolation.mode";
/// The key of a Towpath extension that stores offsets with the rows. The Java connectors lack it, and avoid duplicates
/// only for keyed rows.
pub const OFFSETS_TABLE: &str = "offsets.table";

const URL_DOC: &str = "Where the database is: `jdbc:mysql://HOST:PORT/DATABASE`, `jdbc:mariadb://…`, \
     `jdbc:postgresql://…` or `jdbc:sqlite:/PATH/FILE`. Several hosts, separated by commas, are tried in order. User, \
     password and driver properties may follow after a question mark.";

const DIALECTS: [&str; 11] = [
    "PostgreSqlDatabaseDialect",
    "MySqlDatabaseDialect",
    "SqliteDatabaseDialect",
    "GenericDatabaseDialect",
    "OracleDatabaseDialect",
    "SqlServerDatabaseDialect",
    "Db2DatabaseDialect",
    "DerbyDatabaseDialect",
    "SapHanaDatabaseDialect",
    "SybaseDatabaseDialect",
    "VerticaDatabaseDialect",
];

/// Sets how a UI shows a key.
pub trait Titled {
    fn titled(self, width: Width, title: &str) -> Self;
}

impl Titled for ConfigKey {
    fn titled(mut self, width: Width, title: &str) -> Self {
        self.width = width;
        title.clone_into(&mut self.display_name);
        self
    }
}

/// Whether this crate reads the key. A class need not define all of them.
pub fn is_connection_key(key: &str) -> bool {
    [
        URL,
        USER,
        PASSWORD,
        CREDENTIALS_PROVIDER,
        DIALECT,
        ISOLATION,
        ATTEMPTS,
        BACKOFF,
    ]
    .contains(&key)
}

/// The connection keys that Confluent's and Aiven's sinks both have.
pub fn sink_keys() -> Vec<ConfigKey> {
    [vec![url()], user(), vec![dialect_name()], retry_keys()].concat()
}

pub fn url() -> ConfigKey {
    ConfigKey::string(URL)
        .valid(Validator::Custom(check_url))
        .high()
        .titled(Width::Long, "JDBC URL")
        .doc(URL_DOC)
}

pub fn user() -> Vec<ConfigKey> {
    vec![
        optional(USER)
            .high()
            .titled(Width::Long, "JDBC User")
            .doc("The database user."),
        secret(PASSWORD)
            .high()
            .titled(Width::Short, "JDBC Password")
            .doc("The database password."),
    ]
}

pub fn dialect_name() -> ConfigKey {
    text(DIALECT, "")
        .valid(Validator::Custom(check_dialect))
        .low()
        .titled(Width::Long, "Database Dialect")
        .doc("The SQL dialect. It is detected from the URL, so there is no need to set it.")
}

pub fn retry_keys() -> Vec<ConfigKey> {
    vec![
        int(ATTEMPTS, 3)
            .valid(Validator::AtLeast(1))
            .low()
            .titled(Width::Short, "JDBC connection attempts")
            .doc(
                "The number of connection attempts when the connector or a task starts. If the database is \
                 unavailable, the status reports it and the start is retried indefinitely.",
            ),
        long(BACKOFF, 10_000)
            .low()
            .titled(Width::Short, "JDBC connection backoff (ms)")
            .doc(
                "The delay between connection attempts at startup, in milliseconds. After a lost connection, it is \
                 the maximum backoff, capped at five seconds.",
            ),
    ]
}

pub fn credentials_provider() -> ConfigKey {
    ConfigKey::class(CREDENTIALS_PROVIDER)
        .default("io.confluent.connect.jdbc.util.DefaultJdbcCredentialsProvider")
        .low()
        .titled(Width::Long, "JDBC Credentials Provider Class")
        .doc(
            "A Java class that provides the user and password. Only the default, which reads \
             `connection.user` and `connection.password`, works here; use a config provider to fetch secrets \
             from elsewhere.",
        )
}

/// Validates the JDBC URL. The message omits the value, because a URL may contain a password.
pub fn check_url(_key: &str, value: &ConfigValue) -> Result<(), String> {
    match value {
        // Accept an empty URL here, because the cross-key checks report it.
        ConfigValue::String(url) if url.is_empty() => Ok(()),
        ConfigValue::String(url) => JdbcUrl::parse(url).map(drop).map_err(|error| error.to_string()),
        _ => Ok(()),
    }
}

fn check_dialect(key: &str, value: &ConfigValue) -> Result<(), String> {
    let ConfigValue::String(name) = value else {
        return Ok(());
    };
    let supported = [Database::MySql, Database::Postgres, Database::Sqlite].map(Database::dialect);
    if name.is_empty() || name == "GenericDatabaseDialect" || supported.contains(&name.as_str()) {
        return Ok(());
    }
    let problem = if DIALECTS.contains(&name.as_str()) {
        format!(
            "the native connector supports only {}; {USE_JAVA}",
            supported.join(", ")
        )
    } else {
        format!("String must be one of: {}", supported.join(", "))
    };
    Err(invalid(key, value, &problem))
}
