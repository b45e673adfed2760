//! Sink connectors and sink tasks.

mod calls;
mod group;
mod topic_id;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use async_trait::async_trait;

pub use self::calls::{ReportFlusher, SinkCalls};
pub use self::group::{ConsumerGroup, GroupMetadata};
pub use self::topic_id::TopicChange;
use crate::config::ConfigMap;
use crate::config_def::{ConfigWarning, KeyResult};
use crate::connector::ConnectorContext;
use crate::copy::{CopyExtension, CopyReport, CopyReporter, NoExtension};
use crate::error::{ConnectorError, Result};
use crate::finding::Finding;
use crate::record::{SinkPlace, SinkRecord, Topic};
use crate::report::{Outbox, Outgoing, RecordReference, TopicRecord};
use crate::trace::{BatchTrace, SinkTracer};
use crate::verify::TargetReader;

/// A partition of a topic.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[expect(missing_docs, reason = "named as in Kafka")]
pub struct TopicPartition {
    pub topic: Topic,
    pub partition: i32,
}

/// The next offset to consume for each partition, that is, the offset of the last processed record plus one.
pub type TopicPartitionOffsets = BTreeMap<TopicPartition, i64>;

/// A sink connector, which splits its work into tasks. The runtime never calls its methods concurrently.
#[async_trait]
#[doc(alias = "org.apache.kafka.connect.sink.SinkConnector")]
pub trait SinkConnector: Send + Sync {
    /// Starts the connector. Called once, before any other method except `validate`.
    ///
    /// # Errors
    /// After a `Retriable` error, the status shows the error and the runtime starts a new instance after a delay. Any
    /// other error fails the connector.
    async fn start(&mut self, context: ConnectorContext, config: &ConfigMap) -> Result<()>;

    /// Returns the configurations for at most `max_tasks` tasks.
    ///
    /// # Errors
    /// If the work cannot be split at the moment. The runtime retries with backoff.
    async fn task_configs(&mut self, max_tasks: usize) -> Result<Vec<ConfigMap>>;

    /// See [`SourceConnector::validate`](crate::SourceConnector::validate).
    async fn validate(&self, _config: &ConfigMap, _results: &mut Vec<KeyResult>) {}

    /// See [`SourceConnector::validate_with_warnings`](crate::SourceConnector::validate_with_warnings).
    async fn validate_with_warnings(
        &self,
        config: &ConfigMap,
        results: &mut Vec<KeyResult>,
    ) -> Vec<ConfigWarning> {
        self.validate(config, results).await;
        Vec::new()
    }

    /// Validates a request to alter these consumer offsets, where `None` resets an offset. Returns `Ok(true)` if
    /// nothing more needs to be done in the external system.
    ///
    /// # Errors
    /// If an offset is invalid.
    async fn alter_offsets(
        &mut self,
        _config: &ConfigMap,
        _offsets: &[(TopicPartition, Option<i64>)],
    ) -> Result<bool> {
        Ok(false)
    }

    /// Returns a reader for `kcctl verify`, or `None` if the connector has none. Called on an instance that has not been
    /// started.
    ///
    /// # Errors
    /// If the configuration cannot be verified, or the target is unavailable.
    async fn target_reader(&self, _config: &ConfigMap) -> Result<Option<Box<dyn TargetReader>>> {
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
    fn new_task(&self) -> Box<dyn SinkTask>;

    /// The class name of the tasks, used as the value of `task.class`.
    fn task_class(&self) -> &'static str;
}

/// Writes records to an external system. The runtime never calls its methods concurrently. It calls `start` first, then
/// `open`, `put`, `pre_commit` and `close` any number of times, and finally `stop`.
#[async_trait]
#[doc(alias = "org.apache.kafka.connect.sink.SinkTask")]
pub trait SinkTask: Send {
    /// Starts the task. Called once, before partitions are assigned.
    ///
    /// # Errors
    /// After a `Retriable` error, the status shows the error, and the runtime drops this instance and starts a new one
    /// after a delay. Any other error fails the task.
    async fn start(&mut self, context: SinkTaskContext, config: &ConfigMap) -> Result<()>;

