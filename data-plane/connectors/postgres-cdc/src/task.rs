//! The source task, which connects a [`Capture`] to the runtime.

mod backlog;
mod capture;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use tokio::task::JoinSet;
use tokio::time::Instant;
use towpath_cdc::Batch;
use towpath_connect::metrics::SourceMetrics;
use towpath_connect::{
    ConfigMap, ConnectorError, OffsetMap, Result, SourceRecord, SourceTask, SourceTaskContext,
};

use self::capture::Capture;
use crate::position::Position;
use crate::settings::Settings;
use crate::validation;

/// The only key of the source partition. Its value is `topic.prefix`.
pub(crate) const PARTITION_KEY: &str = "server";

#[derive(Default)]
pub(crate) struct PostgresTask {
    running: Option<Running>,
}

struct Running {
    capture: Capture,
    partition: Arc<OffsetMap>,
    max_batch_size: usize,
    /// The newest offset that the runtime has been given.
    offered: Option<OffsetMap>,
    /// An error that occurred after the last poll had read records. The next poll returns it.
    failure: Option<ConnectorError>,
    /// Measures the slot's lag and checks the publication until it is dropped.
    _backlog: JoinSet<()>,
}

#[async_trait]
impl SourceTask for PostgresTask {
    /// Connects, so that the slot exists, and captures every later change, once the task is reported as running.
    /// If open transactions block the creation of the slot, the task starts anyway, and its polls report the wait.
    async fn start(&mut self, context: SourceTaskContext, config: &ConfigMap) -> Result<()> {
        let settings = Arc::new(Settings::parse(config)?);
        validation::log_findings(&settings, config).await;
        let partition = OffsetMap::new().with(PARTITION_KEY, settings.common.naming.prefix.as_str());
        let stored = context.offset(&partition).await?;
        let max_batch_size = Batch::size_for(settings.common.max_batch_size, &context);
        let mut capture = Capture::new(Arc::clone(&settings), stored.as_ref())?;
        match capture.connect().await {
            Err(error) if capture.is_creating_slot() => tracing::warn!("{}", error.message()),
            outcome => outcome?,
        }
        self.running = Some(Running {
            _backlog: backlog::watch(settings, Arc::clone(&capture.metrics)),
            capture,
            partition: Arc::new(partition),
            max_batch_size,
            offered: stored,
            failure: None,
        });
        Ok(())
    }

    async fn poll(&mut self, max_wait: Duration) -> Result<Vec<SourceRecord>> {
        let Some(running) = &mut self.running else {
            return Err(ConnectorError::bug("the task was polled before it was started"));
        };
        if let Some(error) = running.failure.take() {
            return Err(error);
        }
        let mut batch = Batch::new(Arc::clone(&running.partition), running.max_batch_size);
        if let Err(error) = running.capture.read(&mut batch, Instant::now() + max_wait).await {
            if batch.is_empty() {
                return Err(error);
            }
            // The position has already passed these records, so they must not be dropped.
            running.failure = Some(error);
        }
        if !batch.is_empty() {
            let offset = running.capture.offset();
            batch.set_offset(offset);
        }
        Ok(batch.into_records())
    }

    fn take_offset(&mut self) -> Option<(Arc<OffsetMap>, OffsetMap)> {
        let running = self.running.as_mut()?;
        let offset = running.capture.offset();
        if running.offered.as_ref() == Some(&offset) {
            return None;
        }
        running.offered = Some(offset.clone());
        Some((Arc::clone(&running.partition), offset))
    }

    async fn commit(&mut self, durable: &[(Arc<OffsetMap>, OffsetMap)]) -> Result<()> {
        if let (Some(running), Some((_, offset))) = (&mut self.running, durable.last()) {
            running
                .capture
                .confirm(Position::from_offset(offset)?.confirmable());
        }
        Ok(())
    }

    fn metrics(&self) -> Option<Arc<dyn SourceMetrics>> {
        Some(Arc::clone(&self.running.as_ref()?.capture.metrics) as _)
    }

    fn commits_filtered_offsets(&self) -> bool {
        true
    }

    async fn stop(&mut self) {
        if let Some(running) = self.running.take() {
            running.capture.stop().await;
        }
    }
}
