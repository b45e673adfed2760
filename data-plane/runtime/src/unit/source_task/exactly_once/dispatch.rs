//! Takes a polled batch to the open transaction: converts the whole batch, and then sends it. The caller commits.

use tokio_util::sync::CancellationToken;
use towpath_connect::SourceRecord;

use super::ExactlyOnceLoop;
use super::transaction::{Batch, FIRST_FOLLOWED_TOKEN};
use crate::unit::rerun::Ended;
use crate::unit::source_task::conversion::{Input, Output, TaskParts, convert};
use crate::unit::source_task::processing::{Processed, Unprocessed};
use crate::unit::source_task::traced::{TraceHooks, Untraced};

impl ExactlyOnceLoop {
    pub(super) async fn dispatch(
        &mut self,
        records: Vec<SourceRecord>,
        stop: &CancellationToken,
    ) -> Result<(), Ended> {
        if !self.throttle.is_limited() {
            return self.send_now(records, stop).await;
        }
        Box::pin(self.send_in_parts(records, stop)).await
    }

    /// Converts records on the task's own thread and sends them, whatever the rate limit.
    pub(super) async fn send_now(
        &mut self,
        records: Vec<SourceRecord>,
        stop: &CancellationToken,
    ) -> Result<(), Ended> {
        let Some(mut traces) = self.traces.take() else {
            return self.convert_and_send(records, stop, &mut Untraced).await;
        };

        traces.polled();
        let count = records.len();
        let sent = self.convert_and_send(records, stop, &mut traces).await;
        traces.sent(count, self.transaction.producer());
        self.traces = Some(traces);
        sent
    }

    async fn convert_and_send(
        &mut self,
        records: Vec<SourceRecord>,
        stop: &CancellationToken,
        hooks: &mut impl TraceHooks,
    ) -> Result<(), Ended> {
        let Some(batch) = self.collect(records, hooks).await? else {
            return Ok(());
        };

        self.throttle.charge_bytes(batch.sizes());
        self.transaction
            .send(batch, &self.processing.outcomes.meter, stop)
            .await?;

        // A stopping task may have sent only part of the batch.
        if let Some(following) = self.following.as_mut().filter(|_| !stop.is_cancelled()) {
            following.mark_batch_sent();
        }
        Ok(())
    }

    /// Converts a batch and creates its topics. Returns `None` if the task is stopping. None of the batch may be sent
    /// then, so that a partial batch is not committed. The next run reads it again.
    pub(super) async fn collect(
        &mut self,
        inputs: Vec<impl Input>,
        hooks: &mut impl TraceHooks,
    ) -> Result<Option<Batch>, Ended> {
        let mut batch = Batch::default();
        if !convert(self, inputs, &mut batch, hooks).await? {
            return Ok(None);
        }

        let are_created = self.topics.create(&self.context).await?;
        Ok(are_created.then_some(batch))
    }
}

impl Output for ExactlyOnceLoop {
    type Batch = Batch;
    type Error = Ended;

    #[inline]
    fn parts(&mut self) -> TaskParts<'_> {
        TaskParts {
            context: &self.context,
            processing: &mut self.processing,
            topics: &mut self.topics,
            following: self.following.as_deref_mut(),
        }
    }

    #[inline]
    fn push(
        &mut self,
        mut processed: Processed,
        batch: &mut Batch,
        hooks: &mut impl TraceHooks,
    ) -> Result<(), Ended> {
        let topic = (!processed.is_dead_letter).then_some(&processed.record.topic);
        if let Some(topic) = topic {
            self.topics.note(topic);
        }

        if let Some(following) = &mut self.following {
            processed.record.token = FIRST_FOLLOWED_TOKEN + following.ends_with_transaction(topic);
        } else if hooks.is_tracing() {
            self.traced_count += 1;
            processed.record.token = FIRST_FOLLOWED_TOKEN + self.traced_count;
        }
        if hooks.is_tracing() {
            let number = processed.record.token - FIRST_FOLLOWED_TOKEN;
            hooks.begin_send(number, &mut processed.record, processed.is_dead_letter);
        }

        batch.push(processed);
        Ok(())
    }

    fn skip(&mut self, batch: &mut Batch) {
        if let Some(offset) = self.processing.filtered.take() {
            batch.push_filtered(offset);
        }
        if let Some(following) = &mut self.following {
            following.ends_with_transaction(None);
        }
    }

    /// Commits the earlier batches, because an open transaction could expire while the failed record waits.
    async fn before_recovery(&mut self, unprocessed: &Unprocessed, _: &mut Batch) -> Result<bool, Ended> {
        if unprocessed.may_wait() && !self.boundary.is_connector_defined() {
            let stop = self.context.stop.clone();
            self.commit(&stop).await?;
        }
        Ok(true)
    }
}
