//! The loop of a sink task: consume, process, put, and commit the offsets that the task reports as written. Runs in its
//! own Tokio task until its stop token is cancelled, then commits, closes the task and leaves the group.
//!
//! This file handles polls and rebalances. The `deliver` module takes a batch to `put`, and `commit` commits offsets.

mod ahead;
mod assignment;
mod batch;
mod beside;
mod commit;
mod consumer;
mod deliver;
mod fingerprint;
mod growth;
mod health;
mod lag;
mod losses;
mod notes;
mod ordered_copy;
mod processing;
mod resumption;
mod runs;
mod side_output;
mod start_offsets;
mod task;
mod topic_writer;
mod topics;
mod traced;

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use towpath_config::tenant::TopicAccess;
use towpath_connect::error::Chain;
use towpath_connect::sink::SinkCalls;
use towpath_connect::{
    ConnectorError, Result, SinkTask, SinkTaskContext, TopicPartition, TopicPartitionOffsets,
};
use towpath_kafka_api::{BatchLimit, ClientError, ConsumerEvent, LossCause};
use towpath_plugin_catalog::NewSink;
use towpath_types::UnitState;
use tracing::{info, warn};

use self::batch::{Batch, State};
use self::beside::Beside;
use self::commit::Closed;
use self::consumer::Consumer;
use self::growth::Growth;
use self::health::HealthCheck;
use self::notes::Notes;
use self::processing::Processing;
use self::resumption::Resumption;
use self::runs::{SavedOffsets, consumer_owner};
use self::side_output::SideOutput;
use self::start_offsets::StartOffsets;
use self::task::Task;
use self::topics::ActiveTopics;
use self::traced::SinkTraces;
use super::rerun::{Ended, run_with_restarts};
use super::supervise::UnitContext;
use super::task_start::{Activity, TaskStart, start_step};
use crate::dead_letters::DeadLetterTopic;
use crate::errors::Tolerance;
use crate::limits::Throttle;
use crate::meter::Step;
use crate::offsets::topics::retry_backoff;
use crate::pipeline::ErrorPolicy;

/// The maximum duration of one consumer poll. A pause or stop interrupts it.
const MAX_POLL_WAIT: Duration = Duration::from_secs(1);

/// The main loop of a running sink task. It sequences the calls to its components, each of which keeps its own state.
/// [`Processing`] is not a field, because a converter's lookup borrows it while the loop keeps running.
struct SinkLoop {
    context: UnitContext,
    policy: ErrorPolicy,
    /// Declared before `task`, so that the task drops the last handle to the plugin's context.
    notes: Notes,
    task: Task,
    consumer: Consumer,
    batch: Batch,
    growth: Growth,
    throttle: Throttle,
    side_output: SideOutput,
    commit_due_at: Instant,
    /// Whether the current outage of the group's coordinator has caused a flush.
    has_flushed_in_outage: bool,
    resumption: Resumption,
    saved_offsets: SavedOffsets,
    topics: ActiveTopics,
    health: HealthCheck,
    traces: Option<Box<SinkTraces>>,
}

pub(super) async fn run(context: UnitContext, version: &'static str, new: NewSink) -> Result<()> {
    let again = || run_once(&context, version, new().new_task());
    run_with_restarts(&context, "sink", version, || Box::pin(again())).await
}

