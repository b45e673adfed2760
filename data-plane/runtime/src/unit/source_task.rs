//! The loop of a source task: poll, process, send, and commit the offsets that Kafka has acknowledged. Runs in its own
//! Tokio task until it is asked to stop, then waits for in-flight records and commits once more.
//!
//! A record passes through [`polling`], [`dispatch`], [`conversion`] and [`sending`]. Its delivery report goes to
//! [`acknowledged`], and its offset to [`commit`]. [`exactly_once`] has a loop of its own.

mod acknowledged;
mod backlog;
mod commit;
mod conversion;
mod cores;
mod demand;
mod dispatch;
pub(super) mod exactly_once;
mod following;
mod format_guard;
pub(super) mod offsets;
mod pacing;
mod parallel;
mod polling;
mod processing;
mod sending;
mod start;
mod stopping;
mod topics;
mod traced;

use std::convert::{Infallible, identity};
use std::pin::pin;
use std::sync::Arc;

use tokio::time::Instant;
use towpath_clock::now;
use towpath_connect::{Result, SourceRecord, SourceTask};
use towpath_kafka_api::RecordProducer;
use towpath_plugin_catalog::NewSource;
use towpath_types::UnitState;
use tracing::{debug, info, warn};

use self::acknowledged::Acknowledged;
use self::commit::Committer;
use self::offsets::SourceOffsets;
use self::parallel::Helpers;
use self::polling::{MAX_POLL_WAIT, Polling};
use self::processing::Processing;
use self::sending::Sending;
use self::start::Prepared;
use self::topics::TaskTopics;
use self::traced::SourceTraces;
use super::rerun::{Ended, run_with_restarts};
use super::supervise::UnitContext;
use super::task_start::Activity;
use crate::diagnostics::{FINDINGS_INTERVAL, UnitMonitor};
use crate::limits::Throttle;

struct SourceLoop {
    context: UnitContext,
    polling: Polling,
    throttle: Throttle,
    activity: Activity,
    processing: Processing,
    helpers: Option<Box<Helpers>>,
    sending: Sending<dyn RecordProducer>,
    acknowledged: Acknowledged,
    committer: Committer,
    topics: TaskTopics,
    traces: Option<SourceTraces>,
}

pub(super) async fn run(context: UnitContext, version: &'static str, new: NewSource) -> Result<()> {
    let again = || run_once(&context, version, &new);
    run_with_restarts(&context, "source", version, || Box::pin(again())).await
}

async fn run_once(context: &UnitContext, version: &'static str, new: &NewSource) -> Result<(), Ended> {
    let environment = &context.environment;

    // An earlier attempt may have left uncommitted offsets. Commit them before the task reads its offsets.
    let committed = context.retained.commit(&*environment.offsets);
    if !context.retained.is_empty() && context.stop.run_until_cancelled(committed).await.is_none() {
        return Ok(());
    }

    let Some(prepared) = Prepared::new(context, version).await? else {
        return Ok(());
    };

    let owner = prepared.start.owner("producer.override.");
    let producer = environment
        .clients
        .producer(&owner)
        .await
        .map_err(super::client_error)?;
    let offsets = Arc::new(SourceOffsets::new(context, &prepared.start));

    let starting = prepared.start_plugin(context, new, Arc::clone(&offsets) as _, identity);
    let Some(started) = starting.await? else {
        return Ok(());
    };

    let stopping = started.polling.stopping.clone();
    let mut source = SourceLoop {
        committer: Committer::new(context, offsets, started.task_context, &*started.polling.task),
        context: context.with_stop(stopping.deadline.clone()),
        polling: started.polling,
        processing: started.processing,
        helpers: started.helpers,
        topics: started.topics,
        traces: started.traces,
        throttle: context.throttle(),
        activity: Activity::begin(version),
        sending: Sending::new(producer, context),
        acknowledged: Acknowledged::new(started.following),
    };

    let outcome = stopping.run(source.follow()).await;
    let needs_restart = source.acknowledged.needs_restart;
    source.finish().await;
    if needs_restart {
        let records = source.acknowledged.tracker.in_flight();
        warn!(
            records,
            "unwritten records will be read again, if the source can replay them"
        );
    }

    outcome.map_err(if needs_restart {
        Ended::Restart
    } else {
        Ended::Failed
    })
}

/// Saves the acknowledged offsets for a later commit, because an aborted task (as on lease expiry) skips its final one.
impl Drop for SourceLoop {
    fn drop(&mut self) {
        // Save nothing after a panic, because the tracker may be inconsistent.
        if std::thread::panicking() {
            return;
        }
        let acknowledged = &mut self.acknowledged;
        let outcomes = &self.processing.outcomes;
        self.sending
            .settle(|delivery| acknowledged.take(delivery, outcomes));
        self.committer.retain(&mut acknowledged.tracker);

        if let Some(at) = self.sending.last_write() {
            self.context.monitor.check_last_write(at);
        }
    }
}

/// Refreshes a task's findings while the task is not being polled, because they can still change. For example, a paused
/// CDC task makes its database retain more and more log.
async fn refresh_findings(task: &mut dyn SourceTask, monitor: &UnitMonitor) -> Infallible {
    loop {
        monitor.set_plugin_findings(task.findings());
        tokio::time::sleep(FINDINGS_INTERVAL).await;
    }
}

