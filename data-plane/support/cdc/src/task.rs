//! The source task, which connects a database's capture to the runtime.

use std::cmp::Reverse;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use tokio::time::Instant;
use towpath_connect::metrics::SourceMetrics;
use towpath_connect::source::SourceActivity;
use towpath_connect::verify::Repair;
use towpath_connect::{
    ConfigMap, ConnectorError, Finding, OffsetMap, Result, SourceRecord, SourceTask, SourceTaskContext,
};

use crate::metrics::count;
use crate::{Batch, Metrics, Polls};

/// A capture from the start of its task to the end.
#[async_trait]
pub trait Running: Send + Sized + 'static {
    /// Selects among the connector classes that share this code.
    type Class: Copy + Send;

    /// Starts the capture. Every change after this returns must be captured.
    async fn start(
        class: Self::Class,
        context: &SourceTaskContext,
        config: &ConfigMap,
    ) -> Result<(Self, Polls)>;

    /// Adds records to the batch. They are valid even if an error is returned.
    async fn read(&mut self, batch: &mut Batch, deadline: Instant) -> Result<()>;

    /// The offset from which to continue after everything that has been emitted.
    fn offset(&self) -> OffsetMap;

    /// Receives the newest offset that is durably stored.
    fn commit(&mut self, offset: &OffsetMap) -> Result<()>;

    /// See [`SourceTask::repair`].
    fn repair(&mut self, repair: Repair) -> Result<()>;

    fn activity(&self) -> SourceActivity;

    /// See [`SourceTask::findings`].
    fn findings(&self) -> Vec<Finding>;

    fn metrics(&self) -> Arc<Metrics>;

    async fn stop(self);
}

pub struct CaptureTask<R: Running> {
    class: R::Class,
    running: Option<(R, Polls)>,
    has_skipped_truncation: bool,
}

impl<R: Running> CaptureTask<R> {
    pub fn new(class: R::Class) -> Self {
        Self {
            class,
            running: None,
            has_skipped_truncation: false,
        }
    }
}

impl<R: Running> fmt::Debug for CaptureTask<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CaptureTask").finish_non_exhaustive()
    }
}

#[async_trait]
impl<R: Running> SourceTask for CaptureTask<R> {
    async fn start(&mut self, context: SourceTaskContext, config: &ConfigMap) -> Result<()> {
        self.running = Some(R::start(self.class, &context, config).await?);
        Ok(())
    }

    async fn poll(&mut self, max_wait: Duration) -> Result<Vec<SourceRecord>> {
        let Some((capture, polls)) = &mut self.running else {
            return Err(ConnectorError::bug("the task was polled before it was started"));
        };
        let mut batch = polls.begin()?;
        let outcome = capture.read(&mut batch, Instant::now() + max_wait).await;
        self.has_skipped_truncation = batch.has_skipped_truncation;
        let records = polls.finish(batch, outcome, &|| capture.offset());
        let polled = records.as_ref().map_or(0, Vec::len);
        capture.metrics().status().end_poll(count(polled));
        records
    }

    fn activity(&self) -> SourceActivity {
        let running = self.running.as_ref();
        running.map_or(SourceActivity::Idle, |(capture, _)| capture.activity())
    }

    fn findings(&self) -> Vec<Finding> {
        let running = self.running.as_ref();
        let mut findings = running.map_or_else(Vec::new, |(capture, _)| capture.findings());
        findings.sort_by_key(|finding| Reverse(finding.severity));
        findings
    }

    fn has_urgent_gap(&self) -> bool {
        self.has_skipped_truncation
    }

    fn take_offset(&mut self) -> Option<(Arc<OffsetMap>, OffsetMap)> {
        let (capture, polls) = self.running.as_mut()?;
        polls.offer(capture.offset())
    }

    async fn commit(&mut self, durable: &[(Arc<OffsetMap>, OffsetMap)]) -> Result<()> {
        match (&mut self.running, durable.last()) {
            (Some((capture, _)), Some((_, offset))) => capture.commit(offset),
            _ => Ok(()),
        }
    }

    fn metrics(&self) -> Option<Arc<dyn SourceMetrics>> {
        Some(self.running.as_ref()?.0.metrics() as _)
    }

    fn commits_filtered_offsets(&self) -> bool {
        true
    }

    fn can_poll_ahead(&self) -> bool {
        self.running.as_ref().is_some_and(|(_, polls)| polls.can_reread)
    }

    fn repair(&mut self, repair: Repair) -> Result<()> {
        match &mut self.running {
            Some((capture, _)) => capture.repair(repair),
            None => Err(ConnectorError::bug(
                "the task was asked for a repair before it was started",
            )),
        }
    }

    async fn stop(&mut self) {
        if let Some((capture, _)) = self.running.take() {
            capture.stop().await;
        }
    }
}