async fn run_once(
    context: &UnitContext,
    version: &'static str,
    task: Box<dyn SinkTask>,
) -> Result<(), Ended> {
    let environment = context.environment.clone();
    let start = TaskStart::new(context)?;
    let owner = consumer_owner(context, &start);
    if !super::ownership::acquire(context, Some(&owner), version).await {
        return Ok(());
    }

    let pipeline = environment.plugins.sink_pipeline_for(start.pipeline_owner());
    let mut pipeline = pipeline.map_err(ConnectorError::from)?;
    let mut task = pipeline.linked_task().unwrap_or(task);
    let policy = ErrorPolicy::from_config(&start.config);
    if policy.retries() {
        pipeline.keep_records();
    }

    let opened = DeadLetterTopic::open(&start, &*environment.clients);
    let Some(dead_letters) = start_step(opened, &context.stop).await? else {
        return Ok(());
    };

    let requests = task_context(&start, &policy, dead_letters.is_some());
    let requests = ordered_copy::with_reporter(requests, context);
    if start_step(task.start(requests.clone(), &start.task_config), &context.stop)
        .await?
        .is_none()
    {
        return Ok(());
    }

    let subscription = environment.subscription(&start.config)?;
    ordered_copy::await_topic(context, &owner, &subscription).await;
    let memory = context.join_memory_budget();
    let share = memory.as_ref().map_or(usize::MAX, |memory| memory.share());
    let consumer = match environment
        .clients
        .consumer_within(&owner, &subscription, share)
        .await
    {
        Ok(consumer) => consumer,
        Err(error) => {
            task.stop().await;
            return Err(super::client_error(error).into());
        }
    };

    let mut processing = Processing::new(pipeline, context, dead_letters.is_some());
    let traces = traced::for_task(context, &start, &requests, &*consumer);
    // A trace follows a batch to one `put`, so traced batches must not be split.
    let may_grow = requests.accepts_large_batches() && traces.is_none();
    let mut sink = SinkLoop {
        growth: Growth::new(consumer.default_batch_records().filter(|_| may_grow)),
        context: context.clone(),
        notes: Notes::new(context, &requests, subscription, &owner),
        task: Task::new(task, requests, context, version),
        consumer: Consumer::new(consumer, memory, Arc::clone(&context.monitor.meter)),
        batch: Batch::new(),
        throttle: context.throttle(),
        side_output: SideOutput::new(context, &start, &policy, dead_letters),
        policy,
        commit_due_at: Instant::now() + environment.settings.offset_flush_interval,
        has_flushed_in_outage: false,
        resumption: Resumption::new(context, owner.clone(), &start.config),
        saved_offsets: SavedOffsets::new(context, owner),
        topics: ActiveTopics::default(),
        health: HealthCheck::new(),
        traces,
    };

    let outcome = sink.run(&mut processing).await;
    sink.finish(outcome.is_err()).await;
    outcome.map_err(|cause| {
        if sink.needs_restart() {
            return Ended::Restart(cause);
        }
        let what = "Exiting WorkerSinkTask due to unrecoverable exception.";
        Ended::Failed(ConnectorError::new(cause.kind(), what).with_source(cause))
    })
}

/// Creates the context through which the task makes requests.
fn task_context(start: &TaskStart, policy: &ErrorPolicy, has_dead_letters: bool) -> SinkTaskContext {
    SinkTaskContext::new(Arc::clone(&start.connector), start.number)
        .tolerating_errors(policy.tolerance == Tolerance::All)
        .keeping_reports(policy.log || has_dead_letters)
        .masking_with(towpath_config::secrets::masked)
}

impl SinkLoop {
    async fn run(&mut self, processing: &mut Processing) -> Result<()> {
        if let Some(group) = self.consumer.group() {
            self.task.requests.set_consumer_group(group);
        }
        self.context.requests.catch_up.set_checking_losses(true);

        let stop = self.context.stop.clone();
        while !stop.is_cancelled() {
            self.housekeep().await?;
            let is_due = match self.batch.state() {
                State::Idle => false,
                State::HasBatch => true,
                State::Waiting { retry_at } => Instant::now() >= retry_at,
            };
            if is_due {
                self.retry_batch(processing).await?;
                continue;
            }

            if let Some(traces) = &mut self.traces {
                traces.mark_poll_start();
            }
            match self.next_event(stop.cancelled()).await? {
                Some(ConsumerEvent::Records) => self.begin_batch(processing).await?,
                Some(event) => self.handle(event).await?,
                None => {}
            }
        }
        Ok(())
    }

    /// Handles pauses, the task's requests and due commits. Runs between consumer polls, even during a retry wait.
    async fn housekeep(&mut self) -> Result<()> {
        self.follow_holds()?;
        self.follow_target().await?;
        self.apply_requests().await?;

        self.consumer.report_status(
            &self.context.monitor,
            self.side_output.stall(),
            self.batch.held_records(),
        )?;
        self.notes.retry_unread(&mut self.consumer).await;
        self.check_health();

        if Instant::now() >= self.commit_due_at {
            self.commit().await?;
            // Apply any seek or pause that `pre_commit` requested before consuming more records.
            self.apply_requests().await?;
        }
        self.flush_before_session_ends().await
    }

