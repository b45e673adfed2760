//! The phases of a capture: read the snapshot, then stream. After an error, the connections are closed, and the next
//! read continues from what has been emitted.

mod gaps;
mod recovery;
mod snapshots;

use std::collections::{BTreeSet, VecDeque};
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};
use towpath_cdc::requests::Requests;
use towpath_cdc::snapshot::Progress;
use towpath_cdc::validation::ServerFindings;
use towpath_cdc::{Batch, CommonState, FilterHistory, Metrics, SnapshotWhen, TableId};
use towpath_connect::source::SourceActivity;
use towpath_connect::{ConnectorError, ErrorKind, Finding, OffsetMap, Result, SourceTaskContext};
use towpath_mysql_ddl::{Known, TableDef};
use towpath_mysql_history::{Renames, SchemaChange, Schemas, Scope};
use towpath_mysql_wire::{Connection, LogPosition, ORIGINAL_TIME_ZONE, Start};
use tracing::warn;

use self::gaps::gap_error;
use self::recovery::Recovery;
use crate::catalog::restores::Restores;
use crate::debezium::captured::Captured;
use crate::debezium::offset::cascades::Cascades;
use crate::debezium::offset::losses::Losses;
use crate::debezium::offset::prepared::Prepared;
use crate::debezium::on_demand::{Interruption, OnDemand};
use crate::debezium::records::Records;
use crate::debezium::snapshot::Snapshot;
use crate::debezium::stream::{State, Stream, Tables};
use crate::server::database::Database;
use crate::server::position::Position;
use crate::server::start::{self, Gap};
use crate::settings::Settings;

pub(super) struct Capture {
    settings: Arc<Settings>,
    records: Records,
    schemas: Schemas,
    tables: Tables,
    /// What has to happen before the next stream starts.
    pending: Option<Pending>,
    /// Whether the initial snapshot is unfinished. It may consist of definitions only.
    is_in_snapshot: bool,
    /// The progress of the initial snapshot's rows, or `None` if they are complete or not wanted.
    snapshot: Option<Progress>,
    /// The renames since the position of an initial snapshot that has resumed.
    renames: Renames,
    /// Nothing is read before this time (`snapshot.delay.ms` and `streaming.delay.ms`).
    delayed_until: Instant,
    /// A snapshot's schema change events that have not been emitted.
    definitions: VecDeque<SchemaChange>,
    /// The tables whose truncate events have to precede the rows of the initial snapshot.
    truncations: Vec<Captured>,
    /// The tables whose rows arrived although neither the snapshot nor the stream had defined them.
    undefined: BTreeSet<TableId>,
    has_rebuilt_history: bool,
    /// The server's definitions of restored tables, with the end of the binlog after they were read.
    restored: Option<(Vec<Arc<TableDef>>, LogPosition)>,
    recovery: Recovery,
    phase: Phase,
}

enum Pending {
    /// A snapshot has to take a new position, and read the definitions.
    Snapshot,
    /// The schema history is missing.
    Rebuild,
    /// The definitions of captured tables are missing.
    Adopt(Vec<TableId>),
}

enum Phase {
    Disconnected,
    /// An initial snapshot without rows.
    Definitions,
    Snapshot(Box<Snapshot>),
    Streaming(Box<Stream>, Box<OnDemand>),
    /// A requested snapshot, for which the stream is closed.
    Blocking(Box<Snapshot>),
    /// The snapshot is complete, and `snapshot.mode` does not stream.
    Finished,
}

impl Phase {
    async fn close(self) {
        match self {
            Self::Streaming(stream, _) => stream.close().await,
            Self::Snapshot(snapshot) | Self::Blocking(snapshot) => snapshot.close().await,
            Self::Disconnected | Self::Definitions | Self::Finished => {}
        }
    }
}

