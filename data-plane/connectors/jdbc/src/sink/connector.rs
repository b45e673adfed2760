//! The sink connector. Every task gets the same configuration.

use async_trait::async_trait;
use towpath_connect::config_def::{ConfigWarning, KeyResult};
use towpath_connect::copy::{CopyExtension, CopyReader};
use towpath_connect::verify::TargetReader;
use towpath_connect::{ConfigMap, ConnectorContext, Result, SinkConnector, SinkTask, TopicPartition};
use towpath_copy::sink::{CopyConnector, FormatTask};
use towpath_java_time::zone::UTC;
use towpath_mysql_target::MySqlTarget;
use towpath_postgres_target::PostgresTarget;
use towpath_sql_target::OrderedSettings;

use super::settings::{SinkClass, SinkSettings};
use super::task::JdbcSinkTask;
use super::{engines, offsets, validation};
use crate::engines::properties::warn_of_unknown;
use crate::keys::Flavour;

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

/// Returns the connector to delegate to, if the configuration is that of an ordered copy.
fn copy_connector(config: &ConfigMap) -> Option<Box<dyn SinkConnector>> {
    config
        .is_ordered_copy()
        .then(|| match OrderedSettings::parse(config) {
            Ok(settings) if settings.is_mysql() => CopyConnector::<MySqlTarget>::delegate(),
            // Use the PostgreSQL target for an invalid configuration too, because both targets report it in the same
            // way.
            Ok(_) | Err(_) => CopyConnector::<PostgresTarget>::delegate(),
        })
}

#[async_trait]
impl SinkConnector for JdbcSinkConnector {
    async fn start(&mut self, _context: ConnectorContext, config: &ConfigMap) -> Result<()> {
        // Do not connect here. The database may be unavailable, and tasks wait for it once they have records.
        if config.is_ordered_copy() {
            warn_of_unknown(&OrderedSettings::parse(config)?.connection, UTC);
        } else {
            let settings = SinkSettings::parse(self.class, config)?;
            warn_of_unknown(&settings.connection, settings.clocks.zone);
        }
        self.config = config.clone();
        Ok(())
    }

    async fn task_configs(&mut self, max_tasks: usize) -> Result<Vec<ConfigMap>> {
        let count = if self.config.is_ordered_copy() {
            1
        } else {
            max_tasks
        };
        Ok(vec![self.config.clone(); count])
    }

    async fn validate(&self, config: &ConfigMap, results: &mut Vec<KeyResult>) {
        self.validate_with_warnings(config, results).await;
    }

    async fn validate_with_warnings(
        &self,
        config: &ConfigMap,
        results: &mut Vec<KeyResult>,
    ) -> Vec<ConfigWarning> {
        if let Some(copy) = copy_connector(config) {
            return copy.validate_with_warnings(config, results).await;
        }
        validation::validate(self.class, config, results).await
    }

    async fn alter_offsets(
        &mut self,
        config: &ConfigMap,
        offsets: &[(TopicPartition, Option<i64>)],
    ) -> Result<bool> {
        if let Some(mut copy) = copy_connector(config) {
            return copy.alter_offsets(config, offsets).await;
        }
        let settings = SinkSettings::parse(self.class, config)?;
        offsets::alter(&settings, config, offsets).await?;
        Ok(true)
    }

    async fn target_reader(&self, config: &ConfigMap) -> Result<Option<Box<dyn TargetReader>>> {
        let settings = SinkSettings::parse(self.class, config)?;
        engines::open_reader(settings).await.map(Some)
    }

    fn copy(&self) -> &dyn CopyExtension {
        self
    }

    async fn stop(&mut self) {}

    fn new_task(&self) -> Box<dyn SinkTask> {
        Box::new(FormatTask::new(
            Box::new(JdbcSinkTask::new(self.class)),
            |config| Ok(copy_connector(config).map(|copy| copy.new_task())),
        ))
    }

    fn task_class(&self) -> &'static str {
        match self.class {
            SinkClass::Jdbc(Flavour::Confluent) => "io.confluent.connect.jdbc.sink.JdbcSinkTask",
            SinkClass::Debezium => "io.debezium.connector.jdbc.JdbcSinkConnectorTask",
            SinkClass::Jdbc(Flavour::Aiven) => "io.aiven.connect.jdbc.sink.JdbcSinkTask",
        }
    }
}

#[async_trait]
impl CopyExtension for JdbcSinkConnector {
    async fn reader(&self, config: &ConfigMap) -> Result<Option<Box<dyn CopyReader>>> {
        match copy_connector(config) {
            Some(copy) => copy.copy().reader(config).await,
            None => Ok(None),
        }
    }
}
