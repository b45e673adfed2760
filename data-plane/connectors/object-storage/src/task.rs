//! The sink task. It batches records, uploads closed batches, and commits offsets up to the first unstored batch.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use tokio::time::Instant;
use towpath_connect::{
    ConfigMap, ConnectorError, Finding, Result, SinkRecord, SinkTask, SinkTaskContext, TopicPartition,
    TopicPartitionOffsets,
};
use towpath_connector_kit::RecreatedTopics;

use crate::batch::{Batch, Existing, Group};
use crate::expiry::{Beginning, Retentions};
use crate::format::Tombstones;
use crate::keys::Flavour;
use crate::overwrites;
use crate::settings::{Settings, Values};

/// Rows beyond this total spill to temporary files, regardless of the number of partitions and objects.
const MAX_BYTES_IN_MEMORY: usize = 8 << 20;
/// The poll timeout while a closed batch awaits upload. It is short so that the upload does not wait for new records.
const UPLOAD_DELAY: Duration = Duration::from_millis(1);
/// The minimum interval between the offset commits that uploads request. Frequent commits mean that few uploads are
/// repeated after a crash.
const COMMIT_PAUSE: Duration = Duration::from_secs(1);
/// How long one `put` or commit keeps starting uploads. The runtime needs control back to commit, rebalance and stop.
const UPLOAD_TIME_SLICE: Duration = Duration::from_secs(1);
/// How long a commit may spend finishing a partly stored batch, in case the task stops next. This delays rebalances.
const FINISH_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a replayed batch (one that is already in the bucket) waits for its remaining records. The wait is limited
/// because those records may have been deleted from the topic.
const REPLAY_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) struct StorageSinkTask {
    flavour: Flavour,
    running: Option<Running>,
}

struct Running {
    context: SinkTaskContext,
    settings: Settings,
    recreated: RecreatedTopics,
    retentions: Retentions,
    open: BTreeMap<TopicPartition, Batch>,
    closed: VecDeque<(TopicPartition, Batch)>,
    /// Partitions that are past any replay: they have started a batch that is not in the bucket, so lookups can stop.
    caught_up: BTreeSet<TopicPartition>,
    /// Partitions for which the bucket has been searched for signs of a recreated topic.
    probed: BTreeSet<TopicPartition>,
    /// The partition whose new batch must be looked up in the bucket before the task accepts another record.
    unchecked: Option<TopicPartition>,
    /// Delivered records that wait for a failed bucket lookup to be retried. They come from at most one `put`.
    waiting: VecDeque<SinkRecord>,
    /// When [`REPLAY_TIMEOUT`] last restarted: on a record for a replayed batch, or while the store delayed
    /// consumption.
    replay_progress_at: Instant,
    commit_at: Option<Instant>,
    assigned: Vec<TopicPartition>,
    is_paused: bool,
    /// Whether the last upload or lookup failed. If so, only `put` retries, so commits do not wait for the store.
    has_upload_failed: bool,
    /// The offsets to commit after a record has failed the task. The delivered offsets may lie inside a stored batch,
    /// and restarting from there would store part of that batch twice.
    last_commit: Option<TopicPartitionOffsets>,
    /// An error saved for `put` to return, because an error from `pre_commit` would only cause redelivery.
    failure: Option<ConnectorError>,
}

impl StorageSinkTask {
    pub(crate) fn new(flavour: Flavour) -> Self {
        Self {
            flavour,
            running: None,
        }
    }

    fn running(&mut self) -> &mut Running {
        self.running
            .as_mut()
            .expect("a task is started before it is used")
    }
}

#[async_trait]
impl SinkTask for StorageSinkTask {
    async fn start(&mut self, context: SinkTaskContext, config: &ConfigMap) -> Result<()> {
        let values = Values::parse(self.flavour, config)?;
        let settings = Settings::parse(&values)?;
        context.use_lasting_notes();
        self.running = Some(Running {
            context,
            recreated: RecreatedTopics::new(overwrites::destination(&values)),
            retentions: Retentions::default(),
            settings,
            open: BTreeMap::new(),
            closed: VecDeque::new(),
            caught_up: BTreeSet::new(),
            probed: BTreeSet::new(),
            unchecked: None,
            waiting: VecDeque::new(),
            replay_progress_at: Instant::now(),
            commit_at: None,
            assigned: Vec::new(),
            is_paused: false,
            has_upload_failed: false,
            last_commit: None,
            failure: None,
        });
        Ok(())
    }

    async fn open(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        let task = self.running();
        task.assigned.extend_from_slice(partitions);
        for partition in partitions {
            let note = task.context.target_note(partition).unwrap_or_default();
            task.recreated.open(&task.context, partition, &note);
        }
        Ok(())
    }

