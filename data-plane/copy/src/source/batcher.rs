//! Divides entries into batches and numbers their records. Small transactions share a batch. One that does not fit a
//! record gets batches of its own, so that a sink can roll it back alone.

use std::collections::VecDeque;
use std::iter::Peekable;

use bytes::Bytes;
use foldhash::HashMap;
use prost::Message as _;

use super::draft::{self, Draft, Owner};
use super::sinks::Ledger;
use crate::messages::entry::Kind;
use crate::messages::{Batch, Caption, Change, Commit, Layout, Name, Table};
use crate::record::{self, Fragments};

/// Enough for the rows that `kcctl tap` shows of a record.
const MAX_CAPTIONS: usize = 20;

/// Where the log's reader is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    BetweenTransactions,
    /// In a transaction that follows this many entries of the draft.
    InTransaction {
        committed_entries: usize,
    },
    /// In a transaction of which a part has been sealed, so that no commit can be sent before its own.
    InSplitTransaction,
}

/// A finished batch. It is encoded only when it is sent, by when the source has freed its copy of a large row.
#[derive(Debug)]
struct Sealed {
    run: u64,
    sequence: u64,
    batch: Batch,
    bytes: usize,
}

/// A batch of which some records have not been taken.
#[derive(Debug)]
struct Sending {
    records: Peekable<Fragments>,
    commit: Option<Commit>,
    bytes: usize,
}

#[derive(Debug)]
pub(super) struct Batcher {
    max_record_bytes: usize,
    run: u64,
    /// The number of the next sealed record.
    sequence: u64,
    draft: Draft,
    place: Place,
    last_commit: Commit,
    sealed_commit: Commit,
    sealed: VecDeque<Sealed>,
    sending: Option<Sending>,
    /// The size of `sealed` and `sending`.
    sealed_bytes: usize,
    captions: HashMap<u64, Caption>,
    pub(super) ledger: Ledger,
}

impl Batcher {
    pub(super) fn new(max_record_bytes: usize, run: u64, position: u64) -> Self {
        let commit = Commit {
            position,
            ..Commit::default()
        };
        Self {
            max_record_bytes,
            run,
            sequence: 0,
            draft: Draft::default(),
            place: Place::BetweenTransactions,
            last_commit: commit,
            sealed_commit: commit,
            sealed: VecDeque::new(),
            sending: None,
            sealed_bytes: 0,
            captions: HashMap::default(),
            ledger: Ledger::default(),
        }
    }

    pub(super) fn run(&self) -> u64 {
        self.run
    }

    pub(super) fn last_commit(&self) -> Commit {
        self.last_commit
    }

    /// Ends the run with its last commit, so that the next one continues it without a gap.
    pub(super) fn restart(&mut self, run: u64) {
        self.seal_committed();
        (self.run, self.sequence) = (run, 0);
        self.ledger = Ledger::default();
    }

    pub(super) fn set_caption(&mut self, id: u64, table: Option<&Table>) {
        let Some(table) = table else {
            self.captions.remove(&id);
            return;
        };
        let (columns, column_names) = table
            .streamed_columns()
            .map(|column| (column.id, column.name.clone()))
            .unzip();
        let name = table.name.as_ref().map(Name::to_string).unwrap_or_default();
        self.captions.insert(
            id,
            Caption {
                table: id,
                name,
                columns,
                column_names,
            },
        );
    }

    pub(super) fn begin(&mut self) {
        self.place = Place::InTransaction {
            committed_entries: self.draft.entry_count(),
        };
    }

    pub(super) fn commit(&mut self, commit: Commit) {
        self.last_commit = commit;
        if std::mem::replace(&mut self.place, Place::BetweenTransactions) == Place::InSplitTransaction {
            self.seal_with_commit(self.draft.entry_count());
        }
    }

    pub(super) fn push(&mut self, entry: Kind) {
        self.make_room(draft::entry_bytes(&entry));
        self.draft.push(entry);
        self.make_room(0);
    }

    pub(super) fn push_change(&mut self, owner: Owner, layout: &Layout, change: Change) {
        self.make_room(draft::max_change_bytes(layout, &change));
        self.draft.push_change(owner, layout, change);
        self.make_room(0);
    }

    /// The size of the sealed batches that have not been taken whole.
    pub(super) fn unsent_bytes(&self) -> usize {
        self.sealed_bytes
    }

    pub(super) fn has_output(&self) -> bool {
        self.sealed_bytes > 0 || self.committed_entries().is_some_and(|count| count > 0)
    }

    pub(super) fn has_unsent_commit(&self) -> bool {
        self.sending
            .as_ref()
            .is_some_and(|sending| sending.commit.is_some())
            || self.sealed.iter().any(|sealed| sealed.batch.commit.is_some())
    }

