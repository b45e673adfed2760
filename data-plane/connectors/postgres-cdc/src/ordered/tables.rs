//! What the offset remembers of each table, and the decisions about generations and refreshes. It does no I/O.

pub(super) mod hidden;
pub(super) mod upgrade;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use towpath_cdc::filter::Filters;
use towpath_cdc::hidden::Hiding;
use towpath_copy::conditions::{Conditions, Mark};
use towpath_copy::messages::{Problem, Secrets, Table};
use tracing::info;

use self::hidden::HiddenTables;
use super::checks::Reading;
use super::definitions::{Definition, Definitions, Types, oid_of};
use super::empty_partitions::EmptyPartitions;
use super::offset::Offset;
use crate::catalog::comparison::{Comparison, keeps_values};
use crate::catalog::fingerprint::{EXCLUDED, Fingerprint, Storage, pack, unpack};
use crate::server::visibility::Horizon;

/// An offset of 0.1.7 lists the IDs of hidden columns in `Fingerprint::retired`, and adds this to those of truncated ones.
const TRUNCATED: u64 = 1 << 32;

#[derive(Default)]
pub(super) struct Tracked {
    pub(super) generation: u64,
    refresh: u64,
    print: Fingerprint,
    /// What the definition says is hidden. Not stored.
    secrets: Option<Secrets>,
    /// The row condition, which protects the rows even after a rename.
    condition: Option<Mark>,
    /// Why the table is withheld. Not stored.
    withheld: Option<Problem>,
    /// The versions of the columns at the last check that the stream has passed. `None` until it has passed one in this
    /// generation. The table has neither changes nor loads until then, so a load supplies what is skipped.
    pub(super) settled: Option<Vec<u64>>,
    /// The last transaction that changed the table's name, schema or owner. Not stored.
    name_version: u64,
    /// The partitions that may have lost rows, until the stream has passed their last change.
    pub(super) lost: BTreeSet<u64>,
    /// The transactions that a load must see, because this run may not stream their changes. They wrote to the table
    /// before the run started or the table was published. Not stored.
    pub(super) writers: Vec<u32>,
    empty: EmptyPartitions,
}

pub(super) struct Tables {
    /// The catalog whose definitions have been sent.
    pub(super) reading: Arc<Reading>,
    tracked: BTreeMap<u32, Tracked>,
    /// The last generation or refresh. It counts up from the run's number, which is a time in microseconds.
    token: u64,
    pub(super) hidden: HiddenTables,
    filters: Filters,
    /// Increases with every change.
    pub(super) version: u64,
}

impl Tables {
    /// Restores the tables from an offset. The caller must then call [`Self::apply`].
    pub(super) fn restore(offset: &Offset, reading: Arc<Reading>, filters: Filters) -> Self {
        let mut tracked = decode(&offset.tables).unwrap_or_default();
        let token = tracked
            .values()
            .flat_map(|table| [table.generation, table.refresh])
            .fold(offset.run, u64::max);
        let mut hidden = offset
            .hidden
            .as_deref()
            .and_then(HiddenTables::decode)
            .unwrap_or_default();
        for (oid, table) in &mut tracked {
            // Reset the generation of an unsettled table too, because the earlier run may have gone on to load it, and
            // this run would skip its changes.
            if offset.log == 0 || table.settled.is_none() {
                table.generation = 0;
            }
            for id in table.print.retired.drain(..) {
                let hiding = if id < TRUNCATED {
                    Hiding::Whole
                } else {
                    Hiding::Part
                };
                hidden.add_unnamed(
                    *oid,
                    usize::from(u16::try_from(id % TRUNCATED).unwrap_or_default()),
                    hiding,
                );
            }
        }
        Self {
            reading,
            tracked,
            token,
            hidden,
            filters,
            version: 0,
        }
    }

    pub(super) fn encode(&self) -> Arc<str> {
        encode(&self.tracked).into()
    }

