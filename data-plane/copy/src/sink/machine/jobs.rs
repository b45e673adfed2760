//! Defers slow steps of held tables to a job, which the target runs beside the stream.
//!
//! A job is not stored. Its tables keep their old states until it commits, so after a crash the step is planned again.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use super::grouping::SMALL_LOAD_ROWS;
use super::{Machine, Step};
use crate::sink::state::TableCopy;
use crate::sink::target::{Action, Role, RowSet};

/// How often to ask the target whether a job is ready, if no records arrive.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How many times a growing table's count is stored. Each time rewrites the table's whole state.
const GROWTH_STEPS: u64 = 50;

#[derive(Debug)]
pub(super) struct Job {
    pub(super) actions: Vec<Action>,
    /// The states that the job's tables will have after it.
    results: BTreeMap<u64, TableCopy>,
    /// The journal whose step the job is. `None` for a publication.
    pub(super) journal: Option<u64>,
    started_at: Option<Instant>,
    is_ready: bool,
}

impl Job {
    /// Whether a change of a table's state leaves the job valid. While one of the two tables is indexed, the other can
    /// keep taking rows, which changes the counts and the cursor.
    fn tolerates(&self, before: &TableCopy, after: &TableCopy) -> bool {
        let keeps =
            |role| before.place(role) == after.place(role) && before.journal(role) == after.journal(role);
        self.journal.is_some()
            && before.wanted == after.wanted
            && keeps(Role::Visible)
            && keeps(Role::Staging)
    }
}

impl Machine {
    /// Whether indexing or merging these tables would delay the stream noticeably, and the target can avoid that.
    pub(super) fn needs_job(&self, numbers: &[u64]) -> bool {
        let tables = numbers.iter().filter_map(|number| self.tables.get(*number));
        let rows: u64 = tables
            .map(|table| table.progress.loaded_rows + table.progress.added_rows)
            .sum();
        self.has_jobs && rows >= self.job_min_rows()
    }

    fn job_min_rows(&self) -> u64 {
        self.settings.job_min_rows.unwrap_or(SMALL_LOAD_ROWS)
    }

    /// Counts inserts until a table is large enough for jobs.
    pub(super) fn count_growth(&mut self, sets: &[RowSet]) {
        let step = self.job_min_rows() / GROWTH_STEPS;
        for set in sets {
            let number = set.place.number;
            if !self.has_jobs || self.needs_job(&[number]) {
                continue;
            }
            let rows = self.uncounted_rows.remove(&number).unwrap_or(0) + set.inserts.len() as u64;
            if rows > step {
                self.tables
                    .update(number, |table| table.progress.added_rows += rows);
            } else {
                self.uncounted_rows.insert(number, rows);
            }
        }
    }

    pub(super) fn has_job(&self, number: u64) -> bool {
        self.job
            .as_ref()
            .is_some_and(|job| job.results.contains_key(&number))
    }

    /// Adds a step to the open transaction, or with `is_job`, to a job that starts after its commit.
    /// `step` must change only the tables in `numbers`.
    pub(super) fn run_or_defer(&mut self, is_job: bool, numbers: &[u64], step: impl FnOnce(&mut Self)) {
        if !is_job {
            return step(self);
        }
        let states = |machine: &Self| {
            let tables = numbers.iter().filter_map(|number| machine.tables.get(*number));
            BTreeMap::from_iter(tables.map(|table| (table.progress.number, table.clone())))
        };
        let before = states(self);
        let first_action = self.open.actions.len();
        step(self);
        self.open.job = Some(Job {
            actions: self.open.actions.split_off(first_action),
            results: states(self),
            journal: None,
            started_at: None,
            is_ready: false,
        });
        for (number, state) in before {
            self.tables.update(number, |table| *table = state);
        }
    }

    pub(super) fn job_due_at(&self) -> Option<Instant> {
        self.job.as_ref().map(|_| self.now + POLL_INTERVAL)
    }

    /// Asks `is_ready` about the running job, if there is one.
    pub fn poll_job(&mut self, is_ready: impl FnOnce() -> bool) {
        if let Some(job) = self
            .job
            .as_mut()
            .filter(|job| job.started_at.is_some() && !job.is_ready)
        {
            job.is_ready = is_ready();
        }
    }

    /// Whether the caller must cancel the job before it performs the latest step, because one of its tables has changed.
    pub fn take_cancellation(&mut self) -> bool {
        let tables = &self.tables;
        let is_outdated = |job: &mut Job| {
            let mut changed = job.results.keys().filter(|number| tables.has_changed(**number));
            changed.any(|&number| {
                let states = tables.committed(number).zip(tables.get(number));
                states.is_none_or(|(before, after)| !job.tolerates(before, after))
            })
        };
        self.job.take_if(is_outdated).is_some()
    }

    pub(super) fn start_job(&mut self) -> Option<Step> {
        let job = self.job.as_mut().filter(|job| job.started_at.is_none())?;
        job.started_at = Some(self.now);
        let mut actions = job.actions.clone();
        actions.insert(0, self.begin());
        Some(Step::StartJob(actions))
    }

    pub(super) fn finish_job(&mut self) -> Option<Step> {
        let job = self.job.take_if(|job| job.is_ready)?;
        self.open.job_duration = self.now - job.started_at?;
        self.open.journal = job.journal;
        self.open.actions = job.actions;
        for (number, state) in job.results {
            self.tables.update(number, |table| {
                if job.journal.is_some() {
                    table.visible = state.visible;
                    table.staging = state.staging;
                    table.hold.is_unindexed = state.hold.is_unindexed;
                } else {
                    *table = state;
                }
            });
            self.open.maintenance.push(number);
        }
        // A job's transaction has no other actions, so unused journals stay until the next one.
        self.open.is_committing = true;
        Some(Step::FinishJob(self.take_actions()))
    }
}
