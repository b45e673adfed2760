//! Keeps embedded rows (`copy.embed`) current, by joining the sink's own indexes. A *root* is a table whose documents
//! embed rows.
//!
//! Each document records, as digests, what was read to build it: the join values that were looked up, and each found
//! row's key and *version* (a hash of the columns in use). Before a commit, the sink rebuilds every document that has
//! the key or join value of a written row, but not that row's new version. This needs no old row values, and a replay
//! finds only the documents that are still outdated. If an embedded table has a new index, the sink checks all
//! documents instead.
//!
//! A replay need not repeat a rebuild, because the row may have changed back, so nothing would supersede a request that
//! arrives late. The sink therefore stores the documents' IDs before it writes them, and rewrites any *unconfirmed*
//! ones at the next commit.

pub(crate) mod audit;
mod changes;
mod joins;
pub(crate) mod layout;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::{Value as Json, json};
use towpath_connect::ConnectorError;
use towpath_copy::messages::{StagingPhase, Table};
use towpath_copy::sink::{Checkpoint, Mark, Place, Role, TableCopy};
use towpath_search_client::scroll::{Hit, Scroll};

pub(crate) use self::changes::Changes;
use self::changes::{ROWS_PER_QUERY, outdated_query};
pub(crate) use self::joins::Joiner;
use crate::cluster::Cluster;
use crate::documents::Shape;
use crate::errors::{ForTable, Result};
use crate::indexes;
use crate::names::alias_of;
use crate::state::State;
use crate::writer::Writer;

/// The sink waits for all responses once this many documents are unconfirmed, which bounds the size of its state.
const MAX_UNCONFIRMED: usize = 4000;

/// The visible and staging indexes of all roots.
#[derive(Clone, Default)]
pub(crate) struct Roots(BTreeMap<Mark, Root>);

#[derive(Clone)]
struct Root {
    shape: Arc<Shape>,
    /// Whether the root's documents may be written. False for a parked or frozen table, whose faults must not stop the
    /// tables that it embeds.
    is_writable: bool,
}

/// The documents that a rebuild writes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Writes {
    Outdated,
    /// All matches, which must be unconfirmed already.
    All,
}

/// Rebuilds the documents of one index.
struct Rebuild<'a> {
    cluster: &'a Cluster,
    state: &'a mut State,
    writer: &'a mut Writer,
    shape: &'a Arc<Shape>,
    writes: Writes,
    /// How many documents the queries so far have matched.
    checked: usize,
}

impl Roots {
    /// Replaces what is known about these tables.
    pub(crate) fn update(&mut self, tables: &[TableCopy], state: &State) {
        for table in tables {
            let progress = &table.progress;
            let is_loading = progress.phase() != StagingPhase::Unspecified;
            self.0.retain(|mark, _| mark.number != progress.number);

            for (role, definition, is_in_use) in [
                (Role::Visible, &table.visible, !progress.is_frozen),
                (Role::Staging, &table.staging, is_loading),
            ] {
                let Some(definition) = definition.clone().filter(|table| !table.embeddings.is_empty()) else {
                    continue;
                };
                let place = Place {
                    number: progress.number,
                    role,
                    definition,
                };
                if let Some(index) = state.index(place.mark()) {
                    let shape = Arc::new(Shape::new(&place, index));
                    let is_writable = is_in_use && table.problem().is_none();
                    self.0.insert(place.mark(), Root { shape, is_writable });
                }
            }
        }
    }

    pub(crate) fn contains(&self, number: u64) -> bool {
        self.0.keys().any(|mark| mark.number == number)
    }

    /// Returns an empty record of changes for a new transaction.
    pub(crate) fn watch(&self) -> Changes {
        let mut changes = Changes::default();
        self.0.values().for_each(|root| changes.watch(&root.shape));
        changes
    }

    /// Rebuilds the documents that the transaction has outdated. This must be the last step before the commit.
    pub(crate) async fn update_documents(
        &mut self,
        cluster: &Cluster,
        state: &mut State,
        writer: &mut Writer,
        checkpoint: &Checkpoint,
        changed: &[TableCopy],
    ) -> Result<()> {
        if self.0.is_empty() && cluster.names.embed_rules.is_empty() {
            return Ok(());
        }

        let mut roots = self.clone();
        roots.update(changed, state);
        roots
            .0
            .retain(|mark, _| !checkpoint.removed.contains(&mark.number));

        let changes = writer.take_changes();
        for root in roots.0.values_mut() {
            // Look up the root's current index, because a truncation replaces the index without changing the table's
            // state.
            let Some(index) = state.index(root.shape.place.mark()) else {
                continue;
            };
            if index.name != root.shape.index {
                root.shape = Arc::new(Shape::new(&root.shape.place, index));
            }
            update_root(cluster, state, writer, root, &changes)
                .await
                .for_table(&root.shape.place)?;
        }

        *self = roots;
        Ok(())
    }
}

