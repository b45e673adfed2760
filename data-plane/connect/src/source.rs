//! Source connectors and source tasks.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;

use crate::config::ConfigMap;
use crate::config_def::{ConfigWarning, KeyResult};
use crate::connector::ConnectorContext;
use crate::copy::{CopyExtension, CopyReport, CopyReports, NoExtension};
use crate::error::{ConnectorError, Result};
use crate::finding::Finding;
use crate::metrics::SourceMetrics;
use crate::offset::OffsetMap;
use crate::record::{SourceRecord, Topic};
use crate::resource::CreatedResource;
use crate::topic_log::TopicLogs;
use crate::transaction::TransactionContext;
use crate::verify::{Repair, RowReader};

/// Whether a source connector supports exactly-once semantics (EOS).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "named as in Kafka Connect")]
pub enum ExactlyOnceSupport {
    Supported,
    Unsupported,
}

/// How a second instance of a source reads the data of a running one without disturbing it. Not part of the stable API.
#[doc(hidden)]
#[derive(Clone, Debug)]
pub struct Shadowing {
    /// The configuration of the second instance.
    pub config: ConfigMap,
    /// Whether it starts at the running instance's offsets. Otherwise it gets none, and must read only new data.
    pub resumes: bool,
}

/// A source connector, which monitors an external system and splits the work into tasks. The runtime never calls its
/// methods concurrently.
#[async_trait]
#[doc(alias = "org.apache.kafka.connect.source.SourceConnector")]
pub trait SourceConnector: Send + Sync {
    /// Starts the connector. Called once, before any other method except `validate`. After `Ok`, the runtime may call
    /// `task_configs`. If the future is dropped, the instance is discarded.
    ///
    /// # Errors
    /// Return `Config` if the configuration cannot work, and `Retriable` if a dependency is temporarily unavailable.
    /// After a `Retriable` error, the status shows the error and the runtime starts a new instance after a delay. Any
    /// other error fails the connector.
    async fn start(&mut self, context: ConnectorContext, config: &ConfigMap) -> Result<()>;

    /// Returns the configurations for at most `max_tasks` tasks. Called after `start`, and whenever the connector
    /// requests a reconfiguration through its context.
    ///
    /// # Errors
    /// If the work cannot be split at the moment. The runtime retries with backoff.
    async fn task_configs(&mut self, max_tasks: usize) -> Result<Vec<ConfigMap>>;

    /// Runs the checks that a `ConfigDef` cannot, such as checks across keys or a test connection. `results` holds the
    /// outcome of `ConfigDef` validation; add error messages to it. Called on a separate instance that has not been
    /// started. May run until the request's deadline.
    async fn validate(&self, _config: &ConfigMap, _results: &mut Vec<KeyResult>) {}

    /// Like [`validate`](Self::validate), but also returns warnings about the external system, which are shown to the
    /// user and never reject the configuration. The worker calls only this method; the default calls `validate`.
    async fn validate_with_warnings(
        &self,
        config: &ConfigMap,
        results: &mut Vec<KeyResult>,
    ) -> Vec<ConfigWarning> {
        self.validate(config, results).await;
        Vec::new()
    }

    /// Returns the values to suggest for keys, such as the tables that validation has found. They replace the
    /// `ConfigDef`'s recommended values in the response. Called after validation, on the same instance.
    fn recommended_values(&self) -> Vec<(String, Vec<String>)> {
        Vec::new()
    }

    /// Whether the connector supports exactly-once delivery with this configuration, or `None` if it does not declare
    /// this. Called on an instance that has not been started, when a user sets `exactly.once.support=required`.
    ///
    /// # Errors
    /// If support cannot be determined.
    fn exactly_once_support(&self, _config: &ConfigMap) -> Result<Option<ExactlyOnceSupport>> {
        Ok(None)
    }

    /// Whether the tasks can define their own transaction boundaries with this configuration. Called on an instance
    /// that has not been started, when a user sets `transaction.boundary=connector`.
    ///
    /// # Errors
    /// If support cannot be determined.
    fn can_define_transaction_boundaries(&self, _config: &ConfigMap) -> Result<bool> {
        Ok(false)
    }

