//! The session of one connection, which interleaves the binlog with checks and loads. After an error, the session is
//! discarded together with everything that it has not emitted.

mod backoff;
mod events;
mod pacing;
mod sinks;
mod spread;
mod stale;
mod upkeep;

use std::collections::BTreeMap;

use futures::FutureExt;
use tokio::time::{Instant, sleep_until};
use towpath_cdc::EventCounts;
use towpath_connect::source::SourceActivity;
use towpath_connect::{ConfigMap, Finding, OffsetMap, Result, SourceRecord, SourceTaskContext};
use towpath_copy::adoption;
use towpath_copy::connector::ScheduledRun;
use towpath_copy::connector::offset::Resync;
use towpath_copy::messages::Start;
use towpath_copy::source::Writer;
use towpath_mysql_wire::{BinlogReader, LogPosition};

use self::pacing::ReadPacing;
use self::sinks::SinkPositions;
use self::stale::StaleTables;
use super::checks::{Checks, has_restarted_since, server_time};
use super::connect::{Server, stream_error};
use super::group::{Group, HeldRows};
use super::loads::Loads;
use super::offset::Offset;
use super::schema::Schema;
use crate::server::binlog::silence_error;
use crate::server::database::Database;
use crate::server::position::compare;
use crate::server::reselect::Reselector;

pub(super) struct Session {
    server: Server,
    reader: BinlogReader,
    writer: Writer,
    schema: Schema,
    checks: Checks,
    loads: Loads,
    reselector: Option<Reselector>,
    /// The state after the last group.
    pub(super) offset: Offset,
    group: Option<Group>,
    /// The rows of the XA transactions that were prepared during this session.
    prepared: BTreeMap<String, HeldRows>,
    /// Whether the server may still be skipping transactions that the offset already includes.
    is_seeking: bool,
    sinks: SinkPositions,
    stale: StaleTables,
    /// Why the binlog last lacked a change's rows, and when.
    unreadable: Option<(Finding, Instant)>,
    /// Whether [`Self::maintain`] is due at the end of the current group.
    needs_maintenance: bool,
    scheduled: Option<ScheduledRun>,
    pacing: ReadPacing,
    pub(super) counts: EventCounts,
    /// The time of the last change, in microseconds since 1970.
    pub(super) commit_time: i64,
}

impl Session {
    pub(super) async fn start(
        server: Server,
        mut database: Database,
        reader: BinlogReader,
        config: &ConfigMap,
        mut offset: Offset,
        resyncs: &[Resync],
    ) -> Result<Self> {
        let ordered = server
            .settings
            .ordered
            .clone()
            .expect("this task is chosen by `copy.ordered`");
        // Take the run's number from the server's clock. The server has ended any other task's stream by now, so no
        // other task can start a run with a later time.
        let time = server_time(&mut database.connection).await?;
        let has_restarted = has_restarted_since(&mut database.connection, offset.run).await?;
        offset.run = time.unsigned_abs().max(offset.run + 1);

        let mut schema = Schema::open(
            &mut database.connection,
            &server.settings,
            config,
            &offset.tables,
            offset.run,
        )
        .await?;
        if offset.log == 0 {
            offset.log = offset.run;
            schema.forget();
        } else if has_restarted {
            schema.reload_memory_tables();
        }

        for Resync { id, tables } in resyncs {
            offset.request = offset.request.max(*id);
            offset.resync = if tables.is_empty() { *id } else { offset.resync };
        }

        let start = Start {
            engine: offset.engine.to_string(),
            origin: offset.origin.to_string(),
            log: offset.log,
            position: offset.position,
            resync: offset.resync,
            request: offset.request,
            fingerprint: adoption::fingerprint(&server.id, &server.settings.connection),
            exclusions: adoption::omitted_tables(
                server.settings.common.filters.table_exclusions(),
                server.settings.common.filters.table_inclusions(),
            ),
        };
        let mut session = Self {
            loads: Loads::new(ordered.writer.load_chunk_bytes()),
            writer: Writer::new(ordered.writer, offset.run, start),
            checks: Checks::new(server.clone(), database, time, ordered.check_interval),
            server,
            reader,
            schema,
            offset,
            reselector: None,
            group: None,
            prepared: BTreeMap::new(),
            is_seeking: true,
            sinks: SinkPositions::new(),
            stale: StaleTables::default(),
            unreadable: None,
            needs_maintenance: true,
            scheduled: None,
            pacing: ReadPacing::new(),
            counts: EventCounts::default(),
            commit_time: 0,
        };

        session.writer.set_lineage(session.offset.lineage);
        for request in resyncs {
            session.resync(&request.tables);
        }
        session.send_catalog().await?;
        session.offset.tables = session.schema.stored();
        Ok(session)
    }

