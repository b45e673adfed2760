//! What the offset remembers of each table, and the decisions about generations and refreshes. It does no I/O.

pub(super) mod upgrade;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use towpath_copy::conditions::{Conditions, Mark};
use towpath_copy::messages::{Problem, Table};
use tracing::info;

use super::checks::Reading;
use super::definitions::{Definition, Types, oid_of};
use super::empty_partitions::EmptyPartitions;
use super::offset::Offset;
use crate::auto_backfill::comparison::{Comparison, keeps_values};
use crate::auto_backfill::fingerprint::{EXCLUDED, Fingerprint, Storage, pack, unpack};
use crate::database::joined;
use crate::on_demand::visibility::Horizon;

/// Marks a truncated column's ID in an offset. Earlier releases ignore such numbers, which do not fit a `u32`.
const TRUNCATED: u64 = 1 << 32;

#[derive(Default)]
pub(super) struct Tracked {
    pub(super) generation: u64,
    refresh: u64,
    /// The table's fingerprint. Its `modes` is the digest of the column filters and masks.
    print: Fingerprint,
    /// The IDs of the columns that a filter or mask has ever hidden. Filters and masks match column names, which a
    /// migration can change.
    hidden: BTreeSet<u32>,
    /// The IDs of the columns that have ever been truncated. Any mask may cover these, but a truncation must not cover
    /// those in `hidden`.
    truncated: BTreeSet<u32>,
    /// The row condition, which protects the rows even after a rename.
    condition: Option<Mark>,
    /// Why the table is withheld. Not stored.
    withheld: Option<Problem>,
    /// The versions of the columns at the last check that the stream has passed. `None` until it has passed one in this
    /// generation. The table has neither changes nor loads until then, so a load supplies what is skipped.
    pub(super) settled: Option<Vec<u64>>,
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
    column_rules: u64,
    /// Increases with every change.
    pub(super) version: u64,
}

impl Tables {
    /// Restores the tables from an offset. The caller must then call [`Self::apply`].
    pub(super) fn restore(offset: &Offset, reading: Arc<Reading>, column_rules: u64) -> Self {
        let mut tracked = decode(&offset.tables).unwrap_or_default();
        let token = tracked
            .values()
            .flat_map(|table| [table.generation, table.refresh])
            .fold(offset.run, u64::max);
        for table in tracked.values_mut() {
            // Reset the generation of an unsettled table too, because the earlier run may have gone on to load it, and
            // this run would skip its changes.
            if offset.log == 0 || table.settled.is_none() {
                table.generation = 0;
            }
            if table.print.modes != column_rules {
                table.hidden.clear();
                table.truncated.clear();
            }
        }
        Self {
            reading,
            tracked,
            token,
            column_rules,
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

    /// The table's definition in the stream.
    pub(super) fn message(&self, oid: u32) -> Option<Table> {
        let (definition, tracked) = self.get(oid)?;
        Some(Table {
            generation: tracked.generation,
            refresh: tracked.refresh,
            withheld: tracked.withheld.clone(),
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
        self.hide_in_detached_partitions(|tracked| &mut tracked.hidden);
        self.hide_in_detached_partitions(|tracked| &mut tracked.truncated);
        let marks = self.marks_by_relation();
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
            tracked.hidden.extend(definition.hidden_columns());
            tracked.truncated.extend(definition.truncated_columns());
            let previous = tracked.condition;
            let mut relations = definition.surveyed.relations();
            tracked.condition = relations.find_map(|one| marks.get(&one.storage.oid).copied());
            let escape = conditions.update_mark(&mut tracked.condition, definition.filter.as_ref());
            tracked.withheld = escape
                .or_else(|| tracked.exposure(definition))
                .or_else(|| definition.problem());

            let need = if tracked.generation == 0 {
                Need::Generation("its earlier changes are not in the stream")
            } else if tracked.condition != previous {
                Need::Generation("its row condition changed")
            } else if was_withheld && tracked.withheld.is_none() {
                Need::Generation("it is no longer withheld")
            } else {
                tracked.compare(definition, &reading.definitions.types, empty)
            };

            tracked.print = Fingerprint {
                modes: self.column_rules,
                ..print
            };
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

    /// Marks the parent's hidden columns as hidden in each detached partition. A detached partition is a new table that
    /// holds its parent's rows, but the parent's masks no longer match it.
    fn hide_in_detached_partitions(&mut self, hidden: fn(&mut Tracked) -> &mut BTreeSet<u32>) {
        let definitions = &self.reading.definitions.tables;
        let mut found = Vec::new();
        for (oid, tracked) in &mut self.tracked {
            let Some(parent) = definitions.get(oid) else {
                continue;
            };
            let names: Vec<_> = hidden(tracked)
                .iter()
                .filter_map(|id| Some(&parent.attribute(*id)?.0.name))
                .collect();

            let former = tracked.print.storage.iter().skip(1);
            for table in former.filter_map(|one| definitions.get(&one.oid.try_into().ok()?)) {
                let columns = table
                    .table
                    .columns
                    .iter()
                    .filter(|column| names.contains(&&column.name));
                found.extend(columns.map(|column| (table.surveyed.listed.oid, column.id)));
            }
        }

        for (oid, column) in found {
            hidden(self.tracked.entry(oid).or_default()).insert(column);
        }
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

    /// Describes the hidden columns whose values the definition would send.
    fn exposure(&self, definition: &Definition) -> Option<Problem> {
        let mut exposed = &self.hidden - &definition.hidden_columns().collect();
        exposed.extend(self.truncated.iter().filter(|id| definition.lacks_rule(**id)));
        let columns = exposed.into_iter().filter_map(|id| definition.table.column(id));
        let names = joined(columns.map(|column| format!("`{}.{}`", definition.surveyed.name, column.name)));
        let fix = format!(
            "make the masks or column filters cover {names}. Do so for all such tables at once, because any change of a \
             `column.*` setting ends this protection"
        );
        (!names.is_empty()).then(|| {
            Problem::new(
                "a masked or excluded column has a new qualified name, which no rule hides",
                fix,
            )
        })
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
            Need::Generation("it is withheld")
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
        print.retired.extend(self.hidden.iter().copied().map(u64::from));
        let truncated = self.truncated.iter().map(|id| u64::from(*id) | TRUNCATED);
        print.retired.extend(truncated);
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
        let marked = print.retired.iter().filter_map(|id| id.checked_sub(TRUNCATED));
        let truncated = marked.filter_map(|id| id.try_into().ok()).collect();
        let hidden = print
            .retired
            .drain(..)
            .filter_map(|id| id.try_into().ok())
            .collect();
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
                hidden,
                truncated,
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

/// The maximum space that the table needs in an offset.
pub(super) fn stored_bytes(definition: &Definition) -> usize {
    let tracked = Tracked {
        generation: u64::MAX,
        refresh: u64::MAX,
        print: definition.fingerprint(),
        settled: Some(versions(definition)),
        ..Tracked::default()
    };
    tracked.encode().len()
}
