//! Decides which reaction is needed when a table's fingerprint differs from its current catalog rows.

use std::collections::BTreeSet;

use super::fingerprint::{Column, EXCLUDED, Fingerprint, Reaction, Storage, digest, is_same_name};
use super::survey::{Attribute, Relation, Surveyed};

/// A wildcard among the retired names, for a former column whose name is unknown.
const ANY_NAME: u64 = 0;

/// A reaction, and the reason to log for it.
pub(crate) type Verdict = (Reaction, &'static str);

pub(crate) struct Comparison<'a> {
    pub(crate) old: &'a Fingerprint,
    pub(crate) new: &'a Fingerprint,
    pub(crate) table: &'a Surveyed,
    /// The tables and partitions that have a new file, but demonstrably still have their rows.
    pub(crate) intact: &'a BTreeSet<u64>,
    /// The transaction of the table's last truncation in the stream.
    pub(crate) truncation: Option<u64>,
    /// Whether an earlier task may have emitted records after the offset in which `old` was stored.
    pub(crate) may_be_replay: bool,
}

impl Comparison<'_> {
    pub(crate) fn verdict(&self) -> Verdict {
        let evidence = (
            self.old.evidence.reaction,
            "the stream had changes that do not fit its definition",
        );
        let found = self.reload().map(|reason| (Reaction::Reload, reason));
        let found = found.or_else(|| Some((Reaction::Backfill, self.backfill()?)));
        let is_altered =
            self.old.columns_version != self.new.columns_version || self.old.columns != self.new.columns;
        let found = found.or(is_altered.then_some((Reaction::OneRow, "its columns changed")));
        found.filter(|found| found.0 >= evidence.0).unwrap_or(evidence)
    }

    /// The part of [`Self::verdict`] that applies if `auto.backfill` is unset: why the topic's rows no longer match the
    /// table's. A type change without a rewrite, such as a longer `varchar`, keeps all values.
    pub(crate) fn migration(&self) -> Option<&'static str> {
        let is_renamed = |(old, Attribute { column, .. }): (&Column, &Attribute)| {
            !column.is_dropped() && old.treatment != EXCLUDED && old.name != column.name
        };
        let is_relabeled = |(old, new): (&Column, &Attribute)| {
            old.treatment != EXCLUDED && old.type_oid == new.column.type_oid && !keeps_parts(old, new)
        };

        if self.old.oid != self.new.oid {
            Some("another table has replaced it")
        } else if self.pairs().any(is_relabeled) {
            Some("an enum label was renamed")
        } else if self.pairs().any(is_renamed) {
            Some("a column was renamed")
        } else {
            let is_altered = self.old.columns_version != self.new.columns_version;
            (is_altered && self.is_rewritten(self.intact)).then_some("it was rewritten")
        }
    }

    /// Whether a task that restarts from the fingerprint `stored` is certain to reload the table too. `streamed` has the
    /// partitions that had changes.
    pub(crate) fn is_reload_repeated(&self, stored: &Fingerprint, streamed: &BTreeSet<u64>) -> bool {
        let is_known = |oid: &u64| {
            streamed.contains(oid) || stored.storage.iter().any(|one| one.oid == *oid && !one.is_empty)
        };
        self.old.evidence.reaction == Reaction::Reload
            || self.redefinition().is_some()
            || (stored.oid, stored.publication) != (self.new.oid, self.new.publication)
            || self.lost_partitions().iter().any(is_known)
    }

    fn reload(&self) -> Option<&'static str> {
        let is_converted_anew = |(old, _): (&Column, &Attribute)| old.is_key && self.has_new_mode(old);
        self.redefinition().or_else(|| {
            if self.pairs().any(is_converted_anew) {
                Some("a setting changed the conversion of its key")
            } else {
                (!self.lost_partitions().is_empty())
                    .then_some("a partition was dropped, detached, truncated or rewritten")
            }
        })
    }

    /// The reasons for a reload that leave a lasting trace in the catalog.
    fn redefinition(&self) -> Option<&'static str> {
        let old = self.old;
        let new = self.new;
        if old.oid != new.oid || old.name_version != new.name_version && old.owner == new.owner {
            Some("it was replaced or renamed")
        } else if old.publication != new.publication {
            Some("it was added to the publication")
        } else {
            self.has_new_key().then_some("its key changed")
        }
    }

    fn has_new_mode(&self, column: &Column) -> bool {
        self.old.modes != self.new.modes && column.depends_on_modes()
    }

    pub(crate) fn has_new_key(&self) -> bool {
        let old = self.old;
        let new = self.new;
        let numbers = |print: &Fingerprint| {
            let numbered = print.columns.iter().enumerate();
            numbered
                .filter(|(_, column)| column.is_key)
                .map(|(number, _)| number)
                .collect::<Vec<_>>()
        };
        let key = || self.pairs().filter(|(old, _)| old.is_key);
        // A new constraint does not count as a new key if a key column was lengthened, because a longer `varchar` gets
        // a new constraint.
        let is_longer = key().any(|(old, new)| old.modifier != new.column.modifier);
        numbers(old) != numbers(new)
            || key().any(|(old, new)| !keeps_values(old, new))
            || old.key != new.key && !is_longer
            || old.key_version != new.key_version && self.is_rewritten(self.intact)
    }

    /// The partitions that may have lost rows. The server publishes the truncation of a root, but not that of a partition.
    pub(crate) fn lost_partitions(&self) -> Vec<u64> {
        let find = |oid| self.table.partitions.iter().find(|one| one.storage.oid == oid);
        let has_rows_of = |partition: &Relation, file| {
            partition.is_partitioned
                || partition.storage.file == file
                || self.truncation == Some(partition.version)
                || self.intact.contains(&partition.storage.oid)
        };
        let known = self.old.storage.iter().skip(1).filter(|old| {
            !old.is_empty
                && !find(old.oid)
                    .is_some_and(|new| new.storage.is_same_partition(old) && has_rows_of(new, old.file))
        });
        // For a partition that only the stream has shown, expect its original file, which is named after its OID.
        let streamed = self.old.evidence.partitions.iter().copied();
        let streamed = streamed
            .filter(|&oid| !find(oid).is_some_and(|new| !new.may_be_attached && has_rows_of(new, oid)));
        known.map(|old| old.oid).chain(streamed).collect()
    }

    /// Whether a table with rows may have been attached as a partition. All new partitions are checked for rows,
    /// because an attached table can have partitions of its own, which were not attached themselves.
    pub(crate) fn has_attached_rows(&self) -> bool {
        let is_new =
            |(_, new): &(&Relation, &Storage)| !self.old.storage.iter().any(|old| old.is_same_partition(new));
        let partitions = self.table.partitions.iter().zip(self.new.storage.iter().skip(1));
        let added: Vec<_> = partitions.filter(is_new).collect();
        added.iter().any(|(partition, _)| partition.may_be_attached)
            && added
                .iter()
                .any(|(partition, storage)| !partition.is_partitioned && !storage.is_empty)
    }

    fn backfill(&self) -> Option<&'static str> {
        let old = self.old;
        let new = self.new;
        let has_new_form = |(old, Attribute { column, .. }): (&Column, &Attribute)| {
            !column.is_dropped()
                && column.treatment != EXCLUDED
                && (old.treatment != column.treatment || self.has_new_mode(column))
        };

        let added = self
            .table
            .own
            .attributes
            .get(old.columns.len()..)
            .unwrap_or_default();
        let streamed = &old.evidence.columns;
        // Treat no table as intact if a column was added. `VACUUM FULL` moves an added column's value from the catalog
        // into the rows, which hides that the column had a value.
        let intact = if added.is_empty() {
            self.intact
        } else {
            &BTreeSet::new()
        };

        if self
            .pairs()
            .any(|(old, new)| !new.column.is_dropped() && !keeps_values(old, new))
        {
            Some("a column has another name, type or enum label")
        } else if self.pairs().any(has_new_form) {
            Some("a setting changed the fields of its records")
        } else if old.columns_version != new.columns_version && self.is_rewritten(intact) {
            Some("it was rewritten")
        } else if added.iter().any(|attribute| self.may_have_values(attribute)) {
            Some("a column was added with values, or under a former name")
        } else if streamed.len() > added.len()
            || !streamed
                .iter()
                .zip(added)
                .all(|(old, new)| old.is_continued_by(&new.column))
        {
            Some("a column was added and then changed")
        } else if self.has_attached_rows() {
            Some("a partition was attached")
        } else {
            // During a replay, backfill if a key column was altered: the earlier task may have begun a reload for a
            // change that has since been undone.
            (self.may_be_replay && old.key_version != new.key_version).then_some("a key column was altered")
        }
    }

    /// Whether existing rows, in the table or in a copy, may have a value in an added column.
    fn may_have_values(&self, added: &Attribute) -> bool {
        let mut attributes = self.table.relations().flat_map(|relation| &relation.attributes);
        !added.column.is_dropped()
            && (added.is_generated
                || self.new.retired.contains(&ANY_NAME)
                || self.old.names().any(|name| is_same_name(name, added.column.name))
                || attributes.any(|one| one.has_missing_value && one.name == added.name))
    }

    pub(crate) fn is_rewritten(&self, intact: &BTreeSet<u64>) -> bool {
        let is_replaced = |old: &Storage| {
            let mut current = self.new.storage.iter();
            !intact.contains(&old.oid) && current.any(|new| new.oid == old.oid && new.file != old.file)
        };
        // Also check the partitions that are newer than the fingerprint, because one of them can be the only partition
        // with rows.
        let streamed = &self.old.evidence.partitions;
        self.old.storage.iter().any(is_replaced)
            || self
                .new
                .storage
                .iter()
                .any(|new| streamed.contains(&new.oid) && new.file != new.oid)
    }

    /// The fingerprint's columns, each with its current state.
    pub(crate) fn pairs(&self) -> impl Iterator<Item = (&Column, &Attribute)> {
        self.old.columns.iter().zip(&self.table.own.attributes)
    }
}

