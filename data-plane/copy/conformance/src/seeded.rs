//! Random histories of a [`Pipeline`]. Each [`Scenario`] runs both in memory and on real servers.

mod overlaps;
mod recovery;
mod references;
mod scans;
mod trace;

use std::sync::{Arc, Mutex};

use towpath_connect::{Severity, SinkTask as _};
use towpath_copy::messages::Problem;
use towpath_copy::sink::{Atomicity, FaultKind, Role, Settings};

use self::references::References;
use self::scans::any_scans;
use crate::model::consumer::{Consumer, Topic};
use crate::model::contents::Contents;
use crate::model::database::{Database, KEYS, name};
use crate::model::jobs::Pace;
use crate::model::source::Source;
use crate::model::target::{Failure, Outage, Server};
use crate::model::{ALL, Backend, Dice, Pipeline, RUN_STEP, pass};

const NAMES: [&str; 3] = ["a", "b", "c"];
/// The record size limits to test. The smallest splits batches and transactions, and the largest fits a whole poll.
const RECORD_BYTES: [usize; 4] = [100, 200, 1024, 4096];

/// A category of faults. Each history picks a random subset, because the reloads of one category can hide bugs in another.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Crashes,
    ChangesInPlace,
    Losses,
    ChangesWithLoads,
    TableErrors,
    Locks,
}

pub(crate) struct History<T: Backend> {
    dice: Dice,
    kinds: Vec<Kind>,
    references: Option<References>,
    sink_count: usize,
    pipeline: Pipeline<T>,
    stale_source: Option<Source>,
    stale_sink: Option<Consumer<T>>,
    backups: Vec<Arc<Contents>>,
    /// How many source tasks were started with a lower run number than their predecessor.
    low_runs: u64,
    may_reload: bool,
    /// Whether an event that causes no reload may have restarted a resumable load.
    may_restart: bool,
    /// Whether the target is a real server. If so, the history cannot restore it, tamper with it, or add a second target.
    is_real: bool,
    is_verbose: bool,
}

/// A kind of history.
pub(crate) struct Scenario<T: Backend> {
    pub(crate) name: &'static str,
    pub(crate) run: fn(&mut History<T>),
    /// The step between the seeds that run on a real server. Real servers are too slow to run every seed.
    pub(crate) stride: usize,
}

pub(crate) fn scenarios<T: Backend>() -> [Scenario<T>; 5] {
    [
        Scenario {
            name: "recovery",
            run: History::recover_from_each_fault,
            stride: 50,
        },
        Scenario {
            name: "random events",
            run: History::run,
            stride: 1,
        },
        Scenario {
            name: "scans under writes",
            run: History::scan_under_writes,
            stride: 10,
        },
        Scenario {
            name: "cascade backlogs",
            run: History::accumulate_cascades,
            stride: 20,
        },
        Scenario {
            name: "overlapping snapshots",
            run: History::overlap_snapshots,
            stride: 20,
        },
    ]
}