/// The current value for a root's [`Index::joined_indexes`](crate::state::Index::joined_indexes).
pub(crate) fn joined_indexes(state: &State, root: &Table) -> Vec<String> {
    let indexes = root.embedded_names().map(|name| state.visible_index(&name.name));
    indexes
        .map(|index| index.map(|index| index.name.clone()).unwrap_or_default())
        .collect()
}

async fn update_root(
    cluster: &Cluster,
    state: &mut State,
    writer: &mut Writer,
    Root { shape, is_writable }: &Root,
    changes: &Changes,
) -> Result<()> {
    if let Some(ids) = state.unconfirmed(&shape.index).filter(|_| *is_writable) {
        let query = json!({ "ids": { "values": ids } });
        Rebuild::new(cluster, state, writer, shape, Writes::All)
            .run(query)
            .await?;
    }

    let place = &shape.place;
    let mut joined = joined_indexes(state, &place.definition);
    let was_current = indexes::index_of(state, place)?.joined_indexes == joined;
    match changes.rows_for(shape).filter(|_| was_current) {
        Some(rows) if *is_writable || rows.is_empty() => {
            // Report an activity, because these queries can be slow even if they find nothing, which would look like a
            // hanging write.
            writer.report(rows.len(), || {
                let alias = alias_of(&place.definition);
                format!("finding the outdated documents of \"{alias}\"")
            });

            let mut rebuild = Rebuild::new(cluster, state, writer, shape, Writes::Outdated);
            for rows in rows.chunks(ROWS_PER_QUERY) {
                rebuild.run(outdated_query(rows)).await?;
            }
        }
        None if *is_writable && place.role == Role::Visible => {
            let mut rebuild = Rebuild::new(cluster, state, writer, shape, Writes::Outdated);
            rebuild.run(json!({ "match_all": {} })).await?;
        }
        // Record that the documents may be outdated. The commit that publishes or resumes the root then checks all of
        // them.
        Some(_) | None => joined.clear(),
    }
    if indexes::index_of(state, place)?.joined_indexes != joined {
        let mut index = indexes::index_of(state, place)?.clone();
        index.joined_indexes = joined;
        state.set_index(place.mark(), Some(index));
    }
    Ok(())
}

impl<'a> Rebuild<'a> {
    fn new(
        cluster: &'a Cluster,
        state: &'a mut State,
        writer: &'a mut Writer,
        shape: &'a Arc<Shape>,
        writes: Writes,
    ) -> Self {
        Self {
            cluster,
            state,
            writer,
            shape,
            writes,
            checked: 0,
        }
    }

    async fn run(&mut self, query: Json) -> Result<()> {
        let mut scroll = Scroll::new(self.cluster.admin.clone(), &self.shape.index).matching(query);
        let outcome = self.write_pages(&mut scroll).await;
        scroll.close().await;
        outcome
    }

    async fn write_pages(&mut self, scroll: &mut Scroll) -> Result<()> {
        let place = &self.shape.place;
        let mut hits = scroll.next_page().await?;
        let total = self.checked + scroll.total();
        if !hits.is_empty() {
            indexes::require_readable(self.cluster, self.state, place).await?;
        }

        while !hits.is_empty() {
            self.writer.report_progress(place, self.checked, total);
            self.checked += hits.len();
            self.write_page(&hits).await?;

            let unconfirmed = self.state.unconfirmed(&self.shape.index).map_or(0, BTreeSet::len);
            if self.writes == Writes::Outdated && unconfirmed >= MAX_UNCONFIRMED {
                self.confirm().await?;
            }
            hits = scroll.next_page().await?;
        }
        self.confirm().await
    }

    async fn write_page(&mut self, hits: &[Hit]) -> Result<()> {
        let shape = self.shape;
        let rows = read_rows(shape, hits)?;
        let mut joiner = Joiner::new(&self.cluster.admin, shape, &rows);
        let mut is_announced = self.writes == Writes::All;

        for (at, (hit, row)) in hits.iter().zip(&rows).enumerate() {
            let embedded = joiner.next(self.state).await?;
            if self.writes == Writes::Outdated
                && embedded
                    .differences(&shape.embedded, hit.source.as_deref())
                    .is_empty()
            {
                continue;
            }

            if !is_announced {
                let ids = hits[at..].iter().map(|hit| hit.id.clone());
                self.state.announce(&shape.index, ids).await?;
                is_announced = true;
            }
            self.writer
                .put_joined(self.state, shape, hit.id.clone(), row, &embedded)
                .await?;
        }
        Ok(())
    }

    async fn confirm(&mut self) -> Result<()> {
        self.writer.flush(self.state).await?;
        self.state.confirm(&self.shape.index);
        Ok(())
    }
}

fn read_rows(shape: &Shape, hits: &[Hit]) -> Result<Vec<Vec<u8>>, ConnectorError> {
    hits.iter()
        .map(|hit| shape.fields.read(hit.source.as_deref()))
        .collect()
}
