//! Remembers a transaction's writes to embedded tables, and turns them into queries for the outdated documents.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use serde_json::{Value as Json, json};
use towpath_copy::sink::Role;

use super::layout::{Step, term};
use crate::documents::{DIGESTS, Shape};
use crate::names::alias_of;

/// The maximum number of written rows that are remembered for one step, which bounds memory use. Beyond it, all
/// documents are checked.
const MAX_ROWS: usize = 100_000;
/// The number of rows in one query. Each row needs three clauses, and a query may have 1,024 clauses by default.
pub(super) const ROWS_PER_QUERY: usize = 250;

#[derive(Default)]
pub(crate) struct Changes {
    /// The aliases of the written tables.
    tables: HashSet<String>,
    /// The steps for which all written rows are known, by their salts.
    steps: HashMap<u64, StepChanges>,
}

struct StepChanges {
    step: Arc<Step>,
    /// The last write of each row, by its key digest.
    rows: HashMap<u64, WrittenRow>,
}

/// The digests of a written row. A deleted row has only a key.
#[derive(Clone, Copy)]
pub(super) struct WrittenRow {
    key: u64,
    join: Option<u64>,
    version: Option<u64>,
}

impl Changes {
    pub(super) fn watch(&mut self, root: &Shape) {
        for step in steps(root) {
            let changes = StepChanges {
                step: Arc::clone(step),
                rows: HashMap::new(),
            };
            self.steps.insert(step.salt, changes);
        }
    }

    /// Records the write of a document, or with `None`, its deletion.
    pub(crate) fn record(&mut self, shape: &Shape, id: &str, row: Option<&[u8]>) {
        let table = &shape.place.definition;
        if shape.place.role == Role::Staging || (self.steps.is_empty() && !table.is_joined()) {
            return;
        }
        if !self.tables.contains(alias_of(table)) {
            self.tables.insert(alias_of(table).to_owned());
        }
        self.steps.retain(|_, StepChanges { step, rows }| {
            if step.table.name == table.name {
                let key = step.key_digest(id);
                let cells = row.map(|row| step.project(&shape.fields, row));
                let value = cells.as_ref().and_then(|cells| step.own_value(cells));
                let join = value.map(|value| step.join_digest(&value));
                let version = cells.map(|cells| step.version_digest(key, &cells));
                rows.insert(key, WrittenRow { key, join, version });
            }
            rows.len() <= MAX_ROWS
        });
    }

    /// Returns the written rows that a root may embed, or `None` if they are not all known.
    pub(super) fn rows_for(&self, root: &Shape) -> Option<Vec<WrittenRow>> {
        let mut rows = Vec::new();
        for step in steps(root).filter(|step| self.tables.contains(alias_of(&step.table))) {
            rows.extend(self.steps.get(&step.salt)?.rows.values());
        }
        Some(rows)
    }
}

/// Matches the documents that have a row's key or join value, but not its version.
pub(super) fn outdated_query(rows: &[WrittenRow]) -> Json {
    let clauses = rows.iter().map(|row| {
        let read: Vec<_> = [row.key].into_iter().chain(row.join).map(term).collect();
        let current = Vec::from_iter(
            row.version
                .map(|version| json!({ "term": { DIGESTS: term(version) } })),
        );
        json!({ "bool": { "filter": { "terms": { DIGESTS: read } }, "must_not": current } })
    });
    json!({ "bool": { "should": Vec::from_iter(clauses) } })
}

fn steps(root: &Shape) -> impl Iterator<Item = &Arc<Step>> {
    root.embedded.iter().flat_map(|field| &field.steps)
}
