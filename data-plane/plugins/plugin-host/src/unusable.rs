//! Stand-ins for Java connectors when Java or the Java host is missing. They appear in the plugin list, and fail with
//! an error that explains the fix.

use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use towpath_connect::config_def::{ConfigValue, KeyResult};
use towpath_connect::{
    ConfigDef, ConfigMap, ConnectorContext, ConnectorError, Result, SinkConnector, SinkTask, SourceConnector,
    SourceTask,
};
use towpath_plugin_catalog::{Constructor, InstalledPlugin};
use tracing::warn;

use crate::jars;
use crate::messages::HostedKind;

/// The version that Kafka Connect shows for plugins that do not report one.
const VERSION: &str = "undefined";

/// Returns stand-ins for the connectors in `jars`. `reason` says what is missing and how to fix it.
pub(crate) fn plugins(jars: &[PathBuf], reason: &str) -> Vec<InstalledPlugin> {
    let mut found = Vec::new();
    for jar in jars {
        match jars::connectors(jar) {
            Ok(connectors) => found.extend(connectors),
            Err(error) => warn!(%error, jar = %jar.display(), "a jar on the plugin path cannot be read"),
        }
    }
    found.sort_by(|(one, _), (other, _)| one.cmp(other));
    found.dedup_by(|(one, _), (other, _)| one == other);
    let plugin = |(class, kind): (String, HostedKind)| {
        let unusable = Unusable {
            message: format!("{class} is a Java connector, which this worker cannot run: {reason}").into(),
        };
        let constructor = match kind {
            HostedKind::Source => Constructor::Source(Arc::new(move || Box::new(unusable.clone()))),
            // The manifest scan finds only connectors, so this is a sink.
            _ => Constructor::Sink(Arc::new(move || Box::new(unusable.clone()))),
        };
        InstalledPlugin::new(&class, VERSION, ConfigDef::new, constructor).hosted()
    };
    found.into_iter().map(plugin).collect()
}

#[derive(Clone)]
struct Unusable {
    message: Arc<str>,
}

impl Unusable {
    fn error(&self) -> ConnectorError {
        ConnectorError::config(&*self.message)
    }

    fn refuse(&self, config: &ConfigMap, results: &mut Vec<KeyResult>) {
        let name = "connector.class".to_owned();
        let class = config.get(&name).unwrap_or_default().to_owned();
        results.push(KeyResult {
            name,
            value: ConfigValue::Class(class),
            errors: vec![self.message.to_string()],
        });
    }
}

#[async_trait]
impl SourceConnector for Unusable {
    async fn start(&mut self, _context: ConnectorContext, _config: &ConfigMap) -> Result<()> {
        Err(self.error())
    }

    async fn task_configs(&mut self, _max_tasks: usize) -> Result<Vec<ConfigMap>> {
        Err(self.error())
    }

    async fn validate(&self, config: &ConfigMap, results: &mut Vec<KeyResult>) {
        self.refuse(config, results);
    }

    async fn stop(&mut self) {}

    fn new_task(&self) -> Box<dyn SourceTask> {
        Box::new(self.clone())
    }

    fn task_class(&self) -> &'static str {
        ""
    }
}

#[async_trait]
impl SinkConnector for Unusable {
    async fn start(&mut self, _context: ConnectorContext, _config: &ConfigMap) -> Result<()> {
        Err(self.error())
    }

    async fn task_configs(&mut self, _max_tasks: usize) -> Result<Vec<ConfigMap>> {
        Err(self.error())
    }

    async fn validate(&self, config: &ConfigMap, results: &mut Vec<KeyResult>) {
        self.refuse(config, results);
    }

    async fn stop(&mut self) {}

    fn new_task(&self) -> Box<dyn SinkTask> {
        Box::new(self.clone())
    }

    fn task_class(&self) -> &'static str {
        ""
    }
}

#[async_trait]
impl SourceTask for Unusable {
    async fn start(
        &mut self,
        _context: towpath_connect::SourceTaskContext,
        _config: &ConfigMap,
    ) -> Result<()> {
        Err(self.error())
    }

    async fn poll(&mut self, _max_wait: std::time::Duration) -> Result<Vec<towpath_connect::SourceRecord>> {
        Err(self.error())
    }

    async fn stop(&mut self) {}
}

#[async_trait]
impl SinkTask for Unusable {
    async fn start(&mut self, _context: towpath_connect::SinkTaskContext, _config: &ConfigMap) -> Result<()> {
        Err(self.error())
    }

    async fn put(&mut self, _records: &[towpath_connect::SinkRecord]) -> Result<()> {
        Err(self.error())
    }

    async fn pre_commit(
        &mut self,
        _delivered: &towpath_connect::TopicPartitionOffsets,
    ) -> Result<towpath_connect::TopicPartitionOffsets> {
        Err(self.error())
    }

    async fn stop(&mut self) {}
}
