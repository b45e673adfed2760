//! The session of one connection, which interleaves the log with catalog checks and loads. After an error, the session
//! is discarded together with whatever it has not emitted.

mod catalog;
mod changes;
mod upserts;

use std::sync::Arc;

use tokio::time::Instant;
use towpath_cdc::EventCounts;
use towpath_cdc::auto_backfill::size_finding;
use towpath_cdc::validation::listed;
use towpath_connect::source::SourceActivity;
use towpath_connect::{ConnectorError, Finding, Result, SourceRecord, SourceTaskContext};
use towpath_copy::adoption;
use towpath_copy::connector::offset::Resync;
use towpath_copy::connector::{ReadPause, ScheduledRun, withheld_findings};
use towpath_copy::messages::Start;
use towpath_copy::source::Writer;
use towpath_postgres_wire::{Error, Lsn};

use self::changes::Relations;
use self::upserts::KeyOperators;
use super::checks::Checks;
use super::loads::Loads;
use super::offset::Offset;
use super::prunes::Bounds;
use super::tables::Tables;
use crate::server::database::{Database, UNDEFINED_OBJECT};
use crate::server::feed::{Feed, explain};
use crate::server::monitor::Monitor;
use crate::settings::ordered::OrderedSettings;

pub(super) struct Session {
    feed: Feed,
    pause: ReadPause,
    writer: Writer,
    checks: Checks,
    tables: Tables,
    relations: Relations,
    loads: Loads,
    bounds: Bounds,
    key_operators: KeyOperators,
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

impl Session {
    pub(super) async fn start(
        mut database: Database,
        monitor: &Arc<Monitor>,
        ordered: &OrderedSettings,
        mut offset: Offset,
        resyncs: &[Resync],
    ) -> Result<Self> {
        let fingerprint = adoption::fingerprint(&offset.database(), &database.settings.connection);
        let connection = database.take_replication().await?;
        let feed = Feed::start(monitor, connection, offset.position).await?;
        // The run's number comes from the time of this check. The slot is held by now, so no other task can start a run
        // with a later time.
        let checks = Checks::start(database, ordered.check_interval).await?;

        offset.run = checks.moment.time.unsigned_abs().max(offset.run + 1);
        let filters = &checks.database.settings.common.filters;
        let tables = Tables::restore(&offset, Arc::clone(&checks.latest), filters.clone());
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
            fingerprint,
            exclusions: towpath_copy::adoption::omitted_tables(
                filters.table_exclusions(),
                filters.table_inclusions(),
            ),
        };
        let mut session = Self {
            writer: Writer::new(ordered.writer.clone(), offset.run, start),
            loads: Loads::new(ordered.writer.load_chunk_bytes()),
            feed,
            checks,
            tables,
            offset,
            pause: ReadPause::default(),
            relations: Relations::default(),
            bounds: Bounds::default(),
            key_operators: KeyOperators::default(),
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
            } else if self.pause.is_over() && self.feed.try_fill()? {
                self.pause.note_read(self.feed.buffered_bytes(), &self.writer);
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

        let pause = &self.pause;
        let feed = &mut self.feed;
        let input = async move {
            pause.wait(deadline).await;
            feed.wait(deadline).await
        };
        let has_input = tokio::select! {
            has_input = input => has_input?,
            () = self.loads.readers.ready(), if self.writer.has_load_room() => false,
            () = context.copy_reports_changed() => false,
        };

        if has_input {
            self.pause.note_read(self.feed.buffered_bytes(), &self.writer);
        } else {
            self.needs_maintenance = true;
        }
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
            self.scheduled = Some(ScheduledRun::new(number, self.checks.moment.time));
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
        self.counts.read += self.loads.readers.pump(&mut self.writer);
        Ok(self
            .scheduled
            .as_mut()
            .is_some_and(|run| run.complete(&mut self.writer, &reports)))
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

    /// Copies the tables' state into the offset, but only between transactions, because an offset must not reflect the
    /// catalogs of an open transaction.
    #[inline]
    fn store_tables(&mut self) {
        if self.stored_version != self.tables.version && !self.writer.is_in_transaction() {
            self.offset.tables = self.tables.encode();
            self.offset.hidden = self.tables.hidden.encode().map(Arc::from);
            self.stored_version = self.tables.version;
        }
    }

    /// Lets the slot advance to a durable offset.
    pub(super) fn confirm(&mut self, durable: &Offset) {
        if durable.log == self.offset.log {
            self.feed.confirm(durable.position);
        }
    }

    pub(super) fn activity(&self) -> SourceActivity {
        self.scheduled
            .as_ref()
            .and_then(|run| run.activity(&self.writer))
            .unwrap_or(SourceActivity::Busy("reading the write-ahead log"))
    }

    pub(super) fn findings(&self) -> Vec<Finding> {
        let mut findings = withheld_findings(&self.writer, listed);
        findings.extend(self.loads.delays.findings(&self.writer));
        findings.extend(self.loads.guard_finding());
        let conditions = &self.checks.database.settings.conditions;
        findings.extend(conditions.finding(self.writer.tables()));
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
