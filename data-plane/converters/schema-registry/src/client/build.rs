//! Builds the HTTP client from the connection settings.

use std::time::Duration;

use reqwest::Proxy;
use reqwest::header::{HeaderMap, HeaderName, HeaderValue};
use towpath_connect::{ConnectorError, Password, Result, hosts};
use towpath_key_stores::with_tls;
use url::Url;

use crate::settings::{Connection, Login};

pub(super) fn http(connection: &Connection) -> Result<reqwest::Client> {
    check_hosts(connection)?;
    let mut builder = reqwest::Client::builder()
        .user_agent(concat!("towpath/", env!("CARGO_PKG_VERSION")))
        .default_headers(headers(connection)?)
        // The client follows redirects itself: reqwest would turn a POST into a GET and forward custom headers.
        .redirect(reqwest::redirect::Policy::none())
        // Ignore proxy environment variables, which are meant for the user's other programs.
        .no_proxy();
    // As in Java, 0 means no limit.
    if connection.connect_timeout > Duration::ZERO {
        builder = builder.connect_timeout(connection.connect_timeout);
    }
    if let Some(url) = &connection.proxy {
        builder = builder.proxy(Proxy::all(url).map_err(|cause| {
            ConnectorError::config("`proxy.host` and `proxy.port` do not form a valid proxy address")
                .with_source(cause)
        })?);
    }
    let tls = &connection.tls;
    with_tls(
        builder.danger_accept_invalid_hostnames(!tls.check_host_name),
        tls.authorities.as_deref(),
        tls.identity.as_ref().map(Password::expose),
    )
    .map_err(|(what, cause)| ConnectorError::config(what).with_source(cause))?
    .build()
    .map_err(|cause| {
        ConnectorError::config("cannot create the HTTP client from the schema registry settings")
            .with_source(cause)
    })
}

/// Builds the default headers. Header values are often secrets, so errors name only the key.
fn headers(connection: &Connection) -> Result<HeaderMap> {
    let mut headers = HeaderMap::new();
    // Without this header, Confluent's registry omits GUIDs and versions, which its old clients could not parse.
    headers.insert(
        "confluent-accept-unknown-properties",
        HeaderValue::from_static("true"),
    );
    for (name, value) in &connection.headers {
        let wrong = |what| ConnectorError::config(format!("`request.header.{name}` {what}"));
        let header =
            HeaderName::from_bytes(name.as_bytes()).map_err(|_| wrong("is not a valid HTTP header name"))?;
        let mut value = HeaderValue::from_str(value.expose())
            .map_err(|_| wrong("has characters that an HTTP header cannot have"))?;
        value.set_sensitive(true);
        headers.insert(header, value);
    }
    Ok(headers)
}

fn check_hosts(connection: &Connection) -> Result<()> {
    let check = |key, url: &Url| {
        hosts::check(url.host_str(), url.port_or_known_default()).map_err(|error| error.for_key(key))
    };
    if let Some(proxy) = &connection.proxy {
        let url = Url::parse(proxy).map_err(|cause| {
            ConnectorError::config("`proxy.host` and `proxy.port` do not form a valid proxy address")
                .with_source(cause)
        })?;
        check("proxy.host", &url)?;
    }
    if let Login::OAuth(login) = &connection.login {
        check("bearer.auth.issuer.endpoint.url", &login.endpoint)?;
    }
    connection
        .urls
        .iter()
        .try_for_each(|url| check("schema.registry.url", url))
}
