//! The *ledger* is the sink's copy of the state that the target stores: the place in the stream, the tables, the
//! journals and the ties. It is all that survives a restart. Work in progress belongs to the machine's other parts.

use std::collections::BTreeMap;
use std::sync::Arc;

use prost::Message as _;

use super::collisions::Collisions;
use super::growth::Growth;
use super::ties::Policy;
use crate::messages::{self, Folding, ResumableLoad, StreamState};
use crate::references::Folder;
use crate::sink::cascades::{Foldings, Planner, TableSet};
use crate::sink::state::{Checkpoint, CopyState, Stored, TableCopy};
use crate::sink::tables::Tables;
use crate::sink::target::{Action, Pages, RowSet};

/// How much of an unused journal each commit deletes. One large delete would stall all tables.
const MAX_TRIM_BYTES: u64 = 1 << 20;

/// The stored state in two versions: as committed, and as the open transaction has changed it.
///
/// # Invariants
///
/// - The committed version and the token change only in [`Ledger::commit`], so they always equal the target's.
/// - [`Ledger::checkpoint`] has every difference between the versions, and [`Ledger::roll_back`] undoes every one.
///   The exception is the collations, which are kept because an unused one is harmless.
/// - Tables, cohorts and journals share one sequence of numbers. A committed number is never used again.
#[derive(Debug)]
pub(super) struct Ledger {
    committed: StreamState,
    stream: StreamState,
    tables: Tables,
    /// The source's collations.
    foldings: Foldings,
    has_new_foldings: bool,
    token: i64,
    next_token: i64,
    stray_pages: StrayPages,
    /// `None` if the target cannot run jobs, which are the only reason to know a table's size.
    growth: Option<Growth>,
    collisions: Collisions,
    /// `None` if the target has no transactions that span tables.
    tie_policy: Option<Policy>,
}

/// Whether the target has pages that belong to no journal. Older sinks, offset resets and crashes can leave such pages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StrayPages {
    None,
    Possible,
    /// The open transaction deletes them.
    Trimming,
}

impl Ledger {
    /// Creates the ledger from the target's stored state. `state` is the decoded form of `stored`.
    pub(super) fn new(state: CopyState, stored: &Stored, first_token: i64) -> Self {
        let foldings = state.foldings.iter();
        let foldings = foldings.map(|folding| (folding.name.clone(), Arc::new(Folder::new(folding))));
        let stray_pages = if stored.stream.is_empty() {
            StrayPages::None
        } else {
            StrayPages::Possible
        };

        Self {
            foldings: foldings.collect(),
            has_new_foldings: false,
            committed: state.stream.clone(),
            stream: state.stream,
            tables: Tables::new(state.tables),
            token: stored.token,
            next_token: first_token,
            stray_pages,
            growth: None,
            collisions: Collisions::default(),
            tie_policy: None,
        }
    }

    pub(super) fn committed(&self) -> &StreamState {
        &self.committed
    }

    pub(super) fn stream(&self) -> &StreamState {
        &self.stream
    }

    pub(super) fn stream_mut(&mut self) -> &mut StreamState {
        &mut self.stream
    }

    pub(super) fn tables(&self) -> &Tables {
        &self.tables
    }

    /// Like [`Tables::update`], and records when the table falls behind.
    pub(super) fn update(&mut self, number: u64, change: impl FnOnce(&mut TableCopy)) {
        let time = self.stream.time;
        self.tables.update(number, |table| {
            let since = if table.is_behind() {
                table.progress.behind_since
            } else {
                time
            };
            change(table);
            table.progress.behind_since = if table.is_behind() { since } else { 0 };
        });
    }

    /// Changes a table's resumable load, if it has one.
    pub(super) fn update_load(&mut self, number: u64, change: impl FnOnce(&mut ResumableLoad)) {
        self.update(number, |table| {
            if let Some(load) = &mut table.hold.load {
                change(load);
            }
        });
    }

    /// Returns an unused number for a table, a cohort or a journal.
    pub(super) fn new_number(&mut self) -> u64 {
        self.stream.last_number += 1;
        self.stream.last_number
    }

    /// Whether the definitions match the current stream position, and the source's history is confirmed to match the copy's.
    pub(super) fn has_current_catalog(&self) -> bool {
        self.stream.has_catalog && self.stream.early_catalogs == 0 && !self.stream.is_unconfirmed
    }

    pub(super) fn add_folding(&mut self, folding: &Folding) {
        let known = self.foldings.get(&folding.name);
        if known.is_none_or(|known| known.folding() != folding) {
            self.foldings
                .insert(folding.name.clone(), Arc::new(Folder::new(folding)));
            self.has_new_foldings = true;
        }
    }

