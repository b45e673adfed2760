//! The source connector: discovers tables and assigns them to tasks.

use std::sync::Arc;

use async_trait::async_trait;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use towpath_connect::config_def::{ConfigWarning, KeyResult};
use towpath_connect::source::{Shadowing, SourceConnector, SourceTask};
use towpath_connect::{
    ConfigMap, ConnectorContext, ConnectorError, ExactlyOnceSupport, Finding, FindingKind, OffsetMap, Result,
    Severity,
};
use towpath_sql_client::table::TableId;
use tracing::Instrument;

use super::keys::choices::Mode;
use super::monitor::{Listed, Listing, Monitor};
use super::settings::Settings;
use super::task::JdbcSourceTask;
use super::{keys, offset, reader, table, validation};
use crate::engines::properties::warn_of_unknown;
use crate::keys::Flavour;
use crate::table_list;

/// The values of `mode` whose offsets identify the last copied row, and which therefore support exactly-once.
const EXACT_MODES: &[&str] = &["incrementing", "timestamp+incrementing"];

/// The source connector. It copies tables, or the result of a custom query, from one database.
pub(crate) struct JdbcSourceConnector {
    flavour: Flavour,
    running: Option<Running>,
}

struct Running {
    /// The configuration shared by all tasks, without their table lists.
    task_config: ConfigMap,
    /// The name under which the include list is configured.
    include_key: &'static str,
    settings: Arc<Settings>,
    listing: Arc<Listing>,
    cancel: CancellationToken,
    /// The table monitor. Empty in query mode.
    monitor: JoinSet<()>,
}

impl JdbcSourceConnector {
    pub(crate) fn new(flavour: Flavour) -> Self {
        Self {
            flavour,
            running: None,
        }
    }
}

#[async_trait]
impl SourceConnector for JdbcSourceConnector {
    async fn start(&mut self, context: ConnectorContext, config: &ConfigMap) -> Result<()> {
        let settings = Arc::new(Settings::parse(self.flavour, config)?);
        warn_of_unknown(&settings.connection, settings.temporal.zone);
        warn_of_inner_limit(&settings, &context);
        let session = reader::connect_at_start(&settings.connection).await?;

        let include_key = keys::include_key(config);
        let mut running = Running {
            include_key,
            task_config: keys::task_config(self.flavour, config),
            settings: Arc::clone(&settings),
            listing: Arc::new(Listing::default()),
            cancel: CancellationToken::new(),
            monitor: JoinSet::new(),
        };

        if settings.query.is_some() {
            session.close().await;
        } else {
            let mut monitor = Monitor::new(settings, Arc::clone(&running.listing), session, include_key);
            monitor.load_initial_tables().await?;
            let watch = monitor.watch(context, running.cancel.clone());
            running.monitor.spawn(watch.in_current_span());
        }

        self.running = Some(running);
        Ok(())
    }

    async fn task_configs(&mut self, max_tasks: usize) -> Result<Vec<ConfigMap>> {
        let running = self
            .running
            .as_ref()
            .ok_or_else(|| ConnectorError::bug("the connector was not started"))?;
        let settings = &running.settings;
        let database = running.settings.database();
        let listed = running.listing.latest();
        let missing = listed.iter().flat_map(Listed::missing_inputs);
        let missing: Vec<String> = missing.map(|entry| format!("`{entry}`")).collect();

        let task = |tables: &[TableId], are_known: bool| {
            let mut config = running.task_config.clone();
            for (key, choice) in [
                (keys::TIMESTAMP_MAPPING, &settings.progress.timestamp),
                (keys::INCREMENTING_MAPPING, &settings.progress.incrementing),
            ] {
                // If the task has no mapped tables, keep the original column mapping, because an empty one fails
                // validation.
                if let Some(mapping) = choice.mapping_for(tables).filter(|mapping| !mapping.is_empty()) {
                    config.insert(key, mapping);
                }
            }
            config.insert(keys::TABLES, table_list::join(tables, database));
            config.insert(keys::TABLES_FETCHED, are_known.to_string());
            if !missing.is_empty() {
                config.insert(keys::TABLES_MISSING, missing.join(", "));
                config.insert(keys::TABLES_MISSING_KEY, running.include_key);
            }
            config
        };

        if settings.query.is_some() {
            return Ok(vec![task(&[], true)]);
        }
        let Some(Listed { tables, .. }) = listed else {
            return Ok(vec![task(&[], false)]);
        };
        if tables.is_empty() {
            return Ok(vec![task(&[], true)]);
        }
        let groups = table::groups(&tables, max_tasks.max(1));
        Ok(groups.into_iter().map(|group| task(group, true)).collect())
    }

