//! The connector, which has one task because the binlog is one ordered stream.

use async_trait::async_trait;
use towpath_cdc::validation::Recommended;
use towpath_cdc::{CaptureTask, Polls, shadow};
use towpath_connect::config_def::{Claim, ConfigWarning, KeyResult};
use towpath_connect::copy::check::SourcePreparation;
use towpath_connect::copy::{CopyExtension, CopyReader};
use towpath_connect::source::Shadowing;
use towpath_connect::verify::RowReader;
use towpath_connect::{
    ConfigMap, ConnectorContext, ExactlyOnceSupport, OffsetMap, Result, SourceConnector, SourceTask,
};

use crate::debezium::task::BinlogTask;
use crate::debezium::{self, row_reader};
use crate::keys::{Class, claims};
use crate::ordered::{self, OrderedTask};
use crate::settings::Settings;
use crate::validation;

pub(crate) struct BinlogConnector {
    class: Class,
    config: ConfigMap,
    recommended: Recommended,
}

impl BinlogConnector {
    pub(crate) fn new(class: Class) -> Self {
        Self {
            class,
            config: ConfigMap::default(),
            recommended: Recommended::default(),
        }
    }
}

#[async_trait]
impl SourceConnector for BinlogConnector {
    async fn start(&mut self, _context: ConnectorContext, config: &ConfigMap) -> Result<()> {
        Settings::parse(self.class, config)?;
        self.config = config.clone();
        Ok(())
    }

    async fn task_configs(&mut self, _max_tasks: usize) -> Result<Vec<ConfigMap>> {
        Ok(vec![self.config.clone()])
    }

    async fn validate(&self, config: &ConfigMap, results: &mut Vec<KeyResult>) {
        validation::validate(self.class, config, results, &self.recommended).await;
    }

    async fn validate_with_warnings(
        &self,
        config: &ConfigMap,
        results: &mut Vec<KeyResult>,
    ) -> Vec<ConfigWarning> {
        validation::validate(self.class, config, results, &self.recommended).await
    }

    fn recommended_values(&self) -> Vec<(String, Vec<String>)> {
        self.recommended.values()
    }

    fn exactly_once_support(&self, _config: &ConfigMap) -> Result<Option<ExactlyOnceSupport>> {
        Ok(Some(ExactlyOnceSupport::Supported))
    }

    async fn alter_offsets(
        &mut self,
        config: &ConfigMap,
        offsets: &[(Option<OffsetMap>, Option<OffsetMap>)],
    ) -> Result<bool> {
        for (partition, offset) in offsets {
            let Some(offset) = offset else { continue };
            Polls::check_partition(partition.as_ref())?;
            if config.is_ordered_copy() {
                Box::pin(ordered::check_offset(self.class, config, offset)).await?;
            } else {
                Box::pin(debezium::check_offset(self.class, config, offset)).await?;
            }
        }
        Ok(true)
    }

    async fn row_reader(&self, config: &ConfigMap) -> Result<Option<Box<dyn RowReader>>> {
        Box::pin(row_reader::open(self.class, config)).await.map(Some)
    }

    fn shadowing(&self, config: &ConfigMap) -> Result<Option<Shadowing>> {
        let mut shadowing = shadow::shadowing(config, &Settings::parse(self.class, config)?.common)?;
        towpath_mysql_history::keep_in_memory(&mut shadowing.config);
        // The server disconnects a replica when another one uses its ID.
        shadowing
            .config
            .insert("database.server.id", shadow::reader_id().to_string());
        Ok(Some(shadowing))
    }

    fn copy(&self) -> &dyn CopyExtension {
        self
    }

    async fn stop(&mut self) {}

    fn new_task(&self) -> Box<dyn SourceTask> {
        let ordered: fn() -> Box<dyn SourceTask> = match self.class {
            Class::MySql => || Box::new(OrderedTask::new(Class::MySql)),
            Class::MariaDb => || Box::new(OrderedTask::new(Class::MariaDb)),
        };
        Box::new(CaptureTask::<BinlogTask>::new(self.class).or_ordered(ordered))
    }

    fn task_class(&self) -> &'static str {
        match self.class {
            Class::MySql => "io.debezium.connector.mysql.MySqlConnectorTask",
            Class::MariaDb => "io.debezium.connector.mariadb.MariaDbConnectorTask",
        }
    }
}

#[async_trait]
impl CopyExtension for BinlogConnector {
    fn validation_causes(&self) -> Vec<(&'static str, ConfigWarning)> {
        self.recommended.causes()
    }

    fn source_preparation(&self) -> Option<SourcePreparation> {
        self.recommended.preparation()
    }

    fn probed_claims(&self, config: &ConfigMap) -> Option<Vec<Claim>> {
        Some(claims::by_identity(config, self.recommended.server_identity()?))
    }

    async fn reader(&self, config: &ConfigMap) -> Result<Option<Box<dyn CopyReader>>> {
        Box::pin(ordered::verify::open(self.class, config)).await
    }
}
