//! A whole pipeline in memory: the real writer and the real sink task, between models of a database, a topic and a
//! target. Every commit of the target is checked against the database's history. Tests must pause Tokio's clock.

pub(crate) mod checks;
pub(crate) mod consumer;
pub(crate) mod database;
pub(crate) mod source;
pub(crate) mod target;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::FutureExt as _;
use tokio::time::Instant;
use towpath_connect::copy::CopyReport;
use towpath_copy::messages::Start;
use towpath_copy::sink::Settings;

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
        std::mem::replace(&mut self.source, source)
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
        std::mem::replace(&mut self.sink, sink)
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
        let report = self.report(report_age);
        self.source.writer.observe(report.as_slice(), Instant::now());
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
        for [before, after] in self.server().commits.drain(..) {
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
