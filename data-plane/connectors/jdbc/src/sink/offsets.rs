//! Stores offsets in the database, in the same transaction as the rows, for exactly-once delivery. Each partition's
//! offset row is locked while its records are written, so a zombie task cannot write them again.
//!
//! The database decides where the task continues, also after a failover or restore has undone some of its commits.

pub(super) mod note;
mod position;
mod presence;
mod table;

use std::collections::{BTreeSet, HashMap, HashSet};

use towpath_connect::sink::TopicChange;
use towpath_connect::{
    ConfigMap, Finding, Result, SinkRecord, SinkTaskContext, TopicPartition, TopicPartitionOffsets,
};
use towpath_connector_kit::change_events::TopicGaps;
use towpath_sql_client::database::Database;
use towpath_sql_client::error::{DbError, Remedy};
use towpath_sql_client::stored::FENCED;
use towpath_sql_client::table::TableId;

use super::settings::SinkSettings;
use super::store::Store;
use super::{engines, plan, tables};
use position::{Position, Stored};
use table::{OffsetsTable, Row, Rows, UNWRITTEN};

/// The maximum number of tables watched for one partition, so that their names fit into a MySQL `TEXT`.
const MAX_TABLES: usize = 100;

const MIRROR_FIX: &str = "no row is missing if the mirror has preserved the offsets";

/// The next offset of each partition.
pub(crate) type NextOffsets = HashMap<TopicPartition, i64>;

/// One task's view of the offsets table.
#[derive(Debug)]
pub(crate) struct Offsets {
    database: Database,
    /// `change.events.reload`.
    is_exact_copy: bool,
    context: SinkTaskContext,
    table: OffsetsTable,
    positions: HashMap<TopicPartition, Position>,
    dropped_tables: TopicGaps,
    unconfirmed_mirrors: TopicGaps,
}

/// The result of a survey: the offsets that the database holds.
#[derive(Debug, Default)]
pub(crate) struct StoredOffsets {
    rows: Rows,
    /// The tables that the rows name, but that do not exist.
    dropped: BTreeSet<TableId>,
}

impl StoredOffsets {
    fn differs_from(&self, partition: &TopicPartition, position: &Position) -> bool {
        position.needs_seek(position.stored(self.rows.get(partition)))
            || !position.tables.is_disjoint(&self.dropped)
    }
}

impl Offsets {
    /// Returns `None` if `offsets.table` is not set.
    pub(crate) fn new(settings: &SinkSettings, context: &SinkTaskContext) -> Result<Option<Self>> {
        Ok(
            OffsetsTable::new(settings, context.connector())?.map(|table| Self {
                database: settings.database(),
                is_exact_copy: settings.events.reloads,
                context: context.clone(),
                table,
                positions: HashMap::new(),
                dropped_tables: TopicGaps::default(),
                unconfirmed_mirrors: TopicGaps::default(),
            }),
        )
    }

