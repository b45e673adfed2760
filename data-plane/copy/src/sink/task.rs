//! The sink task of an ordered copy, which performs a [`Machine`]'s steps on a [`Target`]. Except for jobs and the
//! commit before a stop, all work happens in `put`. The runtime keeps the consumer in its group during `put`,
//! however long a step takes.

use std::fmt;
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use tokio::time::Instant;
use towpath_connect::copy::CopyReport;
use towpath_connect::error::Chain;
use towpath_connect::record::SinkPlace;
use towpath_connect::{
    ConfigMap, ConnectorError, ErrorKind, Finding, FindingKind, Result, Severity, SinkRecord, SinkTask,
    SinkTaskContext, TopicPartition, TopicPartitionOffsets, Value,
};
use towpath_connector_kit::Backoff;
use tracing::warn;

use super::lookup::Found;
use super::machine::{Machine, activity};
use super::settings::Settings;
use super::step::Step;
use super::target::{Jobs, ProgressReporter, TableFault, Target, TargetError};
use crate::keys::LOAD_COMMIT_BYTES;

const RECONNECT_BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(10));
/// How long after its error a failed job may take to start again. After that, the sink no longer needs the job.
const JOB_RESTART_TIMEOUT: Duration = Duration::from_secs(20);
/// The only partition that the source writes.
const PARTITION: i32 = 0;

/// Applies an ordered stream to a target of type `T`.
pub struct CopyTask<T> {
    started: Option<Started<T>>,
}

struct Started<T> {
    context: SinkTaskContext,
    settings: Settings,
    target: T,
    /// The stream's partition, while it is assigned.
    partition: Option<TopicPartition>,
    /// The state machine of the last connection. It is kept during an outage, so that the tables' status can still be
    /// reported.
    machine: Option<Machine>,
    is_connected: bool,
    /// The last error that affected the whole target. It is cleared by a successful write and not by reconnecting,
    /// because reconnecting succeeds even with a full disk.
    outage: Option<String>,
    /// The last error of a job. It outlasts `outage`, because other writes succeed while the job is repeated.
    job_failure: Option<JobFailure>,
    backoff: Backoff,
    target_findings: Vec<Finding>,
    /// The traced records that are not committed yet.
    traced: Vec<SinkPlace>,
}

struct JobFailure {
    error: String,
    at: Instant,
}

impl<T> Default for CopyTask<T> {
    fn default() -> Self {
        Self { started: None }
    }
}

impl<T> fmt::Debug for CopyTask<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CopyTask").finish_non_exhaustive()
    }
}

impl<T> CopyTask<T> {
    /// Creates a started task for an existing target.
    pub fn with_target(context: SinkTaskContext, settings: Settings, target: T) -> Self {
        let started = Started {
            context,
            settings,
            target,
            partition: None,
            machine: None,
            is_connected: false,
            outage: None,
            job_failure: None,
            backoff: RECONNECT_BACKOFF,
            target_findings: Vec::new(),
            traced: Vec::new(),
        };
        Self {
            started: Some(started),
        }
    }

    fn started(&mut self) -> &mut Started<T> {
        self.started.as_mut().expect("the runtime calls `start` first")
    }
}

#[async_trait]
impl<T: Target> SinkTask for CopyTask<T> {
    async fn start(&mut self, context: SinkTaskContext, config: &ConfigMap) -> Result<()> {
        let target = T::from_config(context.connector(), config)?;
        *self = Self::with_target(context, Settings::from_config(config)?, target);
        Ok(())
    }

    async fn open(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        let task = self.started();
        let Some(partition) = partitions.iter().find(|assigned| assigned.partition == PARTITION) else {
            return Ok(());
        };
        let offset = task
            .connect(partition)
            .await
            .map_err(to_connector_error)?
            .offset();
        task.context.seek(&[(partition.clone(), offset)].into());
        task.partition = Some(partition.clone());
        // Ask for a first `put` at once, so that the inspection of the target does not delay the first records.
        task.context.timeout(Duration::ZERO);
        Ok(())
    }

    async fn put(&mut self, records: &[SinkRecord]) -> Result<()> {
        let task = self.started();
        let Some(partition) = task.partition.clone() else {
            return Ok(());
        };
        match task.deliver(&partition, records).await {
            Ok(()) => Ok(()),
            Err(error) => Err(task.fail(error).await),
        }
    }

    async fn pre_commit(&mut self, delivered: &TopicPartitionOffsets) -> Result<TopicPartitionOffsets> {
        let task = self.started();
        if let Err(error) = task.end_streaming().await {
            // The next `put` reconnects and repeats the rows, so it reports a lasting error.
            let error = task.fail(error).await;
            warn!(error = %Chain(&error), "cannot commit the loaded rows");
        }

        let stored = task.machine.as_ref().map(Machine::offset);
        let written = delivered.iter().filter_map(|(partition, offset)| {
            let limit = if partition.partition == PARTITION {
                stored?
            } else {
                *offset
            };
            Some((partition.clone(), limit.min(*offset)))
        });
        Ok(written.collect())
    }

