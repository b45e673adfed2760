//! Validates and decodes the URLs of `--from` and `--to`.

mod socket;

use std::net::Ipv6Addr;
use std::path::{Path, PathBuf};

use percent_encoding::percent_decode_str;
use towpath_types::ConnectorConfig;
use towpath_types::database_url::{DatabaseUrl, Server};
use towpath_types::debezium::native_connector;
use towpath_types::references::{self, split_once};
use towpath_types::target::{TargetDeclaration, is_search_sink};

pub use self::socket::encoded_host;
use crate::cluster::DeclaredTarget;
use crate::error::UrlError;
use crate::parameters;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Engine {
    Postgres,
    MySql,
    MariaDb,
    /// Elasticsearch or OpenSearch.
    Search {
        is_https: bool,
    },
    /// The target of a plugin, which is known only by its declaration.
    Declared,
}

/// One end of a pipeline. It has no `Debug`, because it holds passwords.
pub(crate) struct Endpoint {
    pub(crate) engine: Engine,
    /// Set for [`Engine::Declared`].
    pub(crate) declared: Option<DeclaredTarget>,
    /// In lower case.
    pub(crate) scheme: String,
    /// A name in lower case, an IP address, or the path of a Unix socket. An IPv6 address has its brackets. Empty for a
    /// file.
    pub(crate) host: String,
    pub(crate) port: u16,
    /// The database, the prefix of the index names, or the absolute path of a file.
    pub(crate) path: String,
    /// The user, the password and the query's parameters, by their names in [`parameters`] or their declared keys.
    pub(crate) properties: Vec<(String, String)>,
}

impl Engine {
    /// The engine of a stored source.
    pub(crate) fn from_source(source: &ConnectorConfig) -> Option<Self> {
        let class = native_connector(source.get("connector.class")?)?;
        [Self::Postgres, Self::MySql, Self::MariaDb]
            .into_iter()
            .find(|engine| engine.source_class() == class)
    }

    /// The engine of a stored sink. `None` if its URL is a reference, or is for another database.
    pub(crate) fn from_sink(sink: &ConnectorConfig) -> Option<Self> {
        match DatabaseUrl::parse(sink.get("connection.url")?.trim())?.scheme {
            "http" if is_search_sink(sink) => Some(Self::Search { is_https: false }),
            "https" if is_search_sink(sink) => Some(Self::Search { is_https: true }),
            other => Self::from_scheme(other.strip_prefix("jdbc:")?).map(|(engine, _)| engine),
        }
    }

    /// Finds a built-in engine.
    fn from_scheme(scheme: &str) -> Option<(Self, TargetDeclaration)> {
        let scheme = scheme.to_ascii_lowercase();
        let mysql = if scheme == "mariadb" {
            Self::MariaDb
        } else {
            Self::MySql
        };
        let is_https = scheme.ends_with("+https");
        let built_in = [
            (Self::Postgres, TargetDeclaration::postgres()),
            (mysql, TargetDeclaration::mysql()),
            (Self::Search { is_https }, TargetDeclaration::search()),
        ];
        built_in
            .into_iter()
            .find(|(_, target)| target.has_scheme(&scheme))
    }

    pub(crate) fn source_class(self) -> &'static str {
        match self {
            Self::MySql => "io.debezium.connector.mysql.MySqlConnector",
            Self::MariaDb => "io.debezium.connector.mariadb.MariaDbConnector",
            Self::Postgres | Self::Search { .. } | Self::Declared => {
                "io.debezium.connector.postgresql.PostgresConnector"
            }
        }
    }

    pub(crate) fn is_mysql(self) -> bool {
        matches!(self, Self::MySql | Self::MariaDb)
    }

    pub(crate) fn is_search(self) -> bool {
        matches!(self, Self::Search { .. })
    }
}

