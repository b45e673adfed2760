//! The fingerprints of the copied tables at the stream's position, and what the stream has shown since.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use towpath_cdc::requests::Requests;
use towpath_connect::{
    ConnectorError, Finding, FindingKind, Gap, GapScope, OffsetMap, OffsetValue, Result, Severity,
};
use towpath_postgres_types::{ListedTable, tables_with_two_keys};
use towpath_postgres_wire::{Relation, quote_literal};
use tracing::info;

use super::check::read_survey;
use super::flaws::flaw;
use crate::catalog::fingerprint::{Column, Fingerprint, Reaction, hash};
use crate::catalog::survey::CatalogSnapshot;
use crate::debezium::records::Records;
use crate::server::database::{Database, parsed};

const OFFSET_KEY: &str = "towpath_tables";

/// The hash of a table's qualified name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct TableKey(u64);

impl TableKey {
    pub(crate) fn new(name: &str) -> Self {
        Self(hash(name.bytes()))
    }
}

#[derive(Default)]
pub(crate) struct Baseline {
    pub(super) tables: BTreeMap<TableKey, Fingerprint>,
    /// The stored form of `tables`, which the offsets of all records share.
    text: Arc<str>,
    /// Counts the replacements of `tables`.
    pub(crate) generation: u64,
    /// Whether the next check should not wait for its interval.
    pub(crate) is_check_wanted: bool,
    /// The transaction of each table's last truncation, unless it also wrote rows afterwards.
    pub(super) truncations: HashMap<TableKey, u64>,
    /// The oldest transaction that was running at the last check.
    pub(super) oldest_xid: Option<u32>,
    /// Whether the task may be replaying changes. True from a start with a stored offset until the first check.
    pub(super) may_be_replay: bool,
    /// The tables that the last committed offset withholds.
    pub(super) durably_withheld: Vec<String>,
    /// The `text` from which a restarted task would continue, or `None` if it would take a new baseline.
    durable: Option<Arc<str>>,
    /// The partitions that have had changes since the task started. The server might not announce a partition again.
    pub(super) streamed: BTreeSet<u64>,
    /// Names the tables that had uncaptured inheriting tables at the last check.
    pub(crate) inheritance: Option<Finding>,
}

impl Baseline {
    pub(crate) fn from_offset(offset: &OffsetMap) -> Result<Option<Self>> {
        let Some(OffsetValue::String(text)) = offset.get(OFFSET_KEY) else {
            return Ok(None);
        };
        let Some(tables) = decode(text) else {
            return Err(ConnectorError::config(format!(
                "`{OFFSET_KEY}` in the offset is invalid; make it empty with `kcctl patch offsets` to reload all tables"
            )));
        };
        let mut baseline = Self {
            tables,
            text: Arc::clone(text),
            may_be_replay: true,
            ..Self::default()
        };
        baseline.note_commit(offset)?;
        Ok(Some(baseline))
    }

    #[inline]
    pub(crate) fn store(&self, offset: &mut OffsetMap) {
        offset.insert_static(OFFSET_KEY, OffsetValue::String(Arc::clone(&self.text)));
    }

    pub(crate) fn note_commit(&mut self, offset: &OffsetMap) -> Result<()> {
        self.durably_withheld = Requests::from_offset(offset)?.withheld_tables();
        if let Some(OffsetValue::String(text)) = offset.get(OFFSET_KEY) {
            self.durable = Some(Arc::clone(text));
        }
        Ok(())
    }

    pub(super) fn durable_tables(&self) -> Option<BTreeMap<TableKey, Fingerprint>> {
        decode(self.durable.as_ref()?)
    }

    pub(crate) fn stored_bytes(&self) -> usize {
        self.text.len()
    }

    /// Returns the fingerprints that replace the current ones after a survey. `empty` has the partitions without rows.
    pub(super) fn successors(
        &self,
        survey: &CatalogSnapshot,
        empty: &BTreeSet<u64>,
    ) -> BTreeMap<TableKey, Fingerprint> {
        let entries = survey.tables.iter().map(|table| {
            let key = TableKey::new(&table.name);
            let mut print = table.fingerprint();
            if let Some(old) = self.tables.get(&key) {
                print.retire_names_of(old, self.may_be_replay);
            }
            for storage in &mut print.storage {
                storage.is_empty = empty.contains(&storage.oid) && !self.streamed.contains(&storage.oid);
            }
            (key, print)
        });
        entries.collect()
    }

    pub(super) fn replace(&mut self, tables: BTreeMap<TableKey, Fingerprint>) {
        if tables != self.tables {
            self.tables = tables;
            self.generation += 1;
            self.encode();
        }
    }

    fn encode(&mut self) {
        self.text = encode(&self.tables).into();
    }

    /// Makes the next check apply at least this reaction to the table.
    pub(crate) fn demand(&mut self, table: TableKey, reaction: Reaction) {
        if let Some(print) = self.tables.get_mut(&table)
            && print.evidence.reaction < reaction
        {
            print.evidence.reaction = reaction;
            self.is_check_wanted = true;
            self.encode();
        }
    }

