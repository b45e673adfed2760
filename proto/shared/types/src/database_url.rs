//! Splits the URL of a database, and decides whether two addresses name the same server. The `url` crate is not used,
//! because it rejects lists of hosts, and config provider references such as `${file:/path:key}`.

use crate::references::{rsplit_once, split_once};

/// The parts of `SCHEME://LOGIN@HOSTS/PATH?QUERY`, neither decoded nor validated. An absent part is empty.
#[expect(missing_debug_implementations, reason = "can hold a password")]
pub struct DatabaseUrl<'a> {
    /// Includes a prefix such as `jdbc:`.
    pub scheme: &'a str,
    /// All that follows `://`.
    pub rest: &'a str,
    pub login: &'a str,
    /// A comma-separated list of `HOST[:PORT]`.
    pub hosts: &'a str,
    pub path: &'a str,
    pub query: &'a str,
}

/// A normalized address. Equal values certainly name the same server, but two different names of one remote host are
/// not recognized as equal.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Server {
    host: String,
    port: u16,
}

impl<'a> DatabaseUrl<'a> {
    /// Returns `None` if the text has no `://`.
    pub fn parse(url: &'a str) -> Option<Self> {
        let (scheme, rest) = url.split_once("://")?;
        let (place, query) = split_once(rest, '?').unwrap_or((rest, ""));
        let (authority, path) = split_once(place, '/').unwrap_or((place, ""));
        let (login, hosts) = rsplit_once(authority, '@').unwrap_or(("", authority));
        Some(Self {
            scheme,
            rest,
            login,
            hosts,
            path,
            query,
        })
    }

    pub fn servers(&self, default_port: u16) -> impl Iterator<Item = Server> {
        self.hosts
            .split(',')
            .map(move |address| Server::new(address, default_port))
    }
}

impl Server {
    /// Normalizes `HOST[:PORT]`.
    pub fn new(address: &str, default_port: u16) -> Self {
        let (host, port) = split_port(address.trim(), default_port);
        let host = match host {
            "127.0.0.1" | "[::1]" => "localhost".to_owned(),
            _ => host.to_lowercase(),
        };
        Self { host, port }
    }
}

/// Splits `HOST[:PORT]`. A port that is not a number remains a part of the host.
pub fn split_port(address: &str, default_port: u16) -> (&str, u16) {
    address
        .rsplit_once(':')
        .and_then(|(host, port)| Some((host, port.parse().ok()?)))
        .unwrap_or((address, default_port))
}

/// Returns the `/PATH` of a stored `SCHEME:///PATH`. A target must open exactly this file, because the worker checks it
/// against the tenant's allowlist.
pub fn file_path(url: &str) -> Option<&str> {
    let DatabaseUrl { scheme, rest, .. } = DatabaseUrl::parse(url.trim())?;
    (!scheme.contains(':') && rest.starts_with('/') && !rest.contains('?')).then_some(rest)
}
