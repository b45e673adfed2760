//! Connection settings from the `database.*` and `driver.*` keys, which Debezium passes to pgjdbc as properties.

use std::fmt;
use std::time::Duration;

use towpath_connect::config::Password;
use towpath_connect::config_def::ConfigWarning;
use towpath_connect::{ConfigMap, hosts};
use towpath_connector_kit::SettingError;
use towpath_database::debezium::{iam_login, key_of, properties, query_timeout, required, split_statements};
use towpath_database::iam::{self, IamLogin};
use towpath_database::postgres::options::{self as pgjdbc, ChannelBinding, ServerKind};
use towpath_database::properties::{Properties, PropertyError};
use towpath_database::socket;
use towpath_database::tls::{TlsMode, TlsSettings};

const DEFAULT_PORT: u16 = 5432;

/// Debezium's own keys under `database.`, which are not driver properties.
const CONNECTOR_KEYS: [&str; 8] = [
    "hostname",
    "port",
    "user",
    "password",
    "dbname",
    "initial.statements",
    "query.timeout.ms",
    "server.name",
];
/// The `sslfactory` classes that verify the server's certificate whatever `sslmode` says.
const VERIFYING_FACTORIES: [&str; 2] = [".DefaultJavaSSLFactory", ".SingleCertValidatingFactory"];
const OTHER_FACTORIES: [&str; 2] = [".LibPQFactory", ".NonValidatingFactory"];

/// How to reach and log in to a database. It prints as `host:port/database`.
#[derive(Clone, Debug)]
pub struct Settings {
    pub(crate) hosts: Vec<Host>,
    database: String,
    user: String,
    pub(crate) password: Option<Password>,
    pub(crate) iam: Option<IamLogin>,
    pub(crate) tls: TlsSettings,
    /// Whether `sslmode` is `allow`: TLS is used only if the server insists.
    pub(crate) prefers_plaintext: bool,
    pub(crate) channel_binding: ChannelBinding,
    /// The preferred kind of server, and an optional fallback.
    pub(crate) server_kinds: (ServerKind, Option<ServerKind>),
    pub(crate) application_name: String,
    pub(crate) server_options: Option<String>,
    pub(crate) connect_timeout: Duration,
    pub(crate) query_timeout: Option<Duration>,
    pub(crate) has_keepalive: bool,
    pub(crate) initial_statements: Vec<String>,
    warnings: Vec<ConfigWarning>,
}

#[derive(Clone, Debug)]
pub(crate) struct Host {
    pub(crate) name: String,
    pub(crate) port: u16,
}

impl Settings {
    /// # Errors
    /// If a required key is missing, a value is invalid, or the worker's `connector.allowed.hosts` excludes a host.
    pub fn from_config(config: &ConfigMap) -> Result<Self, SettingError> {
        let mut properties = properties(config);
        let invalid = |error: PropertyError| {
            SettingError::sentence(
                &key_of(config, error.property.unwrap_or("sslmode")),
                error.message,
            )
        };

        let mut tls = pgjdbc::tls(&properties).map_err(invalid)?;
        if tls.mode == TlsMode::Require && has_factory(&properties, &VERIFYING_FACTORIES) {
            tls.mode = TlsMode::VerifyAuthority;
        }

        let hosts = parse_hosts(&properties)?;
        let database = required(&properties, "dbname")?.to_owned();
        let addresses: Vec<_> = hosts.iter().map(|host| (host.name.as_str(), host.port)).collect();
        let iam = iam_login(&mut properties, &addresses, &mut tls.mode, "sslmode")?;

        Ok(Self {
            hosts,
            database,
            user: required(&properties, "user")?.to_owned(),
            tls,
            prefers_plaintext: properties
                .get("sslmode")
                .is_some_and(|mode| mode.eq_ignore_ascii_case("allow") && iam.is_none()),
            iam,
            channel_binding: pgjdbc::channel_binding(&properties).map_err(invalid)?,
            server_kinds: pgjdbc::servers(&properties).map_err(invalid)?,
            application_name: properties.get("ApplicationName").unwrap_or("towpath").to_owned(),
            server_options: pgjdbc::server_options(&properties),
            connect_timeout: pgjdbc::connect_timeout(&properties),
            query_timeout: query_timeout(&properties)?,
            has_keepalive: properties.flag("tcpKeepAlive").unwrap_or(true),
            initial_statements: split_statements(properties.get("initial.statements").unwrap_or_default()),
            warnings: warnings(config, &properties),
            // Use `take`, because unlike `get` it keeps the password's surrounding whitespace.
            password: properties.take("password").map(Password::new),
        })
    }

    pub fn database(&self) -> &str {
        &self.database
    }

