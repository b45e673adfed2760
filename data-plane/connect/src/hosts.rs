//! The allowlist of hosts that plugins may connect to. An operator sets it in the worker configuration, and a plugin
//! calls [`check`] for each address in its own configuration.

use std::cell::Cell;
use std::future::poll_fn;
use std::net::IpAddr;
use std::pin::pin;
use std::str::FromStr;
use std::sync::OnceLock;

use ipnet::IpNet;

use crate::database_url::{DatabaseUrl, file_path, split_port};
use crate::target::{TargetDeclaration, URL};
use crate::{ConfigMap, ConnectorError};

/// The worker configuration key that holds the allowlist.
pub const ALLOWED_HOSTS: &str = "connector.allowed.hosts";

/// The worker's allowlist. It is global because converters and validators have no access to the worker configuration.
static ALLOWED: OnceLock<AllowedHosts> = OnceLock::new();

/// Checks a host and port against the allowlist of the calling connector's tenant.
#[doc(hidden)]
pub type TenantCheck = fn(&str, u16) -> Result<(), ForbiddenHost>;

static TENANT_CHECK: OnceLock<TenantCheck> = OnceLock::new();

thread_local! {
    /// How many addresses [`check`] has refused on this thread. See [`watch`].
    static REFUSALS: Cell<u64> = const { Cell::new(0) };
}

/// A comma-separated list of entries such as `host`, `*.domain` or `10.0.0.0/8`, each with an optional `:port`. IPv6
/// addresses are written in brackets.
#[derive(Clone, Debug)]
pub struct AllowedHosts(Vec<(Hosts, Option<u16>)>);

#[derive(Clone, Debug)]
enum Hosts {
    Name(String),
    /// A domain suffix, including its leading dot.
    Domain(String),
    Network(IpNet),
}

/// The error for an address that is not on the allowlist. The message is meant to be prefixed with the configuration
/// key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("names `{address}`, which {subject} may not reach; ask your operator to add it to {list}")]
pub struct ForbiddenHost {
    address: String,
    subject: String,
    list: String,
}

impl ForbiddenHost {
    /// Creates the error for a host that is not on a tenant's allowlist.
    #[doc(hidden)]
    pub fn for_tenant(tenant: &str, host: &str, port: u16) -> Self {
        Self {
            address: format!("{host}:{port}"),
            subject: format!("tenant \"{tenant}\""),
            list: format!("`tenants.{tenant}.allow.hosts` in the access file"),
        }
    }

    /// Converts this to a `Config` error that names `key`.
    pub fn for_key(&self, key: &str) -> ConnectorError {
        ConnectorError::config(format!("`{key}` {self}"))
    }
}

/// Checks a host and port, as returned by a URL parser, against the allowlist. Host names are compared as written,
/// without DNS resolution.
///
/// # Errors
/// If the worker or the connector's tenant has an allowlist, and the address is not on it. The tenant is known only
/// during a call from the runtime, so check addresses when reading the configuration, not in a spawned task or thread.
pub fn check(host: Option<&str>, port: Option<u16>) -> Result<(), ForbiddenHost> {
    let outcome = look_up(host.unwrap_or_default(), port.unwrap_or_default());
    outcome.inspect_err(|_| REFUSALS.set(REFUSALS.get() + 1))
}

/// Whether [`check`] would accept an address. This is for an optional connection, which is skipped without an error.
#[doc(hidden)]
pub fn is_allowed(host: &str, port: u16) -> bool {
    look_up(host, port).is_ok()
}

/// Runs `future`, and also returns whether [`check`] refused an address for it. A plugin reports its validation errors
/// as text, so the refusal is noted where it happens, whatever the plugin then makes of it.
#[doc(hidden)]
pub async fn watch<F: Future>(future: F) -> (F::Output, bool) {
    let mut future = pin!(future);
    let mut has_refused = false;
    let output = poll_fn(|context| {
        let before = REFUSALS.get();
        let poll = future.as_mut().poll(context);
        has_refused |= REFUSALS.get() != before;
        poll
    })
    .await;
    (output, has_refused)
}

fn look_up(host: &str, port: u16) -> Result<(), ForbiddenHost> {
    if ALLOWED.get().is_none_or(|allowed| allowed.contains(host, port)) {
        return TENANT_CHECK.get().map_or(Ok(()), |check| check(host, port));
    }
    Err(ForbiddenHost {
        address: format!("{host}:{port}"),
        subject: "connectors".to_owned(),
        list: format!("`{ALLOWED_HOSTS}` in the worker configuration"),
    })
}

/// Checks that the URL in `config` has the form that `target` declares, and passes the URL's host to [`check`].
#[doc(hidden)]
pub fn check_target(target: &TargetDeclaration, config: &ConfigMap) -> crate::Result<()> {
    let text = config.get(URL).unwrap_or_default().trim();
    let url = DatabaseUrl::parse(text).filter(|url| target.has_scheme(url.scheme));
    let default_port = url.as_ref().and_then(|url| target.port_of(url.scheme));
    match (url, default_port) {
        (Some(_), None) if file_path(text).is_some() => Ok(()),
        (Some(url), Some(default_port)) if url.login.is_empty() && url.query.is_empty() => {
            let (host, port) = split_port(url.hosts, default_port);
            check(Some(host), Some(port)).map_err(|error| error.for_key(URL))
        }
        _ => Err(ConnectorError::config(format!(
            "`{URL}` must have the form `{}`, without a login or parameters",
            target.example
        ))),
    }
}