impl<T: Backend> History<T> {
    pub(crate) fn new(seed: u64, mut server: Server, is_verbose: bool) -> Self {
        let is_real = server.real.is_some();
        let mut dice = Dice(seed);

        let mut kinds = vec![
            Kind::Crashes,
            Kind::ChangesInPlace,
            Kind::Losses,
            Kind::ChangesWithLoads,
            Kind::TableErrors,
            Kind::Locks,
        ];
        kinds.retain(|_| dice.one_in(2));
        if kinds.is_empty() {
            kinds.push(Kind::Crashes);
        }

        let mut database = Database::new();
        database.is_strict = is_real;
        let references = create_tables(&mut database, &mut dice);
        database.lacks_old_rows = references.is_none() && seed % 3 == 2;
        database.scans = dice.one_in(2).then(|| any_scans(&database, &mut dice));
        server.jobs = (!dice.one_in(4)).then(|| Pace::new(seed));
        // Derive these choices from the seed, so that they change none of the history's other choices.
        if let Some(pace) = &mut server.jobs {
            pace.declines = seed % 7 == 3;
        }
        server.streams_loads = seed % 11 < 6;
        // Such a lock table has room for the load of only one table.
        server.max_locks = (seed % 13 < 3).then_some(30);

        let settings = Settings {
            job_min_rows: Some(dice.pick(&[0, 1, 3])),
            keeps_dropped: dice.one_in(4),
            is_lockstep: seed % 5 == 2,
            ..Settings::default()
        };
        let mut pipeline = Pipeline::on(
            Arc::new(Mutex::new(server)),
            database,
            settings,
            dice.pick(&RECORD_BYTES),
        );

        let atomicity = dice.pick(&[Atomicity::Full, Atomicity::Full, Atomicity::Rows, Atomicity::None]);
        if !is_real {
            pipeline.server().atomicity = atomicity;
            pipeline.restart_sink();
        }

        let atomicity = pipeline.server().atomicity;
        pipeline.has_one_cohort = atomicity == Atomicity::Full
            && references.is_none()
            && !kinds.contains(&Kind::ChangesWithLoads)
            && !kinds.contains(&Kind::Locks)
            && !kinds.contains(&Kind::TableErrors);
        pipeline.server().calls = is_verbose.then(Vec::new);

        let backups = vec![pipeline.contents()];
        Self {
            references,
            sink_count: if is_real { 1 } else { dice.pick(&[1, 1, 1, 2]) },
            may_reload: may_reload(&kinds, atomicity, references),
            may_restart: references.is_some(),
            dice,
            kinds,
            pipeline,
            stale_source: None,
            stale_sink: None,
            backups,
            low_runs: 0,
            is_real,
            is_verbose,
        }
    }

    fn run(&mut self) {
        if !self.dice.one_in(4) {
            self.pipeline.run();
        }
        for _ in 0..self.dice.pick(&[12, 20, 20, 50]) {
            let event = self.step();
            self.print(event);
        }
        self.finish();
        if self.sink_count == 2 {
            self.pipeline.switch_sinks();
            self.finish();
        }
    }

    /// Replaces the pipeline with one that copies `database` to the same server. The old pipeline must not have run yet.
    fn start_from(&mut self, database: Database) {
        let server = Arc::clone(&self.pipeline.server);
        let settings = Settings {
            job_min_rows: self.pipeline.settings.job_min_rows,
            is_lockstep: self.pipeline.settings.is_lockstep,
            ..Settings::default()
        };
        self.pipeline = Pipeline::on(server, database, settings, 1 << 20);
        self.pipeline.settle();
    }

    fn finish(&mut self) {
        self.remove_causes();
        if self.references == Some(References::Separate) && self.dice.one_in(4) {
            self.pipeline
                .cascade_until(|live| !live.is_empty() && !live.contains(&false));
        }
        self.pipeline.settle();
        let findings = self.pipeline.sink.task.findings();
        assert!(
            findings
                .iter()
                .all(|finding| finding.severity == Severity::Notice),
            "{findings:?}"
        );
        if !self.may_reload {
            assert_eq!(self.pipeline.contents().reloads, 0, "a needless reload");
            assert!(
                self.may_restart || self.pipeline.contents().restarts == 0,
                "a resumable load started over"
            );
        }
    }

    fn step(&mut self) -> &'static str {
        let dice = &mut self.dice;
        let pipeline = &mut self.pipeline;
        if self.sink_count == 2 && dice.one_in(5) {
            pipeline.switch_sinks();
        }

