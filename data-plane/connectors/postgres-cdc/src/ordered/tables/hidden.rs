//! Keeps hidden columns, rows and tables hidden when their values get other names. It does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use towpath_cdc::TableId;
use towpath_cdc::filter::Filters;
use towpath_cdc::hidden::{Hiding, Mark, update_marks};
use towpath_copy::conditions::{self, Conditions};
use towpath_copy::hiding::{Outline, exposure, keeps_exclusion, stems};
use towpath_copy::messages::{Problem, Secrets};

use crate::ordered::checks::Reading;
use crate::ordered::definitions::{Definition, oid_of};

/// Above this size, the offset omits the names of the columns that are not hidden.
const MAX_STORED_BYTES: usize = 128 << 10;

/// A table's name without its schema, each attribute's name and mark, and the columns that its condition tests. Tables
/// of different schemas often share one.
type StoredShape = (String, Vec<(String, Option<Mark>)>, Vec<String>);
/// A table's OID, its schema, the index of its shape, and its condition.
type StoredTable = (u32, String, usize, Option<conditions::Mark>);
type Stored = (Vec<StoredShape>, Vec<StoredTable>, Vec<(u32, String, String)>);

/// What the offset remembers of the existing tables that have something to hide, even if they are not copied.
#[derive(Default)]
pub(in crate::ordered) struct HiddenTables {
    tables: BTreeMap<u32, Hidden>,
    /// The last name under which each table was excluded.
    excluded: BTreeMap<u32, TableId>,
}

