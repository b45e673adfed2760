//! Starts the plugin processes of a connector that is about to move to this worker, so that its task does not wait for a
//! JVM after it has stopped elsewhere.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::task::JoinSet;
use towpath_connect::error::Chain;
use towpath_connect::{ConfigMap, Result};
use towpath_plugin_catalog::PreparedProcess;
use towpath_wire::v1;
use towpath_wire::v1::worker_answer::Answer;

use super::{Answering, error};
use crate::session::config_map;

/// How long a dedicated JVM waits for its connector. The leader relies on a preparation for two minutes.
const KEEP_FOR: Duration = Duration::from_secs(180);

/// For each connector, the timer that keeps its prepared processes running. A std mutex: never held across an await.
#[derive(Debug, Default)]
pub(crate) struct Prepared(Mutex<HashMap<String, JoinSet<()>>>);

impl Prepared {
    fn keep(&self, connector: String, processes: Vec<PreparedProcess>) {
        let mut timer = JoinSet::new();
        timer.spawn(async move {
            tokio::time::sleep(KEEP_FOR).await;
            drop(processes);
        });

        let mut timers = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        timers.retain(|_, timer| timer.try_join_next().is_none());
        timers.insert(connector, timer);
    }
}

impl Answering {
    /// Ignores the request's deadline, because a JVM that is late is still needed.
    pub(super) async fn prepare_plugins(&self, question: v1::PreparePlugins) -> Answer {
        let config = config_map(question.config.unwrap_or_default());
        match self.start_processes(&question.connector, &config).await {
            Ok(processes) => {
                self.prepared.keep(question.connector, processes);
                Answer::PluginsPrepared(v1::PluginsPrepared {})
            }
            Err(cause) => error(500, Chain(&cause).to_string()),
        }
    }

    async fn start_processes(&self, connector: &str, raw: &ConfigMap) -> Result<Vec<PreparedProcess>> {
        let plugins = &self.environment.plugins;
        if plugins.processes(raw).is_empty() {
            return Ok(Vec::new());
        }

        // This also checks the tenant's allowlists, which cover `java.options`.
        let resolved = self.environment.resolved(raw)?;
        let mut prepared = Vec::new();
        for process in plugins.processes(&resolved.config) {
            prepared.push(process.prepare(connector, &resolved.config).await?);
        }
        Ok(prepared)
    }
}
