//! HTTP clients for tests. reqwest's own constructors panic, because no process installs a default rustls provider.

use reqwest::{Client, ClientBuilder, IntoUrl, Response};

/// Returns a builder for a client that trusts the default certificate authorities.
pub fn client_builder() -> ClientBuilder {
    Client::builder().tls_backend_preconfigured(towpath_tls_roots::default_client_config())
}

/// Returns a client with its own connection pool.
pub fn client() -> Client {
    client_builder().build().expect("the default settings are valid")
}

/// Sends a GET request on a new connection.
pub async fn get(url: impl IntoUrl) -> reqwest::Result<Response> {
    client().get(url).send().await
}