    /// Seals what precedes the open transaction, unless nothing of it is new.
    pub(super) fn seal_committed(&mut self) {
        if let Some(count) = self.committed_entries()
            && (count > 0 || self.last_commit != self.sealed_commit)
        {
            self.seal_with_commit(count);
        }
    }

    /// Seals the entries that precede the open transaction, unless the only one is the run's start.
    pub(super) fn seal_earlier_entries(&mut self) {
        if self
            .committed_entries()
            .is_some_and(|count| count > usize::from(self.sequence == 0))
        {
            self.seal_committed();
        }
    }

    /// Seals the last commit, even if that repeats it.
    pub(super) fn seal_idle(&mut self) {
        if let Some(count) = self.committed_entries() {
            self.seal_with_commit(count);
        }
    }

    /// Returns the next record's value, and the commit with which it ends.
    pub(super) fn pop(&mut self) -> Option<(Bytes, Option<Commit>)> {
        let mut sending = self.sending.take().or_else(|| {
            let Sealed {
                run,
                sequence,
                batch,
                bytes,
            } = self.sealed.pop_front()?;
            let records = record::encode(run, sequence, &batch, self.max_record_bytes).peekable();
            Some(Sending {
                records,
                commit: batch.commit,
                bytes,
            })
        })?;
        let value = sending.records.next()?;
        if sending.records.peek().is_some() {
            self.sending = Some(sending);
            return Some((value, None));
        }
        self.sealed_bytes -= sending.bytes;
        Some((value, sending.commit))
    }

    /// The number of the draft's entries that the last commit covers, or `None` if it cannot be sent any more.
    fn committed_entries(&self) -> Option<usize> {
        match self.place {
            Place::BetweenTransactions => Some(self.draft.entry_count()),
            Place::InTransaction { committed_entries } => Some(committed_entries),
            Place::InSplitTransaction => None,
        }
    }

    /// Seals entries until `bytes` more fit the draft, or it is empty.
    fn make_room(&mut self, bytes: usize) {
        if self.has_room(bytes) {
            return;
        }
        self.seal_committed();
        if !self.has_room(bytes) {
            self.place = Place::InSplitTransaction;
            let batch = self.draft.take_all();
            self.seal(batch);
        }
    }

    fn has_room(&self, bytes: usize) -> bool {
        // The last eighth of a record is for its envelope, its commit and its captions.
        self.draft.entry_count() == 0 || self.draft.bytes() + bytes <= self.max_record_bytes / 8 * 7
    }

    fn seal_with_commit(&mut self, entry_count: usize) {
        let batch = self.draft.take_first(entry_count);
        if let Place::InTransaction { committed_entries } = &mut self.place {
            *committed_entries = 0;
        }
        self.sealed_commit = self.last_commit;
        self.seal(Batch {
            commit: Some(self.last_commit),
            ..batch
        });
    }

    fn seal(&mut self, mut batch: Batch) {
        let max_payload_bytes = record::max_payload_bytes(self.max_record_bytes);
        let plain_bytes = batch.encoded_len();
        // Captions use only the spare room of a single record, so they never add one.
        batch.captions = self.captions_for(&batch, max_payload_bytes.saturating_sub(plain_bytes));
        let sequence = self.sequence;
        self.sequence += plain_bytes.div_ceil(max_payload_bytes) as u64;
        self.ledger.note_sealed(&batch, self.sequence);
        self.sealed_bytes += plain_bytes;
        self.sealed.push_back(Sealed {
            run: self.run,
            sequence,
            batch,
            bytes: plain_bytes,
        });
    }

    fn captions_for(&self, batch: &Batch, mut room: usize) -> Vec<Caption> {
        let others =
            batch
                .entries
                .iter()
                .take(MAX_CAPTIONS)
                .filter_map(|entry| match entry.kind.as_ref()? {
                    Kind::Prune(prune) => Some(prune.table),
                    Kind::LoadBegin(begin) => Some(begin.layout.as_ref()?.table),
                    Kind::LoadRows(rows) => Some(rows.table),
                    Kind::LoadEnd(end) => Some(end.table),
                    Kind::Start(_) | Kind::Catalog(_) | Kind::Transaction(_) | Kind::LoadChanges(_) => None,
                });
        let tables = others
            .chain(batch.layouts.iter().map(|layout| layout.table))
            .take(MAX_CAPTIONS);
        let mut captions: Vec<Caption> = Vec::new();
        for caption in tables.filter_map(|table| self.captions.get(&table)) {
            let bytes = draft::FIELD_BYTES + caption.encoded_len();
            if bytes <= room && captions.iter().all(|other| other.table != caption.table) {
                room -= bytes;
                captions.push(caption.clone());
            }
        }
        captions
    }
}