impl SourceLoop {
    async fn follow(&mut self) -> Result<()> {
        let stop = self.context.stop.clone();
        let mut has_unconfirmed = false;
        while !self.polling.should_stop() {
            let state = self.housekeep().await?;
            if let Some(pending) = self.acknowledged.tracker.unsettled() {
                self.context.monitor.meter.settle(pending as u64);
            }

            if state == UnitState::Running || self.polling.has_pending_read() {
                if let Some(records) = self.poll().await? {
                    has_unconfirmed = self.acknowledged.following.is_some();
                    self.dispatch(records).await?;
                }
                // Do not submit the batch's offset if the task is stopping, because only part of the batch may have
                // been sent.
                if let Some(offset) = self.polling.offset.take().filter(|_| !stop.is_cancelled()) {
                    self.acknowledged.tracker.submit_offset(offset);
                }
            } else if has_unconfirmed && self.sending.in_flight() == 0 {
                // Commit now, because a hosted task learns its records' outcomes only in a poll or a commit, and its
                // message queue may soon redeliver unconfirmed records.
                has_unconfirmed = false;
                self.commit().await;
            } else {
                self.wait_while_paused().await;
            }
        }
        Ok(())
    }

    /// Handles pauses, repairs, delivery reports and due commits. Returns the state that the task is in.
    async fn housekeep(&mut self) -> Result<UnitState> {
        let state = self.polling.state(Activity::wanted(&mut self.context));
        self.activity.report(state, &self.context);
        let requests = &self.context.requests;
        requests.deliver_repairs(&mut *self.polling.task, state);
        self.sending.check_connection()?;
        self.dispatcher().settle()?;
        self.dispatcher().dead_letter_rejected().await?;
        self.commit_if_due().await;
        Ok(state)
    }

    /// Polls the task. Delivery reports are handled concurrently if the task has a `RecordFollower`, or if traced
    /// records are in flight and their spans need accurate end times.
    async fn poll(&mut self) -> Result<Option<Vec<SourceRecord>>> {
        let acknowledged = &mut self.acknowledged;
        let outcomes = &self.processing.outcomes;
        let mut polled = pin!(self.polling.poll(MAX_POLL_WAIT, &outcomes.meter, &self.context));
        if self.traces.is_none() && acknowledged.following.is_none() {
            return polled.await;
        }

        if let Some(traces) = &mut self.traces {
            traces.mark_poll_start();
        }

        loop {
            let are_traced = self.traces.as_ref().is_some_and(SourceTraces::are_in_flight);
            let are_followed = acknowledged
                .following
                .as_ref()
                .is_some_and(|following| following.has_sent());
            tokio::select! {
                polled = &mut polled => return polled,
                () = self.sending.producer.delivered(), if are_traced || are_followed => {
                    self.sending.settle(|delivery| acknowledged.take(delivery, outcomes));
                    acknowledged.end_spans(self.traces.as_mut());
                }
            }
        }
    }

    async fn wait_while_paused(&mut self) {
        let next_commit = self.committer.due_at();
        tokio::select! {
            () = self.polling.stopping.request.cancelled() => {}
            _changed = self.context.target.changed() => {}
            () = self.sending.producer.delivered(), if self.sending.in_flight() > 0 => {}
            () = tokio::time::sleep_until(next_commit) => {}
            () = self.context.requests.arrival() => {}
            never = refresh_findings(&mut *self.polling.task, &self.context.monitor) => match never {},
        }
    }

    async fn commit_if_due(&mut self) {
        let has_caught_up = self.acknowledged.tracker.in_flight() == 0
            && self.context.requests.catch_up.is_source_commit_due();
        let is_requested = self.context.requests.take_commit();
        if !self.polling.has_unsent {
            self.committer
                .follow_task_request(self.acknowledged.tracker.in_flight());
        }

        if has_caught_up || is_requested || Instant::now() >= self.committer.due_at() {
            let is_durable = self.commit().await;

            if has_caught_up && is_durable {
                self.context.requests.catch_up.mark_committed();
            }
        }
    }

    /// Commits the acknowledged offsets, and returns whether they are durable.
    async fn commit(&mut self) -> bool {
        self.polling.collect_findings(&self.context);
        // Wait until detected gaps are stored. A timeout is harmless, because the session still sends the gaps before
        // the offsets.
        self.context.monitor.await_gaps_stored().await;
        let began = self.traces.as_ref().map(|_| now());

        let committed = self.committer.commit(&mut self.acknowledged.tracker).await;
        if let (Some(traces), Some(began), Some(_)) = (&mut self.traces, began, &committed) {
            traces.committed(began);
        }

        if let Some(durable) = &committed {
            self.polling.notify_committed(durable).await;
        }
        committed.is_some()
    }

    /// Waits for in-flight records, commits once more and stops the task.
    async fn finish(&mut self) {
        let deadline = Instant::now() + self.context.environment.settings.offset_flush_timeout;
        let acknowledged = &mut self.acknowledged;
        let outcomes = &self.processing.outcomes;
        let is_all = self
            .sending
            .settle_all(deadline, |delivery| acknowledged.take(delivery, outcomes))
            .await;
        if !is_all {
            let records = self.sending.in_flight();
            warn!(
                records,
                "records were not acknowledged in time; they will be read again"
            );
        }

        if let Err(error) = self.dispatcher().settle() {
            // Only log this error, because the task is already failing or stopping.
            debug!(error = %towpath_connect::error::Chain(&error), "a record was not written; it will be read again");
        }

        self.commit().await;
        if let Some(traces) = self.traces.take() {
            traces.end();
        }

        self.polling.task.stop().await;
        info!(
            polled = self.processing.outcomes.meter.read.get(),
            delivered = self.processing.outcomes.meter.delivered.get(),
            filtered = self.processing.outcomes.meter.filtered.get(),
            skipped = self.processing.outcomes.meter.skipped.get(),
            "task ended"
        );
    }
}
