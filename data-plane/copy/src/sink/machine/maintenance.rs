//! Maintenance is the work that no record triggers: creating, publishing, dropping and inspecting tables.
//! It is derived from each table's state and runs between the stream's transactions, so a failed step can simply be retried.

use std::time::Duration;

use tokio::time::Instant;

use super::{Machine, Step, jobs};
use crate::messages::{Hold, StagingPhase, TableProgress};
use crate::sink::schedule::Queue;
use crate::sink::state::TableCopy;
use crate::sink::tables::cohort_of;
use crate::sink::target::{Action, Publication, Role, TableFault};

const INSPECTION_INTERVAL: Duration = Duration::from_secs(5);
/// The inspection interval, as a multiple of the last inspection's duration. Inspections block the stream.
const INSPECTION_COST_FACTOR: u32 = 20;
const MAX_INSPECTION_INTERVAL: Duration = Duration::from_secs(30);
/// How often to retry a publication or load that is waiting for other tables in its cohort or family.
const COHORT_INTERVAL: Duration = Duration::from_secs(1);
/// How often a table checks whether the tables that it embeds are loaded.
const EMBEDDED_INTERVAL: Duration = Duration::from_millis(100);

/// The kind of a maintenance step. Only steps of the same kind share a transaction.
#[derive(Clone, Copy, PartialEq, Eq)]
enum MaintenanceKind {
    Preparation,
    FirstPublication,
    /// Publishes a load that replaces an existing table's rows.
    /// This can block readers, so the transaction covers only one table or one cohort.
    Reload,
}

impl Machine {
    /// When the next maintenance step or report is due. `None` if there is nothing to do until more records arrive.
    pub fn due_at(&self) -> Option<Instant> {
        let times = [Queue::Regular, Queue::Retries].map(|queue| self.schedule.due_at(queue));
        let steps = times
            .into_iter()
            .chain([self.catch_up_due_at(), self.job_due_at()])
            .flatten()
            .filter(|_| self.has_current_catalog() && !self.open.has_records);
        let commit = (self.is_collecting() && !self.open.is_unfinished).then_some(self.commit_due_at);
        steps.chain(commit).chain(self.reporting.due_at()).min()
    }

    /// Takes the faults that [`Step::Inspect`] has found.
    pub fn inspected(&mut self, faults: &[TableFault], now: Instant) {
        let interval =
            ((now - self.now) * INSPECTION_COST_FACTOR).clamp(INSPECTION_INTERVAL, MAX_INSPECTION_INTERVAL);
        self.now = now;
        self.inspection_due_at = now + interval;
        for fault in faults {
            self.isolate(fault);
        }
        self.open.is_urgent = self.tables.has_changes();
    }

    pub(super) fn maintenance(&mut self) -> Option<Step> {
        if let Some(step) = self.start_job() {
            return Some(step);
        }
        if let Some(catalog) = self.retranslation() {
            self.catalog(catalog);
            return Some(self.execute());
        }
        if self.now >= self.inspection_due_at {
            let idle = self
                .tables
                .iter()
                .filter(|table| !self.has_job(table.progress.number));
            let places = idle.flat_map(|table| {
                let visible = table.place(Role::Visible).filter(|_| !table.progress.is_frozen);
                let is_loading = table.progress.phase() != StagingPhase::Unspecified;
                visible
                    .into_iter()
                    .chain(table.place(Role::Staging).filter(|_| is_loading))
            });
            return Some(Step::Inspect(places.collect()));
        }
        if !self.has_current_catalog() {
            return None;
        }
        if let Some(step) = self.finish_job() {
            return Some(step);
        }
        self.plan_regular_steps();
        while self.open.maintenance.is_empty() {
            let number = self.schedule.pop(Queue::Retries, self.now)?;
            self.plan(number);
        }
        Some(self.execute())
    }

    /// Whether the definitions match the current stream position, and the source's history is confirmed to match the copy's.
    pub(super) fn has_current_catalog(&self) -> bool {
        self.stream.has_catalog && self.stream.early_catalogs == 0 && !self.stream.is_unconfirmed
    }

    fn plan_regular_steps(&mut self) {
        let mut planned = None;
        let mut deferred = Vec::new();
        while planned != Some(MaintenanceKind::Reload)
            && self.open.maintenance.len() < self.maintenance_limit.min(self.max_maintenance_tables())
            && let Some(number) = self.schedule.pop(Queue::Regular, self.now)
        {
            let Some(table) = self.tables.get(number) else {
                continue;
            };
            let kind = self.kind_of_step(table);
            if table.has_failed() {
                self.schedule.push(Queue::Retries, number);
            } else if planned.is_some_and(|planned| planned != kind) {
                deferred.push(number);
            } else {
                self.plan(number);
                planned = (!self.open.maintenance.is_empty()).then_some(kind);
            }
        }
        for number in deferred {
            self.schedule.push(Queue::Regular, number);
        }
    }

    fn kind_of_step(&self, table: &TableCopy) -> MaintenanceKind {
        match (table.is_publishable(), &table.visible) {
            (false, _) => MaintenanceKind::Preparation,
            (true, None) if self.settings.replaces.is_none() => MaintenanceKind::FirstPublication,
            (true, _) => MaintenanceKind::Reload,
        }
    }

    /// Adds a table's next steps, if it has any, to the transaction.
    fn plan(&mut self, number: u64) {
        let Some(table) = self.tables.get(number).cloned() else {
            return;
        };
        if self.has_job(number) {
            self.schedule.postpone(number, self.now + jobs::POLL_INTERVAL);
        } else if !table.is_misnamed() && !table.has_failed() && self.awaits_embedded(&table) {
            self.schedule.postpone(number, self.now + EMBEDDED_INTERVAL);
        } else if table.is_publishable() {
            self.plan_publication(&table);
        } else {
            self.prepare(&table);
        }
        if self.tables.get(number) != self.tables.committed(number) {
            self.open.maintenance.push(number);
        }
    }

    fn plan_publication(&mut self, table: &TableCopy) {
        let number = table.progress.number;
        let cohort = cohort_of(table);
        let mut members = cohort.map_or(vec![number], |cohort| {
            self.tables
                .finished_cohort(cohort)
                .take(self.max_maintenance_tables())
                .collect()
        });
        // The limit may have excluded this table. Publish it anyway, since it is no longer scheduled.
        if !members.is_empty() && !members.contains(&number) {
            members.push(number);
        }
        let is_job = self.kind_of_step(table) == MaintenanceKind::Reload && self.needs_job(&members);
        if members.is_empty() || (is_job && self.job.is_some()) {
            return self.schedule.postpone(number, self.now + COHORT_INTERVAL);
        }
        if cohort.is_none() && !self.claim_name(number) {
            return;
        }
        if is_job {
            self.hold(&members);
        }
        self.run_or_defer(is_job, &members, |machine| {
            members.iter().for_each(|member| machine.publish(*member));
        });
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
        // After a failed job, the publication's problem stays while the staging table catches up.
        if table.hold.staging == 0 || table.is_misnamed() {
            self.tables
                .update(number, |table| table.progress.step_problem = None);
        }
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
            table.hold = Hold {
                visible: table.hold.staging,
                ..Hold::default()
            };
            let visible = std::mem::replace(&mut table.visible, table.staging.take());
            self.open.actions.push(Action::Publish(Publication {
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