    async fn put(&mut self, records: &[SinkRecord]) -> Result<()> {
        let task = self.running();
        task.failure.take().map_or(Ok(()), Err)?;
        // The steps before `take` may return a retriable error, in which case all of these records are redelivered.
        task.take_waiting().await?;
        let now = towpath_clock::now_ms();
        task.close_batches(|batch| batch.deadline.is_some_and(|deadline| deadline <= now));
        // Close expired batches here only if the task is idle. A busy task does it at commits, because a backlog of
        // expired records would otherwise become many small objects.
        if records.is_empty() {
            task.close_expired_batches().await;
        }
        task.upload(UPLOAD_TIME_SLICE).await?;
        task.spill().await?;
        task.apply_backpressure();
        task.take(records).await?;
        if !task.closed.is_empty() {
            task.context.timeout(UPLOAD_DELAY);
        }
        if task.commit_at.take_if(|at| *at <= Instant::now()).is_some() {
            task.context.request_commit();
        }
        Ok(())
    }

    async fn pre_commit(&mut self, delivered: &TopicPartitionOffsets) -> Result<TopicPartitionOffsets> {
        let task = self.running();
        if !task.has_upload_failed {
            task.failure = task.upload_for_commit().await.err();
        }
        let mut done = delivered.clone();
        for (partition, first) in task.last_commit.clone().unwrap_or_else(|| task.first_unstored()) {
            if let Some(offset) = done.get_mut(&partition) {
                *offset = first.min(*offset);
            }
        }

        for (partition, _) in done.iter().filter(|(_, offset)| **offset > 0) {
            if let Some(note) = task.recreated.note(&task.context, partition) {
                task.context.set_target_note(partition, note);
            }
        }
        Ok(done)
    }

    fn findings(&self) -> Vec<Finding> {
        let finding = |task: &Running| task.settings.bucket.finding();
        self.running.iter().filter_map(finding).collect()
    }

    async fn close(&mut self, partitions: &[TopicPartition]) {
        let task = self.running();
        task.assigned.retain(|partition| !partitions.contains(partition));
        task.open.retain(|partition, _| !partitions.contains(partition));
        task.closed
            .retain(|(partition, _)| !partitions.contains(partition));
        task.caught_up.retain(|partition| !partitions.contains(partition));
        task.probed.retain(|partition| !partitions.contains(partition));
        task.unchecked.take_if(|partition| partitions.contains(partition));
        task.waiting
            .retain(|record| !partitions.contains(&partition_of(record)));
    }

    async fn stop(&mut self) {
        self.running = None;
    }
}

impl Running {
    /// Accepts all records. If a lookup fails, the remaining records wait for the next `put`, which reports the
    /// failure.
    async fn take(&mut self, records: &[SinkRecord]) -> Result<()> {
        let now = towpath_clock::now_ms();
        for (index, record) in records.iter().enumerate() {
            if self.unchecked.is_some() && self.check_new_batch().await.is_err() {
                self.waiting.extend(records[index..].iter().cloned());
                break;
            }
            if let Err(error) = self.add_or_report(record, now) {
                self.upload_before_failing().await;
                return Err(error);
            }
        }
        Ok(())
    }

    async fn take_waiting(&mut self) -> Result<()> {
        let now = towpath_clock::now_ms();
        loop {
            self.check_new_batch().await?;
            let Some(record) = self.waiting.pop_front() else {
                return Ok(());
            };
            if let Err(error) = self.add_or_report(&record, now) {
                // Put the record back: it was already delivered, and only `waiting` keeps its offset from being
                // committed.
                self.waiting.push_front(record);
                self.upload_before_failing().await;
                return Err(error);
            }
        }
    }

    fn add_or_report(&mut self, record: &SinkRecord, now: i64) -> Result<()> {
        self.add(record, now)
            .or_else(|error| self.context.report_or_fail(&record.reference(), error))
    }

    async fn check_new_batch(&mut self) -> Result<()> {
        let Some(partition) = self.unchecked.clone() else {
            return Ok(());
        };
        let checked = async {
            self.probe_suffix(&partition).await?;
            self.find_replayed_batch(&partition).await
        };
        let checked = checked.await;

        self.has_upload_failed |= checked.is_err();
        self.replay_progress_at = Instant::now();
        checked?;
        self.unchecked = None;
        Ok(())
    }

