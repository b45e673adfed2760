//! Keeps hidden columns, rows and tables hidden when their values get other names. It does no I/O.

mod excluded;
mod stored;

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use towpath_cdc::TableId;
use towpath_cdc::filter::Filters;
use towpath_cdc::hidden::{Hiding, Mark, update_marks};
use towpath_copy::conditions::{self, Conditions};
use towpath_copy::hiding::{MAX_DEPARTED, Outline, exposure};
use towpath_copy::messages::{Problem, Secrets};

use self::excluded::ExcludedTables;
use crate::ordered::checks::Reading;
use crate::ordered::definitions::{Definition, oid_of};

/// What the offset remembers of the existing tables that have something to hide, even if they are not copied.
#[derive(Default)]
pub(in crate::ordered) struct HiddenTables {
    tables: BTreeMap<u32, Hidden>,
    excluded: ExcludedTables,
    /// The catalog of the last [`Self::apply`]. Not stored.
    previous: Option<Arc<Reading>>,
    /// The copied tables without hidden data that were last dropped or renamed. Not stored.
    departed: Vec<Outline>,
}

#[derive(Clone, Default)]
struct Hidden {
    name: TableId,
    /// The name of each attribute, which is empty for a dropped one.
    columns: Vec<String>,
    /// The mark of each attribute.
    marks: Vec<Option<Mark>>,
    /// The type's OID of each attribute that is not dropped.
    types: Vec<u64>,
    condition: Option<conditions::Mark>,
    tested: Vec<String>,
}

/// A table whose hidden data a new table can have received.
struct Original {
    table: Hidden,
    outline: Outline,
    /// The columns that are [lost](towpath_copy::hiding).
    lost: Vec<String>,
    /// Whether the table or a tested column is lost.
    has_lost_rows: bool,
}

/// What hiding means for a copied table.
#[derive(Default)]
pub(super) struct Verdict {
    pub(super) secrets: Option<Secrets>,
    pub(super) condition: Option<conditions::Mark>,
    /// Set if the table has hidden data that no rule covers.
    pub(super) problem: Option<Problem>,
}

impl HiddenTables {
    /// Marks an attribute for which an offset has no name.
    pub(super) fn add_unnamed(&mut self, oid: u32, id: usize, hiding: Hiding) {
        let marks = &mut self.tables.entry(oid).or_default().marks;
        marks.resize(marks.len().max(id), None);
        if let Some(index) = id.checked_sub(1) {
            marks[index].get_or_insert_with(|| Mark::new(String::new(), hiding));
        }
    }

    /// Adopts a later catalog. `known` has the tables of the previous one, and `filtered` their row conditions, also
    /// by the OIDs of their partitions.
    pub(super) fn apply(
        &mut self,
        reading: &Arc<Reading>,
        known: &BTreeSet<u32>,
        filtered: &BTreeMap<u64, conditions::Mark>,
        filters: &Filters,
        conditions: &Conditions,
    ) -> BTreeMap<u32, Verdict> {
        self.note_departures(reading);
        let definitions = &reading.definitions.tables;
        let new = Vec::from_iter(definitions.iter().filter(|(oid, _)| !known.contains(oid)));
        // A new table can have been filled before or after the other changes, and its original can be gone.
        let to_original = |(oid, table): (&u32, &Hidden)| Original::new(*oid, table, reading, known);
        let mut originals = Vec::from_iter(self.tables.iter().filter(|_| !new.is_empty()).map(to_original));
        let later = Vec::from_iter(new.iter().map(|(oid, _)| **oid).filter(|_| !known.is_empty()));
        let exclusions = self.excluded.apply(reading, &later, &self.departed, filters);

        let mut verdicts = BTreeMap::new();
        for (&oid, definition) in definitions {
            let mut table = self.tables.remove(&oid).unwrap_or_default();
            table.describe(definition);
            for partition in &definition.surveyed.partitions {
                if let Some(attached) = self.tables.remove(&oid_of(partition)) {
                    table.take_marks(&attached);
                }
            }
            for (column, mark) in &definition.partition_marks {
                table.mark(column, mark);
            }
            let mut relations = definition.surveyed.relations();
            let stored = relations.find_map(|one| filtered.get(&one.storage.oid).copied());
            table.condition = table.condition.or(stored);

            if let Some(origin) = exclusions.get(&oid) {
                table.marks.fill(Some(Mark::from_excluded_table(origin)));
            }
            verdicts.insert(oid, table.judge(definition, filters, conditions));
            self.keep(oid, table);
        }

        originals.extend(self.tables.iter().filter(|_| !new.is_empty()).map(to_original));
        let departed = std::mem::take(&mut self.departed);
        let models = LazyCell::new(|| {
            let older = definitions.iter().filter(|(oid, _)| known.contains(oid));
            let older = older.map(|(_, one)| Hidden::from_definition(one).outline());
            Vec::from_iter(older.chain(departed.iter().cloned()))
        });
        let lacking = if known.is_empty() {
            tables_lacking_a_column(reading, filters)
        } else {
            BTreeSet::new()
        };
        for (&oid, definition) in new {
            let mut table = self.tables.remove(&oid).unwrap_or_default();
            table.describe(definition);
            if lacking.contains(&table.name) {
                table.marks.fill(Some(Mark::new(String::new(), Hiding::Whole)));
            }
            let own = table.outline();
            for original in &originals {
                // The tables that exist when a pipeline is created are the user's choice.
                if !known.is_empty() || original.table.name == table.name {
                    table.inherit(&own, original, || {
                        models
                            .iter()
                            .any(|model| own.is_modeled_on(model, &original.outline))
                    });
                }
            }
            verdicts.insert(oid, table.judge(definition, filters, conditions));
            self.keep(oid, table);
        }

        for (&oid, definition) in definitions {
            if let Some(mut table) = self.with_ancestors_rules(oid, definition, reading, filters) {
                verdicts.insert(oid, table.judge(definition, filters, conditions));
                self.tables.remove(&oid);
                self.keep(oid, table);
            }
        }

        self.departed = departed;
        self.departed
            .drain(..self.departed.len().saturating_sub(MAX_DEPARTED));
        self.tables.retain(|oid, _| reading.has_table(*oid));
        verdicts
    }

