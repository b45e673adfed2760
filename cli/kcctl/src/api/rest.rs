//! The client for the Kafka Connect REST API. Works with any server that implements it.

use std::collections::BTreeMap;

use async_trait::async_trait;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::header::{CONTENT_TYPE, HeaderMap};
use reqwest::{Client, Method, StatusCode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};
use towpath_telemetry::Operation;
use towpath_types::ConnectorConfig;

use super::error::root_cause;
use super::history::ConfigRevision;
use super::model::{
    ConfigInfos, ConnectorInfo, ConnectorStatus, Logger, Offsets, Plugin, ServerInfo, TaskConfig,
};
use super::{
    ApiError, CONNECT_TIMEOUT, Change, Cluster, Diagnostics, EventList, EventQuery, LevelChange, Load,
    LogFeed, LogQuery, Member, MemberChange, NewConnector, RestartTasks, RetryPolicy, USER_AGENT, Worker,
    WorkerUnit,
};
use super::{Backup, ConfigWarning, late_body};
use crate::target::Target;

/// Characters that are not encoded in a path: the unreserved ones of RFC 3986.
pub(super) const ENCODED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

const REFUSED_PATH: &str = "the server refused the request itself (HTTP 400): plain Kafka Connect takes no `/`, `%` or `\\` in a name";

/// Kafka Connect's error message for an unknown route.
pub(super) const NO_SUCH_PATH: &str = "HTTP 404 Not Found";

pub(super) struct Rest {
    client: Client,
    /// The base URL, without a trailing slash.
    base: String,
    authorization: Option<http::HeaderValue>,
    retry_policy: RetryPolicy,
}

struct Answer {
    status: StatusCode,
    body: Vec<u8>,
}

#[derive(Deserialize)]
struct ErrorBody {
    #[serde(default)]
    message: Option<String>,
}

#[derive(Deserialize)]
struct Expanded {
    status: Option<ConnectorStatus>,
}

#[derive(Deserialize)]
struct Topics {
    topics: Vec<String>,
}

#[derive(Deserialize)]
struct Warnings {
    warnings: Vec<ConfigWarning>,
}

impl Rest {
    fn needs_grpc(&self, what: &'static str) -> ApiError {
        let url = self.retry_policy.url().to_owned();
        ApiError::NeedsGrpc { url, what }
    }

    pub(super) fn url(&self) -> &str {
        self.retry_policy.url()
    }

    pub(super) fn new(target: &Target, retry_policy: RetryPolicy) -> Result<Self, ApiError> {
        let base = target.url.as_str().trim_end_matches('/').to_owned();
        let tls = match &target.tls {
            Some(tls) => tls.client_config(),
            None => towpath_tls_roots::default_client_config(),
        };
        // Ignore proxy settings: like the Java kcctl, always connect to the cluster directly.
        let client = Client::builder()
            .use_preconfigured_tls(tls)
            .no_proxy()
            .user_agent(USER_AGENT)
            .connect_timeout(CONNECT_TIMEOUT);
        let client = client.build().map_err(|error| ApiError::Connect {
            url: target.shown.clone(),
            cause: root_cause(&error),
        })?;
        Ok(Self {
            client,
            base,
            authorization: target.authorization.clone(),
            retry_policy,
        })
    }

    async fn send(&self, method: Method, path: &str, body: Option<&Value>) -> Result<Answer, ApiError> {
        self.retry_policy
            .run(async || self.attempt(method.clone(), path, body).await)
            .await
    }

