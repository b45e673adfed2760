//! Parses the URLs of `--from` and `--to`. The `url` crate is not used, because a raw config provider reference such as
//! `${file:/path:key}` is not valid in a URL.

use std::net::Ipv6Addr;

use percent_encoding::percent_decode_str;
use towpath_types::ConnectorConfig;
use towpath_types::debezium::native_connector;

use crate::error::UrlError;
use crate::parameters;
use crate::references::{self, rsplit_once, split_once};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Engine {
    Postgres,
    MySql,
    MariaDb,
    /// Elasticsearch or OpenSearch.
    Search {
        is_https: bool,
    },
}

/// One end of a pipeline. It has no `Debug`, because it holds passwords.
pub(crate) struct Endpoint {
    pub(crate) engine: Engine,
    /// In lower case. An IPv6 address has its brackets.
    pub(crate) host: String,
    pub(crate) port: u16,
    /// The database, or the prefix of the index names.
    pub(crate) path: String,
    /// The user, the password and the query's parameters, by their names in [`parameters`].
    pub(crate) properties: Vec<(&'static str, String)>,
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
        match sink.get("connection.url")?.trim().split_once("://")?.0 {
            "http" => Some(Self::Search { is_https: false }),
            "https" => Some(Self::Search { is_https: true }),
            other => Self::from_scheme(other.strip_prefix("jdbc:")?),
        }
    }

    fn from_scheme(scheme: &str) -> Option<Self> {
        Some(match scheme.to_ascii_lowercase().as_str() {
            "postgresql" | "postgres" => Self::Postgres,
            "mysql" => Self::MySql,
            "mariadb" => Self::MariaDb,
            "elasticsearch" | "opensearch" => Self::Search { is_https: false },
            "elasticsearch+https" | "opensearch+https" => Self::Search { is_https: true },
            _ => return None,
        })
    }

    fn default_port(self) -> u16 {
        match self {
            Self::Postgres => 5432,
            Self::MySql | Self::MariaDb => 3306,
            Self::Search { .. } => 9200,
        }
    }

    pub(crate) fn source_class(self) -> &'static str {
        match self {
            Self::MySql => "io.debezium.connector.mysql.MySqlConnector",
            Self::MariaDb => "io.debezium.connector.mariadb.MariaDbConnector",
            Self::Postgres | Self::Search { .. } => "io.debezium.connector.postgresql.PostgresConnector",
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
    pub(crate) fn parse(url: &str) -> Result<Self, UrlError> {
        let (scheme, rest) = url.split_once("://").ok_or(UrlError::Scheme)?;
        let engine = Engine::from_scheme(scheme).ok_or(UrlError::Scheme)?;
        let (rest, query) = split_once(rest, '?').unwrap_or((rest, ""));
        let (authority, path) = split_once(rest, '/').unwrap_or((rest, ""));
        // An unencoded `/` or `?` in a password would otherwise turn its parts into the host and the database.
        if [path, query].iter().any(|part| split_once(part, '@').is_some()) {
            return Err(UrlError::Delimiter);
        }
        let (login, address) = rsplit_once(authority, '@').unwrap_or(("", authority));
        let (user, password) = split_once(login, ':').unwrap_or((login, ""));
        let (host, port) = parse_address(address)?;
        let mut endpoint = Self {
            engine,
            host,
            port: port.unwrap_or(engine.default_port()),
            path: parse_path(path, engine)?,
            properties: Vec::new(),
        };
        for (name, value) in [(parameters::USER, user), (parameters::PASSWORD, password)] {
            if !value.is_empty() {
                endpoint.properties.push((name, decode(value)?));
            }
        }
        endpoint.read_query(query)?;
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

    /// Whether both are certainly on one server. Two names of one remote host are not recognized.
    pub(crate) fn shares_server_with(&self, other: &Self) -> bool {
        is_same_host(&self.host, &other.host) && self.port == other.port
    }

    fn read_query(&mut self, query: &str) -> Result<(), UrlError> {
        let (mut rest, mut follows_secret) = (query, false);
        while !rest.is_empty() {
            let (pair, after) = split_once(rest, '&').unwrap_or((rest, ""));
            rest = after;
            let (written, value) = pair.split_once('=').unwrap_or((pair, ""));
            let name = parameters::find(self.engine, written).ok_or_else(|| UrlError::Parameter {
                // Text after an unencoded `&` may be a part of the password, and text that ends in `=` a key.
                name: (!follows_secret && !matches!(value, "" | "=")).then(|| written.to_owned()),
                known: parameters::names(self.engine),
            })?;
            if value.is_empty() || self.property(name).is_some() {
                return Err(UrlError::Value(written.to_owned()));
            }
            follows_secret |= parameters::is_password(name);
            self.properties.push((name, decode(value)?));
        }
        Ok(())
    }
}

/// The database of a stored sink, if it is certainly on the server of this MySQL source.
pub(crate) fn database_on_source(source: &ConnectorConfig, sink: &ConnectorConfig) -> Option<String> {
    let (_, rest) = sink.get("connection.url")?.split_once("://")?;
    let (address, database) = rest.split('?').next()?.split_once('/')?;
    let (host, port) = parse_address(address).ok()?;
    let source_port = source
        .get("database.port")
        .and_then(|port| port.trim().parse().ok());
    let [port, source_port] = [port, source_port].map(|port| port.unwrap_or(Engine::MySql.default_port()));
    let is_shared = is_same_host(&host, source.get("database.hostname")?) && port == source_port;
    decode(database).ok().filter(|_| is_shared)
}

fn is_same_host(one: &str, other: &str) -> bool {
    let is_local = |host: &str| ["localhost", "127.0.0.1", "[::1]"].contains(&host);
    one == other || (is_local(one) && is_local(other))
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
    if port.is_empty() {
        return Ok((host, None));
    }
    let number = port.strip_prefix(':').and_then(|digits| digits.parse().ok());
    let number = number.filter(|number| *number > 0).ok_or(UrlError::Port)?;
    Ok((host, Some(number)))
}

fn parse_path(path: &str, engine: Engine) -> Result<String, UrlError> {
    let path = decode(path)?;
    if engine.is_search() {
        let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
        let is_valid = |(index, c)| is_plain(c) || (index > 0 && matches!(c, '.' | '-' | '_'));
        if !path.char_indices().all(is_valid) {
            return Err(UrlError::IndexPrefix);
        }
    } else if path.is_empty() || !references::ranges(&path).is_empty() {
        return Err(UrlError::NoDatabase);
    }
    Ok(path)
}

/// Decodes the text around references, which stay as they are.
fn decode(text: &str) -> Result<String, UrlError> {
    let raw = references::ranges(text);
    let (mut decoded, mut from) = (String::new(), 0);
    for range in raw.iter().cloned().chain(std::iter::once(text.len()..text.len())) {
        let plain = text.get(from..range.start).unwrap_or_default();
        let is_escape = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
        let piece = percent_decode_str(plain).decode_utf8().ok();
        let piece = piece.filter(|_| plain.split('%').skip(1).all(is_escape));
        decoded += &piece.ok_or(UrlError::Encoding)?;
        from = range.end;
        decoded += text.get(range).unwrap_or_default();
    }
    // A configuration value cannot escape a reference.
    if references::ranges(&decoded).len() > raw.len() {
        return Err(UrlError::EncodedReference);
    }
    Ok(decoded)
}
