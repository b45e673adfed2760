//! Builds the HTTP client (timeouts, proxy, TLS), parses configured headers and reads responses.

use std::sync::Arc;
use std::time::Duration;

use reqwest::header::{
    CONNECTION, CONTENT_LENGTH, HeaderMap, HeaderName, HeaderValue, RETRY_AFTER, TRANSFER_ENCODING,
};
use reqwest::redirect::Policy;
use reqwest::{Client, RequestBuilder, StatusCode};
use towpath_connect::error::Chain;
use towpath_connector_kit::SettingError;
use towpath_http_client::{Credentials, Proxy, ProxyServer, RequestTrace, Tls, Verification, read_body};

use crate::addresses::AddressFilter;
use crate::retry;
use crate::settings::{Values, split};
use crate::template::http_url;

/// The maximum bytes of a body kept for a report record, which must fit Kafka's default 1 MB limit even after escaping.
pub(crate) const MAX_KEPT_BYTES: usize = 64 * 1024;
const MAX_REDIRECTS: usize = 5;
/// The maximum number of configured headers. Most servers reject requests with more.
const MAX_HEADERS: usize = 100;

#[derive(Clone)]
pub(crate) struct Response {
    pub(crate) status: StatusCode,
    pub(crate) retry_after: Option<Duration>,
    pub(crate) body: String,
}

pub(crate) fn build(values: &Values<'_>) -> Result<Client, SettingError> {
    let aiven_timeout = Duration::from_secs(values.long("http.timeout").unsigned_abs());
    let timeout = |key| values.flavour.pick(values.duration_ms(key), aiven_timeout);
    let mut builder = towpath_http_client::builder(&tls(values)?, &proxy(values)?)?
        .connect_timeout(timeout("http.connect.timeout.ms"))
        .timeout(timeout("http.request.timeout.ms"))
        .redirect(same_origin_redirects())
        .referer(false);
    // The HTTP library cannot preserve the case of header names, and some servers are case-sensitive. Send Title-Case
    // unless all names are configured in lower case.
    if !has_only_lowercase_names(values) {
        builder = builder.http1_title_case_headers();
    }

    let filter = AddressFilter::read(values)?;
    if filter.is_active() {
        builder = builder.dns_resolver(Arc::new(filter));
    }

    builder.build().map_err(|cause| {
        SettingError::new(
            values.flavour.url_key(),
            format!("cannot be used: {}", Chain(&cause)),
        )
    })
}

/// Whether at least one header is configured and all header names are in lower case.
fn has_only_lowercase_names(values: &Values<'_>) -> bool {
    let split = ["headers", "sensitive.headers"].map(|key| split(values, key, "header.separator"));
    let lists = ["http.headers.additional", "headers.from.record"].map(|key| values.list(key));
    let entries = split
        .into_iter()
        .flatten()
        .chain(lists.into_iter().flatten().map(String::as_str));
    let names: String = entries.filter_map(|entry| entry.split(':').next()).collect();
    !names.is_empty() && !names.contains(char::is_uppercase)
}

/// Sends a request and reads the response. Errors omit the URL, whose path can contain a secret or record data.
pub(crate) async fn exchange(
    request: RequestBuilder,
    trace: Option<RequestTrace<'_>>,
) -> reqwest::Result<Response> {
    let sent = towpath_http_client::send(request, trace).await;
    let mut response = sent.map_err(reqwest::Error::without_url)?;
    let mut body = Vec::new();
    // Only the status determines success, so a truncated body is not an error.
    read_body(&mut response, &mut body, MAX_KEPT_BYTES).await.ok();
    body.truncate(MAX_KEPT_BYTES);
    Ok(Response {
        status: response.status(),
        retry_after: response
            .headers()
            .get(RETRY_AFTER)
            .and_then(|value| retry::after(value.to_str().ok()?)),
        body: String::from_utf8_lossy(&body).into_owned(),
    })
}

