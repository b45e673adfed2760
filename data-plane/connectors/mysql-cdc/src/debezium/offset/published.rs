//! What consumers have been sent of each table, and its form in an offset. Names and types are hashed, because every
//! offset lists every captured table.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use towpath_cdc::{Column, TableId};
use towpath_connect::{OffsetMap, OffsetValue, Result, Type};

use crate::debezium::captured::Captured;
use crate::hash::stable_hash;
use crate::settings::Settings;
use crate::stored;

/// The offset field that lists each table: the hash of its name in 16 hexadecimal digits, and the hashes of its key and
/// its fields in 8 digits each.
const TABLES: &str = "towpath_published_tables";
/// The offset field that lists each retired column: the hashes of its table and its name, in 8 hexadecimal digits each.
const RETIRED: &str = "towpath_retired_columns";
/// Above this number of retired columns, the entries of the table with the most are replaced by a wildcard.
const MAX_RETIRED: usize = 8192;
/// The wildcard hash, which stands for every column or every table.
const ANY: u32 = 0;

/// The hashes of the names, types and value modes in a table's records.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Shape {
    /// The hash of the key. All integer types count as one, because they give a row the same identity.
    pub(crate) key: u32,
    fields: u32,
}

/// What consumers have been sent of each table. Call [`Self::refresh`] after a change.
#[derive(Default)]
pub(crate) struct Published {
    tables: BTreeMap<u64, Shape>,
    /// The columns that were dropped or renamed, including those whose whole table was dropped or renamed.
    retired: BTreeSet<(u32, u32)>,
    /// The offset's fields, which all records share. Empty until there is a baseline.
    fields: Vec<(&'static str, OffsetValue)>,
}

/// What a sink depends on in a field's schema. Optionality and defaults are not part of it.
pub(crate) fn field_type(column: &Column) -> Option<[&str; 3]> {
    let schema = column.schema.as_ref()?;
    let name = schema.name();
    let scale = schema.parameter("scale");
    Some([
        schema.kind().name(),
        name.unwrap_or_default(),
        scale.unwrap_or_default(),
    ])
}

fn short_hash<'a>(parts: impl IntoIterator<Item = &'a str>) -> u32 {
    let hash = stable_hash(parts);
    u32::try_from((hash ^ (hash >> 32)) & u64::from(u32::MAX)).unwrap_or_default()
}

fn table_hash(id: &TableId) -> u64 {
    stable_hash([&*id.namespace, &*id.name])
}

fn column_hashes(id: &TableId, column: &str) -> (u32, u32) {
    (
        short_hash([&*id.namespace, &*id.name]),
        short_hash([&*column.to_lowercase()]),
    )
}

/// Whether the column is an integer, which includes a `BIGINT UNSIGNED` that is sent as a decimal.
fn is_integer(table: &Captured, index: usize) -> bool {
    let schema = table.table.columns[index].schema.as_ref();
    table.converters[index].is_unsigned().is_some()
        && schema.is_some_and(|schema| schema.kind() != Type::Boolean)
}

impl Shape {
    pub(crate) fn new(table: &Captured, settings: &Settings) -> Self {
        let id = &table.table.id;
        let common = &settings.common;
        let describe = |index: usize, has_type: bool| {
            let column = &table.table.columns[index];
            let kind = field_type(column)
                .filter(|_| has_type)
                .unwrap_or_default()
                .join(" ");
            let name = common.naming.fields.adjust_field(&column.name);
            let mode = table.converters[index].value_mode();
            format!("{name} {kind} {mode}")
        };

        let key = common.filters.key_of(&table.table).into_iter();
        let mut key: Vec<_> = key
            .map(|index| describe(index, !is_integer(table, index)))
            .collect();
        key.push(common.naming.topic(id));
        if let Ok(Some((name, value))) = common.naming.key_field(id) {
            key.extend([name.to_owned(), value]);
        }

        let columns = table.table.columns.iter().enumerate();
        let fields: Vec<_> = columns
            .filter(|(index, _)| table.layout.used_columns()[*index])
            .flat_map(|(index, column)| {
                [
                    describe(index, true),
                    common.mask_signature(id, &column.name).unwrap_or_default(),
                ]
            })
            .collect();

        Self {
            key: short_hash(key.iter().map(String::as_str)),
            fields: short_hash(fields.iter().map(String::as_str)),
        }
    }
}

/// Parses a field that consists of entries with `width` characters each.
fn entries<T, C: FromIterator<T> + Default>(
    offset: &OffsetMap,
    key: &str,
    width: usize,
    parse: impl Fn(&str) -> Option<T>,
) -> Result<C> {
    let parsed = stored::parse(offset, key, |text| {
        let starts = (0..text.len()).step_by(width);
        starts
            .map(|start| parse(text.get(start..start + width)?))
            .collect::<Option<C>>()
    });
    Ok(parsed?.unwrap_or_default())
}

