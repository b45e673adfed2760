//! The loop of a sink task: consume, process, put, and commit the offsets that the task reports as written. Runs in the
//! unit's Tokio task until the unit's token is cancelled, then commits, closes the task and leaves the group.

mod assignment;
mod commit;
mod deliver;
mod lookup;
mod rejected;
mod slow_call;
mod topic_writer;
mod traced;

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use towpath_backoff::Backoff;
use towpath_connect::{ConnectorError, Result, SinkRecord, SinkTask, SinkTaskContext, TopicPartitionOffsets};
use towpath_kafka_api::{ClientError, ConsumedRecord, ConsumerEvent, GroupConsumer, Subscription};
use towpath_plugin_catalog::NewSink;
use towpath_types::UnitState;
use tracing::info;

use self::assignment::Assigned;
use self::deliver::Unprocessed;
use self::topic_writer::TopicWriter;
use self::traced::SinkTraces;
use super::connection::Connection;
use super::rerun::{Ended, run_with_restarts};
use super::supervise::UnitContext;
use super::task_start::{Activity, TaskStart, start_step};
use crate::dead_letters::DeadLetterTopic;
use crate::errors::{RecordReporter, Tolerance};
use crate::meter::TaskMeter;
use crate::pipeline::{ErrorPolicy, SinkPipeline};

/// The maximum duration of one consumer poll. A pause or stop interrupts it.
const MAX_POLL_WAIT: Duration = Duration::from_secs(1);
/// The initial delay before a `put` is retried.
const FIRST_PUT_RETRY: Duration = Duration::from_millis(100);
/// The maximum delay before a `put` is retried.
const MAX_PUT_RETRY: Duration = Duration::from_secs(10);

struct SinkLoop {
    context: UnitContext,
    task: Box<dyn SinkTask>,
    requests: SinkTaskContext,
    activity: Activity,
    policy: ErrorPolicy,
    consumer: Box<dyn GroupConsumer>,
    assigned: Assigned,
    /// Consumed records that have not been converted yet.
    consumed: Vec<ConsumedRecord>,
    /// The remainder of `consumed` while one of its records is being retried.
    unprocessed: Unprocessed,
    /// The batch for `put`. It stays unchanged while `put` is retried.
    records: Vec<SinkRecord>,
    /// The offset after the last consumed record of each partition. These become the delivered offsets once `put`
    /// succeeds.
    positions: TopicPartitionOffsets,
    /// The time of the next retry of a record or the batch. All partitions are paused while this is set.
    retry_at: Option<Instant>,
    put_backoff: Backoff,
    commit_due_at: Instant,
    /// The timeout that the task requested through its context. It applies once.
    requested_timeout: Option<Duration>,
    /// The target state was RUNNING when the loop last checked.
    is_wanted: bool,
    /// The run must restart without committing, for example because another run took over its group membership.
    needs_restart: bool,
    meter: Arc<TaskMeter>,
    connection: Connection,
    reporter: RecordReporter,
    dead_letters: Option<DeadLetterTopic>,
    writer: TopicWriter,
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
    let requests = requests_of(&start, &policy, dead_letters.is_some());
    if start_step(task.start(requests.clone(), &start.task_config), &context.stop)
        .await?
        .is_none()
    {
        return Ok(());
    }
    let owner = start.owner("consumer.override.");
    let consumer = match environment
        .clients
        .consumer(&owner, &Subscription::from_config(&start.config)?)
        .await
    {
        Ok(consumer) => consumer,
        Err(error) => {
            task.stop().await;
            return Err(super::client_error(error).into());
        }
    };
    let mut sink = SinkLoop {
        connection: Connection::default(),
        reporter: RecordReporter::new(&policy, Arc::clone(&context.history)),
        writer: TopicWriter::new(context, &start),
        traces: traced::for_task(context, &start).map(Box::new),
        dead_letters,
        policy,
        commit_due_at: Instant::now() + environment.settings.offset_flush_interval,
        assigned: Assigned::new(environment.settings.topic_tracking),
        context: context.clone(),
        task,
        requests,
        activity: Activity::begin(version),
        consumer,
        consumed: Vec::new(),
        unprocessed: Unprocessed::default(),
        records: Vec::new(),
        positions: TopicPartitionOffsets::new(),
        retry_at: None,
        put_backoff: Backoff::new(FIRST_PUT_RETRY, MAX_PUT_RETRY),
        requested_timeout: None,
        is_wanted: false,
        needs_restart: false,
        meter: Arc::clone(&context.history.meter),
    };
    let outcome = sink.follow(&mut pipeline).await;
    sink.finish().await;
    outcome.map_err(|cause| {
        if sink.needs_restart {
            return Ended::Restart(cause);
        }
        let what = "Exiting WorkerSinkTask due to unrecoverable exception.";
        Ended::Failed(ConnectorError::new(cause.kind(), what).with_source(cause))
    })
}

/// Creates the context through which the task makes requests.
fn requests_of(start: &TaskStart, policy: &ErrorPolicy, has_dead_letters: bool) -> SinkTaskContext {
    SinkTaskContext::new(Arc::clone(&start.connector), start.number)
        .tolerating_errors(policy.tolerance == Tolerance::All)
        .keeping_reports(policy.log || has_dead_letters)
        .masking_with(towpath_config::secrets::masked)
}

