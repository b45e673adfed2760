//! The sink connector. It gives every task the same configuration and validates configurations against the live search
//! engine.

use async_trait::async_trait;
use towpath_connect::config_def::{ConfigWarning, KeyResult};
use towpath_connect::copy::{CopyExtension, CopyReader, target_check};
use towpath_connect::verify::TargetReader;
use towpath_connect::{ConfigMap, ConnectorContext, Result, SinkConnector, SinkTask, TopicPartition};
use towpath_connector_kit::SettingError;
use towpath_copy::sink::{CopyConnector, FormatTask};
use towpath_search_client::flavour::Flavour;
use towpath_search_target::SearchTarget;

use crate::config::{self, Settings, check};
use crate::events::targets;
use crate::live::{self, ValidationError};
use crate::task::ElasticsearchSinkTask;
use crate::verify::Reader;

/// A sink connector that accepts either Confluent's or Aiven's configuration keys.
#[derive(Debug)]
pub struct ElasticsearchSinkConnector {
    flavour: Flavour,
    config: ConfigMap,
}

impl ElasticsearchSinkConnector {
    pub(crate) fn new(flavour: Flavour) -> Self {
        Self {
            flavour,
            config: ConfigMap::new(),
        }
    }
}

/// Returns the connector to delegate to, if the configuration is that of an ordered copy.
fn copy_connector(config: &ConfigMap) -> Option<Box<dyn SinkConnector>> {
    config
        .is_ordered_copy()
        .then(CopyConnector::<SearchTarget>::delegate)
}

#[async_trait]
impl SinkConnector for ElasticsearchSinkConnector {
    async fn start(&mut self, _context: ConnectorContext, config: &ConfigMap) -> Result<()> {
        Settings::read(self.flavour, config)?;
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
        check::add_problems(self.flavour, config, results);
        // Skip the live check for an invalid configuration, where it would only add follow-on errors.
        let Ok(settings) = Settings::read(self.flavour, config) else {
            return;
        };
        if let Some(events) = &settings.events {
            SettingError::add_to_results(targets::collisions(events, &config::topics(config)), results);
        }
        if let Err(ValidationError { keys, message }) = live::check(&settings).await {
            for result in results
                .iter_mut()
                .filter(|result| keys.contains(&result.name.as_str()))
            {
                result.errors.push(message.clone());
            }
        }
    }

    async fn validate_with_warnings(
        &self,
        config: &ConfigMap,
        results: &mut Vec<KeyResult>,
    ) -> Vec<ConfigWarning> {
        self.validate(config, results).await;
        let is_valid = results.iter().all(|result| result.errors.is_empty());
        if is_valid && let Some(copy) = copy_connector(config) {
            return copy.validate_with_warnings(config, results).await;
        }

        match Settings::read(self.flavour, config) {
            Ok(Settings {
                events: Some(events),
                connection,
                ..
            }) if is_valid => {
                let name = config.get("name").unwrap_or_default();
                let accepts_copies = target_check(config).accepts_own_tables;
                targets::warnings(
                    &events,
                    &connection,
                    name,
                    &config::topics(config),
                    accepts_copies,
                )
                .await
            }
            Ok(_) | Err(_) => Vec::new(),
        }
    }

    async fn target_reader(&self, config: &ConfigMap) -> Result<Option<Box<dyn TargetReader>>> {
        let settings = Settings::read(self.flavour, config)?;
        Ok(Some(Box::new(Reader::new(settings, config.get("name"))?)))
    }

    async fn alter_offsets(
        &mut self,
        config: &ConfigMap,
        offsets: &[(TopicPartition, Option<i64>)],
    ) -> Result<bool> {
        match copy_connector(config) {
            Some(mut copy) => copy.alter_offsets(config, offsets).await,
            None => Ok(false),
        }
    }

    fn copy(&self) -> &dyn CopyExtension {
        self
    }

    async fn stop(&mut self) {}

    fn new_task(&self) -> Box<dyn SinkTask> {
        let task = Box::new(ElasticsearchSinkTask::new(self.flavour));
        Box::new(FormatTask::new(task, |config| {
            Ok(copy_connector(config).map(|copy| copy.new_task()))
        }))
    }

    fn task_class(&self) -> &'static str {
        self.flavour.task_class()
    }
}

#[async_trait]
impl CopyExtension for ElasticsearchSinkConnector {
    async fn reader(&self, config: &ConfigMap) -> Result<Option<Box<dyn CopyReader>>> {
        match copy_connector(config) {
            Some(copy) => copy.copy().reader(config).await,
            None => Ok(None),
        }
    }
}
