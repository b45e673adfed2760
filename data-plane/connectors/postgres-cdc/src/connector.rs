//! The connector, which has one task because a slot has one reader.

use async_trait::async_trait;
use towpath_cdc::validation::Recommended;
use towpath_cdc::{CaptureTask, Polls, shadow};
use towpath_connect::config_def::{Claim, ConfigWarning, KeyResult};
use towpath_connect::copy::check::SourcePreparation;
use towpath_connect::copy::{CopyExtension, CopyReader};
use towpath_connect::resource::CreatedResource;
use towpath_connect::source::Shadowing;
use towpath_connect::verify::RowReader;
use towpath_connect::{
    ConfigDef, ConfigMap, ConnectorContext, ExactlyOnceSupport, OffsetMap, Result, SourceConnector,
    SourceTask,
};

use crate::catalog::resources;
use crate::debezium::on_demand::check_backfills;
use crate::debezium::row_reader;
use crate::debezium::task::PostgresTask;
use crate::ordered::{self, OrderedTask};
use crate::server::position::Position;
use crate::settings::Settings;
use crate::validation::{self, Validation};
use crate::{claims, keys};

/// The keys, with the claims and the warnings about driver properties.
pub(crate) fn definition() -> ConfigDef {
    keys::definition()
        .claim_with(claims::claims)
        .probe_claims_with(|config| Box::pin(claims::probe(config)))
        .warn_with(validation::property_warnings)
}

#[derive(Default)]
pub(crate) struct PostgresConnector {
    config: ConfigMap,
    recommended: Recommended,
}

#[async_trait]
impl SourceConnector for PostgresConnector {
    async fn start(&mut self, _context: ConnectorContext, config: &ConfigMap) -> Result<()> {
        Settings::parse(config)?;
        self.config = config.clone();
        Ok(())
    }

    async fn task_configs(&mut self, _max_tasks: usize) -> Result<Vec<ConfigMap>> {
        Ok(vec![self.config.clone()])
    }

    async fn validate(&self, config: &ConfigMap, results: &mut Vec<KeyResult>) {
        validation::validate(config, results, &self.recommended).await;
    }

    async fn validate_with_warnings(
        &self,
        config: &ConfigMap,
        results: &mut Vec<KeyResult>,
    ) -> Vec<ConfigWarning> {
        validation::validate(config, results, &self.recommended).await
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
                ordered::check_offset(config, offset).await?;
            } else {
                Position::from_offset(offset)?;
                check_backfills(config, offset).await?;
            }
        }
        // Report the change as incomplete, because the slot keeps its own position, which no offset can move back.
        Ok(false)
    }

    async fn row_reader(&self, config: &ConfigMap) -> Result<Option<Box<dyn RowReader>>> {
        Box::pin(row_reader::open(config)).await.map(Some)
    }

    fn shadowing(&self, config: &ConfigMap) -> Result<Option<Shadowing>> {
        let mut shadowing = shadow::shadowing(config, &Settings::parse(config)?.common)?;
        let config = &mut shadowing.config;
        config.remove("replica.identity.autoset.values");
        config.insert("publication.autocreate.mode", "disabled");
        // A name that `synchronous_standby_names` lists would make commits wait for the shadow.
        let name = format!("towpath_shadow_{}", shadow::reader_id());
        config.remove("driver.ApplicationName");
        config.insert("database.ApplicationName", &name);
        config.insert("slot.name", name);
        config.insert("slot.drop.on.stop", "false");
        config.insert("lsn.flush.mode", "connector");
        Ok(Some(shadowing))
    }

    fn copy(&self) -> &dyn CopyExtension {
        self
    }

    async fn stop(&mut self) {}

    fn new_task(&self) -> Box<dyn SourceTask> {
        let task = CaptureTask::<PostgresTask>::new(&Validation);
        Box::new(task.or_ordered(|| Box::new(OrderedTask::new(&Validation))))
    }

    fn task_class(&self) -> &'static str {
        "io.debezium.connector.postgresql.PostgresConnectorTask"
    }
}

#[async_trait]
impl CopyExtension for PostgresConnector {
    fn validation_causes(&self) -> Vec<(&'static str, ConfigWarning)> {
        self.recommended.causes()
    }

    fn source_preparation(&self) -> Option<SourcePreparation> {
        self.recommended.preparation()
    }

    fn probed_claims(&self, config: &ConfigMap) -> Option<Vec<Claim>> {
        Some(claims::by_start(config, &self.recommended.server_identity()?))
    }

    async fn reader(&self, config: &ConfigMap) -> Result<Option<Box<dyn CopyReader>>> {
        Box::pin(ordered::verify::open(config)).await
    }

    fn resources(&self, config: &ConfigMap) -> Result<Vec<CreatedResource>> {
        let settings = Settings::parse(config)?;
        Ok(vec![
            resources::publication(&settings),
            resources::slot(&settings),
            resources::trigger(&settings),
        ])
    }

    async fn drop_resource(&self, config: &ConfigMap, resource: &CreatedResource) -> Result<bool> {
        let settings = Settings::parse(config)?;
        Box::pin(resources::drop_resource(&settings, resource)).await
    }
}
