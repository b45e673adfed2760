//! A whole pipeline in memory: the real writer and the real sink task, between models of a database, a topic and a
//! target. Every commit of the target is checked against the database's history. Tests must pause Tokio's clock.

pub mod checks;
pub mod consumer;
pub mod contents;
pub mod database;
pub mod innodb;
pub mod jobs;
pub(crate) mod real;
pub mod scans;
pub mod source;
pub mod table;
pub mod target;

use std::mem::replace;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::FutureExt as _;
use tokio::time::Instant;
use towpath_connect::copy::{CopyReport, TableReport, TableState};
use towpath_copy::messages::Start;
use towpath_copy::sink::{Atomicity, Settings, Target};

use self::consumer::{Consumer, Reports, Topic};
use self::contents::Contents;
use self::database::Database;
use self::source::Source;
use self::target::{Connection, Server};

/// The model source's engine name. No real target knows this engine, so every target must translate the types.
pub(crate) const ENGINE: &str = "model";
const TOPIC: &str = "shop.ordered";
pub const ALL: usize = usize::MAX;
/// The gap between the run numbers of successive source tasks. Tests use the numbers between to simulate a slow clock.
pub const RUN_STEP: u64 = 100;

/// A linear congruential generator, so that a seed means the same history with every version of `rand`.
pub struct Dice(pub u64);

impl Dice {
    pub fn below(&mut self, limit: usize) -> usize {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 40) as usize % limit
    }

    pub fn one_in(&mut self, count: usize) -> bool {
        self.below(count) == 0
    }

    pub fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.below(items.len())]
    }
}

/// A target that a [`Pipeline`] can drive. Its futures must be ready at once, and it must record commits in a [`Server`].
pub trait Backend: Target + 'static {
    fn connect(server: &Arc<Mutex<Server>>) -> Self;
}

pub struct Pipeline<T = Connection> {
    pub database: Database,
    /// The source's stored offset.
    pub start: Start,
    pub source: Source,
    pub last_run: u64,
    pub topic: Topic,
    pub settings: Settings,
    pub sink: Consumer<T>,
    /// Whether every reload in this history covers all tables. If so, the sink must publish them in one commit.
    pub has_one_cohort: bool,
    /// Whether the reports lose their load requests, as they do when an older release leads the cluster.
    pub has_old_leader: bool,
    pub(crate) server: Arc<Mutex<Server>>,
    pub reports: Arc<Reports>,
    /// A second sink that has stopped consuming. The source still receives this sink's last report.
    hung: Option<HungSink<T>>,
}

type HungSink<T> = (Consumer<T>, Arc<Mutex<Server>>, Arc<Reports>);

pub fn pass(seconds: u64) {
    // One poll of this future is enough to advance the clock.
    tokio::time::advance(Duration::from_secs(seconds)).now_or_never();
}

impl Pipeline {
    pub fn new(database: Database, settings: Settings, max_record_bytes: usize) -> Self {
        Self::on(Arc::default(), database, settings, max_record_bytes)
    }
}

impl<T: Backend> Pipeline<T> {
    pub(crate) fn on(
        server: Arc<Mutex<Server>>,
        database: Database,
        mut settings: Settings,
        max_record_bytes: usize,
    ) -> Self {
        // The model's tables have no schema.
        settings.default_schema = Some(String::new());
        let start = Start {
            engine: if database.is_strict { ENGINE } else { "" }.to_owned(),
            origin: "first".to_owned(),
            position: database.end(),
            ..Start::default()
        };
        let topic = Topic::default();

        let reports = Arc::default();
        Self {
            source: Source::new(&database, RUN_STEP, start.clone(), max_record_bytes),
            sink: Consumer::new(
                &topic,
                T::connect(&server),
                settings.clone(),
                Arc::clone(&reports),
            ),
            last_run: RUN_STEP,
            has_one_cohort: false,
            has_old_leader: false,
            hung: None,
            database,
            start,
            topic,
            settings,
            server,
            reports,
        }
    }

    pub fn server(&self) -> MutexGuard<'_, Server> {
        self.server.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn contents(&self) -> Arc<Contents> {
        Arc::clone(&self.server().contents)
    }

    /// Returns one of the sink's reports. `age` is 0 for the latest, 1 for the one before, and so on.
    pub fn report(&self, age: usize) -> Option<CopyReport> {
        self.reports.0.lock().unwrap().iter().nth_back(age).cloned()
    }

    /// Starts another source task from the stored offset, and returns the old one.
    pub fn restart_source(&mut self, max_record_bytes: usize) -> Source {
        self.last_run += RUN_STEP;
        let source = Source::new(
            &self.database,
            self.last_run,
            self.start.clone(),
            max_record_bytes,
        );
        replace(&mut self.source, source)
    }

    /// Starts another sink task, and returns the old one.
    pub fn restart_sink(&mut self) -> Consumer<T> {
        let target = T::connect(&self.server);
        let sink = Consumer::new(
            &self.topic,
            target,
            self.settings.clone(),
            Arc::clone(&self.reports),
        );
        replace(&mut self.sink, sink)
    }

    /// Swaps the running sink with the hung sink. The first call creates the second sink, with an empty target.
    pub fn switch_sinks(&mut self) {
        let (sink, server, reports) = self.hung.take().unwrap_or_else(|| {
            let server = Arc::new(Mutex::new(Server {
                atomicity: self.server().atomicity,
                ..Server::default()
            }));
            let reports = Arc::default();
            (
                Consumer::new(
                    &self.topic,
                    T::connect(&server),
                    self.settings.clone(),
                    Arc::clone(&reports),
                ),
                server,
                reports,
            )
        });

        self.hung = Some((
            replace(&mut self.sink, sink),
            replace(&mut self.server, server),
            replace(&mut self.reports, reports),
        ));
    }