    /// Gives a partition its topic's suffix if the bucket shows that it needs one, as after the connector was recreated.
    async fn probe_suffix(&mut self, partition: &TopicPartition) -> Result<()> {
        if self.probed.contains(partition)
            || self
                .recreated
                .suffix(&partition.topic, partition.partition)
                .is_some()
        {
            return Ok(());
        }

        // The partition's first batch has one record, which may already have filled it.
        let closed = self.closed.iter_mut().find(|(other, _)| other == partition);
        let batch = self.open.get_mut(partition).or(closed.map(|(_, batch)| batch));
        if let Some(batch) = batch
            && let Some(topic_id) = batch.topic_id.clone()
        {
            let suffix = RecreatedTopics::suffix_for(&topic_id);
            if batch.finds_recreation(&self.settings.bucket, &suffix).await? {
                batch.add_suffix(&suffix);
                self.recreated.mark_recreated(partition, &topic_id);
            }
        }
        self.probed.insert(partition.clone());
        Ok(())
    }

    /// Checks whether the new batch replays one that is already in the bucket. If so, it must end at the same offset.
    async fn find_replayed_batch(&mut self, partition: &TopicPartition) -> Result<()> {
        let Some(batch) = self.open.get_mut(partition) else {
            return Ok(());
        };
        if !batch.find_stored(&self.settings.bucket).await? {
            self.caught_up.insert(partition.clone());
        } else if self.settings.rotation.is_full(batch) {
            self.closed.extend(self.open.remove_entry(partition));
        }
        Ok(())
    }

    /// Adds a record to its batch. A rejected record leaves every batch unchanged.
    fn add(&mut self, record: &SinkRecord, now: i64) -> Result<()> {
        if record.record.value.is_null() && !self.takes_tombstone(record)? {
            return Ok(());
        }

        let Settings {
            encoders,
            naming,
            rotation,
            ..
        } = &mut self.settings;
        let partition = partition_of(record);
        let offset = record.original_offset();
        let (mut name, time) = naming.place(record, now)?;
        if let Some(suffix) = self.recreated.suffix(&partition.topic, partition.partition) {
            name.add_suffix(suffix);
        }

        let batch = self
            .open
            .get(&partition)
            .filter(|batch| !rotation.ends_before(batch, record, &name, time));
        let group = batch.and_then(|batch| batch.groups.get(&name));

        let mut rows = encoders.encode(record, group.map(Group::first_layout))?;
        let is_schema_change = group.is_some_and(|group| !group.accepts(&rows));
        if is_schema_change {
            // Encode without projection, exactly as a task that started at this record would.
            rows = encoders.encode(record, None)?;
        }
        if group.is_none() {
            naming.check(&name)?;
        }

        if batch.is_none() || is_schema_change {
            self.closed.extend(self.open.remove_entry(&partition));
        }
        let batch = self.open.entry(partition.clone()).or_insert_with(|| {
            let beginning = Beginning {
                opened_at: now,
                timestamp: record.record.timestamp,
            };
            let mut batch = Batch::new(name.clone(), offset, time, beginning, rotation);
            let needs_lookup = match rotation.existing {
                Existing::Replace => false,
                // Topic IDs and retentions both come from the group.
                Existing::ReplaceOwn => self.context.consumer_group().is_some(),
                Existing::Keep => true,
            };
            if needs_lookup {
                batch.topic_id = self.context.topic_id(&partition.topic);
                self.unchecked = (!self.caught_up.contains(&partition)).then(|| partition.clone());
            }
            batch
        });

        batch.add(name, offset, &rows);
        batch.ends_with_tombstone = record.record.value.is_null();
        if batch.stored_end.is_some() {
            self.replay_progress_at = Instant::now();
        }
        if rotation.is_full(batch) {
            self.closed.extend(self.open.remove_entry(&partition));
        }
        Ok(())
    }

    fn takes_tombstone(&self, record: &SinkRecord) -> Result<bool> {
        match self.settings.encoders.tombstones {
            Tombstones::Write => Ok(true),
            // Use a `Config` error, which `errors.tolerance` cannot skip, because the user asked for a failure.
            Tombstones::Fail => Err(ConnectorError::config(
                "the value is null; set `behavior.on.null.values` to `ignore` or `write`",
            )),
            Tombstones::Report if self.context.keeps_reports() => {
                let reason =
                    ConnectorError::data("the value is null, and `behavior.on.null.values` is `ignore`");
                self.context.leave_out(&record.reference(), reason);
                Ok(false)
            }
            Tombstones::Report | Tombstones::Ignore => Ok(false),
        }
    }

