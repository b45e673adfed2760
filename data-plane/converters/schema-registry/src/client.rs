//! The HTTP client for the schema registry: URL failover, authentication, retries and error classification.

mod authorization;
mod build;
mod error;
mod redirect;

pub(crate) use error::RegistryError;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use rand::RngExt;
use reqwest::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE};
use reqwest::{Method, Response, StatusCode};
use serde::de::DeserializeOwned;
use towpath_connect::Result;
use towpath_connector_kit::{Backoff, Jitter};
use towpath_http_client::read_body;
use url::Url;

use crate::settings::Connection;

const MEDIA_TYPE: &str = "application/vnd.schemaregistry.v1+json";
/// The maximum response size. Registries accept schemas of about a megabyte, but responses with resolved references can
/// be larger.
const MAX_RESPONSE_BYTES: usize = 32 << 20;

#[derive(Clone, Debug)]
pub(crate) struct Request<'a> {
    pub(crate) method: Method,
    /// The path segments, which may contain any characters.
    pub(crate) path: &'a [&'a str],
    pub(crate) query: &'a [(&'a str, &'a str)],
    /// The JSON body, or an empty string for none.
    pub(crate) body: &'a str,
    /// The media type of the body and of the expected response.
    pub(crate) media_type: &'a str,
    pub(crate) headers: &'a [(&'a str, &'a str)],
}

impl<'a> Request<'a> {
    pub(crate) fn get(path: &'a [&'a str], query: &'a [(&'a str, &'a str)]) -> Self {
        Self {
            method: Method::GET,
            path,
            query,
            body: "",
            media_type: MEDIA_TYPE,
            headers: &[],
        }
    }
}

/// The client for all requests of a converter. Connections are pooled and kept alive.
#[derive(Debug)]
pub(crate) struct Client {
    http: reqwest::Client,
    connection: Connection,
    /// The index of the URL that responded most recently.
    current: AtomicUsize,
}

impl Client {
    /// # Errors
    /// `Config` if the TLS, proxy or header settings are invalid.
    pub(crate) fn new(connection: Connection) -> Result<Self> {
        let first = if connection.randomize_urls {
            rand::rng().random_range(0..connection.urls.len().max(1))
        } else {
            0
        };
        Ok(Self {
            http: build::http(&connection)?,
            connection,
            current: AtomicUsize::new(first),
        })
    }

    /// Like [`Client::fetch`], for a JSON response.
    ///
    /// # Errors
    /// The error from the last attempt, or `Unusable` if the response is not a `T`.
    pub(crate) async fn ask<T: DeserializeOwned>(&self, request: Request<'_>) -> Result<T, RegistryError> {
        let body = self.fetch(request).await?;
        serde_json::from_slice(&body).map_err(|cause| {
            RegistryError::Unusable(format!(
                "returned an invalid response ({cause}); check the path in `schema.registry.url`"
            ))
        })
    }

    /// Sends the request to each URL in turn until one responds. If none does, retries them all with backoff, up to
    /// `max.retries` times.
    ///
    /// # Errors
    /// The error from the last attempt.
    pub(crate) async fn fetch(&self, request: Request<'_>) -> Result<Vec<u8>, RegistryError> {
        let max_wait = self.connection.longest_wait.min(Duration::from_secs(86_400));
        let mut backoff = Backoff::new(self.connection.first_wait, max_wait).with_jitter(Jitter::Full);
        let mut has_new_token = false;
        loop {
            let error = match self.ask_each(&request).await {
                Err(error) if error.is_transient() => error,
                // Retry once with a new token: the old one may have just expired, or the registry's clock may be ahead.
                Err(error)
                    if error.is_unauthorized() && self.connection.login.is_renewable() && !has_new_token =>
                {
                    has_new_token = true;
                    continue;
                }
                outcome => return outcome,
            };
            if backoff.attempts() >= self.connection.max_retries {
                return Err(error);
            }
            tokio::time::sleep(backoff.next_wait()).await;
        }
    }

    /// Whether the registry is Apicurio, judging by the path of its Confluent-compatible API.
    pub(crate) fn is_apicurio(&self) -> bool {
        let mut urls = self.connection.urls.iter();
        urls.all(|url| url.path().contains("/apis/ccompat/"))
    }

