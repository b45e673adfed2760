//! Maintenance is the work that no record triggers: creating, indexing, publishing, dropping and inspecting tables.
//! It is derived from each table's state and runs between the stream's transactions, so a failed step can simply be retried.

use std::mem::{replace, take};
use std::time::Duration;

use foldhash::HashSet;
use tokio::time::Instant;

use super::embedding::awaits_embedded;
use super::grouping::MAX_TABLES;
use super::jobs::{JobSlot, POLL_INTERVAL};
use super::ledger::Ledger;
use super::names::Names;
use super::transaction::OpenTransaction;
use super::{alterations, families, holds, ties};
use crate::messages::{Hold, StagingPhase, TableProgress};
use crate::sink::difference::Difference;
use crate::sink::schedule::{Queue, Schedule};
use crate::sink::settings::Settings;
use crate::sink::state::TableCopy;
use crate::sink::tables::{Tables, cohort_of};
use crate::sink::target::{Action, Place, Publication, Role, TableFault};

const INSPECTION_INTERVAL: Duration = Duration::from_secs(5);
/// The inspection interval, as a multiple of the last inspection's duration. Inspections block the stream.
const INSPECTION_COST_FACTOR: u32 = 20;
const MAX_INSPECTION_INTERVAL: Duration = Duration::from_secs(30);
/// How often to retry a publication or load that is waiting for other tables in its cohort or family.
const COHORT_INTERVAL: Duration = Duration::from_secs(1);
/// How often a table checks whether the tables that it embeds are loaded.
const EMBEDDED_INTERVAL: Duration = Duration::from_millis(100);

/// When each table's maintenance is due, and which tables share the open transaction.
///
/// # Invariants
///
/// - A transaction has steps of one [`MaintenanceKind`], and no records.
/// - The step of a parked table shares its transaction with no unrelated step, because it will probably fail.
#[derive(Debug)]
pub(super) struct Maintenance {
    schedule: Schedule,
    /// The tables that have steps in the open transaction, by [`Place::number`].
    planned: Vec<u64>,
    /// The maximum number of tables in the next transaction. A failure halves the limit.
    limit: usize,
    /// How many tables the target's locks allow in one transaction.
    max_tables: usize,
    inspection_due_at: Instant,
    names: Names,
    /// Whether first loads replace the tables of another sink.
    takes_over: bool,
    /// The tables whose pending step the target has declined to run as an online job.
    declined: HashSet<u64>,
}

/// The kind of a maintenance step. Only steps of the same kind share a transaction.
#[derive(Clone, Copy, PartialEq, Eq)]
enum MaintenanceKind {
    Preparation,
    FirstPublication,
    /// Publishes a load that replaces an existing table's rows.
    /// This can block readers, so the transaction covers only one table or one cohort.
    Reload,
}

/// How a step that reads whole tables is run.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Execution {
    /// On the stream's connection, so all tables wait.
    Inline,
    /// As a job, while its table takes changes.
    Online,
    /// As a job, while its tables are held.
    Held,
}

/// One call of [`Maintenance::plan`], with all the state that it may change.
struct Planning<'a> {
    maintenance: &'a mut Maintenance,
    ledger: &'a mut Ledger,
    open: &'a mut OpenTransaction,
    jobs: &'a mut JobSlot,
    now: Instant,
}

impl Maintenance {
    /// Makes every table and an inspection due at once.
    pub(super) fn new(settings: &Settings, max_tables: usize, tables: &Tables, now: Instant) -> Self {
        let mut schedule = Schedule::new(now);
        for table in tables.iter() {
            schedule.push(Queue::Regular, table.progress.number);
        }

        Self {
            schedule,
            planned: Vec::new(),
            limit: MAX_TABLES,
            max_tables,
            inspection_due_at: now,
            names: Names::new(settings),
            takes_over: settings.replaces.is_some(),
            declined: HashSet::default(),
        }
    }

    pub(super) fn due_at(&self) -> Option<Instant> {
        let times = [Queue::Regular, Queue::Retries].map(|queue| self.schedule.due_at(queue));
        times.into_iter().flatten().min()
    }

    /// Like [`Maintenance::due_at`], without the tables that only wait for their job.
    pub(super) fn due_at_beside(&self, jobs: &JobSlot) -> Option<Instant> {
        let is_idle = |number| !jobs.has_table(number);
        let times = [Queue::Regular, Queue::Retries].map(|queue| self.schedule.due_at_among(queue, is_idle));
        times.into_iter().flatten().min()
    }

