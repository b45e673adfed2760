//! HTTP requests to an identity provider: over TLS unless it is on this host, and limited in time and size.

use std::path::PathBuf;
use std::time::Duration;

use reqwest::redirect::Policy;
use reqwest::{Client, Response, Url};
use towpath_transport::{ClientAuth, PemFile, PemFiles};
use towpath_types::{Chain, SettingError};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_RESPONSE_BYTES: usize = 1024 * 1024;

pub(super) fn is_https(url: &Url) -> bool {
    url.scheme() == "https"
}

pub(super) fn is_local_http(url: &Url) -> bool {
    url.scheme() == "http" && matches!(url.host_str(), Some("localhost" | "127.0.0.1" | "[::1]"))
}

/// Parses the URL in a setting, and rejects one that would use a network without TLS.
pub(super) fn secure_url(setting: &str, text: &str) -> Result<Url, SettingError> {
    let url = Url::parse(text).ok();
    url.filter(|url| is_https(url) || is_local_http(url))
        .ok_or_else(|| SettingError::new(setting, "must be an https URL, or an http URL of localhost"))
}

/// Builds a client for the provider at `url`.
pub(super) fn build(url: &Url, ca_file: Option<PathBuf>, redirects: Policy) -> Result<Client, SettingError> {
    let tls = PemFiles {
        authorities: ca_file.map(|file| PemFile::new("oidc.ca_file", file)),
        ..PemFiles::default()
    }
    .load(ClientAuth::None)?;
    let mut client = Client::builder()
        .tls_backend_preconfigured(tls.client_config())
        .redirect(redirects)
        .timeout(REQUEST_TIMEOUT);
    if !is_https(url) {
        client = client.no_proxy();
    }
    client
        .build()
        .map_err(|error| SettingError::new("oidc", format!("cannot be used: {}", Chain(&error))))
}

pub(super) async fn read_body(mut response: Response) -> Result<Vec<u8>, tower::BoxError> {
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await? {
        body.extend_from_slice(&chunk);
        if body.len() > MAX_RESPONSE_BYTES {
            return Err(std::io::Error::other("the answer is longer than 1 MB").into());
        }
    }
    Ok(body)
}