    fn note_departures(&mut self, reading: &Arc<Reading>) {
        let Some(previous) = self.previous.replace(Arc::clone(reading)) else {
            return;
        };
        for (oid, table) in &previous.definitions.tables {
            let now = reading.definitions.tables.get(oid);
            if now.is_none_or(|now| now.surveyed.name != table.surveyed.name)
                && !self.tables.contains_key(oid)
            {
                self.departed.push(Hidden::from_definition(table).outline());
            }
        }
    }

    /// Adds what is hidden in the table's ancestors, whose queries show its rows. Returns `None` if it has no ancestor.
    fn with_ancestors_rules(
        &self,
        oid: u32,
        definition: &Definition,
        reading: &Reading,
        filters: &Filters,
    ) -> Option<Hidden> {
        let lineage = &reading.definitions.survey.lineage;
        let ancestors = Some(lineage.ancestors(oid)).filter(|all| !all.is_empty())?;
        let mut table = self.tables.get(&oid).cloned().unwrap_or_default();
        table.describe(definition);
        for ancestor in ancestors {
            if let Some(name) = lineage.name(ancestor).filter(|name| filters.excludes_table(name)) {
                table.marks.fill(Some(Mark::from_excluded_table(name)));
            } else if let Some(parent) = self.tables.get(&ancestor) {
                table.take_marks(parent);
            }
        }
        Some(table)
    }

    fn keep(&mut self, oid: u32, table: Hidden) {
        if table.condition.is_some() || table.marks.iter().any(Option::is_some) {
            self.tables.insert(oid, table);
        }
    }
}

/// Returns the tables that lack a column which a rule hides. Any of their columns can be that one.
fn tables_lacking_a_column<'a>(reading: &'a Reading, filters: &Filters) -> BTreeSet<&'a TableId> {
    let tables = reading.definitions.tables.values().map(|definition| {
        let columns = definition.surveyed.own.attributes.iter();
        (
            &definition.surveyed.listed.id,
            columns.map(|column| column.name.as_str()).collect(),
        )
    });
    filters.named_columns.lacking_tables(&Vec::from_iter(tables))
}

impl Original {
    fn new(oid: u32, table: &Hidden, reading: &Reading, known: &BTreeSet<u32>) -> Self {
        let definitions = &reading.definitions.tables;
        let has_name = |one: &&Definition| one.surveyed.listed.id == table.name;
        // A new table of this name counts in any schema, as when one tenant's schema is dropped and another created.
        let replaces = |(oid, one): &(&u32, &Definition)| {
            !known.contains(oid) && one.surveyed.listed.id.name == table.name.name
        };
        let holder = definitions
            .get(&oid)
            .filter(has_name)
            .or_else(|| definitions.values().find(has_name))
            .or_else(|| Some(definitions.iter().find(replaces)?.1));

        let is_unselected = reading.has_table(oid) && !definitions.contains_key(&oid);
        let holder = holder.map(|one| Hidden::from_definition(one).columns);
        let is_lost =
            |column: &String| !is_unselected && holder.as_ref().is_none_or(|all| !all.contains(column));
        let marked = table.marked_columns().map(|(column, _)| column);
        Self {
            lost: marked.filter(|column| is_lost(column)).cloned().collect(),
            has_lost_rows: (holder.is_none() && !is_unselected) || table.tested.iter().any(is_lost),
            outline: table.outline(),
            table: table.clone(),
        }
    }
}