    /// Closes the batches that are due by the clock. A replayed batch waits for its remaining records instead.
    fn close_batches(&mut self, is_due: impl Fn(&Batch) -> bool) {
        if self.is_paused || self.has_upload_failed {
            self.replay_progress_at = Instant::now();
        }
        let is_replay_over = self.replay_progress_at.elapsed() >= REPLAY_TIMEOUT;
        let due = self.open.extract_if(.., |_, batch| {
            is_due(batch) && (batch.stored_end.is_none() || is_replay_over)
        });
        self.closed.extend(due);
    }

    /// Closes the batches whose first record Kafka has deleted or will soon delete, because no other task could read that
    /// record again. Replayed batches stay open, because they are already in the bucket.
    async fn close_expired_batches(&mut self) {
        let Some(group) = self.context.consumer_group() else {
            return;
        };
        if self.settings.rotation.follows_retention {
            let topics = self
                .open
                .keys()
                .map(|partition| partition.topic.clone())
                .collect();
            self.retentions.refresh(group, topics).await;
        }

        let now = towpath_clock::now_ms();
        let expired = self.open.extract_if(.., |partition, batch| {
            let is_due = batch.first_offset < group.log_start_offset(partition)
                || self.retentions.is_due(&partition.topic, batch.beginning, now);
            batch.is_closed_early = is_due && batch.stored_end.is_none();
            batch.is_closed_early
        });
        self.closed.extend(expired);
    }

    async fn upload_for_commit(&mut self) -> Result<()> {
        self.check_new_batch().await?;
        if self.settings.rotation.on_commit {
            self.close_batches(|_| true);
        }
        self.close_expired_batches().await;
        // Allow extra time to finish a partly stored batch only with clock-based rotation. Without it, the next task
        // simply overwrites that batch's objects.
        let depends_on_clock = self.settings.rotation.depends_on_clock();
        self.upload(if depends_on_clock {
            FINISH_TIMEOUT
        } else {
            UPLOAD_TIME_SLICE
        })
        .await
    }

    /// Uploads closed batches. Starts no new batch after [`UPLOAD_TIME_SLICE`], and stops a partly stored one after
    /// `finish_timeout`.
    async fn upload(&mut self, finish_timeout: Duration) -> Result<()> {
        let Settings { bucket, rotation, .. } = &self.settings;
        let began = Instant::now();
        self.has_upload_failed = false;

        while let Some((_, batch)) = self.closed.front_mut()
            && began.elapsed()
                < if batch.is_partly_stored() {
                    finish_timeout
                } else {
                    UPLOAD_TIME_SLICE
                }
        {
            let uploaded = batch.upload_next(bucket).await;
            self.has_upload_failed = uploaded.is_err();
            uploaded?;
            if !batch.groups.is_empty() {
                continue;
            }

            self.closed.pop_front();
            if !rotation.on_commit {
                self.commit_at.get_or_insert(Instant::now() + COMMIT_PAUSE);
            }
        }
        Ok(())
    }

    /// Uploads the closed batches before a bad record fails the task. Unstored records are redelivered later.
    async fn upload_before_failing(&mut self) {
        self.last_commit = Some(self.first_unstored());
        if self.settings.rotation.existing == Existing::Keep {
            // Upload nothing: a sink without read access to the bucket would add another copy on every restart.
            self.open.clear();
            self.closed.clear();
        }
        while !self.closed.is_empty() && self.upload(UPLOAD_TIME_SLICE).await.is_ok() {}
    }

    fn first_unstored(&self) -> TopicPartitionOffsets {
        let mut offsets = TopicPartitionOffsets::new();
        let closed = self.closed.iter().map(|(partition, batch)| (partition, batch));
        for (partition, batch) in closed.chain(&self.open) {
            offsets.entry(partition.clone()).or_insert(batch.first_offset);
        }
        for record in &self.waiting {
            offsets
                .entry(partition_of(record))
                .or_insert(record.original_offset());
        }
        offsets
    }

    fn apply_backpressure(&mut self) {
        let is_behind = !self.closed.is_empty();
        if is_behind {
            self.context.pause(&self.assigned);
        } else if self.is_paused {
            self.context.resume(&self.assigned);
        }
        self.is_paused = is_behind;
    }

    /// Spills the largest batches first, so that quiet partitions need no temporary file.
    async fn spill(&mut self) -> Result<()> {
        while self
            .open
            .values()
            .map(|batch| batch.bytes_in_memory)
            .sum::<usize>()
            > MAX_BYTES_IN_MEMORY
        {
            let largest = self.open.values_mut().max_by_key(|batch| batch.bytes_in_memory);
            largest.expect("some batch holds these bytes").spill().await?;
        }
        Ok(())
    }
}

fn partition_of(record: &SinkRecord) -> TopicPartition {
    TopicPartition {
        topic: Arc::clone(record.original_topic()),
        partition: record.original_partition(),
    }
}