impl Capture {
    pub(super) async fn start(
        settings: Arc<Settings>,
        stored: Option<&OffsetMap>,
        context: &SourceTaskContext,
    ) -> Result<Self> {
        let mut database = Database::open(&settings).await?;
        let settings = database.complete_settings().await?;
        let common = &settings.common;

        let position = match stored {
            Some(stored) => Position::from_offset(settings.class.flavor(), stored)?,
            None if settings.needs_offset => {
                return Err(ConnectorError::config(
                    "`snapshot.mode=recovery` needs a stored offset, and there is none; use `initial` or `no_data`",
                ));
            }
            None => Position::at(database.snapshot_position().await?),
        };

        let mut records = Records::new(&settings, position)?;
        records.common.requests = Requests::restore(&mut records.common.emitter, stored)?;
        records.restores = stored.map(Restores::from_offset).transpose()?.unwrap_or_default();
        records.losses = stored.map(Losses::from_offset).transpose()?.unwrap_or_default();
        match (common.auto_backfill, stored) {
            (Some(_), Some(stored)) => records.restore(stored)?,
            (Some(_), None) => {}
            (None, _) => records
                .common
                .requests
                .disable_auto_backfill(&common.skipped_operations),
        }

        if let Some(stored) = stored.filter(|_| common.watch_interval.is_some()) {
            records.cascades = Cascades::from_offset(stored)?;
            records.prepared = Prepared::from_offset(stored)?;
        }

        let scope = scope(&mut database, &records).await?;
        let mut schemas = Schemas::open(&settings.history, scope, context.topic_logs()).await?;
        schemas.set_connector(context.connector());

        let snapshot = Progress::at_start(common.snapshot.mode.when, stored);
        let pending = match stored.filter(|stored| snapshots::keeps_position(stored, snapshot.is_some())) {
            None => Some(Pending::Snapshot),
            Some(stored) => (!schemas.recover(stored).await?).then_some(Pending::Rebuild),
        };
        let is_in_snapshot = snapshot.is_some() || matches!(pending, Some(Pending::Snapshot));
        let status = if is_in_snapshot { "STARTED" } else { "SKIPPED" };
        records.common.notifier.snapshot(status);
        let delay = if is_in_snapshot {
            common.snapshot.delay
        } else {
            Duration::ZERO
        };

        let mut capture = Self {
            tables: Tables::new(&settings, records.source.schema()),
            records,
            schemas,
            has_rebuilt_history: matches!(pending, Some(Pending::Rebuild)),
            pending,
            is_in_snapshot,
            snapshot,
            renames: Renames::default(),
            delayed_until: Instant::now() + delay,
            definitions: VecDeque::new(),
            truncations: Vec::new(),
            undefined: BTreeSet::new(),
            restored: None,
            recovery: Recovery::new(&settings, stored),
            phase: Phase::Disconnected,
            settings,
        };

        if stored.is_none() {
            capture.check_predecessor().await;
        }
        capture.connect(database).await?;
        capture.report_reads();
        Ok(capture)
    }

    fn report_reads(&mut self) {
        let records = &self.records;
        let recovery = &self.recovery;
        let is_checked = !recovery.is_enabled()
            || matches!(&self.phase, Phase::Streaming(stream, _)
                if !stream.has_backlog(records) && !recovery.is_busy(records) && !recovery.has_failed());
        self.records.common.report_reads(self.is_in_snapshot, is_checked);
    }

    pub(super) fn activity(&self) -> SourceActivity {
        match &self.phase {
            Phase::Disconnected => SourceActivity::Busy("connecting"),
            Phase::Definitions | Phase::Snapshot(_) | Phase::Blocking(_) => {
                SourceActivity::Busy("taking a snapshot")
            }
            Phase::Streaming(stream, _) if stream.has_backlog(&self.records) => {
                SourceActivity::Busy("reading the binlog")
            }
            Phase::Streaming(..) if self.records.common.requests.has_pending_reads() => {
                SourceActivity::Busy("taking a snapshot")
            }
            Phase::Streaming(..)
                if self.recovery.is_busy(&self.records)
                    || self.records.restores.is_waiting()
                    || self.restored.is_some() =>
            {
                SourceActivity::Busy("checking the tables")
            }
            Phase::Streaming(stream, _) => stream
                .run
                .map_or(SourceActivity::Idle, |run| SourceActivity::CaughtUp { run }),
            Phase::Finished => SourceActivity::Idle,
        }
    }

    pub(super) fn findings(&self) -> Vec<Finding> {
        let mut findings = self.records.findings();
        findings.extend(self.recovery.finding.clone());
        findings.extend(self.tables.finding());
        findings.extend(self.missed_transactions());
        findings
    }

    /// Whether the definitions come from the server, so that they do not show which tables the stream has seen created.
    pub(super) fn has_rebuilt_history(&self) -> bool {
        self.has_rebuilt_history
    }

    /// Forgets the unread tables that were created after an empty snapshot, because the stream has their rows.
    pub(super) fn forget_new_tables(&mut self, filters: &mut FilterHistory) {
        let is_caught_up =
            matches!(&self.phase, Phase::Streaming(stream, _) if !stream.has_backlog(&self.records));
        let is_new = |id: &TableId| {
            (matches!(self.schemas.get(id), Some(Known::Table(_))) || self.tables.was_removed(id))
                && !self.undefined.contains(id)
        };
        filters.forget_new_tables(&mut self.records.common.requests, &is_new, is_caught_up);
    }

