//! Tracks one partition's in-flight writes to documents versioned by record offset, and classifies version conflicts. A
//! conflict with a later record of the same partition is harmless. Any other conflict means that a change was dropped,
//! because the index has documents from an earlier topic with this name, or from another topic or partition.

use std::collections::HashMap;

use towpath_connect::RecordReference;

/// The maximum number of pending conflicts. Only a long replay has more, and those that are kept reveal a foreign index.
const MAX_PENDING_CONFLICTS: usize = 100_000;

/// The in-flight documents of one partition.
#[derive(Debug, Default)]
pub(crate) struct Versions {
    /// Keyed by document hash.
    documents: HashMap<u64, Document>,
    /// The version of the most recently buffered record.
    last: i64,
    pending_conflicts: usize,
    /// Whether the index was found to hold documents that this partition did not write. If so, later conflicts are
    /// reported without waiting.
    has_foreign_documents: bool,
}

#[derive(Debug, Default)]
struct Document {
    /// The number of unresolved writes, including pending conflicts.
    held: usize,
    newest: i64,
    written: Option<i64>,
    pending_conflicts: Vec<PendingConflict>,
}

/// A record that was rejected because the stored document is newer, although no later record for it has been seen yet.
#[derive(Debug)]
pub(crate) struct PendingConflict {
    pub(crate) document: u64,
    pub(crate) record: RecordReference,
    /// The version of the stored document.
    pub(crate) current: i64,
}

impl Versions {
    /// Registers a buffered record. Returns the pending conflicts that it resolves: those of earlier records for the
    /// same document.
    pub(crate) fn mark_buffered(&mut self, document: Option<u64>, offset: i64) -> Vec<PendingConflict> {
        self.last = offset;
        let Some(document) = document else {
            return Vec::new();
        };
        let state = self.documents.entry(document).or_default();
        state.newest = state.newest.max(offset);
        state.held += 1;
        let (settled, left) = std::mem::take(&mut state.pending_conflicts)
            .into_iter()
            .partition(|pending: &PendingConflict| pending.record.place().offset < offset);
        state.pending_conflicts = left;
        self.pending_conflicts -= settled.len();
        state.held -= settled.len();
        settled
    }

    /// Replaces the latest record's offset with its time version.
    pub(crate) fn set_last_version(&mut self, version: i64) {
        self.last = version;
    }

    /// Marks a write as resolved.
    pub(crate) fn done(&mut self, document: u64, written: Option<i64>) {
        let Some(state) = self.documents.get_mut(&document) else {
            return;
        };
        state.held = state.held.saturating_sub(1);
        state.written = state.written.max(written);
        if state.held == 0 {
            self.documents.remove(&document);
        }
    }

    /// Whether a later record has already written the document, so the record at `offset` must not be retried. The
    /// search engine eventually forgets the versions of deleted documents, so a retry could recreate a deleted
    /// document.
    pub(crate) fn is_overtaken(&self, document: u64, offset: i64) -> bool {
        let written = self.documents.get(&document).and_then(|state| state.written);
        written.is_some_and(|written| written > offset)
    }

    /// Handles a conflict between `record` and the newer stored version `current`. Returns `true` if a later record of
    /// this partition for the same document is written or in flight. Otherwise the conflict stays pending.
    pub(crate) fn conflict(&mut self, document: u64, record: &RecordReference, current: i64) -> bool {
        let state = self.documents.entry(document).or_default();
        if state.newest > record.place().offset
            || (self.pending_conflicts >= MAX_PENDING_CONFLICTS && current > self.last)
        {
            return true;
        }
        state.pending_conflicts.push(PendingConflict {
            document,
            record: record.clone(),
            current,
        });
        self.pending_conflicts += 1;
        false
    }

    /// Removes and returns the conflicts that were not caused by a later record of this partition. `is_at_end` means
    /// that no more records are expected. `end` is the partition's end offset, if it is known.
    pub(crate) fn take_unexplained(&mut self, is_at_end: bool, end: Option<i64>) -> Vec<PendingConflict> {
        if self.pending_conflicts == 0 {
            return Vec::new();
        }

        let all = is_at_end || self.has_foreign_documents;
        let last = self.last;
        // If version `current` was reached without resolving the conflict, that record was for another document.
        let is_unexplained = |pending: &PendingConflict| {
            all || pending.current <= last || end.is_some_and(|end| pending.current >= end)
        };

        let mut found = Vec::new();
        for state in self
            .documents
            .values_mut()
            .filter(|state| !state.pending_conflicts.is_empty())
        {
            let (unexplained, left) = std::mem::take(&mut state.pending_conflicts)
                .into_iter()
                .partition(is_unexplained);
            state.pending_conflicts = left;
            found.extend::<Vec<PendingConflict>>(unexplained);
        }

        self.pending_conflicts -= found.len();
        self.has_foreign_documents |= !found.is_empty();
        found.sort_unstable_by_key(|pending| pending.record.place().offset);
        found
    }
}

#[cfg(test)]
mod tests;