    /// Returns the tables to inspect, if an inspection is due.
    pub(super) fn due_inspection(&self, tables: &Tables, jobs: &JobSlot, now: Instant) -> Option<Vec<Place>> {
        if now < self.inspection_due_at {
            return None;
        }

        let idle = tables
            .iter()
            .filter(|table| !jobs.has_table(table.progress.number));
        let places = idle.flat_map(|table| {
            let visible = table.place(Role::Visible).filter(|_| !table.progress.is_frozen);
            let is_loading = table.progress.phase() != StagingPhase::Unspecified;
            visible
                .into_iter()
                .chain(table.place(Role::Staging).filter(|_| is_loading))
        });
        Some(places.collect())
    }

    pub(super) fn note_inspection(&mut self, cost: Duration, now: Instant) {
        let interval = (cost * INSPECTION_COST_FACTOR).clamp(INSPECTION_INTERVAL, MAX_INSPECTION_INTERVAL);
        self.inspection_due_at = now + interval;
    }

    /// Adds the steps that are due to the open transaction. Returns `false` if there are none.
    pub(super) fn plan(
        &mut self,
        ledger: &mut Ledger,
        open: &mut OpenTransaction,
        jobs: &mut JobSlot,
        now: Instant,
    ) -> bool {
        let mut planning = Planning {
            maintenance: self,
            ledger,
            open,
            jobs,
            now,
        };
        planning.plan_regular_steps();
        planning.plan_retry();
        !self.planned.is_empty()
    }

    /// Notes that the open transaction completes a job of these tables.
    pub(super) fn note_finished_job(&mut self, tables: Vec<u64>) {
        self.planned.extend(tables);
    }

    /// Queues a table that may have a step to take.
    pub(super) fn wake(&mut self, number: u64) {
        self.schedule.push(Queue::Regular, number);
    }

    /// Like [`Maintenance::wake`], and resets the table's backoff.
    pub(super) fn reset(&mut self, number: u64) {
        self.schedule.reset(number);
        self.declined.remove(&number);
    }

    /// Queues the repetition of a table's step, which the target cannot run as an online job.
    pub(super) fn note_declined(&mut self, number: u64) {
        self.declined.insert(number);
        self.wake(number);
    }

    /// Schedules the retry of a step that has parked its table.
    pub(super) fn delay_step(&mut self, number: u64, now: Instant) {
        self.schedule.delay_step(number, Duration::ZERO, now);
    }

    /// Schedules the step that requests a table's next load.
    pub(super) fn delay_load(&mut self, number: u64, until: Instant) {
        self.schedule.restart_at(number, until);
    }

    /// Parks the table whose step failed, in a transaction of the tables `planned` that took `cost`.
    pub(super) fn park(
        &mut self,
        fault: &TableFault,
        planned: &[u64],
        cost: Duration,
        ledger: &mut Ledger,
        now: Instant,
    ) {
        let number = fault.number;
        self.limit = planned.len().div_ceil(2);
        ledger.update(number, |table| {
            table.progress.step_problem = Some(fault.problem.clone());
        });
        self.schedule.delay_step(number, cost, now);

        // Delay the transaction's other tables too:
        // no table was newly parked, so an immediate retry would fail the same way.
        if ledger.tables().was_parked(number) || !ledger.tables().has_changes() {
            for other in planned.iter().filter(|other| **other != number) {
                self.schedule.delay_step(*other, cost, now);
            }
        }
    }

    /// The tables that have steps in the open transaction.
    pub(super) fn planned(&self) -> &[u64] {
        &self.planned
    }

    pub(super) fn commit(&mut self) {
        if !take(&mut self.planned).is_empty() {
            self.limit = MAX_TABLES.min(self.limit * 2);
        }
    }

    pub(super) fn roll_back(&mut self) {
        self.planned.clear();
    }

    fn kind_of_step(&self, table: &TableCopy) -> MaintenanceKind {
        match (table.is_publishable(), &table.visible) {
            (false, _) => MaintenanceKind::Preparation,
            (true, None) if !self.takes_over => MaintenanceKind::FirstPublication,
            (true, _) => MaintenanceKind::Reload,
        }
    }
}