    fn findings(&self) -> Vec<Finding> {
        let Some(task) = &self.started else {
            return Vec::new();
        };
        // Report the outage only while connected. Otherwise the runtime already shows the error that `put` returned.
        let job_error = task.job_failure.as_ref().map(|failure| &failure.error);
        let error = task.outage.as_ref().or(job_error);
        let outage = error.into_iter().filter(|_| task.is_connected).map(|error| {
            let message = format!("the sink is repeating a write that failed: {error}");
            Finding::new(FindingKind::Unavailable, Severity::Degraded, message, "")
        });
        let tables = task.machine.iter().flat_map(Machine::findings);
        outage
            .chain(tables)
            .chain(task.target_findings.iter().cloned())
            .collect()
    }

    async fn close(&mut self, partitions: &[TopicPartition]) {
        let task = self.started();
        if task
            .partition
            .take_if(|partition| partitions.contains(partition))
            .is_some()
        {
            task.disconnect().await;
        }
    }

    async fn stop(&mut self) {
        self.started().disconnect().await;
    }
}

impl<T: Target> Started<T> {
    async fn connect(&mut self, partition: &TopicPartition) -> Result<&mut Machine, TargetError> {
        let stored = self.target.open().await?;
        let topic_id = self.context.topic_id(&partition.topic).unwrap_or_default();
        let token = RandomState::new().hash_one(stored.token).cast_signed();
        let mut machine = Machine::new(
            self.settings.clone(),
            &self.target,
            &stored,
            &topic_id,
            token,
            Instant::now(),
        )?;
        if self.target.jobs().is_some() {
            machine.enable_jobs();
        }
        if let Some(previous) = &self.machine {
            machine.take_over(previous);
        }

        self.context.report_copy(machine.report());
        self.is_connected = true;
        Ok(self.machine.insert(machine))
    }

    async fn disconnect(&mut self) {
        self.is_connected = false;
        self.traced.clear();
        self.target.close().await;
        if let Some(machine) = &mut self.machine {
            let mut report = machine.report();
            report.activity = None;
            self.context.report_copy(report);
        }
    }

    /// Disconnects after an error, and delays the retry.
    async fn fail(&mut self, error: TargetError) -> ConnectorError {
        let was_streaming = self.is_connected && self.machine.as_ref().is_some_and(Machine::is_streaming);
        self.disconnect().await;
        if matches!(error, TargetError::Fenced) {
            warn!(%error, "continuing from the target's stored state");
        }

        let mut error = to_connector_error(error);
        if was_streaming {
            warn!(
                "a load's transaction failed, and is repeated in smaller ones; if the target limits the time or size \
                 of transactions, set `{LOAD_COMMIT_BYTES}=0` in the sink"
            );
        }
        if was_streaming && error.kind() != ErrorKind::Retriable {
            // The target may have refused only the size of the transaction. Any other error recurs without streaming.
            error = ConnectorError::retriable(Chain(&error).to_string());
        }
        if error.kind() == ErrorKind::Retriable {
            self.outage = Some(Chain(&error).to_string());
            self.context.timeout(self.backoff.next_wait());
        }
        error
    }

    /// Commits a streaming transaction, so that a stop loses no rows. In a target without rollbacks, abandoning it could
    /// also restart the load.
    async fn end_streaming(&mut self) -> Result<(), TargetError> {
        let machine = self.machine.as_mut();
        let streaming = machine.filter(|machine| self.is_connected && machine.is_streaming());
        let Some((machine, partition)) = streaming.zip(self.partition.clone()) else {
            return Ok(());
        };
        machine.end_streaming();
        self.perform_steps(&partition).await
    }

    async fn deliver(
        &mut self,
        partition: &TopicPartition,
        records: &[SinkRecord],
    ) -> Result<(), TargetError> {
        let mut values = Vec::with_capacity(records.len());
        for record in records
            .iter()
            .filter(|record| record.original_partition() == PARTITION)
        {
            // The machine reports a record without a value as damaged.
            let value = if let Value::Bytes(value) = &record.record.value {
                value.clone()
            } else {
                Bytes::new()
            };
            values.push((record.original_offset(), value));
            self.traced.extend(
                self.context
                    .trace([record.place()])
                    .map(|_| record.place().clone()),
            );
        }

        if let Some(machine) = self.machine.as_mut().filter(|_| self.is_connected) {
            machine.receive(values);
        } else {
            let machine = self.connect(partition).await?;
            machine.receive(values);
            machine.rewind();
        }

        self.perform_steps(partition).await
    }