        match dice.below(16) {
            0..3 => self.transact(None),
            3..7 => {
                if let Some(stale) = &mut self.stale_source {
                    pipeline
                        .topic
                        .records
                        .extend(stale.poll(&pipeline.database, dice.below(8)));
                    self.may_reload |= stale.has_overtaken(&pipeline.source);
                }

                let records = pipeline.poll(
                    dice.pick(&[1, 2, 5, 9, ALL, ALL]),
                    dice.pick(&[0, 0, 0, 0, 1, 6, ALL]),
                );
                pipeline.topic.records.extend(records);
                if dice.one_in(3) {
                    pipeline.start.position = pipeline.source.offset;
                }
                "poll"
            }
            7..11 => {
                if let Some(stale) = self.stale_sink.as_mut().filter(|_| dice.one_in(2)) {
                    stale.put(&pipeline.topic, dice.below(4)).unwrap();
                }
                pipeline.consume(dice.pick(&[1, 3, ALL, ALL]));
                self.backups.push(pipeline.contents());
                "put"
            }
            11 => {
                pass(dice.pick(&[1, 1, 6, 130]));
                "time passes"
            }
            _ => self.cause_fault(),
        }
    }

    fn cause_fault(&mut self) -> &'static str {
        let dice = &mut self.dice;
        match dice.pick(&self.kinds) {
            Kind::Crashes => self.crash(),
            Kind::Losses if dice.one_in(2) => self.lose(),
            Kind::TableErrors if dice.one_in(5) && !self.is_real => self.run_old_worker(),
            Kind::TableErrors => self.break_table(),
            Kind::Locks => self.lock_table(),
            Kind::ChangesWithLoads if dice.one_in(4) => self.disturb_scans(),
            kind => self.transact(Some(kind)),
        }
    }

    fn any_table(&mut self) -> u64 {
        let database = &mut self.pipeline.database;
        if database.tables.is_empty() {
            database.create(NAMES[0], KEYS[0]);
        }
        self.dice
            .pick(&database.tables.keys().copied().collect::<Vec<_>>())
    }

    fn transact(&mut self, kind: Option<Kind>) -> &'static str {
        if let Some(references) = self.references {
            return self.transact_with(references, kind);
        }

        for _ in 0..self.dice.pick(&[1, 3, 5, 9]) {
            let id = self.any_table();
            match kind.filter(|_| self.dice.one_in(3)) {
                Some(Kind::ChangesInPlace) => self.change_in_place(id),
                Some(Kind::ChangesWithLoads) => self.change_with_load(id),
                _ if self.dice.one_in(30) => self.pipeline.database.truncate(id),
                _ => self.pipeline.database.change_row(id, &mut self.dice),
            }
        }

        // Prune only in memory, because a real target cannot evaluate the model's predicates.
        if kind == Some(Kind::ChangesInPlace) && self.dice.one_in(5) && !self.is_real {
            let id = self.any_table();
            self.may_restart = true;
            // Allow a reload, because either sink's job may be holding the table, and a prune cannot be written to a
            // journal.
            self.may_reload |= self.sink_count == 2 || self.pipeline.server().jobs.is_some();
            self.pipeline.database.prune(id, self.dice.pick(&[0, 1]));
        }

        self.pipeline.database.commit();
        "transaction"
    }

    fn change_in_place(&mut self, id: u64) {
        let database = &mut self.pipeline.database;
        match self.dice.below(6) {
            0 => database.add_column(id),
            1 => {
                let dropped = self.dice.pick(&[2, 3]);
                database.alter(id).columns.retain(|column| column.id != dropped);
            }
            2 => database.alter(id).columns[0].name.push('x'),
            3 => database.toggle_index(id),
            _ => database.rename(id, self.dice.pick(&NAMES)),
        }
    }

    fn change_with_load(&mut self, id: u64) {
        let dice = &mut self.dice;
        let database = &mut self.pipeline.database;
        match dice.below(8) {
            0 => database.rewrite(id),
            1 => database.alter(id).refresh += 1,
            2 => database.toggle_filter(id),
            3 => {
                let table = database.alter(id);
                table.withheld = table.withheld.take().xor(Some(Problem::new("withheld", "")));
            }
            4 => database.alter(id).key.clear(),
            5 => database.drop_table(id),
            _ => {
                let table = dice.pick(&NAMES);
                if let Some(replaced) = database.id_of(table) {
                    database.drop_table(replaced);
                }
                if database.tables.contains_key(&id) && dice.one_in(3) {
                    database.rename(id, table);
                } else {
                    database.create(table, dice.pick(&KEYS));
                }
            }
        }
    }

    fn crash(&mut self) -> &'static str {
        let dice = &mut self.dice;
        let pipeline = &mut self.pipeline;
        match dice.below(6) {
            0 => {
                let mut records = pipeline.poll(ALL, 0);
                records.truncate(dice.below(records.len() + 1));
                pipeline.topic.records.extend(records);
                pipeline.restart_source(dice.pick(&RECORD_BYTES));
                "the source crashes while it produces"
            }
            1 => {
                self.stale_source = Some(pipeline.restart_source(dice.pick(&RECORD_BYTES)));
                "the source is replaced, but keeps running"
            }
            2 => {
                let records = &mut pipeline.topic.records;
                records.extend_from_within(records.len().saturating_sub(dice.below(4))..);
                "the producer repeats records"
            }
            3 => {
                let stale = pipeline.restart_sink();
                self.stale_sink = dice.one_in(2).then_some(stale);
                "the sink is replaced, and may keep running"
            }
            _ => {
                pipeline.server().outage = Some((
                    dice.pick(&[Outage::BeforeCommit, Outage::AfterCommit, Outage::BeforeAction]),
                    dice.below(3),
                ));
                "the target will lose its connection"
            }
        }
    }

    fn lose(&mut self) -> &'static str {
        let dice = &mut self.dice;
        let pipeline = &mut self.pipeline;
        match dice.below(8) {
            0 => {
                pipeline.topic.start = pipeline.topic.records.len().saturating_sub(dice.below(3));
                "records expire"
            }
            1 => {
                pipeline.topic = Topic {
                    id: pipeline.topic.id + 1,
                    ..Topic::default()
                };
                self.stale_sink = None;
                pipeline.restart_sink();
                if self.sink_count == 2 {
                    pipeline.switch_sinks();
                    pipeline.restart_sink();
                }
                "the topic is recreated"
            }
            2 | 3 if !self.is_real => {
                pipeline.server().contents = Arc::clone(&self.backups[dice.below(self.backups.len())]);
                "the target is restored"
            }
            4 => {
                let mut records = pipeline.poll(ALL, 0);
                records.retain(|_| !dice.one_in(3));
                pipeline.topic.records.extend(records);
                "Kafka loses records"
            }
            5 => {
                self.low_runs += 1;
                let run = pipeline.last_run - RUN_STEP + self.low_runs;
                let source = Source::new(
                    &pipeline.database,
                    run,
                    pipeline.start.clone(),
                    dice.pick(&RECORD_BYTES),
                );
                self.stale_source = Some(std::mem::replace(&mut pipeline.source, source));
                "the source restarts with a lower run"
            }
            6 if pipeline.start.origin == "first"
                && !pipeline.has_one_cohort
                && self.references.is_none() =>
            {
                self.stale_source = None;
                pipeline.replace_database();
                // Always resync a real target. Otherwise the sink refuses the new database, and the target's reader fails.
                pipeline.start.resync = if self.is_real { 1 } else { dice.pick(&[0, 1]) };
                pipeline.restart_source(dice.pick(&RECORD_BYTES));
                "the database is replaced"
            }
            _ => {
                pipeline.lose_slot();
                pipeline.restart_source(dice.pick(&RECORD_BYTES));
                "the slot is lost"
            }
        }
    }

    fn break_table(&mut self) -> &'static str {
        use FaultKind::{Locked, Rejected, Replay};
        let dice = &mut self.dice;
        let pipeline = &mut self.pipeline;
        let name = name(dice.pick(&NAMES));

        match dice.below(6) {
            0 => {
                pipeline
                    .source
                    .fail_load(dice.one_in(2).then(|| Problem::new("unreadable", "")));
                "a load fails"
            }
            // Tamper only without foreign keys. The sink cannot notice that a cascade missed a deleted row's children.
            1 if self.references.is_none() && !self.is_real => {
                let mut server = pipeline.server();
                let contents = server.edit();
                let table = contents.visible_mut().entry(name.clone()).or_default();
                table.rows.pop();
                let number = table.identity;
                contents.tampered.push(number);
                if dice.one_in(2) {
                    contents.visible_mut().remove(&name);
                }
                "someone creates, changes or drops a table in the target"
            }
            _ => {
                let (kind, count) = dice.pick(&[
                    (Locked, 2),
                    (Locked, 5),
                    (Replay, 1),
                    (Rejected, 1),
                    (Rejected, 3),
                    (Rejected, ALL),
                ]);
                let role = dice.pick(&[Role::Visible, Role::Visible, Role::Staging]);
                pipeline.server().failures.push(Failure {
                    name,
                    role,
                    kind,
                    count,
                });
                "actions on a table will fail"
            }
        }
    }

    fn lock_table(&mut self) -> &'static str {
        let failures = &mut self.pipeline.server().failures;
        if self.dice.one_in(4) {
            failures.retain(|failure| failure.kind != FaultKind::Locked);
            return "all locks are released";
        }
        failures.push(Failure {
            name: name(self.dice.pick(&NAMES)),
            role: Role::Visible,
            kind: FaultKind::Locked,
            count: self.dice.pick(&[2, 3, 5, ALL]),
        });
        "a table is locked"
    }

    fn run_old_worker(&mut self) -> &'static str {
        self.pipeline.server().edit().commit_as_old_worker(&mut self.dice);
        self.pipeline.restart_sink();
        "a worker without journals commits"
    }

    /// Removes the causes of the sink's health findings, as an operator would.
    fn remove_causes(&mut self) {
        let pipeline = &mut self.pipeline;
        pipeline.server().failures.clear();

        // Edit the target only if necessary: an edit ends the sink's session, which can cause a reload.
        if pipeline
            .contents()
            .visible
            .values()
            .any(|table| table.identity == 0)
        {
            pipeline
                .server()
                .edit()
                .visible_mut()
                .retain(|_, table| table.identity != 0);
        }

        for (id, table) in pipeline.database.tables.clone() {
            if table.definition.withheld.is_some() {
                pipeline.database.alter(id).withheld = None;
            }
        }
        pipeline.database.commit();

        if pipeline.start.origin != "first" && pipeline.start.resync == 0 {
            pipeline.start.resync = 1;
            pipeline.restart_source(RECORD_BYTES[3]);
        }
    }
}

