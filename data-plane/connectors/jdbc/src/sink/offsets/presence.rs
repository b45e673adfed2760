//! Keeps watching for dropped target tables across an upgrade, an offset reset and a dropped table's return.
//!
//! A partition's [`Note::presence`] is [`UNWATCHED`], or counts how often its table has vanished or
//! returned. An odd count means that the table is missing.

use towpath_connect::{SinkRecord, SinkTaskContext, TopicPartition};
use towpath_connector_kit::change_events;
use towpath_sql_client::database::Database;
use towpath_sql_client::error::DbError;
use towpath_sql_client::table::TableId;

use super::note::Note;
use super::table::{OffsetsTable, Row, Rows};
use super::{Offsets, StoredOffsets, partition_of};
use crate::sink::settings::SinkSettings;
use crate::sink::store::Store;
use crate::sink::{plan, tables};

/// The note of a partition whose records an older worker has written without naming their table.
const UNWATCHED: &str = "unwatched";

impl Offsets {
    pub(super) fn note_if_unwatched(&self, partition: &TopicPartition, row: Option<&Row>) {
        let is_older = row.is_some_and(|row| row.next > 0 && row.topic_id.is_none() && row.tables.is_empty());
        if is_older && self.is_exact_copy && self.context.topic_id(&partition.topic).is_some() {
            Note::update(&self.context, partition, |note| {
                note.presence = UNWATCHED.to_owned();
            });
        }
    }

    pub(super) fn note_watched(&self, partition: &TopicPartition) {
        if self.is_unwatched(partition) {
            Note::update(&self.context, partition, |note| note.presence.clear());
        }
    }

    fn is_unwatched(&self, partition: &TopicPartition) -> bool {
        Note::read(&self.context, partition).presence == UNWATCHED
    }

    /// Reports the missing table of an [`UNWATCHED`] partition. Call it before the record creates the table.
    pub(crate) async fn check_unwatched(
        &mut self,
        store: &mut dyn Store,
        settings: &SinkSettings,
        record: &SinkRecord,
    ) -> Result<(), DbError> {
        let partition = partition_of(record);
        let offset = record.original_offset();
        if record.record.value.is_null() || !self.is_unwatched(&partition) {
            return Ok(());
        }

        if offset > 0 && !change_events::is_truncation(&record.record) {
            let table = plan::table_of(&record.record, store, settings).await?;
            if !tables::find_absent(store, self.database, [table.clone()].into())
                .await?
                .is_empty()
            {
                self.dropped_tables.add(
                    &partition.topic,
                    describe_drop(&table),
                    format!("{table}@{offset}"),
                );
            }
        }

        self.note_watched(&partition);
        Ok(())
    }

    /// Counts each disappearance or return of a table in its partition's note, and resumes watching the tables that
    /// have returned.
    pub(super) fn note_presence(&mut self, survey: &StoredOffsets) {
        for (partition, row) in &survey.rows {
            let Some(position) = self.positions.get_mut(partition) else {
                continue;
            };
            position.tables.extend(&row.tables - &survey.dropped);
            let count = changes(&self.context, partition);
            let is_missing = !row.tables.is_disjoint(&survey.dropped);
            if count % 2 != u64::from(is_missing) {
                Note::update(&self.context, partition, |note| {
                    note.presence = (count + 1).to_string();
                });
            }
        }
    }
}

fn changes(context: &SinkTaskContext, partition: &TopicPartition) -> u64 {
    Note::read(context, partition).presence.parse().unwrap_or(0)
}

pub(super) fn describe_drop(table: &TableId) -> String {
    format!("table \"{table}\" was dropped or renamed in the target, so its earlier rows are missing")
}

/// Returns an ID for this occurrence of a dropped table. All of the task's partitions of a topic give the same ID,
/// which changes with a write or the table's return.
pub(super) fn occurrence(
    context: &SinkTaskContext,
    survey: &StoredOffsets,
    partition: &TopicPartition,
    table: &TableId,
) -> String {
    let rows = survey
        .rows
        .iter()
        .filter(|(other, _)| other.topic == partition.topic);
    let written: i64 = rows.clone().map(|(_, row)| row.next).sum();
    let count: u64 = rows.map(|(other, _)| changes(context, other)).sum();
    format!("{table}@{written}+{count}")
}

/// Copies the stored lists of watched tables into the altered offset rows. A table that is missing now is omitted,
/// because it was dropped in order to be rebuilt.
pub(super) async fn keep_tables(
    store: &mut dyn Store,
    database: Database,
    table: &OffsetsTable,
    altered: &mut Rows,
) -> Result<(), DbError> {
    let stored = table.read_all(store).await?;
    let named = stored.values().flat_map(|row| &row.tables).cloned().collect();
    let dropped = tables::find_absent(store, database, named).await?;
    for (partition, row) in altered {
        row.tables = stored
            .get(partition)
            .map(|stored| &stored.tables - &dropped)
            .unwrap_or_default();
    }
    Ok(())
}