    /// Makes the next check reload the tables with these OIDs.
    pub(crate) fn demand_reloads(&mut self, is_affected: impl Fn(u64) -> bool) {
        for print in self.tables.values_mut().filter(|print| is_affected(print.oid)) {
            print.evidence.reaction = Reaction::Reload;
        }
        self.encode();
    }

    /// Whether the next check reloads the table if it still exists, so that its changes are not needed.
    #[inline]
    pub(crate) fn awaits_reload(&self, table: TableKey) -> bool {
        let print = self.tables.get(&table);
        print.is_none_or(|print| print.evidence.reaction == Reaction::Reload)
    }

    /// Returns a finding for the reloads that no check has queued yet. They are queued only once the stream has caught
    /// up, and only the check that queues them knows the tables' names.
    pub(crate) fn reload_finding(&self) -> Option<Finding> {
        let mut prints = self.tables.values();
        prints.any(|print| print.evidence.reaction == Reaction::Reload).then(|| {
            let message = "some copies are incomplete until the task has caught up with the log and reloaded their tables";
            Finding::new(FindingKind::NeedsBackfill, Severity::Degraded, message, "keep the connector running")
                .with_tracked_gaps("unchecked-reload", [Gap::new(GapScope::Connector, "")])
                .being_repaired()
        })
    }

    /// Compares the table definition of a streamed change with the table's fingerprint. `key` names the columns of its
    /// record key.
    pub(crate) fn observe(&mut self, table: TableKey, relation: &Relation, key: &[&str]) {
        let Some(print) = self.tables.get_mut(&table) else {
            self.is_check_wanted = true;
            return;
        };

        let columns = relation.columns.iter();
        let columns: Vec<_> = columns
            .map(|one| Column::new(&one.name, one.type_oid, one.type_modifier))
            .collect();
        if key.is_empty() || !print.has_key(relation.oid, &columns, key) {
            return self.demand(table, Reaction::Reload);
        }

        // Columns keep their order, so whatever follows the known ones must have been added.
        let mut known = print.columns.iter();
        let added = columns
            .iter()
            .skip_while(|column| known.any(|known| known.is_continued_by(column)));
        let added: Vec<_> = added.copied().collect();
        let earlier = &mut print.evidence.columns;
        let is_consistent = earlier
            .iter()
            .zip(&added)
            .all(|(old, new)| old.is_continued_by(new));
        let count = earlier.len();

        for column in added {
            if !earlier.iter().any(|old| old.is_continued_by(&column)) {
                earlier.push(column);
            }
        }

        if earlier.len() > count {
            self.is_check_wanted = true;
            self.encode();
        }
        if !is_consistent {
            self.demand(table, Reaction::Backfill);
        }
    }

    /// Notes that the partition has a change, even if the change is not emitted.
    pub(crate) fn mark_streamed(&mut self, partition: u32) {
        let oid = u64::from(partition);
        self.streamed.insert(oid);
        let mut known = self.tables.values_mut().flat_map(|print| &mut print.storage);
        if let Some(storage) = known.find(|one| one.oid == oid && one.is_empty) {
            storage.is_empty = false;
            self.encode();
        }
    }

    /// Notes that a change of the table is in this partition.
    pub(crate) fn observe_partition(&mut self, table: TableKey, partition: u32) {
        let oid = u64::from(partition);
        if let Some(print) = self.tables.get_mut(&table)
            && print.storage.iter().all(|known| known.oid != oid)
            && !print.evidence.partitions.contains(&oid)
        {
            print.evidence.partitions.push(oid);
            self.is_check_wanted = true;
            self.encode();
        }
    }

    pub(crate) fn observe_truncation(&mut self, table: TableKey, xid: u64) {
        self.truncations.insert(table, xid);
    }

    /// Notes a streamed row, and forgets the table's truncation if it was in the same transaction. After truncating a
    /// root and writing rows, the transaction could truncate a partition without leaving a trace.
    #[inline]
    pub(crate) fn observe_row(&mut self, table: TableKey, xid: u64) {
        if self.truncations.get(&table) == Some(&xid) {
            self.truncations.remove(&table);
        }
    }

    pub(crate) fn from_survey(survey: &CatalogSnapshot) -> Self {
        let mut baseline = Self::default();
        baseline.replace(baseline.successors(survey, &BTreeSet::new()));
        baseline
    }
}

pub(super) fn encode(tables: &BTreeMap<TableKey, Fingerprint>) -> String {
    let tables = tables.iter().map(|(key, print)| print.encode(key.0));
    tables.collect::<Vec<_>>().join(";")
}

pub(super) fn decode(text: &str) -> Option<BTreeMap<TableKey, Fingerprint>> {
    let entry = |text| Fingerprint::decode(text).map(|(table, print)| (TableKey(table), print));
    text.split_terminator(';').map(entry).collect()
}

