//! The query parameters of a URL, and the connection settings that an endpoint gives each connector.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use towpath_types::secrets::is_password_key;
use towpath_types::target;

use crate::endpoint::{Endpoint, Engine, encoded_host};
use crate::error::UrlError;

pub(crate) const USER: &str = "user";
pub(crate) const PASSWORD: &str = "password";
pub(crate) const HOST: &str = "host";
pub(crate) const PORT: &str = "port";
const TLS_MODE: &str = "sslMode";
const AUTHORITY: &str = "sslrootcert";
const AUTH: &str = "wrapperPlugins";
pub(crate) const SEARCH_REGION: &str = "aws.region";
const API_KEY: &str = "api.key.value";

/// The characters to percent-encode in the socket and the database of a JDBC URL.
pub(crate) const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

/// A parameter as the engine's own clients spell it, and the JDBC driver's property with that meaning.
type Parameter = (&'static str, &'static str);
type Settings = Vec<(String, String)>;

const POSTGRES: &[Parameter] = &[
    (USER, USER),
    (PASSWORD, PASSWORD),
    ("sslmode", "sslmode"),
    ("sslrootcert", AUTHORITY),
    ("sslcert", "sslcert"),
    ("sslkey", "sslkey"),
    ("sslpassword", "sslpassword"),
    ("channel_binding", "channelBinding"),
    ("application_name", "ApplicationName"),
    ("connect_timeout", "connectTimeout"),
    ("options", "options"),
    (HOST, HOST),
    (PORT, PORT),
];
const MYSQL: &[Parameter] = &[
    (USER, USER),
    (PASSWORD, PASSWORD),
    ("ssl-mode", TLS_MODE),
    ("ssl-ca", AUTHORITY),
    ("ssl-cert", "sslcert"),
    ("ssl-key", "sslkey"),
    ("get-server-public-key", "allowPublicKeyRetrieval"),
    ("sessionVariables", "sessionVariables"),
    ("socket", HOST),
];
const SEARCH: &[Parameter] = &[(USER, USER), (PASSWORD, PASSWORD), ("ssl-ca", AUTHORITY)];
const RDS_LOGIN: &[Parameter] = &[
    ("auth", AUTH),
    ("aws-region", "iamRegion"),
    ("aws-role-arn", "iamRoleArn"),
    ("aws-access-key-id", "accessKeyId"),
    ("aws-secret-access-key", "secretKey"),
];
/// These properties are keys of the search sink.
const SEARCH_LOGINS: &[Parameter] = &[
    ("api-key", API_KEY),
    ("aws-region", SEARCH_REGION),
    ("aws-role-arn", "aws.sts.role.arn"),
    ("aws-access-key-id", "aws.access_key_id"),
    ("aws-secret-access-key", "aws.secret_access_key"),
];

/// Each TLS mode in the words of the MySQL and of the MariaDB connector.
const TLS_MODES: [(&str, Option<&str>); 5] = [
    ("disabled", Some("disable")),
    ("preferred", None),
    ("required", Some("trust")),
    ("verify_ca", Some("verify-ca")),
    ("verify_identity", Some("verify-full")),
];

/// Whether a property or a connector's key holds a password or a secret key.
pub(crate) fn is_password(key: &str) -> bool {
    key == API_KEY || is_password_key(key)
}

/// Returns a TLS mode in the words of the engine's connector, if it has that mode.
pub(crate) fn tls_mode_for(engine: Engine, written: &str) -> Option<&'static str> {
    let is_written = |word: &str| word.eq_ignore_ascii_case(written);
    let mut modes = TLS_MODES.into_iter();
    let (mysql, mariadb) =
        modes.find(|(mysql, mariadb)| is_written(mysql) || mariadb.is_some_and(is_written))?;
    if engine == Engine::MySql {
        Some(mysql)
    } else {
        mariadb
    }
}

impl Endpoint {
    /// Each accepted parameter, with its property. For a declared target, that is the sink's key.
    fn parameters(&self) -> Vec<(&str, &str)> {
        match self.engine {
            Engine::Postgres => [POSTGRES, RDS_LOGIN].concat(),
            Engine::MySql | Engine::MariaDb => [MYSQL, RDS_LOGIN].concat(),
            Engine::Search { .. } => [SEARCH, SEARCH_LOGINS].concat(),
            Engine::Declared => {
                let all = self
                    .declared
                    .iter()
                    .flat_map(|target| &target.declaration.parameters);
                all.map(|one| (one.name.as_str(), one.key.as_str())).collect()
            }
        }
    }

    /// Returns the property for a parameter in either spelling.
    pub(crate) fn find_property(&self, written: &str) -> Option<&str> {
        let is_named = |name: &str| name.eq_ignore_ascii_case(written);
        self.parameters()
            .into_iter()
            .find_map(|(name, property)| (is_named(name) || is_named(property)).then_some(property))
    }