    /// Ensures that each partition has a row with its topic's ID, and seeks to the stored offsets. `committed` has the
    /// offsets of the consumer group.
    pub(crate) async fn open(
        &mut self,
        store: &mut dyn Store,
        partitions: &[TopicPartition],
        committed: &TopicPartitionOffsets,
    ) -> Result<(), DbError> {
        self.table.prepare(store).await?;
        let rows = unfenced(self.table.read_all(store).await?)?;
        let mut completed = Rows::new();
        for partition in partitions {
            let row = rows.get(partition);
            let offset = committed.get(partition).filter(|offset| **offset > 0);
            let mut position = Position {
                topic_id: self.context.topic_id(&partition.topic),
                // An exact copy trusts an offset from another cluster only if the group has an offset too. It tolerates
                // a replay, and so need not risk skipping the records of a rebuilt cluster.
                follows_mirror: offset.is_some() || !self.is_exact_copy,
                tables: row.map(|row| row.tables.clone()).unwrap_or_default(),
                ..Position::default()
            };
            position.expected = position.stored(row);
            self.note_if_unwatched(partition, row);

            let mut has_id = row.is_some_and(|row| row.topic_id.is_some());
            let mut topic_id = position.topic_id.clone();
            let is_moved = row.and_then(|row| position.topic_change(row)) == Some(TopicChange::OtherCluster);
            match (position.expected, offset) {
                (Stored::UpTo(next), _) if is_moved => {
                    has_id = !self.confirm_mirror(partition, next, offset);
                    seek(&self.context, partition, &position);
                }
                (Stored::Nothing, None) => {}
                // Continue at the group's offset: `offsets.table` may have been added to a running connector, and a
                // replay would duplicate its rows. The offset row stays without a topic ID, so that the next assignment
                // decides the same. This does not apply to a row that has an ID: it predates the group's offset, so the
                // target has lost the records in between.
                (Stored::Nothing, Some(offset)) if !has_id && (!self.is_exact_copy || row.is_some()) => {
                    tracing::warn!(
                        topic = %partition.topic, partition = partition.partition, offset,
                        "the offsets table has no offset, so the task continues at the consumer group's; if the target \
                         was restored, reset the connector's offsets"
                    );
                    topic_id = None;
                }
                // The group has the stored offset, and it would have none for a recreated topic, so the topic was
                // restored with the same offsets. Continue there, except in an exact copy, which tolerates a replay and
                // so need not risk that the offsets are equal by chance.
                (Stored::DeletedTopic(next), Some(offset)) if next == *offset && !self.is_exact_copy => {
                    tracing::warn!(
                        topic = %partition.topic, partition = partition.partition, offset,
                        "the topic has another ID, but the consumer group has the stored offset; continuing there, as in a mirror"
                    );
                    position.expected = Stored::UpTo(next);
                    has_id = false;
                    seek(&self.context, partition, &position);
                }
                (Stored::DeletedTopic(_), Some(offset)) => {
                    seek(&self.context, partition, &position);
                    // The group has read the new topic, so the target was restored. The next check reports that loss.
                    position.expected = Stored::UpTo(*offset);
                }
                _ => seek(&self.context, partition, &position),
            }

            if row.is_none() || (!has_id && topic_id.is_some()) {
                let next = row.map_or(UNWRITTEN, |row| row.next);
                let tables = position.tables.clone();
                completed.insert(
                    partition.clone(),
                    Row {
                        next,
                        topic_id,
                        tables,
                    },
                );
            }

            // From here on, trust another cluster's offsets only if this row came from another cluster. A later restore
            // can bring back such a row, and the group's offset could not confirm it.
            position.follows_mirror &= is_moved;
            self.positions.insert(partition.clone(), position);
        }

        self.table.write_if_unchanged(store, &completed, &rows).await
    }

    /// Returns whether the group's offset confirms that `next`, an offset from another cluster, is also valid in this
    /// one. If not, reports that rows may be missing. The group's offset can be ahead by one transaction marker.
    fn confirm_mirror(&mut self, partition: &TopicPartition, next: i64, committed: Option<&i64>) -> bool {
        let is_confirmed = next == 0 || committed.is_some_and(|offset| (next..=next + 1).contains(offset));
        if !is_confirmed {
            let description = format!(
                "partition {} continues at offset {next}, which is from another Kafka cluster and differs from the \
                 consumer group's, so rows may be missing",
                partition.partition
            );
            let occurrence = self.context.topic_id(&partition.topic).unwrap_or_default();
            self.unconfirmed_mirrors
                .add(&partition.topic, description, occurrence);
        }
        is_confirmed
    }

    pub(crate) fn close(&mut self, partitions: &[TopicPartition]) {
        for partition in partitions {
            self.positions.remove(partition);
        }
    }

    pub(crate) fn has_partitions(&self) -> bool {
        !self.positions.is_empty()
    }

    /// Creates the table again if a restore has removed it.
    pub(crate) async fn prepare(&mut self, store: &mut dyn Store) -> Result<(), DbError> {
        self.table.prepare(store).await
    }

    /// Reads what the database holds. It writes nothing, because it also runs while the connector is paused, for example
    /// during a restore.
    pub(crate) async fn survey(&mut self, store: &mut dyn Store) -> Result<StoredOffsets, DbError> {
        if !self.table.inspect(store).await? {
            return Ok(StoredOffsets::default());
        }
        let mut rows = self.table.read_all(store).await?;
        rows.retain(|partition, _| self.positions.contains_key(partition));
        self.survey_rows(store, rows).await
    }

