//! Sink connectors and sink tasks.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use async_trait::async_trait;

use crate::config::ConfigMap;
use crate::config_def::KeyResult;
use crate::connector::ConnectorContext;
use crate::error::{ConnectorError, Result};
use crate::record::{SinkRecord, Topic};
use crate::report::{Outbox, Outgoing, RecordReference, TopicRecord};

/// A partition of a topic.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[expect(missing_docs, reason = "named as in Kafka")]
pub struct TopicPartition {
    pub topic: Topic,
    pub partition: i32,
}

/// The next offset to read of each partition: one more than the last record that is done.
pub type TopicPartitionOffsets = BTreeMap<TopicPartition, i64>;

/// One configured sink. All calls come from one place, one at a time.
#[async_trait]
#[doc(alias = "org.apache.kafka.connect.sink.SinkConnector")]
pub trait SinkConnector: Send + Sync {
    /// Called once before the others, except `validate`.
    ///
    /// # Errors
    /// After a `Retriable` one another instance is started after a while, and meanwhile the status shows the error. Any
    /// other error makes the connector FAILED.
    async fn start(&mut self, context: ConnectorContext, config: &ConfigMap) -> Result<()>;

    /// The configurations of at most `max_tasks` tasks.
    ///
    /// # Errors
    /// Why the work cannot be split now; retried with back-off.
    async fn task_configs(&mut self, max_tasks: usize) -> Result<Vec<ConfigMap>>;

    /// As [`SourceConnector::validate`](crate::SourceConnector::validate).
    async fn validate(&self, _config: &ConfigMap, _results: &mut Vec<KeyResult>) {}

    /// Whether an alteration of these consumer offsets (`None`: reset) is fine; `Ok(true)` if nothing else is to do.
    ///
    /// # Errors
    /// What is wrong with an offset.
    async fn alter_offsets(
        &mut self,
        _config: &ConfigMap,
        _offsets: &[(TopicPartition, Option<i64>)],
    ) -> Result<bool> {
        Ok(false)
    }

    /// Releases everything. Called once, also after a failed start.
    async fn stop(&mut self);

    /// A task that was not started.
    fn new_task(&self) -> Box<dyn SinkTask>;

    /// The class name of the tasks, the key `task.class`.
    fn task_class(&self) -> &'static str;
}

/// Writes records to a system. All calls come from one place, one at a time: start, then open, put, `pre_commit` and
/// close in any number, then stop.
#[async_trait]
#[doc(alias = "org.apache.kafka.connect.sink.SinkTask")]
pub trait SinkTask: Send {
    /// Called once, before partitions are assigned.
    ///
    /// # Errors
    /// After a `Retriable` one another instance is started after a while, and meanwhile the status shows the error; this
    /// one is dropped. Any other error makes the task FAILED.
    async fn start(&mut self, context: SinkTaskContext, config: &ConfigMap) -> Result<()>;

    /// These partitions are the task's from now on; records of them follow.
    ///
    /// # Errors
    /// After a `Retriable` one it is called again with the same partitions. Any other error makes the task FAILED.
    async fn open(&mut self, _partitions: &[TopicPartition]) -> Result<()> {
        Ok(())
    }

    /// Takes records, in order per partition; also called with none, so that buffered ones can be written. `Ok` means
    /// taken, not written: what is written is said by `pre_commit`. Dropping the future happens only at a forced stop.
    ///
    /// # Errors
    /// `Retriable`: nothing of the batch was taken; the same slice comes again after a back-off. Others make the task
    /// FAILED.
    async fn put(&mut self, records: &[SinkRecord]) -> Result<()>;

    /// Which of the delivered offsets may be committed, because everything before them is written for good. Called at
    /// intervals, and before partitions are closed (then it should write what it can first).
    ///
    /// # Errors
    /// The commit is skipped; consumption goes back to the last committed offsets.
    #[doc(alias = "SinkTask#flush")]
    async fn pre_commit(&mut self, delivered: &TopicPartitionOffsets) -> Result<TopicPartitionOffsets>;

    /// These partitions are no longer the task's. Always called, even if `pre_commit` failed.
    async fn close(&mut self, _partitions: &[TopicPartition]) {}

    /// Releases everything. Called once after a successful start.
    async fn stop(&mut self);
}