    /// Reports lost records and readiness on every call, and the other findings periodically.
    fn check_health(&mut self) {
        self.notes.collect_losses(&mut self.consumer);
        self.health
            .report_input(&mut self.consumer, &self.context.monitor);

        let now = Instant::now();
        let is_checking = self.health.awaits_loss_checks(now) || self.consumer.may_have_lost_records();
        self.context.requests.catch_up.set_checking_losses(is_checking);

        if self.health.take_due(now) {
            self.notes.collect_plugin_findings(&self.task);
            self.health
                .report_findings(&self.consumer, &self.context, self.batch.is_waiting());
        }
    }

    /// Reports all known losses now, including those that the plugin has found.
    fn collect_gaps(&mut self) {
        self.notes.collect_losses(&mut self.consumer);
        self.notes.collect_plugin_findings(&self.task);
    }

    /// Pauses or resumes according to the target state.
    async fn follow_target(&mut self) -> Result<()> {
        let state = Activity::wanted(&mut self.context);
        self.consumer.is_paused_by_user = state != UnitState::Running;
        self.task.requests.set_paused_by_user(state != UnitState::Running);
        if !self.task.activity.is_new(state) {
            return Ok(());
        }

        if self.consumer.is_paused_by_user {
            self.consumer.pause_all()?;
            self.commit().await?;
        } else if !self.batch.is_waiting() {
            self.consumer.resume()?;
        }

        self.task.activity.report(state, &self.context);
        Ok(())
    }

    fn follow_holds(&mut self) -> Result<()> {
        if !self.has_new_holds() {
            return Ok(());
        }
        let hold = self.context.hold.borrow().clone();
        if hold.topics.is_empty() || hold.is_suspended {
            info!("the task reads all its topics again");
        } else {
            warn!(topics = ?hold.topics, "the task stops reading these topics, because the source has truncated their tables; `kcctl describe connector` shows the choices");
        }
        self.task.requests.set_has_held_topics(!hold.topics.is_empty());
        self.consumer.set_hold(hold, self.batch.is_waiting())
    }

    fn has_new_holds(&self) -> bool {
        *self.context.hold.borrow() != *self.consumer.hold()
    }

    /// Applies the requests that the task made through its context.
    async fn apply_requests(&mut self) -> Result<()> {
        let mut requests = self.task.requests.take_requests();
        self.take_reported().await?;
        let of_leader = &self.context.requests;
        if requests.commit || of_leader.catch_up.take_sink_commit_request() || of_leader.take_commit() {
            self.commit_due_at = Instant::now();
        }
        let sought = std::mem::take(&mut requests.seek);
        self.consumer.apply(requests, self.batch.is_waiting())?;
        self.seek(sought).await
    }

    /// Applies the seek that the task requested. A batch that is waiting for a retry must not advance these partitions'
    /// offsets afterwards.
    async fn seek(&mut self, offsets: TopicPartitionOffsets) -> Result<()> {
        if offsets.is_empty() {
            return Ok(());
        }
        losses::report_recreated(
            &self.context,
            &self.task.requests,
            &TopicPartitionOffsets::new(),
            LossCause::TopicDeleted,
        );

        let partitions: Vec<_> = offsets.keys().cloned().collect();
        if self.task.calls == SinkCalls::KafkaConnect && self.batch.was_rejected() {
            self.batch.forget_positions(&partitions);
        } else {
            self.batch.remove_partitions(&partitions);
        }
        self.consumer.seek(offsets).await
    }

    /// Returns the task, and the parts of the loop that keep working during its calls.
    fn split(&mut self) -> (&mut Task, Beside<'_>) {
        let beside = Beside {
            consumer: &mut self.consumer,
            side_output: &mut self.side_output,
            traces: self.traces.as_deref_mut(),
        };
        (&mut self.task, beside)
    }

    async fn take_reported(&mut self) -> Result<()> {
        let (task, mut beside) = self.split();
        beside.take_reported(&task.requests).await
    }

