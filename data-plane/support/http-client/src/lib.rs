//! Sets up the HTTP clients of connectors and converters: TLS, proxies and OAuth. Each caller sets its own timeouts,
//! redirects and retries, to match the Java plugin that it reimplements.

mod failure;
pub mod oauth;
mod proxy;
mod tls;
mod traced;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use reqwest::header::HeaderValue;
use reqwest::{ClientBuilder, Response, Url};
use towpath_connect::{Password, hosts};
use towpath_connector_kit::SettingError;

pub use failure::{FailureKind, find_cause};
pub use proxy::{Proxy, ProxyServer};
pub use tls::Tls;
pub use towpath_tls_roots::Verification;
pub use traced::{RequestTrace, send};

/// A user name and password for Basic authentication.
#[derive(Clone, Debug)]
pub struct Credentials {
    pub user: String,
    pub password: Password,
}

impl Credentials {
    pub fn new(user: &str, password: &str) -> Self {
        Self {
            user: user.to_owned(),
            password: Password::new(password),
        }
    }

    /// The value of the `Authorization` header.
    pub fn basic_header(&self) -> HeaderValue {
        let encoded = STANDARD.encode(format!("{}:{}", self.user, self.password.expose()));
        let mut header =
            HeaderValue::try_from(format!("Basic {encoded}")).expect("Base64 is valid in a header");
        header.set_sensitive(true);
        header
    }
}

/// Returns a client builder that follows no redirects, so records and credentials go only to the configured hosts. TLS
/// comes from `tls`, so the builder's own TLS options have no effect.
///
/// # Errors
/// If the proxy's address is invalid, or not on the worker's allowlist.
pub fn builder(tls: &Tls, proxy: &Proxy) -> Result<ClientBuilder, SettingError> {
    let builder = reqwest::Client::builder()
        .user_agent(concat!("towpath/", env!("CARGO_PKG_VERSION")))
        .redirect(reqwest::redirect::Policy::none())
        .tls_backend_preconfigured(tls.client_config());
    proxy.apply(builder)
}

/// Checks the URL in the setting `key` against the worker's `connector.allowed.hosts`.
///
/// # Errors
/// If the worker has an allowlist and the URL's host is not on it.
pub fn check_host(key: &str, url: &Url) -> Result<(), SettingError> {
    hosts::check(url.host_str(), url.port_or_known_default()).map_err(|error| SettingError::new(key, error))
}

/// Appends the response body to `body`, stopping once `body` is longer than `limit` bytes.
///
/// # Errors
/// If the connection breaks or times out. `body` keeps the bytes received so far.
pub async fn read_body(response: &mut Response, body: &mut Vec<u8>, limit: usize) -> reqwest::Result<()> {
    while body.len() <= limit
        && let Some(chunk) = response.chunk().await?
    {
        body.extend_from_slice(&chunk);
    }
    Ok(())
}
