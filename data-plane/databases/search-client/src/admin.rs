//! Sends single requests, such as creating or reading an index. If the search engine is unavailable, a request returns
//! a `Retriable` error instead of waiting, so that the task can still be stopped.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use reqwest::Method;
use towpath_connect::{ConnectorError, Result};

use crate::client::{Body, Client, HttpResponse, Request, TransportError, rejection_error};
use crate::config::Connection;
use crate::reason::EngineError;
use crate::retry::{Retries, RetryCause};

/// The timeout of each request. It is generous, because creating an index can be slow.
const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, Debug)]
pub struct Admin {
    client: Arc<Client>,
    max_retries: u32,
    retry_backoff: Duration,
    /// Set once the server has rejected `preference=_primary`, as Elasticsearch and early OpenSearch versions do.
    refuses_preference: Arc<AtomicBool>,
}

impl Admin {
    pub fn new(client: Arc<Client>, connection: &Connection) -> Self {
        Self {
            client,
            max_retries: connection.max_retries,
            retry_backoff: connection.retry_backoff,
            refuses_preference: Arc::default(),
        }
    }

    pub async fn request(
        &self,
        method: &Method,
        path: &str,
        body: Option<&serde_json::Value>,
    ) -> Result<HttpResponse> {
        let body = body.map(ToString::to_string);
        let body = body.as_ref().map(|body| Body::Json(body.as_bytes()));
        self.send(method, path, body.unwrap_or(Body::None)).await
    }

    /// Sends a search or a count to the primary shards, if the search engine allows that. Replicas are avoided because,
    /// with OpenSearch's segment replication, they lag even after a refresh.
    pub async fn search(&self, path: &str, body: Option<&serde_json::Value>) -> Result<HttpResponse> {
        let method = body.map_or(Method::GET, |_| Method::POST);
        if !self.refuses_preference.load(Ordering::Relaxed) {
            let separator = if path.contains('?') { '&' } else { '?' };
            let preferring = format!("{path}{separator}preference=_primary");
            let answer = self.request(&method, &preferring, body).await?;
            let reason = || EngineError::from_body(&answer.body).reason.to_lowercase();
            if answer.status != 400 || !reason().split([' ', '[', ']']).any(|word| word == "preference") {
                return Ok(answer);
            }
            self.refuses_preference.store(true, Ordering::Relaxed);
        }
        self.request(&method, path, body).await
    }

    /// Sends one request and retries internal server errors. The response may still be a rejection.
    pub async fn send(&self, method: &Method, path: &str, body: Body<'_>) -> Result<HttpResponse> {
        let request = Request {
            method,
            path,
            body,
            timeout: TIMEOUT,
            trace: None,
        };

        let mut retries = Retries::new(self.max_retries, self.retry_backoff);
        loop {
            let answer = self.client.send(request).await;
            let answer = answer.map_err(TransportError::into_error)?;
            if (200..=299).contains(&answer.status) {
                return Ok(answer);
            }

            let error = EngineError::from_body(&answer.body);
            if matches!(answer.status, 429 | 502..=504) || error.is_full_disk() {
                return Err(ConnectorError::retriable(format!(
                    "the search engine cannot prepare or read an index at the moment; it responded with status {}: {error}",
                    answer.status
                )));
            }
            if !(500..=599).contains(&answer.status) {
                return Ok(answer);
            }

            let Some(wait) = retries.next_wait(RetryCause::ServerError) else {
                return Err(rejection_error("preparing or reading an index", &answer));
            };
            tokio::time::sleep(wait).await;
        }
    }
}

/// Percent-encodes a name for use in a URL path.
pub fn encoded(name: &str) -> String {
    url::form_urlencoded::byte_serialize(name.as_bytes())
        .collect::<String>()
        .replace('+', "%20")
}
