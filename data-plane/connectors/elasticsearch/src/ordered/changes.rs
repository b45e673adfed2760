//! Turns loads and sets of changes into document writes, and finds the rows that a cascade reaches.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use bytes::Bytes;
use serde::Deserialize;
use serde_json::json;
use towpath_connect::ConnectorError;
use towpath_copy::cells::{self, Cell, Cells};
use towpath_copy::messages::LoadRows;
use towpath_copy::sink::{Deletion, Found, Lookup, Place, RowSet};

use super::Session;
use super::documents::{DIGESTS, Shape};
use super::errors::{Result, diverged};
use crate::events::api::source;
use crate::requests;
use crate::scroll::Scroll;

/// How many stored documents are read at once. They can have large values, so this bounds memory use.
const MAX_READS: usize = 100;
/// How many digests one query has. The default of `index.max_terms_count` is 65,536.
const MAX_TERMS: usize = 10_000;
const MISSING_ROW: &str = "the source changed a row that the copy lacks";

#[derive(Default, Deserialize)]
struct Digests {
    #[serde(rename = "_towpath")]
    digests: Vec<String>,
}

impl Session {
    pub(super) async fn load(&mut self, place: &Place, loads: &[LoadRows]) -> Result<()> {
        let shape = self.shape(place)?;
        if shape.is_keyless() {
            self.state.mark(place.mark()).await?;
        }
        for load in loads {
            for row in cells::rows(&load.rows, load.count, place.definition.columns.len()) {
                self.put(&shape, row).await?;
            }
        }
        Ok(())
    }

    pub(super) async fn write(&mut self, set: &RowSet) -> Result<()> {
        if set.truncates {
            self.create(&set.place).await?;
        }
        let shape = self.shape(&set.place)?;
        if shape.is_keyless() || !set.moves.is_empty() {
            self.state.mark(set.place.mark()).await?;
        }
        if shape.is_keyless() {
            for deletions in set.deletes.chunks(MAX_TERMS) {
                self.delete_rows(&shape, deletions).await?;
            }
        } else {
            let keys = set
                .deletes
                .iter()
                .map(|deletion| &deletion.key)
                .chain(&set.transients);
            let mut ids: HashSet<String> = keys.map(|key| shape.id(Cells::new(key))).collect();
            // Two spellings of a JSON key have the same ID.
            for row in &set.inserts {
                ids.remove(&shape.row_id(row));
            }
            for id in ids {
                self.delete(&shape, id).await?;
            }
        }
        let mut partial = Vec::new();
        for row in set.updates.iter().chain(&set.inserts) {
            if Cells::new(row).any(|cell| cell == Cell::Unchanged) {
                partial.push((shape.row_id(row), row));
            } else {
                self.put(&shape, row).await?;
            }
        }
        for rows in partial.chunks(MAX_READS) {
            // In a replay, a later change may already have deleted the document.
            for row in self.complete(&shape, rows).await? {
                self.put(&shape, &row).await?;
            }
        }
        self.move_rows(&shape, set).await
    }

    pub(super) async fn find(&mut self, lookup: &Lookup, found: &mut Found) -> Result<()> {
        self.require_intact(&lookup.place).await?;
        self.state.mark(lookup.place.mark()).await?;
        let shape = self.shape(&lookup.place)?;
        let positions = Vec::from_iter(shape.positions(&lookup.columns));
        let mut scroll = Scroll::new(self.cluster.admin.clone(), &shape.index).matching(shape.query(lookup));
        while let hits @ [_, ..] = &scroll.next_page().await?[..] {
            for hit in hits {
                let row = shape.fields.read(hit.source.as_deref())?;
                let row = Vec::from_iter(Cells::new(&row));
                found.push(&cells::encode(positions.iter().map(|at| row[*at])));
            }
        }
        scroll.free().await;
        Ok(())
    }

    /// Applies the moves in order. Consecutive ones share their requests unless they have a key in common.
    async fn move_rows(&mut self, shape: &Arc<Shape>, set: &RowSet) -> Result<()> {
        let mut rest = &set.moves[..];
        while !rest.is_empty() {
            let (mut rows, mut ids) = (Vec::new(), Vec::new());
            for next in rest.iter().take(MAX_READS) {
                let (old, new) = (shape.id(Cells::new(&next.key)), shape.row_id(&next.row));
                if ids.contains(&old) || ids.contains(&new) {
                    break;
                }
                ids.extend([old.clone(), new]);
                rows.push((old, &next.row));
            }
            rest = &rest[rows.len()..];
            self.flush().await?;
            let completed = self.complete(shape, &rows).await?;
            if completed.len() < rows.len() {
                return Err(diverged(&set.place, MISSING_ROW).into());
            }
            for ((old, _), row) in rows.into_iter().zip(completed) {
                self.put(shape, &row).await?;
                if old != shape.row_id(&row) {
                    self.delete(shape, old).await?;
                }
            }
        }
        Ok(())
    }

    /// Takes each row's unchanged cells from the document with that ID. Omits the rows that have no document.
    async fn complete(&self, shape: &Shape, rows: &[(String, &Bytes)]) -> Result<Vec<Bytes>, ConnectorError> {
        let wanted = rows
            .iter()
            .map(|(id, _)| json!({ "_index": shape.index, "_id": id }))
            .collect();
        let mut completed = Vec::new();
        for (document, (_, row)) in requests::documents(&self.cluster.admin, wanted)
            .await?
            .into_iter()
            .zip(rows)
        {
            if let Some(source) = source(&shape.index, document)? {
                let stored = shape.fields.read(serde_json::from_slice(&source).ok())?;
                let pairs = Cells::new(row).zip(Cells::new(&stored));
                completed.push(cells::encode(
                    pairs.map(|(new, old)| if new == Cell::Unchanged { old } else { new }),
                ));
            }
        }
        Ok(completed)
    }

    /// Deletes rows of a keyless table.
    async fn delete_rows(&mut self, shape: &Arc<Shape>, deletions: &[Deletion]) -> Result<()> {
        let mut remaining = HashMap::<String, u64>::new();
        for deletion in deletions {
            *remaining.entry(shape.row_digest(&deletion.key)).or_default() += deletion.count;
        }
        let query = json!({ "terms": { DIGESTS: Vec::from_iter(remaining.keys()) } });
        let mut scroll = Scroll::new(self.cluster.admin.clone(), &shape.index).matching(query);
        while !remaining.is_empty()
            && let hits @ [_, ..] = &scroll.next_page().await?[..]
        {
            for hit in hits {
                let parsed = hit
                    .source
                    .as_ref()
                    .and_then(|source| serde_json::from_str(source.get()).ok());
                let Digests { digests } = parsed.unwrap_or_default();
                if let Some(count @ 1..) = digests.first().and_then(|digest| remaining.get_mut(digest)) {
                    *count -= 1;
                    self.delete(shape, hit.id.clone()).await?;
                }
            }
            remaining.retain(|_, count| *count > 0);
        }
        scroll.free().await;
        if remaining.is_empty() {
            return Ok(());
        }
        Err(diverged(&shape.place, MISSING_ROW).into())
    }
}
