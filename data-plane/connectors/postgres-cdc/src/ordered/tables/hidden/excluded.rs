//! Finds the copied tables that can have the rows of an excluded one.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};

use towpath_cdc::TableId;
use towpath_cdc::filter::Filters;
use towpath_copy::hiding::{Outline, keeps_exclusion, stems};

use super::Hidden;
use crate::ordered::checks::{Excluded, Reading};
use crate::ordered::definitions::oid_of;

#[derive(Default)]
pub(super) struct ExcludedTables {
    /// Each table as it was when a rule last excluded it.
    pub(super) tables: BTreeMap<u32, Excluded>,
    /// The name under which a rule last excluded each partition: its own, or an ancestor's.
    pub(super) partitions: BTreeMap<u32, TableId>,
}

/// An excluded table whose rows a new table can have received.
struct Original {
    name: TableId,
    outline: Outline,
    /// See [`towpath_copy::hiding`].
    is_lost: bool,
}

impl ExcludedTables {
    /// Adopts a later catalog, and returns the origin of each copied table that can have an excluded table's rows.
    /// `new` has the sorted OIDs of the tables that a running pipeline has gained, and `departed` the copied tables
    /// that it has lost.
    pub(super) fn apply(
        &mut self,
        reading: &Reading,
        new: &[u32],
        departed: &[Outline],
        filters: &Filters,
    ) -> BTreeMap<u32, TableId> {
        let mut origins = self.follow_partitions(reading, filters);
        let mut candidates = Vec::new();
        for (&oid, definition) in &reading.definitions.tables {
            let name = &definition.surveyed.listed.id;
            if let Some(Excluded { name: earlier, .. }) = self.tables.remove(&oid) {
                if earlier != *name && keeps_exclusion(&earlier.name, &name.name) {
                    origins.insert(oid, earlier);
                }
            } else if new.binary_search(&oid).is_ok() && !origins.contains_key(&oid) {
                candidates.push((oid, Hidden::from_definition(definition)));
            }
        }

        let originals = LazyCell::new(|| self.originals(reading));
        let common = LazyCell::new(|| common_columns(reading, new));
        let older = LazyCell::new(|| {
            let tables = reading.definitions.tables.iter();
            let tables = tables.filter(|(oid, _)| new.binary_search(oid).is_err());
            Vec::from_iter(tables.map(|(_, one)| Hidden::from_definition(one).outline()))
        });
        for (oid, table) in candidates {
            let own = table.outline();
            let model = LazyCell::new(|| departed.iter().chain(&*older).find(|model| own.replaces(model)));
            let is_common = |column: &str| {
                common.contains(column)
                    || model.is_some_and(|model| model.columns().iter().any(|one| one == column))
            };
            let is_origin = |original: &&Original| {
                if original.is_lost {
                    original.name != table.name
                        && keeps_exclusion(&original.name.name, &table.name.name)
                        && !own.is_unrelated(&original.outline)
                } else {
                    own.is_backup_of(&original.outline, is_common)
                }
            };
            let origin = find_namesake(&table.name, filters)
                .filter(|_| model.is_none())
                .or_else(|| Some(originals.iter().find(is_origin)?.name.clone()));
            origins.extend(origin.map(|origin| (oid, origin)));
        }

        self.tables.retain(|oid, _| reading.has_table(*oid));
        self.tables.extend(reading.excluded.clone());
        origins
    }

    /// Returns the origin of each copied table that is, or contains, a partition with the rows of an excluded table.
    fn follow_partitions(&mut self, reading: &Reading, filters: &Filters) -> BTreeMap<u32, TableId> {
        let lineage = &reading.definitions.survey.lineage;
        let excluded = lineage.excluded_partitions(filters);
        let mut origins = BTreeMap::new();
        for (&oid, definition) in &reading.definitions.tables {
            for member in definition.surveyed.relations().map(oid_of) {
                let attached = (member != oid).then(|| self.tables.remove(&member)).flatten();
                let earlier = self
                    .partitions
                    .remove(&member)
                    .or(attached.map(|table| table.name));
                let Some(earlier) = earlier.filter(|_| !excluded.contains_key(&member)) else {
                    continue;
                };

                // If the excluded name still covers the partition, its rule was removed.
                let mut names = lineage
                    .family_names(member)
                    .chain([&definition.surveyed.listed.id]);
                if names.all(|name| *name != earlier && keeps_exclusion(&earlier.name, &name.name)) {
                    origins.insert(oid, earlier);
                }
            }
        }

        self.partitions.retain(|oid, _| reading.has_table(*oid));
        self.partitions.extend(excluded);
        origins
    }

    /// Describes each table as it was, and also as it is if its columns have changed. A table that is new in `reading`
    /// is omitted, because a migration often creates it together with a similar one that is copied.
    fn originals(&self, reading: &Reading) -> Vec<Original> {
        let names = BTreeSet::from_iter(reading.excluded.values().map(|table| &table.name));
        let mut originals = Vec::new();
        for (oid, table) in &self.tables {
            let is_lost = !reading.has_table(*oid) && !names.contains(&table.name);
            originals.push(Original::new(table, is_lost));
            let altered = reading
                .excluded
                .get(oid)
                .filter(|now| now.columns != table.columns);
            originals.extend(altered.map(|now| Original::new(now, false)));
        }
        originals
    }
}

impl Original {
    fn new(Excluded { name, columns }: &Excluded, is_lost: bool) -> Self {
        let outline = Outline::new(&name.namespace, &name.name, columns.iter().map(|(name, _)| name));
        Self {
            name: name.clone(),
            outline: outline.with_types(columns.iter().map(|(_, type_oid)| type_oid)),
            is_lost,
        }
    }
}

/// Returns the excluded name that `table` is named after.
fn find_namesake(table: &TableId, filters: &Filters) -> Option<TableId> {
    let mut namesakes = stems(&table.name).into_iter().map(|stem| TableId {
        namespace: table.namespace.clone(),
        name: stem,
    });
    namesakes.find(|namesake| filters.excludes_table(namesake))
}

/// The column names of the copied tables that are not `new`.
fn common_columns<'a>(reading: &'a Reading, new: &[u32]) -> BTreeSet<&'a str> {
    let tables = reading.definitions.tables.iter();
    tables
        .filter(|(oid, _)| new.binary_search(oid).is_err())
        .flat_map(|(_, table)| &table.surveyed.own.attributes)
        .map(|attribute| attribute.name.as_str())
        .collect()
}
