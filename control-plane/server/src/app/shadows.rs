//! Starts, reads and cancels shadows. Only its worker knows a shadow, so the ID that clients get names that worker.

use std::sync::Arc;

use http::StatusCode;
use towpath_raft::Reads as _;
use towpath_state::ClusterState;
use towpath_types::release::NUMBER;
use towpath_types::{ConnectorConfig, Implementation, Protocol, Selector, WorkerId};
use towpath_wire::v1;
use towpath_wire::v1::worker_answer::Answer;
use towpath_wire::v1::worker_request::Request;

use super::App;
use super::asking::error_from_answer;
use super::shown::HIDDEN;
use crate::error::ApiError;
use crate::guard::{Need, Role};
use crate::sessions::LiveSession;

const JAVA_HOST: &str = "java.host";

impl App {
    pub(crate) async fn start_shadow(
        &self,
        mut request: v1::StartShadowRequest,
    ) -> Result<v1::Shadow, ApiError> {
        let connector = request.connector.clone();
        request.config.insert("name".to_owned(), connector.clone());

        // The connector must fit its tenant's quotas, but uses none of them while it is only a shadow.
        let config: ConnectorConfig = request.config.iter().collect();
        self.release_quota(self.reserve_quota(&connector, &config).await?);

        // Validate both configurations, because only validation enforces the policy for client overrides.
        let validated = self.check(&connector, config.clone()).await?;
        if !request.scratch.is_empty() {
            self.check(
                &connector,
                request.config.iter().chain(&request.scratch).collect(),
            )
            .await?;
        }
        if validated.implementation == Some(Implementation::Java) {
            request
                .config
                .entry(JAVA_HOST.to_owned())
                .or_insert_with(|| "shared".to_owned());
        }
        if self.node.store.read_local(ClusterState::protocol) < Protocol::CURRENT {
            return Err(refused(
                StatusCode::CONFLICT,
                format!("A shadow needs release {NUMBER} on every node and worker"),
            ));
        }

        let (random, ..) = uuid::Uuid::new_v4().as_fields();
        let workers = self.workers_for_shadow(&config).await?;
        let Some(worker) = workers.get(random as usize % workers.len().max(1)) else {
            return Err(refused(
                StatusCode::CONFLICT,
                "No connected worker matches `worker.selector`".to_owned(),
            ));
        };
        let question = v1::ShadowQuestion {
            connector,
            id: format!("{random:08x}"),
            start: Some(Box::new(request)),
            cancel: false,
        };
        self.ask_about_shadow(worker, question).await
    }

    async fn workers_for_shadow(&self, config: &ConnectorConfig) -> Result<Vec<Arc<LiveSession>>, ApiError> {
        let mut workers = self
            .workers_with(config.get("connector.class").unwrap_or_default())
            .await?;
        if let Ok(selector) = config
            .get("worker.selector")
            .unwrap_or_default()
            .parse::<Selector>()
        {
            self.node.store.read_local(|state| {
                workers.retain(|session| {
                    let worker = state.workers().get(&session.reporter.worker);
                    worker.is_some_and(|worker| selector.is_met_by(&worker.labels))
                });
            });
        }
        Ok(workers)
    }

    pub(crate) async fn shadow(
        &self,
        request: v1::ShadowRequest,
        cancel: bool,
    ) -> Result<v1::Shadow, ApiError> {
        let (id, worker) = request.id.split_once('@').unwrap_or_default();
        let question = v1::ShadowQuestion {
            connector: request.connector,
            id: id.to_owned(),
            start: None,
            cancel,
        };

        let worker = WorkerId::new(worker);
        self.await_workers(|_| true).await?;
        match self.node.directory.session(&worker) {
            Some(session) => self.ask_about_shadow(&session, question).await,
            None if self
                .node
                .store
                .read_local(|state| state.workers().contains_key(&worker)) =>
            {
                Err(ApiError::WorkerGone)
            }
            None => Err(refused(
                StatusCode::NOT_FOUND,
                "The shadow does not exist, or its worker has gone".to_owned(),
            )),
        }
    }

    async fn ask_about_shadow(
        &self,
        worker: &Arc<LiveSession>,
        question: v1::ShadowQuestion,
    ) -> Result<v1::Shadow, ApiError> {
        let mut shadow = match self
            .ask_first(std::slice::from_ref(worker), &Request::Shadow(question))
            .await?
        {
            Answer::Shadow(shadow) => *shadow,
            other => return Err(error_from_answer(other)),
        };
        shadow.worker = worker.reporter.worker.to_string();
        shadow.id = format!("{}@{}", shadow.id, shadow.worker);

        if !self
            .permit
            .has_role_for(Need::Connector(Role::Operator), Some(&shadow.connector))
        {
            hide_records(&mut shadow);
        } else if shadow.state != "RUNNING" && !shadow.differences.is_empty() {
            self.permit.record_read();
        } else {
            // Withhold the examples until the end, so that the audit log has one entry for reading them.
            shadow
                .differences
                .iter_mut()
                .for_each(|difference| difference.example = None);
        }
        Ok(shadow)
    }
}

/// Removes what can quote a record: the examples, the messages of errors, and paths, which contain the keys of maps.
fn hide_records(shadow: &mut v1::Shadow) {
    for difference in &mut shadow.differences {
        difference.example = None;
        difference
            .field
            .truncate(difference.field.find('.').unwrap_or(usize::MAX));
    }
    shadow.notes.clear();
    if shadow.state != "RUNNING" && shadow.reason.is_some() {
        shadow.reason = Some(HIDDEN.to_owned());
    }
}

fn refused(status: StatusCode, message: String) -> ApiError {
    ApiError::Refused { status, message }
}
