//! The sink connector. Every task gets the same configuration.

use async_trait::async_trait;
use towpath_connect::config_def::{ConfigWarning, KeyResult};
use towpath_connect::verify::TargetReader;
use towpath_connect::{ConfigMap, ConnectorContext, Result, SinkConnector, SinkTask, TopicPartition};

use super::settings::{SinkClass, SinkSettings};
use super::task::JdbcSinkTask;
use super::{offsets, validation, verify};
use crate::Flavour;
use crate::connector::warn_of_unknown;

#[derive(Debug)]
pub(crate) struct JdbcSinkConnector {
    class: SinkClass,
    config: ConfigMap,
}

impl JdbcSinkConnector {
    pub(crate) fn new(class: SinkClass) -> Self {
        Self {
            class,
            config: ConfigMap::new(),
        }
    }
}

#[async_trait]
impl SinkConnector for JdbcSinkConnector {
    async fn start(&mut self, _context: ConnectorContext, config: &ConfigMap) -> Result<()> {
        // Do not connect here. The database may be unavailable, and tasks wait for it once they have records.
        let settings = SinkSettings::parse(self.class, config)?;
        warn_of_unknown(&settings.connection, settings.clocks.zone);
        self.config = config.clone();
        Ok(())
    }

    async fn task_configs(&mut self, max_tasks: usize) -> Result<Vec<ConfigMap>> {
        Ok(vec![self.config.clone(); max_tasks])
    }

    async fn validate(&self, config: &ConfigMap, results: &mut Vec<KeyResult>) {
        self.validate_with_warnings(config, results).await;
    }

    async fn validate_with_warnings(
        &self,
        config: &ConfigMap,
        results: &mut Vec<KeyResult>,
    ) -> Vec<ConfigWarning> {
        validation::validate(self.class, config, results).await
    }

    async fn alter_offsets(
        &mut self,
        config: &ConfigMap,
        offsets: &[(TopicPartition, Option<i64>)],
    ) -> Result<bool> {
        let settings = SinkSettings::parse(self.class, config)?;
        offsets::alter(&settings, config, offsets).await?;
        Ok(true)
    }

    async fn target_reader(&self, config: &ConfigMap) -> Result<Option<Box<dyn TargetReader>>> {
        let settings = SinkSettings::parse(self.class, config)?;
        verify::open(settings).await.map(Some)
    }

    async fn stop(&mut self) {}

    fn new_task(&self) -> Box<dyn SinkTask> {
        Box::new(JdbcSinkTask::new(self.class))
    }

    fn task_class(&self) -> &'static str {
        match self.class {
            SinkClass::Jdbc(Flavour::Confluent) => "io.confluent.connect.jdbc.sink.JdbcSinkTask",
            SinkClass::Debezium => "io.debezium.connector.jdbc.JdbcSinkConnectorTask",
            SinkClass::Jdbc(Flavour::Aiven) => "io.aiven.connect.jdbc.sink.JdbcSinkTask",
        }
    }
}