    async fn attempt(&self, method: Method, path: &str, body: Option<&Value>) -> Result<Answer, ApiError> {
        let url = format!("{}{path}", self.base);
        let operation = Operation::http_client(&method, ("url.full", url.clone()));
        let mut headers = HeaderMap::new();
        operation.write_to(&mut headers);
        let mut request = self.client.request(method, url).headers(headers);
        if let Some(authorization) = &self.authorization {
            request = request.header(http::header::AUTHORIZATION, authorization);
        }
        if let Some(body) = body {
            let text = serde_json::to_vec(body).expect("JSON has a text");
            request = request
                .header(CONTENT_TYPE, "application/json")
                .body(late_body::body(text));
        }
        let response = request.send().await.map_err(|error| {
            let broken = self.broken(&error);
            operation.failed("not_answered".to_owned(), broken.to_string());
            broken
        })?;
        let status = response.status();
        operation.answered(status);
        let body = response
            .bytes()
            .await
            .map_err(|error| self.broken(&error))?
            .to_vec();
        if status.is_success() {
            Ok(Answer { status, body })
        } else {
            Err(self.refused(status, &body))
        }
    }

    pub(super) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, ApiError> {
        let answer = self.send(Method::GET, path, None).await?;
        self.parse(&answer.body)
    }

    pub(super) async fn post<T: DeserializeOwned>(&self, path: &str, body: &Value) -> Result<T, ApiError> {
        let answer = self.send(Method::POST, path, Some(body)).await?;
        self.parse(&answer.body)
    }

    fn parse<T: DeserializeOwned>(&self, body: &[u8]) -> Result<T, ApiError> {
        serde_json::from_slice(body).map_err(|error| ApiError::UnexpectedResponse {
            url: self.retry_policy.url().to_owned(),
            what: error.to_string(),
        })
    }

    fn refused(&self, status: StatusCode, body: &[u8]) -> ApiError {
        match serde_json::from_slice(body) {
            Ok(ErrorBody { message }) => {
                ApiError::refused(status.as_u16(), message.as_deref().unwrap_or("no message"))
            }
            // Connect's authentication answers in plain text, not JSON.
            Err(_) if status == StatusCode::UNAUTHORIZED => ApiError::Unauthorized,
            // Jetty rejects some paths itself and answers with an HTML page.
            Err(_) if status == StatusCode::BAD_REQUEST => ApiError::refused(400, REFUSED_PATH),
            Err(_) => ApiError::UnexpectedResponse {
                url: self.retry_policy.url().to_owned(),
                what: format!("HTTP {status}"),
            },
        }
    }

    fn broken(&self, error: &reqwest::Error) -> ApiError {
        let (url, cause) = (self.retry_policy.url().to_owned(), root_cause(error));
        if error.is_connect() {
            ApiError::Connect { url, cause }
        } else {
            ApiError::Lost { url, cause }
        }
    }
}

pub(super) fn connector_path(name: &str, rest: &str) -> String {
    format!("/connectors/{}{rest}", utf8_percent_encode(name, ENCODED))
}

#[derive(Deserialize)]
struct Message {
    message: String,
}

fn plugin_path(name: &str, rest: &str) -> String {
    format!("/connector-plugins/{}{rest}", utf8_percent_encode(name, ENCODED))
}

fn logger_path(name: &str) -> String {
    format!("/admin/loggers/{}", utf8_percent_encode(name, ENCODED))
}

#[async_trait(?Send)]
impl Cluster for Rest {
    async fn info(&self) -> Result<ServerInfo, ApiError> {
        self.get("/").await
    }

    async fn names(&self) -> Result<Vec<String>, ApiError> {
        self.get("/connectors").await
    }

    async fn statuses(&self) -> Result<Vec<ConnectorStatus>, ApiError> {
        let expanded: std::collections::BTreeMap<String, Expanded> =
            self.get("/connectors?expand=status").await?;
        Ok(expanded.into_values().filter_map(|entry| entry.status).collect())
    }

    async fn connector(&self, name: &str) -> Result<ConnectorInfo, ApiError> {
        self.get(&connector_path(name, "")).await
    }

    async fn history(&self, name: &str) -> Result<Vec<ConfigRevision>, ApiError> {
        let answer = self.get(&connector_path(name, "/history")).await;
        answer.map_err(|error| match error {
            ApiError::Refused { status: 404, message } if message == NO_SUCH_PATH => ApiError::NeedsTowpath {
                url: self.url().to_owned(),
                what: "the history of a configuration",
            },
            other => other,
        })
    }