/// Makes [`check`] also apply `tenant_check`. Only the first call has an effect.
#[doc(hidden)]
pub fn enforce_for_tenants(tenant_check: TenantCheck) {
    TENANT_CHECK.get_or_init(|| tenant_check);
}

impl AllowedHosts {
    /// Parses the list that the setting `key` holds.
    #[doc(hidden)]
    pub fn parse(key: &str, list: &str) -> Result<Self, ConnectorError> {
        let entries = list.split(',').map(str::trim).filter(|text| !text.is_empty());
        let parsed = entries.map(|text| {
            entry(text).ok_or_else(|| {
                ConnectorError::config(format!(
                    "Invalid value {text} for configuration {key}: write `db.example.com`, `*.example.com`, \
                     `10.0.0.0/8` or `[fd00::/8]`, with or without `:PORT`"
                ))
            })
        });
        parsed.collect::<Result<_, _>>().map(Self)
    }

    /// Installs this list as the process-wide allowlist. Only the first call has an effect.
    pub fn enforce(self) {
        ALLOWED.get_or_init(|| self);
    }

    /// Whether the list allows this host and port.
    pub fn contains(&self, host: &str, port: u16) -> bool {
        let host = normalized(host);
        let mut with_port = self
            .0
            .iter()
            .filter(|(_, only)| only.is_none_or(|only| only == port));
        with_port.any(|(hosts, _)| match (hosts, host.parse::<IpAddr>()) {
            (Hosts::Network(network), Ok(address)) => network.contains(&address.to_canonical()),
            (Hosts::Name(name), Err(_)) => host == *name,
            (Hosts::Domain(domain), Err(_)) => is_name(&host) && host.ends_with(domain),
            _ => false,
        })
    }
}

impl FromStr for AllowedHosts {
    type Err = ConnectorError;

    fn from_str(list: &str) -> Result<Self, ConnectorError> {
        Self::parse(ALLOWED_HOSTS, list)
    }
}

fn entry(text: &str) -> Option<(Hosts, Option<u16>)> {
    let (host, port) = match text.rsplit_once(':').filter(|_| !text.ends_with(']')) {
        Some((host, port)) => (host, Some(port.parse().ok()?)),
        None => (text, None),
    };
    if host.contains(':') && !host.starts_with('[') {
        return None;
    }
    let host = normalized(host);
    let network = host.parse().ok().or(host.parse::<IpAddr>().ok().map(IpNet::from));
    let hosts = match (network, host.strip_prefix("*.")) {
        (Some(network), _) => Hosts::Network(network),
        (None, Some(domain)) if is_name(domain) => Hosts::Domain(format!(".{domain}")),
        (None, None) if is_name(&host) => Hosts::Name(host),
        (None, _) => return None,
    };
    Some((hosts, port))
}

fn normalized(host: &str) -> String {
    host.trim_matches(['[', ']'])
        .trim_end_matches('.')
        .to_ascii_lowercase()
}

fn is_name(host: &str) -> bool {
    !host.is_empty()
        && host
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-._".contains(c))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn allowlist_matches_host_names_wildcards_cidrs_and_ports() {
        let list: AllowedHosts = "DB:5432, *.example.com,10.0.0.0/8,[fd00::/8]:443"
            .parse()
            .unwrap();
        for (host, port) in [
            ("db.", 5432),
            ("a.b.Example.com", 1),
            ("10.1.2.3", 1),
            ("[fd00::1]", 443),
        ] {
            assert!(list.contains(host, port), "{host}");
        }

        for host in [
            "db",
            "example.com",
            "badexample.com",
            "a/.example.com",
            "11.0.0.1",
            "fd00::1",
            "",
        ] {
            assert!(!list.contains(host, 80), "{host}");
        }
    }

    #[test]
    fn an_entry_that_would_match_nothing_is_refused() {
        for entry in [
            "https://example.com",
            "db:x",
            "10.*",
            "10.0.0.0/33",
            "fd00::1:2",
            "a b",
        ] {
            let error = entry.parse::<AllowedHosts>().unwrap_err();
            assert!(error.message().contains(entry), "{error}");
        }
    }

    proptest! {
        #[test]
        fn allowlist_never_matches_an_unlisted_host(list in r"[a*.:,/01\[\] é]{0,12}") {
            prop_assert!(!list.parse::<AllowedHosts>().is_ok_and(|list| list.contains("x.org", 1)));
        }
    }

    #[test]
    fn watch_notices_only_the_refusals_of_its_own_future() {
        "listed.invalid".parse::<AllowedHosts>().unwrap().enforce();
        let has_refused = |action: fn() -> bool| {
            let watched = pin!(watch(async { action() }));
            let poll = watched.poll(&mut std::task::Context::from_waker(std::task::Waker::noop()));
            matches!(poll, std::task::Poll::Ready((_, true)))
        };

        assert!(has_refused(|| check(Some("unlisted.invalid"), None).is_ok()));
        assert!(!has_refused(|| check(Some("listed.invalid"), None).is_ok()));
        assert!(!has_refused(|| is_allowed("unlisted.invalid", 0)));
    }
}