/// Whether records still show the column's values in the same way. An enum may have additional labels.
pub(crate) fn keeps_values(old: &Column, new: &Attribute) -> bool {
    old.is_continued_by(&new.column)
        && (old.parts == new.column.parts || new.is_enum && keeps_parts(old, new))
}

/// Whether the column's earlier [parts](Column::parts) are unchanged. New ones follow them.
fn keeps_parts(old: &Column, new: &Attribute) -> bool {
    let (count, known) = old.parts;
    let earlier = new
        .parts
        .iter()
        .take(usize::try_from(count).unwrap_or(usize::MAX));
    digest(earlier.copied()) == known
}

impl Fingerprint {
    /// The names of the current and the former columns.
    pub(crate) fn names(&self) -> impl Iterator<Item = u64> {
        let current = self.columns.iter().filter(|column| !column.is_dropped());
        current
            .map(|column| column.name)
            .chain(self.retired.iter().copied())
    }

    /// Stores as retired the column names that the previous fingerprint or the stream had, but that the table no longer
    /// has.
    pub(crate) fn retire_names_of(&mut self, old: &Self, may_be_replay: bool) {
        let streamed = old.evidence.columns.iter().map(|column| column.name);
        let mut former: BTreeSet<u64> = old.names().chain(streamed).collect();
        // During a replay, retire `ANY_NAME` if a column was renamed, or added and dropped. An earlier task may have
        // backfilled it under a name that neither the catalog nor the stream shows.
        let had_other_name = |(index, new): (usize, &Column)| match old.columns.get(index) {
            Some(old) => !new.is_dropped() && old.name != new.name,
            None => new.is_dropped(),
        };
        if may_be_replay && self.columns.iter().enumerate().any(had_other_name) {
            former.insert(ANY_NAME);
        }
        let current: BTreeSet<u64> = self.names().collect();
        self.retired = former.difference(&current).copied().collect();
    }
}