impl Hidden {
    fn from_definition(definition: &Definition) -> Self {
        let mut table = Self::default();
        table.describe(definition);
        table
    }

    /// Takes the table's current names.
    fn describe(&mut self, definition: &Definition) {
        self.name.clone_from(&definition.surveyed.listed.id);
        let attributes = definition
            .surveyed
            .own
            .attributes
            .iter()
            .zip(&definition.attributes);
        let names = attributes.map(|(one, _)| (!one.column.is_dropped()).then(|| one.name.clone()));
        self.columns = names.map(Option::unwrap_or_default).collect();
        self.marks.resize(self.columns.len(), None);
        let columns = definition.surveyed.own.attributes.iter().map(|one| one.column);
        self.types = Vec::from_iter(columns.filter(|one| !one.is_dropped()).map(|one| one.type_oid));
    }

    fn outline(&self) -> Outline {
        let columns = self.columns.iter().filter(|name| !name.is_empty());
        Outline::new(&self.name.namespace, &self.name.name, columns).with_types(&self.types)
    }

    fn marked_columns(&self) -> impl Iterator<Item = (&String, &Mark)> {
        let columns = self.columns.iter().zip(&self.marks);
        columns.filter_map(|(name, mark)| Some((name, mark.as_ref()?)))
    }

    fn mark(&mut self, column: &str, mark: &Mark) {
        if let Some(index) = self.columns.iter().position(|name| name == column)
            && self.marks[index]
                .as_ref()
                .is_none_or(|own| own.hiding < mark.hiding)
        {
            self.marks[index] = Some(mark.clone());
        }
    }

    /// Hides what is hidden in a table whose rows this one shares.
    fn take_marks(&mut self, other: &Self) {
        for (column, mark) in other.marked_columns() {
            self.mark(column, mark);
        }
        self.condition = self.condition.or(other.condition);
    }

    /// Hides what this new table can have received from `original`. `own` is this table's outline. `has_model` tells
    /// whether another table explains the resemblance, which does not count for lost data.
    fn inherit(&mut self, own: &Outline, original: &Original, has_model: impl FnOnce() -> bool) {
        let Original { table, outline, .. } = original;
        let has_model = LazyCell::new(has_model);
        // A table whose exclusion was removed does not inherit it from its own backups.
        let ended = Mark::from_excluded_table(&self.name);
        for (column, mark) in table.marked_columns().filter(|(_, mark)| **mark != ended) {
            let is_lost = original.lost.contains(column);
            if mark.is_from_excluded_table() && !own.may_be_copy_of(outline, is_lost) {
                continue;
            }
            let receivers = if is_lost {
                own.receivers_of_lost(outline, column)
            } else {
                own.receivers(outline, column)
            };
            for index in receivers.into_iter().filter(|_| is_lost || !*has_model) {
                self.mark(&own.columns()[index], mark);
            }
        }

        if self.condition.is_none()
            && table.condition.is_some()
            && ((own.may_have_rows_of(outline, &table.tested) && (original.has_lost_rows || !*has_model))
                || (original.has_lost_rows && !own.is_unrelated(outline)))
        {
            self.condition = table.condition;
            self.tested.clone_from(&table.tested);
        }
    }

    /// Compares the marks with the current rules, and updates them.
    fn judge(&mut self, definition: &Definition, filters: &Filters, conditions: &Conditions) -> Verdict {
        let filter = definition.filter.as_ref();
        let escape =
            conditions.update_mark(&mut self.condition, filter, &self.name.namespace, &self.name.name);
        let rulings = definition.rulings(filters);
        let exposed = update_marks(&rulings, &mut self.marks);

        let mut secrets = definition.secrets(&rulings, &self.marks);
        secrets.has_hidden_rows = self.condition.is_some();
        if secrets.has_hidden_rows && secrets.tested.is_empty() {
            secrets.tested.clone_from(&self.tested);
        }
        self.tested.clone_from(&secrets.tested);

        let exposed = Vec::from_iter(exposed.into_iter().map(|index| {
            let origin = self.marks[index].as_ref().map(|mark| mark.name.as_str());
            (self.columns[index].as_str(), origin.unwrap_or_default())
        }));
        let count = self.columns.iter().filter(|name| !name.is_empty()).count();
        Verdict {
            problem: escape.or_else(|| exposure(&definition.surveyed.name, &exposed, count)),
            secrets: secrets.into_option(),
            condition: self.condition,
        }
    }
}