impl Published {
    pub(crate) fn from_offset(offset: &OffsetMap) -> Result<Self> {
        let short = |digits: &str| u32::from_str_radix(digits, 16).ok();
        let table = |entry: &str| {
            let key = short(entry.get(16..24)?)?;
            let fields = short(entry.get(24..)?)?;
            Some((
                u64::from_str_radix(entry.get(..16)?, 16).ok()?,
                Shape { key, fields },
            ))
        };

        let mut published = Self {
            tables: entries(offset, TABLES, 32, table)?,
            retired: entries(offset, RETIRED, 16, |entry| {
                short(entry.get(..8)?).zip(short(entry.get(8..)?))
            })?,
            fields: Vec::new(),
        };
        if offset.get(TABLES).is_some() {
            published.refresh();
        }
        Ok(published)
    }

    pub(crate) fn refresh(&mut self) {
        let table =
            |(name, Shape { key, fields }): (&u64, &Shape)| format!("{name:016x}{key:08x}{fields:08x}");
        let tables: Vec<_> = self.tables.iter().map(table).collect();
        let retired: Vec<_> = self
            .retired
            .iter()
            .map(|(table, name)| format!("{table:08x}{name:08x}"))
            .collect();
        self.fields = vec![(TABLES, tables.concat().as_str().into())];
        self.fields
            .extend((!retired.is_empty()).then(|| (RETIRED, retired.concat().as_str().into())));
    }

    #[inline]
    pub(crate) fn store(&self, mut offset: OffsetMap) -> OffsetMap {
        for (key, value) in &self.fields {
            offset.insert_static(key, value.clone());
        }
        offset
    }

    pub(crate) fn stored_bytes(&self) -> usize {
        self.tables.len() * 32 + self.retired.len() * 16
    }

    pub(crate) fn has_baseline(&self) -> bool {
        !self.fields.is_empty()
    }

    pub(crate) fn contains(&self, id: &TableId) -> bool {
        self.tables.contains_key(&table_hash(id))
    }

    pub(crate) fn insert(&mut self, id: &TableId, shape: Shape) {
        self.tables.insert(table_hash(id), shape);
    }

    pub(crate) fn remove(&mut self, id: &TableId) -> Option<Shape> {
        self.tables.remove(&table_hash(id))
    }

    pub(crate) fn retain(&mut self, tables: &[&TableId]) {
        let kept: HashSet<_> = tables.iter().map(|id| table_hash(id)).collect();
        self.tables.retain(|name, _| kept.contains(name));
    }

    pub(crate) fn retire_column(&mut self, id: &TableId, column: &str) {
        if !self.is_retired(id, column) {
            self.retired.insert(column_hashes(id, column));
        }
        if self.retired.len() <= MAX_RETIRED {
            return;
        }
        let mut counts = BTreeMap::<u32, usize>::new();
        for (table, _) in &self.retired {
            *counts.entry(*table).or_default() += 1;
        }
        let largest = counts.into_iter().max_by_key(|(_, count)| *count);
        let table = largest
            .filter(|(_, count)| *count > 1)
            .map_or(ANY, |(table, _)| table);
        self.retired.retain(|(other, _)| table != ANY && *other != table);
        self.retired.insert((table, ANY));
    }

    /// Removes a column from the retired ones. Call this when the table has the column again, and consumers will get
    /// all of its values.
    pub(crate) fn revive_column(&mut self, id: &TableId, column: &str) {
        self.retired.remove(&column_hashes(id, column));
    }

    pub(crate) fn is_retired(&self, id: &TableId, column: &str) -> bool {
        let (table, column) = column_hashes(id, column);
        let entries = [(table, column), (table, ANY), (ANY, ANY)];
        entries.iter().any(|entry| self.retired.contains(entry))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retired_columns_of_many_dropped_tables_do_not_affect_other_tables() {
        let id = |number: usize| TableId {
            namespace: "a".to_owned(),
            name: format!("t{number}"),
        };
        let mut published = Published::default();
        for index in 0..MAX_RETIRED + 500 {
            published.retire_column(&id(1 + index / 100), &format!("c{}", index % 100));
        }
        published.refresh();
        let published = Published::from_offset(&published.store(OffsetMap::new())).unwrap();
        assert!(published.retired.len() <= MAX_RETIRED && !published.is_retired(&id(0), "c0"));
        assert!((1..=MAX_RETIRED / 100).all(|number| published.is_retired(&id(number), "c0")));
    }
}