/// Whether these faults can justify a reload. A crash can leave marks, or make the source resend older definitions.
/// A schema change can split a family of loads, and a held table cannot defer every schema change.
fn may_reload(kinds: &[Kind], atomicity: Atomicity, references: Option<References>) -> bool {
    let harmless: &[Kind] = match (atomicity, references) {
        (Atomicity::Full, None) if !kinds.contains(&Kind::Locks) => &[Kind::Crashes, Kind::ChangesInPlace],
        (Atomicity::Full, _) => &[Kind::Crashes, Kind::Locks],
        (_, None) => &[Kind::ChangesInPlace],
        (_, Some(_)) => &[],
    };
    references == Some(References::Overlapping) || kinds.iter().any(|kind| !harmless.contains(kind))
}

/// Commits the first tables and rows, and returns the kind of their foreign keys.
fn create_tables(database: &mut Database, dice: &mut Dice) -> Option<References> {
    let references = dice.pick(&[
        None,
        None,
        Some(References::Separate),
        Some(References::Overlapping),
    ]);
    if let Some(references) = references {
        references.create_tables(database, dice);
    } else {
        for table in &NAMES[..dice.pick(&[1, 2, 2, 3])] {
            let id = database.create(table, dice.pick(&KEYS));
            (0..dice.pick(&[0, 2, 3]))
                .for_each(|key| database.insert(id, key + u8::from(database.is_strict)));
        }
    }
    database.commit();
    references
}