    /// Called when these partitions are assigned to the task, before any of their records are delivered.
    ///
    /// # Errors
    /// After a `Retriable` error, `open` is called again with the same partitions. Any other error fails the task.
    async fn open(&mut self, _partitions: &[TopicPartition]) -> Result<()> {
        Ok(())
    }

    /// Delivers a batch of records, in order within each partition. Also called with an empty batch, so that the task
    /// can flush buffered records.
    ///
    /// `Ok` means that the records were accepted, not that they were written: `pre_commit` reports what has been
    /// written. The future is dropped only on a forced stop.
    ///
    /// # Errors
    /// `Retriable` means that none of the batch was accepted, and the same batch is redelivered after a backoff. Any
    /// other error fails the task.
    async fn put(&mut self, records: &[SinkRecord]) -> Result<()>;

    /// Returns the offsets that are safe to commit, because every record before them is durably written. Called
    /// periodically, and before partitions are closed. In the latter case, the task should first flush what it can.
    ///
    /// # Errors
    /// On any error, the commit is skipped and the consumer rewinds to the last committed offsets.
    #[doc(alias = "SinkTask#flush")]
    async fn pre_commit(&mut self, delivered: &TopicPartitionOffsets) -> Result<TopicPartitionOffsets>;

    /// Returns the problems that exist now, such as an endpoint that the task retries in the background. Called about
    /// once a second between the other calls. Must not block.
    fn findings(&self) -> Vec<Finding> {
        Vec::new()
    }

    /// Called when these partitions are revoked from the task, even if `pre_commit` failed.
    async fn close(&mut self, _partitions: &[TopicPartition]) {}

    /// Like [`close`](Self::close), for a task that can fail to close. The runtime calls only this method, and an error
    /// fails the task. Not part of the stable API.
    #[doc(hidden)]
    async fn try_close(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        self.close(partitions).await;
        Ok(())
    }

    /// Returns the rules by which the runtime calls this task: Towpath's or Kafka Connect's. Called once, after `start`
    /// succeeds. Not part of the stable API.
    #[doc(hidden)]
    fn calls(&self) -> SinkCalls {
        SinkCalls::Native
    }

    /// Releases all resources. Called once, and only if `start` succeeded.
    async fn stop(&mut self);
}

/// The requests that a sink task has made since the runtime last collected them.
#[derive(Debug, Default)]
#[expect(missing_docs, reason = "named after the methods of the context")]
pub struct SinkRequests {
    pub commit: bool,
    pub pause: Vec<TopicPartition>,
    pub resume: Vec<TopicPartition>,
    pub seek: TopicPartitionOffsets,
    pub timeout: Option<Duration>,
}

#[derive(Debug, Default)]
struct TargetNotes {
    all: BTreeMap<TopicPartition, String>,
    /// The changed notes that the runtime has not collected yet.
    changed: BTreeMap<TopicPartition, String>,
}

/// The context passed to a sink task's `start`. The runtime applies requests made through it before the next poll.
#[derive(Clone, Debug)]
pub struct SinkTaskContext {
    connector: Arc<str>,
    task: u32,
    /// The pending requests. A std mutex is sufficient, because it is never held across an await.
    requests: Arc<Mutex<SinkRequests>>,
    /// The pending arguments of [`SinkTaskContext::seek_recreated`].
    recreated: Arc<Mutex<TopicPartitionOffsets>>,
    target_notes: Arc<Mutex<TargetNotes>>,
    /// Whether [`SinkTaskContext::keep_copy`] was called.
    keeps_copy: Arc<OnceLock<()>>,
    /// Whether [`SinkTaskContext::use_lasting_notes`] was called.
    has_lasting_notes: Arc<OnceLock<()>>,
    is_paused_by_user: Arc<AtomicBool>,
    has_held_topics: Arc<AtomicBool>,
    outbox: Outbox,
    keeps_reports: bool,
    /// Whether [`SinkTaskContext::use_own_offsets`] was called. The flag is shared by all clones.
    own_offsets: Arc<OnceLock<()>>,
    /// Whether [`SinkTaskContext::accept_large_batches`] was called.
    accepts_large_batches: Arc<OnceLock<()>>,
    is_large_batch: Arc<AtomicBool>,
    mask: fn(&str) -> Cow<'_, str>,
    group: Arc<OnceLock<Arc<dyn ConsumerGroup>>>,
    tracer: Arc<OnceLock<Arc<dyn SinkTracer>>>,
    report_flusher: Arc<OnceLock<Box<dyn ReportFlusher>>>,
    copy_reporter: Option<Arc<dyn CopyReporter>>,
}

impl SinkTaskContext {
    /// Creates the context for a task.
    pub fn new(connector: impl Into<Arc<str>>, task: u32) -> Self {
        Self {
            connector: connector.into(),
            task,
            requests: Arc::default(),
            recreated: Arc::default(),
            target_notes: Arc::default(),
            keeps_copy: Arc::default(),
            has_lasting_notes: Arc::default(),
            is_paused_by_user: Arc::default(),
            has_held_topics: Arc::default(),
            outbox: Outbox::default(),
            keeps_reports: false,
            own_offsets: Arc::default(),
            accepts_large_batches: Arc::default(),
            is_large_batch: Arc::default(),
            mask: |text| Cow::Borrowed(text),
            group: Arc::default(),
            tracer: Arc::default(),
            report_flusher: Arc::default(),
            copy_reporter: None,
        }
    }

