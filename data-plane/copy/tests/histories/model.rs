//! A whole pipeline in memory: the real writer and the real sink task, between models of a database, a topic and a
//! target. Every commit of the target is checked against the database's history. Tests must pause Tokio's clock.

pub(crate) mod checks;
pub(crate) mod consumer;
pub(crate) mod database;
pub(crate) mod innodb;
pub(crate) mod source;
pub(crate) mod table;
pub(crate) mod target;

use std::mem::replace;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::FutureExt as _;
use tokio::time::Instant;
use towpath_connect::copy::{CopyReport, TableState};
use towpath_copy::messages::Start;
use towpath_copy::sink::{Atomicity, Settings};

use self::consumer::{Consumer, Reports, Topic};
use self::database::Database;
use self::source::Source;
use self::target::{Connection, Contents, Server};

const TOPIC: &str = "shop.ordered";
pub(crate) const ALL: usize = usize::MAX;
/// Leaves room for runs whose server's clock is behind.
pub(crate) const RUN_STEP: u64 = 100;

/// A linear congruential generator, so that a seed means the same history with every version of `rand`.
pub(crate) struct Dice(pub(crate) u64);

impl Dice {
    pub(crate) fn below(&mut self, limit: usize) -> usize {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 40) as usize % limit
    }

    pub(crate) fn one_in(&mut self, count: usize) -> bool {
        self.below(count) == 0
    }

    pub(crate) fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.below(items.len())]
    }
}

pub(crate) struct Pipeline {
    pub(crate) database: Database,
    /// The source's stored offset.
    pub(crate) start: Start,
    pub(crate) source: Source,
    pub(crate) last_run: u64,
    pub(crate) topic: Topic,
    pub(crate) settings: Settings,
    pub(crate) sink: Consumer,
    /// Whether the tables can go stale only all at once, so that they must also return all at once.
    pub(crate) has_one_cohort: bool,
    server: Arc<Mutex<Server>>,
    reports: Arc<Reports>,
    /// A second sink, which hangs while its last report stays.
    hung: Option<(Consumer, Arc<Mutex<Server>>, Arc<Reports>)>,
}

pub(crate) fn pass(seconds: u64) {
    // The clock moves in the first poll.
    tokio::time::advance(Duration::from_secs(seconds)).now_or_never();
}

impl Pipeline {
    pub(crate) fn new(database: Database, settings: Settings, max_record_bytes: usize) -> Self {
        let start = Start {
            origin: "first".to_owned(),
            position: database.end(),
            ..Start::default()
        };
        let (topic, server, reports) = (Topic::default(), Arc::default(), Arc::default());
        Self {
            source: Source::new(&database, RUN_STEP, start.clone(), max_record_bytes),
            sink: Consumer::new(
                &topic,
                Connection::new(&server),
                settings.clone(),
                Arc::clone(&reports),
            ),
            last_run: RUN_STEP,
            has_one_cohort: false,
            hung: None,
            database,
            start,
            topic,
            settings,
            server,
            reports,
        }
    }

    pub(crate) fn server(&self) -> MutexGuard<'_, Server> {
        self.server.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn contents(&self) -> Arc<Contents> {
        Arc::clone(&self.server().contents)
    }

    /// The report that `age` later ones have followed.
    pub(crate) fn report(&self, age: usize) -> Option<CopyReport> {
        self.reports.0.lock().unwrap().iter().nth_back(age).cloned()
    }

    /// Starts another source task from the stored offset, and returns the old one.
    pub(crate) fn restart_source(&mut self, max_record_bytes: usize) -> Source {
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
    pub(crate) fn restart_sink(&mut self) -> Consumer {
        let target = Connection::new(&self.server);
        let sink = Consumer::new(
            &self.topic,
            target,
            self.settings.clone(),
            Arc::clone(&self.reports),
        );
        replace(&mut self.sink, sink)
    }

    /// Lets the sink hang, and continues with the second one, which starts with an empty target.
    pub(crate) fn switch_sinks(&mut self) {
        let (sink, server, reports) = self.hung.take().unwrap_or_else(|| {
            let server = Arc::new(Mutex::new(Server {
                atomicity: self.server().atomicity,
                ..Server::default()
            }));
            let reports = Arc::default();
            (
                Consumer::new(
                    &self.topic,
                    Connection::new(&server),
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

    /// Sends a cascade through every table between all steps of the loads, until the right tables are live.
    pub(crate) fn cascade_until(&mut self, is_reached: impl Fn(Vec<bool>) -> bool) {
        for round in 0..100 {
            let ids = Vec::from_iter(self.database.tables.keys().copied());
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

    /// Makes the next source task start at the database's present.
    pub(crate) fn lose_slot(&mut self) {
        (self.start.log, self.start.position) = (self.start.log + 1, self.database.end());
    }

    /// Makes the next source task read another database.
    pub(crate) fn replace_database(&mut self) {
        self.database.replace();
        self.database.commit();
        self.start.origin = "second".to_owned();
        self.lose_slot();
    }

    pub(crate) fn poll(&mut self, steps: usize, report_age: usize) -> Vec<bytes::Bytes> {
        let hung = self
            .hung
            .as_ref()
            .and_then(|(_, _, reports)| reports.0.lock().unwrap().last().cloned());
        let reports = Vec::from_iter(hung.into_iter().chain(self.report(report_age)));
        self.source.writer.observe(&reports, Instant::now());
        if self.source.writer.wanted_run().is_some() {
            self.last_run += RUN_STEP;
            self.source.writer.restart(self.last_run);
        }
        self.source.poll(&self.database, steps)
    }

    pub(crate) fn produce(&mut self, steps: usize) {
        let records = self.poll(steps, 0);
        self.topic.records.extend(records);
    }

    pub(crate) fn consume(&mut self, count: usize) {
        self.sink.put(&self.topic, count).unwrap();
        self.check_commits();
    }

    pub(crate) fn check_commits(&self) {
        // Without transactions, rows can be ahead of the position.
        let is_exact = self.server().atomicity != Atomicity::None;
        for [before, after] in self.server().commits.drain(..).filter(|_| is_exact) {
            checks::check_commit(&self.database, &before, &after);
            if self.has_one_cohort && after.reloads > before.reloads {
                assert!(
                    !checks::has_frozen_table(&after),
                    "readers see tables of two states"
                );
            }
        }
    }

    /// Runs both tasks until they wait for time to pass.
    pub(crate) fn run(&mut self) {
        for _ in 0..100 {
            self.produce(ALL);
            let (before, has_backlog) = (self.contents(), self.sink.offset < self.topic.records.len());
            self.consume(ALL);
            let is_read = self.sink.offset == self.topic.records.len();
            if !has_backlog
                && is_read
                && Arc::ptr_eq(&before, &self.contents())
                && !self.source.writer.has_output()
            {
                return;
            }
        }
        panic!("the pipeline is busy for ever: {:?}", self.report(0));
    }

    /// Runs until the copy is live, and checks that it is equal.
    pub(crate) fn settle(&mut self) {
        for round in 0..12 {
            self.run();
            let (report, contents) = (self.report(0).unwrap(), self.contents());
            let is_current = report.has_catalog && report.run == self.source.writer.run();
            if is_current
                && usize::try_from(contents.offset) == Ok(self.topic.records.len())
                && checks::is_settled(&self.database, &contents)
            {
                return checks::check_equal(&self.database, &contents);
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