impl Planning<'_> {
    fn plan_regular_steps(&mut self) {
        let limit = self.maintenance.limit.min(self.maintenance.max_tables);
        let mut planned_kind = None;
        let mut deferred = Vec::new();

        while planned_kind != Some(MaintenanceKind::Reload)
            && self.maintenance.planned.len() < limit
            && let Some(number) = self.maintenance.schedule.pop(Queue::Regular, self.now)
        {
            let Some(table) = self.ledger.tables().get(number) else {
                continue;
            };
            let kind = self.maintenance.kind_of_step(table);
            if table.has_failed() {
                self.maintenance.schedule.push(Queue::Retries, number);
            } else if planned_kind.is_some_and(|planned| planned != kind) {
                deferred.push(number);
            } else {
                self.plan_table(number);
                planned_kind = (!self.maintenance.planned.is_empty()).then_some(kind);
            }
        }

        for number in deferred {
            self.maintenance.wake(number);
        }
    }

    /// If the transaction is still empty, plans the steps of one parked table.
    fn plan_retry(&mut self) {
        while self.maintenance.planned.is_empty()
            && let Some(number) = self.maintenance.schedule.pop(Queue::Retries, self.now)
        {
            self.plan_table(number);
        }
    }

    /// Adds a table's next steps, if it has any, to the transaction.
    fn plan_table(&mut self, number: u64) {
        let Some(table) = self.ledger.tables().get(number).cloned() else {
            return;
        };

        if self.jobs.has_table(number) {
            self.postpone(number, POLL_INTERVAL);
        } else if !table.is_misnamed() && !table.has_failed() && awaits_embedded(&table, self.ledger.tables())
        {
            self.postpone(number, EMBEDDED_INTERVAL);
        } else if table.awaits_indexes() && !needs_preparation(&table) {
            self.plan_indexes(number);
        } else if table.is_publishable() && ties::of_table(number, self.ledger).is_some() {
            self.plan_tied_publication(&table);
        } else if table.is_publishable() {
            self.plan_publication(&table);
        } else {
            self.maintenance.declined.remove(&number);
            self.prepare(&table);
        }

        let tables = self.ledger.tables();
        if tables.get(number) != tables.committed(number) {
            self.maintenance.planned.push(number);
        }
    }

    fn plan_publication(&mut self, table: &TableCopy) {
        let number = table.progress.number;
        let cohort = cohort_of(table);
        if cohort
            .is_some_and(|cohort| ties::tie_large_cohort(cohort, self.maintenance.max_tables, self.ledger))
        {
            // Commit the tie first, so that it outlasts a failed publication.
            self.maintenance.planned.push(number);
            return self.postpone(number, COHORT_INTERVAL);
        }

        let mut members = cohort.map_or(vec![number], |cohort| {
            let members = self.ledger.tables().finished_cohort(cohort);
            let untied = members.filter(|member| ties::of_table(*member, self.ledger).is_none());
            untied.take(self.maintenance.max_tables).collect()
        });
        // The limit may have excluded this table. Publish it anyway, since it is no longer scheduled.
        if !members.is_empty() && !members.contains(&number) {
            members.push(number);
        }

        let is_reload = self.maintenance.kind_of_step(table) == MaintenanceKind::Reload;
        let execution = if is_reload {
            self.choose_execution(&members, can_publish_online(table))
        } else {
            Execution::Inline
        };
        if members.is_empty() || (execution != Execution::Inline && self.jobs.is_busy()) {
            return self.postpone(number, COHORT_INTERVAL);
        }
        if cohort.is_none() && !self.claim_name(number) {
            return;
        }

        self.run(execution, &members, |ledger| publish_all(&members, ledger));
    }

    /// Publishes the frozen tables of a tie together, once they are loaded.
    fn plan_tied_publication(&mut self, table: &TableCopy) {
        let number = table.progress.number;
        let Some(members) = tied_publication(table, self.ledger) else {
            return self.postpone(number, COHORT_INTERVAL);
        };

        let execution = self.choose_execution(&members, false);
        if execution != Execution::Inline && self.jobs.is_busy() {
            return self.postpone(number, COHORT_INTERVAL);
        }
        self.run(execution, &members, |ledger| publish_all(&members, ledger));
    }

    /// Makes a visible table's deferred index changes.
    fn plan_indexes(&mut self, number: u64) {
        let execution = self.choose_execution(&[number], true);
        if execution != Execution::Inline && self.jobs.is_busy() {
            return self.postpone(number, COHORT_INTERVAL);
        }

        self.run(execution, &[number], |ledger| {
            let alteration = alterations::complete_indexes(number, ledger);
            Vec::from_iter(alteration.map(|alteration| Action::Alter(vec![alteration])))
        });
    }

    fn choose_execution(&self, members: &[u64], may_be_online: bool) -> Execution {
        let is_declined = members
            .iter()
            .any(|member| self.maintenance.declined.contains(member));
        if !self.ledger.needs_job(members) {
            Execution::Inline
        } else if may_be_online && !is_declined {
            Execution::Online
        } else {
            Execution::Held
        }
    }

    fn run(&mut self, execution: Execution, members: &[u64], step: impl FnOnce(&mut Ledger) -> Vec<Action>) {
        match execution {
            Execution::Inline => self.open.push_ahead(step(self.ledger)),
            Execution::Online => {
                self.jobs.plan_online(members, self.ledger, step);
                // The job starts only after a commit, although no state has changed yet.
                self.maintenance.planned.extend(members);
            }
            Execution::Held => {
                holds::hold(members, self.ledger, self.open);
                self.jobs.plan(None, members, self.ledger, step);
            }
        }
    }

    /// Drops what the table no longer needs, renames it, and requests its load.
    fn prepare(&mut self, table: &TableCopy) {
        let number = table.progress.number;
        let has_load = table.progress.phase() != StagingPhase::Unspecified;
        if let Some(discarded) = table.place(Role::Staging).filter(|_| !has_load) {
            self.open.push(Action::Drop(discarded), self.ledger);
            self.ledger.update(number, |table| table.staging = None);
        }
        self.maintenance
            .names
            .remove_if_dropped(number, self.ledger, self.open);

        if table.is_misnamed() && !self.claim_name(number) {
            return;
        }
        // Clear the problem, except while the staging table catches up after a failed job: the publication's problem
        // stays until then.
        if table.hold.staging == 0 || table.is_misnamed() {
            self.ledger
                .update(number, |table| table.progress.step_problem = None);
        }

        if !has_load
            && table.needs_load()
            && table.withheld().is_none()
            && let Some(id) = table.progress.id
        {
            match families::request_load(id, self.ledger, self.open, self.jobs) {
                Some(relatives) => self.maintenance.planned.extend(relatives),
                None => self.postpone(number, COHORT_INTERVAL),
            }
        }
    }

    /// Like [`Names::claim`], and schedules a retry if the name is not free.
    fn claim_name(&mut self, number: u64) -> bool {
        let is_claimed = self.maintenance.names.claim(number, self.ledger, self.open);
        if !is_claimed {
            self.maintenance.delay_step(number, self.now);
        }
        is_claimed
    }

    fn postpone(&mut self, number: u64, delay: Duration) {
        self.maintenance.schedule.postpone(number, self.now + delay);
    }
}