    async fn survey_rows(&mut self, store: &mut dyn Store, rows: Rows) -> Result<StoredOffsets, DbError> {
        let named = rows.values().flat_map(|row| &row.tables).cloned().collect();
        let dropped = tables::find_absent(store, self.database, named).await?;
        let survey = StoredOffsets { rows, dropped };
        self.note_presence(&survey);
        Ok(survey)
    }

    /// Whether [`Self::adopt`] would seek or find a newly dropped table.
    pub(crate) fn differs_from(&self, survey: &StoredOffsets) -> bool {
        self.positions
            .iter()
            .any(|(partition, position)| survey.differs_from(partition, position))
    }

    /// Whether a survey would find no difference in the partitions that share a topic or a table with the records. No
    /// transaction may be open.
    pub(crate) async fn is_intact_for(
        &mut self,
        store: &mut dyn Store,
        settings: &SinkSettings,
        records: &[SinkRecord],
    ) -> Result<bool, DbError> {
        let mut topics = HashSet::new();
        let mut names = HashSet::new();
        let mut related = BTreeSet::new();
        for record in records {
            topics.insert(record.original_topic());
            names.extend(plan::named_table(&record.record, settings).map(|table| table.name));
        }

        for (partition, position) in &self.positions {
            if topics.contains(&partition.topic)
                || position.tables.iter().any(|table| names.contains(&table.name))
            {
                related.insert(partition.clone());
            }
        }

        let survey = match self.table.read(store, &related, "").await {
            Ok(rows) => self.survey_rows(store, rows).await?,
            Err(error) if error.remedy() == Remedy::Reconnect => return Err(error),
            // A restore may have removed the offsets table or some of its columns.
            Err(_) => return Ok(false),
        };
        let differs = |partition| survey.differs_from(partition, &self.positions[partition]);
        Ok(survey.dropped.is_empty() && !related.iter().any(differs))
    }

    /// Continues from the offsets that the database holds, and returns the partitions that need a seek to get there.
    pub(crate) fn adopt(&mut self, survey: &StoredOffsets) -> Vec<TopicPartition> {
        let mut moved = Vec::new();
        for (partition, position) in &mut self.positions {
            let topic = &partition.topic;
            let row = survey.rows.get(partition);
            position.tables = row.map(|row| &row.tables - &survey.dropped).unwrap_or_default();
            if let Some(row) = row
                && let Some(table) = row.tables.intersection(&survey.dropped).next()
            {
                let occurrence = presence::occurrence(&self.context, survey, partition, table);
                self.dropped_tables
                    .add(topic, presence::describe_drop(table), occurrence);
            }

            let stored = position.stored(row);
            if position.needs_seek(stored) {
                tracing::warn!(
                    %topic, partition = partition.partition, expected = ?position.expected, ?stored,
                    "the target's offset has changed, as after a failover or restore; continuing from there"
                );
                position.expected = stored;
                position.is_rewound = true;
                position.processed = 0;
                seek(&self.context, partition, position);
                moved.push(partition.clone());
            }
        }
        moved
    }

    /// Locks the offset rows of the records' partitions. Returns the stored offsets that are ahead of this task's,
    /// because another task wrote them or because the acknowledgement of this task's own commit was lost. Returns `None`
    /// if the task has to seek before it writes.
    pub(crate) async fn lock(
        &self,
        store: &mut dyn Store,
        records: &[SinkRecord],
    ) -> Result<Option<NextOffsets>, DbError> {
        let lock = match self.database {
            // SQLite already locks the whole file.
            Database::Sqlite => "",
            Database::MySql | Database::Postgres => " FOR UPDATE",
        };
        self.read_advanced(store, records, lock).await
    }

    /// Like [`Self::lock`], but takes no row lock, which could deadlock with a writer that waits for a locked table.
    pub(crate) async fn peek(
        &self,
        store: &mut dyn Store,
        records: &[SinkRecord],
    ) -> Result<NextOffsets, DbError> {
        let advanced = self.read_advanced(store, records, "").await?;
        advanced.ok_or_else(|| DbError::Busy("the target has lost commits".into()))
    }

