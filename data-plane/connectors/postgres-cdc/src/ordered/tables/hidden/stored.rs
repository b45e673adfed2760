//! The form of [`HiddenTables`] in an offset.

use std::collections::BTreeMap;

use towpath_cdc::TableId;
use towpath_cdc::hidden::Mark;
use towpath_copy::conditions;

use super::excluded::ExcludedTables;
use super::{Hidden, HiddenTables};
use crate::ordered::checks::Excluded;

/// Above this size, the offset has less [`Detail`].
const MAX_STORED_BYTES: usize = 128 << 10;

/// A table's name without its schema, each attribute's name and mark, the columns that its condition tests, and the
/// columns' types. Tables of different schemas often share one.
type StoredShape = (String, Vec<(String, Option<Mark>)>, Vec<String>, Vec<u64>);
/// A table's OID, its schema, the index of its shape, and its condition.
type StoredTable = (u32, String, usize, Option<conditions::Mark>);
/// See [`Excluded::columns`].
type StoredColumns = Vec<(String, u64)>;
/// An excluded table's OID, its schema, its name, and the index of its columns.
type StoredExcluded = (u32, String, String, usize);
/// An excluded schema and name, and the OIDs of the partitions that it covers.
type StoredPartitions = (String, String, Vec<u32>);
type Stored = (
    Vec<StoredShape>,
    Vec<StoredTable>,
    Vec<StoredColumns>,
    Vec<StoredExcluded>,
    Vec<StoredPartitions>,
);

/// Which columns an offset names.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Detail {
    All,
    /// None of the excluded tables.
    Copied,
    Hidden,
}

impl HiddenTables {
    /// Returns `None` if there is nothing to store.
    pub(in crate::ordered) fn encode(&self) -> Option<String> {
        if self.tables.is_empty() && self.excluded.tables.is_empty() && self.excluded.partitions.is_empty() {
            return None;
        }
        let mut texts = [Detail::All, Detail::Copied]
            .into_iter()
            .map(|detail| self.encode_with(detail));
        let detailed = texts.find(|text| text.len() <= MAX_STORED_BYTES);
        Some(detailed.unwrap_or_else(|| self.encode_with(Detail::Hidden)))
    }

    fn encode_with(&self, detail: Detail) -> String {
        let mut stored = Stored::default();

        let mut indexes = BTreeMap::new();
        for (&oid, table) in &self.tables {
            let index = intern(table.to_shape(detail), &mut indexes, &mut stored.0);
            stored
                .1
                .push((oid, table.name.namespace.clone(), index, table.condition));
        }

        let mut indexes = BTreeMap::new();
        for (&oid, Excluded { name, columns }) in &self.excluded.tables {
            let columns = columns.iter().filter(|_| detail == Detail::All).cloned();
            let index = intern(columns.collect(), &mut indexes, &mut stored.2);
            stored
                .3
                .push((oid, name.namespace.clone(), name.name.clone(), index));
        }

        let mut partitions: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (&oid, name) in &self.excluded.partitions {
            partitions.entry(name).or_default().push(oid);
        }
        for (name, oids) in partitions {
            stored.4.push((name.namespace.clone(), name.name.clone(), oids));
        }
        serde_json::to_string(&stored).expect("lists of strings and numbers are valid JSON")
    }

    pub(in crate::ordered) fn decode(text: &str) -> Option<Self> {
        let (shapes, tables, columns, excluded, partitions): Stored = serde_json::from_str(text).ok()?;
        let to_hidden = |(oid, namespace, index, condition): StoredTable| {
            let table = Hidden::from_shape(shapes.get(index)?.clone(), namespace);
            Some((oid, Hidden { condition, ..table }))
        };
        let to_excluded = |(oid, namespace, name, index): StoredExcluded| {
            let table = Excluded {
                name: TableId { namespace, name },
                columns: columns.get(index)?.clone(),
            };
            Some((oid, table))
        };
        let to_partitions = |(namespace, name, oids): StoredPartitions| {
            oids.into_iter()
                .zip(std::iter::repeat(TableId { namespace, name }))
        };
        Some(Self {
            tables: tables.into_iter().map(to_hidden).collect::<Option<_>>()?,
            excluded: ExcludedTables {
                tables: excluded.into_iter().map(to_excluded).collect::<Option<_>>()?,
                partitions: partitions.into_iter().flat_map(to_partitions).collect(),
            },
            ..Self::default()
        })
    }
}

impl Hidden {
    fn to_shape(&self, detail: Detail) -> StoredShape {
        let schema = &self.name.namespace;
        let column = |(name, mark): (&String, &Option<Mark>)| {
            let name = if detail != Detail::Hidden || mark.is_some() {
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
        let columns = self.columns.iter().zip(&self.marks).map(column).collect();
        (
            self.name.name.clone(),
            columns,
            self.tested.clone(),
            self.types.clone(),
        )
    }

    fn from_shape((name, columns, tested, types): StoredShape, namespace: String) -> Self {
        let (columns, mut marks): (_, Vec<Option<Mark>>) = columns.into_iter().unzip();
        for mark in marks
            .iter_mut()
            .flatten()
            .filter(|mark| mark.name.starts_with('.'))
        {
            mark.name.insert_str(0, &namespace);
        }
        Self {
            name: TableId { namespace, name },
            columns,
            marks,
            types,
            condition: None,
            tested,
        }
    }
}

/// Returns the index of `value` in `list`, and appends it if `indexes` lacks it.
fn intern<T: Clone + Ord>(value: T, indexes: &mut BTreeMap<T, usize>, list: &mut Vec<T>) -> usize {
    *indexes.entry(value).or_insert_with_key(|value| {
        list.push(value.clone());
        list.len() - 1
    })
}
