//! Asks a sink task which records it has written, and commits their offsets: periodically, and when partitions close.

use std::collections::BTreeSet;

use tokio::time::Instant;
use towpath_clock::now;
use towpath_connect::error::Chain;
use towpath_connect::sink::SinkCalls;
use towpath_connect::{ConnectorError, Result, TopicPartition, TopicPartitionOffsets};
use tracing::{debug, warn};

use super::SinkLoop;
use crate::meter::Step;

/// The outcomes of [`SinkLoop::commit_and_close`]. The task has been asked to close the partitions in any case.
pub(super) struct Closed {
    pub(super) commit: Result<()>,
    pub(super) close: Result<()>,
}

impl SinkLoop {
    /// The periodic commit.
    pub(super) async fn commit(&mut self) -> Result<()> {
        let _timer = self.context.monitor.meter.steps.time(Step::Write);
        self.commit_due_at = Instant::now() + self.context.environment.settings.offset_flush_interval;
        if let Some(written) = self.flush().await? {
            self.consumer.follow_sink_commits(&written).await;
            self.try_commit_offsets(self.consumer.assignment.written()).await;
        }
        Ok(())
    }

    /// Flushes the task once when an outage is about to end its session, so that it can [resume](super::resumption).
    pub(super) async fn flush_before_session_ends(&mut self) -> Result<()> {
        let Some(outage) = self.consumer.coordinator_outage() else {
            self.has_flushed_in_outage = false;
            return Ok(());
        };

        // A shorter outage needs no flush, and one that fails repeats records. A later flush could overwrite what a new
        // owner has written.
        let last_third = outage.session_timeout * 2 / 3..outage.session_timeout;
        let is_due = last_third.contains(&outage.elapsed) && !outage.has_lost_partitions;
        if is_due && !self.has_flushed_in_outage && self.consumer.assignment.has_unconfirmed() {
            self.has_flushed_in_outage = true;
            self.flush().await?;
            self.apply_requests().await?;
        }
        Ok(())
    }

    /// Calls `pre_commit`, and records the offsets that may be committed. Returns the task's answer, or `None` if
    /// nothing may be committed now. If `pre_commit` fails, the error is logged and the unconfirmed records are
    /// redelivered.
    async fn flush(&mut self) -> Result<Option<TopicPartitionOffsets>> {
        // Apply pending seeks before committing, because a backward seek means that the task needs already delivered
        // records again.
        let sought = self
            .task
            .requests
            .take_seeks(&self.consumer.assignment.partitions());
        self.seek(sought).await?;

        let delivered = self.consumer.assignment.delivered(|_| true);
        if delivered.is_empty() {
            return Ok(Some(delivered));
        }
        if !self.may_pre_commit().await? {
            return Ok(None);
        }

        let written = self.pre_commit(&delivered).await;
        self.take_reported().await?;
        let written = match written {
            Ok(written) => written,
            Err(error) => {
                warn!(error = %Chain(&error), "the sink failed to flush before a commit; rewinding to the last committed offsets");
                return self.rewind().await.map(|()| None);
            }
        };

        self.consumer.assignment.forget_written(&written);
        let offsets = self.confirm_written(&delivered, written.clone());
        if !self.side_output.flush().await? {
            return Ok(None);
        }
        self.consumer.assignment.record_written(&offsets);
        Ok(Some(written))
    }

    /// Commits and closes partitions, in the order that the task expects.
    pub(super) async fn commit_and_close(&mut self, partitions: &[TopicPartition]) -> Closed {
        let closing = BTreeSet::from_iter(partitions);
        let sought = self.task.requests.take_seeks(partitions);
        self.consumer.assignment.record_seeks(&sought);
        let delivered = self.consumer.assignment.delivered(|one| closing.contains(one));
        let written = self.pre_commit_closing(&delivered).await;

        match self.task.calls {
            SinkCalls::Native => {
                let commit = self.commit_closing(&delivered, written).await;
                // Report losses before `close`, because the task may forget the losses of a partition that it closes.
                self.collect_gaps();
                let close = self.close(partitions).await;
                Closed { commit, close }
            }
            SinkCalls::KafkaConnect => {
                let close = self.close(partitions).await;
                // Commit nothing if `close` failed, because some sinks finish writing their files only in `close`.
                let written = written.map(|written| written.filter(|_| close.is_ok()));
                let commit = self.commit_closing(&delivered, written).await;
                Closed { commit, close }
            }
        }
    }