impl Endpoint {
    /// Parses a URL. A built-in scheme takes precedence over the schemes of `targets`.
    pub(crate) fn parse(url: &str, targets: &[DeclaredTarget]) -> Result<Self, UrlError> {
        let examples = targets.iter().map(|target| target.declaration.example.clone());
        let unknown = || UrlError::Scheme(examples.clone().collect());
        let url = DatabaseUrl::parse(url).ok_or_else(unknown)?;

        let driver = url.scheme.strip_prefix("jdbc:");
        let declared = targets
            .iter()
            .find(|target| target.declaration.has_scheme(url.scheme));
        let (engine, declaration) = Engine::from_scheme(driver.unwrap_or(url.scheme))
            .or_else(|| Some((Engine::Declared, declared?.declaration.clone())))
            .ok_or_else(unknown)?;

        // Reject `@` in the path or query: an unencoded `/` or `?` in a password would turn its parts into the host and
        // the database. A JDBC URL may have `@` in its query, because its login is there and the drivers accept that.
        let has_at = |part| split_once(part, '@').is_some();
        if has_at(url.path) || (has_at(url.query) && (driver.is_none() || !url.login.is_empty())) {
            return Err(UrlError::Delimiter);
        }

        let (user, password) = split_once(url.login, ':').unwrap_or((url.login, ""));
        let has_sockets = engine == Engine::Postgres || engine.is_mysql();
        let (host, port, path) = if let Some(default_port) = declaration.port_of(url.scheme) {
            let (host, port) = if has_sockets {
                socket::parse_database_address(url.hosts)?
            } else {
                parse_address(url.hosts)?
            };
            (host, port.unwrap_or(default_port), parse_path(url.path, engine)?)
        } else {
            (String::new(), 0, parse_file(&url, &declaration)?)
        };

        let mut endpoint = Self {
            engine,
            declared: declared.filter(|_| engine == Engine::Declared).cloned(),
            scheme: url.scheme.to_ascii_lowercase(),
            host,
            port,
            path,
            properties: Vec::new(),
        };

        for (name, value) in [(parameters::USER, user), (parameters::PASSWORD, password)] {
            if !value.is_empty() {
                let name = endpoint
                    .find_property(name)
                    .ok_or_else(|| endpoint.unknown_parameter(Some(name)))?;
                endpoint.properties.push((name.to_owned(), decode(value)?));
            }
        }
        endpoint.read_query(url.query)?;
        if has_sockets {
            endpoint.apply_address_parameters()?;
        }

        if engine == Engine::Declared {
            return Ok(endpoint);
        }

        if !engine.is_search() && endpoint.property(parameters::USER).is_none() {
            return Err(UrlError::NoUser);
        }
        endpoint.check_iam()?;
        Ok(endpoint)
    }

    pub(crate) fn property(&self, name: &str) -> Option<&str> {
        let (_, value) = self.properties.iter().find(|(key, _)| *key == name)?;
        Some(value)
    }

    /// The schema of a source's unqualified table names.
    pub(crate) fn default_schema(&self) -> &str {
        if self.engine.is_mysql() {
            &self.path
        } else {
            "public"
        }
    }

    pub(crate) fn server(&self) -> Server {
        Server::new(&self.host, self.port)
    }

    fn read_query(&mut self, query: &str) -> Result<(), UrlError> {
        let mut rest = query;
        let mut follows_secret = false;
        while !rest.is_empty() {
            let (pair, after) = split_once(rest, '&').unwrap_or((rest, ""));
            rest = after;
            let (written, value) = pair.split_once('=').unwrap_or((pair, ""));
            // Do not show an unknown parameter that may be secret. Text after an unencoded `&` may be a part of the
            // password, and text that ends in `=` may be a key.
            let is_shown = !follows_secret && !matches!(value, "" | "=");
            let name = self
                .find_property(written)
                .ok_or_else(|| self.unknown_parameter(is_shown.then_some(written)))?;
            if value.is_empty() || self.property(name).is_some() {
                return Err(UrlError::Value(written.to_owned()));
            }
            follows_secret |= parameters::is_password(name);
            self.properties.push((name.to_owned(), decode(value)?));
        }
        Ok(())
    }
}

