//! The steps that no record triggers: creating, publishing, dropping and inspecting tables. They follow from each table's
//! state, and run between the stream's transactions, so a failed one is simply tried again.

use std::time::Duration;

use tokio::time::Instant;

use super::{Machine, Step};
use crate::messages::{StagingPhase, TableProgress};
use crate::sink::schedule::Queue;
use crate::sink::state::TableCopy;
use crate::sink::tables::cohort_of;
use crate::sink::target::{Action, Publication, Role, TableFault};

const INSPECTION_INTERVAL: Duration = Duration::from_secs(5);
/// An inspection holds up the stream, so after a slow one the interval is this many times its duration.
const INSPECTION_COST_FACTOR: u32 = 20;
const MAX_INSPECTION_INTERVAL: Duration = Duration::from_secs(30);
/// How often a loaded table checks whether the unfinished members have left its cohort, and a table that needs
/// a load whether its family is free.
const COHORT_INTERVAL: Duration = Duration::from_secs(1);

/// The kinds of steps that do not share a transaction.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Chore {
    Preparation,
    FirstPublication,
    /// It can lock a table that is in use, so it shares its transaction only with its cohort.
    Reload,
}

impl Machine {
    /// When the next scheduled step or report is due, unless it waits for records.
    pub fn due_at(&self) -> Option<Instant> {
        let times = [Queue::Regular, Queue::Retries].map(|queue| self.schedule.due_at(queue));
        let steps = times
            .into_iter()
            .flatten()
            .filter(|_| self.is_in_step() && !self.group.has_records);
        steps.chain(self.reporting.due_at()).min()
    }

    /// Takes the faults that [`Step::Inspect`] has found.
    pub fn inspected(&mut self, faults: &[TableFault], now: Instant) {
        let interval =
            ((now - self.now) * INSPECTION_COST_FACTOR).clamp(INSPECTION_INTERVAL, MAX_INSPECTION_INTERVAL);
        (self.now, self.inspection_due_at) = (now, now + interval);
        for fault in faults {
            self.isolate(fault);
        }
        self.group.is_urgent = self.tables.has_changes();
    }

    pub(super) fn upkeep(&mut self) -> Option<Step> {
        if let Some(catalog) = self.retranslation() {
            self.catalog(catalog);
            return Some(self.execute());
        }
        if self.now >= self.inspection_due_at {
            let places = self.tables.iter().flat_map(|table| {
                let visible = table.place(Role::Visible).filter(|_| !table.progress.is_frozen);
                let is_loading = table.progress.phase() != StagingPhase::Unspecified;
                visible
                    .into_iter()
                    .chain(table.place(Role::Staging).filter(|_| is_loading))
            });
            return Some(Step::Inspect(places.collect()));
        }
        if !self.is_in_step() {
            return None;
        }
        self.plan_regular_steps();
        while self.group.upkeep.is_empty() {
            let number = self.schedule.pop(Queue::Retries, self.now)?;
            self.plan(number);
        }
        Some(self.execute())
    }

    /// Whether the wanted definitions are those of the next record, in a run that continues the copied history.
    fn is_in_step(&self) -> bool {
        self.stream.has_catalog && self.stream.early_catalogs == 0 && !self.stream.is_unconfirmed
    }

    fn plan_regular_steps(&mut self) {
        let (mut planned, mut deferred) = (None, Vec::new());
        while planned != Some(Chore::Reload)
            && self.group.upkeep.len() < self.upkeep_limit.min(self.max_upkeep_tables())
            && let Some(number) = self.schedule.pop(Queue::Regular, self.now)
        {
            let Some(table) = self.tables.get(number) else {
                continue;
            };
            let chore = match (table.is_publishable(), &table.visible) {
                (false, _) => Chore::Preparation,
                (true, None) if self.settings.replaces.is_none() => Chore::FirstPublication,
                (true, _) => Chore::Reload,
            };
            if table.has_failed() {
                self.schedule.push(Queue::Retries, number);
            } else if planned.is_some_and(|planned| planned != chore) {
                deferred.push(number);
            } else {
                self.plan(number);
                planned = (!self.group.upkeep.is_empty()).then_some(chore);
            }
        }
        for number in deferred {
            self.schedule.push(Queue::Regular, number);
        }
    }

    /// Adds a table's next steps, if it has any, to the transaction.
    fn plan(&mut self, number: u64) {
        let Some(table) = self.tables.get(number).cloned() else {
            return;
        };
        if !table.is_publishable() {
            self.prepare(&table);
        } else if let Some(cohort) = cohort_of(&table) {
            let members = Vec::from_iter(self.tables.finished_cohort(cohort).take(self.max_upkeep_tables()));
            if members.is_empty() {
                return self.schedule.postpone(number, self.now + COHORT_INTERVAL);
            }
            members.into_iter().for_each(|member| self.publish(member));
            // The limit may have excluded this table, which is no longer queued.
            self.publish(number);
        } else if self.claim_name(number) {
            self.publish(number);
        }
        if self.tables.get(number) != self.tables.committed(number) {
            self.group.upkeep.push(number);
        }
    }

    fn prepare(&mut self, table: &TableCopy) {
        let number = table.progress.number;
        let has_load = table.progress.phase() != StagingPhase::Unspecified;
        if let Some(discarded) = table.place(Role::Staging).filter(|_| !has_load) {
            self.push(Action::Drop(discarded));
            self.tables.update(number, |table| table.staging = None);
        }
        self.remove_if_dropped(number);
        if table.is_misnamed() && !self.claim_name(number) {
            return;
        }
        self.tables
            .update(number, |table| table.progress.step_problem = None);
        if !has_load
            && table.needs_load()
            && table.withheld().is_none()
            && let Some(id) = table.progress.id
            && !self.request_load(id)
        {
            self.schedule.postpone(number, self.now + COHORT_INTERVAL);
        }
    }

    fn publish(&mut self, number: u64) {
        self.tables.update(number, |table| {
            let Some(staging) = table.place(Role::Staging) else {
                return;
            };
            let TableProgress {
                id,
                is_inherited,
                loaded_rows,
                estimated_rows,
                ..
            } = table.progress;
            table.publish_counts();
            let visible = std::mem::replace(&mut table.visible, table.staging.take());
            self.group.actions.push(Action::Publish(Publication {
                staging,
                visible,
                is_inherited,
                source: table.source_name().clone(),
            }));
            table.progress = TableProgress {
                number,
                id,
                loaded_rows,
                estimated_rows,
                ..TableProgress::default()
            };
        });
    }
}
