//! A source task that runs in the plugin host process. As in Kafka Connect, it is polled only after its previous batch
//! has been sent, unless it is known to replay its records.

mod done;
mod key_changes;
mod replay;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use towpath_connect::source::{RecordFollower, SourceActivity};
use towpath_connect::{
    ConfigMap, ConnectorError, OffsetMap, OffsetValue, Result, SourceRecord, SourceTask, SourceTaskContext,
};
use towpath_plugin_catalog::stages::held_number;

use self::done::DoneRecords;
use self::key_changes::KeyChanges;
use self::replay::{Replay, poll_ahead_setting};
use crate::HostedPlugin;
use crate::failure;
use crate::link::{Frame, Link};
use crate::messages::{End, FromHost, PluginSpec, ToHost};
use crate::records::{PlainRecords, SourceRecordReader};
use crate::stages::messages::PipelineLink;

/// Marks a connector as a source.
pub(crate) struct Source;

pub(crate) struct HostedSourceTask {
    plugin: HostedPlugin,
    /// The link to the task's Java transforms and converters, if any. The task must run in the same JVM as they do.
    pipeline: Option<PipelineLink>,
    running: Option<Running>,
    /// The record outcomes to report to the plugin. `None` if it does not want per-record notifications.
    done: Option<Arc<DoneRecords>>,
}

struct Running {
    link: Link,
    context: SourceTaskContext,
    records: SourceRecordReader,
    plain: PlainRecords,
    key_changes: KeyChanges,
    is_poll_in_flight: bool,
    /// Whether the last `poll` returned before the plugin's own poll did.
    is_blocked: bool,
    /// Whether the offset of the last record says that a snapshot is in progress.
    is_in_snapshot: bool,
    replay: Replay,
    /// The number of records handed to the runtime.
    taken: u64,
    /// The source partitions whose offsets the task has requested and is waiting for.
    asked_offsets: Option<Vec<OffsetMap>>,
    /// Whether the transaction boundaries of the next batch have arrived. If so, the current `poll` must return that
    /// batch.
    is_batch_announced: bool,
    /// The offsets committed in this run, by [`key_of`]. Cached because Debezium rereads its offsets after every
    /// commit.
    committed: HashMap<String, OffsetMap>,
}

impl HostedSourceTask {
    pub(crate) fn new(plugin: HostedPlugin, pipeline: Option<PipelineLink>) -> Self {
        Self {
            plugin,
            pipeline,
            running: None,
            done: None,
        }
    }

    fn running(&mut self) -> Result<&mut Running> {
        self.running
            .as_mut()
            .ok_or_else(|| ConnectorError::bug("a source task was called while it is not running"))
    }

    fn report_done_records(&mut self) {
        if let (Some(done), Some(running)) = (&self.done, &mut self.running) {
            done.send_to(&mut running.link);
        }
    }
}

impl Running {
    /// Returns the next frame that [`Self::handle`] does not consume. Cancel-safe.
    async fn next(&mut self) -> Result<Frame> {
        loop {
            self.answer_question().await?;
            let frame = self.link.next().await.map_err(failure::process_exited)?;
            if let Some(frame) = self.handle(frame) {
                return Ok(frame);
            }
        }
    }

    /// Handles offset requests and transaction boundaries, and returns any other frame.
    fn handle(&mut self, frame: Frame) -> Option<Frame> {
        match frame {
            Frame::Message(FromHost::ReadOffsets { partitions }) => self.asked_offsets = Some(partitions),
            Frame::Message(FromHost::Transactions {
                after_batch,
                after_records,
            }) => {
                self.end_transactions(after_batch, after_records);
                self.is_batch_announced = true;
            }
            frame => return Some(frame),
        }
        None
    }

    async fn answer_question(&mut self) -> Result<()> {
        let Some(partitions) = &self.asked_offsets else {
            return Ok(());
        };
        let known = partitions
            .iter()
            .map(|partition| self.committed.get(&key_of(partition)).cloned());
        let mut offsets: Vec<_> = known.collect();
        if offsets.contains(&None) {
            let stored = self.context.offsets(partitions).await?;
            offsets = offsets
                .into_iter()
                .zip(stored)
                .map(|(known, stored)| known.or(stored))
                .collect();
        }
        self.asked_offsets = None;
        self.link.send(&ToHost::Offsets { offsets });
        Ok(())
    }

    fn end_transactions(&self, after_batch: Vec<End>, after_records: Vec<(usize, End)>) {
        let Some(transactions) = self.context.transactions() else {
            return;
        };
        for end in after_batch {
            transactions.end_after_batch(end.into());
        }
        for (index, end) in after_records {
            transactions.end_after_record(index, end.into());
        }
    }

    fn ask(&mut self) {
        if !self.is_poll_in_flight {
            self.link.send(&ToHost::Poll);
            self.is_poll_in_flight = true;
        }
    }

    fn take(&mut self, frame: Frame) -> Result<Vec<SourceRecord>> {
        self.is_poll_in_flight = false;
        self.is_batch_announced = false;

        let records = match frame {
            Frame::Records(bytes) => self.records.read(bytes)?,
            Frame::Message(FromHost::Records { records }) => {
                let records = records.into_iter().map(|record| self.plain.record(record));
                records.collect::<Result<_>>()?
            }
            Frame::Message(FromHost::Error(thrown)) => return Err(failure::thrown(thrown)),
            Frame::Message(other) => return Err(failure::unexpected(&other)),
        };

        // Do not regroup if the connector defines transaction boundaries, because they refer to its original batches.
        let records = match self.context.transactions() {
            Some(_) => records,
            None => self.key_changes.regroup(records),
        };

        self.is_blocked = false;
        if let Some(last) = records.last() {
            self.is_in_snapshot = last.source_offset.as_ref().is_some_and(is_in_snapshot);
        }
        self.taken += records.len() as u64;

        // Do not poll ahead of placeholders: the JVM still needs the task's objects, which the next poll may reuse.
        let is_held = |source: &SourceRecord| held_number(&source.record).is_some();
        if self.replay == Replay::PollsAhead && !records.iter().any(is_held) {
            self.ask();
        }
        Ok(records)
    }
}