/// Parses the entries of `key`, each `Name: value`.
pub(crate) fn headers(key: &str, entries: &[impl AsRef<str>]) -> Result<HeaderMap, SettingError> {
    if entries.len() > MAX_HEADERS {
        return Err(SettingError::new(
            key,
            format!("may have at most {MAX_HEADERS} headers"),
        ));
    }

    let mut headers = HeaderMap::new();
    for entry in entries
        .iter()
        .map(|entry| entry.as_ref().trim())
        .filter(|entry| !entry.is_empty())
    {
        let (name, value) = entry
            .split_once(':')
            .ok_or_else(|| SettingError::new(key, "must have each header as `Name: value`"))?;
        let is_persistence = name.trim().eq_ignore_ascii_case(CONNECTION.as_str())
            && ["close", "keep-alive"]
                .iter()
                .any(|word| value.trim().eq_ignore_ascii_case(word));
        let name = if is_persistence {
            CONNECTION
        } else {
            header_name(key, name)?
        };
        headers.append(name, header_value(key, value)?);
    }
    Ok(headers)
}

pub(crate) fn header_name(key: &str, name: &str) -> Result<HeaderName, SettingError> {
    match HeaderName::try_from(name.trim()) {
        Ok(name) if [CONNECTION, CONTENT_LENGTH, TRANSFER_ENCODING].contains(&name) => {
            Err(SettingError::new(
                key,
                format!("has `{name}`, which the connector sets itself; remove it"),
            ))
        }
        Ok(name) => Ok(name),
        Err(_) => Err(SettingError::new(
            key,
            "has a header name that is not valid; use letters, digits and `-`",
        )),
    }
}

pub(crate) fn header_value(key: &str, value: &str) -> Result<HeaderValue, SettingError> {
    let mut value = HeaderValue::try_from(value.trim())
        .map_err(|_| SettingError::new(key, "must not have line breaks or other control characters"))?;
    value.set_sensitive(true);
    Ok(value)
}

/// Follows only same-origin 307 and 308 redirects, so records and credentials reach only the configured server. Other
/// redirects would turn the request into a GET without the records, which would then count as delivered.
fn same_origin_redirects() -> Policy {
    Policy::custom(|attempt| {
        let keeps_body = matches!(attempt.status().as_u16(), 307 | 308);
        let is_same_origin = attempt
            .previous()
            .first()
            .is_some_and(|url| url.origin() == attempt.url().origin());
        if keeps_body && is_same_origin && attempt.previous().len() <= MAX_REDIRECTS {
            attempt.follow()
        } else {
            attempt.stop()
        }
    })
}

/// Rejects a URL whose host is disallowed by the worker or by the connector's configuration.
pub(crate) fn check_host(values: &Values<'_>, key: &str, url: &str) -> Result<(), SettingError> {
    let url = http_url(url).map_err(|rest| SettingError::new(key, rest))?;
    AddressFilter::read(values)?
        .check_literal(url.host_str().unwrap_or_default())
        .map_err(|error| SettingError::new(key, format!("cannot be used: {error}")))?;
    towpath_http_client::check_host(key, &url)
}

fn proxy(values: &Values<'_>) -> Result<Proxy, SettingError> {
    const HOST: &str = "http.proxy.host";
    const PORT: &str = "http.proxy.port";
    let Some(host) = values.optional(HOST) else {
        return Ok(Proxy::Direct);
    };
    let Ok(port @ 1..) = values.text(PORT).parse::<u16>() else {
        return Err(SettingError::new(PORT, "must be a number from 1 to 65535"));
    };
    let user = values.optional("http.proxy.user");
    let server = ProxyServer {
        host_key: HOST,
        host: host.to_owned(),
        port: port.into(),
        credentials: user.map(|user| Credentials::new(user, values.text("http.proxy.password"))),
    };
    check_host(values, HOST, server.url()?.as_str())?;
    Ok(Proxy::Server(server))
}

fn tls(values: &Values<'_>) -> Result<Tls, SettingError> {
    let prefix = values.flavour.tls_prefix();
    let verification = if values.flag("http.ssl.trust.all.certs") {
        Verification::Off
    } else if values.is(&format!("{prefix}ssl.endpoint.identification.algorithm"), "") {
        Verification::WithoutHostName
    } else {
        Verification::Full
    };
    Tls::read(prefix, |key| values.optional(key), verification)
}
