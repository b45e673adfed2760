//! Under a backlog, polls and converts the next batch while the last one is sent and committed. Each batch still has a
//! transaction of its own, which begins after the previous one has ended.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::try_join;
use tokio_util::sync::CancellationToken;
use towpath_connect::SourceRecord;

use super::boundary::Boundary;
use super::{Ended, ExactlyOnceLoop};
use crate::tracker::Committable;
use crate::unit::source_task::backlog::STRETCH;
use crate::unit::source_task::cores::Core;
use crate::unit::source_task::parallel::Helpers;
use crate::unit::source_task::processing::Attempt;
use crate::unit::source_task::traced::Untraced;

/// The smallest batch after which the task polls ahead. A smaller batch means that the source has caught up, so an
/// early poll would only make the next batch smaller.
const LEAST_RECORDS: usize = 100;
/// How long an early poll waits: long enough for a source to fill its batch. The source may learn of the commit this
/// much later.
const POLL_WAIT: Duration = Duration::from_millis(50);

impl ExactlyOnceLoop {
    /// Takes the helpers if the task should start to work ahead, given that its current batch has `records` records.
    pub(super) fn take_helpers(&mut self, records: usize) -> Option<Box<Helpers>> {
        let may_work_ahead = records >= LEAST_RECORDS
            && matches!(self.boundary, Boundary::Poll)
            && !self.throttle.is_limited()
            && self.transaction.allows_work_ahead();
        self.helpers.take_if(|_| may_work_ahead)
    }

    /// Sends and commits a batch, then continues with the following batches for a limited time.
    pub(super) async fn copy_backlog(
        &mut self,
        mut helpers: Box<Helpers>,
        (records, offset): (Vec<SourceRecord>, Option<Committable>),
        stop: &CancellationToken,
    ) -> Result<(), Ended> {
        let _core = Core::occupy();
        let first = (self.processing.attempt_all(records), offset);
        let copied = self.copy_ahead(&mut helpers, first, stop).await;
        self.helpers = Some(helpers);
        copied
    }

    async fn copy_ahead(
        &mut self,
        helpers: &mut Helpers,
        (mut attempts, mut offset): (Vec<Attempt>, Option<Committable>),
        stop: &CancellationToken,
    ) -> Result<(), Ended> {
        let meter = Arc::clone(&self.processing.outcomes.meter);
        let until = Instant::now() + STRETCH;

        loop {
            let polls_ahead = attempts.len() >= LEAST_RECORDS && Instant::now() < until;
            let Some(batch) = self.collect(attempts, &mut Untraced).await? else {
                return Ok(());
            };

            let commit = async {
                self.transaction.send(batch, &meter, stop).await?;
                self.transaction.end_batch(offset, stop).await;
                self.transaction.commit(&meter, stop).await
            };
            let prepare = async {
                if polls_ahead
                    && let Some(records) = self.polling.poll(POLL_WAIT, &meter, &self.context).await?
                {
                    helpers.push(records, self.polling.offset.take());
                }
                helpers.next(&mut self.processing).await
            };

            // A failed poll must not interrupt the commit.
            let (durable, prepared) = try_join(commit, async { Ok(prepare.await) }).await?;
            if !self.transaction.is_abandoned() {
                self.committed(durable, None).await;
            }

            // Take the offset that an empty poll may have returned without records.
            let alone = self.polling.offset.take();
            match prepared? {
                _ if stop.is_cancelled() => return Ok(()),
                Some(next) => (attempts, offset) = next,
                None => {
                    self.transaction.end_batch(alone, stop).await;
                    return Ok(());
                }
            }
        }
    }
}
