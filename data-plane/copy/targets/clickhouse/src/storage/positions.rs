//! Keeps each row in one place when the user has chosen a [`Layout`].
//!
//! A row's *position* is its values in the storage's sorting key: the layout's columns and the row's key. ClickHouse
//! replaces only rows with the same position, so a change must also write a tombstone at the row's old position. The
//! partition and TTL columns are part of the position, so all versions at a position merge and expire together.

use bytes::Bytes;
use foldhash::HashMap;
use serde::{Deserialize, Serialize};
use towpath_copy::cells::{Cell, Cells};
use towpath_copy::messages::Table;
use towpath_copy::sink::Place;

use super::{Field, Storage};
use crate::errors::{ForTable, Result};
use crate::lookup::{key_condition, selection};
use crate::rows::Rows;
use crate::session::Session;
use crate::sql::list;
use crate::writer::inserts::{Change, encode_row};

/// The start of the TTL rule for a layout, by which it differs from a user's.
pub(crate) const TTL_START: &str = "toDateTime(least(greatest(ifNull(";

/// The stored form of a table's `TargetLayout`. Columns are IDs.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Layout {
    order: Vec<u32>,
    /// The column, and a function or the empty string.
    pub(crate) partitioning: Option<(u32, String)>,
    /// The column, and the TTL in seconds.
    pub(crate) expiry: Option<(u32, u32)>,
    /// Whether the table has kept history. Only older releases depend on it: they must refuse the state.
    pub(crate) has_history: bool,
}

impl Layout {
    pub(crate) fn from_definition(definition: &Table) -> Self {
        let layout = definition.target_layout.clone().unwrap_or_default();
        Self {
            order: layout.order,
            partitioning: layout.partitioning.map(|own| (own.column, own.function)),
            expiry: layout.expiry.map(|own| (own.column, own.seconds)),
            has_history: layout.keeps_history,
        }
    }
}

impl Storage {
    /// The IDs of the sorting key's columns. In a keyless table, `_row` follows them.
    pub(crate) fn position(&self) -> Vec<u32> {
        let layout = &self.layout;
        let mut ids = Vec::new();
        let last = [
            layout.partitioning.as_ref().map(|own| own.0),
            layout.expiry.map(|own| own.0),
        ];
        for id in layout.order.iter().chain(&self.key).chain(last.iter().flatten()) {
            if !ids.contains(id) {
                ids.push(*id);
            }
        }
        ids
    }

    pub(crate) fn sorting_key(&self) -> String {
        let names = self.fields_of(&self.position()).into_iter().map(Field::quoted);
        list(names.chain(self.key.is_empty().then(|| "_row".to_owned())))
    }

    /// Whether a row's position depends on more than its key.
    pub(crate) fn is_movable(&self) -> bool {
        self.position().len() > self.key.len()
    }

    /// Whether the key is not the start of the sorting key, so that finding a row needs an index.
    pub(crate) fn needs_key_index(&self) -> bool {
        !self.position().starts_with(&self.key)
    }

    /// Returns the `PARTITION BY`, `ORDER BY` and `TTL` clauses.
    pub(crate) fn layout_sql(&self) -> String {
        let mut clauses = Vec::new();
        if let Some((id, function)) = &self.layout.partitioning
            && let Some(field) = self.field(*id)
        {
            clauses.push(format!("PARTITION BY {function}({})", field.quoted()));
        }
        clauses.push(format!("ORDER BY ({})", self.sorting_key()));

        if let Some((id, seconds)) = self.layout.expiry
            && let Some(field) = self.field(id)
        {
            // Clamp the time, because the server keeps it in 32 bits, and a distant one would wrap around.
            let last = u32::MAX;
            let time = format!(
                "toUnixTimestamp64Second(toDateTime64({}, 0, 'UTC'))",
                field.quoted()
            );
            clauses.push(format!(
                "TTL {TTL_START}{time}, {last}) + {seconds}, 1), {last}), 'UTC')"
            ));
        }
        clauses.join(" ")
    }

    /// Returns the condition that the row of the table `alias` has not expired.
    pub(crate) fn unexpired(&self, alias: &str) -> Option<String> {
        let (id, seconds) = self.layout.expiry?;
        let column = format!("{alias}.{}", self.field(id)?.quoted());
        Some(format!(
            "({column} IS NULL OR {column} > now64(0, 'UTC') - toIntervalSecond({seconds}))"
        ))
    }

