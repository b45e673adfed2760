//! The loop of an exactly-once source task, which writes records and their source offsets in one transaction. Runs in
//! its own Tokio task until it is asked to stop, then commits if possible and stops the task.
//!
//! Kafka fences duplicate runs of a task, so this loop keeps running while the control plane is unavailable.

mod backlog;
mod boundary;
mod copies;
mod dispatch;
mod offsets;
mod open;
mod pacing;
mod stored;
mod transaction;

use std::sync::Arc;
use std::time::SystemTime;

use tokio_util::sync::CancellationToken;
use towpath_clock::now;
use towpath_connect::{ConnectorError, Result, SourceRecord, TransactionEnd};
use towpath_kafka_api::ClientError;
use towpath_plugin_catalog::NewSource;
use towpath_types::UnitState;
use tracing::{info, warn};

use self::boundary::Boundary;
use self::copies::Copies;
use self::open::Opened;
use self::transaction::Transaction;
use super::following::Following;
use super::parallel::Helpers;
use super::polling::{MAX_POLL_WAIT, Polling};
use super::processing::Processing;
use super::start::Prepared;
use super::topics::TaskTopics;
use super::traced::SourceTraces;
use crate::limits::Throttle;
use crate::tracker::Committable;
use crate::unit::rerun::{Ended, run_with_restarts};
use crate::unit::supervise::UnitContext;
use crate::unit::task_start::Activity;

const SOURCE: &str = "source";

impl Ended {
    /// Classifies an error from the task's producer as a restart or a failure.
    fn from_client_error(error: ClientError, attempt: &str, task: &str) -> Self {
        let needs_restart = matches!(error, ClientError::RestartTask(_));
        let attempt = if matches!(error, ClientError::TransactionExpired(_)) {
            format!(
                "The task {task} was unable to finish writing records to Kafka before its producer transaction expired. It \
                 may be necessary to reconfigure this connector in order for it to run healthily with exactly-once \
                 support. Options for this include: tune the connector's producer configuration for higher throughput, \
                 increase the transaction timeout for the connector's producers, decrease the offset commit interval (if \
                 using interval-based transaction boundaries), or use the 'poll' transaction boundary (if the connector is \
                 not already configured to use it)."
            )
        } else {
            attempt.to_owned()
        };
        let error = ConnectorError::external(attempt).with_source(crate::unit::client_error(error));
        if needs_restart {
            Self::Restart(error)
        } else {
            Self::Failed(error)
        }
    }
}

struct ExactlyOnceLoop {
    context: UnitContext,
    polling: Polling,
    throttle: Throttle,
    activity: Activity,
    processing: Processing,
    helpers: Option<Box<Helpers>>,
    transaction: Transaction,
    boundary: Boundary,
    copies: Copies,
    topics: TaskTopics,
    traces: Option<SourceTraces>,
    /// A counter that numbers the traced records of a task that has no `RecordFollower`.
    traced_count: u64,
    following: Option<Box<Following>>,
}

pub(in crate::unit) async fn run(context: UnitContext, version: &'static str, new: NewSource) -> Result<()> {
    let again = || run_once(&context, version, &new);
    run_with_restarts(&context, SOURCE, version, || Box::pin(again())).await
}

async fn run_once(context: &UnitContext, version: &'static str, new: &NewSource) -> Result<(), Ended> {
    let Some(prepared) = Prepared::new(context, version).await? else {
        return Ok(());
    };

    let Opened { producer, stored } = tokio::select! {
        opened = open::open(context, &prepared.start, version) => opened?,
        () = context.stop.cancelled() => return Ok(()),
    };
    let default_interval = context.environment.settings.offset_flush_interval;
    let boundary = Boundary::from_config(&prepared.start.config, default_interval);

    let starting = prepared.start_plugin(context, new, Arc::clone(&stored) as _, |task_context| {
        let task_context = task_context.with_exactly_once();
        match &boundary {
            Boundary::Connector(transactions) => task_context.with_transactions(transactions.clone()),
            Boundary::Poll | Boundary::Interval { .. } => task_context,
        }
    });
    let Some(started) = starting.await? else {
        return Ok(());
    };

    let stopping = started.polling.stopping.clone();
    let mut source = ExactlyOnceLoop {
        context: context.with_stop(stopping.deadline.clone()),
        polling: started.polling,
        processing: started.processing,
        helpers: started.helpers,
        following: started.following,
        topics: started.topics,
        traces: started.traces,
        traced_count: 0,
        throttle: context.throttle(),
        activity: Activity::begin(version),
        copies: Copies::new(context, &stored),
        transaction: Transaction::new(context, producer, stored),
        boundary,
    };

    let outcome = stopping.run(source.follow()).await;
    source.finish(outcome).await
}

