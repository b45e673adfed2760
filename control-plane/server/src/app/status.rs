//! The last reported status of connectors and tasks, and the topics that they have used.

use towpath_state::{Change, UnitStatus};
use towpath_types::{ConnectorName, TaskNumber};

use super::{App, StatusView, unexpected};
use crate::error::ApiError;

impl App {
    pub(crate) async fn status(&self, name: &str) -> Result<StatusView, ApiError> {
        let status = self.current_status(name).await?;
        status.ok_or_else(|| ApiError::NoConnectorStatus(name.to_owned()))
    }

    pub(crate) async fn task_status(&self, name: &str, task: i32) -> Result<UnitStatus, ApiError> {
        let number = u32::try_from(task).ok().map(TaskNumber);
        let mut tasks = self
            .current_status(name)
            .await?
            .into_iter()
            .flat_map(|status| status.tasks);
        let found = tasks.find_map(|(task, status)| (Some(task) == number).then_some(status));
        found.ok_or_else(|| ApiError::NoTaskStatus(format!("{name}-{task}")))
    }

    async fn current_status(&self, name: &str) -> Result<Option<StatusView>, ApiError> {
        self.read(|state| {
            let status = StatusView::from_state(state, name, &self.node.directory.without_kafka())?;
            let status = status.without(&self.node.directory.overdue(state), state);
            Some(self.node.directory.overlay().apply(status, state))
        })
        .await
    }

    /// Returns the connector's active topics. Empty for an unknown connector, as in Kafka Connect.
    pub(crate) async fn topics(&self, name: &str) -> Result<Vec<String>, ApiError> {
        self.read(|state| state.topics(name).into_iter().flatten().cloned().collect())
            .await
    }

    /// Resets the connector's active topics. Succeeds for an unknown connector, as in Kafka Connect.
    pub(crate) async fn reset_topics(&self, name: &str) -> Result<(), ApiError> {
        let Ok(connector) = ConnectorName::new(name) else {
            return Ok(());
        };
        self.propose(Change::ResetTopics { connector })
            .await?
            .map_err(unexpected)?;
        self.forget_topics(name).await;
        Ok(())
    }
}