    /// Reports the tables that a grant has revealed, and forgets the dropped ones. Waits until the stream has passed
    /// `listed_at`. By then, the stream has a definition for each table that is merely new, and still has one for each
    /// table that a revoked privilege hides.
    pub(super) fn report_hidden_tables(&mut self, server: &ServerFindings, listed_at: &LogPosition) {
        if matches!(&self.phase, Phase::Streaming(stream, _) if stream.has_read(listed_at, &self.records)) {
            let is_defined = |name: &str| {
                self.schemas
                    .catalog()
                    .tables()
                    .any(|(id, _)| id.to_string() == name)
            };
            server.forget_dropped_tables(&mut self.records.common.requests, &is_defined);
            let was_hidden = |id: &TableId| {
                (self.schemas.get(id).is_none() && !self.tables.was_removed(id))
                    || self.undefined.contains(id)
            };
            server.report_late_tables(
                &mut self.records.common.requests,
                &self.settings.common,
                &was_hidden,
            );
        }
    }

    pub(super) fn common(&self) -> &CommonState {
        &self.records.common
    }

    pub(super) fn common_mut(&mut self) -> &mut CommonState {
        &mut self.records.common
    }

    pub(super) fn metrics(&self) -> Arc<Metrics> {
        Arc::clone(&self.records.common.metrics)
    }

    /// The offset from which to continue after everything that has been emitted.
    pub(super) fn offset(&self) -> OffsetMap {
        let mut offset = self.records.offset();
        let release = self.settings.common.modes.release;
        match &self.snapshot {
            _ if !self.is_in_snapshot => {}
            Some(progress)
                if self.definitions.is_empty()
                    && self.truncations.is_empty()
                    && !matches!(self.pending, Some(Pending::Snapshot)) =>
            {
                progress.store(release, &[], &mut offset);
            }
            _ => Progress::mark(release, &mut offset),
        }
        offset
    }

    async fn connect(&mut self, mut database: Database) -> Result<()> {
        let mode = self.settings.common.snapshot.mode;
        if mode.streams {
            database.check_row_logging().await?;
        }

        if Instant::now() < self.delayed_until {
            self.phase = Phase::Disconnected;
        } else if self.is_in_snapshot {
            let began = Instant::now();
            let is_locking = matches!(self.pending, Some(Pending::Snapshot));
            let outcome = Box::pin(self.start_snapshot(&mut database)).await;
            if outcome.is_err() && is_locking {
                // Delay the next attempt, because writers queue behind each attempt to take the lock. The attempts may
                // take only a small part of the time.
                let lock_timeout = self.settings.common.snapshot.lock_timeout;
                self.delayed_until = Instant::now() + began.elapsed().min(lock_timeout) * 9;
            }
            outcome?;
        } else if !mode.streams {
            self.phase = Phase::Finished;
        } else if let Err(gap) = self.start_stream(&mut database).await? {
            if !mode.recovers {
                return Err(gap_error(&gap, &self.records.position, &self.settings));
            }
            self.start_over(&gap.0, (mode.when != SnapshotWhen::Never).then(Progress::default));
            self.records.common.notifier.snapshot("STARTED");
        }

        database.connection.close().await;
        Ok(())
    }

    async fn start_stream(&mut self, database: &mut Database) -> Result<Result<(), Gap>> {
        if let Some(Pending::Adopt(tables)) = &self.pending
            && let [id] = &tables[..]
            && self.tables.skip_if_sequence(id, &mut database.connection).await?
        {
            self.pending = None;
        }

        let start = match start::find(database, &self.records.position).await? {
            Ok(start) => start,
            Err(gap) => return Ok(Err(gap)),
        };
        let mut stream = match Stream::start(&self.settings, start.clone(), &self.records).await? {
            Ok(stream) => stream,
            Err(gap) => return Ok(Err(gap)),
        };
        if matches!(start, Start::File { .. }) {
            self.check_server(database).await?;
        }

        if self.pending.is_some() {
            // The server has accepted the position. Close the stream first, because the server allows only one reader
            // for each server ID.
            stream.close().await;
            self.restore_definitions(start).await?;
        } else {
            stream.backlog_end = Some(database.log_end().await?);
            self.records
                .forget_uncaptured_losses(&self.settings, &self.schemas);
            self.phase = Phase::Streaming(Box::new(stream), Box::new(OnDemand::new(&self.settings)));
        }
        Ok(Ok(()))
    }

    /// Reads missing definitions from the server. They are valid only if the rest of the binlog does not change them.
    async fn restore_definitions(&mut self, start: Start) -> Result<()> {
        let connection = &self.settings.connection;
        let id = self.settings.server_id;
        let position = self.records.position.to_history();
        if let Some(Pending::Adopt(tables)) = &mut self.pending {
            while let Some(table) = tables.last() {
                match self
                    .schemas
                    .adopt(connection, id, start.clone(), &position, table)
                    .await
                {
                    Ok(_) => {}
                    Err(error) if error.kind() == ErrorKind::Retriable => return Err(error),
                    Err(_) if self.settings.backfills_automatically(table) => {
                        let name = self.settings.state_name(table);
                        self.records
                            .common
                            .requests
                            .withhold(&name, recovery::UNKNOWN_DEFINITION);
                    }
                    Err(error) => self.tables.abandon(table.clone(), error)?,
                }
                tables.pop();
            }
        } else {
            warn!("the schema history is missing; rebuilding it from the server's definitions");
            self.schemas.rebuild(connection, id, start, &position).await?;
        }

        self.tables.refresh(&self.schemas);
        self.pending = None;
        self.recovery.has_new_catalog = true;
        Ok(())
    }

