//! Finds stored rows by other columns than the key: the children of a cascade, and the rows that a keyless table
//! deletes. Both compare a *digest*, an expression that has a Bloom filter index.

use bytes::{Buf, Bytes};
use foldhash::HashMap;
use towpath_copy::cells::Cells;
use towpath_copy::sink::{Found, Lookup};

use crate::client::Client;
use crate::errors::RequestError;
use crate::rows::Rows;
use crate::sql::{bytes_literal, list, literal};
use crate::storage::digests::{key_digest, reference_digest, row_digest};
use crate::storage::{Field, Storage};
use crate::values::{ColumnType, Scalar};

/// Returns the text after `FROM` that selects the current rows in which `expressions` are as in one of `samples`.
/// `samples` are rows of `fields`, in RowBinary.
fn matching_rows(
    client: &Client,
    storage: &Storage,
    expressions: &str,
    fields: &[&Field],
    samples: &[u8],
) -> String {
    format!(
        "{} AND {}",
        storage.current_rows(client),
        is_among(expressions, fields, samples)
    )
}

/// Returns the condition that a row has one of `keys`, which are in RowBinary.
pub(crate) fn key_condition(storage: &Storage, keys: &[u8]) -> String {
    let fields = storage.fields_of(&storage.key);
    let condition = is_among(&list(fields.iter().map(|field| field.quoted())), &fields, keys);
    if !storage.needs_key_index() {
        return condition;
    }
    format!(
        "{condition} AND {}",
        is_among(&key_digest(storage), &fields, keys)
    )
}

fn is_among(expressions: &str, fields: &[&Field], samples: &[u8]) -> String {
    format!(
        "({expressions}) IN (SELECT {expressions} FROM format(RowBinary, {}, {}))",
        literal(&list(fields.iter().map(|field| field.declaration()))),
        bytes_literal(samples)
    )
}

pub(crate) async fn find_children(
    client: &Client,
    storage: &Storage,
    lookup: &Lookup,
    found: &mut Found,
) -> Result<(), RequestError> {
    let fields = storage.fields_of(&lookup.reference.columns);
    let mut samples = Vec::new();
    for tuple in &lookup.buckets {
        let start = samples.len();
        let mut cells = fields.iter().zip(Cells::new(tuple));
        if !cells.all(|(field, cell)| field.data_type.encode(cell.value(), &mut samples).is_some()) {
            // Skip a sample that the column types cannot hold, because no stored row can match it.
            samples.truncate(start);
        }
    }

    let digest = reference_digest(storage, &lookup.reference);
    let source = matching_rows(client, storage, &digest, &fields, &samples);

    let mut rows = Rows::select(client, &selection(&storage.fields_of(&lookup.columns)), &source).await?;
    while let Some(row) = rows.next_cells().await? {
        found.push(row);
    }
    Ok(())
}

/// Returns the `_row` number and the values of each row that `wanted` counts, and lowers those counts. All rows are in
/// RowBinary.
pub(crate) async fn find_keyless_rows(
    client: &Client,
    storage: &Storage,
    wanted: &mut HashMap<Vec<u8>, u64>,
) -> Result<Vec<(u64, Bytes)>, RequestError> {
    let mut found = Vec::new();
    let Some(most) = wanted.values().max() else {
        return Ok(found);
    };

    let fields: Vec<_> = storage.fields.iter().collect();
    let samples: Vec<_> = wanted.keys().flatten().copied().collect();
    let source = format!(
        "{} LIMIT {most} BY {}",
        matching_rows(client, storage, &row_digest(storage), &fields, &samples),
        list(storage.fields.iter().map(Field::quoted))
    );

    let mut columns = selection(&fields);
    columns.insert(0, ("_row".to_owned(), Scalar::UInt64.required()));
    let mut rows = Rows::select(client, &columns, &source).await?;
    while let Some(mut row) = rows.next().await? {
        let number = row.get_u64_le();
        if let Some(count @ 1..) = wanted.get_mut(&*row) {
            *count -= 1;
            found.push((number, row));
        }
    }

    Ok(found)
}

pub(crate) fn selection(fields: &[&Field]) -> Vec<(String, ColumnType)> {
    fields
        .iter()
        .map(|field| (field.quoted(), field.data_type))
        .collect()
}
