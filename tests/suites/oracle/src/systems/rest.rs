//! A client for the REST API that both systems share.

use std::time::Duration;

use reqwest::Method;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use towpath_types::defaults;

use super::Side;
use crate::Outcome;

/// The request timeout.
const LIMIT: Duration = Duration::from_secs(60);

/// A request, as written in a case table.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Request {
    /// The method and path, such as `GET /connectors`.
    pub(crate) request: String,
    /// A string is sent verbatim, and anything else as JSON.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) body: Option<Json>,
    /// Replaces the default `Content-Type: application/json` header of requests with a body.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) headers: Option<Vec<(String, String)>>,
}

/// A response.
#[derive(Clone, Debug)]
pub(crate) struct Answer {
    pub(crate) status: u16,
    pub(crate) location: Option<String>,
    /// Null if the body is empty, and a string if it is not JSON.
    pub(crate) body: Json,
}

/// The API of one system.
#[derive(Debug)]
pub(crate) struct Rest {
    client: reqwest::Client,
    pub(crate) base: String,
}

impl Rest {
    pub(super) fn new(port: u16) -> Self {
        Self {
            client: towpath_testkit::http::client(),
            base: format!("http://127.0.0.1:{port}"),
        }
    }

    pub(crate) async fn send(&self, request: &Request) -> Outcome<Answer> {
        let (method, path) = request
            .request
            .split_once(' ')
            .unwrap_or(("GET", &request.request));
        let method = Method::from_bytes(method.as_bytes())?;
        let mut builder = self
            .client
            .request(method, format!("{}{path}", self.base))
            .timeout(LIMIT);
        builder = match &request.body {
            None => builder,
            Some(Json::String(text)) => builder.body(text.clone()),
            Some(json) => builder.body(json.to_string()),
        };

        match &request.headers {
            Some(headers) => {
                for (name, value) in headers {
                    builder = builder.header(name, value);
                }
            }
            None if request.body.is_some() => builder = builder.header("Content-Type", "application/json"),
            None => {}
        }

        let response = builder.send().await?;
        let location = response.headers().get("location");
        let location = location
            .and_then(|location| location.to_str().ok())
            .map(str::to_owned);
        let status = response.status().as_u16();
        let text = response.text().await?;
        let body = match text.as_str() {
            "" => Json::Null,
            text => serde_json::from_str(text).unwrap_or_else(|_| text.into()),
        };
        Ok(Answer {
            status,
            location,
            body,
        })
    }

    /// Returns `None` unless the system responds with 200.
    pub(crate) async fn get(&self, path: &str) -> Option<Json> {
        let answer = self.send(&Request::new("GET", path, None)).await.ok()?;
        (answer.status == 200).then_some(answer.body)
    }

    /// Creates a connector. The inner error is the message if it is rejected.
    pub(crate) async fn create(&self, name: &str, config: &Json) -> Outcome<Result<(), String>> {
        let document = json!({ "name": name, "config": config });
        let answer = self
            .send(&Request::new("POST", "/connectors", Some(document)))
            .await?;
        Ok(match answer.status {
            201 => Ok(()),
            status => Err(format!(
                "{status} {}",
                answer.body["message"].as_str().unwrap_or_default()
            )),
        })
    }

    pub(crate) async fn delete(&self, name: &str) -> Outcome<()> {
        self.send(&Request::new("DELETE", &format!("/connectors/{name}"), None))
            .await?;
        Ok(())
    }
}

/// Adds to a configuration for Towpath the keys that the manual gives for the original behavior.
pub(crate) fn with_original_defaults(side: Side, mut config: Json) -> Json {
    if side != Side::Towpath {
        return config;
    }

    let members = config.as_object().into_iter().flatten();
    let given = members.map(|(key, value)| (key.as_str(), value.as_str().unwrap_or_default()));

    for (key, changed) in defaults::affecting(&given.collect()) {
        config[key] = changed.original.into();
    }
    config
}

impl Request {
    pub(crate) fn new(method: &str, path: &str, body: Option<Json>) -> Self {
        Self {
            request: format!("{method} {path}"),
            body,
            headers: None,
        }
    }
}
