//! The check of the catalog if `auto.backfill` is unset. It publishes new tables, and backfills those that were added,
//! replaced or migrated. It never truncates or withholds a table, so it does not wait for the stream.
//!
//! No user has asked for these reads. A table that may have rows or columns that the user keeps out of Kafka is therefore
//! only reported as unread.

use std::collections::{BTreeMap, BTreeSet};
use std::slice;
use std::sync::Arc;

use towpath_cdc::TableId;
use towpath_cdc::requests::Requests;
use towpath_connect::{ConnectorError, OffsetMap, OffsetValue, Result};
use tracing::warn;

use super::baseline::{Baseline, TableKey, decode, encode};
use super::check::read_survey;
use super::probes::{has_attached_rows, intact_relations};
use crate::catalog::comparison::Comparison;
use crate::catalog::fingerprint::{Fingerprint, Storage, digest};
use crate::catalog::probes::probe;
use crate::catalog::publishing::change_publication;
use crate::catalog::survey::{Attribute, CatalogSnapshot, Surveyed, oid_array};
use crate::server::database::{Database, is_true, parsed, quoted};
use crate::settings::{Creation, Settings};

/// The offset field, which has the oldest running transaction of the last check, a colon, and the fingerprints.
const FIELD: &str = "towpath_watched_tables";
/// Larger fingerprints are stored without their columns, because every offset commit repeats them.
const MAX_BYTES_WITH_COLUMNS: usize = 64 << 10;
/// Larger fingerprints are not stored, because other fields need the rest of an offset's 1 MiB.
const MAX_BYTES: usize = 256 << 10;

/// The query for the oldest running transaction, and for a value that changes with any DDL that a check acts on. It is far
/// cheaper than a survey.
const CHECKSUM: &str = "WITH c AS (SELECT oid, xmin AS version, relkind FROM pg_catalog.pg_class \
      WHERE oid >= 16384 AND relkind IN ('r', 'p', 'i') AND relpersistence <> 't') \
    SELECT pg_catalog.txid_snapshot_xmin(pg_catalog.txid_current_snapshot()) % 4294967296, \
      pg_catalog.sum(pg_catalog.hashtext(id || ' ' || version)) FROM (SELECT oid, version FROM c \
      UNION ALL SELECT attrelid, xmin FROM pg_catalog.pg_attribute \
        WHERE attnum > 0 AND attrelid IN (SELECT oid FROM c WHERE relkind <> 'i') \
      UNION ALL SELECT oid, xmin FROM pg_catalog.pg_namespace \
      UNION ALL SELECT oid, xmin FROM pg_catalog.pg_enum \
      UNION ALL SELECT oid, xmin FROM pg_catalog.pg_publication_rel) v (id, version)";

#[derive(Default)]
pub(crate) struct Watch {
    /// Its `oldest_xid` is `None` until the first survey.
    baseline: Baseline,
    /// The stored form of the baseline's tables, or `None` if it is too large.
    fingerprints: Option<String>,
    field: Option<Arc<str>>,
    /// The result of [`CHECKSUM`] before the last survey, or `None` if the next check must survey in any case.
    checksum: Option<String>,
    /// The unread tables that the next check backfills, if it may.
    requested: BTreeMap<TableId, Arrival>,
}

/// How a table with rows came to be captured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Arrival {
    /// The user has changed the filters.
    Filters,
    Published,
}

/// What the catalog shows of a table's past.
#[derive(Clone, Copy, Default)]
struct Origin {
    /// Whether it was created after the last check.
    is_recent: bool,
    /// Whether it has ever had another name or schema.
    is_renamed: bool,
    /// Whether it is a partition whose parent was already published.
    is_published_by_parent: bool,
}

/// Why a topic lacks rows of its table.
struct Loss {
    reason: &'static str,
    /// Whether it lacks changes. Otherwise it lacks only older rows, which not every configuration asks for.
    has_changes: bool,
    /// Whether the table may have been excluded, or restricted to some rows, under an earlier name.
    may_be_hidden: bool,
}