    pub(super) fn get(&self, oid: u32) -> Option<(&Definition, &Tracked)> {
        self.reading
            .definitions
            .tables
            .get(&oid)
            .zip(self.tracked.get(&oid))
    }

    pub(super) fn empty_partitions(&mut self, oid: u32) -> Option<&mut EmptyPartitions> {
        Some(&mut self.tracked.get_mut(&oid)?.empty)
    }

    pub(super) fn oids(&self) -> Vec<u32> {
        self.tracked.keys().copied().collect()
    }

    /// The tables that transaction `xid` may have rewritten, or renamed to replace another. `horizon` is that of the
    /// applied catalog, and sees the transaction.
    pub(super) fn redefined_by(&self, xid: u32, horizon: &Horizon) -> impl Iterator<Item = u32> {
        // A subtransaction has a higher ID than its parent.
        let is_since = move |other: u32| other.wrapping_sub(xid).cast_signed() >= 0 && horizon.sees(other);
        self.tracked.iter().filter_map(move |(oid, tracked)| {
            let is_renamed = u32::try_from(tracked.name_version).is_ok_and(is_since);
            (tracked.withheld.is_none() && (tracked.settled.is_none() || is_renamed)).then_some(*oid)
        })
    }

    /// The table's definition in the stream.
    pub(super) fn message(&self, oid: u32) -> Option<Table> {
        let (definition, tracked) = self.get(oid)?;
        Some(Table {
            generation: tracked.generation,
            refresh: tracked.refresh,
            withheld: tracked.withheld.clone(),
            secrets: tracked.secrets.clone(),
            ..definition.table.clone()
        })
    }

    /// The partitions that streamed tables have gained in this reading.
    pub(super) fn new_partitions(&self, reading: &Reading) -> Vec<Storage> {
        let mut found = Vec::new();
        for (oid, tracked) in self
            .tracked
            .iter()
            .filter(|(_, tracked)| tracked.settled.is_some())
        {
            let partitions = reading
                .definitions
                .tables
                .get(oid)
                .into_iter()
                .flat_map(|one| &one.surveyed.partitions);
            found.extend(
                partitions
                    .filter(|one| !one.is_partitioned && !tracked.has_partition(one.storage.oid))
                    .map(|one| one.storage),
            );
        }
        found
    }

    /// Adopts a later catalog. `empty` has the new partitions without rows.
    pub(super) fn apply(&mut self, reading: &Arc<Reading>, empty: &BTreeSet<u64>, conditions: &Conditions) {
        let is_first = self.version == 0;
        self.reading = Arc::clone(reading);
        let known = self.tracked.keys().copied().collect();
        let marks = self.marks_by_relation();
        let mut verdicts = self
            .hidden
            .apply(reading, &known, &marks, &self.filters, conditions);
        self.version += 1;
        self.tracked
            .retain(|oid, _| reading.definitions.tables.contains_key(oid));

        for (&oid, definition) in &reading.definitions.tables {
            let tracked = self.tracked.entry(oid).or_default();
            let print = definition.fingerprint();
            if is_first || tracked.print.publication != print.publication {
                let writers = definition
                    .surveyed
                    .relations()
                    .filter_map(|one| reading.writers.get(&oid_of(one)));
                tracked.writers = writers.flatten().copied().collect();
            }

            let was_withheld = tracked.withheld.is_some();
            let verdict = verdicts.remove(&oid).unwrap_or_default();
            let previous = std::mem::replace(&mut tracked.condition, verdict.condition);
            tracked.secrets = verdict.secrets;
            tracked.withheld = verdict.problem.or_else(|| definition.problem());

            let need = if tracked.generation == 0 {
                Need::Generation("its earlier changes are not in the stream")
            } else if tracked.condition != previous {
                Need::Generation("its row condition changed")
            } else if was_withheld && tracked.withheld.is_none() {
                Need::Generation("it is no longer parked")
            } else {
                tracked.compare(definition, &reading.definitions.types, empty)
            };

            tracked.name_version = definition.surveyed.fingerprint().name_version;
            tracked.print = print;
            self.demand(oid, need);
        }
    }

