//! The checks of the server that a task runs. The connector passes them in, because they know both record formats.

use async_trait::async_trait;
use towpath_cdc::validation::{CheckSchedule, ServerFindings};
use towpath_connect::{ConfigMap, Result};
use towpath_postgres_wire::Connection;

use crate::settings::Settings;

#[async_trait]
pub(crate) trait ServerChecks: Sync {
    /// Logs the findings when a task starts, because the server may have changed since the validation.
    async fn log_findings(&self, settings: &Settings, config: &ConfigMap) -> ServerFindings;

    /// Repeats the checks that are due while the task runs.
    async fn run_due(
        &self,
        schedule: &mut CheckSchedule,
        connection: &mut Connection,
        settings: &Settings,
        config: &ConfigMap,
    ) -> Result<()>;
}