    /// Validates a request to alter source offsets, given as pairs of partition and offset. Returns `Ok(true)` if
    /// nothing more needs to be done in the external system.
    ///
    /// A `None` offset removes the partition's offset. Always accept removals, because an earlier configuration may
    /// have stored offsets for any partition. The partition can also be `None`, because users can submit null.
    ///
    /// Called on an instance that has not been started, while no tasks are running. May be called again if a later step
    /// of the request fails.
    ///
    /// # Errors
    /// If a partition or offset is invalid.
    async fn alter_offsets(
        &mut self,
        _config: &ConfigMap,
        _offsets: &[(Option<OffsetMap>, Option<OffsetMap>)],
    ) -> Result<bool> {
        Ok(false)
    }

    /// Returns a reader for `kcctl verify`, or `None` if the connector has none. Called on an instance that has not been
    /// started.
    ///
    /// # Errors
    /// If the configuration cannot be verified, or the source is unavailable.
    async fn row_reader(&self, _config: &ConfigMap) -> Result<Option<Box<dyn RowReader>>> {
        Ok(None)
    }

    /// Tells how `kcctl migrate shadow` can run this configuration, or returns `None` if that is unknown. Called on an
    /// instance that has not been started. Not part of the stable API.
    ///
    /// # Errors
    /// If a second instance would disturb the first, or could not return the same records.
    #[doc(hidden)]
    fn shadowing(&self, _config: &ConfigMap) -> Result<Option<Shadowing>> {
        Ok(None)
    }

    /// Returns the hooks for database copies. Not part of the stable API.
    #[doc(hidden)]
    fn copy(&self) -> &dyn CopyExtension {
        &NoExtension
    }

    /// Releases all resources. Called once, even if `start` failed.
    async fn stop(&mut self);

    /// Creates a task without starting it.
    fn new_task(&self) -> Box<dyn SourceTask>;

    /// The class name of the tasks, used as the value of `task.class`.
    fn task_class(&self) -> &'static str;
}

/// The outcome of a record that a source task returned from `poll`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordEnd {
    /// The record was written to Kafka.
    Written,
    /// The record was filtered by a transform, or skipped because of a tolerated error.
    LeftOut,
}

/// The partition and offset at which a record was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(alias = "RecordMetadata")]
pub struct Position {
    /// The partition number.
    pub partition: i32,
    /// The offset, which is negative if the broker did not report it (`acks=0`).
    pub offset: i64,
}

/// Receives the outcome of each record, for source systems that acknowledge records individually.
pub trait RecordFollower: Send + Sync {
    /// Called once for each record that was written or skipped. `record` is the record's zero-based sequence number, in
    /// the order of `poll`. Calls arrive in any order and concurrently with the task's methods, and must not block.
    fn ended(&self, record: u64, end: RecordEnd);

    /// Called instead of [`RecordFollower::ended`] when the record's position in Kafka is known.
    fn written(&self, record: u64, _topic: &Topic, _position: Position) {
        self.ended(record, RecordEnd::Written);
    }
}

/// What a source task is doing after a poll.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SourceActivity {
    /// The task knows of no more records.
    Idle,
    /// A request to the external system has not returned yet, and may or may not find records.
    Blocked,
    /// The task is not reading new data yet. The text says what it is doing instead, such as "taking a snapshot".
    Busy(&'static str),
    /// The task has returned everything that belongs to a run, even if the source has newer data. The runtime stops
    /// polling and ends the run without an idle period.
    CaughtUp {
        /// The run, from [`SourceTaskContext::current_run`].
        run: u64,
    },
}

