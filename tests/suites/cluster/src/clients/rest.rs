//! A node's REST API.

use std::time::Duration;

use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use towpath_testkit::linearizable::Answer;

use super::{Change, Request, RequestResult, VALUE, configuration, had_no_effect};

/// The timeout for requests that a node answers from memory.
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);

/// What a node reports about its own replication.
#[derive(Debug, Clone)]
pub struct NodeStatus {
    /// The error is the response of a node that is not ready.
    pub readiness: Result<(), String>,
    pub applied_index: u64,
}

#[derive(Debug, Clone)]
pub struct Rest {
    client: reqwest::Client,
    base: String,
}

impl Rest {
    pub fn new(base: String) -> Self {
        Self {
            client: towpath_testkit::http::client(),
            base,
        }
    }

    /// Sends a request and returns the status and body. A body that is not JSON is returned as null.
    ///
    /// # Errors
    /// If there is no response.
    pub async fn call(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<(StatusCode, Value), reqwest::Error> {
        let mut request = self.client.request(method, format!("{}{path}", self.base));
        if let Some(body) = body {
            request = request.json(body);
        }
        let answer = request.send().await?;
        let status = answer.status();
        let text = answer.text().await?;
        Ok((status, serde_json::from_str(&text).unwrap_or(Value::Null)))
    }

    /// Whether the node's metrics say that it is the leader.
    ///
    /// # Errors
    /// If there is no response, or it lacks the metric. The same applies to the method below.
    pub async fn is_leader(&self) -> Result<bool, String> {
        Ok(self.metric("towpath_leads").await? == 1)
    }

    pub async fn status(&self) -> Result<NodeStatus, String> {
        let (status, body) = self.get("/ready").await.map_err(|error| error.to_string())?;
        Ok(NodeStatus {
            readiness: if status.is_success() { Ok(()) } else { Err(body) },
            applied_index: self.metric("towpath_log_applied_index").await?,
        })
    }

    async fn metric(&self, name: &str) -> Result<u64, String> {
        let (_, metrics) = self.get("/metrics").await.map_err(|error| error.to_string())?;
        let value = |line: &str| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok();
        let found = metrics.lines().find_map(value);
        found.ok_or_else(|| format!("{} has no metric `{name}`", self.base))
    }

    async fn get(&self, path: &str) -> Result<(StatusCode, String), reqwest::Error> {
        let request = self.client.get(format!("{}{path}", self.base));
        let response = request.timeout(STATUS_TIMEOUT).send().await?;
        Ok((response.status(), response.text().await?))
    }

    pub(super) async fn ask(&self, request: &Request, template: &[(String, String)]) -> RequestResult {
        let (method, path, body) = in_http(request, template);
        let (status, body) = match self.call(method, &path, body.as_ref()).await {
            Ok(answer) => answer,
            Err(error) if error.is_connect() => return Ok(Answer::Failed),
            Err(_) => return Ok(Answer::Unknown),
        };
        let message = body["message"].as_str().unwrap_or_default();
        match (status.as_u16(), &request.change) {
            (200, Change::Read) => Ok(Answer::Found(body[VALUE].as_str().map(str::to_owned))),
            (404, Change::Read) => Ok(Answer::Found(None)),
            (200..300, _) => Ok(Answer::Done),
            (404, Change::Patch(_) | Change::Delete) => Ok(Answer::Refused),
            (409, Change::Create(_)) if message.contains("already exists") => Ok(Answer::Refused),
            (409, _) if message.contains("stale configuration") => Ok(Answer::Failed),
            (503, _) if had_no_effect(message) => Ok(Answer::Failed),
            (500 | 503, _) => Ok(Answer::Unknown),
            _ => Err(format!("{status}: {body}")),
        }
    }
}

fn in_http(request: &Request, template: &[(String, String)]) -> (Method, String, Option<Value>) {
    let name = &request.connector;
    let config = format!("/connectors/{name}/config");
    match &request.change {
        Change::Create(value) => {
            let document = json!({ "name": name, "config": configuration(template, value) });
            (Method::POST, "/connectors".to_owned(), Some(document))
        }
        Change::Put(value) => (Method::PUT, config, Some(json!(configuration(template, value)))),
        Change::Patch(value) => (Method::PATCH, config, Some(json!({ VALUE: value }))),
        Change::Delete => (Method::DELETE, format!("/connectors/{name}"), None),
        Change::Read | Change::ReadTarget => (Method::GET, config, None),
        Change::SetTarget(target) => {
            let verb = match *target {
                "PAUSED" => "pause",
                "STOPPED" => "stop",
                _ => "resume",
            };
            (Method::PUT, format!("/connectors/{name}/{verb}"), None)
        }
    }
}
