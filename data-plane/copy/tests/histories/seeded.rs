//! Random histories of a [`Pipeline`]. `TOWPATH_COPY_SEEDS=0..100000` selects other seeds, and a single seed, such as
//! `7..8`, prints its events and the target's actions.

mod overlaps;
mod references;

use std::ops::Range;
use std::panic::catch_unwind;
use std::sync::Arc;

use towpath_connect::{Severity, SinkTask as _};
use towpath_copy::messages::Problem;
use towpath_copy::sink::{Atomicity, FaultKind, Role, Settings};

use self::references::References;
use crate::model::consumer::{Consumer, Topic};
use crate::model::database::{Database, KEYS, name};
use crate::model::source::Source;
use crate::model::target::{Contents, Failure, Outage};
use crate::model::{ALL, Dice, Pipeline, RUN_STEP, pass};

const DEFAULT_SEEDS: Range<u64> = 0..500;
const NAMES: [&str; 3] = ["a", "b", "c"];
/// From fragments and split transactions to one record for each poll.
const RECORD_BYTES: [usize; 4] = [100, 200, 1024, 4096];

/// A history has only some kinds of faults, because one kind's reloads would hide what another does.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Crashes,
    ChangesInPlace,
    Losses,
    ChangesWithLoads,
    TableErrors,
}

struct History {
    dice: Dice,
    kinds: Vec<Kind>,
    references: Option<References>,
    sink_count: usize,
    pipeline: Pipeline,
    stale_source: Option<Source>,
    stale_sink: Option<Consumer>,
    backups: Vec<Arc<Contents>>,
    /// The number of runs that started below an earlier one.
    low_runs: u64,
    may_reload: bool,
    is_verbose: bool,
}

#[tokio::test(start_paused = true)]
async fn copies_show_only_states_of_the_source_and_end_equal() {
    for_each_seed(History::run);
    // This one ends within a transaction that the target cannot undo.
    History::new(6872, false).run();
}

fn for_each_seed(run: fn(&mut History)) {
    let seeds = std::env::var_os("TOWPATH_COPY_SEEDS").map_or(DEFAULT_SEEDS, |seeds| {
        let (first, end) = seeds.to_str().unwrap().split_once("..").expect("FIRST..END");
        first.parse().unwrap()..end.parse().unwrap()
    });
    let is_verbose = seeds.start + 1 == seeds.end;
    let failed = seeds.filter(|seed| catch_unwind(|| run(&mut History::new(*seed, is_verbose))).is_err());
    assert_eq!(Vec::from_iter(failed.take(5)), [0_u64; 0], "these seeds failed");
}

impl History {
    fn new(seed: u64, is_verbose: bool) -> Self {
        let mut dice = Dice(seed);
        let mut kinds = vec![
            Kind::Crashes,
            Kind::ChangesInPlace,
            Kind::Losses,
            Kind::ChangesWithLoads,
            Kind::TableErrors,
        ];
        kinds.retain(|_| dice.one_in(2));
        if kinds.is_empty() {
            kinds.push(Kind::Crashes);
        }
        let mut database = Database::new();
        let references = dice.pick(&[
            None,
            None,
            Some(References::Separate),
            Some(References::Overlapping),
        ]);
        if let Some(references) = references {
            references.create_tables(&mut database, &mut dice);
        } else {
            for table in &NAMES[..dice.pick(&[1, 2, 2, 3])] {
                let id = database.create(table, dice.pick(&KEYS));
                (0..dice.pick(&[0, 2, 3])).for_each(|key| database.insert(id, key));
            }
        }
        database.commit();
        let settings = Settings {
            keeps_dropped: dice.one_in(4),
            ..Settings::default()
        };
        let mut pipeline = Pipeline::new(database, settings, dice.pick(&RECORD_BYTES));
        let atomicity = dice.pick(&[Atomicity::Full, Atomicity::Full, Atomicity::Rows, Atomicity::None]);
        pipeline.server().atomicity = atomicity;
        pipeline.restart_sink();
        // A crash can leave marks, or make a source repeat older definitions. Those can also split a family.
        let harmless: &[Kind] = match (atomicity, references) {
            (Atomicity::Full, None) => &[Kind::Crashes, Kind::ChangesInPlace],
            (_, None) => &[Kind::ChangesInPlace],
            (Atomicity::Full, Some(_)) => &[Kind::Crashes],
            (_, Some(_)) => &[],
        };
        pipeline.has_one_cohort = atomicity == Atomicity::Full
            && references.is_none()
            && !kinds.contains(&Kind::ChangesWithLoads)
            && !kinds.contains(&Kind::TableErrors);
        pipeline.server().calls = is_verbose.then(Vec::new);
        let backups = vec![pipeline.contents()];
        Self {
            references,
            sink_count: dice.pick(&[1, 1, 1, 2]),
            may_reload: references == Some(References::Overlapping)
                || kinds.iter().any(|kind| !harmless.contains(kind)),
            dice,
            kinds,
            pipeline,
            stale_source: None,
            stale_sink: None,
            backups,
            low_runs: 0,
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
        }
    }