    /// Sets whether `errors.tolerance` is `all`. The default is `none`. Called by the runtime.
    pub fn tolerating_errors(mut self, tolerates: bool) -> Self {
        self.outbox = Outbox::tolerating(tolerates);
        self
    }

    /// Sets whether reported records go to the error log or a dead letter topic. Called by the runtime.
    pub fn keeping_reports(mut self, keeps: bool) -> Self {
        self.keeps_reports = keeps;
        self
    }

    /// Sets the function that [`SinkTaskContext::masked`] uses. Called by the runtime.
    pub fn masking_with(mut self, mask: fn(&str) -> Cow<'_, str>) -> Self {
        self.mask = mask;
        self
    }

    /// Sets the receiver of [`SinkTaskContext::report_copy`]. Called by the runtime.
    pub fn with_copy_reporter(mut self, reporter: Arc<dyn CopyReporter>) -> Self {
        self.copy_reporter = Some(reporter);
        self
    }

    /// Publishes the current state of an ordered copy to its source and to clients, replacing the previous report. The
    /// report is sent promptly, even during a `put`. Repeating an unchanged report is cheap.
    pub fn report_copy(&self, report: CopyReport) {
        if let Some(reporter) = &self.copy_reporter {
            reporter.report(report);
        }
    }

    /// Counts rows that the target of an ordered copy has committed. The copy's Kafka records are batches and
    /// heartbeats, so the record rate does not show the throughput.
    pub fn count_copied_rows(&self, rows: u32) {
        if let Some(reporter) = &self.copy_reporter {
            reporter.count_rows(rows);
        }
    }

