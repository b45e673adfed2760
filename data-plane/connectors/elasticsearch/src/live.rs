//! Validates a configuration against the live search engine before a connector is created.

use std::time::Duration;

use reqwest::Method;
use towpath_connect::error::Chain;
use towpath_search_client::client::{Body, Client, HttpResponse, Request, TransportError, shown};
use towpath_search_client::login::Login;
use towpath_search_client::reason::EngineError;

use crate::config::Settings;

/// The time limit for the whole check, which runs while a user waits.
const DEADLINE: Duration = Duration::from_secs(8);
/// The first Elasticsearch version that supports data streams.
const DATA_STREAMS_SINCE: (u32, u32) = (7, 9);

/// A validation error and the keys it applies to.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ValidationError {
    pub(crate) keys: Vec<&'static str>,
    pub(crate) message: String,
}

impl ValidationError {
    fn new(keys: &[&'static str], message: impl Into<String>) -> Self {
        Self {
            keys: keys.to_vec(),
            message: message.into(),
        }
    }
}

/// Checks that the search engine is reachable, accepts the credentials, and supports data streams if they are
/// configured.
pub(crate) async fn check(settings: &Settings) -> Result<(), ValidationError> {
    let client = Client::new(&settings.connection)
        .map_err(|error| ValidationError::new(&["connection.url"], Chain(&error).to_string()))?;
    match tokio::time::timeout(DEADLINE, ask_each(&client, settings)).await {
        Ok(outcome) => outcome,
        Err(_elapsed) => Err(ValidationError::new(
            &["connection.url"],
            format!(
                "the search engine did not answer within {} s; check the addresses",
                DEADLINE.as_secs()
            ),
        )),
    }
}

/// Tries each URL in turn. One working URL is enough, since the others may be temporarily down.
async fn ask_each(client: &Client, settings: &Settings) -> Result<(), ValidationError> {
    let request = Request {
        method: &Method::GET,
        path: "/",
        body: Body::None,
        timeout: settings.connection.read_timeout.min(DEADLINE),
        trace: None,
    };

    let mut unreachable = Vec::new();
    for url in client.urls() {
        match client.send_to(url, request).await {
            Ok(answer) => return judge(&shown(url), &answer, settings),
            Err(TransportError::Login { message, .. }) => {
                return Err(ValidationError::new(settings.connection.login.keys(), message));
            }
            Err(failure) if failure.is_untrusted() => return Err(untrusted(&failure)),
            Err(failure) => unreachable.push(Chain(&failure).to_string()),
        }
    }

    Err(ValidationError::new(
        &["connection.url"],
        format!(
            "{}; check the addresses and that the search engine is running",
            unreachable.join("; ")
        ),
    ))
}

fn untrusted(failure: &TransportError) -> ValidationError {
    ValidationError::new(
        &["connection.url"],
        format!("{}; add the CA that signed it to the trust store", Chain(failure)),
    )
}

fn judge(address: &str, answer: &HttpResponse, settings: &Settings) -> Result<(), ValidationError> {
    let login = &settings.connection.login;
    let error = EngineError::from_body(&answer.body);
    let rejected = |problem: &str| {
        Err(ValidationError::new(
            login.keys(),
            format!("{address} {problem}; {}", login.advice()),
        ))
    };

    match (answer.status, login) {
        (403, Login::Aws { .. }) if error.is_wrong_signature() => {
            rejected(&format!("rejected the signature: {error}"))
        }
        // 403 means that the user is authenticated but may not read `/`, which the connector does not need.
        (200..=299 | 403, _) => version(answer, settings),
        // OpenSearch Serverless has no `/`.
        (404, _) if login.is_aoss() => Ok(()),
        (401, Login::None) => rejected("requires authentication"),
        (401, Login::Basic(basic)) => rejected(&format!(
            "rejected the login of user `{}` with this password",
            basic.user
        )),
        (401, _) => rejected(&format!("rejected the login: {error}")),
        (status, _) => Err(ValidationError::new(
            &["connection.url"],
            format!(
                "{address} answered with status {status}; check that this is the address of a search engine that is ready"
            ),
        )),
    }
}

fn version(answer: &HttpResponse, settings: &Settings) -> Result<(), ValidationError> {
    if !settings.naming.uses_data_streams() {
        return Ok(());
    }
    let body: serde_json::Value = serde_json::from_slice(&answer.body).unwrap_or_default();
    let version = &body["version"];
    // Skip the version check for OpenSearch, because every release supports data streams.
    if version["distribution"] == "opensearch" {
        return Ok(());
    }
    let number = version["number"].as_str().unwrap_or_default();
    let mut parts = number.split('.').map(|part| part.parse::<u32>().ok());
    match (parts.next().flatten(), parts.next().flatten()) {
        (Some(major), Some(minor)) if (major, minor) < DATA_STREAMS_SINCE => Err(ValidationError::new(
            &["connection.url", "data.stream.type", "data.stream.dataset"],
            format!(
                "Elasticsearch {number} does not support data streams; they require version {}.{} or later",
                DATA_STREAMS_SINCE.0, DATA_STREAMS_SINCE.1
            ),
        )),
        _ => Ok(()),
    }
}