    /// Works until there are records to take, or until `deadline`.
    pub(super) async fn read(&mut self, context: &SourceTaskContext, deadline: Instant) -> Result<()> {
        self.needs_maintenance = true;
        self.scheduled
            .take_if(|run| Some(run.number) != context.current_run());
        self.send_catalog().await?;

        let mut has_read = false;
        while !self.writer.is_full() {
            if let Some(rows) = self.group.as_mut().and_then(Group::release) {
                self.send_rows(rows).await?;
            } else if self.group.as_ref().is_some_and(|group| group.has_ended) {
                self.commit().await?;
            } else if self.group.is_none() && std::mem::take(&mut self.needs_maintenance) {
                if Box::pin(self.maintain(context)).await? {
                    break;
                }
            } else if let Some(event) = self.reader.try_next().map_err(stream_error)? {
                self.receive(event).await?;
            } else if has_read && Instant::now() >= deadline {
                break;
            } else if self.pacing.is_pause_over()
                && let Some(filled) = self.reader.fill().now_or_never()
            {
                filled?;
                self.note_read();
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

    fn note_read(&mut self) {
        self.pacing.note_read(self.reader.buffered_bytes(), &self.writer);
    }

    async fn wait(&mut self, context: &SourceTaskContext, deadline: Instant) -> Result<()> {
        let began = Instant::now();
        let has_room = self.group.is_none() && self.writer.has_load_room();
        let reader = &mut self.reader;
        let pacing = &self.pacing;
        let input = async move {
            pacing.wait(deadline).await;
            reader.fill().await
        };

        tokio::select! {
            filled = input => {
                self.note_read();
                return Ok(filled?);
            }
            checked = self.checks.receive() => checked?,
            () = self.loads.ready(has_room) => {}
            () = context.copy_reports_changed() => {}
            () = sleep_until(deadline) => {}
        }

        self.needs_maintenance = true;
        let silence = self.pacing.add_silence(began.elapsed());
        if silence >= self.server.settings.replication_timeout {
            return Err(silence_error(&self.server.settings));
        }
        Ok(())
    }

    /// Sends a catalog with the changed definitions. Call this after every change of a definition, before any further
    /// row is sent.
    async fn send_catalog(&mut self) -> Result<()> {
        if self.schema.lacks_foldings() {
            Box::pin(self.read_foldings()).await?;
        }
        if let Some(mut catalog) = self.schema.take_catalog() {
            if catalog.is_complete {
                self.server
                    .settings
                    .common
                    .check_table_count(catalog.tables.len())?;
            }
            catalog.position = self.offset.position + u64::from(self.writer.is_in_transaction());
            self.writer.catalog(catalog);
        }
        Ok(())
    }

    async fn read_foldings(&mut self) -> Result<()> {
        let mut connection = self.server.connect().await?.connection;
        self.schema.read_foldings(&mut connection).await?;
        connection.close().await;
        Ok(())
    }

    /// Returns the records of a poll, and sets `emitted` to their offset if they have one.
    pub(super) fn take_records(&mut self, emitted: &mut OffsetMap) -> Vec<SourceRecord> {
        // Do not update the offset within a group that has a statement, because an offset must not reflect a statement
        // that a restart would repeat.
        if !self.group.as_ref().is_some_and(|group| group.has_statement) {
            self.offset.tables = self.schema.stored();
            return self.writer.take_records(Instant::now(), |_| {
                *emitted = self.offset.to_map();
                emitted.clone()
            });
        }
        self.writer.take_records(Instant::now(), |_| emitted.clone())
    }

    pub(super) fn activity(&self) -> SourceActivity {
        self.scheduled
            .as_ref()
            .and_then(|run| run.activity(&self.writer))
            .unwrap_or(SourceActivity::Busy("reading the binlog"))
    }

    pub(super) async fn close(self) {
        drop(self.loads);
        self.reader.close().await;
        self.checks.close().await;
        if let Some(reselector) = self.reselector {
            reselector.close().await;
        }
    }
}

/// Whether the stream has passed a position. Call it between groups.
fn has_read(reader: &BinlogReader, end: &LogPosition) -> bool {
    let (file, position) = reader.position();
    compare(file, position, end).is_ge()
}