/// Whether the visible table and a finished load have the same definition, and take the same changes.
pub(super) fn can_publish_online(table: &TableCopy) -> bool {
    let definitions = table.following(Role::Visible).zip(table.following(Role::Staging));
    table.is_publishable()
        && table.hold.visible == 0
        && definitions.is_some_and(|(old, new)| Difference::between(old, new).is_empty())
}

/// The tables to publish now together with a tied table. `None` if it must wait for a load or for the tie's drain.
fn tied_publication(table: &TableCopy, ledger: &Ledger) -> Option<Vec<u64>> {
    let number = table.progress.number;
    let tables = ledger.tables();
    if cohort_of(table).is_some_and(|cohort| tables.finished_cohort(cohort).next().is_none()) {
        return None;
    }

    let tie = ties::of_table(number, ledger)?;
    let mut members = tie.publishable(tables)?;
    let index = members.iter().position(|member| *member == number)?;
    // If tables are held, their drain publishes the loads.
    if tie.leading_journal(tables).is_some() {
        return None;
    }

    // After a failure, only the table that caused it tries again, so that its backoff applies.
    let has_failed = |member: &u64| {
        tables
            .get(*member)
            .is_some_and(|it| it.progress.step_problem.is_some())
    };
    if !has_failed(&number) && members.iter().any(has_failed) {
        return None;
    }
    members.swap(0, index);
    Some(members)
}

/// Whether the table must be renamed, or has a staging table to drop or create.
fn needs_preparation(table: &TableCopy) -> bool {
    let has_load = table.progress.phase() != StagingPhase::Unspecified;
    table.is_misnamed() || (!has_load && (table.staging.is_some() || table.needs_load()))
}

fn publish_all(members: &[u64], ledger: &mut Ledger) -> Vec<Action> {
    members
        .iter()
        .filter_map(|member| publish(*member, ledger))
        .collect()
}

/// Makes the staging table the visible one in the ledger, and returns the action that does so in the target.
pub(super) fn publish(number: u64, ledger: &mut Ledger) -> Option<Action> {
    let staging = ledger.tables().get(number)?.place(Role::Staging)?;

    let mut action = None;
    ledger.update(number, |table| {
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
        let visible = replace(&mut table.visible, table.staging.take());
        table.progress = TableProgress {
            number,
            id,
            loaded_rows,
            estimated_rows,
            ..TableProgress::default()
        };

        action = Some(Action::Publish(Publication {
            staging,
            visible,
            is_inherited,
            source: table.source_name().clone(),
        }));
    });
    action
}
