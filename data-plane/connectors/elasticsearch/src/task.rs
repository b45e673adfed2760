//! The sink task. It batches records into bulks and reports which offsets can be committed.

mod take;
mod versioning;

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use tokio::time::Instant;
use towpath_connect::{
    ConfigMap, ConnectorError, ErrorKind, Finding, FindingKind, Result, Severity, SinkRecord, SinkTask,
    SinkTaskContext, Topic, TopicPartition, TopicPartitionOffsets,
};
use towpath_connector_kit::IgnoredTombstones;
use towpath_connector_kit::change_events::{may_seek_beginning, seek_beginning};
use towpath_search_client::admin::Admin;
use towpath_search_client::client::Client;
use towpath_search_client::config::Batching;
use towpath_search_client::flavour::Flavour;
use tracing::warn;

use crate::added_partitions::AddedPartitions;
use crate::config::{NullValues, Settings};
use crate::deliver::Policy;
use crate::document;
use crate::events::{Events, Output, partition_of};
use crate::history::History;
use crate::naming::Naming;
use crate::prepare::Preparation;
use crate::rejections::RejectionHandler;
use crate::targets::Targets;
use crate::tracker::{Conflicts, Tracker};
use crate::writer::Writer;

/// How long `put` waits for buffer space before it returns a retriable error. Returning lets the runtime stop the task
/// or redeliver the records.
const ROOM_WAIT: Duration = Duration::from_secs(2);
/// The delay before redelivering records that did not fit in the buffer.
const ROOM_RETRY: Duration = Duration::from_millis(10);
/// How long `put` may find no buffer space before that degrades the connector. A shorter wait is ordinary backpressure.
const DEGRADED_AFTER: Duration = Duration::from_secs(10);
/// How often the task checks whether a stall has cleared.
const STALL_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long an asynchronous commit waits for in-flight bulks. Waiting avoids redelivering their records after a stop;
/// the limit keeps an unavailable search engine from blocking the commit.
const COMMIT_WAIT: Duration = Duration::from_secs(1);
/// The idle time after which the task assumes that redelivery after a restart is complete.
const IDLE: Duration = Duration::from_secs(5);

/// The sink task that writes records to Elasticsearch or OpenSearch.
#[derive(Debug)]
pub struct ElasticsearchSinkTask {
    flavour: Flavour,
    started: Option<Started>,
}

#[derive(Debug)]
struct Started {
    context: SinkTaskContext,
    /// Set with `change.events.unwrap`, and then used instead of `naming`, `documents` and `preparation`.
    events: Option<Events>,
    /// Whether a partition without an offset must be read from its first record.
    needs_beginning: bool,
    naming: Naming,
    documents: document::Writer,
    preparation: Preparation,
    writer: Writer,
    tracker: Tracker,
    history: History,
    added: AddedPartitions,
    /// Version conflicts that wait for Kafka to report their topic's partitions.
    conflicts: Vec<Conflicts>,
    /// The topics of change events that have several partitions, so that other tasks may write to the same index.
    shared_topics: BTreeSet<Topic>,
    /// The partitions for which the index has not been searched for IDs with a suffix yet.
    unprobed: BTreeSet<TopicPartition>,
    /// `None` if `behavior.on.null.values` is set.
    tombstones: Option<IgnoredTombstones>,
    /// Whether the targets are indexes, not data streams.
    writes_indexes: bool,
    targets: Targets,
    batching: Batching,
    rejections: RejectionHandler,
    write_method_key: &'static str,
    /// When `put` last received records.
    last_records_at: Instant,
    /// Since when `put` has found no buffer space.
    full_since: Option<Instant>,
}

impl ElasticsearchSinkTask {
    pub(crate) fn new(flavour: Flavour) -> Self {
        Self {
            flavour,
            started: None,
        }
    }

    fn started(&mut self) -> Result<&mut Started> {
        self.started
            .as_mut()
            .ok_or_else(|| ConnectorError::bug("a search engine sink was used before it was started"))
    }
}

#[async_trait]
impl SinkTask for ElasticsearchSinkTask {
    async fn start(&mut self, context: SinkTaskContext, config: &ConfigMap) -> Result<()> {
        // Do not contact the search engine yet. It may be unavailable, and the task waits for it once records arrive.
        let settings = Settings::read(self.flavour, config)?;
        let client = Arc::new(Client::new(&settings.connection)?);
        let policy = Policy::new(&settings, context.clone());
        let admin = Admin::new(Arc::clone(&client), &settings.connection);
        let events = |events| Events::new(events, admin.clone(), &context);
        let applies_deletes =
            settings.events.is_some() || settings.documents.null_values == NullValues::Delete;
        if settings.events.is_none() {
            context.use_lasting_notes();
        }

        self.started = Some(Started {
            needs_beginning: settings.events.as_ref().is_some_and(|events| events.reloads)
                && may_seek_beginning(config),
            events: settings.events.map(events),
            context,
            rejections: policy.rejections.clone(),
            writer: Writer::start(client, policy, settings.batching.clone()),
            history: History::default(),
            added: AddedPartitions::new(applies_deletes),
            conflicts: Vec::new(),
            shared_topics: BTreeSet::new(),
            unprobed: BTreeSet::new(),
            tombstones: IgnoredTombstones::from_config(config),
            writes_indexes: !settings.naming.has_data_streams(),
            naming: settings.naming,
            documents: document::Writer::new(settings.documents),
            preparation: Preparation::new(admin),
            tracker: Tracker::default(),
            targets: Targets::default(),
            batching: settings.batching,
            write_method_key: self.flavour.write_method_key(),
            last_records_at: Instant::now(),
            full_since: None,
        });
        Ok(())
    }