    /// The marks of the filtered tables and of their partitions, whose rows stay protected when they are detached or attached.
    fn marks_by_relation(&self) -> BTreeMap<u64, Mark> {
        let marks = self.tracked.values().flat_map(|tracked| {
            let relations = tracked.print.storage.iter();
            relations.map_while(|one| Some((one.oid, tracked.condition?)))
        });
        marks.collect()
    }

    pub(super) fn demand(&mut self, oid: u32, need: Need) {
        let (Some(tracked), Some(definition)) = (
            self.tracked.get_mut(&oid),
            self.reading.definitions.tables.get(&oid),
        ) else {
            return;
        };

        let token = self.token + 1;
        let is_known = tracked.generation != 0;
        let reason = match need {
            Need::Nothing => return,
            Need::Prune(partitions) => {
                tracked.lost.extend(partitions);
                None
            }
            Need::Refresh(reason) => {
                tracked.refresh = token;
                Some(reason)
            }
            Need::Generation(reason) => {
                tracked.generation = token;
                tracked.settled = None;
                tracked.lost = BTreeSet::new();
                Some(reason)
            }
        };

        if reason.is_some() {
            tracked.empty = EmptyPartitions::default();
        }
        if let Some(reason) = reason.filter(|_| is_known) {
            info!(
                table = definition.surveyed.name,
                reason, "the table needs a reload"
            );
        }
        self.token = token;
        self.version += 1;
    }

    /// Notes that the stream has passed a check with the applied catalog. Returns the lost partitions of each table,
    /// unless all of them were empty.
    pub(super) fn settle(&mut self, horizon: &Horizon) -> Vec<(u32, BTreeSet<u64>)> {
        let mut lost = Vec::new();
        for ((&oid, tracked), definition) in self
            .tracked
            .iter_mut()
            .zip(self.reading.definitions.tables.values())
        {
            tracked.writers.retain(|xid| !horizon.sees(*xid));
            let settled = tracked.withheld.is_none().then(|| versions(definition));
            self.version += u64::from(tracked.settled != settled || !tracked.lost.is_empty());
            tracked.settled = settled;
            let partitions = std::mem::take(&mut tracked.lost);
            if !tracked.empty.remove(&partitions) {
                lost.push((oid, partitions));
            }
        }
        lost
    }
}