impl SinkLoop {
    async fn follow(&mut self, pipeline: &mut SinkPipeline) -> Result<()> {
        if let Some(group) = self.consumer.group() {
            self.requests.set_consumer_group(group);
        }
        let stop = self.context.stop.clone();
        while !stop.is_cancelled() {
            self.housekeep().await?;
            if self.retry_at.is_some_and(|at| Instant::now() >= at) {
                self.try_again(pipeline).await?;
                continue;
            }
            if let Some(traces) = &mut self.traces {
                traces.polls();
            }
            match self.next_event(stop.cancelled()).await? {
                Some(ConsumerEvent::Records) => {
                    self.meter.was_read(self.consumed.len(), None);
                    if let Some(traces) = &mut self.traces {
                        traces.consumed();
                    }
                    self.process(pipeline).await?;
                }
                Some(event) => self.handle(event).await?,
                None => {}
            }
        }
        Ok(())
    }

    /// Housekeeping between consumer polls, which also runs while records wait for a retry.
    async fn housekeep(&mut self) -> Result<()> {
        self.follow_target().await?;
        self.take_requests().await?;
        self.meter.set_partitions(self.assigned.by_partition.len());
        self.meter.set_active(self.assigned.uncommitted());
        let failure = self.consumer.connection_failure();
        // While Kafka is unreachable the end offsets are stale, so a lag of zero is meaningless.
        self.meter
            .set_lag(self.consumer.lag().filter(|lag| *lag > 0 || failure.is_none()));
        self.connection.check(failure, &self.context.history)?;
        if Instant::now() >= self.commit_due_at {
            self.commit().await?;
            // A seek or pause from `pre_commit` applies before the next records.
            self.take_requests().await?;
        }
        Ok(())
    }

    /// Pauses or resumes according to the target state.
    async fn follow_target(&mut self) -> Result<()> {
        let state = Activity::wanted(&mut self.context);
        self.is_wanted = state == UnitState::Running;
        if self.activity.is_new(state) {
            self.set_paused(state != UnitState::Running).await?;
            self.activity.report(state, &self.context);
        }
        Ok(())
    }

    /// Returns the next consumer event, or `None` if `interrupted` completes or the target state changes first.
    async fn next_event(&mut self, interrupted: impl Future<Output = ()>) -> Result<Option<ConsumerEvent>> {
        let now = Instant::now();
        let mut wait = MAX_POLL_WAIT.min(self.commit_due_at.saturating_duration_since(now));
        if let Some(at) = self.retry_at {
            wait = wait.min(at.saturating_duration_since(now));
        }
        if let Some(timeout) = self.requested_timeout.take() {
            wait = wait.min(timeout);
        }
        let mut late = Vec::new();
        // All partitions are paused while a retry is pending. Any records that still arrive are consumed again after a
        // seek.
        let batch = if self.retry_at.is_none() {
            &mut self.consumed
        } else {
            &mut late
        };
        let event = tokio::select! {
            event = self.consumer.next(wait, batch) => event,
            () = interrupted => return Ok(None),
            _changed = self.context.target.changed() => return Ok(None),
        };
        let event = event.map_err(|error| self.consumer_error(error))?;
        if !late.is_empty() {
            self.put_back(&late).await?;
            return Ok(Some(ConsumerEvent::Idle));
        }
        Ok(Some(event))
    }

    /// Converts a client error that ends the run, and notes whether the task should restart.
    fn consumer_error(&mut self, error: ClientError) -> ConnectorError {
        self.needs_restart |= matches!(error, ClientError::RestartTask(_));
        super::client_error(error)
    }

    async fn handle(&mut self, event: ConsumerEvent) -> Result<()> {
        match event {
            // An empty `put` lets the task flush its buffered records.
            ConsumerEvent::Idle if self.retry_at.is_none() => self.put().await,
            // `next_event` has already rewound any records that arrived while a retry is pending.
            ConsumerEvent::Idle | ConsumerEvent::Records => Ok(()),
            ConsumerEvent::Assigned(partitions) => self.open(partitions).await,
            ConsumerEvent::Revoked(partitions) => self.revoke(&partitions).await,
            ConsumerEvent::Lost(partitions) => self.lose(&partitions).await,
        }
    }

    /// Commits, closes the task and leaves the group. After an error nothing more is put, but records that the task had
    /// accepted are committed, or every restart would deliver them again.
    async fn finish(&mut self) {
        let partitions = self.assigned.partitions();
        self.meter.set_partitions(0);
        self.meter.set_lag(None);
        if !self.needs_restart
            && let Err(error) = self.closing_commit(&partitions).await
        {
            tracing::warn!(error = %towpath_connect::error::Chain(&error), "the final offset commit failed; records will be redelivered");
        }
        if let Some(traces) = self.traces.take() {
            traces.end();
        }
        self.task.close(&partitions).await;
        self.task.stop().await;
        self.consumer.close().await;
        info!(
            consumed = self.meter.read.get(),
            put = self.meter.delivered.get(),
            filtered = self.meter.filtered.get(),
            skipped = self.meter.skipped.get(),
            "task ended"
        );
    }
}