    /// Adds records to the batch. They are valid even if an error is returned.
    pub(super) async fn read(&mut self, batch: &mut Batch, deadline: Instant) -> Result<()> {
        self.records.cascades.begin_poll();
        let outcome = self.read_phase(batch, deadline).await;
        let common = &mut self.records.common;
        let time_us = self.records.origin.time_us;
        let outcome = common.end_read(outcome, self.is_in_snapshot, time_us, batch);
        if outcome.is_err() {
            self.phase = Phase::Disconnected;
        }
        let is_streaming = matches!(self.phase, Phase::Streaming(..));
        common.metrics.set_connected(is_streaming);
        self.report_reads();
        outcome
    }

    async fn read_phase(&mut self, batch: &mut Batch, deadline: Instant) -> Result<()> {
        if self.recovery.is_enabled() || self.settings.common.watch_interval.is_some() {
            Box::pin(self.check_tables()).await;
        }

        match &mut self.phase {
            Phase::Disconnected if Instant::now() < self.delayed_until => {
                sleep_until(deadline.min(self.delayed_until)).await;
            }
            Phase::Definitions | Phase::Snapshot(_) | Phase::Blocking(_) => {
                Box::pin(self.read_snapshot(batch, deadline)).await?;
            }
            Phase::Disconnected => {
                let database = Database::open(&self.settings).await?;
                Box::pin(self.connect(database)).await?;
            }
            Phase::Finished => sleep_until(deadline).await,
            Phase::Streaming(stream, on_demand) => {
                stream.follow_run(batch.run).await?;
                let deadline = self.records.common.wake_at(deadline);
                let mut state = State {
                    records: &mut self.records,
                    schemas: &mut self.schemas,
                    tables: &mut self.tables,
                };
                if let Some(interruption) = on_demand.read(stream, &mut state, batch, deadline).await? {
                    mem::replace(&mut self.phase, Phase::Disconnected).close().await;
                    match interruption {
                        Interruption::UnknownTable(id) => {
                            if self.schemas.get(&id).is_none() {
                                self.undefined.insert(id.clone());
                            }
                            self.pending = Some(Pending::Adopt(vec![id]));
                        }
                        Interruption::Blocking(declared) => {
                            if let Err(error) = Box::pin(self.start_blocking(&declared)).await {
                                self.end_blocking(Err(error))?;
                            }
                        }
                    }
                }

                if self.records.common.beat_if_due(batch)? {
                    self.records.common.heartbeat_error =
                        Box::pin(run_heartbeat_query(&self.settings)).await?;
                }
            }
        }
        Ok(())
    }

    pub(super) async fn stop(self) {
        self.phase.close().await;
    }
}

async fn scope(database: &mut Database, records: &Records) -> Result<Scope> {
    let [tables, databases, sources] = [(); 3].map(|()| Arc::clone(&database.settings));
    Ok(Scope {
        options: database.ddl_options().await?,
        flavor: tables.class.flavor(),
        common: tables.common.clone(),
        source_schema: records.source.schema().clone(),
        captures: Arc::new(move |id| tables.captures(id)),
        captures_database: Arc::new(move |name| databases.captures_database(name)),
        admits_gtid_source: Arc::new(move |source| sources.gtids.admits(source)),
    })
}

/// Runs `heartbeat.action.query`. Returns the text of an error that does not fail the task.
async fn run_heartbeat_query(settings: &Settings) -> Result<Option<String>> {
    let Some(query) = &settings.common.heartbeat_query else {
        return Ok(None);
    };

    let mut connection = Connection::open(&settings.connection).await?;
    connection
        .query(&format!("SET time_zone = {ORIGINAL_TIME_ZONE}"))
        .await?;
    let outcome = connection.query(query).await;
    connection.close().await;

    match outcome {
        Ok(_) => {}
        Err(error) if error.is_transient() => return Err(error.into()),
        // Access denied, no database selected, unknown database, syntax error, and command denied.
        Err(error) if matches!(error.code(), Some(1044 | 1046 | 1049 | 1064 | 1142)) => {
            return Err(ConnectorError::config(format!(
                "`heartbeat.action.query` failed: {error}"
            )));
        }
        Err(error) => {
            warn!(%error, "`heartbeat.action.query` failed");
            return Ok(Some(error.to_string()));
        }
    }
    Ok(None)
}
