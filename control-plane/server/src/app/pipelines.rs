//! What the operations on pipelines share: finding one, authorization, and making one change at a time.

mod delete;
mod describe;
mod plan;
mod resync;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use http::StatusCode;
use tokio_util::task::TaskTracker;
use towpath_pipelines::members::Members;
use towpath_state::ClusterState;
use tracing::Instrument as _;

use self::describe::default_schema;
use super::{App, Node};
use crate::error::ApiError;
use crate::guard::Role;
use crate::pipelines::pipelines_in;

/// The changes in progress on this node.
#[derive(Debug, Default)]
pub(super) struct PipelineChanges {
    tasks: TaskTracker,
    /// A lock for each name. The outer mutex is never held across an await.
    locks: Mutex<BTreeMap<String, Weak<tokio::sync::Mutex<()>>>>,
}

impl PipelineChanges {
    fn lock_for(&self, name: &str) -> Arc<tokio::sync::Mutex<()>> {
        let mut locks = self.locks.lock().unwrap_or_else(PoisonError::into_inner);
        locks.retain(|_, lock| lock.strong_count() > 0);
        let lock = locks.get(name).and_then(Weak::upgrade).unwrap_or_default();
        locks.insert(name.to_owned(), Arc::downgrade(&lock));
        lock
    }
}

impl Node {
    /// Rejects new changes, and waits for those in progress, which need the leadership and the worker sessions.
    pub(crate) async fn finish_pipeline_changes(&self) {
        self.pipeline_changes.tasks.close();
        self.pipeline_changes.tasks.wait().await;
    }
}

impl App {
    /// Runs a change after the earlier ones of this pipeline or connector. Once it has begun, it finishes even if the
    /// client disconnects, because it has several steps.
    pub(crate) async fn in_turn<T: Send + 'static, F>(
        &self,
        name: &str,
        change: impl FnOnce(Self) -> F,
    ) -> Result<T, ApiError>
    where
        F: Future<Output = Result<T, ApiError>> + Send + 'static,
    {
        let changes = &self.node.pipeline_changes;
        let turn = changes.lock_for(name).lock_owned().await;
        if changes.tasks.is_closed() {
            return Err(ApiError::Refused {
                status: StatusCode::SERVICE_UNAVAILABLE,
                message: "this node of the control plane is shutting down; try again".to_owned(),
            });
        }

        self.permit.collect_differences();
        let change = Box::pin(change(self.clone()));
        let steps = async move {
            let _turn = turn;
            change.await
        };
        let task = changes.tasks.spawn(steps.in_current_span());
        task.await.map_err(|error| ApiError::Internal(Box::new(error)))?
    }

    /// Adds the default schema to the table names that have none, if `source` is the source of a pipeline.
    pub(super) fn qualify_tables(
        &self,
        state: &ClusterState,
        source: &str,
        tables: &[String],
    ) -> Vec<String> {
        let pipelines = pipelines_in(state, &self.node.directory.tenants.current());
        let members = pipelines.iter().find(|members| members.source == source);
        let schema = members.and_then(|members| default_schema(state, members));
        let qualified = |table: &String| match &schema {
            Some(schema) if !table.contains('.') && !table.trim().is_empty() => format!("{schema}.{table}"),
            Some(_) | None => table.clone(),
        };
        tables.iter().map(qualified).collect()
    }

    /// Finds a pipeline, and requires the role for each of its connectors.
    async fn pipeline_members(&self, name: &str, role: Role) -> Result<Members, ApiError> {
        let tenants = self.node.directory.tenants.current();
        let mut found = self.read(|state| pipelines_in(state, &tenants)).await?;
        found.retain(|pipeline| pipeline.name == name && self.permit.may_view(&pipeline.source));

        let Some(members) = found.pop() else {
            // Check the role first, because the response must not reveal whether another user has such a pipeline.
            self.permit.require_role(role, &format!("{name}-source"))?;
            return Err(ApiError::Refused {
                status: StatusCode::NOT_FOUND,
                message: format!("Pipeline {name} not found"),
            });
        };

        if let Some(other) = found.first() {
            return Err(ApiError::Refused {
                status: StatusCode::BAD_REQUEST,
                message: format!(
                    "the name {name} is ambiguous, because it is the `topic.prefix` of both \"{}\" and \"{}\"; manage \
                     their connectors instead",
                    other.source, members.source
                ),
            });
        }

        for connector in members.connectors() {
            self.permit.require_role(role, connector)?;
        }
        Ok(members)
    }
}
