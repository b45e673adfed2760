//! Turns rows into documents in the right order: a row that embeds other rows is joined only after their writes have
//! been sent.

use std::collections::BTreeMap;
use std::mem::take;
use std::sync::Arc;

use towpath_copy::sink::{Place, ProgressReporter};

use crate::bulk::Bulk;
use crate::cluster::{Aliases, Cluster};
use crate::documents::Shape;
use crate::embedding::layout::Embedded;
use crate::embedding::{Changes, Joiner};
use crate::errors::{ForTable, Result};
use crate::names::alias_of;
use crate::state::State;

/// Unjoined rows are flushed at either of these limits. Larger batches need fewer lookups, but more memory.
const MAX_UNJOINED_ROWS: usize = 10_000;
const MAX_UNJOINED_BYTES: usize = 8 << 20;
/// The minimum number of documents for which an activity is reported. Smaller updates end too soon for a report to be
/// useful.
const MIN_REPORTED_DOCUMENTS: usize = 1000;

/// The open transaction's document writes.
///
/// Each write through [`Self::put`] or [`Self::delete`] is recorded in `changes`, so that the commit finds the
/// documents that embed its row. After [`Self::flush`], no write is queued or unjoined.
pub(crate) struct Writer {
    cluster: Arc<Cluster>,
    bulk: Bulk,
    unjoined: Unjoined,
    changes: Changes,
    on_progress: Option<ProgressReporter>,
}

/// The written rows of roots, by index name. They wait until the other queued writes are sent, so that the joins see
/// those writes.
#[derive(Default)]
struct Unjoined {
    batches: BTreeMap<String, Batch>,
    bytes: usize,
}

struct Batch {
    shape: Arc<Shape>,
    ids: Vec<String>,
    rows: Vec<Vec<u8>>,
}

impl Unjoined {
    fn push(&mut self, shape: &Arc<Shape>, id: String, row: &[u8]) {
        let batch = self.batches.entry(shape.index.clone()).or_insert_with(|| Batch {
            shape: Arc::clone(shape),
            ids: Vec::new(),
            rows: Vec::new(),
        });
        batch.ids.push(id);
        batch.rows.push(row.to_vec());
        self.bytes += row.len();
    }

    fn is_full(&self) -> bool {
        self.bytes >= MAX_UNJOINED_BYTES
            || self
                .batches
                .values()
                .any(|batch| batch.rows.len() >= MAX_UNJOINED_ROWS)
    }
}

impl Writer {
    pub(crate) fn new(cluster: &Arc<Cluster>) -> Self {
        Self {
            cluster: Arc::clone(cluster),
            bulk: Bulk::new(Arc::clone(cluster)),
            unjoined: Unjoined::default(),
            changes: Changes::default(),
            on_progress: None,
        }
    }

    /// Starts a transaction, whose writes are recorded in the empty `changes`.
    pub(crate) fn begin(&mut self, changes: Changes) {
        self.changes = changes;
    }

    pub(crate) fn take_changes(&mut self) -> Changes {
        take(&mut self.changes)
    }

    /// Drops the writes that have not been sent.
    pub(crate) fn discard(&mut self) {
        self.bulk.discard();
        self.unjoined = Unjoined::default();
    }

    /// Queues a complete row. Each row of a keyless table gets a new ID.
    pub(crate) async fn put(&mut self, state: &mut State, shape: &Arc<Shape>, row: &[u8]) -> Result<()> {
        let id = if shape.is_keyless() {
            format!("{:x}", state.next_version())
        } else {
            shape.row_id(row)
        };
        self.changes.record(shape, &id, Some(row));
        if shape.embedded.is_empty() {
            return self
                .bulk
                .enqueue(state, shape, id, Some((row, &Embedded::default())))
                .await;
        }
        self.unjoined.push(shape, id, row);
        if self.unjoined.is_full() {
            Box::pin(self.flush(state)).await?;
        }
        Ok(())
    }

    /// Queues a document whose own row is unchanged, with new embedded rows. It outdates no other document.
    pub(crate) async fn put_joined(
        &mut self,
        state: &mut State,
        shape: &Arc<Shape>,
        id: String,
        row: &[u8],
        embedded: &Embedded,
    ) -> Result<()> {
        self.bulk.enqueue(state, shape, id, Some((row, embedded))).await
    }

    pub(crate) async fn delete(&mut self, state: &mut State, shape: &Arc<Shape>, id: String) -> Result<()> {
        self.bulk.forget_sentinel(&shape.index, &id);
        self.changes.record(shape, &id, None);
        self.bulk.enqueue(state, shape, id, None).await
    }

    pub(crate) async fn flush(&mut self, state: &mut State) -> Result<()> {
        self.bulk.send(state).await?;
        Box::pin(self.join_rows(state)).await?;
        self.bulk.send(state).await
    }

    /// Queues the documents of the unjoined rows.
    async fn join_rows(&mut self, state: &mut State) -> Result<()> {
        for Batch { shape, ids, rows } in take(&mut self.unjoined).batches.into_values() {
            // Report an activity, because the health check would otherwise mistake slow joins for a hanging write.
            self.report(rows.len(), || {
                format!("embedding rows in \"{}\"", alias_of(&shape.place.definition))
            });

            let mut joiner = Joiner::new(&self.cluster.admin, &shape, &rows);
            for (id, row) in ids.into_iter().zip(&rows) {
                let embedded = joiner.next(state).await.for_table(&shape.place)?;
                self.bulk
                    .enqueue(state, &shape, id, Some((row, &embedded)))
                    .await?;
            }
        }
        Ok(())
    }

    /// Returns the ID of a document that should exist in the index.
    pub(crate) fn sentinel(&self, index: &str) -> Option<&str> {
        self.bulk.sentinel(index)
    }

    pub(crate) fn forget_deleted_indexes(&mut self, existing: &Aliases) {
        self.bulk.forget_deleted_indexes(existing);
    }

    pub(crate) fn set_progress_reporter(&mut self, reporter: ProgressReporter) {
        self.on_progress = Some(reporter);
    }

    /// Reports an activity, unless it concerns only a few documents.
    pub(crate) fn report(&self, documents: usize, activity: impl FnOnce() -> String) {
        if let Some(report) = &self.on_progress
            && documents >= MIN_REPORTED_DOCUMENTS
        {
            report(activity());
        }
    }

    pub(crate) fn report_progress(&self, root: &Place, done: usize, total: usize) {
        if !root.definition.embeddings.is_empty() {
            self.report(total, || {
                let alias = alias_of(&root.definition);
                format!("updating the embedded rows of \"{alias}\": {done} of {total} documents")
            });
        }
    }
}
