//! Turns loaded and changed rows into document writes, and finds the rows affected by a foreign key's cascade.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use bytes::Bytes;
use serde_json::json;
use towpath_copy::cells::{self, Cell, Cells};
use towpath_copy::messages::LoadRows;
use towpath_copy::sink::{Deletion, Found, Lookup, Place, RowSet};
use towpath_search_client::requests::{self, source};
use towpath_search_client::scroll::Scroll;

use crate::cluster::Cluster;
use crate::documents::{DIGESTS, Shape, stored_digests};
use crate::errors::{Result, changed_by_pipeline, diverged};
use crate::indexes;
use crate::state::State;
use crate::writer::Writer;

/// How many stored documents are read at once. They can have large values, so this bounds memory use.
const MAX_READS: usize = 100;
/// The maximum number of digests in one query. The default of `index.max_terms_count` is 65,536.
pub(crate) const MAX_TERMS: usize = 10_000;
const MISSING_ROW: &str = "the source changed a row that the copy lacks";

pub(crate) async fn load(
    cluster: &Cluster,
    state: &mut State,
    writer: &mut Writer,
    place: &Place,
    loads: &[LoadRows],
) -> Result<()> {
    let shape = indexes::shape_of(state, place)?;
    if shape.is_keyless() {
        mark(cluster, state, place).await?;
    }
    let mut ids = HashSet::new();
    let may_repeat_keys = loads.iter().any(|load| load.may_repeat_keys);
    for load in loads {
        for row in cells::rows(&load.rows, load.count, place.definition.columns.len()) {
            // Skip a repeated key, because the queue takes only one write for each document.
            if !may_repeat_keys || ids.insert(shape.row_id(row)) {
                writer.put(state, &shape, row).await?;
            }
        }
    }
    Ok(())
}

pub(crate) async fn write(
    cluster: &Cluster,
    state: &mut State,
    writer: &mut Writer,
    set: &RowSet,
) -> Result<()> {
    if set.truncates {
        indexes::create(cluster, state, &set.place).await?;
    }

    let shape = indexes::shape_of(state, &set.place)?;
    if shape.is_keyless() || !set.moves.is_empty() {
        mark(cluster, state, &set.place).await?;
    }

    if shape.is_keyless() {
        for deletions in set.deletes.chunks(MAX_TERMS) {
            delete_keyless(cluster, state, writer, &shape, deletions).await?;
        }
    } else {
        let keys = set
            .deletes
            .iter()
            .map(|deletion| &deletion.key)
            .chain(&set.transients);
        let mut ids: HashSet<String> = keys.map(|key| shape.id(Cells::new(key))).collect();
        // Differently formatted JSON keys can share an ID, so do not delete an ID that this set also inserts.
        for row in &set.inserts {
            ids.remove(&shape.row_id(row));
        }
        for id in ids {
            writer.delete(state, &shape, id).await?;
        }
    }

    let mut partial = Vec::new();
    for row in set.updates.iter().chain(&set.inserts) {
        if Cells::new(row).any(|cell| cell == Cell::Unchanged) {
            partial.push((shape.row_id(row), row));
        } else {
            writer.put(state, &shape, row).await?;
        }
    }

    if !partial.is_empty() || !set.moves.is_empty() {
        indexes::require_readable(cluster, state, &set.place).await?;
    }
    for rows in partial.chunks(MAX_READS) {
        // A missing document is not an error: during a replay, a later change may already have deleted it.
        for row in fill_unchanged(cluster, &shape, set, rows).await? {
            writer.put(state, &shape, &row).await?;
        }
    }

    move_rows(cluster, state, writer, &shape, set).await
}

pub(crate) async fn find(
    cluster: &Cluster,
    state: &mut State,
    lookup: &Lookup,
    found: &mut Found,
) -> Result<()> {
    indexes::require_readable(cluster, state, &lookup.place).await?;
    mark(cluster, state, &lookup.place).await?;

    let shape = indexes::shape_of(state, &lookup.place)?;
    let positions: Vec<_> = shape.positions(&lookup.columns).collect();
    let mut scroll = Scroll::new(cluster.admin.clone(), &shape.index).matching(shape.query(lookup));
    let outcome = collect(&mut scroll, &shape, &positions, found).await;
    scroll.close().await;
    outcome
}

/// Stores a mark on the table if it needs one. Checks for a write block first, because a failure after the mark causes
/// a reload.
async fn mark(cluster: &Cluster, state: &mut State, place: &Place) -> Result<()> {
    if state.needs_mark(place.mark()) {
        indexes::require_unblocked(cluster, state, place).await?;
        state.mark(place.mark()).await?;
    }
    Ok(())
}