impl Watch {
    pub(crate) fn from_offset(offset: &OffsetMap) -> Result<Self> {
        let stored = match offset.get(FIELD) {
            None | Some(OffsetValue::Null) => return Ok(Self::default()),
            Some(OffsetValue::String(text)) => text.split_once(':'),
            Some(_) => None,
        };
        let Some((oldest_xid, tables)) =
            stored.and_then(|(xid, tables)| xid.parse().ok().zip(decode(tables)))
        else {
            return Err(ConnectorError::config(format!(
                "`{FIELD}` in the offset is invalid; remove it with `kcctl patch offsets`, and backfill the tables that \
                 were migrated while the task was not running"
            )));
        };

        let mut watch = Self::default();
        watch.set_tables(tables);
        watch.set_oldest_xid(oldest_xid);
        Ok(watch)
    }

    #[inline]
    pub(crate) fn store(&self, offset: &mut OffsetMap) {
        if let Some(field) = &self.field {
            offset.insert_static(FIELD, OffsetValue::String(Arc::clone(field)));
        }
    }

    /// Makes the next check consider these unread tables.
    pub(crate) fn request_backfills(&mut self, tables: Vec<TableId>, arrival: Arrival) {
        for table in tables {
            self.requested.entry(table).or_insert(arrival);
        }
    }

    pub(crate) fn has_requests(&self) -> bool {
        !self.requested.is_empty()
    }

    pub(crate) fn forget_baseline(&mut self) {
        self.baseline = Baseline::default();
        self.field = None;
    }

    /// Takes the current catalog as the baseline, unless there is one.
    pub(crate) async fn take_baseline(&mut self, database: &mut Database) -> Result<()> {
        if self.baseline.oldest_xid.is_none() {
            let (survey, _, oldest_xid) = read_survey(database).await?;
            self.set_tables(fingerprints(&survey));
            self.set_oldest_xid(oldest_xid);
        }
        Ok(())
    }

    /// Acts on what has changed since the last check. Call it between two chunks of a backfill.
    pub(crate) async fn check(&mut self, database: &mut Database, requests: &mut Requests) -> Result<()> {
        self.take_baseline(database).await?;
        let row = database
            .connection
            .query(&format!("SET LOCAL jit = off; {CHECKSUM}"))
            .await?
            .pop();
        let (oldest_xid, checksum) = row
            .and_then(|row| parsed::<u32>(&row, 0).zip(parsed::<String>(&row, 1)))
            .unzip();
        if let Some(oldest_xid) = oldest_xid.filter(|_| checksum == self.checksum && !self.has_requests()) {
            self.set_oldest_xid(oldest_xid);
            return Ok(());
        }

        let (mut survey, _, mut oldest_xid) = read_survey(database).await?;
        // A table that never had a key may get only inserts, which need no replica identity.
        let had_key = |table: &Surveyed| {
            let old = self.baseline.tables.get(&TableKey::new(&table.name));
            old.is_some_and(|old| old.columns.iter().any(|column| column.is_key))
        };
        let changed = change_publication(database, &survey, &had_key).await?;
        for dropped in changed.iter().filter(|table| table.publication.is_some()) {
            requests.report_stale_rows(dropped.listed.id.to_string(), oldest_xid.to_string());
        }
        if !changed.is_empty() {
            (survey, _, oldest_xid) = read_survey(database).await?;
        }

        let current = fingerprints(&survey);
        let intact = intact_relations(database, &self.baseline, &survey).await?;
        for table in &survey.tables {
            let comparison = self.comparison(table, &current, &intact);
            if let Some(occurrence) =
                comparison.and_then(|one| lost_rows(&one, survey.publication.is_via_root))
            {
                requests.report_stale_rows(table.listed.id.to_string(), occurrence);
            }
        }

        for (table, loss) in self
            .losses(database, &survey, &current, &intact, requests)
            .await?
        {
            react(table, &loss, &database.settings, requests);
        }

        // Survey again if a table could not be published, because it may only have been locked.
        let is_filtered = database.settings.publication.creation == Creation::Filtered;
        let is_waiting = |table| is_filtered && survey.publication_action(table) == Some("ADD");
        self.checksum = checksum.filter(|_| !survey.tables.iter().any(is_waiting));
        self.requested.clear();
        self.set_tables(current);
        self.set_oldest_xid(oldest_xid);
        Ok(())
    }

