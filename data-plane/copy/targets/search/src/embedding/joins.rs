//! Looks up the rows that a root's rows embed, in the joined tables' visible indexes. Both the sink and verification
//! use this module.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use serde_json::{Value as Json, json};
use towpath_copy::cells::Cells;
use towpath_copy::keys::EMBED;
use towpath_copy::sink::{Lookup, Place, TargetError};
use towpath_search_client::admin::Admin;
use towpath_search_client::kind::Kind;
use towpath_search_client::scroll::Scroll;

use super::layout::{Embedded, EmbeddedField, MAX_JOINED_ROWS, Matches, Step};
use crate::bulk::MAX_REQUEST_BYTES;
use crate::changes::MAX_TERMS;
use crate::documents::{Field, Shape, join_reference, kind_of};
use crate::errors::{Result, rejected};
use crate::names::alias_of;
use crate::state::State;

/// The memory for the joined rows of one page. A page that needs more is divided.
const MAX_PAGE_BYTES: usize = 16 << 20;
/// The approximate memory that a joined row takes in addition to its values.
const ROW_OVERHEAD_BYTES: usize = 200;

/// Yields the embedded rows for each root row in a list. It looks up as many rows at once as fit in memory.
pub(crate) struct Joiner<'a> {
    admin: Admin,
    root: &'a Shape,
    /// The rows that have not been yielded.
    rows: &'a [Vec<u8>],
    page_size: usize,
    /// How many of `rows` are covered by `matches`.
    covered: usize,
    /// For each embedded field, the matches of each step.
    matches: Vec<Vec<Matches>>,
    free_bytes: usize,
}

impl<'a> Joiner<'a> {
    pub(crate) fn new(admin: &Admin, root: &'a Shape, rows: &'a [Vec<u8>]) -> Self {
        Self {
            admin: admin.clone(),
            root,
            rows,
            page_size: rows.len(),
            covered: 0,
            matches: Vec::new(),
            free_bytes: 0,
        }
    }

    /// Returns what the next row embeds. Call it once for each row.
    pub(crate) async fn next(&mut self, state: &State) -> Result<Embedded> {
        while self.covered == 0 {
            self.read_page(state).await?;
        }
        let mut embedded = Embedded::default();
        for (field, matches) in self.root.embedded.iter().zip(&self.matches) {
            field
                .embed(&self.rows[0], matches, &mut embedded)
                .ok_or_else(|| self.too_large(field))?;
        }
        self.rows = &self.rows[1..];
        self.covered -= 1;
        Ok(embedded)
    }

    /// Looks up the matches of the next rows, or reduces the page size if they do not fit.
    async fn read_page(&mut self, state: &State) -> Result<()> {
        let page = &self.rows[..self.page_size.min(self.rows.len())];
        self.free_bytes = if page.len() == 1 {
            MAX_REQUEST_BYTES
        } else {
            MAX_PAGE_BYTES
        };
        self.matches.clear();

        for field in &self.root.embedded {
            let mut chain = Vec::<Matches>::new();
            for step in &field.steps {
                let values = outer_values(step, page, chain.last());
                chain.push(self.look_up(state, step, &values).await?);
                if self.free_bytes == 0 {
                    self.page_size = page.len().div_ceil(4);
                    return if page.len() == 1 {
                        Err(self.too_large(field))
                    } else {
                        Ok(())
                    };
                }
            }
            self.matches.push(chain);
        }

        self.covered = page.len();
        // Increase the page size again, so that one large document does not slow down all later ones.
        if page.len() == 1 || self.free_bytes > MAX_PAGE_BYTES / 2 {
            self.page_size = 2 * page.len();
        }
        Ok(())
    }