    /// Returns the next consumer event, or `None` if `interrupted` completes, the target state changes or a wait for
    /// the rate limit ends first.
    async fn next_event(&mut self, interrupted: impl Future<Output = ()>) -> Result<Option<ConsumerEvent>> {
        let due_at = match self.batch.state() {
            State::Waiting { retry_at } => retry_at.min(self.commit_due_at),
            State::Idle | State::HasBatch => self.commit_due_at,
        };
        let max_wait = self.context.requests.poll_wait(MAX_POLL_WAIT);
        let wait = max_wait.min(due_at.saturating_duration_since(Instant::now()));

        // A throttled task keeps polling without taking records, so that it stays in its group.
        let allowance = self.throttle.allowance();
        if allowance.is_none() {
            self.health.restart_idle_period();
        }
        self.consumer
            .limit_batches(allowance.unwrap_or(BatchLimit::NO_RECORDS), self.growth.factor());

        let step = self.awaited_step().filter(|_| allowance.is_some());
        let timer = step.map(|step| self.context.monitor.meter.steps.time(step));
        let throttle = &self.throttle;
        // While a retry is pending, all partitions are paused. Records that still arrive go to `late`, and the consumer
        // seeks back to them.
        let mut late = Vec::new();
        let buffer = self.batch.buffer_if_idle().unwrap_or(&mut late);

        let event = tokio::select! {
            event = self.consumer.next(wait, buffer) => event?,
            () = interrupted => return Ok(None),
            () = async { throttle.ready().await }, if allowance.is_none() => return Ok(None),
            _changed = self.context.target.changed() => return Ok(None),
        };

        drop(timer);

        // The records may belong to a topic that was held during the poll.
        if self.has_new_holds()
            && let Some(buffer) = self.batch.buffer_if_idle()
        {
            late.append(buffer);
        }
        if !late.is_empty() {
            self.consumer.seek_back_to(&late).await?;
            return Ok(Some(ConsumerEvent::Idle));
        }
        Ok(Some(event))
    }

    /// Returns the step that the task is waiting for while it polls its consumer, or `None` if the user has paused it.
    fn awaited_step(&self) -> Option<Step> {
        if self.consumer.is_paused_by_user {
            None
        } else if self.batch.was_rejected() || self.consumer.assignment.is_paused_by_task() {
            Some(Step::Write)
        } else if self.batch.is_waiting() {
            Some(Step::Process)
        } else {
            Some(Step::Read)
        }
    }

    async fn handle(&mut self, event: ConsumerEvent) -> Result<()> {
        match event {
            ConsumerEvent::Idle if self.batch.state() == State::Idle => {
                // An empty `put` lets the task flush its buffered records.
                self.batch.release_buffers();
                self.batch.begin_empty();
                self.put(None).await
            }
            // `next_event` has already rewound any records that arrived while a retry is pending.
            ConsumerEvent::Idle | ConsumerEvent::Records => Ok(()),
            ConsumerEvent::Assigned(partitions) => self.open(&partitions).await,
            ConsumerEvent::Revoked(partitions) => self.revoke(&partitions).await,
            ConsumerEvent::Lost(partitions) => self.lose(&partitions).await,
        }
    }

    async fn open(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        info!(partitions = partitions.len(), "partitions assigned");
        self.health.note_assignment(self.task.requests.keeps_copy());
        // Check that the task may read each topic, because the group leader that computed the assignment may have
        // different allowlists.
        for partition in partitions {
            self.context
                .environment
                .check_topic(&partition.topic, TopicAccess::Read)?;
        }
        if !super::ownership::await_group_check(&self.context).await {
            return Ok(());
        }
        let Some(mut offsets) = self.find_start_offsets(partitions).await? else {
            return Ok(());
        };
        let mut start = self.add_partitions(partitions, &mut offsets).await;

        let (task, beside) = self.split();
        // With Kafka Connect's call semantics, call `open` even for an empty assignment, because its context then
        // clears the pauses of lost partitions.
        let is_news = !partitions.is_empty() || task.calls == SinkCalls::KafkaConnect;
        if is_news && !task.open(partitions, beside).await? {
            return Ok(());
        }
        losses::report_recreated(
            &self.context,
            &self.task.requests,
            &start,
            LossCause::UnknownTopicEnd,
        );
        // Collect findings now, because the task may have read its stored state in `open`, and its first `put` can take
        // a long time.
        self.notes.collect_plugin_findings(&self.task);

        // Apply the seeks requested in `open`, which is where a task that stores its own offsets restores them.
        let sought = self.task.requests.take_seeks(partitions);
        self.consumer.assignment.record_seeks(&sought);
        let mut skipped_to = offsets.skipped_to;
        skipped_to.retain(|partition, _| !sought.contains_key(partition));
        if !skipped_to.is_empty() {
            // Commit the positions that `auto.offset.reset` chose. Otherwise the next task would reset again, and also
            // skip the records that arrive before it starts.
            self.try_commit_offsets(skipped_to).await;
        }

        start.extend(sought);
        self.consumer.complete_assignment(&start).await?;
        if self.consumer.is_paused_by_user || self.batch.is_waiting() {
            self.consumer.pause(partitions)?;
        }
        self.consumer.pause_held()
    }