    async fn validate(&self, config: &ConfigMap, results: &mut Vec<KeyResult>) {
        self.validate_with_warnings(config, results).await;
    }

    async fn validate_with_warnings(
        &self,
        config: &ConfigMap,
        results: &mut Vec<KeyResult>,
    ) -> Vec<ConfigWarning> {
        validation::validate(self.flavour, config, results).await
    }

    /// Supported only in [`EXACT_MODES`]. In `timestamp` mode, rows that share a timestamp would be duplicated after a
    /// restart, and `bulk` mode copies everything again anyway.
    fn exactly_once_support(&self, config: &ConfigMap) -> Result<Option<ExactlyOnceSupport>> {
        let mode = config.get(keys::MODE).unwrap_or_default().trim();
        Ok(Some(if EXACT_MODES.contains(&mode) {
            ExactlyOnceSupport::Supported
        } else {
            ExactlyOnceSupport::Unsupported
        }))
    }

    async fn alter_offsets(
        &mut self,
        _config: &ConfigMap,
        offsets: &[(Option<OffsetMap>, Option<OffsetMap>)],
    ) -> Result<bool> {
        for (partition, offset) in offsets {
            // Allow deleting any offset, because earlier versions and configurations may have used other source
            // partitions.
            if let Some(offset) = offset {
                offset::check(partition.as_ref(), offset)?;
            }
        }
        Ok(true)
    }

    fn shadowing(&self, config: &ConfigMap) -> Result<Option<Shadowing>> {
        let settings = Settings::parse(self.flavour, config)?;
        if settings.progress.mode == Mode::Bulk {
            return Err(ConnectorError::config(
                "with `mode=bulk`, two instances copy the tables at different times, so their records cannot be matched",
            ));
        }

        // The user's SQL can lock or consume rows.
        let only_reads = settings.query.is_none() && settings.query_suffix.trim().is_empty();
        Ok(only_reads.then(|| Shadowing {
            config: config.clone(),
            resumes: true,
        }))
    }

    async fn stop(&mut self) {
        let Some(mut running) = self.running.take() else {
            return;
        };
        running.cancel.cancel();
        let ended = async { while running.monitor.join_next().await.is_some() {} };
        if timeout(running.settings.limits.shutdown, ended).await.is_err() {
            tracing::warn!("timed out waiting for the table monitor to stop");
            running.monitor.shutdown().await;
        }
    }

    fn new_task(&self) -> Box<dyn SourceTask> {
        Box::new(JdbcSourceTask::new(self.flavour))
    }

    fn task_class(&self) -> &'static str {
        match self.flavour {
            Flavour::Confluent => "io.confluent.connect.jdbc.source.JdbcSourceTask",
            Flavour::Aiven => "io.aiven.connect.jdbc.source.JdbcSourceTask",
        }
    }
}

/// Warns about a `LIMIT` in a subquery, which also counts rows that were already read. A top-level `LIMIT` is safe,
/// because the connector moves it after its filter for new rows.
fn warn_of_inner_limit(settings: &Settings, context: &ConnectorContext) {
    let has_limit = settings.query.as_ref().is_some_and(|query| query.has_inner_limit);
    if has_limit && settings.progress.mode != Mode::Bulk {
        let message = "a subquery has a `LIMIT`, which also counts rows that were already read, so new rows may be missed";
        let fix = "use `query.suffix` to limit each read instead";
        tracing::warn!("{message}; {fix}");
        context.report_findings(vec![
            Finding::new(FindingKind::Setting, Severity::Notice, message, fix).with_key("query"),
        ]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exactly_once_requires_a_mode_with_an_incrementing_column() {
        let connector = JdbcSourceConnector::new(Flavour::Confluent);
        for (mode, expected) in [
            ("incrementing", ExactlyOnceSupport::Supported),
            ("timestamp+incrementing", ExactlyOnceSupport::Supported),
            ("timestamp", ExactlyOnceSupport::Unsupported),
            ("bulk", ExactlyOnceSupport::Unsupported),
        ] {
            let config: ConfigMap = [("mode", mode)].into_iter().collect();
            assert_eq!(
                connector.exactly_once_support(&config).unwrap(),
                Some(expected),
                "{mode}"
            );
        }
    }
}
