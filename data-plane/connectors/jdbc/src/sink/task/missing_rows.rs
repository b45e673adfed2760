//! Reports the updates that were skipped because they omit an unchanged large value and the table lacks their row.
//!
//! That is usually harmless: a replayed update precedes its row's delete, and an update during a backfill precedes its
//! row's snapshot event. So the task remembers the keys, and clears the loss once each has had a delete or a full row.
//!
//! A repair clears a partition's gap whichever task has reported it. Rows whose keys this task does not know are
//! therefore reported with another cause, which no task clears. The partition's [`Note`] reveals an earlier task's rows.

use std::collections::{BTreeMap, HashMap, HashSet};

use towpath_connect::{
    Finding, FindingKind, Gap, GapScope, Severity, SinkRecord, SinkTaskContext, TopicPartition,
};
use towpath_sql_client::table::TableId;

use crate::sink::cell::EncodedKey;
use crate::sink::offsets::note::Note;
use crate::sink::offsets::partition_of;
use crate::sink::store::{Action, Part, Step};

const KNOWN_KEYS: &str = "missing-rows";
const UNKNOWN_KEYS: &str = "untracked-missing-rows";
const FIX: &str = "backfill the table. `REPLICA IDENTITY FULL` on the source table prevents this";

/// The limit on a task's remembered keys, which is enough for about 200,000 integers.
const MAX_KEY_BYTES: usize = 16 << 20;
/// The maximum number of tables that a message names.
const MAX_NAMED: usize = 3;

#[derive(Debug)]
pub(super) struct MissingRows {
    context: SinkTaskContext,
    /// Identifies this run of the task in the notes.
    run_id: String,
    /// Entries outlive a revocation, because a rebalance often returns the partition.
    partitions: BTreeMap<TopicPartition, PartitionRows>,
    key_bytes: usize,
}

#[derive(Debug, Default)]
struct PartitionRows {
    /// The keys of the missing rows. No set is empty.
    keys: HashMap<TableId, HashSet<EncodedKey>>,
    /// The latest update that added to `keys`. The loss is repaired if this is set and `keys` is empty.
    known: Option<Skip>,
    /// The latest update at which the task noticed rows that are not in `keys`.
    unknown: Option<Skip>,
}

/// A skipped update. Its offset is the gap's occurrence, so another missing row reopens an acknowledged loss.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Skip {
    table: TableId,
    offset: i64,
}

/// A row that a record of the transaction refers to.
#[derive(Debug)]
pub(super) struct RowChange {
    /// The record's index.
    pub(super) record: usize,
    table: TableId,
    /// `None` for a truncation, which affects all rows.
    key: Option<EncodedKey>,
}

impl RowChange {
    fn new(step: &Step, row: usize) -> Self {
        Self {
            record: step.records[row],
            table: step.target.table.clone(),
            key: (step.action != Action::Truncate).then(|| step.key_of(row)),
        }
    }
}

impl MissingRows {
    pub(super) fn new(context: SinkTaskContext) -> Self {
        Self {
            run_id: format!("{}@{}", context.task(), towpath_clock::now_ms()),
            context,
            partitions: BTreeMap::new(),
            key_bytes: 0,
        }
    }

    /// Returns the deletes, truncations and full rows of the tables that lack a row. With `may_skip`, that includes the
    /// tables that these steps may find to lack one.
    pub(super) fn replacements(&self, steps: &[Step], may_skip: bool) -> Vec<RowChange> {
        if self.key_bytes == 0 && !may_skip {
            return Vec::new();
        }

        let patches = steps
            .iter()
            .filter(|step| may_skip && step.action == Action::Patch);
        let incomplete = self.partitions.values().flat_map(|rows| rows.keys.keys());
        let tables: HashSet<_> = patches.map(|step| &step.target.table).chain(incomplete).collect();

        let replacing = steps.iter().filter(|step| {
            matches!(step.action, Action::Upsert | Action::Delete | Action::Truncate)
                && tables.contains(&step.target.table)
        });
        replacing
            .flat_map(|step| (0..step.len()).map(|row| RowChange::new(step, row)))
            .collect()
    }

    /// Remembers the `skipped` updates that no later record of the transaction replaces, and removes the `replacements`
    /// that precede a skipped update of their row. Call it before the commit. Returns whether there is a new loss.
    pub(super) fn add(
        &mut self,
        records: &[SinkRecord],
        skipped: &[Part],
        replacements: &mut Vec<RowChange>,
    ) -> bool {
        if skipped.is_empty() {
            return false;
        }

        let row_of = |change: &RowChange| {
            let partition = partition_of(&records[change.record]);
            (partition, change.table.clone(), change.key.clone())
        };
        let mut last_replacements = HashMap::new();
        for change in &*replacements {
            let last = last_replacements.entry(row_of(change)).or_default();
            *last = change.record.max(*last);
        }

        let mut missing: Vec<_> = skipped
            .iter()
            .map(|part| RowChange::new(&part.step, part.rows.start))
            .collect();
        missing.retain(|update| {
            let row = row_of(update);
            let all_rows = (row.0.clone(), row.1.clone(), None);
            let last = last_replacements.get(&row).max(last_replacements.get(&all_rows));
            last < Some(&update.record)
        });

        let before = self.occurrences();
        for update in &missing {
            self.remember(&records[update.record], update);
        }

        // A truncation must clear the earlier keys, but not those that were just added.
        let still_missing: HashSet<_> = missing.iter().map(row_of).collect();
        for truncation in replacements
            .extract_if(.., |change| change.key.is_none())
            .collect::<Vec<_>>()
        {
            let rows = self.partitions.get(&partition_of(&records[truncation.record]));
            let keys = rows.and_then(|rows| rows.keys.get(&truncation.table));
            replacements.extend(keys.into_iter().flatten().map(|key| RowChange {
                record: truncation.record,
                table: truncation.table.clone(),
                key: Some(key.clone()),
            }));
        }
        replacements.retain(|change| !still_missing.contains(&row_of(change)));

        self.occurrences() != before
    }