/// Reads records from an external system. The runtime never calls its methods concurrently. It calls `start` first,
/// then `poll` and `commit` any number of times, and finally `stop`.
#[async_trait]
#[doc(alias = "org.apache.kafka.connect.source.SourceTask")]
pub trait SourceTask: Send {
    /// Starts the task. Called once. After `Ok`, the runtime may call `poll`. Connections may be opened here or later.
    /// Read stored offsets through the context.
    ///
    /// # Errors
    /// After a `Retriable` error, the status shows the error, and the runtime drops this instance and starts a new one
    /// after a delay. Any other error fails the task.
    async fn start(&mut self, context: SourceTaskContext, config: &ConfigMap) -> Result<()>;

    /// Returns the next records, waiting up to roughly `max_wait`, or an empty batch if there are none. Called again as
    /// soon as the records have been passed to the producer, without waiting for acknowledgements.
    ///
    /// A stopping task finishes this call, and its records are sent. The future is dropped only if that exceeds
    /// `task.shutdown.graceful.timeout.ms`, or if the task [can replay](Self::can_replay).
    ///
    /// # Errors
    /// A `Retriable` error is logged, and `poll` is called again after a backoff. Any other error fails the task.
    async fn poll(&mut self, max_wait: Duration) -> Result<Vec<SourceRecord>>;

    /// Tells whether an empty poll means that the task has caught up. A run that stops when it has caught up waits
    /// until the task is `Idle`. Override this if `poll` returns while the task connects or reads in the background.
    /// Called after successful polls in a run, and must not block. After a poll with records, only `CaughtUp` counts.
    fn activity(&self) -> SourceActivity {
        SourceActivity::Idle
    }

    /// Returns the problems that exist now, such as a missing table. Called about once a second between polls, also
    /// after a failed one, and when the task has caught up in a run. Must not block.
    fn findings(&self) -> Vec<Finding> {
        Vec::new()
    }

    /// Whether the last `poll` has found a gap that sinks must learn of before they get its records. The runtime then
    /// stores the task's [`findings`](Self::findings) first. Called after every successful `poll`.
    fn has_urgent_gap(&self) -> bool {
        false
    }

    /// Returns a source partition and an offset to commit without a record, so that a source can advance past data that
    /// produces no records. Called after every successful `poll`, even an empty one.
    ///
    /// The offset is committed once all records polled so far have been acknowledged, and is then passed to `commit`
    /// unless a later offset of the partition has replaced it. With exactly-once delivery, it is committed in the same
    /// transaction as the last of these records. Offsets alone are committed at most once per
    /// `offset.flush.interval.ms`, and when the task stops.
    fn take_offset(&mut self) -> Option<(Arc<OffsetMap>, OffsetMap)> {
        None
    }

    /// Notifies the task that these offsets are durably stored, so the source system may discard earlier data. Called
    /// after each successful offset commit, with the latest offset of each source partition that advanced. The slice is
    /// empty if none did.
    ///
    /// # Errors
    /// Errors are logged and otherwise ignored.
    async fn commit(&mut self, _durable: &[(Arc<OffsetMap>, OffsetMap)]) -> Result<()> {
        Ok(())
    }

    /// Returns a listener for the outcome of each record. Most tasks keep the default of `None`, which avoids
    /// per-record tracking. Called once, after `start` succeeds.
    #[doc(alias = "SourceTask#commitRecord")]
    fn follower(&self) -> Option<Arc<dyn RecordFollower>> {
        None
    }

    /// Returns the task's own metrics. They are published for as long as the task keeps a reference to them. Called
    /// once, after `start` succeeds.
    fn metrics(&self) -> Option<Arc<dyn SourceMetrics>> {
        None
    }

    /// Whether to also commit the offset of a record that a transform drops. If false, offsets advance only with the
    /// next record that is written. Called once, after `start` succeeds.
    fn commits_filtered_offsets(&self) -> bool {
        false
    }

    /// Whether every record's timestamp is simply the time at which the task read it. If so, and nothing in the
    /// pipeline uses the timestamp, the producer may use the send time instead. Called once, after `start` succeeds.
    fn stamps_with_now(&self) -> bool {
        false
    }

    /// Whether a new task returns every record after the stored offsets again. If so, a stopping task does not wait for
    /// `poll`, and discards the records that it cannot send at once. Called once, after `start` succeeds.
    fn can_replay(&self) -> bool {
        self.can_poll_ahead()
    }

