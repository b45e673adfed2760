//! A blocking client that reads or patches one object.

use std::sync::{Mutex, PoisonError, mpsc};
use std::time::Duration;

use reqwest::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE};
use reqwest::{Client, RequestBuilder, StatusCode};
use serde_json::Value;
use tokio::runtime::{Builder, Handle, Runtime};
use towpath_connect::error::Chain;
use towpath_connect::{ConnectorError, ErrorKind, Result};
use towpath_http_client::{FailureKind, Proxy, read_body};

use crate::object::{Data, ObjectName};
use crate::settings::{self, ApiSettings};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The size limit of a response. Kubernetes limits an object's data to 1 MiB, but JSON escapes can make it several
/// times larger.
const MAX_RESPONSE_BYTES: usize = 8 * 1024 * 1024;

pub(crate) struct Api {
    pub(crate) settings: ApiSettings,
    /// The connection to the API server. Created by the first request, and replaced when the CA changes.
    connection: Mutex<Option<Connection>>,
}

struct Connection {
    ca: Option<String>,
    client: Client,
    /// The Tokio runtime for the requests. Callers either have no runtime or are blocking their own. `None` only during
    /// `drop`.
    runtime: Option<Runtime>,
    handle: Handle,
}

impl Api {
    pub(crate) fn new(settings: ApiSettings) -> Self {
        Self {
            settings,
            connection: Mutex::default(),
        }
    }

    /// Reads an object's data. The error is retriable if the API server is unavailable.
    pub(crate) fn get(&self, object: &ObjectName) -> Result<Data> {
        self.request(object).map_err(|error| {
            ConnectorError::new(error.kind(), format!("cannot read {object}: {}", Chain(&error)))
        })
    }

    fn request(&self, object: &ObjectName) -> Result<Data> {
        let (status, body) = self.send(object, None)?;
        if status != StatusCode::OK {
            return Err(status_error(object, status, &body));
        }

        let server = self.settings.server()?;
        let data = object.kind.parse_data(&body);
        data.ok_or_else(|| {
            ConnectorError::config(format!("the response from {server} is not such an object"))
        })
    }

    /// Reads the object, or applies a JSON merge patch to it. Returns the response's status and body.
    pub(crate) fn send(&self, object: &ObjectName, patch: Option<&Value>) -> Result<(StatusCode, Vec<u8>)> {
        let server = self.settings.server()?;
        let authorization = self.settings.authorization()?;
        let (client, runtime) = self.connect()?;

        let url = format!("{server}{}", object.url_path());
        let request = match patch {
            None => client.get(url),
            Some(patch) => client
                .patch(format!("{url}?fieldManager=towpath"))
                .header(CONTENT_TYPE, "application/merge-patch+json")
                .body(patch.to_string()),
        };
        let mut request = request.header(ACCEPT, "application/json");
        if let Some(authorization) = authorization {
            request = request.header(AUTHORIZATION, authorization);
        }

        let (sender, receiver) = mpsc::sync_channel(1);
        runtime.spawn(async move { sender.send(send(request).await).is_ok() });
        let response = receiver
            .recv()
            .map_err(|_| ConnectorError::retriable("the request was cancelled"))?;
        response.map_err(|cause| {
            let failure = FailureKind::from_error(&cause);
            let message = format!("the Kubernetes API server at {server} {}", failure.description());
            ConnectorError::new(error_kind(failure.is_transient()), message).with_source(cause.without_url())
        })
    }

    fn connect(&self) -> Result<(Client, Handle)> {
        let ca = self.settings.ca()?;
        let mut current = self.connection.lock().unwrap_or_else(PoisonError::into_inner);
        let connection = match current.take().filter(|connection| connection.ca == ca) {
            Some(connection) => connection,
            None => Connection::new(ca)?,
        };
        let connection = current.insert(connection);
        Ok((connection.client.clone(), connection.handle.clone()))
    }
}

impl Connection {
    fn new(ca: Option<String>) -> Result<Self> {
        let failed = || ConnectorError::external("the HTTP client cannot be created");
        let client = towpath_http_client::builder(&settings::tls(ca.as_deref())?, &Proxy::Direct)
            .map_err(|_| failed())?
            .timeout(REQUEST_TIMEOUT)
            .build()
            .map_err(|cause| failed().with_source(cause))?;
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("kubernetes")
            .enable_all()
            .build()
            .map_err(|cause| failed().with_source(cause))?;
        Ok(Self {
            ca,
            client,
            handle: runtime.handle().clone(),
            runtime: Some(runtime),
        })
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        // Shut the runtime down in the background, because dropping it blocks, which panics inside another runtime.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

async fn send(request: RequestBuilder) -> reqwest::Result<(StatusCode, Vec<u8>)> {
    let mut response = request.send().await?;
    let mut body = Vec::new();
    read_body(&mut response, &mut body, MAX_RESPONSE_BYTES).await?;
    Ok((response.status(), body))
}

fn error_kind(is_transient: bool) -> ErrorKind {
    if is_transient {
        ErrorKind::Retriable
    } else {
        ErrorKind::Config
    }
}

/// The message of an error response, in parentheses. For a 403, it names the service account.
pub(crate) fn server_message(body: &[u8]) -> String {
    serde_json::from_slice::<Value>(body)
        .ok()
        .and_then(|status| Some(format!(" ({})", status["message"].as_str()?)))
        .unwrap_or_default()
}

fn status_error(object: &ObjectName, status: StatusCode, body: &[u8]) -> ConnectorError {
    let reason = server_message(body);
    let message = match status {
        StatusCode::NOT_FOUND => "it does not exist".to_owned(),
        StatusCode::FORBIDDEN => format!("access is forbidden{reason}; {}", object.rbac_hint()),
        StatusCode::UNAUTHORIZED => {
            "the Kubernetes API server rejected the token; check the worker's service account".to_owned()
        }
        _ => format!("the Kubernetes API server responded with {status}{reason}"),
    };
    let is_transient = status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS;
    ConnectorError::new(error_kind(is_transient), message)
}