    async fn open(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        let task = self.started()?;
        // Skip the partitions that have a note. Their group offset has merely expired, and the runtime knows what was
        // read.
        let mut new = partitions.to_vec();
        new.retain(|partition| task.needs_beginning && task.context.target_note(partition).is_none());
        if let Some(group) = task.context.consumer_group().filter(|_| !new.is_empty()) {
            seek_beginning(&task.context, &new, &group.committed(&new).await?);
        }
        if let Some(events) = &mut task.events {
            events.open(partitions);
            return task.open_event_topics(partitions).await;
        }

        let has_place_ids = |partition: &&TopicPartition| task.documents.has_place_ids(&partition.topic);
        task.unprobed
            .extend(partitions.iter().filter(has_place_ids).cloned());
        task.open_topics(partitions).await
    }

    async fn put(&mut self, records: &[SinkRecord]) -> Result<()> {
        let task = self.started()?;
        task.writer.check()?;
        task.added.check(&task.context).await?;
        let rewound = task.resolve_conflicts(records.is_empty()).await?;
        let mut records = Cow::Borrowed(records);
        if !rewound.is_empty() {
            records
                .to_mut()
                .retain(|record| !rewound.contains(&partition_of(record)));
        }
        let records = &*records;

        if let Some(events) = &mut task.events {
            events.check_indexes().await;
        }
        if records.is_empty() {
            task.full_since = None;
            return task.report_stall();
        }

        task.last_records_at = Instant::now();
        task.wait_for_room(records.len()).await?;
        task.added.observe(records);
        if let Some(events) = &mut task.events {
            task.added.require_order();
            let mut output = Output {
                writer: &task.writer,
                tracker: &mut task.tracker,
                rejections: &task.rejections,
            };
            return events.put(records, &mut output).await.inspect_err(|error| {
                if error.kind() == ErrorKind::Retriable {
                    task.context.timeout(STALL_POLL_INTERVAL);
                }
            });
        }

        let problems = task.prepare(records).await?;
        task.probe_suffixes(records).await?;
        let stored = task.read_stored(records, &problems).await?;
        task.take(records, &problems, stored)
    }

    async fn pre_commit(&mut self, delivered: &TopicPartitionOffsets) -> Result<TopicPartitionOffsets> {
        let task = self.started()?;
        let wait = if task.batching.synchronous {
            task.batching.flush_timeout
        } else {
            COMMIT_WAIT
        };
        let written = task.writer.flush(Instant::now() + wait).await;
        if !written && task.batching.synchronous {
            warn!("the flush did not finish within `flush.timeout.ms`; committing only the written offsets");
        }
        // The next `put` reports any failure. Offsets written before that failure can be committed now.
        let mut committable = task.tracker.committable(delivered);
        if task.events.is_none() {
            task.confirm_versions(&mut committable).await;
        }
        Ok(committable)
    }

    fn findings(&self) -> Vec<Finding> {
        let Some(task) = &self.started else {
            return Vec::new();
        };
        let events = task.events.as_ref();
        let delay = task.writer.stalls().finding().or_else(|| task.backpressure());
        // Report the index check's finding only while idle. While records are being retried, it would replace the
        // runtime's finding for the `put` error.
        let is_idle = task.last_records_at.elapsed() >= IDLE;
        let delay = delay.or_else(|| events.filter(|_| is_idle)?.check.finding());
        delay
            .into_iter()
            .chain(events.and_then(Events::lost_indexes))
            .chain(task.added.findings())
            .chain(task.tombstones.as_ref().and_then(IgnoredTombstones::finding))
            .collect()
    }

    async fn close(&mut self, partitions: &[TopicPartition]) {
        if let Some(task) = &mut self.started {
            task.tracker.close(partitions);
            task.history.close(partitions);
            task.added.close(partitions);
            if let Some(events) = &mut task.events {
                events.close(partitions);
            }
        }
    }

    async fn stop(&mut self) {
        if let Some(task) = self.started.take() {
            task.writer.stop().await;
        }
    }
}

impl Started {
    /// Returns a backpressure finding while the buffer is full. It replaces the runtime's finding for the errors of
    /// `wait_for_room`, which would report an outage.
    fn backpressure(&self) -> Option<Finding> {
        let severity = if self.full_since?.elapsed() < DEGRADED_AFTER {
            Severity::Notice
        } else {
            Severity::Degraded
        };
        let message = "the search engine is indexing documents more slowly than they arrive";
        let fix = "check the search engine's load, and the network between it and the worker";
        Some(Finding::new(FindingKind::Unavailable, severity, message, fix))
    }

    async fn wait_for_room(&mut self, count: usize) -> Result<()> {
        let began = Instant::now();
        if self.writer.wait_for_room(count, began + ROOM_WAIT).await {
            self.full_since = None;
            return Ok(());
        }
        self.full_since.get_or_insert(began);
        self.writer.check()?;
        self.context.timeout(ROOM_RETRY);
        Err(self.writer.delay_error(format!(
            "the search engine is indexing documents more slowly than they arrive: {}",
            self.writer.describe_usage()
        )))
    }

    /// Returns a `Retriable` error if a bulk has been stalled for some time. While no records arrive, this is the only
    /// way to show the stall in the task status.
    fn report_stall(&self) -> Result<()> {
        let Some(stall) = self.writer.stalls().lasting() else {
            return Ok(());
        };
        self.context.timeout(STALL_POLL_INTERVAL);
        let error = "the search engine is not accepting documents at the moment; retrying";
        Err(ConnectorError::retriable(error).with_source(ConnectorError::external(stall)))
    }
}