    /// Advances the loads step by step, and deletes a row of every table before each step to trigger cascades.
    /// Stops when `is_reached` returns `true`. Its argument says for each table whether the table is live.
    pub fn cascade_until(&mut self, is_reached: impl Fn(Vec<bool>) -> bool) {
        for round in 0..100 {
            let ids: Vec<_> = self.database.tables.keys().copied().collect();
            ids.iter().for_each(|id| self.database.insert_row(*id, [b'z'; 3]));
            for id in ids {
                if let Some(index) = self.database.tables[&id]
                    .rows
                    .iter()
                    .position(|row| row[0] == b'z')
                {
                    self.database.modify(id, index, None, Some(&mut Dice(round)));
                }
            }
            self.database.commit();
            self.source.catch_up(&self.database);

            // Loads take one step in each round. Their spools must drain faster than they fill, even with a tiny window.
            for steps in [2, 0, 0, 0, 0, 0] {
                self.produce(steps);
                self.consume(ALL);
            }

            let tables = self.report(0).unwrap().tables;
            if is_reached(
                tables
                    .iter()
                    .map(|table| table.state == TableState::Live)
                    .collect(),
            ) {
                return;
            }
            pass(1 + round * round / 50);
        }
        panic!("the loads do not finish: {:?}", self.report(0));
    }

    /// Simulates a lost replication slot: the next source task starts at the end of the log.
    pub fn lose_slot(&mut self) {
        self.start.log += 1;
        self.start.position = self.database.end();
    }

    /// Makes the next source task read another database.
    pub fn replace_database(&mut self) {
        self.database.replace();
        self.database.commit();
        self.start.origin = "second".to_owned();
        self.lose_slot();
    }

    pub fn poll(&mut self, steps: usize, report_age: usize) -> Vec<bytes::Bytes> {
        let hung = self
            .hung
            .as_ref()
            .and_then(|(_, _, reports)| reports.0.lock().unwrap().last().cloned());
        let mut reports: Vec<_> = hung.into_iter().chain(self.report(report_age)).collect();
        for report in reports.iter_mut().filter(|_| self.has_old_leader) {
            let strip = |table: &TableReport| TableReport {
                load_request: Vec::new(),
                is_resumed: false,
                ..table.clone()
            };
            report.tables = report.tables.iter().map(strip).collect();
        }

        self.source.writer.observe(&reports, Instant::now());
        if self.source.writer.wanted_run().is_some() {
            self.last_run += RUN_STEP;
            self.source.writer.restart(self.last_run);
        }
        self.source.poll(&self.database, steps)
    }

    pub fn produce(&mut self, steps: usize) {
        let records = self.poll(steps, 0);
        self.topic.records.extend(records);
    }

    pub fn consume(&mut self, count: usize) {
        self.sink.put(&self.topic, count).unwrap();
        self.check_commits();
    }

    pub fn check_commits(&self) {
        let server = &mut *self.server();
        // A target without transactions keeps the rows of an abandoned write. Skip the checks while that write is replayed.
        let exact_from = match &mut server.real {
            _ if server.atomicity != Atomicity::None => 0,
            Some(real) => real.replay_end(self.database.end()),
            None => u64::MAX,
        };
        for [before, after] in server
            .commits
            .drain(..)
            .filter(|[_, after]| after.position >= exact_from)
        {
            checks::check_commit(&self.database, &before, &after, server.atomicity);
            if server.atomicity != Atomicity::None {
                server.shown.check_whole(&self.database, &before, &after);
            }
            if self.settings.is_lockstep && server.atomicity != Atomicity::None {
                checks::check_lockstep(&before, &after);
            } else if !server.has_refused {
                checks::check_no_new_hold(&before, &after);
            }
            if self.has_one_cohort && after.reloads > before.reloads {
                assert!(
                    !checks::has_frozen_table(&after),
                    "readers see tables of two states"
                );
            }
        }
    }

    fn job_steps(&self) -> Option<usize> {
        self.server().jobs.as_ref().map(|pace| pace.steps)
    }

    /// Runs the source and the sink until both are idle. Does not advance the clock.
    pub fn run(&mut self) {
        for _ in 0..300 {
            self.produce(ALL);
            let job_steps = self.job_steps();
            let before = self.contents();
            let has_backlog = self.sink.offset < self.topic.records.len();
            self.consume(ALL);
            let is_read = self.sink.offset == self.topic.records.len();
            if !has_backlog
                && is_read
                && job_steps == self.job_steps()
                && Arc::ptr_eq(&before, &self.contents())
                && !self.source.writer.has_output()
            {
                return;
            }
        }
        panic!("the pipeline is busy for ever: {:?}", self.report(0));
    }

    /// Runs the pipeline until all tables are live, and then checks that the target equals the source.
    pub fn settle(&mut self) {
        for round in 0..12 {
            self.run();
            let report = self.report(0).unwrap();
            let contents = self.contents();
            let is_current = report.has_catalog && report.run == self.source.writer.run();
            if is_current
                && usize::try_from(contents.offset) == Ok(self.topic.records.len())
                && checks::is_settled(&self.database, &contents)
            {
                self.server().read_real_tables();
                return checks::check_equal(&self.database, &self.contents());
            }
            pass(8 << round);
        }
        panic!(
            "the copy does not settle: {:?}\n{:?}",
            self.report(0),
            self.contents().stored().decode()
        );
    }
}