    /// Adds partitions to the assignment, and returns the offsets at which the consumer must start them.
    async fn add_partitions(
        &mut self,
        partitions: &[TopicPartition],
        offsets: &mut StartOffsets,
    ) -> TopicPartitionOffsets {
        let mut start = offsets.committed.clone();
        self.consumer.assignment.add(partitions, &start);
        offsets.restore(self.notes.open(&mut self.consumer, partitions, &start).await);
        if self.task.calls == SinkCalls::KafkaConnect {
            self.consumer.assignment.record_positions(&offsets.committed);
            self.consumer.assignment.record_positions(&offsets.beginnings);
        }

        if !offsets.restored.is_empty() {
            warn!(
                partitions = offsets.restored.len(),
                "the consumer group has lost its offsets; resuming from those that the sink has saved. To deliver the \
                 records again, use `kcctl reset offsets`"
            );
            // Commit the restored offsets now, because the plugin may read the group's offsets in `open`. If this
            // commit fails, the next one writes them.
            self.try_commit_offsets(offsets.restored.clone()).await;
        }
        for uncommitted in [&offsets.restored, &offsets.skipped_to] {
            self.consumer.assignment.record_seeks(uncommitted);
            start.extend(uncommitted.clone());
        }
        start
    }

    /// Like [`Self::fetch_start_offsets`], but first commits what the task had written before it lost the partitions.
    async fn find_start_offsets(&mut self, partitions: &[TopicPartition]) -> Result<Option<StartOffsets>> {
        let Some(offsets) = self.fetch_start_offsets(partitions).await? else {
            return Ok(None);
        };
        let written = self
            .resumption
            .take_offsets(&mut self.consumer, partitions, &offsets.committed)
            .await;
        if written.is_empty() {
            return Ok(Some(offsets));
        }

        let count = written.len();
        match self.commit_offsets(written).await {
            Ok(()) => info!(
                partitions = count,
                "continuing after the records that were written before the partitions were lost"
            ),
            Err(error) => {
                warn!(error = %Chain(&error), "the offsets of regained partitions were not committed; their records will be redelivered");
            }
        }
        self.fetch_start_offsets(partitions).await
    }

    /// Returns the offsets at which the partitions start, or `None` if the task is stopping. Waits while Kafka is
    /// unavailable, because only Kafka knows where the task must resume.
    async fn fetch_start_offsets(&mut self, partitions: &[TopicPartition]) -> Result<Option<StartOffsets>> {
        let stop = self.context.stop.clone();
        let mut backoff = retry_backoff();
        loop {
            let calls = self.task.calls;
            let fetched = tokio::select! {
                fetched = StartOffsets::fetch(partitions, &mut self.consumer, &self.saved_offsets, calls) => fetched,
                () = stop.cancelled() => return Ok(None),
                _changed = self.context.target.changed() => {
                    self.follow_target().await?;
                    continue;
                }
            };

            let error = match fetched {
                Ok(offsets) => {
                    self.context.monitor.clear_retried_error();
                    return Ok(Some(offsets));
                }
                Err(ClientError::Retriable(error)) => error,
                Err(error) => return Err(self.consumer.fail(error)),
            };

            if backoff.attempts() == 0 {
                warn!(
                    error,
                    "cannot fetch the committed offsets of the assigned partitions; retrying"
                );
            }
            let failure = "the task cannot read its committed offsets";
            self.context
                .monitor
                .set_retried_error(failure, &ConnectorError::retriable(error));

            tokio::select! {
                () = tokio::time::sleep(backoff.next_wait()) => {}
                () = stop.cancelled() => return Ok(None),
                _changed = self.context.target.changed() => self.follow_target().await?,
            }
        }
    }