    async fn read_advanced(
        &self,
        store: &mut dyn Store,
        records: &[SinkRecord],
        lock: &str,
    ) -> Result<Option<NextOffsets>, DbError> {
        // Sort the partitions, so that all tasks lock their rows in the same order.
        let partitions: BTreeSet<_> = runs(records).map(|run| partition_of(&run[0])).collect();
        let rows = self.table.read(store, &partitions, lock).await?;

        let mut advanced = NextOffsets::new();
        let unopened = Position::default();
        for partition in partitions {
            let position = self.positions.get(&partition).unwrap_or(&unopened);
            let stored = position.stored(rows.get(&partition));
            if position.needs_seek(stored) {
                return Ok(None);
            }
            // Skip records only if the stored offset has changed. Without topic IDs, records below an unchanged offset
            // may be from a recreated topic.
            if let Stored::UpTo(next) = stored
                && stored != position.expected
            {
                advanced.insert(partition, next);
            }
        }
        Ok(Some(advanced))
    }

    /// Adds a table to the row of the record's partition, at the next commit.
    pub(crate) fn watch(&mut self, record: &SinkRecord, table: &TableId) {
        let tables = &mut self.positions.entry(partition_of(record)).or_default().tables;
        if tables.len() < MAX_TABLES && !tables.contains(table) {
            tables.insert(table.clone());
            self.note_watched(&partition_of(record));
        }
    }

    /// Stores the offsets after `records`, and commits the transaction. `advanced` is the result of [`Self::lock`].
    pub(crate) async fn commit(
        &mut self,
        store: &mut dyn Store,
        records: &[SinkRecord],
        advanced: &NextOffsets,
    ) -> Result<(), DbError> {
        let own = ends(records, &NextOffsets::new());
        let mut rows = Rows::new();
        for (partition, end) in &own {
            let position = self.positions.entry(partition.clone()).or_default();
            let row = Row {
                next: *advanced.get(partition).map_or(end, |other| other.max(end)),
                topic_id: position.topic_id.clone(),
                tables: position.tables.clone(),
            };
            rows.insert(partition.clone(), row);
        }

        self.table.write_and_commit(store, &rows).await?;

        for run in runs(records) {
            let partition = partition_of(&run[0]);
            let end = own[&partition];
            let position = self.positions.entry(partition).or_default();
            if position.is_unwritten() {
                position.first = run[0].original_offset();
            }
            // A stored offset beyond this batch stays ahead, so the next batches skip their written records too.
            position.expected = Stored::UpTo(end);
            position.is_rewound = false;
        }
        Ok(())
    }

    /// Notes the offsets before which every record was written, filtered or rejected.
    pub(crate) fn note_processed(&mut self, offsets: &TopicPartitionOffsets) {
        for (partition, offset) in offsets {
            if let Some(position) = self.positions.get_mut(partition) {
                position.processed = *offset;
            }
        }
    }

    /// The processed offsets of the partitions whose last records never reached the task, as after a filter.
    pub(crate) fn skipped(&self) -> TopicPartitionOffsets {
        let ahead = self
            .positions
            .iter()
            .filter(|(_, position)| position.processed > position.resume_at(position.expected));
        ahead
            .map(|(partition, position)| (partition.clone(), position.processed))
            .collect()
    }

    /// Stores offsets from [`Self::skipped`], so that the expiry of the skipped records does not look like a loss.
    /// Their dead letters must already be in Kafka. If the target was restored, the offset row is left unchanged.
    pub(crate) async fn store_skipped(
        &mut self,
        store: &mut dyn Store,
        skipped: &TopicPartitionOffsets,
    ) -> Result<(), DbError> {
        if skipped.is_empty() {
            return Ok(());
        }

        let rows = self.table.read_all(store).await?;
        let mut advanced = Rows::new();
        for (partition, &next) in skipped {
            let (Some(position), Some(row)) = (self.positions.get(partition), rows.get(partition)) else {
                continue;
            };
            let stored = position.stored(Some(row));
            if !position.needs_seek(stored) && position.resume_at(stored) < next {
                let topic_id = position.topic_id.clone();
                let tables = position.tables.clone();
                advanced.insert(
                    partition.clone(),
                    Row {
                        next,
                        topic_id,
                        tables,
                    },
                );
            }
        }

        self.table.write_if_unchanged(store, &advanced, &rows).await?;
        for (partition, row) in advanced {
            let position = self.positions.entry(partition).or_default();
            if position.is_unwritten() {
                position.first = row.next;
            }
            position.expected = Stored::UpTo(row.next);
            position.is_rewound = false;
        }
        Ok(())
    }