    pub fn user(&self) -> &str {
        &self.user
    }

    /// Returns the settings for one new connection. With IAM authentication, their password is a new token.
    pub(crate) async fn for_login(&self) -> Result<Self, iam::TokenError> {
        let mut settings = self.clone();
        if let Some(iam) = &self.iam {
            settings.password = Some(iam.token().await?);
        }
        Ok(settings)
    }

    /// One warning for each property that is set but has no effect.
    pub fn warnings(&self) -> &[ConfigWarning] {
        &self.warnings
    }
}

impl fmt::Display for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hosts: Vec<String> = self.hosts.iter().map(Host::to_string).collect();
        write!(f, "{}/{}", hosts.join(","), self.database)
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, port } = self;
        if name.contains(':') && !socket::is_path(name) {
            write!(f, "[{name}]:{port}")
        } else {
            write!(f, "{name}:{port}")
        }
    }
}

/// Parses the list of hosts. Debezium inserts the host name and port into a JDBC URL, so a host name of `a:5433,b` is a
/// list of hosts, and `database.port` applies to the last one.
fn parse_hosts(properties: &Properties) -> Result<Vec<Host>, SettingError> {
    const KEY: &str = "database.hostname";
    let parse_port = |text: &str| text.parse::<u16>().ok().filter(|port| *port != 0);
    let last_port = properties.get("port").map_or(Some(DEFAULT_PORT), parse_port);
    let last_port =
        last_port.ok_or_else(|| SettingError::new("database.port", "must be between 1 and 65535"))?;

    let mut entries = required(properties, "hostname")?
        .split(',')
        .map(str::trim)
        .peekable();
    let mut parsed = Vec::new();
    while let Some(entry) = entries.next() {
        let (name, port) = match entry.rsplit_once(':') {
            _ if socket::is_path(entry) => (entry, Some(last_port)),
            Some((name, port)) if name.ends_with(']') || !name.contains(':') => (name, parse_port(port)),
            _ if entries.peek().is_none() => (entry, Some(last_port)),
            _ => (entry, Some(DEFAULT_PORT)),
        };

        let name = name.trim_matches(['[', ']']);
        let is_name = !name.is_empty() && !name.contains(['/', '@', ' ', '\0']);
        let Some(port) = port.filter(|_| is_name || socket::is_path(name)) else {
            return Err(SettingError::new(
                KEY,
                "must be a host name, an IP address, the directory of a Unix socket, or a list such as `a:5432,b`",
            ));
        };
        hosts::check(Some(name), Some(port)).map_err(|error| SettingError::new(KEY, error))?;
        parsed.push(Host {
            name: name.to_owned(),
            port,
        });
    }
    Ok(parsed)
}

fn has_factory(properties: &Properties, classes: &[&str]) -> bool {
    let factory = properties.get("sslfactory").unwrap_or_default();
    classes.iter().any(|class| factory.ends_with(class))
}

fn warnings(config: &ConfigMap, properties: &Properties) -> Vec<ConfigWarning> {
    let mut warnings = Vec::new();
    let mut warn = |name: &str, reason: &str| {
        warnings.push(ConfigWarning::new(
            key_of(config, name),
            format!("has no effect: {reason}"),
        ));
    };

    let [supported, _tuning] = pgjdbc::KNOWN;
    for name in properties.unknown_names(&[&CONNECTOR_KEYS, supported, &["tcpKeepAlive", "gssEncMode"]]) {
        // Do not warn about `database.history.*`. Configurations copied from MySQL often have these keys, and Debezium
        // ignores them too.
        if let Some(reason) = iam::unused_reason(&name) {
            warn(&name, &reason);
        } else if !name.starts_with("history") {
            warn(
                &name,
                "the native connector does not support this driver property",
            );
        }
    }

    let is_known_factory =
        has_factory(properties, &VERIFYING_FACTORIES) || has_factory(properties, &OTHER_FACTORIES);
    if properties.get("sslfactory").is_some() && !is_known_factory {
        warn(
            "sslfactory",
            "Java classes are not loaded; use `database.sslmode` and `database.sslrootcert`",
        );
    }
    if properties
        .seconds("socketTimeout")
        .is_some_and(|limit| !limit.is_zero())
    {
        warn(
            "socketTimeout",
            "use `database.query.timeout.ms` to limit statements",
        );
    }
    if properties.flag("loadBalanceHosts") == Some(true) {
        warn(
            "loadBalanceHosts",
            "hosts are tried in order, because a replication slot is on one server",
        );
    }
    if pgjdbc::gss_warning(properties).is_some() {
        warn(
            "gssEncMode",
            "only TLS encrypts connections; use `database.sslmode`",
        );
    }
    warnings
}

#[cfg(test)]
mod tests;
