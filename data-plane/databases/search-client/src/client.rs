//! The HTTP client for the search engine: URL selection, authentication and error classification.

mod error;

pub use error::TransportError;

use std::io::Write;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use flate2::Compression;
use flate2::write::GzEncoder;
use reqwest::Method;
use reqwest::header::{CONTENT_ENCODING, CONTENT_TYPE};
use towpath_connect::error::Chain;
use towpath_connect::{ConnectorError, Result};
use towpath_http_client::{RequestTrace, check_host};
use tracing::{info, warn};
use url::Url;

use crate::config::Connection;
use crate::login::Login;
use crate::reason::{EngineError, TOO_MANY_FIELDS};

/// The log target. It is named after the connector plugin, because users set the log level under that name.
const LOGGER: &str = "towpath_elasticsearch::client";

#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    pub method: &'a Method,
    /// The URL path, which must start with `/`.
    pub path: &'a str,
    pub body: Body<'a>,
    /// The timeout for the whole request, including reading the response.
    pub timeout: Duration,
    pub trace: Option<RequestTrace<'a>>,
}

#[derive(Clone, Copy, Debug)]
pub enum Body<'a> {
    None,
    Json(&'a [u8]),
    /// Newline-delimited JSON.
    Lines(&'a [u8]),
}

/// An HTTP response from the search engine, with any status.
#[derive(Debug)]
pub struct HttpResponse {
    pub status: u16,
    pub body: Vec<u8>,
    /// The advice to show the user if the status is 401 or 403.
    pub login_advice: &'static str,
}

/// The client for all requests of a task. Connections are pooled and kept alive.
#[derive(Debug)]
pub struct Client {
    http: reqwest::Client,
    urls: Vec<Url>,
    login: Login,
    compression: bool,
    /// The round-robin counter that selects the next URL.
    next_url: AtomicUsize,
    /// When the search engine became unreachable. This is a std mutex because it is never held across an await.
    unreachable_since: Mutex<Option<Instant>>,
}

impl Client {
    /// # Errors
    /// `Config` if the TLS or proxy settings are invalid.
    pub fn new(connection: &Connection) -> Result<Self> {
        for url in &connection.urls {
            check_host("connection.url", url)?;
        }
        let http = towpath_http_client::builder(&connection.tls, &connection.proxy)?
            .connect_timeout(connection.connect_timeout)
            .pool_idle_timeout(connection.idle_timeout)
            .gzip(connection.compression)
            .build()
            .map_err(|cause| ConnectorError::config("cannot create the HTTP client").with_source(cause))?;
        Ok(Self {
            http,
            urls: connection.urls.clone(),
            login: connection.login.clone(),
            compression: connection.compression,
            next_url: AtomicUsize::new(0),
            unreachable_since: Mutex::new(None),
        })
    }

    /// Sends the request to each URL in turn until one responds.
    ///
    /// # Errors
    /// The last URL's error if none is reachable.
    pub async fn send(&self, request: Request<'_>) -> Result<HttpResponse, TransportError> {
        let first = self.next_url.fetch_add(1, Ordering::Relaxed);
        let mut outcome = Err(TransportError::no_address());
        for turn in 0..self.urls.len() {
            let url = &self.urls[(first.wrapping_add(turn)) % self.urls.len()];
            outcome = self.send_to(url, request).await;
            match &outcome {
                Err(failure) if failure.is_transient() => {}
                Ok(_) | Err(_) => break,
            }
        }
        self.log_reachability(&outcome);
        outcome
    }

    /// Sends the request to one specific URL.
    pub async fn send_to(&self, url: &Url, request: Request<'_>) -> Result<HttpResponse, TransportError> {
        let address = format!("{}{}", url.as_str().trim_end_matches('/'), request.path);
        let mut address = Url::parse(&address).map_err(|_| TransportError::no_address())?;

        let (kind, body) = match request.body {
            Body::None => ("", &[][..]),
            Body::Json(body) => ("application/json", body),
            Body::Lines(body) => ("application/x-ndjson", body),
        };
        let is_compressed = self.compression && !body.is_empty();
        let body = if is_compressed { gzip(body) } else { body.to_vec() };

        let headers = self.login.headers(request.method, &mut address, &body).await;
        let headers = headers.map_err(|error| TransportError::Login {
            message: format!("cannot sign the request for AWS: {error}"),
            is_transient: error.is_transient,
        })?;

        let mut builder = self
            .http
            .request(request.method.clone(), address)
            .headers(headers)
            .timeout(request.timeout);
        if is_compressed {
            builder = builder.header(CONTENT_ENCODING, "gzip");
        }
        if !body.is_empty() {
            builder = builder.header(CONTENT_TYPE, kind).body(body);
        }

        let failure = |error| TransportError::from_reqwest(shown(url), error);
        let sent = towpath_http_client::send(builder, request.trace).await;
        let response = sent.map_err(failure)?;
        let mut status = response.status().as_u16();
        let body = response.bytes().await.map_err(failure)?.to_vec();

        if status == 403 {
            let error = EngineError::from_body(&body);
            // Amazon OpenSearch Service reports throttling with status 403 as well as 429.
            if error.kind.is_empty() && error.reason.contains("Request throttled") {
                status = 429;
            } else if matches!(self.login, Login::Aws { .. }) && error.is_expired_signature() {
                return Err(TransportError::Login {
                    message: format!(
                        "AWS rejected the signature: {error}; renew the AWS credentials, or correct the worker's clock"
                    ),
                    is_transient: true,
                });
            }
        }

        Ok(HttpResponse {
            status,
            body,
            login_advice: self.login.advice(),
        })
    }

    pub fn urls(&self) -> &[Url] {
        &self.urls
    }

    /// Logs once when the search engine becomes unreachable and once when it recovers.
    fn log_reachability(&self, outcome: &Result<HttpResponse, TransportError>) {
        let mut unreachable_since = self
            .unreachable_since
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        match outcome {
            Err(failure) if failure.is_transient() && unreachable_since.is_none() => {
                *unreachable_since = Some(Instant::now());
                warn!(target: LOGGER, error = %Chain(failure), "the search engine cannot be reached; waiting for it");
            }
            Ok(_) => {
                if let Some(since) = unreachable_since.take() {
                    let elapsed_ms = u64::try_from(since.elapsed().as_millis()).unwrap_or(u64::MAX);
                    info!(target: LOGGER, elapsed_ms, "the search engine can be reached again");
                }
            }
            Err(_) => {}
        }
    }
}

/// Formats a URL for display, without its user name, password and query.
pub fn shown(url: &Url) -> String {
    let mut url = url.clone();
    // Both calls fail only for URLs without a host, which cannot contain a password.
    url.set_username("").ok();
    url.set_password(None).ok();
    // Hide the URL if it still contains `@`. A password with an unencoded `/`, `?` or `#` is parsed as part of the
    // path, and would be shown.
    if url.as_str().contains('@') {
        return format!("{}://[hidden, because `@` follows the host]", url.scheme());
    }
    url.set_query(None);
    url.as_str().trim_end_matches('/').to_owned()
}

fn gzip(body: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::with_capacity(body.len() / 4), Compression::fast());
    encoder
        .write_all(body)
        .and_then(|()| encoder.finish())
        .expect("writing into memory does not go wrong")
}

/// Builds the error for a response that permanently rejects a request, including the search engine's reason.
pub fn rejection_error(what: &str, answer: &HttpResponse) -> ConnectorError {
    let why = match EngineError::from_body(&answer.body).to_string() {
        why if why.is_empty() => why,
        why => format!(": {why}"),
    };
    let message = format!("{what} was refused with status {}{why}", answer.status);
    match answer.status {
        401 | 403 if !why.contains("cluster_block_exception") => {
            ConnectorError::external(format!("{message}; {}", answer.login_advice))
        }
        _ if why.contains(TOO_MANY_FIELDS) => ConnectorError::external(format!(
            "{message}; raise the index setting `index.mapping.total_fields.limit`"
        )),
        _ => ConnectorError::external(message),
    }
}