#[async_trait]
impl SourceTask for HostedSourceTask {
    async fn start(&mut self, context: SourceTaskContext, config: &ConfigMap) -> Result<()> {
        let name = format!("{}-{}", context.connector(), context.task());
        if self.pipeline.is_none() {
            self.plugin = self.plugin.for_connector(context.connector(), config);
        }

        let wanted = PluginSpec::new(&self.plugin, &name, config);
        let first = ToHost::StartSourceTask {
            wanted,
            pipeline: self.pipeline.as_ref(),
            defines_transactions: context.transactions().is_some(),
            is_exactly_once: context.is_exactly_once(),
            polls_ahead: poll_ahead_setting(config) == Some(true),
        };

        let link = self.plugin.host.open(&first).await?;
        let mut running = Running {
            link,
            context,
            records: SourceRecordReader::default(),
            plain: PlainRecords::default(),
            key_changes: KeyChanges::default(),
            is_poll_in_flight: false,
            is_blocked: false,
            is_in_snapshot: false,
            replay: Replay::Never,
            taken: 0,
            asked_offsets: None,
            is_batch_announced: false,
            committed: HashMap::new(),
        };

        match running.next().await? {
            Frame::Message(FromHost::Started(started)) => {
                running.replay = Replay::new(&self.plugin.class, config, &started);
                self.done = started.follows_records.then(Arc::default);
                self.running = Some(running);
                Ok(())
            }
            Frame::Message(FromHost::Error(thrown)) => Err(failure::thrown(thrown)),
            other => Err(failure::unexpected(&other)),
        }
    }

    async fn poll(&mut self, max_wait: Duration) -> Result<Vec<SourceRecord>> {
        // With exactly-once, do not report written records during a poll. They are reported together with their commit,
        // between two polls.
        let is_exactly_once = self.running()?.context.is_exactly_once();
        let done = self.done.clone().filter(|_| !is_exactly_once);
        let running = self.running()?;

        let deadline = tokio::time::sleep(max_wait);
        tokio::pin!(deadline);
        loop {
            if let Some(done) = &done {
                done.send_to(&mut running.link);
            }
            running.ask();
            // Answer outside the `select!`, or a slow offset read would be cancelled and restarted on every poll.
            running.answer_question().await?;
            tokio::select! {
                frame = running.link.next() => {
                    if let Some(frame) = running.handle(frame.map_err(failure::process_exited)?) {
                        return running.take(frame);
                    }
                }
                () = more_done(done.as_deref()) => {}
                () = &mut deadline, if !running.is_batch_announced => {
                    running.is_blocked = true;
                    return Ok(Vec::new());
                }
            }
        }
    }

    fn activity(&self) -> SourceActivity {
        match &self.running {
            Some(running) if running.is_in_snapshot => SourceActivity::Busy("taking a snapshot"),
            Some(running) if running.is_blocked => SourceActivity::Blocked,
            _ => SourceActivity::Idle,
        }
    }

    async fn commit(&mut self, durable: &[(Arc<OffsetMap>, OffsetMap)]) -> Result<()> {
        // Report the written and skipped records first, because the commit covers them.
        self.report_done_records();
        let running = self.running()?;
        let durable = durable
            .iter()
            .map(|(partition, offset)| (key_of(partition), offset.clone()));
        running.committed.extend(durable);
        running.link.send(&ToHost::Committed { taken: running.taken });
        Ok(())
    }

    fn follower(&self) -> Option<Arc<dyn RecordFollower>> {
        self.done.clone().map(|done| done as _)
    }

    fn can_replay(&self) -> bool {
        self.running
            .as_ref()
            .is_some_and(|running| running.replay != Replay::Never)
    }

    fn has_pending_read(&self) -> bool {
        let running = self.running.as_ref();
        running.is_some_and(|running| running.is_poll_in_flight)
    }

    fn commits_filtered_offsets(&self) -> bool {
        true
    }

    async fn stop(&mut self) {
        self.report_done_records();
        let Some(mut running) = self.running.take() else {
            return;
        };
        running.link.send(&ToHost::Stop);
        // Discard frames until the task has stopped. A batch can still arrive only if the task can replay it, or if the
        // task has missed the deadline.
        while !matches!(
            running.next().await,
            Ok(Frame::Message(FromHost::Stopped)) | Err(_)
        ) {}
    }
}

/// Whether an offset belongs to a Debezium snapshot that has more records to come. An empty poll does not show this,
/// because Debezium's polls are also empty while it waits for the next table.
fn is_in_snapshot(offset: &OffsetMap) -> bool {
    let is_true = |key| matches!(offset.get(key), Some(OffsetValue::Boolean(true)));
    let is_named = matches!(offset.get("snapshot"), Some(OffsetValue::String(kind)) if ["INITIAL", "BLOCKING"].contains(&&**kind));
    (is_true("snapshot") || is_named) && !is_true("snapshot_completed") && !is_true("last_snapshot_record")
}

async fn more_done(done: Option<&DoneRecords>) {
    match done {
        Some(done) => done.news.notified().await,
        None => std::future::pending().await,
    }
}

/// Returns a key that is equal for equal source partitions, regardless of their key order.
fn key_of(partition: &OffsetMap) -> String {
    format!("{:?}", partition.iter().collect::<BTreeMap<_, _>>())
}