    /// Finds the tables with rows that their topics lack. A table that is not published has its own finding, and is
    /// requested once it has been published.
    async fn losses<'a>(
        &self,
        database: &mut Database,
        survey: &'a CatalogSnapshot,
        current: &BTreeMap<TableKey, Fingerprint>,
        intact: &BTreeSet<u64>,
        requests: &Requests,
    ) -> Result<Vec<(&'a Surveyed, Loss)>> {
        let origins = self.read_origins(database, survey).await?;

        let has_new_parent = survey.tables.iter().any(|table| {
            table.own.is_partitioned && !self.baseline.tables.contains_key(&TableKey::new(&table.name))
        });
        // A parent has no rows of its own if its partitions are captured under their names.
        let has_own_topic = |table: &&Surveyed| !(table.own.is_partitioned && table.partitions.is_empty());

        let mut losses = Vec::new();
        for table in survey
            .tables
            .iter()
            .filter(has_own_topic)
            .filter(|table| survey.publication.has(table))
        {
            let mut origin = origins.get(&table.listed.oid).copied().unwrap_or_default();
            origin.is_published_by_parent = table.listed.is_partition && !has_new_parent;
            let loss = self
                .migration(database, table, current, intact)
                .await?
                .or_else(|| self.arrival(table, origin, requests))
                .or_else(|| self.new_name(table, origin, current, &database.settings));
            if let Some(loss) = loss
                && (requests.is_unread(&table.listed.id) || has_rows(database, table).await?)
            {
                losses.push((table, loss));
            }
        }
        Ok(losses)
    }

    fn comparison<'a>(
        &'a self,
        table: &'a Surveyed,
        current: &'a BTreeMap<TableKey, Fingerprint>,
        intact: &'a BTreeSet<u64>,
    ) -> Option<Comparison<'a>> {
        let key = TableKey::new(&table.name);
        Some(Comparison {
            old: self.baseline.tables.get(&key)?,
            new: current.get(&key)?,
            table,
            intact,
            truncation: None,
            may_be_replay: false,
        })
    }

    async fn migration(
        &self,
        database: &mut Database,
        table: &Surveyed,
        current: &BTreeMap<TableKey, Fingerprint>,
        intact: &BTreeSet<u64>,
    ) -> Result<Option<Loss>> {
        let Some(comparison) = self.comparison(table, current, intact) else {
            return Ok(None);
        };
        let reason = match comparison.migration() {
            Some(reason) => reason,
            None if has_attached_rows(database, comparison.old, table).await? => "a partition was attached",
            None => return Ok(None),
        };

        Ok(Some(Loss {
            reason,
            has_changes: true,
            may_be_hidden: false,
        }))
    }

    fn arrival(&self, table: &Surveyed, origin: Origin, requests: &Requests) -> Option<Loss> {
        let id = &table.listed.id;
        let (reason, may_be_hidden) = match self.requested.get(id).filter(|_| requests.is_unread(id))? {
            Arrival::Filters => ("it was added to the filters", false),
            Arrival::Published => ("it was added to the publication", origin.is_renamed),
        };
        Some(Loss {
            reason,
            has_changes: false,
            may_be_hidden,
        })
    }

    /// The loss of a table whose name was not captured at the last check.
    fn new_name(
        &self,
        table: &Surveyed,
        origin: Origin,
        current: &BTreeMap<TableKey, Fingerprint>,
        settings: &Settings,
    ) -> Option<Loss> {
        if self.baseline.tables.contains_key(&TableKey::new(&table.name)) {
            return None;
        }

        if origin.is_recent && !origin.is_renamed {
            // The stream has all rows of a new table, unless this task had to publish it first.
            let is_late =
                settings.publication.creation == Creation::Filtered && !origin.is_published_by_parent;
            return is_late.then_some(Loss {
                reason: "it had rows before it was published",
                has_changes: true,
                may_be_hidden: false,
            });
        }

        // The rows of a detached partition, or of a table that another one has replaced, are in the earlier name's topic.
        let is_remnant = self.baseline.tables.iter().any(|(key, old)| {
            current.contains_key(key) && old.storage.iter().any(|one| one.oid == table.own.storage.oid)
        });
        (!is_remnant).then_some(Loss {
            reason: "it was renamed",
            has_changes: false,
            may_be_hidden: true,
        })
    }

    /// Reads the origins of the new and the requested tables, by OID. A table's row type is created together with its
    /// system columns, and changes only with its name, schema or owner. The last of these also changes `pg_shdepend`.
    async fn read_origins(
        &self,
        database: &mut Database,
        survey: &CatalogSnapshot,
    ) -> Result<BTreeMap<u32, Origin>> {
        let is_needed = |table: &&Surveyed| {
            self.requested.contains_key(&table.listed.id)
                || !self.baseline.tables.contains_key(&TableKey::new(&table.name))
        };
        let sql = format!(
            "SELECT c.oid, pg_catalog.age(a.xmin) BETWEEN 0 AND pg_catalog.age('{}'::pg_catalog.xid), \
             NOT (t.xmin = a.xmin AND t.cmin = a.cmin) AND NOT EXISTS (SELECT FROM pg_catalog.pg_shdepend d \
               WHERE d.objid = c.oid AND d.deptype = 'o' AND d.xmin = t.xmin AND d.cmin = t.cmin) \
             FROM pg_catalog.pg_class c JOIN pg_catalog.pg_type t ON t.oid = c.reltype \
             JOIN pg_catalog.pg_attribute a ON a.attrelid = c.oid AND a.attnum = -1 WHERE c.oid = ANY ({})",
            self.baseline.oldest_xid.unwrap_or_default(),
            oid_array(
                survey
                    .tables
                    .iter()
                    .filter(is_needed)
                    .map(|table| table.listed.oid)
            )
        );

        let rows = database.connection.query(&sql).await?;
        let origins = rows.iter().filter_map(|row| {
            let origin = Origin {
                is_recent: is_true(row, 1),
                is_renamed: is_true(row, 2),
                ..Origin::default()
            };
            Some((parsed(row, 0)?, origin))
        });
        Ok(origins.collect())
    }

    fn set_tables(&mut self, tables: BTreeMap<TableKey, Fingerprint>) {
        self.fingerprints = stored_form(&tables);
        if self.fingerprints.is_none() && tables.len() != self.baseline.tables.len() {
            warn!(
                tables = tables.len(),
                "the offset has no room for this many tables, so a migration is noticed only while the task runs; divide \
                 the tables among several connectors"
            );
        }
        self.baseline.tables = tables;
    }

    fn set_oldest_xid(&mut self, xid: u32) {
        self.baseline.oldest_xid = Some(xid);
        self.field = self
            .fingerprints
            .as_ref()
            .map(|tables| format!("{xid}:{tables}").into());
    }
}

