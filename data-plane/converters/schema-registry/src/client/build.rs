//! Builds the HTTP client from the connection settings.

use std::time::Duration;

use reqwest::header::{HeaderMap, HeaderName, HeaderValue};
use towpath_connect::{ConnectorError, Result};
use towpath_http_client::check_host;

use crate::settings::{Connection, Login};

pub(super) fn http(connection: &Connection) -> Result<reqwest::Client> {
    for url in &connection.urls {
        check_host("schema.registry.url", url)?;
    }
    if let Login::OAuth(login) = &connection.login {
        check_host("bearer.auth.issuer.endpoint.url", &login.tokens.request().url)?;
    }
    let mut builder = towpath_http_client::builder(&connection.tls, &connection.proxy)?
        .default_headers(headers(connection)?);
    // As in Java, 0 means no limit.
    if connection.connect_timeout > Duration::ZERO {
        builder = builder.connect_timeout(connection.connect_timeout);
    }
    builder.build().map_err(|cause| {
        ConnectorError::config("cannot create the HTTP client from the schema registry settings")
            .with_source(cause)
    })
}

/// Builds the default headers. Header values are often secrets, so errors name only the key.
fn headers(connection: &Connection) -> Result<HeaderMap> {
    let mut headers = HeaderMap::new();
    // Request GUIDs and versions. Confluent's registry omits them without this header, because its old clients could
    // not parse them.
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