    /// Looks up the rows of a step that have these join values. The result is incomplete if no `free_bytes` remain.
    async fn look_up(&mut self, state: &State, step: &Step, values: &[Vec<u8>]) -> Result<Matches> {
        let mut matches = Matches::new();
        // A table without an index has not been loaded, so nothing matches. Publishing it later updates all documents.
        let Some(index) = state.visible_index(alias_of(&step.table)) else {
            return Ok(matches);
        };
        let place = Place {
            definition: Arc::clone(&step.table),
            ..self.root.place
        };
        let shape = Shape::new(&place, index);
        for values in values.chunks(MAX_TERMS) {
            let mut scroll =
                Scroll::new(self.admin.clone(), &index.name).matching(query(&shape, step, values));
            let outcome = self.collect(&mut scroll, step, values, &mut matches).await;
            scroll.close().await;
            outcome?;
        }
        Ok(matches)
    }

    /// Adds the rows that have one of the sorted `values`. The query can also match other combinations of their parts.
    async fn collect(
        &mut self,
        scroll: &mut Scroll,
        step: &Step,
        values: &[Vec<u8>],
        matches: &mut Matches,
    ) -> Result<()> {
        while self.free_bytes > 0
            && let hits @ [_, ..] = &scroll.next_page().await?[..]
        {
            for hit in hits {
                let cells = step.fields.read(hit.source.as_deref())?;
                if let Some(value) = step
                    .own_value(&cells)
                    .filter(|value| values.binary_search(value).is_ok())
                {
                    self.free_bytes = self.free_bytes.saturating_sub(cells.len() + ROW_OVERHEAD_BYTES);
                    matches
                        .entry(value)
                        .or_default()
                        .push(step.joined_row(&hit.id, cells));
                }
            }
        }
        Ok(())
    }

    fn too_large(&self, field: &EmbeddedField) -> TargetError {
        let place = &self.root.place;
        let reason = format!(
            "{} would embed more than {MAX_JOINED_ROWS} rows or {} MiB in field \"{}\"",
            place.describe_row(&self.rows[0]).as_deref().unwrap_or("a row"),
            MAX_REQUEST_BYTES >> 20,
            field.name
        );
        rejected(
            place,
            reason,
            format!("filter the embedded table, or remove the rule from `{EMBED}`"),
        )
    }
}

/// The distinct values that a step looks up: those of the previous step's rows, or of the roots for the first step.
fn outer_values(step: &Step, roots: &[Vec<u8>], previous: Option<&Matches>) -> Vec<Vec<u8>> {
    let values: BTreeSet<_> = match previous {
        Some(matches) => matches
            .values()
            .flatten()
            .filter_map(|row| step.outer_value(&row.cells))
            .collect(),
        None => roots.iter().filter_map(|row| step.outer_value(row)).collect(),
    };
    Vec::from_iter(values)
}

/// Returns a query that matches at least the rows with these join values.
fn query(shape: &Shape, step: &Step, values: &[Vec<u8>]) -> Json {
    if step.is_by_key() {
        let ids = values.iter().map(|value| shape.id(step.key(value)));
        return json!({ "ids": { "values": Vec::from_iter(ids) } });
    }

    let is_searchable = |value: &&Vec<u8>| {
        let mut parts = step.lookup_fields().zip(Cells::new(value));
        parts.all(|(field, cell)| fits(field, cell.value().unwrap_or_default()))
    };
    let tuples: Vec<_> = values
        .iter()
        .filter(is_searchable)
        .cloned()
        .map(Bytes::from)
        .collect();
    shape.query(&Lookup {
        place: shape.place.clone(),
        reference: join_reference(step.lookup_columns()),
        values: tuples.clone(),
        buckets: tuples,
        columns: Vec::new(),
    })
}

/// Whether the field's type can hold the value. The search engine rejects a query for any other number.
fn fits(field: &Field, value: &[u8]) -> bool {
    match kind_of(field.kind) {
        Kind::Integer => String::from_utf8_lossy(value).parse::<i64>().is_ok(),
        Kind::Decimal => String::from_utf8_lossy(value).parse().is_ok_and(f64::is_finite),
        _ => true,
    }
}
