//! One connection's run: interleaves the log with catalog checks and loads. After an error it is discarded, with whatever
//! it has not emitted.

mod catalog;
mod changes;

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use towpath_cdc::EventCounts;
use towpath_cdc::auto_backfill::{incomplete_copy, size_finding};
use towpath_cdc::validation::listed;
use towpath_connect::copy::{CopyReport, LoadState, TableReport, TableState};
use towpath_connect::source::SourceActivity;
use towpath_connect::{ConnectorError, Finding, Result, SourceRecord, SourceTaskContext};
use towpath_copy::messages::Start;
use towpath_copy::source::Writer;
use towpath_postgres_wire::{Connection, Error, Lsn};

use self::changes::Relations;
use super::checks::Checks;
use super::loads::Loads;
use super::offset::{Offset, Resync};
use super::prunes::Bounds;
use super::tables::Tables;
use super::{OrderedSettings, prepare_session};
use crate::database::{Database, UNDEFINED_OBJECT};
use crate::stream::{Feed, explain};

/// How long a scheduled run waits for a first report, before it ends without a sink. A sink on the same schedule
/// must first join its consumer group.
const REPORT_WAIT: Duration = Duration::from_secs(10);
/// The tables that get a finding of their own.
const MAX_FINDINGS: usize = 5;

pub(super) struct Session {
    feed: Feed,
    writer: Writer,
    checks: Checks,
    tables: Tables,
    relations: Relations,
    loads: Loads,
    bounds: Bounds,
    /// The state at the last commit. Its position is set when that commit is emitted.
    pub(super) offset: Offset,
    /// The version of `tables` in `offset`.
    stored_version: u64,
    /// Whether definitions have changed since the last check that the stream has passed.
    has_new_definitions: bool,
    /// Whether [`Self::maintain`] is due at the end of the current transaction.
    needs_maintenance: bool,
    scheduled: Option<ScheduledRun>,
    pub(super) counts: EventCounts,
    /// The time of the last transaction, in microseconds since 1970.
    pub(super) commit_time: i64,
    /// See [`super::connect::SlotSetup::is_unreadable`].
    pub(super) is_slot_unreadable: bool,
}

/// A run of the connector's schedule, as opposed to a run of the stream.
struct ScheduledRun {
    number: u64,
    began: Instant,
    /// The server's time at its start.
    time: i64,
    /// Whether the stream has passed a check since then.
    is_reached: bool,
    is_complete: bool,
}

impl Session {
    pub(super) async fn start(
        database: Database,
        ordered: &OrderedSettings,
        mut offset: Offset,
        resyncs: &[Resync],
    ) -> Result<Self> {
        let mut connection = Connection::open_replication(&database.settings.connection).await?;
        prepare_session(&mut connection).await?;
        let feed = Feed::start(connection, &database.settings, offset.position).await?;
        // The slot is held by now, so no other task can start a run with a later time.
        let checks = Checks::start(database, ordered.check_interval).await?;
        offset.run = checks.moment.time.unsigned_abs().max(offset.run + 1);
        let tables = Tables::restore(&offset, Arc::clone(&checks.latest), ordered.column_rules);
        if offset.log == 0 {
            offset.log = offset.run;
        }
        for Resync { id, tables } in resyncs {
            offset.request = offset.request.max(*id);
            offset.resync = if tables.is_empty() { *id } else { offset.resync };
        }
        let start = Start {
            engine: "postgresql".to_owned(),
            origin: offset.origin.to_string(),
            log: offset.log,
            position: offset.position.0,
            resync: offset.resync,
            request: offset.request,
        };
        let mut session = Self {
            writer: Writer::new(ordered.writer.clone(), offset.run, start),
            loads: Loads::new(ordered.writer.load_chunk_bytes()),
            feed,
            checks,
            tables,
            offset,
            relations: Relations::default(),
            bounds: Bounds::default(),
            stored_version: 0,
            has_new_definitions: false,
            needs_maintenance: false,
            scheduled: None,
            counts: EventCounts::default(),
            commit_time: 0,
            is_slot_unreadable: false,
        };
        session.send_first_catalog(resyncs).await?;
        Ok(session)
    }

    /// Works until there are records to take, or until `deadline`.
    pub(super) async fn read(&mut self, context: &SourceTaskContext, deadline: Instant) -> Result<()> {
        self.needs_maintenance = true;
        self.scheduled
            .take_if(|run| Some(run.number) != context.current_run());
        let mut has_read = false;
        while !self.writer.is_full() {
            if !self.writer.is_in_transaction() && std::mem::take(&mut self.needs_maintenance) {
                if Box::pin(self.maintain(context)).await? {
                    break;
                }
            } else if let Some(received) = self.feed.try_next().map_err(|error| self.explain(error))? {
                self.receive(received).await?;
            } else if has_read && Instant::now() >= deadline {
                break;
            } else if self.feed.try_fill()? {
                has_read = true;
            } else if self.writer.has_output() {
                break;
            } else {
                self.wait(context, deadline).await?;
                has_read = true;
            }
        }
        Ok(())
    }