    fn print(&self, event: &str) {
        if self.is_verbose {
            println!("{event}");
            for action in self
                .pipeline
                .server()
                .calls
                .replace(Vec::new())
                .unwrap_or_default()
                .concat()
            {
                println!("  {action:?}");
            }
        }
    }

    fn step(&mut self) -> &'static str {
        let (dice, pipeline) = (&mut self.dice, &mut self.pipeline);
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
            _ => match dice.pick(&self.kinds) {
                Kind::Crashes => self.crash(),
                Kind::Losses if dice.one_in(2) => self.lose(),
                Kind::TableErrors => self.break_table(),
                kind => self.transact(Some(kind)),
            },
        }
    }

    fn any_table(&mut self) -> u64 {
        let database = &mut self.pipeline.database;
        if database.tables.is_empty() {
            database.create(NAMES[0], KEYS[0]);
        }
        self.dice.pick(&Vec::from_iter(database.tables.keys().copied()))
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
        if kind == Some(Kind::ChangesInPlace) && self.dice.one_in(5) {
            let id = self.any_table();
            self.pipeline.database.prune(id, self.dice.pick(&[0, 1]));
        }
        self.pipeline.database.commit();
        "transaction"
    }

    fn change_in_place(&mut self, id: u64) {
        let database = &mut self.pipeline.database;
        match self.dice.below(5) {
            0 => database.add_column(id),
            1 => {
                let dropped = self.dice.pick(&[2, 3]);
                database.alter(id).columns.retain(|column| column.id != dropped);
            }
            2 => database.alter(id).columns[0].name.push('x'),
            _ => database.rename(id, self.dice.pick(&NAMES)),
        }
    }

    fn change_with_load(&mut self, id: u64) {
        let (dice, database) = (&mut self.dice, &mut self.pipeline.database);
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
        let (dice, pipeline) = (&mut self.dice, &mut self.pipeline);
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
                self.stale_sink = Some(pipeline.restart_sink()).filter(|_| dice.one_in(2));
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
        let (dice, pipeline) = (&mut self.dice, &mut self.pipeline);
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
            2 | 3 => {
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
                pipeline.start.resync = dice.pick(&[0, 1]);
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
        let (dice, pipeline) = (&mut self.dice, &mut self.pipeline);
        let name = name(dice.pick(&NAMES));
        match dice.below(6) {
            0 => {
                pipeline
                    .source
                    .fail_load(dice.one_in(2).then(|| Problem::new("unreadable", "")));
                "a load fails"
            }
            // Only verification finds the rows that a cascade misses because someone has deleted their parent.
            1 if self.references.is_none() => {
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

    /// Does what the findings ask of an operator.
    fn remove_causes(&mut self) {
        let pipeline = &mut self.pipeline;
        pipeline.server().failures.clear();
        // An edit ends the sink's session, which can justify a reload.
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

/// Prints the actions that led to a failure.
impl Drop for History {
    fn drop(&mut self) {
        self.print("the end");
    }
}