/// Identifies a member of a consumer group, so that Kafka can refuse its commits once it is replaced.
#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(alias = "ConsumerGroupMetadata")]
#[expect(missing_docs, reason = "named as in Kafka")]
pub struct GroupMetadata {
    pub group_id: String,
    pub generation_id: i32,
    pub member_id: String,
    pub group_instance_id: Option<String>,
}

/// The task's consumer group, for sinks that commit offsets in Kafka transactions of their own. Implemented by the runtime.
#[async_trait]
pub trait ConsumerGroup: std::fmt::Debug + Send + Sync {
    /// The task's current membership.
    ///
    /// # Errors
    /// When the consumer is closed.
    async fn metadata(&self) -> Result<GroupMetadata>;

    /// The group's committed offsets; partitions without one are left out.
    ///
    /// # Errors
    /// When the consumer is closed or the coordinator does not answer.
    async fn committed(&self, partitions: &[TopicPartition]) -> Result<TopicPartitionOffsets>;
}

/// What a sink task asked for since the runtime last looked.
#[derive(Debug, Default)]
#[expect(missing_docs, reason = "named after the methods of the context")]
pub struct SinkRequests {
    pub commit: bool,
    pub pause: Vec<TopicPartition>,
    pub resume: Vec<TopicPartition>,
    pub seek: TopicPartitionOffsets,
    pub timeout: Option<Duration>,
}

/// Handed to a sink task at start. Requests are taken up by the runtime before it polls again.
#[derive(Clone, Debug)]
pub struct SinkTaskContext {
    connector: Arc<str>,
    task: u32,
    /// A std mutex: held for a push, never across an await.
    requests: Arc<Mutex<SinkRequests>>,
    outbox: Outbox,
    keeps_reports: bool,
    /// Set by [`SinkTaskContext::use_own_offsets`], for all clones.
    own_offsets: Arc<OnceLock<()>>,
    mask: fn(&str) -> Cow<'_, str>,
    group: Arc<OnceLock<Arc<dyn ConsumerGroup>>>,
}

impl SinkTaskContext {
    /// The context of a task.
    pub fn new(connector: impl Into<Arc<str>>, task: u32) -> Self {
        Self {
            connector: connector.into(),
            task,
            requests: Arc::default(),
            outbox: Outbox::default(),
            keeps_reports: false,
            own_offsets: Arc::default(),
            mask: |text| Cow::Borrowed(text),
            group: Arc::default(),
        }
    }

    /// With `errors.tolerance=all` or, as at first, `none`; for the runtime.
    pub fn tolerating_errors(mut self, tolerates: bool) -> Self {
        self.outbox = Outbox::tolerating(tolerates);
        self
    }

    /// With a log or a dead letter topic for records that are reported; for the runtime.
    pub fn keeping_reports(mut self, keeps: bool) -> Self {
        self.keeps_reports = keeps;
        self
    }

    /// With the function behind [`SinkTaskContext::masked`]; for the runtime.
    pub fn masking_with(mut self, mask: fn(&str) -> Cow<'_, str>) -> Self {
        self.mask = mask;
        self
    }