    pub(crate) fn unknown_parameter(&self, written: Option<&str>) -> UrlError {
        let names: Vec<_> = self
            .parameters()
            .iter()
            .map(|(name, _)| format!("`{name}`"))
            .collect();
        match &self.declared {
            Some(target) if names.is_empty() => UrlError::Form(target.declaration.example.clone()),
            _ => UrlError::Parameter {
                name: written.map(str::to_owned),
                known: names.join(", "),
            },
        }
    }

    /// Rejects IAM parameters that the connectors would not use. A password would take precedence over them.
    pub(crate) fn check_iam(&self) -> Result<(), UrlError> {
        let is_requested = RDS_LOGIN.iter().any(|(_, name)| self.property(name).is_some());
        if is_requested && (self.property(AUTH) != Some("iam") || self.property(PASSWORD).is_some()) {
            return Err(UrlError::Iam);
        }
        let is_signed = self.properties.iter().any(|(name, _)| name.starts_with("aws."));
        if is_signed && self.property(SEARCH_REGION).is_none() {
            return Err(UrlError::Value("aws-region".to_owned()));
        }
        Ok(())
    }

    /// The connection settings of a CDC source.
    pub(crate) fn source_settings(&self) -> Result<Settings, UrlError> {
        if self.engine.is_search() {
            return Err(UrlError::NotASource);
        }
        let mut settings = vec![
            ("database.hostname".to_owned(), self.host.clone()),
            ("database.port".to_owned(), self.port.to_string()),
        ];
        if self.engine == Engine::Postgres {
            settings.push(("database.dbname".to_owned(), self.path.clone()));
        }
        settings.extend(self.prefixed("database."));
        settings.extend(
            self.tls_mode()?
                .map(|mode| ("database.ssl.mode".to_owned(), mode)),
        );
        Ok(settings)
    }

    /// The connection settings of a sink.
    pub(crate) fn sink_settings(&self) -> Result<Settings, UrlError> {
        let scheme = match self.engine {
            Engine::Postgres => "postgresql",
            Engine::MySql => "mysql",
            Engine::MariaDb => "mariadb",
            Engine::Search { is_https } => return self.search_settings(is_https),
            Engine::Declared => return Ok(self.declared_settings()),
        };
        let database = utf8_percent_encode(&self.path, ENCODED);
        let url = format!(
            "jdbc:{scheme}://{}:{}/{database}",
            encoded_host(&self.host),
            self.port
        );
        let mut settings = vec![("connection.url".to_owned(), url)];
        settings.extend(self.prefixed("connection."));
        settings.extend(
            self.tls_mode()?
                .map(|mode| (format!("connection.{TLS_MODE}"), mode)),
        );
        Ok(settings)
    }

    fn declared_settings(&self) -> Settings {
        let url = if self.host.is_empty() {
            format!("{}://{}", self.scheme, self.path)
        } else {
            let database = utf8_percent_encode(&self.path, ENCODED);
            format!("{}://{}:{}/{database}", self.scheme, self.host, self.port)
        };
        [vec![(target::URL.to_owned(), url)], self.properties.clone()].concat()
    }

    fn search_settings(&self, is_https: bool) -> Result<Settings, UrlError> {
        let authority = self.property(AUTHORITY);
        if authority.is_some() && !is_https {
            return Err(UrlError::NeedsHttps);
        }

        let scheme = if is_https { "https" } else { "http" };
        let url = format!("{scheme}://{}:{}", self.host, self.port);

        let is_aiven = self.property(SEARCH_REGION).is_some();
        let truststore = if is_aiven {
            "connection.ssl.truststore.location"
        } else {
            "elastic.https.ssl.truststore.location"
        };

        let settings = [
            ("connection.url", Some(url.as_str())),
            ("connection.username", self.property(USER)),
            ("connection.password", self.property(PASSWORD)),
            (
                "elastic.security.protocol",
                (is_https && !is_aiven).then_some("SSL"),
            ),
            (truststore, authority),
        ];
        let given = |(key, value): (&str, Option<&str>)| Some((key.to_owned(), value?.to_owned()));
        let logins = SEARCH_LOGINS.iter().map(|(_, key)| (*key, self.property(key)));
        Ok(settings.into_iter().chain(logins).filter_map(given).collect())
    }

    fn prefixed(&self, prefix: &str) -> Settings {
        let plain = self.properties.iter().filter(|(name, _)| *name != TLS_MODE);
        plain
            .map(|(name, value)| (format!("{prefix}{name}"), value.clone()))
            .collect()
    }

    /// The TLS mode of MySQL or MariaDB. As in their clients, a CA without a mode means that the server is verified.
    fn tls_mode(&self) -> Result<Option<String>, UrlError> {
        let implied = self.property(AUTHORITY).map(|_| "verify_ca");
        // An IAM token needs TLS, which MariaDB's connectors do not use by default.
        let implied = implied.or(self.property(AUTH).map(|_| "required"));
        let written = self.property(TLS_MODE).or(implied);
        let Some(written) = written.filter(|_| self.engine.is_mysql()) else {
            return Ok(None);
        };
        let word = tls_mode_for(self.engine, written);
        Ok(Some(word.ok_or(UrlError::TlsMode)?.to_owned()))
    }
}
