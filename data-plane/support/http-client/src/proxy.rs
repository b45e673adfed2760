//! Chooses whether a client's requests go through an HTTP proxy.

use reqwest::{ClientBuilder, Url};
use towpath_connector_kit::SettingError;

use crate::{Credentials, check_host};

/// How a client reaches its servers.
#[derive(Clone, Debug)]
pub enum Proxy {
    /// Connects directly. Like Java's HTTP clients, this ignores the proxy environment variables.
    Direct,
    /// Uses `HTTPS_PROXY`, `HTTP_PROXY`, `ALL_PROXY` and `NO_PROXY`, unless the caller adds a proxy to the builder.
    Environment,
    Server(ProxyServer),
}

/// An HTTP proxy from a connector's configuration.
#[derive(Clone, Debug)]
pub struct ProxyServer {
    /// The name of the setting that `host` came from, for error messages.
    pub host_key: &'static str,
    pub host: String,
    pub port: i64,
    pub credentials: Option<Credentials>,
}

impl Proxy {
    pub(crate) fn apply(&self, builder: ClientBuilder) -> Result<ClientBuilder, SettingError> {
        let server = match self {
            Self::Direct => return Ok(builder.no_proxy()),
            Self::Environment => return Ok(builder),
            Self::Server(server) => server,
        };
        let url = server.url()?;
        check_host(server.host_key, &url)?;
        let proxy = reqwest::Proxy::all(url).map_err(|_| server.invalid_address())?;
        Ok(builder.proxy(match &server.credentials {
            // Set the header directly, because `basic_auth` would percent-decode the user and the password.
            Some(credentials) => proxy.custom_http_auth(credentials.basic_header()),
            None => proxy,
        }))
    }
}

impl ProxyServer {
    /// # Errors
    /// If the host and port do not form an address.
    pub fn url(&self) -> Result<Url, SettingError> {
        let url = Url::parse(&format!("http://{}:{}", self.host, self.port)).ok();
        url.filter(|_| !self.host.contains('/'))
            .ok_or_else(|| self.invalid_address())
    }

    fn invalid_address(&self) -> SettingError {
        let rest =
            "must be a host name without a scheme or port, and the proxy's port must be from 1 to 65535";
        SettingError::new(self.host_key, rest)
    }
}