    pub(super) fn cascade_planner(&self, table_set: TableSet) -> Planner<'_> {
        Planner {
            tables: &self.tables,
            foldings: &self.foldings,
            table_set,
        }
    }

    /// Starts to track the tables' sizes. Tables with at least `min_rows` rows then need jobs.
    pub(super) fn enable_jobs(&mut self, min_rows: u64) {
        self.growth = Some(Growth::new(min_rows));
    }

    pub(super) fn has_jobs(&self) -> bool {
        self.growth.is_some()
    }

    pub(super) fn enable_ties(&mut self, policy: Policy) {
        self.tie_policy = Some(policy);
    }

    pub(super) fn tie_policy(&self) -> Option<Policy> {
        self.tie_policy
    }

    pub(super) fn is_lockstep(&self) -> bool {
        self.tie_policy.is_some_and(|policy| policy.is_lockstep)
    }

    /// Removes the tables that no longer wait from their ties.
    pub(super) fn prune_ties(&mut self) {
        self.stream.ties.retain_mut(|tie| tie.prune(&self.tables));
    }

    pub(super) fn collisions(&self) -> &Collisions {
        &self.collisions
    }

    pub(super) fn collisions_mut(&mut self) -> &mut Collisions {
        &mut self.collisions
    }

    /// Whether indexing or merging these tables would delay the stream noticeably, and the target can avoid that.
    pub(super) fn needs_job(&self, numbers: &[u64]) -> bool {
        self.growth
            .as_ref()
            .is_some_and(|growth| growth.are_large(numbers, &self.tables))
    }

    pub(super) fn count_inserts(&mut self, sets: &[RowSet]) {
        let Some(growth) = &mut self.growth else {
            return;
        };
        for set in sets {
            growth.add(set.place.number, set.inserts.len() as u64, &mut self.tables);
        }
    }

    /// Shortens the journals that no longer have a table, and returns the actions that delete their pages.
    pub(super) fn trim_unused_journals(&mut self) -> Vec<Action> {
        let mut actions = Vec::new();
        let journals = &mut self.stream.journals;
        if journals.is_empty() && self.stray_pages == StrayPages::None {
            return actions;
        }

        journals.retain(|&number, journal| {
            let is_used = self.tables.held_in(number).next().is_some();
            if !is_used && journal.start < journal.end {
                let offsets = journal.start..journal.end.min(journal.start + MAX_TRIM_BYTES);
                journal.start = offsets.end;
                actions.push(Action::Trim(Some(Pages {
                    journal: number,
                    offsets,
                })));
            }
            is_used || journal.start < journal.end
        });

        if journals.is_empty() {
            actions.push(Action::Trim(None));
            if self.stray_pages == StrayPages::Possible {
                self.stray_pages = StrayPages::Trimming;
            }
        }
        actions
    }

    pub(super) fn begin_action(&self) -> Action {
        Action::Begin {
            expected: self.token,
            token: self.next_token,
            engine: self.stream.engine.clone(),
            origin: self.stream.origin.clone(),
        }
    }

    /// What the target must store to commit the open transaction.
    pub(super) fn checkpoint(&self) -> Checkpoint {
        let tables = &self.tables;
        let changed = tables.changed().filter_map(|number| tables.get(number));
        let removed = tables.changed().filter(|number| tables.get(*number).is_none());

        let foldings = self.has_new_foldings.then(|| {
            let folders = self.foldings.values();
            let foldings = folders.map(|folder| folder.folding().clone()).collect();
            messages::Foldings { foldings }.encode_to_vec().into()
        });

        Checkpoint {
            stream: self.stream.encode_to_vec().into(),
            offset: self.stream.offset,
            position: self.stream.position,
            time: self.stream.time,
            tables: changed.map(TableCopy::to_stored).collect(),
            removed: removed.collect(),
            foldings,
        }
    }

    /// Makes the open version the committed one, and returns the earlier states of the changed tables. Call this once
    /// the target has stored the checkpoint.
    pub(super) fn commit(&mut self) -> BTreeMap<u64, Option<TableCopy>> {
        self.token = self.next_token;
        self.next_token = self.next_token.wrapping_add(1);

        self.has_new_foldings = false;
        if self.stray_pages == StrayPages::Trimming {
            self.stray_pages = StrayPages::None;
        }
        self.committed.clone_from(&self.stream);
        self.tables.commit()
    }

    pub(super) fn roll_back(&mut self) {
        if self.stray_pages == StrayPages::Trimming {
            self.stray_pages = StrayPages::Possible;
        }
        self.stream.clone_from(&self.committed);
        self.tables.roll_back();
    }
}