    /// The position's fields, starting with the key's.
    pub(crate) fn position_fields(&self) -> Vec<&Field> {
        let mut others = self.position();
        others.retain(|id| !self.key.contains(id));
        self.fields_of(&[self.key.as_slice(), &others].concat())
    }
}

impl Session {
    /// Returns the positions that `changes` vacate, as rows of [`Storage::position_fields`] in RowBinary.
    ///
    /// Inserts are looked up too, because an interrupted attempt may have written their keys elsewhere.
    pub(crate) async fn find_vacated(
        &mut self,
        place: &Place,
        storage: &Storage,
        changes: &HashMap<Bytes, Change>,
    ) -> Result<Vec<Bytes>> {
        if !storage.is_movable() || changes.is_empty() {
            return Ok(Vec::new());
        }

        let key = storage.fields_of(&storage.key);
        let mut by_key = HashMap::default();
        for (cells, change) in changes {
            let mut encoded = Vec::new();
            encode_row(place, key.iter().copied(), &mut Cells::new(cells), &mut encoded)?;
            by_key.insert(encoded, change);
        }
        let samples: Vec<_> = by_key.keys().flatten().copied().collect();

        let fields = storage.position_fields();
        let columns = selection(&fields);
        let source = format!(
            "{} WHERE _version >= {} AND {} GROUP BY {} HAVING argMax(_deleted, _version) = 0",
            self.client.table(&storage.table),
            storage.serial,
            key_condition(storage, &samples),
            storage.sorting_key()
        );
        // Use the ID of the table's inserts, so that a stale task's insert cannot arrive after this lookup.
        let request = Rows::request(&columns, &source).exclusive(&storage.uuid);
        let mut rows = Rows::send(&self.client, &columns, request)
            .await
            .for_table(place)?;

        let mut vacated = Vec::new();
        let mut moves_partial_row = false;
        while let Some(position) = rows.next().await.for_table(place)? {
            let mut rest = &*position;
            for field in &key {
                field.data_type.split(&mut rest);
            }
            let change = by_key.get(&position[..position.len() - rest.len()]);
            if change.is_some_and(|change| {
                encode_position(storage, &fields, change).as_deref() != Some(&*position)
            }) {
                moves_partial_row |= matches!(change, Some(Change::Partial(..)));
                vacated.push(position);
            }
        }

        // An insert is atomic only within a partition. A crash could keep just the tombstone, and so lose the unchanged
        // values.
        if moves_partial_row && storage.layout.partitioning.is_some() {
            self.mark([place]).await?;
        }
        Ok(vacated)
    }

    /// Keeps only the last row of each key, after a load whose scans may have read a row at several positions.
    pub(crate) async fn remove_repeated_keys(&mut self, staging: &Place) -> Result<()> {
        let storage = self.storage(staging)?;
        if storage.key.is_empty() || !storage.is_movable() {
            return Ok(());
        }

        let key = list(storage.fields_of(&storage.key).into_iter().map(Field::quoted));
        let rows = storage.current_rows(&self.client);
        let repeated = format!(
            "{rows} ORDER BY {key}, _version DESC LIMIT 1, {} BY {key}",
            u32::MAX
        );
        self.delete_rows(staging, &storage, &repeated).await
    }

    /// Writes a tombstone for each row of `source`, which is a query's text after `FROM`.
    pub(crate) async fn delete_rows(&mut self, place: &Place, storage: &Storage, source: &str) -> Result<()> {
        let statement = self.tombstones_sql(storage, source);
        self.client.execute(statement).await.for_table(place)
    }

    pub(crate) fn tombstones_sql(&mut self, storage: &Storage, source: &str) -> String {
        let columns = storage.sorting_key();
        format!(
            "INSERT INTO {} ({columns}, _version, _deleted) SELECT *, {}, 1 FROM (SELECT {columns} FROM {source}) WHERE {}",
            self.client.table(&storage.table),
            self.state.next_version(),
            self.state.guard()
        )
    }
}

/// Returns the position of a change's new row, or `None` if it has no row or omits one of the values.
fn encode_position(storage: &Storage, fields: &[&Field], change: &Change) -> Option<Vec<u8>> {
    let (Change::Complete(row) | Change::Partial(row, _)) = change else {
        return None;
    };

    let mut encoded = Vec::new();
    for field in fields {
        let mut cells = storage.fields.iter().zip(Cells::new(row));
        let (_, cell) = cells.find(|(own, cell)| own.id == field.id && *cell != Cell::Unchanged)?;
        field.data_type.encode(cell.value(), &mut encoded)?;
    }
    Some(encoded)
}