/// Applies updates that change a row's key, in order. Consecutive ones are batched until a key repeats.
async fn move_rows(
    cluster: &Cluster,
    state: &mut State,
    writer: &mut Writer,
    shape: &Arc<Shape>,
    set: &RowSet,
) -> Result<()> {
    let mut rest = &set.moves[..];
    while !rest.is_empty() {
        let mut rows = Vec::new();
        let mut ids = Vec::new();
        for next in rest.iter().take(MAX_READS) {
            let old = shape.id(Cells::new(&next.key));
            let new = shape.row_id(&next.row);
            if ids.contains(&old) || ids.contains(&new) {
                break;
            }
            ids.extend([old.clone(), new]);
            rows.push((old, &next.row));
        }
        rest = &rest[rows.len()..];

        writer.flush(state).await?;
        let completed = fill_unchanged(cluster, shape, set, &rows).await?;
        if completed.len() < rows.len() {
            return Err(diverged(&set.place, MISSING_ROW).into());
        }

        for ((old, _), row) in rows.into_iter().zip(completed) {
            writer.put(state, shape, &row).await?;
            if old != shape.row_id(&row) {
                writer.delete(state, shape, old).await?;
            }
        }
    }
    Ok(())
}

/// Fills in the `Unchanged` cells of each `(ID, row)` from the stored document. Omits rows without a document.
async fn fill_unchanged(
    cluster: &Cluster,
    shape: &Shape,
    set: &RowSet,
    rows: &[(String, &Bytes)],
) -> Result<Vec<Bytes>> {
    let wanted = rows
        .iter()
        .map(|(id, _)| json!({ "_index": shape.index, "_id": id }))
        .collect();

    let mut completed = Vec::new();
    let documents = requests::documents(&cluster.admin, wanted).await?;
    for (document, (_, row)) in documents.into_iter().zip(rows) {
        if let Some(source) = source(&shape.index, document)? {
            let unchanged = Cells::new(row)
                .enumerate()
                .filter(|(_, cell)| *cell == Cell::Unchanged);
            let needed: Vec<_> = unchanged.map(|(at, _)| at).collect();
            let stored = shape.read(serde_json::from_slice(&source).ok(), &needed)?;
            let pairs = Cells::new(row).zip(Cells::new(&stored));
            completed.push(cells::encode(
                pairs.map(|(new, old)| if new == Cell::Unchanged { old } else { new }),
            ));
        } else if shape.has_checksums() && !set.is_tolerant {
            // Fail instead of skipping the row, because an ingest pipeline that dropped its old version may accept the
            // new one.
            return Err(changed_by_pipeline(&shape.place));
        }
    }
    Ok(completed)
}

/// Deletes rows of a keyless table. It finds them by their digests, because such a table's document IDs are generated.
async fn delete_keyless(
    cluster: &Cluster,
    state: &mut State,
    writer: &mut Writer,
    shape: &Arc<Shape>,
    deletions: &[Deletion],
) -> Result<()> {
    let mut remaining = HashMap::<String, u64>::new();
    for deletion in deletions {
        *remaining.entry(shape.row_digest(&deletion.key)).or_default() += deletion.count;
    }

    let query = json!({ "terms": { DIGESTS: Vec::from_iter(remaining.keys()) } });
    let mut scroll = Scroll::new(cluster.admin.clone(), &shape.index).matching(query);
    while !remaining.is_empty()
        && let hits @ [_, ..] = &scroll.next_page().await?[..]
    {
        for hit in hits {
            let digests = stored_digests(hit.source.as_deref());
            if let Some(count @ 1..) = digests.first().and_then(|digest| remaining.get_mut(digest)) {
                *count -= 1;
                writer.delete(state, shape, hit.id.clone()).await?;
            }
        }
        remaining.retain(|_, count| *count > 0);
    }
    scroll.close().await;

    if remaining.is_empty() {
        return Ok(());
    }
    Err(diverged(&shape.place, MISSING_ROW).into())
}

/// Adds each document's cells at these positions to `found`.
async fn collect(scroll: &mut Scroll, shape: &Shape, positions: &[usize], found: &mut Found) -> Result<()> {
    while let hits @ [_, ..] = &scroll.next_page().await?[..] {
        for hit in hits {
            let row = shape.read(hit.source.as_deref(), positions)?;
            let row: Vec<_> = Cells::new(&row).collect();
            found.push(&cells::encode(positions.iter().map(|at| row[*at])));
        }
    }
    Ok(())
}