    /// Waits before retrying a lookup that should have succeeded. Returns `false` without waiting if `max.retries` is
    /// 0.
    pub(crate) async fn wait_before_retry(&self) -> bool {
        let may = self.connection.max_retries > 0;
        if may {
            tokio::time::sleep(self.connection.first_wait / 2).await;
        }
        may
    }

    async fn ask_each(&self, request: &Request<'_>) -> Result<Vec<u8>, RegistryError> {
        let count = self.connection.urls.len();
        let first = self.current.load(Ordering::Relaxed);
        let mut outcome = Err(RegistryError::Unusable("has no address".to_owned()));
        for turn in 0..count {
            let index = first.wrapping_add(turn) % count;
            outcome = self.ask_at(index, request).await;
            match &outcome {
                Err(error) if error.is_transient() => {}
                Ok(_) | Err(_) => {
                    self.current.store(index, Ordering::Relaxed);
                    break;
                }
            }
        }
        outcome
    }

    async fn ask_at(&self, index: usize, request: &Request<'_>) -> Result<Vec<u8>, RegistryError> {
        let base = &self.connection.urls[index];
        let response = self.send(index, request).await?;
        let status = response.status();
        let body = read(base, response).await?;
        if status == StatusCode::UNAUTHORIZED {
            self.connection.login.forget_token().await;
        }
        if !status.is_success() || status == StatusCode::NO_CONTENT {
            return Err(RegistryError::from_response(base, status, &body).with_url_hint(base));
        }
        Ok(body)
    }

    /// Sends a request to the URL at `index`. Redirects are followed here, because reqwest's own handling would turn a
    /// POST into a GET and forward custom headers.
    async fn send(&self, index: usize, request: &Request<'_>) -> Result<Response, RegistryError> {
        let base = &self.connection.urls[index];
        let authorization = self.connection.login.header(index, &self.http).await?;
        let has_secrets = authorization.is_some() || !self.connection.headers.is_empty();
        let mut url = address(base, request)?;

        for _ in 0..=redirect::MAX_REDIRECTS {
            let mut builder = self
                .http
                .request(request.method.clone(), url)
                .header(ACCEPT, request.media_type)
                .timeout(self.read_timeout());
            for (name, value) in request.headers {
                builder = builder.header(*name, *value);
            }
            if let Some(authorization) = &authorization {
                builder = builder.header(AUTHORIZATION, authorization);
            }
            if !request.body.is_empty() {
                builder = builder
                    .header(CONTENT_TYPE, request.media_type)
                    .body(request.body.to_owned());
            }

            let response = builder
                .send()
                .await
                .map_err(|error| RegistryError::from_reqwest(base, error))?;

            let Some(target) = redirect::target(&response) else {
                return Ok(response);
            };
            redirect::check(response.url(), &target, has_secrets)?;
            url = target;
        }
        Err(RegistryError::Unusable(format!(
            "at {base} redirects more than {} times; check `schema.registry.url`",
            redirect::MAX_REDIRECTS
        )))
    }

    /// Returns the request timeout. As in Java, 0 means no limit.
    fn read_timeout(&self) -> Duration {
        match self.connection.read_timeout {
            Duration::ZERO => Duration::from_secs(86_400),
            timeout => timeout.saturating_add(self.connection.connect_timeout),
        }
    }
}

fn address(base: &Url, request: &Request<'_>) -> Result<Url, RegistryError> {
    let mut url = base.clone();
    url.path_segments_mut()
        .map_err(|()| RegistryError::Unusable("has no path".to_owned()))?
        .pop_if_empty()
        .extend(request.path);
    if !request.query.is_empty() {
        url.query_pairs_mut().extend_pairs(request.query);
    }
    Ok(url)
}

/// Reads the response body, failing if it exceeds the size limit.
async fn read(base: &Url, mut response: Response) -> Result<Vec<u8>, RegistryError> {
    let mut body = Vec::new();
    read_body(&mut response, &mut body, MAX_RESPONSE_BYTES)
        .await
        .map_err(|error| RegistryError::from_reqwest(base, error))?;
    if body.len() > MAX_RESPONSE_BYTES {
        return Err(RegistryError::Unusable(format!(
            "returned a response of more than {MAX_RESPONSE_BYTES} bytes"
        )));
    }
    Ok(body)
}
