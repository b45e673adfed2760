//! Chooses between the Debezium-format task and the ordered-copy task at startup, because the runtime creates a task
//! before it has a configuration.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use towpath_connect::metrics::SourceMetrics;
use towpath_connect::source::SourceActivity;
use towpath_connect::verify::Repair;
use towpath_connect::{ConfigMap, Finding, OffsetMap, Result, SourceRecord, SourceTask, SourceTaskContext};

use crate::{CaptureTask, Running};

struct EitherFormat {
    task: Box<dyn SourceTask>,
    new_ordered: fn() -> Box<dyn SourceTask>,
}

impl<R: Running> CaptureTask<R> {
    /// Returns a task that runs `self`, or the task from `new_ordered` if it is started with `copy.ordered`.
    pub fn or_ordered(self, new_ordered: fn() -> Box<dyn SourceTask>) -> impl SourceTask {
        EitherFormat {
            task: Box::new(self),
            new_ordered,
        }
    }
}

#[async_trait]
impl SourceTask for EitherFormat {
    async fn start(&mut self, context: SourceTaskContext, config: &ConfigMap) -> Result<()> {
        if config.is_ordered_copy() {
            self.task = (self.new_ordered)();
        }
        self.task.start(context, config).await
    }

    async fn poll(&mut self, max_wait: Duration) -> Result<Vec<SourceRecord>> {
        self.task.poll(max_wait).await
    }

    fn activity(&self) -> SourceActivity {
        self.task.activity()
    }

    fn findings(&self) -> Vec<Finding> {
        self.task.findings()
    }

    fn has_urgent_gap(&self) -> bool {
        self.task.has_urgent_gap()
    }

    fn take_offset(&mut self) -> Option<(Arc<OffsetMap>, OffsetMap)> {
        self.task.take_offset()
    }

    async fn commit(&mut self, durable: &[(Arc<OffsetMap>, OffsetMap)]) -> Result<()> {
        self.task.commit(durable).await
    }

    fn metrics(&self) -> Option<Arc<dyn SourceMetrics>> {
        self.task.metrics()
    }

    fn commits_filtered_offsets(&self) -> bool {
        self.task.commits_filtered_offsets()
    }

    fn can_replay(&self) -> bool {
        true
    }

    fn can_poll_ahead(&self) -> bool {
        self.task.can_poll_ahead()
    }

    fn repair(&mut self, repair: Repair) -> Result<()> {
        self.task.repair(repair)
    }

    async fn stop(&mut self) {
        self.task.stop().await;
    }
}