/// Takes the current catalog as the baseline if `auto.backfill` is on and the offset has none.
pub(crate) async fn take_if_missing(database: &mut Database, records: &mut Records) -> Result<()> {
    if database.settings.common.auto_backfill.is_some() && records.baseline.is_none() {
        let (survey, ..) = read_survey(database).await?;
        withhold_flawed(&survey, database, records);
        records.baseline = Some(first_baseline(database, &survey, records.is_resumed).await?);
    }
    Ok(())
}

/// Builds the first baseline. On a resumed connector it checks for changed keys: `auto.backfill` prefers the replica
/// identity's index, so enabling it can change the key of a table that already has records.
async fn first_baseline(
    database: &mut Database,
    survey: &CatalogSnapshot,
    is_resumed: bool,
) -> Result<Baseline> {
    let mut baseline = Baseline::from_survey(survey);
    if is_resumed {
        let indexed = survey.tables.iter().filter(|table| table.own.key != 0);
        let indexed: Vec<_> = indexed.map(|table| table.listed.oid).collect();
        let rekeyed = tables_with_two_keys(&mut database.connection, &indexed).await?;
        for table in survey
            .tables
            .iter()
            .filter(|table| rekeyed.contains(&table.listed.oid))
        {
            info!(
                table = table.name,
                "`auto.backfill` changes the record key to the replica identity's index"
            );
            baseline.demand(TableKey::new(&table.name), Reaction::Reload);
        }
    }
    Ok(baseline)
}

/// The tables that the next check would have read, if `auto.backfill` had not been turned off.
pub(crate) async fn stale_tables(database: &mut Database, baseline: &Baseline) -> Result<Vec<String>> {
    let is_stale = |name: &String| {
        let print = baseline.tables.get(&TableKey::new(name));
        print.is_some_and(|print| print.evidence.reaction >= Reaction::Backfill)
    };
    let tables = database.captured_tables().await?;
    Ok(tables
        .iter()
        .map(|table| table.id.to_string())
        .filter(is_stale)
        .collect())
}

/// Runs in a snapshot's transaction. Takes the baseline unless there is one, and removes the tables that are not copied.
/// `is_at_slot` tells whether the snapshot is that of a new slot.
pub(crate) async fn select_for_snapshot(
    database: &mut Database,
    records: &mut Records,
    tables: &mut Vec<ListedTable>,
    is_at_slot: bool,
) -> Result<()> {
    let survey = CatalogSnapshot::read(&database.connection, &database.settings).await?;
    if records.baseline.is_none() {
        let mut baseline = first_baseline(database, &survey, records.is_resumed).await?;
        if !is_at_slot {
            let altered = altered_since_slot(database).await?;
            baseline.demand_reloads(|oid| altered.contains(&oid));
        }
        // Treat the baseline as durable already: without an offset, a restarted task repeats the snapshot and reloads
        // the altered tables.
        baseline.durable = Some(Arc::clone(&baseline.text));
        records.baseline = Some(baseline);
    }

    withhold_flawed(&survey, database, records);
    let copied = survey
        .tables
        .iter()
        .filter(|table| !records.common.requests.is_withheld(&table.name));
    let copied: BTreeSet<u32> = copied.map(|table| table.listed.oid).collect();
    tables
        .retain(|table| copied.contains(&table.oid) || database.settings.common.signals.is_table(&table.id));
    Ok(())
}

fn withhold_flawed(survey: &CatalogSnapshot, database: &Database, records: &mut Records) {
    for table in &survey.tables {
        if let Some(flaw) = flaw(survey, table, &database.settings) {
            records.common.requests.withhold(&table.name, &flaw);
        }
    }
}

/// Returns the tables that DDL may have changed since the slot's position. An earlier task may have read them since
/// then without storing an offset. All partitioned tables are included, because a removed partition leaves no trace.
async fn altered_since_slot(database: &mut Database) -> Result<BTreeSet<u64>> {
    let sql = format!(
        "SELECT DISTINCT v.oid FROM pg_catalog.pg_replication_slots s, (SELECT oid, xmin FROM pg_catalog.pg_class \
           UNION ALL SELECT indrelid, xmin FROM pg_catalog.pg_index UNION ALL SELECT attrelid, xmin FROM pg_catalog.pg_attribute \
           UNION ALL SELECT prrelid, xmin FROM pg_catalog.pg_publication_rel) v (oid, version) \
         WHERE s.slot_name = {} AND pg_catalog.age(v.version) BETWEEN 0 AND pg_catalog.age(s.catalog_xmin) \
         UNION SELECT oid FROM pg_catalog.pg_class WHERE relkind = 'p'",
        quote_literal(&database.settings.slot.name)
    );
    let rows = database.connection.query(&sql).await?;
    Ok(rows.iter().filter_map(|row| parsed(row, 0)).collect())
}