    async fn perform_steps(&mut self, partition: &TopicPartition) -> Result<(), TargetError> {
        let machine = self.machine.as_mut().expect("a connection has a machine");
        machine.adjust_grouping(self.target.commit_interval(), self.outage.is_some());

        let mut has_sought = false;
        machine.poll_job(|| self.target.jobs().is_some_and(Jobs::is_ready));
        while let Some(step) = machine.step(Instant::now())? {
            if machine.take_cancellation() {
                jobs(&mut self.target).cancel().await;
            }
            match step {
                Step::Execute(actions) => {
                    let mut report = machine.report();
                    report.activity = actions.iter().find_map(activity).or(report.activity);
                    let reporter = progress_reporter(self.context.clone(), report.clone());
                    self.target.set_progress_reporter(reporter);
                    self.context.report_copy(report);
                    let span = self
                        .context
                        .trace(&self.traced)
                        .map(|trace| trace.client_span("apply"));
                    let outcome = self.target.execute(&actions).await;
                    if let Some(span) = span {
                        span.end(outcome.as_ref().err().map(error_type));
                    }
                    machine.executed(table_outcome(outcome)?, self.target.marks(), Instant::now())?;
                    self.context.count_copied_rows(machine.take_committed_rows());
                    let written = self
                        .traced
                        .partition_point(|place| place.offset < machine.offset());
                    self.context.mark_written(self.traced.drain(..written).as_slice());
                }
                Step::Find(lookup) => {
                    let mut found = Found::default();
                    let outcome = self.target.find(&lookup, &mut found).await;
                    machine.found(found);
                    machine.executed(table_outcome(outcome)?, self.target.marks(), Instant::now())?;
                }
                Step::Read(pages) => machine.read_pages(self.target.read_journal(&pages).await?)?,
                Step::StartJob(actions) => jobs(&mut self.target).start(&actions),
                Step::StartOnlineJob(actions) => jobs(&mut self.target).start_online(&actions),
                Step::FinishJob(actions) => {
                    let outcome = jobs(&mut self.target).finish(&actions).await;
                    self.job_failure = JobFailure::from_outcome(&outcome);
                    machine.executed(table_outcome(outcome)?, self.target.marks(), Instant::now())?;
                }
                Step::Inspect(tables) => {
                    let inspection = self.target.inspect(&tables).await?;
                    machine.inspected(&inspection.faults, Instant::now());
                    self.target_findings = inspection.findings;
                }
                Step::Seek(offset) => {
                    self.context.seek(&[(partition.clone(), offset)].into());
                    self.traced.clear();
                    has_sought = true;
                }
            }
        }
        if !has_sought && !machine.is_in_transaction() && !machine.is_collecting() && !machine.is_streaming()
        {
            self.outage = None;
            self.backoff.reset();
        }
        self.job_failure.take_if(|failure| {
            !machine.has_job() && (failure.at.elapsed() >= JOB_RESTART_TIMEOUT || !machine.may_need_job())
        });
        self.context.report_copy(machine.report());
        if let Some(due_at) = machine.due_at() {
            self.context.timeout(due_at - Instant::now());
        }
        Ok(())
    }
}

impl JobFailure {
    /// Returns `None` for a table's fault, which the table's state shows.
    fn from_outcome(outcome: &Result<(), TargetError>) -> Option<Self> {
        match outcome {
            Err(TargetError::Target(error)) => Some(Self {
                error: Chain(error).to_string(),
                at: Instant::now(),
            }),
            Ok(()) | Err(TargetError::Fenced | TargetError::Table(_)) => None,
        }
    }
}

fn progress_reporter(context: SinkTaskContext, report: CopyReport) -> ProgressReporter {
    Box::new(move |activity| {
        let mut report = report.clone();
        report.activity = Some(activity);
        context.report_copy(report);
    })
}

fn jobs(target: &mut impl Target) -> &mut dyn Jobs {
    target
        .jobs()
        .expect("the machine plans jobs only for a target that has them")
}

/// Separates one table's fault from the errors that end the connection.
fn table_outcome(outcome: Result<(), TargetError>) -> Result<Result<(), TableFault>, TargetError> {
    match outcome {
        Err(TargetError::Table(fault)) => Ok(Err(fault)),
        other => other.map(Ok),
    }
}

fn error_type(error: &TargetError) -> &'static str {
    match error {
        TargetError::Target(_) => "target",
        TargetError::Fenced => "fenced",
        TargetError::Table(_) => "table",
    }
}

fn to_connector_error(error: TargetError) -> ConnectorError {
    match error {
        TargetError::Target(error) => error,
        TargetError::Fenced | TargetError::Table(_) => ConnectorError::retriable(error.to_string()),
    }
}
