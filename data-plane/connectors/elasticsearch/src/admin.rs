//! Sends the requests other than a task's bulk writes, such as creating or reading an index. If the search engine is
//! unavailable, they return a `Retriable` error instead of waiting, so that the task can still be stopped.

use std::sync::Arc;
use std::time::Duration;

use reqwest::Method;
use towpath_connect::{ConnectorError, Result};

use crate::client::{Body, Client, HttpResponse, Request, TransportError, rejection_error};
use crate::config::Connection;
use crate::reason::EngineError;
use crate::retry::{Retries, RetryCause};

/// Creating an index takes longer than writing to one.
const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, Debug)]
pub(crate) struct Admin {
    client: Arc<Client>,
    max_retries: u32,
    retry_backoff: Duration,
}

impl Admin {
    pub(crate) fn new(client: Arc<Client>, connection: &Connection) -> Self {
        Self {
            client,
            max_retries: connection.max_retries,
            retry_backoff: connection.retry_backoff,
        }
    }

    pub(crate) async fn ask(
        &self,
        method: &Method,
        path: &str,
        body: Option<&serde_json::Value>,
    ) -> Result<HttpResponse> {
        let body = body.map(ToString::to_string);
        let body = body.as_ref().map(|body| Body::Json(body.as_bytes()));
        self.send(method, path, body.unwrap_or(Body::None)).await
    }

    /// Sends one request and retries internal server errors. The response may still be a rejection.
    pub(crate) async fn send(&self, method: &Method, path: &str, body: Body<'_>) -> Result<HttpResponse> {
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
pub(crate) fn encoded(name: &str) -> String {
    url::form_urlencoded::byte_serialize(name.as_bytes())
        .collect::<String>()
        .replace('+', "%20")
}