    /// The text without the secrets that the worker knows, for a message that the sink itself writes somewhere. Errors and
    /// log lines are masked without this.
    pub fn masked<'t>(&self, text: &'t str) -> Cow<'t, str> {
        (self.mask)(text)
    }

    /// Whether reported records are not only counted: the user has `errors.log.enable` or a dead letter topic. Kafka Connect
    /// gives tasks a reporter only then.
    #[doc(alias = "errantRecordReporter")]
    pub fn keeps_reports(&self) -> bool {
        self.keeps_reports
    }

    /// Whether [`SinkTaskContext::report`] lets the task go on.
    pub fn tolerates_errors(&self) -> bool {
        self.outbox.tolerates_errors()
    }

    /// The connector's name.
    pub fn connector(&self) -> &str {
        &self.connector
    }

    /// The number of the task in its connector, from 0.
    pub fn task(&self) -> u32 {
        self.task
    }

    /// The task's consumer group; `None` during `start`, which runs before there is a consumer.
    pub fn consumer_group(&self) -> Option<&dyn ConsumerGroup> {
        self.group.get().map(|group| &**group)
    }

    /// Makes the group available to this context and its clones; for the runtime.
    pub fn set_consumer_group(&self, group: Arc<dyn ConsumerGroup>) {
        self.group.get_or_init(|| group);
    }

    /// For a task that stores offsets in its own system: from now on, `put` is called only when Kafka has acknowledged all
    /// dead letters. A task that reports a record must return a `Retriable` error before it stores an offset past it.
    pub fn use_own_offsets(&self) {
        self.own_offsets.get_or_init(|| ());
    }

    /// Whether [`SinkTaskContext::use_own_offsets`] was called; for the runtime.
    pub fn has_own_offsets(&self) -> bool {
        self.own_offsets.get().is_some()
    }

    /// Asks for an offset commit soon.
    pub fn request_commit(&self) {
        self.with(|requests| requests.commit = true);
    }

    /// No records of these partitions until they are resumed.
    pub fn pause(&self, partitions: &[TopicPartition]) {
        self.with(|requests| {
            requests
                .resume
                .retain(|partition| !partitions.contains(partition));
            requests.pause.extend_from_slice(partitions);
        });
    }

    /// Records of these partitions again.
    pub fn resume(&self, partitions: &[TopicPartition]) {
        self.with(|requests| {
            requests.pause.retain(|partition| !partitions.contains(partition));
            requests.resume.extend_from_slice(partitions);
        });
    }

    /// Reads on from these offsets.
    #[doc(alias = "SinkTaskContext#offset")]
    pub fn seek(&self, offsets: &TopicPartitionOffsets) {
        self.with(|requests| requests.seek.extend(offsets.iter().map(|(p, o)| (p.clone(), *o))));
    }

    /// The next wait for records, or the back-off before a batch comes again, takes at most this long. Holds once.
    pub fn timeout(&self, timeout: Duration) {
        self.with(|requests| requests.timeout = Some(timeout));
    }

    /// Reports a record that cannot be written, though others can: the user's `errors.*` keys decide what becomes of it
    /// (dead letter topic, log line, the end of the task). After `Ok` the task goes on as if it was written; its offset is
    /// committed only when the dead letter is. Can be called at any time, also after `put` has returned.
    ///
    /// # Errors
    /// When bad records are not tolerated, or the error [breaks the pipeline](crate::ErrorKind::breaks_pipeline). Return it
    /// from `put` or `pre_commit`; the task fails with it in any case.
    #[doc(alias = "ErrantRecordReporter#report")]
    pub fn report(&self, record: &RecordReference, error: ConnectorError) -> Result<()> {
        self.outbox.report(record, error)
    }

    /// As [`SinkTaskContext::report`], but the record is skipped only if the user also has a dead letter topic or the error
    /// log. Java sinks behave this way, and users set `errors.tolerance=all` alone to get past converter errors.
    ///
    /// # Errors
    /// As `report`, and when the record would be skipped without a trace.
    pub fn report_or_fail(&self, record: &RecordReference, error: ConnectorError) -> Result<()> {
        if self.tolerates_errors() && !self.keeps_reports && !error.kind().breaks_pipeline() {
            return Err(self.outbox.refuse_unrecorded(record, &error));
        }
        self.report(record, error)
    }

    /// As [`SinkTaskContext::report`], for a record that a setting of the connector itself leaves out: it is logged, counted
    /// and written to the dead letter topic, if there is one, and never ends the task.
    pub fn leave_out(&self, record: &RecordReference, error: ConnectorError) {
        self.outbox.push(record, error, true);
    }

    /// Writes a record to a topic of the sink's own. Offsets that `pre_commit` names afterwards are committed only when Kafka
    /// has acknowledged it.
    pub fn write(&self, record: TopicRecord) {
        self.outbox.write(record);
    }

    /// Takes what the task reported and wrote; for the runtime.
    pub fn take_outgoing(&self) -> Outgoing {
        self.outbox.take()
    }

    /// Takes what [`SinkTaskContext::timeout`] asked for, and leaves the rest; for the runtime.
    pub fn take_timeout(&self) -> Option<Duration> {
        self.with(|requests| requests.timeout.take())
    }

    /// Takes what [`SinkTaskContext::seek`] asked for of these partitions, and leaves the rest; for the runtime.
    pub fn take_seeks(&self, partitions: &[TopicPartition]) -> TopicPartitionOffsets {
        self.with(|requests| {
            let taken = partitions
                .iter()
                .filter_map(|partition| requests.seek.remove_entry(partition));
            taken.collect()
        })
    }

    /// Takes the requests; for the runtime.
    pub fn take_requests(&self) -> SinkRequests {
        self.with(std::mem::take)
    }

    fn with<R>(&self, f: impl FnOnce(&mut SinkRequests) -> R) -> R {
        f(&mut self.requests.lock().unwrap_or_else(PoisonError::into_inner))
    }
}