    fn occurrences(&self) -> Vec<[Option<Skip>; 2]> {
        let partitions = self.partitions.values();
        partitions
            .map(|rows| [rows.known.clone(), rows.unknown.clone()])
            .collect()
    }

    fn remember(&mut self, record: &SinkRecord, update: &RowChange) {
        let Some(key) = &update.key else {
            return;
        };
        let partition = partition_of(record);
        let rows = self.partitions.entry(partition.clone()).or_default();
        let skip = Skip {
            table: update.table.clone(),
            offset: record.original_offset(),
        };

        // Take over the partition's gap. Report what it has stood for with the other cause, so that no repair clears that.
        let owner = Note::read(&self.context, &partition).missing_rows;
        if owner != self.run_id {
            if !owner.is_empty() || !rows.keys.is_empty() {
                rows.unknown = Some(skip.clone());
            }
            self.key_bytes -= rows
                .keys
                .drain()
                .flat_map(|(_, keys)| keys)
                .map(|key| size(&key))
                .sum::<usize>();
            rows.known = None;
        }

        if rows
            .keys
            .get(&update.table)
            .is_some_and(|keys| keys.contains(key))
        {
            return;
        }
        if self.key_bytes + size(key) > MAX_KEY_BYTES {
            rows.unknown = Some(skip);
            return;
        }

        self.key_bytes += size(key);
        rows.keys
            .entry(update.table.clone())
            .or_default()
            .insert(key.clone());
        rows.known = Some(skip);
        Note::update(&self.context, &partition, |note| {
            note.missing_rows.clone_from(&self.run_id);
        });
    }

    /// Forgets the keys of committed `replacements`. One counts only in the partition of the skipped update, because
    /// another partition's record may be older than the update.
    pub(super) fn remove(&mut self, records: &[SinkRecord], replacements: &[RowChange]) {
        for change in replacements {
            let partition = partition_of(&records[change.record]);
            let Some(rows) = self.partitions.get_mut(&partition) else {
                continue;
            };
            let Some(keys) = rows.keys.get_mut(&change.table) else {
                continue;
            };

            self.key_bytes -= match &change.key {
                Some(key) => keys.take(key).map_or(0, |key| size(&key)),
                None => keys.drain().map(|key| size(&key)).sum(),
            };
            if keys.is_empty() {
                rows.keys.remove(&change.table);
            }
            if !rows.keys.is_empty() {
                continue;
            }

            if Note::read(&self.context, &partition).missing_rows == self.run_id {
                Note::update(&self.context, &partition, |note| note.missing_rows.clear());
            } else {
                // Another task has had the partition meanwhile, so the gap is no longer this task's to clear.
                rows.known = None;
            }
        }
    }

    pub(super) fn findings(&self) -> impl Iterator<Item = Finding> {
        let mut unknown = Vec::new();
        let mut outstanding = Vec::new();
        let mut repaired = Vec::new();
        for (partition, rows) in &self.partitions {
            unknown.extend(rows.unknown.as_ref().map(|skip| (partition, skip)));
            match &rows.known {
                Some(skip) if rows.keys.is_empty() => repaired.push(gap(partition, skip)),
                Some(skip) => outstanding.push((partition, skip)),
                None => {}
            }
        }

        let unknown = loss(
            UNKNOWN_KEYS,
            &unknown,
            "the task cannot tell when all these rows have arrived",
        );
        let outstanding = loss(KNOWN_KEYS, &outstanding, "no full row or delete has followed yet");
        let repaired = (!repaired.is_empty()).then(|| Finding::repaired(KNOWN_KEYS, repaired));
        [unknown, outstanding, repaired].into_iter().flatten()
    }
}

fn size(key: &EncodedKey) -> usize {
    size_of::<EncodedKey>() + key.len()
}

/// A gap covers one partition, because the topic's other partitions may belong to other tasks.
fn gap(partition: &TopicPartition, skip: &Skip) -> Gap {
    let scope = GapScope::Partition(partition.topic.to_string(), partition.partition);
    Gap::new(scope, skip.offset.to_string())
}

fn loss(cause: &'static str, skips: &[(&TopicPartition, &Skip)], outlook: &str) -> Option<Finding> {
    if skips.is_empty() {
        return None;
    }

    let mut tables: Vec<_> = skips
        .iter()
        .map(|(partition, skip)| format!("table \"{}\" (topic \"{}\")", skip.table, partition.topic))
        .collect();
    tables.dedup();
    tables.truncate(MAX_NAMED);
    let message = format!(
        "updates that omit an unchanged large value were skipped, because their rows are missing from {}; {outlook}",
        tables.join(", ")
    );

    let finding = Finding::new(FindingKind::NeedsBackfill, Severity::Degraded, message, FIX);
    Some(finding.with_gaps(cause, skips.iter().map(|(partition, skip)| gap(partition, skip))))
}