/// What a table needs, with the reason for the log.
pub(super) enum Need {
    Nothing,
    /// The rows of these partitions must be removed.
    Prune(Vec<u64>),
    Refresh(&'static str),
    Generation(&'static str),
}

impl Tracked {
    pub(super) fn has_partition(&self, oid: u64) -> bool {
        self.print.storage.iter().any(|known| known.oid == oid)
    }

    fn compare(&self, definition: &Definition, types: &Types, empty: &BTreeSet<u64>) -> Need {
        let Some(settled) = &self.settled else {
            return Need::Nothing;
        };

        let old = &self.print;
        let mut new = definition.fingerprint();
        let intact = &BTreeSet::new();
        for storage in &mut new.storage {
            storage.is_empty = empty.contains(&storage.oid);
        }
        let comparison = Comparison {
            old,
            new: &new,
            table: &definition.surveyed,
            intact,
            truncation: None,
            may_be_replay: false,
        };

        let has_new_values = comparison.pairs().any(|(old, new)| {
            !new.column.is_dropped()
                && (old.treatment != new.column.treatment
                    || (old.treatment != EXCLUDED && !keeps_values(old, new)))
        });
        let mut added = new.columns.iter().skip(old.columns.len());
        // Any rewrite also removes an added column's `fill`, which the older changes need.
        let is_altered = old.columns_version != new.columns_version || settled.len() < new.columns.len();
        // A new table's file is named after its OID.
        let is_new_and_rewritten =
            |one: &Storage| ![0, one.oid].contains(&one.file) && !self.has_partition(one.oid);

        if self.withheld.is_some() {
            Need::Generation("it is parked")
        } else if old.publication != new.publication {
            Need::Generation("the publication may have omitted some of its changes")
        } else if comparison.has_new_key() {
            Need::Generation("its key changed")
        } else if has_new_values || added.any(|column| types.may_be_relabeled(column.type_oid)) {
            Need::Generation("a column has another type, enum label, filter or mask")
        } else if is_altered && comparison.is_rewritten(intact) {
            Need::Generation("it was altered and rewritten")
        } else if comparison.has_attached_rows() || new.storage.iter().any(is_new_and_rewritten) {
            Need::Refresh("a partition was attached or rewritten")
        } else if !definition.is_named
            && definition.surveyed.partitions.is_empty()
            && comparison.is_rewritten(intact)
        {
            // Reload, because the table may have been unlogged meanwhile. A streamed truncation does not rule that out,
            // because one transaction can do both.
            Need::Refresh("it was truncated or rewritten, and the publication does not name it")
        } else {
            Some(comparison.lost_partitions())
                .filter(|lost| !lost.is_empty())
                .map_or(Need::Nothing, Need::Prune)
        }
    }

    /// Encodes the table's state as three parts separated by `/`: the refresh with a flag for `settled`, the column
    /// versions in `settled`, and the fingerprint with the generation. Each version is XORed with the previous one,
    /// which is usually equal. A row condition adds a fourth part.
    fn encode(&self) -> String {
        let versions = self.settled.iter().flatten();
        let deltas: Vec<_> = versions
            .scan(0, |last, &version| {
                Some(std::mem::replace(last, version) ^ version)
            })
            .collect();
        let mut print = self.print.clone();
        print.evidence.partitions.extend(&self.lost);
        let header = pack(&[[self.refresh, self.settled.is_some().into()]], |header| header);
        let condition = self.condition.map_or_else(String::new, |mark| {
            format!("/{}", pack(&[mark], |mark| mark.map(u64::from)))
        });
        format!(
            "{header}/{}/{}{condition}",
            pack(&deltas, |delta| [delta]),
            print.encode(self.generation)
        )
    }

    fn decode(text: &str) -> Option<(u32, Self)> {
        let mut parts = text.split('/');
        let [refresh, is_settled] = unpack(parts.next()?, |header| header)?.pop()?;
        let mut versions = unpack(parts.next()?, |[delta]| delta)?;
        for index in 1..versions.len() {
            versions[index] ^= versions[index - 1];
        }

        let (generation, mut print) = Fingerprint::decode(parts.next()?)?;
        let oid = print.oid.try_into().ok()?;
        let lost = print.evidence.partitions.drain(..).collect();
        let settled = (is_settled != 0).then_some(versions);
        let mark = |numbers: [u64; 3]| numbers.map(|number| number.try_into().unwrap_or_default());
        let condition = unpack(parts.next().unwrap_or_default(), mark)?.pop();

        Some((
            oid,
            Self {
                generation,
                refresh,
                print,
                settled,
                lost,
                condition,
                ..Self::default()
            },
        ))
    }
}

fn versions(definition: &Definition) -> Vec<u64> {
    definition
        .surveyed
        .own
        .attributes
        .iter()
        .map(|attribute| attribute.version)
        .collect()
}

pub(super) fn encode(tables: &BTreeMap<u32, Tracked>) -> String {
    tables.values().map(Tracked::encode).collect::<Vec<_>>().join(";")
}

pub(super) fn decode(text: &str) -> Option<BTreeMap<u32, Tracked>> {
    text.split_terminator(';').map(Tracked::decode).collect()
}

/// The size of these tables in an offset.
pub(crate) fn stored_bytes(definitions: &Definitions) -> usize {
    definitions.tables.values().map(table_bytes).sum()
}

/// The maximum space that the table needs in an offset.
fn table_bytes(definition: &Definition) -> usize {
    let tracked = Tracked {
        generation: u64::MAX,
        refresh: u64::MAX,
        print: definition.fingerprint(),
        settled: Some(versions(definition)),
        ..Tracked::default()
    };
    tracked.encode().len()
}
