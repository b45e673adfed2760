//! Divides entries into batches and numbers their records. Small transactions share a batch. A transaction that does
//! not fit in one record gets batches of its own, so that a sink can roll it back alone.

use std::collections::VecDeque;
use std::iter::Peekable;

use bytes::Bytes;
use foldhash::HashMap;
use prost::Message as _;

use super::draft::{self, Draft, Owner};
use super::sinks::LoadWindow;
use crate::messages::entry::Kind;
use crate::messages::{Batch, Caption, Change, Commit, Layout, Name, Table};
use crate::record::{self, Fragments};

/// Limits a batch's captions: the table and column names with which `kcctl tap` labels the first rows.
const MAX_CAPTIONS: usize = 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LogState {
    BetweenTransactions,
    /// A transaction is open. The draft's first `committed_entries` entries precede it.
    InTransaction {
        committed_entries: usize,
    },
    /// A transaction is open, and part of it is already in a finished batch. No commit can be sent in this state.
    InSplitTransaction,
}

/// A finished batch, not yet encoded. Encoding late lets the source first free its own copy of a large row.
#[derive(Debug)]
struct Sealed {
    run: u64,
    sequence: u64,
    batch: Batch,
    bytes: usize,
}

/// A batch whose records are partly sent.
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
    /// The sequence number of the next finished batch's first record.
    sequence: u64,
    draft: Draft,
    state: LogState,
    last_commit: Commit,
    sealed_commit: Commit,
    sealed: VecDeque<Sealed>,
    sending: Option<Sending>,
    /// The size of `sealed` and `sending`.
    sealed_bytes: usize,
    captions: HashMap<u64, Caption>,
    pub(super) window: LoadWindow,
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
            state: LogState::BetweenTransactions,
            last_commit: commit,
            sealed_commit: commit,
            sealed: VecDeque::new(),
            sending: None,
            sealed_bytes: 0,
            captions: HashMap::default(),
            window: LoadWindow::default(),
        }
    }

    pub(super) fn run(&self) -> u64 {
        self.run
    }

    pub(super) fn last_commit(&self) -> Commit {
        self.last_commit
    }

    /// Switches to a new run. First finishes the old run's last commit, so that there is no gap between the runs.
    pub(super) fn restart(&mut self, run: u64) {
        self.seal_committed();
        self.run = run;
        self.sequence = 0;
        self.window = LoadWindow::default();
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
        self.state = LogState::InTransaction {
            committed_entries: self.draft.entry_count(),
        };
    }

    pub(super) fn commit(&mut self, commit: Commit) {
        self.last_commit = commit;
        if std::mem::replace(&mut self.state, LogState::BetweenTransactions) == LogState::InSplitTransaction {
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

    pub(super) fn push_skipped(&mut self, position: u64, id: u64, table: u64) {
        self.make_room(draft::MAX_SKIPPED_BYTES);
        self.draft.push_skipped(position, id, table);
    }

    /// The size of the finished batches that are not completely sent.
    pub(super) fn unsent_bytes(&self) -> usize {
        self.sealed_bytes
    }

    pub(super) fn has_output(&self) -> bool {
        let has_entries = self.committed_entries().is_some_and(|count| count > 0);
        self.sealed_bytes > 0 || (has_entries && !self.window.backlog.delays_all_sinks())
    }

    pub(super) fn has_unsent_commit(&self) -> bool {
        self.sending
            .as_ref()
            .is_some_and(|sending| sending.commit.is_some())
            || self.sealed.iter().any(|sealed| sealed.batch.commit.is_some())
    }

    /// Finishes a batch with the entries before the open transaction. Does nothing if there is no new entry or commit.
    pub(super) fn seal_committed(&mut self) {
        if let Some(count) = self.committed_entries()
            && (count > 0 || self.last_commit != self.sealed_commit)
        {
            self.seal_with_commit(count);
        }
    }

    /// Finishes a batch after a scan's offer or pause, which a sink will answer with a request.
    pub(super) fn seal_pause(&mut self) {
        self.seal_committed();
        self.window.note_pause(self.sequence);
    }

    /// Gives the open transaction batches of its own, and finishes one without a commit unless it would be empty.
    pub(super) fn split(&mut self) {
        self.seal_committed();
        self.state = LogState::InSplitTransaction;
        if self.draft.entry_count() > 0 {
            let batch = self.draft.take_all();
            self.seal(batch);
        }
    }

    /// Like [`Self::seal_committed`], but only if there are committed entries other than the run's `Start`.
    pub(super) fn seal_earlier_entries(&mut self) {
        if self
            .committed_entries()
            .is_some_and(|count| count > usize::from(self.sequence == 0))
        {
            self.seal_committed();
        }
    }

    /// Finishes a batch with the last commit, even if that commit was already sent. This is an idle source's heartbeat.
    pub(super) fn seal_idle(&mut self) {
        if let Some(count) = self.committed_entries() {
            self.seal_with_commit(count);
        }
    }

    /// Returns the next record's value. The last record of a batch comes with the batch's commit, if any.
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

    /// How many of the draft's entries are committed. `None` inside a split transaction, when no commit may be sent.
    fn committed_entries(&self) -> Option<usize> {
        match self.state {
            LogState::BetweenTransactions => Some(self.draft.entry_count()),
            LogState::InTransaction { committed_entries } => Some(committed_entries),
            LogState::InSplitTransaction => None,
        }
    }

    /// Moves entries into finished batches until the draft is empty or has room for `bytes`.
    fn make_room(&mut self, bytes: usize) {
        if self.has_room(bytes) {
            return;
        }
        self.seal_committed();
        if !self.has_room(bytes) {
            self.split();
        }
    }

    fn has_room(&self, bytes: usize) -> bool {
        // Reserve the last eighth of a record for its envelope, its commit and its captions.
        self.draft.entry_count() == 0 || self.draft.bytes() + bytes <= self.max_record_bytes / 8 * 7
    }

    fn seal_with_commit(&mut self, entry_count: usize) {
        let batch = self.draft.take_first(entry_count);
        if let LogState::InTransaction { committed_entries } = &mut self.state {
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
        // Captions only fill spare room, so they never make a batch need another record.
        batch.captions = self.captions_for(&batch, max_payload_bytes.saturating_sub(plain_bytes));
        let sequence = self.sequence;
        self.sequence += plain_bytes.div_ceil(max_payload_bytes) as u64;
        self.window.note_sealed(&batch, self.sequence);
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