    /// Whether a read that an earlier `poll` began may still return records. The next `poll` must then continue that
    /// read, and begin no other. Unless the task can replay, the runtime polls until this is false before it pauses or
    /// stops the task, or ends a transaction. Called between polls, and must not block.
    fn has_pending_read(&self) -> bool {
        false
    }

    /// Whether `poll` may be called before the earlier records have been passed to the producer, or their transaction
    /// has been committed. The task must be able to read these records again, and
    /// its `commit` must rely only on the offsets that it is given. Called once, after `start` succeeds.
    fn can_poll_ahead(&self) -> bool {
        false
    }

    /// Queues a repair, whose records later polls return. Called between polls, and must not block. Keep the keys only in
    /// memory, because offsets are stored in the control plane.
    ///
    /// # Errors
    /// If the task cannot accept the repair. The task keeps running.
    fn repair(&mut self, _repair: Repair) -> Result<()> {
        Err(ConnectorError::config("the connector cannot send rows again"))
    }

    /// Releases all resources. Called once, only if `start` succeeded, and never while another call is in progress.
    async fn stop(&mut self);
}

/// Reads the stored source offsets of the task's connector. Implemented by the runtime.
#[async_trait]
pub trait OffsetReader: Send + Sync {
    /// Returns the stored offset for each partition, or `None` for a partition that has no stored offset.
    ///
    /// # Errors
    /// `Retriable` if the offset store is still unreachable after retries.
    async fn offsets(&self, partitions: &[OffsetMap]) -> Result<Vec<Option<OffsetMap>>>;
}

/// The context passed to a source task's `start`.
#[derive(Clone)]
pub struct SourceTaskContext {
    connector: Arc<str>,
    task: u32,
    offsets: Arc<dyn OffsetReader>,
    transactions: Option<TransactionContext>,
    is_exactly_once: bool,
    is_shadow: bool,
    topic_logs: Option<Arc<dyn TopicLogs>>,
    current_run: Arc<dyn Fn() -> Option<u64> + Send + Sync>,
    copy_reports: Option<Arc<dyn CopyReports>>,
    on_created: Arc<dyn Fn(CreatedResource) + Send + Sync>,
    is_commit_requested: Arc<AtomicBool>,
}

impl std::fmt::Debug for SourceTaskContext {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut out = f.debug_struct("SourceTaskContext");
        out.field("connector", &self.connector)
            .field("task", &self.task)
            .finish_non_exhaustive()
    }
}

impl SourceTaskContext {
    /// Creates the context for a task.
    pub fn new(connector: impl Into<Arc<str>>, task: u32, offsets: Arc<dyn OffsetReader>) -> Self {
        Self {
            connector: connector.into(),
            task,
            offsets,
            transactions: None,
            is_exactly_once: false,
            is_shadow: false,
            topic_logs: None,
            current_run: Arc::new(|| None),
            copy_reports: None,
            on_created: Arc::new(|_| {}),
            is_commit_requested: Arc::default(),
        }
    }

    /// Sets the function behind [`current_run`](Self::current_run).
    pub fn with_current_run(mut self, current_run: impl Fn() -> Option<u64> + Send + Sync + 'static) -> Self {
        self.current_run = Arc::new(current_run);
        self
    }

    /// The number of the run in progress, in which the connector catches up and then stops. `None` while the connector
    /// runs continuously. A run can begin or end while the task is running.
    pub fn current_run(&self) -> Option<u64> {
        (self.current_run)()
    }

    /// Sets the provider of [`copy_reports`](Self::copy_reports).
    pub fn with_copy_reports(mut self, reports: Arc<dyn CopyReports>) -> Self {
        self.copy_reports = Some(reports);
        self
    }

    /// The latest report of each running sink of this ordered copy, in the order of their names. A report can be absent
    /// for some seconds, for example after a leader change.
    pub fn copy_reports(&self) -> Vec<CopyReport> {
        let reports = self.copy_reports.as_ref();
        reports.map(|reports| reports.latest()).unwrap_or_default()
    }

