//! A client for the REST API that Towpath and Kafka Connect share.

use std::time::Duration;

use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use towpath_testkit::wait_until;

use crate::Outcome;

/// The request timeout. A working API responds or rejects the request sooner.
const LIMIT: Duration = Duration::from_secs(60);

/// A Kafka Connect REST API endpoint.
#[derive(Clone)]
pub(crate) struct Rest {
    client: reqwest::Client,
    pub(crate) base: String,
}

impl Rest {
    pub(crate) fn new(base: String) -> Self {
        Self {
            client: towpath_testkit::http::client(),
            base,
        }
    }

    /// Sends a request and returns the status and body. A body that is not JSON is returned as null.
    pub(crate) async fn call(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Outcome<(StatusCode, Value)> {
        let mut request = self
            .client
            .request(method, format!("{}{path}", self.base))
            .timeout(LIMIT);
        if let Some(body) = body {
            request = request.json(body);
        }
        let answer = request.send().await?;
        let status = answer.status();
        Ok((status, answer.json().await.unwrap_or(Value::Null)))
    }

    pub(crate) async fn get(&self, path: &str) -> Option<Value> {
        let answer = self
            .client
            .get(format!("{}{path}", self.base))
            .send()
            .await
            .ok()?;
        if answer.status().is_success() {
            answer.json().await.ok()
        } else {
            None
        }
    }

    pub(crate) async fn create(&self, name: &str, config: &Value) -> Outcome<()> {
        let document = json!({ "name": name, "config": config });
        let answer = self
            .client
            .post(format!("{}/connectors", self.base))
            .json(&document)
            .send()
            .await?;
        if answer.status() == StatusCode::CREATED {
            return Ok(());
        }
        Err(format!("the connector was refused: {}", answer.text().await?).into())
    }

    pub(crate) async fn delete(&self, name: &str) -> Outcome<()> {
        self.client
            .delete(format!("{}/connectors/{name}", self.base))
            .send()
            .await?
            .error_for_status()?;
        Ok(())
    }

    /// `action` is `stop` or `resume`.
    pub(crate) async fn set_state(&self, name: &str, action: &str) -> Outcome<()> {
        let path = format!("/connectors/{name}/{action}");
        match self.call(Method::PUT, &path, None).await? {
            (status, _) if status.is_success() => Ok(()),
            (status, body) => Err(format!("cannot {action} the connector: {status} {body}").into()),
        }
    }

    /// Stops a connector and waits until it has no tasks.
    pub(crate) async fn stop(&self, name: &str, timeout: Duration) -> Outcome<()> {
        self.set_state(name, "stop").await?;
        let has_no_tasks = || async {
            let status = self.get(&format!("/connectors/{name}/status")).await;
            status.is_some_and(|status| status["tasks"] == json!([]))
        };
        Ok(wait_until("the connector to stop", timeout, has_no_tasks).await?)
    }

    /// The trace of a task that has failed.
    pub(crate) async fn failure(&self, name: &str) -> Option<String> {
        let status = self.get(&format!("/connectors/{name}/status")).await?;
        let tasks = status["tasks"].as_array()?.clone();
        tasks
            .iter()
            // Check the state, because a running task also has a trace while it waits for Kafka.
            .filter(|task| task["state"] == "FAILED")
            .find_map(|task| task["trace"].as_str().map(str::to_owned))
    }
}