/// The database of a stored sink, if it is certainly on the server of this MySQL source.
pub(crate) fn database_on_source(source: &ConnectorConfig, sink: &ConnectorConfig) -> Option<String> {
    let url = DatabaseUrl::parse(sink.get("connection.url")?)?;
    let default_port = TargetDeclaration::mysql().default_port?;
    let port = source
        .get("database.port")
        .and_then(|port| port.trim().parse().ok());
    let source = Server::new(
        &encoded_host(source.get("database.hostname")?),
        port.unwrap_or(default_port),
    );
    let is_shared = !url.path.is_empty() && url.servers(default_port).any(|server| server == source);
    decode(url.path).ok().filter(|_| is_shared)
}

fn parse_address(address: &str) -> Result<(String, Option<u16>), UrlError> {
    let (host, port) = match address.strip_prefix('[') {
        Some(rest) => {
            let (host, port) = rest.split_once(']').ok_or(UrlError::Host)?;
            let host: Ipv6Addr = host.parse().map_err(|_| UrlError::Host)?;
            (format!("[{host}]"), port)
        }
        None => {
            let (host, port) = address.split_at(address.find(':').unwrap_or(address.len()));
            let is_valid = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
            if host.is_empty() || !host.chars().all(is_valid) {
                return Err(UrlError::Host);
            }
            (host.to_ascii_lowercase(), port)
        }
    };
    Ok((host, parse_port(port)?))
}

/// Parses `:PORT`, or an empty text.
fn parse_port(port: &str) -> Result<Option<u16>, UrlError> {
    if port.is_empty() {
        return Ok(None);
    }
    let number = port.strip_prefix(':').and_then(|digits| digits.parse().ok());
    let number = number.filter(|number| *number > 0).ok_or(UrlError::Port)?;
    Ok(Some(number))
}

fn parse_path(path: &str, engine: Engine) -> Result<String, UrlError> {
    let path = decode(path)?;
    if engine.is_search() {
        let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
        let is_valid = |(index, c)| is_plain(c) || (index > 0 && matches!(c, '.' | '-' | '_'));
        if !path.char_indices().all(is_valid) {
            return Err(UrlError::IndexPrefix);
        }
    } else if (path.is_empty() && engine != Engine::Declared) || !references::ranges(&path).is_empty() {
        return Err(UrlError::NoDatabase);
    }
    Ok(path)
}

/// Removes `.` and repeated slashes, so that a repeated command finds the file's sink.
fn parse_file(url: &DatabaseUrl<'_>, declaration: &TargetDeclaration) -> Result<String, UrlError> {
    let path = decode(url.path)?;
    if !url.rest.starts_with('/') || path.is_empty() || path.contains('?') {
        return Err(UrlError::Form(declaration.example.clone()));
    }
    let path: PathBuf = Path::new("/").join(path).components().collect();
    Ok(path.display().to_string())
}

/// Decodes the text around references, which stay as they are.
fn decode(text: &str) -> Result<String, UrlError> {
    let raw = references::ranges(text);
    let mut decoded = String::new();
    let mut from = 0;
    for range in raw.iter().cloned().chain(std::iter::once(text.len()..text.len())) {
        let plain = text.get(from..range.start).unwrap_or_default();
        let is_escape = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
        let piece = percent_decode_str(plain).decode_utf8().ok();
        let piece = piece.filter(|_| plain.split('%').skip(1).all(is_escape));
        decoded += &piece.ok_or(UrlError::Encoding)?;
        from = range.end;
        decoded += text.get(range).unwrap_or_default();
    }
    // Reject text that decodes to a reference, because a configuration value has no way to escape one.
    if references::ranges(&decoded).len() > raw.len() {
        return Err(UrlError::EncodedReference);
    }
    Ok(decoded)
}