    async fn status(&self, name: &str) -> Result<ConnectorStatus, ApiError> {
        self.get(&connector_path(name, "/status")).await
    }

    async fn diagnostics(&self, name: &str) -> Result<Option<Diagnostics>, ApiError> {
        match self.get(&connector_path(name, "/diagnostics")).await {
            Ok(diagnostics) => Ok(Some(diagnostics)),
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn warnings(&self, name: &str) -> Result<Vec<ConfigWarning>, ApiError> {
        match self.get(&connector_path(name, "/warnings")).await {
            Ok(Warnings { warnings }) => Ok(warnings),
            // A proxy in front of Kafka Connect may forbid the paths that it does not know.
            Err(error) if error.is_not_found() || error.is_forbidden() => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }

    async fn events(&self, query: &EventQuery<'_>) -> Result<EventList, ApiError> {
        let path = match query.connector {
            Some(name) => connector_path(name, "/events"),
            None => "/events".to_owned(),
        };
        let answer = self.get(&format!("{path}{}", query.parameters())).await;
        answer.map_err(|error| match error {
            ApiError::Refused { status: 404, message } if message == NO_SUCH_PATH => ApiError::NeedsTowpath {
                url: self.url().to_owned(),
                what: "a list of events",
            },
            other => other,
        })
    }

    async fn task_configs(&self, name: &str) -> Result<Vec<TaskConfig>, ApiError> {
        self.get(&connector_path(name, "/tasks")).await
    }

    async fn topics(&self, name: &str) -> Result<Vec<String>, ApiError> {
        let by_name: std::collections::BTreeMap<String, Topics> =
            self.get(&connector_path(name, "/topics")).await?;
        Ok(by_name.into_values().flat_map(|entry| entry.topics).collect())
    }

    async fn offsets(&self, name: &str) -> Result<Offsets, ApiError> {
        self.get(&connector_path(name, "/offsets")).await
    }

    async fn alter_offsets(&self, name: &str, offsets: &Offsets) -> Result<String, ApiError> {
        let path = connector_path(name, "/offsets");
        let answer = self.send(Method::PATCH, &path, Some(&json!(offsets))).await?;
        Ok(self.parse::<Message>(&answer.body)?.message)
    }

    async fn reset_offsets(&self, name: &str) -> Result<String, ApiError> {
        let path = connector_path(name, "/offsets");
        let answer = self.send(Method::DELETE, &path, None).await?;
        Ok(self.parse::<Message>(&answer.body)?.message)
    }

    async fn create(&self, connector: &NewConnector) -> Result<(), ApiError> {
        let mut body = json!({"name": connector.name, "config": connector.config});
        if let (Some(state), Some(members)) = (connector.initial_state, body.as_object_mut()) {
            members.insert("initial_state".to_owned(), state.as_str().into());
        }
        self.send(Method::POST, "/connectors", Some(&body)).await?;
        Ok(())
    }

    async fn put_config(&self, name: &str, config: &ConnectorConfig) -> Result<bool, ApiError> {
        let answer = self
            .send(
                Method::PUT,
                &connector_path(name, "/config"),
                Some(&json!(config)),
            )
            .await?;
        Ok(answer.status == StatusCode::CREATED)
    }

    async fn patch_config(&self, name: &str, patch: &ConnectorConfig) -> Result<(), ApiError> {
        let path = connector_path(name, "/config");
        match self.send(Method::PATCH, &path, Some(&json!(patch))).await {
            // Kafka Connect before 3.8 does not support PATCH, so fall back to GET and PUT.
            Err(ApiError::Refused { status: 405, .. }) => {
                let mut config: Map<String, Value> = self.get(&path).await?;
                for (key, value) in patch.iter() {
                    match value {
                        Some(value) => config.insert(key.to_owned(), value.into()),
                        None => config.shift_remove(key),
                    };
                }
                self.send(Method::PUT, &path, Some(&Value::Object(config)))
                    .await?;
            }
            result => {
                result?;
            }
        }
        Ok(())
    }

    async fn change(&self, name: &str, change: Change) -> Result<(), ApiError> {
        let (method, rest) = match change {
            Change::Pause => (Method::PUT, "/pause"),
            Change::Resume => (Method::PUT, "/resume"),
            Change::Stop => (Method::PUT, "/stop"),
            Change::Delete => (Method::DELETE, ""),
        };
        self.send(method, &connector_path(name, rest), None).await?;
        Ok(())
    }

    async fn restart(&self, name: &str, tasks: RestartTasks) -> Result<Option<ConnectorStatus>, ApiError> {
        let query = match tasks {
            RestartTasks::None => "/restart",
            RestartTasks::All => "/restart?includeTasks=true&onlyFailed=false",
            RestartTasks::Failed => "/restart?includeTasks=true&onlyFailed=true",
        };
        let answer = self
            .send(Method::POST, &connector_path(name, query), None)
            .await?;
        if answer.body.is_empty() {
            Ok(None)
        } else {
            self.parse(&answer.body).map(Some)
        }
    }

    async fn restart_task(&self, name: &str, task: u32) -> Result<(), ApiError> {
        self.send(
            Method::POST,
            &connector_path(name, &format!("/tasks/{task}/restart")),
            None,
        )
        .await?;
        Ok(())
    }

    async fn plugins(&self) -> Result<Vec<Plugin>, ApiError> {
        self.get("/connector-plugins?connectorsOnly=false").await
    }

    async fn plugin_keys(&self, name: &str) -> Result<Vec<Map<String, Value>>, ApiError> {
        self.get(&plugin_path(name, "/config")).await
    }

    async fn validate(&self, plugin: &str, config: &ConnectorConfig) -> Result<ConfigInfos, ApiError> {
        // Kafka Connect ignores the parameter.
        let path = plugin_path(plugin, "/config/validate?warnings=true");
        let answer = self.send(Method::PUT, &path, Some(&json!(config))).await?;
        self.parse(&answer.body)
    }

    async fn loggers(&self) -> Result<BTreeMap<String, Logger>, ApiError> {
        self.get("/admin/loggers").await
    }

    async fn logger(&self, name: &str) -> Result<Logger, ApiError> {
        self.get(&logger_path(name)).await
    }

    async fn set_log_level(&self, change: LevelChange<'_>) -> Result<Vec<String>, ApiError> {
        let scope = if change.is_cluster_wide {
            "cluster"
        } else {
            "worker"
        };
        let path = format!("{}?scope={scope}", logger_path(change.logger));
        let body = json!({ "level": change.level });
        let answer = self.send(Method::PUT, &path, Some(&body)).await?;
        if answer.body.is_empty() {
            return Ok(Vec::new());
        }
        self.parse(&answer.body)
    }

    async fn logs(&self, query: LogQuery) -> Result<Box<dyn LogFeed + '_>, ApiError> {
        Ok(self.read_logs(query))
    }

    async fn load(&self) -> Result<Load, ApiError> {
        self.get_load().await
    }

    async fn workers(&self) -> Result<Vec<Worker>, ApiError> {
        Err(self.needs_grpc("listing workers"))
    }

    async fn worker(&self, _name: &str) -> Result<(Worker, Vec<WorkerUnit>), ApiError> {
        Err(self.needs_grpc("describing a worker"))
    }

    async fn set_draining(&self, _name: &str, _draining: bool) -> Result<(), ApiError> {
        Err(self.needs_grpc("draining a worker"))
    }

    async fn members(&self) -> Result<Vec<Member>, ApiError> {
        Err(self.needs_grpc("listing the nodes of the control plane"))
    }

    async fn change_members(&self, _change: MemberChange) -> Result<(), ApiError> {
        Err(self.needs_grpc("changing the nodes of the control plane"))
    }

    async fn identity(&self, _change: super::Identity) -> Result<super::Identity, ApiError> {
        Err(self.needs_grpc("the identity of the cluster"))
    }

    async fn backup(&self) -> Result<Backup, ApiError> {
        Err(self.needs_grpc("a backup"))
    }
}