    /// Returns the offsets that the task has written, or `None` if it could not be asked.
    async fn pre_commit_closing(
        &mut self,
        delivered: &TopicPartitionOffsets,
    ) -> Result<Option<TopicPartitionOffsets>> {
        if delivered.is_empty() {
            return Ok(Some(TopicPartitionOffsets::new()));
        }
        if !self.may_pre_commit().await? {
            return Ok(None);
        }
        self.pre_commit(delivered).await.map(Some)
    }

    /// Commits the `written` offsets of closing partitions. If the task has reported a record with an error that is not
    /// tolerated, the offsets before that record are still committed, because these partitions get no later commit.
    async fn commit_closing(
        &mut self,
        delivered: &TopicPartitionOffsets,
        written: Result<Option<TopicPartitionOffsets>>,
    ) -> Result<()> {
        let reported = self.take_reported().await;
        let committed = async {
            let Some(written) = written? else { return Ok(()) };
            self.consumer.assignment.forget_written(&written);
            let mut offsets = self.consumer.assignment.written();
            offsets.extend(self.confirm_written(delivered, written));
            if !self.side_output.flush().await? {
                return Ok(());
            }
            self.commit_offsets(offsets).await
        };
        reported.and(committed.await)
    }

    /// Returns whether `pre_commit` may be called. For a Java sink, first flushes the dead letters, because the sink
    /// may store its offsets in `pre_commit` and expects earlier dead letters to be written by then.
    async fn may_pre_commit(&mut self) -> Result<bool> {
        Ok(self.task.calls == SinkCalls::Native || self.side_output.flush().await?)
    }

    async fn pre_commit(&mut self, delivered: &TopicPartitionOffsets) -> Result<TopicPartitionOffsets> {
        let (task, beside) = self.split();
        let written = task.pre_commit(delivered, beside).await;
        if written.is_err() {
            // Forget the offsets now, so that they are not committed if the task fails before it is rewound.
            self.consumer.assignment.forget_delivered();
        }
        written
    }

    /// Returns the offsets from `pre_commit` that may be committed, and ends the `write` spans before them.
    fn confirm_written(
        &self,
        delivered: &TopicPartitionOffsets,
        written: TopicPartitionOffsets,
    ) -> TopicPartitionOffsets {
        let offsets = self.consumer.assignment.committable(delivered, written);
        if let Some(traces) = &self.traces {
            traces.confirm_writes(&offsets);
        }
        offsets
    }

    pub(super) async fn try_commit_offsets(&mut self, offsets: TopicPartitionOffsets) {
        if let Err(error) = self.commit_offsets(offsets).await {
            warn!(error = %Chain(&error), "offsets were not committed; trying again at the next commit");
        }
    }

    /// Commits the `written` offsets. Also advances the other partitions' committed offsets past transaction markers
    /// and expired records.
    pub(super) async fn commit_offsets(&mut self, written: TopicPartitionOffsets) -> Result<()> {
        let mut offsets = self.consumer.outdated_commits();
        offsets.extend(written);
        if offsets.is_empty() {
            return Ok(());
        }

        // Store detected losses before committing, because after a crash a loss is detected again only if no later
        // offset has been committed.
        self.collect_gaps();
        if !self.context.monitor.await_gaps_stored().await {
            return Err(ConnectorError::retriable(
                "the control plane has not stored a detected loss yet",
            ));
        }

        // Count the commit as progress, because a sink that is draining its queue writes records without reading any.
        self.health.restart_idle_period();
        let timeout = self.context.environment.settings.offset_flush_timeout;
        let began = Instant::now();
        let committed = self.consumer.commit(&offsets, timeout).await;
        self.context
            .monitor
            .meter
            .committed(began.elapsed(), committed.is_ok());
        committed?;

        self.notes.forget_passed_positions(&self.consumer, &offsets);
        if let Some(traces) = &mut self.traces {
            traces.committed(now() - began.elapsed());
        }
        debug!(partitions = offsets.len(), "offsets committed");
        Ok(())
    }

    /// Rewinds to the last written or committed offsets. The current batch is discarded, because it will be consumed again.
    pub(super) async fn rewind(&mut self) -> Result<()> {
        if let Some(traces) = &mut self.traces {
            traces.abandon(&self.consumer.assignment.partitions());
        }
        let offsets = self.consumer.assignment.rewind_offsets();
        let written = self.consumer.assignment.written();
        self.consumer.seek(offsets).await?;
        // Unlike a seek by the task, a rewind does not withdraw what an earlier `pre_commit` confirmed.
        self.consumer.assignment.record_written(&written);
        self.end_batch()
    }
}