/// If the table may have lost rows without a record, returns a text that identifies the occurrence.
fn lost_rows(comparison: &Comparison<'_>, is_via_root: bool) -> Option<String> {
    let Comparison { old, new, .. } = comparison;
    if old.oid != new.oid {
        return Some(new.oid.to_string());
    }

    // The stream shows every truncation, except that of a partition which is published through its root. A truncation or
    // rewrite of the root gives all partitions new files.
    let keeps_a_file = |old: &Storage| old.file != 0 && new.storage.iter().any(|new| new.file == old.file);
    let may_hide_truncation = is_via_root && old.storage.iter().any(keeps_a_file);
    let is_lost = |old: &&Storage| {
        let is_gone = !new.storage.iter().any(|new| new.is_same_partition(old));
        is_gone || may_hide_truncation
    };

    let suspects = comparison.lost_partitions();
    let partitions = old.storage.iter().filter(|old| suspects.contains(&old.oid));
    let files: Vec<u64> = partitions.filter(is_lost).map(|old| old.file).collect();
    (!files.is_empty()).then(|| digest(files).to_string())
}

/// Reports the table as unread, and backfills it unless that could send what the user keeps out of Kafka.
fn react(table: &Surveyed, loss: &Loss, settings: &Settings, requests: &mut Requests) {
    let common = &settings.common;
    let id = &table.listed.id;
    if loss.has_changes {
        requests.add_missed(slice::from_ref(id));
    } else if common.snapshot.reads(&table.name) {
        requests.add_unread(slice::from_ref(id));
    }

    // A backfill ignores the publication's column list.
    let is_unlisted = |one: &Attribute| {
        !one.is_published && !one.is_generated && common.filters.admits_column(id, &one.name)
    };
    let is_wanted = !loss.may_be_hidden || common.filters.names_table(id);
    if is_wanted && !table.own.attributes.iter().any(is_unlisted) {
        requests.backfill_unread(id, common, loss.reason);
    }
}

