//! The last reported status of connectors and tasks, and the topics that they have used.

use towpath_state::{Command, UnitStatus};
use towpath_types::{ConnectorName, TaskNumber};

use super::{App, StatusView, unexpected};
use crate::error::ApiError;

impl App {
    pub(crate) async fn status(&self, name: &str) -> Result<StatusView, ApiError> {
        let status = self.read(|state| {
            let status = StatusView::from_state(state, name, &self.node.directory.without_kafka())?;
            Some(status.without(&self.node.directory.overdue(state), state))
        });
        let status = status.await?;
        status.ok_or_else(|| ApiError::NoConnectorStatus(name.to_owned()))
    }

    pub(crate) async fn task_status(&self, name: &str, task: i32) -> Result<UnitStatus, ApiError> {
        let number = u32::try_from(task).ok().map(TaskNumber);
        let status = self.read(|state| {
            let status = StatusView::from_state(state, name, &self.node.directory.without_kafka())?;
            let mut tasks = status
                .without(&self.node.directory.overdue(state), state)
                .tasks
                .into_iter();
            tasks.find_map(|(task, status)| (Some(task) == number).then_some(status))
        });
        status
            .await?
            .ok_or_else(|| ApiError::NoTaskStatus(format!("{name}-{task}")))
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
        self.propose(Command::ResetTopics { connector })
            .await?
            .map_err(unexpected)?;
        self.forget_topics(name).await;
        Ok(())
    }
}