impl ExactlyOnceLoop {
    async fn follow(&mut self) -> Result<(), Ended> {
        let stop = self.context.stop.clone();
        while !self.polling.should_stop() {
            let state = self.polling.state(Activity::wanted(&mut self.context));
            let running = state == UnitState::Running;
            if !running && !self.is_in_connector_transaction() {
                self.commit(&stop).await?;
            }
            self.activity.report(state, &self.context);
            self.handle_requests(state, &stop).await?;
            if !self.transaction.is_open() {
                self.context.monitor.meter.settle(0);
            }
            self.copies.send_if_due();
            if running || self.polling.has_pending_read() {
                self.copy_batch(&stop).await?;
                self.commit_if_caught_up(&stop).await?;
            } else {
                self.wait_while_paused().await;
            }
        }
        Ok(())
    }

    /// Whether a transaction is open that only the connector may end.
    fn is_in_connector_transaction(&self) -> bool {
        self.boundary.is_connector_defined() && self.transaction.is_open()
    }

    /// Handles repairs and requested commits. A transaction that the connector defines is left open.
    async fn handle_requests(&mut self, state: UnitState, stop: &CancellationToken) -> Result<(), Ended> {
        let requests = &self.context.requests;
        requests.deliver_repairs(&mut *self.polling.task, state);
        if !requests.take_commit() {
            return Ok(());
        }
        if !self.is_in_connector_transaction() {
            self.transaction.make_offsets_due();
            self.commit(stop).await?;
        }
        // Send the offsets to the control plane now, because a verification reads them from there.
        self.copies.send_now();
        Ok(())
    }

    /// Commits at the end of a run, unless the connector defines the boundaries and has left a transaction open.
    async fn commit_if_caught_up(&mut self, stop: &CancellationToken) -> Result<(), Ended> {
        let must_wait = stop.is_cancelled() || self.is_in_connector_transaction();
        if !must_wait && self.context.requests.catch_up.is_source_commit_due() {
            self.polling.collect_findings(&self.context);
            self.commit(stop).await?;
            self.context.requests.catch_up.mark_committed();
        }
        Ok(())
    }

    async fn copy_batch(&mut self, stop: &CancellationToken) -> Result<(), Ended> {
        if let Some(traces) = &mut self.traces {
            traces.mark_poll_start();
        }
        let wait = if self.polling.has_pending_read() {
            MAX_POLL_WAIT
        } else {
            self.boundary.max_wait(MAX_POLL_WAIT)
        };
        let polled = self
            .polling
            .poll(wait, &self.processing.outcomes.meter, &self.context)
            .await?;
        let offset = self.polling.offset.take();
        if stop.is_cancelled() {
            // Drop the records just polled, which the next run reads again. The final commit covers those already sent.
            return Ok(());
        }
        let records = polled.unwrap_or_default();
        if let Boundary::Connector(transactions) = &self.boundary {
            let requests = transactions.take_requests();
            return self
                .dispatch_with_boundaries(records, offset, &requests, stop)
                .await;
        }
        if let Some(helpers) = self.take_helpers(records.len()) {
            return Box::pin(self.copy_backlog(helpers, (records, offset), stop)).await;
        }
        self.dispatch(records, stop).await?;
        self.transaction.end_batch(offset, stop).await;

        let is_due = self.boundary.is_reached() || self.polling.has_deferred_commit();
        if is_due && !(self.transaction.is_open() && self.polling.awaits_read()) {
            self.commit(stop).await?;
        }
        Ok(())
    }

