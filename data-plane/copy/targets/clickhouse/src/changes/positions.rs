//! Writes the tombstones that keep each row at one [position](crate::storage::positions).

use bytes::Bytes;
use foldhash::HashMap;
use towpath_copy::cells::{Cell, Cells};
use towpath_copy::sink::Place;

use crate::errors::{ForTable, Result};
use crate::lookup::{key_condition, selection};
use crate::rows::Rows;
use crate::sql::list;
use crate::state::State;
use crate::storage::{Field, Storage};
use crate::writer::Writer;
use crate::writer::inserts::{Change, encode_row};

/// Returns the positions that `changes` vacate, as rows of [`Storage::position_fields`] in RowBinary.
///
/// Inserts are looked up too, because an interrupted attempt may have written their keys elsewhere.
pub(crate) async fn find_vacated(
    writer: &mut Writer,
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
        writer.client.table(&storage.table),
        storage.serial,
        key_condition(storage, &samples),
        storage.sorting_key()
    );
    // Use the ID of the table's inserts, so that a stale task's insert cannot arrive after this lookup.
    let request = Rows::request(&columns, &source).exclusive(&storage.uuid);
    let mut rows = Rows::send(&writer.client, &columns, request)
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
        if change
            .is_some_and(|change| encode_position(storage, &fields, change).as_deref() != Some(&*position))
        {
            moves_partial_row |= matches!(change, Some(Change::Partial(..)));
            vacated.push(position);
        }
    }

    // An insert is atomic only within a partition. A crash could keep just the tombstone, and so lose the unchanged
    // values.
    if moves_partial_row && storage.layout.partitioning.is_some() {
        writer.mark([place]).await?;
    }
    Ok(vacated)
}

/// Keeps only the last row of each key, after a load whose scans may have read a row at several positions.
pub(crate) async fn remove_repeated_keys(state: &mut State, staging: &Place) -> Result<()> {
    let storage = state.require_storage(staging)?;
    if storage.key.is_empty() || !storage.is_movable() {
        return Ok(());
    }

    let key = list(storage.fields_of(&storage.key).into_iter().map(Field::quoted));
    let rows = storage.current_rows(&state.client);
    let repeated = format!(
        "{rows} ORDER BY {key}, _version DESC LIMIT 1, {} BY {key}",
        u32::MAX
    );
    delete_rows(state, staging, &storage, &repeated).await
}

/// Writes a tombstone for each row of `source`, which is a query's text after `FROM`.
pub(crate) async fn delete_rows(
    state: &mut State,
    place: &Place,
    storage: &Storage,
    source: &str,
) -> Result<()> {
    let statement = tombstones_sql(state, storage, source);
    state.client.execute(statement).await.for_table(place)
}

pub(crate) fn tombstones_sql(state: &mut State, storage: &Storage, source: &str) -> String {
    let columns = storage.sorting_key();
    format!(
        "INSERT INTO {} ({columns}, _version, _deleted) SELECT *, {}, 1 FROM (SELECT {columns} FROM {source}) WHERE {}",
        state.client.table(&storage.table),
        state.next_version(),
        state.guard()
    )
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