    async fn wait(&mut self, context: &SourceTaskContext, mut deadline: Instant) -> Result<()> {
        if !self.checks.is_pending && !self.writer.is_in_transaction() {
            deadline = deadline.min(self.checks.due_at);
        }
        self.needs_maintenance |= tokio::select! {
            has_input = self.feed.wait(deadline) => !has_input?,
            () = self.loads.ready(), if self.writer.has_load_room() => true,
            () = context.copy_reports_changed() => true,
        };
        Ok(())
    }

    /// Does the work between transactions. Returns whether that has completed a scheduled run.
    async fn maintain(&mut self, context: &SourceTaskContext) -> Result<bool> {
        let reports = context.copy_reports();
        self.writer.observe(&reports, Instant::now());
        if let Some(lowest) = self.writer.wanted_run() {
            self.offset.run = lowest.max(self.checks.moment.time.unsigned_abs());
            self.writer.restart(self.offset.run);
        }
        self.send_catalog(self.writer.unknown_tables(), false);
        if let Some(number) = context.current_run().filter(|_| self.scheduled.is_none()) {
            self.checks.run().await?;
            let (began, time) = (Instant::now(), self.checks.moment.time);
            self.scheduled = Some(ScheduledRun {
                number,
                began,
                time,
                is_reached: false,
                is_complete: false,
            });
        }
        if !self.checks.is_pending {
            self.loads
                .begin(&mut self.writer, &mut self.checks, &self.tables)
                .await?;
        }
        if !self.checks.is_pending && Instant::now() >= self.checks.due_at {
            self.checks.run().await?;
        }
        self.settle_if_reached().await?;
        self.counts.read += self.loads.pump(&mut self.writer);
        Ok(self.complete_scheduled_run(&reports))
    }

    fn complete_scheduled_run(&mut self, reports: &[CopyReport]) -> bool {
        let Some(run) = self
            .scheduled
            .as_mut()
            .filter(|run| run.is_reached && !run.is_complete)
        else {
            return false;
        };
        let writer = &self.writer;
        let needs_load = |table: &TableReport| {
            (table.state == TableState::Loading || table.load != LoadState::None)
                && writer
                    .table(table.id)
                    .is_some_and(|table| table.withheld.is_none())
        };
        // Only a sink that has read this far knows which loads it needs.
        let is_served = |report: &CopyReport| {
            report.run == writer.run()
                && report.has_catalog
                && report.commit_time >= run.time
                && !report.tables.iter().any(needs_load)
        };
        run.is_complete = !writer.has_loads()
            && reports.iter().all(is_served)
            && (!reports.is_empty() || run.began.elapsed() >= REPORT_WAIT);
        if run.is_complete {
            self.writer.flush();
        }
        run.is_complete
    }

    #[cold]
    fn explain(&mut self, error: Error) -> ConnectorError {
        self.is_slot_unreadable = error.code() == Some(UNDEFINED_OBJECT);
        if self.is_slot_unreadable {
            return ConnectorError::retriable(format!("{error}; recreating the slot"));
        }
        explain(error)
    }

    /// Returns the records of a poll, and sets `emitted` to their offset if they have one.
    pub(super) fn take_records(&mut self, emitted: &mut Offset) -> Vec<SourceRecord> {
        self.store_tables();
        self.writer.take_records(Instant::now(), |commit| {
            *emitted = Offset {
                position: Lsn(commit.position),
                ..self.offset.clone()
            };
            emitted.to_map()
        })
    }

    /// An offset must not reflect the catalogs of an open transaction.
    #[inline]
    fn store_tables(&mut self) {
        if self.stored_version != self.tables.version && !self.writer.is_in_transaction() {
            (self.offset.tables, self.stored_version) = (self.tables.encode(), self.tables.version);
        }
    }

    /// Lets the slot advance to a durable offset.
    pub(super) fn confirm(&self, durable: &Offset) {
        if durable.log == self.offset.log {
            self.feed.confirm(durable.position);
        }
    }

    pub(super) fn activity(&self) -> SourceActivity {
        match &self.scheduled {
            Some(run) if run.is_complete && !self.writer.has_output() && !self.writer.is_in_transaction() => {
                SourceActivity::CaughtUp { run: run.number }
            }
            Some(run) if run.is_reached => SourceActivity::Busy("waiting for the sink and its loads"),
            _ => SourceActivity::Busy("reading the write-ahead log"),
        }
    }

    pub(super) fn findings(&self) -> Vec<Finding> {
        let mut withheld = self
            .writer
            .tables()
            .filter_map(|table| table.name.as_ref().zip(table.withheld.as_ref()));
        let first = withheld.by_ref().take(MAX_FINDINGS);
        let mut findings: Vec<_> = first
            .map(|(name, problem)| {
                incomplete_copy(
                    format!("table \"{name}\" is not copied: {}", problem.reason),
                    &problem.fix,
                )
            })
            .collect();
        let others: Vec<_> = withheld.map(|(name, _)| name.to_string()).collect();
        if !others.is_empty() {
            findings.push(incomplete_copy(
                format!("more tables are not copied: {}", listed(&others)),
                "their fixes appear as the others are fixed",
            ));
        }
        findings.extend(self.loads.findings(&self.tables).take(MAX_FINDINGS));
        findings.extend(size_finding(self.offset.tables.len()));
        findings.extend(self.tables.reading.inheritance.clone());
        findings
    }

    pub(super) async fn close(self) {
        drop(self.loads);
        self.feed.close().await;
        self.checks.database.connection.close().await;
    }
}