    /// Sends a batch, committing or aborting at the transaction boundaries that the task requested.
    async fn dispatch_with_boundaries(
        &mut self,
        records: Vec<SourceRecord>,
        mut offset: Option<Committable>,
        requests: &towpath_connect::TransactionRequests,
        stop: &CancellationToken,
    ) -> Result<(), Ended> {
        let count = records.len();
        let mut part = Vec::new();
        for (index, record) in records.into_iter().enumerate() {
            let end = requests.after_record(index, || boundary::place_of(&record))?;
            part.push(record);
            if let Some(end) = end {
                self.dispatch(std::mem::take(&mut part), stop).await?;
                self.transaction
                    .end_batch(offset.take_if(|_| index + 1 == count), stop)
                    .await;
                self.end(end, stop).await?;
            }
        }

        self.dispatch(part, stop).await?;
        self.transaction.end_batch(offset, stop).await;
        match requests.after_batch()? {
            Some(end) => self.end(end, stop).await,
            None if self.transaction.are_offsets_alone_due(stop) => self.commit(stop).await,
            None => Ok(()),
        }
    }

    async fn end(&mut self, end: TransactionEnd, stop: &CancellationToken) -> Result<(), Ended> {
        if stop.is_cancelled() {
            // Do not end the transaction while stopping, because some of its records may not have been sent.
            return Ok(());
        }
        if end == TransactionEnd::Abort {
            if !self.transaction.is_open() {
                warn!("the connector asked to abort a transaction that has no records; ignoring the request");
                return Ok(());
            }
            self.transaction.drop_records().await?;
            if let Some(traces) = &mut self.traces {
                traces.aborted();
            }
        }
        self.commit(stop).await
    }

    /// Commits the sent records together with their source offsets.
    async fn commit(&mut self, stop: &CancellationToken) -> Result<(), Ended> {
        // The source must not be told that the records of an aborted transaction were written.
        if self.transaction.is_abandoned() {
            return Ok(());
        }
        self.context.monitor.await_gaps_stored().await;
        let began = self.traces.as_ref().map(|_| now());
        let durable = self
            .transaction
            .commit(&self.processing.outcomes.meter, stop)
            .await?;
        self.committed(durable, began).await;
        Ok(())
    }

    /// Notifies the task, its follower and its traces of a commit. `began` is the commit's start time, if the task is
    /// traced.
    async fn committed(&mut self, durable: Vec<Committable>, began: Option<SystemTime>) {
        let positions = self.transaction.take_positions();
        if let Some(following) = &mut self.following {
            following.committed(&positions);
        }
        // The offsets are durable at this point, so the source may be notified.
        self.boundary.restart_interval();
        if let (Some(traces), Some(began)) = (&mut self.traces, began) {
            traces.transaction_committed(&positions);
            traces.committed(began);
        }
        self.polling.notify_committed(&durable).await;
        self.copies.add(durable);
        self.topics
            .report(&self.context, self.processing.outcomes.meter.delivered.get());
    }

    async fn wait_while_paused(&mut self) {
        let next_copy = self.copies.due_at();
        tokio::select! {
            () = self.polling.stopping.request.cancelled() => {}
            _changed = self.context.target.changed() => {}
            () = tokio::time::sleep_until(next_copy) => {}
            () = self.context.requests.arrival() => {}
            never = super::refresh_findings(&mut *self.polling.task, &self.context.monitor) => match never {},
        }
    }

    /// Commits or aborts the open transaction, and stops the task.
    async fn finish(&mut self, outcome: Result<(), Ended>) -> Result<(), Ended> {
        self.polling.collect_findings(&self.context);
        let stop = self.context.stop.clone();
        let outcome = match outcome {
            // Abort, because the connector defines the boundaries and has not ended this transaction.
            Ok(())
                if self.boundary.is_connector_defined() && !self.transaction.are_offsets_alone_due(&stop) =>
            {
                self.transaction.abandon().await;
                Ok(())
            }
            Ok(()) => self.commit(&stop).await,
            Err(Ended::Failed(error)) => {
                self.transaction.abandon().await;
                Err(Ended::Failed(error))
            }
            Err(ended @ (Ended::Restart(_) | Ended::NotStarted(_))) => Err(ended),
        };

        if let Some(traces) = self.traces.take() {
            traces.end();
        }
        self.copies.finish().await;
        self.polling.task.stop().await;

        let meter = &self.processing.outcomes.meter;
        info!(
            polled = meter.read.get(),
            delivered = meter.delivered.get(),
            filtered = meter.filtered.get(),
            skipped = meter.skipped.get(),
            "task ended"
        );
        outcome
    }
}
