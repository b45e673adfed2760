//! Builds the HTTP client from the connection settings.

use reqwest::ClientBuilder;
use towpath_connect::{ConnectorError, Password, Result, hosts};
use towpath_key_stores::with_tls;
use url::Url;

use crate::config::{Connection, Credentials, Proxy};

pub(super) fn http(connection: &Connection) -> Result<reqwest::Client> {
    check_hosts(connection)?;
    let builder = reqwest::Client::builder()
        .user_agent(concat!("towpath/", env!("CARGO_PKG_VERSION")))
        .connect_timeout(connection.connect_timeout)
        .pool_idle_timeout(connection.idle_timeout)
        .gzip(connection.compression)
        // Search engines do not redirect, and following a redirect could leak credentials.
        .redirect(reqwest::redirect::Policy::none());
    let tls = &connection.tls;
    let builder = proxy(builder, connection.proxy.as_ref())?
        .danger_accept_invalid_hostnames(!tls.check_host_name)
        .danger_accept_invalid_certs(tls.trust_all);
    with_tls(
        builder,
        tls.authorities.as_deref(),
        tls.identity.as_ref().map(Password::expose),
    )
    .map_err(|(what, cause)| ConnectorError::config(what).with_source(cause))?
    .build()
    .map_err(|cause| {
        ConnectorError::config("cannot create the HTTP client from the connection settings")
            .with_source(cause)
    })
}

fn proxy(builder: ClientBuilder, proxy: Option<&Proxy>) -> Result<ClientBuilder> {
    // Ignore proxy environment variables, which are meant for the user's other programs.
    let builder = builder.no_proxy();
    let Some(Proxy { url, credentials }) = proxy else {
        return Ok(builder);
    };
    let mut proxy = reqwest::Proxy::all(url).map_err(|cause| {
        ConnectorError::config("`proxy.host` and `proxy.port` do not form a valid proxy address")
            .with_source(cause)
    })?;
    if let Some(Credentials { user, password }) = credentials {
        proxy = proxy.basic_auth(user, password.expose());
    }
    Ok(builder.proxy(proxy))
}

fn check_hosts(connection: &Connection) -> Result<()> {
    let check = |key, url: &Url| {
        hosts::check(url.host_str(), url.port_or_known_default()).map_err(|error| error.for_key(key))
    };
    if let Some(proxy) = &connection.proxy {
        let url = Url::parse(&proxy.url).map_err(|cause| {
            ConnectorError::config("`proxy.host` and `proxy.port` do not form a valid proxy address")
                .with_source(cause)
        })?;
        check("proxy.host", &url)?;
    }
    connection
        .urls
        .iter()
        .try_for_each(|url| check("connection.url", url))
}