#[derive(Clone, Default)]
struct Hidden {
    name: TableId,
    /// The name of each attribute, which is empty for a dropped one.
    columns: Vec<String>,
    /// The mark of each attribute.
    marks: Vec<Option<Mark>>,
    condition: Option<conditions::Mark>,
    tested: Vec<String>,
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
        reading: &Reading,
        known: &BTreeSet<u32>,
        filtered: &BTreeMap<u64, conditions::Mark>,
        filters: &Filters,
        conditions: &Conditions,
    ) -> BTreeMap<u32, Verdict> {
        let definitions = &reading.definitions.tables;
        let new = Vec::from_iter(definitions.iter().filter(|(oid, _)| !known.contains(oid)));
        // A new table can have been filled before or after the other changes, and its original can be gone.
        let mut originals = Vec::from_iter(self.tables.values().filter(|_| !new.is_empty()).cloned());

        let mut verdicts = BTreeMap::new();
        for (&oid, definition) in definitions {
            let mut table = self.tables.remove(&oid).unwrap_or_default();
            table.describe(definition);
            for partition in &definition.surveyed.partitions {
                if let Some(attached) = self.tables.remove(&oid_of(partition)) {
                    table.take_partition(&attached);
                }
            }
            let mut relations = definition.surveyed.relations();
            let stored = relations.find_map(|one| filtered.get(&one.storage.oid).copied());
            table.condition = table.condition.or(stored);

            let is_later = !known.is_empty() && !known.contains(&oid);
            if let Some(origin) = self.take_exclusion(oid, &table.name, is_later, filters) {
                table
                    .marks
                    .fill(Some(Mark::new(format!("{origin}.*"), Hiding::Whole)));
            }
            verdicts.insert(oid, table.judge(definition, filters, conditions));
            self.keep(oid, table);
        }

        originals.extend(self.tables.values().filter(|_| !new.is_empty()).cloned());
        let originals = Vec::from_iter(originals.iter().map(|original| (original, original.outline())));
        for (&oid, definition) in new {
            let mut table = self.tables.remove(&oid).unwrap_or_default();
            table.describe(definition);
            let own = table.outline();
            for (original, outline) in &originals {
                // The tables that exist when a pipeline is created are the user's choice.
                if !known.is_empty() || original.name == table.name {
                    table.inherit(&own, original, outline);
                }
            }
            verdicts.insert(oid, table.judge(definition, filters, conditions));
            self.keep(oid, table);
        }

        let exists = |oid: &u32| reading.existing.contains(&u64::from(*oid));
        self.tables.retain(|oid, _| exists(oid));
        self.excluded.retain(|oid, _| exists(oid));
        self.excluded.extend(reading.excluded.clone());
        verdicts
    }

    /// Returns the excluded table whose rows a copied table can have.
    fn take_exclusion(
        &mut self,
        oid: u32,
        name: &TableId,
        is_later: bool,
        filters: &Filters,
    ) -> Option<TableId> {
        if let Some(earlier) = self.excluded.remove(&oid) {
            return (earlier != *name && keeps_exclusion(&earlier.name, &name.name)).then_some(earlier);
        }
        let stems = if is_later { stems(&name.name) } else { Vec::new() };
        let mut namesakes = stems.into_iter().map(|stem| TableId {
            namespace: name.namespace.clone(),
            name: stem,
        });
        namesakes.find(|namesake| filters.excludes_table(namesake))
    }

    fn keep(&mut self, oid: u32, table: Hidden) {
        if table.condition.is_some() || table.marks.iter().any(Option::is_some) {
            self.tables.insert(oid, table);
        }
    }

    /// Returns `None` if there is nothing to store.
    pub(in crate::ordered) fn encode(&self) -> Option<String> {
        if self.tables.is_empty() && self.excluded.is_empty() {
            return None;
        }
        let text = self.encode_columns(true);
        Some(if text.len() > MAX_STORED_BYTES {
            self.encode_columns(false)
        } else {
            text
        })
    }

    fn encode_columns(&self, has_all_names: bool) -> String {
        let mut indexes = BTreeMap::new();
        let mut stored = Stored::default();
        for (&oid, table) in &self.tables {
            let schema = &table.name.namespace;
            let column = |(name, mark): (&String, &Option<Mark>)| {
                let name = if has_all_names || mark.is_some() {
                    name.clone()
                } else {
                    String::new()
                };
                let mut mark = mark.clone();
                // A name that starts with a dot is in the table's own schema.
                if let Some(mark) = mark
                    .as_mut()
                    .filter(|mark| mark.name.starts_with(&format!("{schema}.")))
                {
                    mark.name.drain(..schema.len());
                }
                (name, mark)
            };
            let columns = table.columns.iter().zip(&table.marks).map(column).collect();
            let shape: StoredShape = (table.name.name.clone(), columns, table.tested.clone());
            let index = *indexes.entry(shape).or_insert_with_key(|shape| {
                stored.0.push(shape.clone());
                stored.0.len() - 1
            });
            stored.1.push((oid, schema.clone(), index, table.condition));
        }

        let excluded = self.excluded.iter();
        stored.2 = Vec::from_iter(excluded.map(|(oid, id)| (*oid, id.namespace.clone(), id.name.clone())));
        serde_json::to_string(&stored).expect("lists of strings and numbers are valid JSON")
    }

    pub(in crate::ordered) fn decode(text: &str) -> Option<Self> {
        let (shapes, tables, excluded): Stored = serde_json::from_str(text).ok()?;
        let table = |(oid, namespace, index, condition): StoredTable| {
            let (name, columns, tested) = shapes.get(index)?.clone();
            let (columns, mut marks): (_, Vec<Option<Mark>>) = columns.into_iter().unzip();
            for mark in marks
                .iter_mut()
                .flatten()
                .filter(|mark| mark.name.starts_with('.'))
            {
                mark.name.insert_str(0, &namespace);
            }
            let hidden = Hidden {
                name: TableId { namespace, name },
                columns,
                marks,
                condition,
                tested,
            };
            Some((oid, hidden))
        };
        let excluded = excluded.into_iter();
        Some(Self {
            tables: tables.into_iter().map(table).collect::<Option<_>>()?,
            excluded: excluded
                .map(|(oid, namespace, name)| (oid, TableId { namespace, name }))
                .collect(),
        })
    }
}

impl Hidden {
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
    }

    fn outline(&self) -> Outline {
        let columns = self.columns.iter().filter(|name| !name.is_empty());
        Outline::new(&self.name.namespace, &self.name.name, columns)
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

    fn take_partition(&mut self, partition: &Self) {
        for (column, mark) in partition.marked_columns() {
            self.mark(column, mark);
        }
        self.condition = self.condition.or(partition.condition);
    }

    /// Hides what this new table can have received from `original`. `own` and `outline` are their outlines.
    fn inherit(&mut self, own: &Outline, original: &Self, outline: &Outline) {
        for (column, mark) in original.marked_columns() {
            for index in own.receivers(outline, column) {
                self.mark(&own.columns()[index], mark);
            }
        }
        if self.condition.is_none()
            && original.condition.is_some()
            && own.may_have_rows_of(outline, &original.tested)
        {
            self.condition = original.condition;
            self.tested.clone_from(&original.tested);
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