/// Assumes that a table that cannot be examined has rows.
async fn has_rows(database: &mut Database, table: &Surveyed) -> Result<bool> {
    let sql = format!(
        "SET LOCAL lock_timeout = 200; SELECT EXISTS (SELECT FROM {})",
        quoted(&table.listed.id)
    );
    Ok(probe(database, &sql).await?.is_none_or(|row| is_true(&row, 0)))
}

/// The fingerprints, with only the fields that [`Comparison::migration`] needs.
fn fingerprints(survey: &CatalogSnapshot) -> BTreeMap<TableKey, Fingerprint> {
    let entry = |table: &Surveyed| {
        let print = table.fingerprint();
        let print = Fingerprint {
            oid: print.oid,
            columns_version: print.columns_version,
            columns: print.columns,
            storage: print.storage,
            ..Fingerprint::default()
        };
        (TableKey::new(&table.name), print)
    };
    survey.tables.iter().map(entry).collect()
}

/// Without its columns, a fingerprint still reveals a rewritten or replaced table, but no renamed column.
fn stored_form(tables: &BTreeMap<TableKey, Fingerprint>) -> Option<String> {
    let complete = encode(tables);
    if complete.len() <= MAX_BYTES_WITH_COLUMNS {
        return Some(complete);
    }

    let mut tables = tables.clone();
    tables.values_mut().for_each(|print| print.columns.clear());
    Some(encode(&tables)).filter(|text| text.len() <= MAX_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::fingerprint::Column;

    #[test]
    fn offset_keeps_the_tables_but_not_the_columns_of_a_large_database() {
        let print = Fingerprint {
            oid: 16384,
            columns: vec![Column::new("amount", 23, -1); 20],
            ..Fingerprint::default()
        };
        for (count, expected) in [(100, (100, 2000)), (2000, (2000, 0)), (10_000, (0, 0))] {
            let tables = (0..count).map(|index| (TableKey::new(&format!("public.t{index}")), print.clone()));
            let mut watch = Watch::default();
            watch.set_tables(tables.collect());
            watch.set_oldest_xid(7);
            let mut offset = OffsetMap::new();
            watch.store(&mut offset);

            let restored = Watch::from_offset(&offset).unwrap().baseline.tables;
            let columns: usize = restored.values().map(|print| print.columns.len()).sum();
            assert_eq!((restored.len(), columns), expected);
        }
    }

    #[test]
    fn malformed_field_is_an_error() {
        for value in [
            OffsetValue::from("7"),
            "x:".into(),
            "7:nonsense".into(),
            OffsetValue::Long(7),
        ] {
            let error = Watch::from_offset(&OffsetMap::new().with(FIELD, value))
                .err()
                .unwrap();
            assert!(error.message().contains("`towpath_watched_tables`"), "{error}");
        }
    }
}