    /// Masks all secrets known to the worker in `text`. Use this for messages that the sink itself writes somewhere.
    /// Errors and log lines are masked automatically.
    pub fn masked<'t>(&self, text: &'t str) -> Cow<'t, str> {
        (self.mask)(text)
    }

    /// Whether reported records are logged (`errors.log.enable`) or sent to a dead letter topic, rather than only
    /// counted. Kafka Connect gives tasks an errant record reporter only in that case.
    #[doc(alias = "errantRecordReporter")]
    pub fn keeps_reports(&self) -> bool {
        self.keeps_reports
    }

    /// Whether the task can continue after [`SinkTaskContext::report`], that is, whether `errors.tolerance` is `all`.
    pub fn tolerates_errors(&self) -> bool {
        self.outbox.tolerates_errors()
    }

    /// The connector's name.
    pub fn connector(&self) -> &str {
        &self.connector
    }

    /// The zero-based index of the task within its connector.
    pub fn task(&self) -> u32 {
        self.task
    }

    /// The task's consumer group, or `None` during `start`, which runs before the consumer is created.
    pub fn consumer_group(&self) -> Option<&dyn ConsumerGroup> {
        self.group.get().map(|group| &**group)
    }

    /// The ID of an assigned topic, as `TOPIC_ID/CLUSTER_ID`. Store it with any offset that is kept outside Kafka, and
    /// compare it with [`TopicChange::between`].
    ///
    /// The ID is available without a request once `open` is called. It never changes, because the runtime restarts the
    /// task if the topic is recreated. `None` if the brokers report no IDs, as before Kafka 2.8.
    pub fn topic_id(&self, topic: &str) -> Option<String> {
        self.consumer_group()?.topic_id(topic)
    }

    /// Returns the topics of all the connector's tasks: those in `topics`, or those that match `topics.regex` now. `None`
    /// during `start`.
    ///
    /// # Errors
    /// `Retriable` if no broker responds.
    pub async fn subscribed_topics(&self) -> Result<Option<Vec<Topic>>> {
        match self.consumer_group() {
            Some(group) => group.subscribed_topics().await,
            None => Ok(None),
        }
    }

    /// Asks Kafka how many partitions a topic has. `None` if the topic does not exist, and during `start`.
    ///
    /// # Errors
    /// `Retriable` if no broker responds.
    pub async fn partition_count(&self, topic: &str) -> Result<Option<usize>> {
        match self.consumer_group() {
            Some(group) => group.partition_count(topic).await,
            None => Ok(None),
        }
    }

    /// Makes the consumer group available to this context and its clones. Called by the runtime.
    pub fn set_consumer_group(&self, group: Arc<dyn ConsumerGroup>) {
        self.group.get_or_init(|| group);
    }

    /// Enables tracing for this context and its clones. Called by the runtime.
    pub fn set_tracer(&self, tracer: Arc<dyn SinkTracer>) {
        self.tracer.get_or_init(|| tracer);
    }

    /// Returns the traced records among `records`, so that the task can trace the request that writes them. Returns
    /// `None` if there are none. `records` is not iterated unless a traced record is waiting to be written.
    pub fn trace<'a>(&self, records: impl IntoIterator<Item = &'a SinkPlace>) -> Option<Arc<dyn BatchTrace>> {
        self.tracer.get()?.find(&mut records.into_iter())
    }

    /// Ends the `write` spans of the traced records among `records`. Without this call, the spans last until
    /// `pre_commit` confirms the records. If a record was reported before this call, its span keeps the error. This has
    /// no effect on offsets.
    pub fn mark_written<'a>(&self, records: impl IntoIterator<Item = &'a SinkPlace>) {
        if let Some(trace) = self.trace(records) {
            trace.mark_written();
        }
    }

    /// Declares that the task stores offsets in the external system. From then on, `put` is called only after Kafka has
    /// acknowledged all dead letters. So after reporting a record, the task must return a `Retriable` error, and store
    /// an offset past that record only in a later `put`.
    pub fn use_own_offsets(&self) {
        self.own_offsets.get_or_init(|| ());
    }

    /// Whether [`SinkTaskContext::use_own_offsets`] was called. Used by the runtime.
    pub fn has_own_offsets(&self) -> bool {
        self.own_offsets.get().is_some()
    }

    /// Lets batches grow beyond the default of `max.poll.records` while the task has a backlog. Call it in `start`.
    ///
    /// The task must write such a [large batch](Self::is_large_batch) completely, or else return any error without
    /// writing or reporting a record. The runtime discards that error, and delivers the same records in batches of the
    /// default size. Not part of the stable API.
    #[doc(hidden)]
    pub fn accept_large_batches(&self) {
        self.accepts_large_batches.get_or_init(|| ());
    }

    /// Whether [`SinkTaskContext::accept_large_batches`] was called. Used by the runtime.
    #[doc(hidden)]
    pub fn accepts_large_batches(&self) -> bool {
        self.accepts_large_batches.get().is_some()
    }

    /// Whether the batch of the current `put` is larger than the default. Not part of the stable API.
    #[doc(hidden)]
    pub fn is_large_batch(&self) -> bool {
        self.is_large_batch.load(Ordering::Relaxed)
    }

    /// Sets [`SinkTaskContext::is_large_batch`]. Called by the runtime.
    #[doc(hidden)]
    pub fn set_large_batch(&self, is_large: bool) {
        self.is_large_batch.store(is_large, Ordering::Relaxed);
    }

    /// Asks the runtime to commit offsets soon.
    pub fn request_commit(&self) {
        self.with(|requests| requests.commit = true);
    }

    /// Whether the connector is paused or stopping. `put` and `pre_commit` are still called, so a task with a long queue
    /// should check this before it writes more.
    pub fn is_paused_by_user(&self) -> bool {
        self.is_paused_by_user.load(Ordering::Relaxed)
    }

    /// Sets [`SinkTaskContext::is_paused_by_user`]. Called by the runtime.
    pub fn set_paused_by_user(&self, is_paused: bool) {
        self.is_paused_by_user.store(is_paused, Ordering::Relaxed);
    }

    /// Whether changes to some of the connector's topics await a decision of the user, or a repair. A record that depends
    /// on another topic's rows should then keep waiting.
    pub fn has_held_topics(&self) -> bool {
        self.has_held_topics.load(Ordering::Relaxed)
    }

    /// Sets [`SinkTaskContext::has_held_topics`]. Called by the runtime.
    pub fn set_has_held_topics(&self, has_held_topics: bool) {
        self.has_held_topics.store(has_held_topics, Ordering::Relaxed);
    }

    /// Pauses consumption from these partitions until they are resumed.
    pub fn pause(&self, partitions: &[TopicPartition]) {
        self.with(|requests| {
            requests
                .resume
                .retain(|partition| !partitions.contains(partition));
            requests.pause.extend_from_slice(partitions);
        });
    }

    /// Resumes consumption from these partitions.
    pub fn resume(&self, partitions: &[TopicPartition]) {
        self.with(|requests| {
            requests.pause.retain(|partition| !partitions.contains(partition));
            requests.resume.extend_from_slice(partitions);
        });
    }

    /// Moves the consumer to these offsets, forwards or backwards. The records of these partitions are removed from any
    /// batch that awaits redelivery. If Kafka has already deleted the record at an offset, the runtime reports the lost
    /// records.
    #[doc(alias = "SinkTaskContext#offset")]
    pub fn seek(&self, offsets: &TopicPartitionOffsets) {
        self.with(|requests| requests.seek.extend(offsets.iter().map(|(p, o)| (p.clone(), *o))));
    }

    /// Moves the consumer to the beginning of partitions whose `stored` offsets belong to a different [topic
    /// ID](SinkTaskContext::topic_id). Call it in `open`. The runtime reports that the deleted topic may have had
    /// records after those offsets, unless a task saw where that topic ended.
    pub fn seek_recreated(&self, stored: &TopicPartitionOffsets) {
        self.seek(&stored.keys().map(|partition| (partition.clone(), 0)).collect());
        let mut recreated = self.recreated.lock().unwrap_or_else(PoisonError::into_inner);
        recreated.extend(stored.clone());
    }

    /// Takes the offsets that were passed to [`SinkTaskContext::seek_recreated`]. Called by the runtime.
    pub fn take_recreated(&self) -> TopicPartitionOffsets {
        std::mem::take(&mut self.recreated.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Declares that the target is a copy, which needs every record. The runtime then reports a possible loss, such as
    /// a recreated topic, as a gap instead of a notice. Call it in `start`.
    pub fn keep_copy(&self) {
        self.keeps_copy.get_or_init(|| ());
    }

    /// Whether [`SinkTaskContext::keep_copy`] was called.
    pub fn keeps_copy(&self) -> bool {
        self.keeps_copy.get().is_some()
    }

    /// Declares that the task's notes describe its topics' history, which an offset reset does not undo. The notes then
    /// survive a reset, and the note of a topic's partition 0 is available to the tasks of its other partitions too.
    /// Call it in `start`.
    pub fn use_lasting_notes(&self) {
        self.has_lasting_notes.get_or_init(|| ());
    }

    /// Whether [`SinkTaskContext::use_lasting_notes`] was called. Used by the runtime.
    pub fn has_lasting_notes(&self) -> bool {
        self.has_lasting_notes.get().is_some()
    }

    /// Returns the last note that any task has set for this partition. The note is available once `open` is called,
    /// unless the control plane is unavailable.
    pub fn target_note(&self, partition: &TopicPartition) -> Option<String> {
        let notes = self.target_notes.lock().unwrap_or_else(PoisonError::into_inner);
        notes.all.get(partition).cloned()
    }

    /// Stores a note of up to 2 kB about an assigned partition's target, for later tasks to read. The control plane
    /// stores every change, shortly after it stores the task's current gaps. So change the note rarely, and include no
    /// secret. An offset reset deletes the note, unless it is [lasting](Self::use_lasting_notes).
    pub fn set_target_note(&self, partition: &TopicPartition, note: String) {
        let mut notes = self.target_notes.lock().unwrap_or_else(PoisonError::into_inner);
        if notes.all.get(partition) != Some(&note) {
            notes.all.insert(partition.clone(), note.clone());
            notes.changed.insert(partition.clone(), note);
        }
    }

    /// Replaces a partition's note with the stored one. Called by the runtime.
    pub fn restore_target_note(&self, partition: &TopicPartition, note: Option<String>) {
        let mut notes = self.target_notes.lock().unwrap_or_else(PoisonError::into_inner);
        notes.changed.remove(partition);
        notes.all.remove(partition);
        notes.all.extend(note.map(|note| (partition.clone(), note)));
    }

    /// Takes the notes that have changed. Called by the runtime.
    pub fn take_target_notes(&self) -> BTreeMap<TopicPartition, String> {
        std::mem::take(
            &mut self
                .target_notes
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .changed,
        )
    }

    /// Limits the next wait for records, or the next backoff before a batch is redelivered, to `timeout`. Applies only
    /// once.
    pub fn timeout(&self, timeout: Duration) {
        self.with(|requests| requests.timeout = Some(timeout));
    }

    /// Reports an errant record: one that cannot be written although others can. The `errors.*` settings decide whether
    /// it is sent to the dead letter queue (DLQ), is logged, or fails the task.
    ///
    /// After `Ok`, the task continues as if the record had been written. Its offset is committed only after its dead
    /// letter has been written. This method can be called at any time, even after `put` has returned.
    ///
    /// # Errors
    /// If bad records are not tolerated, or the error [breaks the pipeline](crate::ErrorKind::breaks_pipeline). Return
    /// the error from `put` or `pre_commit`. The task fails even if you do not.
    #[doc(alias = "ErrantRecordReporter#report")]
    pub fn report(&self, record: &RecordReference, error: ConnectorError) -> Result<()> {
        self.outbox.report(record, error)
    }

    /// Like [`SinkTaskContext::report`], but fails the task unless a dead letter topic or the error log is enabled.
    /// This matches Java sinks, for which `errors.tolerance=all` alone skips only converter errors, not failed writes.
    ///
    /// # Errors
    /// In the same cases as `report`, and if the record would be skipped silently.
    pub fn report_or_fail(&self, record: &RecordReference, error: ConnectorError) -> Result<()> {
        if self.tolerates_errors() && !self.keeps_reports && !error.kind().breaks_pipeline() {
            return Err(self.outbox.refuse_unrecorded(record, &error));
        }
        self.report(record, error)
    }

    /// Like [`SinkTaskContext::report`], for a record that is skipped because of one of the connector's own settings.
    /// The record is logged, counted and sent to the dead letter topic, if there is one. This never fails the task.
    pub fn leave_out(&self, record: &RecordReference, error: ConnectorError) {
        self.outbox.push(record, error, true);
    }

    /// Writes a record to one of the sink's own topics. Offsets that `pre_commit` returns later are committed only
    /// after Kafka has acknowledged this record.
    pub fn write(&self, record: TopicRecord) {
        self.outbox.write(record);
    }

    /// Takes the error reports and records that the task has queued. Called by the runtime.
    pub fn take_outgoing(&self) -> Outgoing {
        self.outbox.take()
    }

    /// Takes the pending [`SinkTaskContext::timeout`] request and leaves other requests in place. Called by the
    /// runtime.
    pub fn take_timeout(&self) -> Option<Duration> {
        self.with(|requests| requests.timeout.take())
    }

    /// Takes the pending [`SinkTaskContext::seek`] requests for these partitions and leaves other requests in place.
    /// Called by the runtime.
    pub fn take_seeks(&self, partitions: &[TopicPartition]) -> TopicPartitionOffsets {
        self.with(|requests| {
            let taken = partitions
                .iter()
                .filter_map(|partition| requests.seek.remove_entry(partition));
            taken.collect()
        })
    }

    /// Takes all pending requests. Called by the runtime.
    pub fn take_requests(&self) -> SinkRequests {
        self.with(std::mem::take)
    }

    fn with<R>(&self, f: impl FnOnce(&mut SinkRequests) -> R) -> R {
        f(&mut self.requests.lock().unwrap_or_else(PoisonError::into_inner))
    }
}