    /// Commits and closes the revoked partitions, and only then releases them to the group.
    async fn revoke(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        info!(partitions = partitions.len(), "partitions revoked");
        let Closed { commit, close } = self.commit_and_close(partitions).await;
        // A failed `pre_commit` clears the delivered offsets. Detect that case, because the task may then have dropped
        // buffered records.
        let must_rewind = commit.is_err() && self.consumer.assignment.delivered(|_| true).is_empty();
        self.release(partitions).await?;

        if let Err(error) = commit {
            if self.side_output.has_failed_record() {
                return Err(error);
            }
            warn!(error = %Chain(&error), "the offsets of revoked partitions were not committed; their records will be redelivered");
        }
        // A cooperative rebalance leaves some partitions assigned. Rewind those, to redeliver any dropped records.
        if must_rewind && !self.consumer.assignment.partitions().is_empty() {
            self.rewind().await?;
        }
        close
    }

    /// Closes lost partitions without a flush or a commit, because another task may own them by now.
    async fn lose(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        warn!(
            partitions = partitions.len(),
            "partitions lost: {}",
            self.consumer.lost_reason()
        );
        let closed = self.close(partitions).await;

        // A seek means that the task may need written records again.
        let sought = self.task.requests.take_seeks(partitions);
        self.consumer.assignment.record_seeks(&sought);
        self.resumption.note_lost(&self.consumer, partitions);

        self.release(partitions).await?;
        closed
    }

    async fn close(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        let (task, beside) = self.split();
        task.close(partitions, beside).await
    }

    /// Discards the pending records of closed partitions, and releases the partitions to the group.
    async fn release(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        self.notes.collect_plugin_findings(&self.task);
        self.batch.remove_partitions(partitions);
        self.health.restart_idle_period();
        if self.consumer.assignment.count() == partitions.len() {
            // Clear the flush error now. A task without partitions does not commit, so no later `pre_commit` would
            // clear it.
            self.context.monitor.set_flush_error(None);
        }
        if let Some(traces) = &mut self.traces {
            traces.abandon(partitions);
        }
        self.consumer.complete_revocation(partitions).await
    }

    /// Whether the task must restart without committing, for example because another run has fenced it.
    fn needs_restart(&self) -> bool {
        self.consumer.needs_restart() || self.side_output.needs_restart()
    }

    /// Commits, closes the task and leaves the group. Records that `put` accepted are committed even after an error, so
    /// that restarts do not deliver them again.
    async fn finish(&mut self, has_failed: bool) {
        let partitions = self.consumer.assignment.partitions();
        let meter = Arc::clone(&self.context.monitor.meter);
        meter.set_partitions(0);
        self.consumer.lag_gauge.stop().await;

        let closed = if self.needs_restart() {
            self.collect_gaps();
            self.close(&partitions).await
        } else {
            let Closed { commit, close } = self.commit_and_close(&partitions).await;
            if let Err(error) = commit {
                warn!(error = %Chain(&error), "the final offset commit failed or stopped at a failed record; uncommitted records will be redelivered");
            }
            close
        };
        if let Err(error) = closed {
            warn!(error = %Chain(&error), "the task failed to close its partitions; uncommitted records will be redelivered");
        }

        // Dropping the tracing state ends the open spans.
        if let Some(mut traces) = self.traces.take()
            && has_failed
        {
            traces.mark_task_failed();
        }
        let (task, beside) = self.split();
        task.stop(beside).await;
        if !self.needs_restart() {
            self.notes.store_final_positions(&mut self.consumer).await;
        }
        self.consumer.close().await;
        self.notes.collect_losses(&mut self.consumer);
        info!(
            consumed = meter.read.get(),
            put = meter.delivered.get(),
            filtered = meter.filtered.get(),
            skipped = meter.skipped.get(),
            "task ended"
        );
    }
}