    pub(crate) fn findings(&self) -> impl Iterator<Item = Finding> {
        self.dropped_tables
            .finding("dropped-table", "")
            .into_iter()
            .chain(self.unconfirmed_mirrors.finding("other-cluster", MIRROR_FIX))
            .chain(self.table.finding())
    }
}

fn unfenced(rows: Rows) -> Result<Rows, DbError> {
    if rows.values().any(|row| row.next == FENCED) {
        let problem = "an ordered copy has taken over this sink's tables; restore the configuration with `copy.ordered`, \
                       or to copy them again with a topic per table, drop them and reset the offsets of both connectors";
        return Err(DbError::Setting(problem.to_owned()));
    }
    Ok(rows)
}

fn seek(context: &SinkTaskContext, partition: &TopicPartition, position: &Position) {
    let at = |offset| TopicPartitionOffsets::from([(partition.clone(), offset)]);
    match position.expected {
        Stored::Nothing => context.seek(&at(position.first)),
        Stored::DeletedTopic(next) => context.seek_recreated(&at(next)),
        Stored::UpTo(next) => context.seek(&at(next)),
    }
}

pub(crate) fn partition_of(record: &SinkRecord) -> TopicPartition {
    TopicPartition {
        topic: record.original_topic().clone(),
        partition: record.original_partition(),
    }
}

/// Splits records into non-empty runs of one partition.
pub(crate) fn runs(records: &[SinkRecord]) -> impl Iterator<Item = &[SinkRecord]> {
    records.chunk_by(|one, other| {
        one.original_partition() == other.original_partition()
            && one.original_topic() == other.original_topic()
    })
}

/// Whether the record was already written, according to the result of [`Offsets::lock`].
pub(crate) fn is_written(written: &NextOffsets, record: &SinkRecord) -> bool {
    !written.is_empty()
        && written
            .get(&partition_of(record))
            .is_some_and(|next| record.original_offset() < *next)
}

/// Returns the offset after the last record of each partition.
pub(crate) fn ends(records: &[SinkRecord], written: &NextOffsets) -> NextOffsets {
    let mut ends = written.clone();
    for last in runs(records).filter_map(<[SinkRecord]>::last) {
        let next = last.original_offset() + 1;
        let end = ends.entry(partition_of(last)).or_insert(next);
        *end = next.max(*end);
    }
    ends
}

/// Applies a user's change of the consumer group offsets to the offsets table. The new offsets refer to the current
/// topics, whatever their IDs.
///
/// A reset lists the partitions for which the group has offsets, so it looks like any other removal unless that list is
/// empty. An empty list deletes all of the connector's rows, including those of deleted topics.
pub(crate) async fn alter(
    settings: &SinkSettings,
    config: &ConfigMap,
    offsets: &[(TopicPartition, Option<i64>)],
) -> Result<()> {
    let Some(mut table) = OffsetsTable::new(settings, config.get("name").unwrap_or_default())? else {
        return Ok(());
    };

    let mut rows = Rows::new();
    for (partition, offset) in offsets {
        let row = Row {
            next: offset.unwrap_or(UNWRITTEN),
            topic_id: None,
            tables: BTreeSet::new(),
        };
        rows.insert(partition.clone(), row);
    }

    let attempt = "could not change the offsets in the table that `offsets.table` names";
    let altered = async {
        let mut store = engines::open(settings).await?;
        table.prepare(store.as_mut()).await?;
        if table
            .read_all(store.as_mut())
            .await?
            .values()
            .any(|row| row.next == FENCED)
        {
            table.delete_fenced(store.as_mut()).await?;
        }

        presence::keep_tables(store.as_mut(), settings.database(), &table, &mut rows).await?;
        let stored = if rows.is_empty() {
            table.delete_all(store.as_mut()).await
        } else {
            table.write(store.as_mut(), &rows).await
        };
        store.close().await;
        stored
    };
    altered.await.map_err(|error| error.during(attempt))
}