    /// Waits until the reports differ from when this method last returned. Cancel-safe. Only one caller may wait at a
    /// time.
    pub async fn copy_reports_changed(&self) {
        match &self.copy_reports {
            Some(reports) => reports.changed().await,
            None => std::future::pending().await,
        }
    }

    /// Sets the function behind [`report_created`](Self::report_created).
    #[doc(hidden)]
    pub fn with_resource_listener(
        mut self,
        listener: impl Fn(CreatedResource) + Send + Sync + 'static,
    ) -> Self {
        self.on_created = Arc::new(listener);
        self
    }

    /// Reports a resource that the task has just created, and that may be dropped when its pipeline ends.
    #[doc(hidden)]
    pub fn report_created(&self, resource: CreatedResource) {
        (self.on_created)(resource);
    }

    /// Asks the runtime to commit offsets once Kafka has acknowledged the records polled so far, including those of the
    /// current poll. It has no effect with exactly-once delivery, where each transaction commits its offsets.
    pub fn request_commit(&self) {
        self.is_commit_requested.store(true, Ordering::Relaxed);
    }

    /// Takes the pending [`request_commit`](Self::request_commit). Called by the runtime.
    pub fn take_commit_request(&self) -> bool {
        self.is_commit_requested.swap(false, Ordering::Relaxed)
    }

    /// Marks the task's records as written in Kafka transactions.
    pub fn with_exactly_once(mut self) -> Self {
        self.is_exactly_once = true;
        self
    }

    /// Whether records are written in Kafka transactions. By default each poll is then a transaction, so small polls
    /// are expensive.
    pub fn is_exactly_once(&self) -> bool {
        self.is_exactly_once
    }

    /// Sets [`is_shadow`](Self::is_shadow).
    #[doc(hidden)]
    pub fn with_shadow(mut self, is_shadow: bool) -> Self {
        self.is_shadow = is_shadow;
        self
    }

    /// Whether the task's records are only compared with those of another instance. The task is then told of no commit
    /// and of no record's outcome, and must leave nothing behind in the external system, even if it is killed.
    #[doc(hidden)]
    pub fn is_shadow(&self) -> bool {
        self.is_shadow
    }

    /// Lets the task keep state in topics of its own.
    pub fn with_topic_logs(mut self, topic_logs: Arc<dyn TopicLogs>) -> Self {
        self.topic_logs = Some(topic_logs);
        self
    }

    /// Opens topics in which the task keeps state. `None` if the task runs without Kafka.
    pub fn topic_logs(&self) -> Option<&Arc<dyn TopicLogs>> {
        self.topic_logs.as_ref()
    }

    /// Lets the task define its own transaction boundaries.
    pub fn with_transactions(mut self, transactions: TransactionContext) -> Self {
        self.transactions = Some(transactions);
        self
    }

    /// The handle for defining transaction boundaries. `None` unless `transaction.boundary=connector` and exactly-once
    /// delivery is enabled on the worker.
    pub fn transactions(&self) -> Option<&TransactionContext> {
        self.transactions.as_ref()
    }

    /// The connector's name.
    pub fn connector(&self) -> &str {
        &self.connector
    }

    /// The zero-based index of the task within its connector.
    pub fn task(&self) -> u32 {
        self.task
    }

    /// Returns the stored offset for one source partition.
    ///
    /// # Errors
    /// See [`OffsetReader::offsets`].
    pub async fn offset(&self, partition: &OffsetMap) -> Result<Option<OffsetMap>> {
        let found = self.offsets.offsets(std::slice::from_ref(partition)).await?;
        Ok(found.into_iter().next().flatten())
    }

    /// Returns the stored offsets for several source partitions, in the same order.
    ///
    /// # Errors
    /// See [`OffsetReader::offsets`].
    pub async fn offsets(&self, partitions: &[OffsetMap]) -> Result<Vec<Option<OffsetMap>>> {
        self.offsets.offsets(partitions).await
    }
}
