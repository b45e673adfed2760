//! The phases of a capture: prepare the slot, read the snapshot, then stream. After an error, the connections are closed,
//! and the next read continues from what has been emitted.

use std::mem;
use std::sync::Arc;

use tokio::time::{Instant, sleep_until};
use towpath_cdc::auto_backfill::size_finding;
use towpath_cdc::requests::Requests;
use towpath_cdc::snapshot::Progress;
use towpath_cdc::{Batch, CommonState, FilterHistory, Metrics, Operation, SnapshotWhen, TableId};
use towpath_connect::source::SourceActivity;
use towpath_connect::{ConnectorError, Finding, OffsetMap, Result, SourceTaskContext};
use towpath_postgres_wire::Lsn;
use tracing::{info, warn};

use super::without_empty_tables;
use crate::catalog::publication::{self, Prepared};
use crate::debezium::auto_backfill::{self, Arrival, Baseline, Watch};
use crate::debezium::gap::{self, DelayedFailure, skipped_changes};
use crate::debezium::on_demand::OnDemand;
use crate::debezium::records::Records;
use crate::debezium::snapshot::{Snapshot, YieldingSnapshot};
use crate::debezium::stream::Stream;
use crate::server::database::{Database, UNDEFINED_TABLE};
use crate::server::history::{FormerPrimary, Gap, Server};
use crate::server::monitor::Monitor;
use crate::server::position::{Position, ServerId};
use crate::server::slot::{self, Created, PendingSlot, Slot};
use crate::settings::Settings;

pub(super) struct Capture {
    connector: String,
    settings: Arc<Settings>,
    pub(super) monitor: Arc<Monitor>,
    records: Records,
    /// Whether `records.position` is valid. It is not until an offset has been read or the server has given one.
    has_position: bool,
    /// The progress of the snapshot, unless that is complete or not wanted.
    snapshot: Option<Progress>,
    /// Whether the snapshot counts as the first one, which does not truncate the rows that copies already have.
    is_first_capture: bool,
    /// The position of the newest offset that is durably stored.
    durable: Option<Lsn>,
    /// The slot's position when the task last checked or created it.
    seen_slot: Option<Lsn>,
    former_primary: FormerPrimary,
    phase: Phase,
    /// Set while open transactions block the creation of the slot.
    pending_slot: Option<PendingSlot>,
    /// Nothing is read before this time (`snapshot.delay.ms` and `streaming.delay.ms`).
    delayed_until: Instant,
    is_exactly_once: bool,
    /// Set once the position has a new gap. Nothing is read afterwards.
    failure: Option<DelayedFailure>,
    /// The stored baseline after `auto.backfill` was turned off, until a connection can name its stale tables.
    discarded_baseline: Option<Box<Baseline>>,
}

enum Phase {
    Disconnected,
    Snapshot(YieldingSnapshot),
    Streaming(Box<Stream>, Box<OnDemand>),
    /// A requested snapshot, for which the stream is closed.
    Blocking(YieldingSnapshot),
    /// The snapshot is complete, and `snapshot.mode` does not stream.
    Finished,
}

impl Phase {
    async fn close(self) {
        match self {
            Self::Streaming(stream, _) => stream.close().await,
            Self::Snapshot(snapshot) | Self::Blocking(snapshot) => snapshot.close().await,
            Self::Disconnected | Self::Finished => {}
        }
    }
}

impl Capture {
    pub(super) fn new(
        settings: Arc<Settings>,
        stored: Option<&OffsetMap>,
        context: &SourceTaskContext,
    ) -> Result<Self> {
        let position = stored.map(Position::from_offset).transpose()?;
        let mut records = Records::new(
            &settings,
            position.clone().unwrap_or_else(|| Position::at(Lsn(0))),
        )?;
        records.common.requests = Requests::restore(&mut records.common.emitter, stored)?;
        records.is_resumed = stored.is_some();

        let mut discarded_baseline = None;
        if settings.common.auto_backfill.is_none() {
            // Ignore a parse error, because an invalid baseline must not fail a task that does not use it.
            discarded_baseline = stored.and_then(|stored| Baseline::from_offset(stored).ok()?);
            let skipped = &settings.common.skipped_operations;
            records.common.requests.disable_auto_backfill(skipped);
        } else if let Some(stored) = stored {
            records.baseline = Baseline::from_offset(stored)?;
        }

        let snapshot = Progress::at_start(settings.common.snapshot.mode.when, stored);
        if settings.common.watch_interval.is_some() {
            // A new snapshot reads the tables as they are now, so it needs no earlier fingerprints.
            let earlier = stored.filter(|_| snapshot != Some(Progress::default()));
            records.watch = Some(earlier.map(Watch::from_offset).transpose()?.unwrap_or_default());
        }

        let status = if snapshot.is_some() { "STARTED" } else { "SKIPPED" };
        records.common.notifier.snapshot(status);
        let delay = snapshot
            .as_ref()
            .map(|_| settings.common.snapshot.delay)
            .unwrap_or_default();
        let is_first_capture = !settings.is_truncation_explicit
            && settings.common.previous_position.is_none()
            && !records.common.requests.is_snapshot_repeated();

        let mut capture = Self {
            records,
            monitor: Monitor::new(&settings),
            connector: context.connector().to_owned(),
            is_first_capture,
            has_position: position.is_some(),
            snapshot,
            // The stored offset may not have reached the offsets topic yet, so only a commit advances the slot.
            durable: None,
            seen_slot: None,
            former_primary: FormerPrimary::default(),
            phase: Phase::Disconnected,
            pending_slot: None,
            delayed_until: Instant::now() + delay,
            is_exactly_once: context.is_exactly_once(),
            failure: None,
            discarded_baseline: discarded_baseline.map(Box::new),
            settings,
        };

        capture.report_reads();
        Ok(capture)
    }

    fn report_reads(&mut self) {
        let records = &self.records;
        let is_checked = self.settings.common.auto_backfill.is_none()
            || matches!(&self.phase, Phase::Streaming(stream, on_demand)
                if !stream.has_backlog(records) && !on_demand.is_checking(records));
        self.records
            .common
            .report_reads(self.snapshot.is_some(), is_checked);
    }

    pub(super) fn activity(&self) -> SourceActivity {
        match &self.phase {
            Phase::Disconnected => SourceActivity::Busy("connecting"),
            Phase::Snapshot(_) | Phase::Blocking(_) => SourceActivity::Busy("taking a snapshot"),
            Phase::Streaming(stream, _) if stream.has_backlog(&self.records) => {
                SourceActivity::Busy("reading the write-ahead log")
            }
            Phase::Streaming(..) if self.records.common.requests.has_pending_reads() => {
                SourceActivity::Busy("taking a snapshot")
            }
            Phase::Streaming(_, on_demand) if on_demand.is_checking(&self.records) => {
                SourceActivity::Busy("checking the catalog")
            }
            Phase::Streaming(stream, _) => stream
                .run
                .map_or(SourceActivity::Idle, |run| SourceActivity::CaughtUp { run }),
            Phase::Finished => SourceActivity::Idle,
        }
    }

    pub(super) fn findings(&self) -> Vec<Finding> {
        let common = &self.records.common;
        let mut findings = common.findings();
        findings.extend(self.former_primary.finding.clone());
        if let Some(baseline) = &self.records.baseline {
            findings.extend(size_finding(
                baseline.stored_bytes() + common.requests.stored_bytes(),
            ));
            findings.extend(baseline.inheritance.clone());
            findings.extend(baseline.reload_finding());
        }
        findings
    }

    /// Whether an initial or a blocking snapshot keeps the stream from advancing.
    pub(super) fn is_in_snapshot(&self) -> bool {
        self.snapshot.is_some() || matches!(self.phase, Phase::Blocking(_))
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
        if let Some(progress) = &self.snapshot {
            let flags = ["snapshot_completed", "last_snapshot_record"];
            progress.store(self.settings.common.modes.release, &flags, &mut offset);
        }
        offset
    }

    pub(super) async fn connect(&mut self) -> Result<()> {
        let streams = self.settings.common.snapshot.mode.streams;
        if self.has_position && self.snapshot.is_none() && !streams {
            self.phase = Phase::Finished;
            return Ok(());
        }

        let mut database = Database::open(&self.settings).await?;
        if let Some(baseline) = &self.discarded_baseline {
            let stale = auto_backfill::stale_tables(&mut database, baseline).await?;
            self.records.common.requests.report_abandoned_reloads(stale);
            self.discarded_baseline = None;
        }

        // The survey needs the catalogs of PostgreSQL 12.
        self.records
            .watch
            .take_if(|_| database.connection.server_version() < 120_000);
        if let Some(watch) = &mut self.records.watch {
            Box::pin(watch.take_baseline(&mut database)).await?;
        }

        let mut created = if streams {
            Box::pin(self.prepare_publication(&mut database)).await?;
            self.prepare_slot(&mut database).await?
        } else {
            // A resumed snapshot keeps its position, from which another `snapshot.mode` can stream later.
            if self
                .snapshot
                .as_ref()
                .is_none_or(|progress| *progress == Progress::default())
            {
                let wal_end = database.value(&format!("SELECT {}", slot::WAL_END)).await?;
                self.records.position.server = None;
                self.start_at(wal_end.unwrap_or_default());
            }
            None
        };
        if self.failure.is_some() {
            return Ok(());
        }

        self.phase = if Instant::now() < self.delayed_until {
            // Disconnect during the delay, because an exported snapshot would hold back vacuum for all of it.
            Phase::Disconnected
        } else if let Some(progress) = &self.snapshot {
            if !self.records.position.has_streamed() {
                let xid =
                    "SELECT CASE WHEN NOT pg_catalog.pg_is_in_recovery() THEN pg_catalog.txid_current() END";
                self.records.position.xid = database.value(xid).await?;
            }
            self.records.position.time = towpath_clock::now_ms().saturating_mul(1000);
            let exported = created.as_ref().map(|created| created.snapshot.as_str());
            let mut snapshot = Snapshot::start(database, exported, progress, &mut self.records).await?;
            // Truncate only if the snapshot has no progress yet. Every offset with progress follows the truncate
            // events, so a crash can neither skip them nor repeat them without the rows.
            if self.settings.truncates_copies && !self.is_first_capture && *progress == Progress::default() {
                snapshot.needs_truncations = true;
                self.records.common.requests.mark_snapshot_repeated();
            }
            Phase::Snapshot(YieldingSnapshot::new(snapshot, &self.monitor))
        } else if streams {
            Box::pin(auto_backfill::take_if_missing(&mut database, &mut self.records)).await?;
            // Only the connection that has created a temporary slot can read it.
            let owner = created.take_if(|_| self.settings.slot.is_temporary);
            database.spare = owner.map(|created| created.connection);
            let mut stream = Stream::start(database, &self.monitor, &self.records).await?;
            stream.confirm(self.durable.unwrap_or_default());
            Phase::Streaming(Box::new(stream), Box::default())
        } else {
            Phase::Finished
        };

        if let Some(created) = created {
            created.connection.close().await;
        }
        Ok(())
    }

    /// Prepares the publication. Tables that are published after the snapshot are remembered, because the stream lacks
    /// their earlier rows.
    async fn prepare_publication(&mut self, database: &mut Database) -> Result<()> {
        let Prepared::Existing(added) = publication::prepare(database, self.has_position).await? else {
            self.is_first_capture |= !self.has_position && self.settings.common.previous_position.is_none();
            return Ok(());
        };
        let mut unread = FilterHistory::reportable(added, &self.settings.common);
        if self.has_position && self.snapshot.is_none() && !unread.is_empty() {
            // Keep all tables if the connection fails. The next attempt would find them already published, and not
            // detect them again.
            if let Ok(other) = Database::open(&self.settings).await {
                unread = without_empty_tables(other, unread).await;
            }
            self.records.common.requests.add_missed(&unread);
            self.request_backfills(unread, Arrival::Published);
        }
        Ok(())
    }

    /// See [`Watch::request_backfills`].
    pub(super) fn request_backfills(&mut self, tables: Vec<TableId>, arrival: Arrival) {
        if let Some(watch) = &mut self.records.watch {
            watch.request_backfills(tables, arrival);
        }
    }

    pub(super) fn is_creating_slot(&self) -> bool {
        self.pending_slot.is_some()
    }

    fn start_at(&mut self, lsn: Lsn) {
        let server = self.records.position.server.take();
        self.records.position = Position::at(lsn);
        self.has_position = true;
        self.durable = None;
        self.records.position.server = server;
        self.seen_slot = Some(lsn);
    }

    /// Makes sure that the slot holds every change after the position. Returns the slot if it had to be created.
    async fn prepare_slot(&mut self, database: &mut Database) -> Result<Option<Created>> {
        if self.is_creating_slot() {
            return self.wait_for_slot(database).await.map(Some);
        }

        let settings = Arc::clone(&self.settings);
        if settings.slot.is_temporary && self.has_position {
            return Err(ConnectorError::external(
                "the replication connection has ended, and the temporary slot with it; start the shadow again",
            ));
        }

        let found = slot::find(database).await?;
        let server = Server::read(database).await?;
        let usable = found
            .as_ref()
            .filter(|slot| slot.restart.is_some())
            .map(|slot| slot.confirmed);

        if self.has_position {
            let position = &mut self.records.position;
            let stored = position.server.as_ref().and_then(|stored| stored.run);
            self.former_primary
                .note_runs(stored, server.id().run, &settings.slot.name);
            let gap = gap::find(database, &server, found.as_ref(), position, self.seen_slot).await?;
            let Some(gap) = gap else {
                if let Some(slot) = &found {
                    self.continue_from(slot, server.id());
                }
                return Ok(None);
            };

            let mode = settings.common.snapshot.mode;
            let is_expected = found.is_none() && settings.slot.is_dropped_on_stop;
            if !mode.recovers && !is_expected {
                return self.fail_at(&gap).map(|()| None);
            }
            warn!(
                "{}; starting over, and the deletes since the offset are lost",
                gap.reason()
            );
            self.start_over();
            if !is_expected {
                self.report_gap();
            }
        } else if !(settings.truncates_copies && self.snapshot.is_some())
            && Box::pin(gap::follows_previous_position(database, &server, found.as_ref())).await
        {
            self.records
                .common
                .requests
                .report_discontinuity(&settings.common);
        }

        self.records.position.server = Some(server.id());
        // An earlier attempt may have emitted rows without storing an offset, so none of the slot's changes is skipped.
        if let Some(confirmed) = usable {
            self.start_at(confirmed);
            return Ok(None);
        }

        if found.is_some() {
            slot::drop_slot(&settings).await?;
        }
        self.pending_slot = Some(PendingSlot::request(database).await?);
        self.wait_for_slot(database).await.map(Some)
    }

    /// Adopts a slot in which [`gap::find`] has found no gap.
    fn continue_from(&mut self, slot: &Slot, server: ServerId) {
        let Records {
            position,
            common,
            watch,
            ..
        } = &mut self.records;
        if let Some(message) = skipped_changes(slot, position, &self.settings) {
            common
                .requests
                .report_loss_after(position.resume.to_string(), message);
        }
        // The catalog of another server cannot be compared with the stored fingerprints.
        let is_other_server = position
            .server
            .as_ref()
            .is_some_and(|stored| stored.system != server.system);
        if let Some(watch) = watch.as_mut().filter(|_| is_other_server) {
            watch.forget_baseline();
        }

        self.seen_slot = Some(slot.confirmed);
        position.server = Some(server);
        position.gap = None;
        // When Debezium repeats a snapshot, its offset skips the changes to rows that it has already emitted.
        if self.snapshot.is_some() && !position.has_streamed() && slot.confirmed < position.resume {
            self.start_at(slot.confirmed);
        } else {
            // Otherwise the next offset would be behind the slot too, and look like a new loss.
            position.skip_to(slot.confirmed);
        }
    }

    fn start_over(&mut self) {
        if let Some(baseline) = &mut self.records.baseline {
            baseline.demand_reloads(|_| true);
        }
        let mode = self.settings.common.snapshot.mode;
        let reads_again = self.snapshot.is_some() || (mode.recovers && mode.when != SnapshotWhen::Never);
        self.snapshot = reads_again.then(Progress::default);
        self.is_first_capture = false;
    }

    /// Reports what copies lack after [`Self::start_over`].
    fn report_gap(&mut self) {
        let records = &mut self.records;
        let reads_again = self.snapshot.is_some();
        if reads_again {
            records.common.requests.mark_snapshot_repeated();
        }

        let skips_deletes = self
            .settings
            .common
            .skipped_operations
            .contains(&Operation::Delete);
        let is_snapshot_enough = reads_again && (self.settings.truncates_copies || skips_deletes);
        if records.baseline.is_none() && !is_snapshot_enough {
            records
                .common
                .requests
                .report_lost_changes(records.position.resume.to_string());
        }
    }

    /// Returns the gap's error. If the offset has to record the gap first, records it and delays the failure instead.
    fn fail_at(&mut self, gap: &Gap) -> Result<()> {
        let error = gap::error(gap, &self.records.position, &self.settings, &self.connector);
        let (Gap::Rewound(reason) | Gap::Consumed(reason)) = gap else {
            return Err(error);
        };
        self.records.position.gap = Some(reason.as_str().into());
        self.failure = Some(DelayedFailure::new(error, self.is_exactly_once));
        Ok(())
    }

    async fn wait_for_slot(&mut self, database: &mut Database) -> Result<Created> {
        let created = slot::await_creation(&mut self.pending_slot, database).await?;
        self.start_at(created.start);
        Ok(created)
    }

    /// Adds records to the batch. They are valid even if an error is returned.
    pub(super) async fn read(&mut self, batch: &mut Batch, deadline: Instant) -> Result<()> {
        if let Some(failure) = &mut self.failure {
            return failure.poll();
        }

        // Without a position there is no valid offset, so not even a notification may be emitted.
        if !self.has_position {
            Box::pin(self.connect()).await?;
        }

        let outcome = self.read_phase(batch, deadline).await;
        let common = &mut self.records.common;
        let time_us = self.records.position.time;
        let outcome = common.end_read(outcome, self.snapshot.is_some(), time_us, batch);
        if outcome.is_err() {
            self.phase = Phase::Disconnected;
        }

        let is_streaming = matches!(self.phase, Phase::Streaming(..));
        common.metrics.set_connected(is_streaming);
        self.report_reads();

        // A shadow is told of no commit, and never reads a change twice.
        if self.settings.slot.is_temporary {
            self.confirm(&self.records.position.clone());
        }
        outcome
    }

    async fn read_phase(&mut self, batch: &mut Batch, deadline: Instant) -> Result<()> {
        let offset = self.offset();
        match &mut self.phase {
            Phase::Disconnected if Instant::now() < self.delayed_until => {
                sleep_until(deadline.min(self.delayed_until)).await;
            }
            Phase::Disconnected => self.connect().await?,
            Phase::Finished => sleep_until(deadline).await,
            Phase::Snapshot(snapshot) => {
                let Some(mut snapshot) = snapshot.lock().await else {
                    self.phase = Phase::Disconnected;
                    return Ok(());
                };
                let outcome = snapshot.read(&mut self.records, batch, &offset, deadline).await;
                self.snapshot = Some(snapshot.progress());
                snapshot.report(&mut self.records.common);
                drop(snapshot);
                if outcome? {
                    self.finish_snapshot(batch).await?;
                }
            }
            Phase::Blocking(snapshot) => {
                let Some(mut snapshot) = snapshot.lock().await else {
                    self.phase = Phase::Disconnected;
                    return Ok(());
                };
                let outcome = snapshot.read(&mut self.records, batch, &offset, deadline).await;
                self.records.common.requests.save_blocking(&snapshot.progress());
                snapshot.report(&mut self.records.common);
                drop(snapshot);
                if !matches!(outcome, Ok(false)) {
                    self.records.common.end_blocking(outcome.map(drop))?;
                    mem::replace(&mut self.phase, Phase::Disconnected).close().await;
                }
            }
            Phase::Streaming(stream, on_demand) => {
                stream.follow_run(batch.run).await?;
                let deadline = self.records.common.wake_at(deadline);
                let is_blocking_due = on_demand.read(stream, &mut self.records, batch, deadline).await?;
                if self.records.common.beat_if_due(batch)? {
                    self.records.common.heartbeat_error = run_heartbeat_query(&mut stream.database).await?;
                }
                if is_blocking_due {
                    mem::replace(&mut self.phase, Phase::Disconnected).close().await;
                    match Box::pin(self.start_blocking()).await {
                        Ok(snapshot) => {
                            self.phase = Phase::Blocking(YieldingSnapshot::new(snapshot, &self.monitor));
                        }
                        Err(error) => self.records.common.end_blocking(Err(error))?,
                    }
                }
            }
        }
        Ok(())
    }

    /// Starts or resumes the first blocking snapshot.
    async fn start_blocking(&mut self) -> Result<Snapshot> {
        let mut settings = Settings::clone(&self.settings);
        let records = &mut self.records;
        let requests = &records.common.requests;
        let notifier = &mut records.common.notifier;
        let progress = requests.start_blocking(&mut settings.common.snapshot, notifier)?;
        records.position.time = towpath_clock::now_ms().saturating_mul(1000);
        records.origin = None;
        let database = Database::open(&Arc::new(settings)).await?;
        Snapshot::start(database, None, &progress, records).await
    }

    async fn finish_snapshot(&mut self, batch: &mut Batch) -> Result<()> {
        info!("the snapshot is complete");
        self.snapshot = None;
        self.delayed_until = Instant::now() + self.settings.common.snapshot.streaming_delay;
        self.records.common.complete_snapshot(batch)?;
        mem::replace(&mut self.phase, Phase::Disconnected).close().await;
        Ok(())
    }

    pub(super) fn commit(&mut self, offset: &OffsetMap) -> Result<()> {
        self.confirm(&Position::from_offset(offset)?);
        let baseline = self.records.baseline.as_mut();
        baseline.map_or(Ok(()), |baseline| baseline.note_commit(offset))
    }

    /// Lets the slot advance to an offset that Kafka and the offset store both hold.
    fn confirm(&mut self, stored: &Position) {
        if stored.gap.is_some() {
            if let Some(failure) = &mut self.failure {
                failure.mark_committed();
            }
            return;
        }
        let lsn = stored.confirmable();
        // Ignore an offset beyond the current position. It can be from before the task started over.
        if lsn > self.records.position.resume {
            return;
        }
        self.durable = Some(lsn);
        if let Phase::Streaming(stream, _) = &mut self.phase {
            stream.confirm(lsn);
        }
    }

    pub(super) async fn stop(self) {
        self.phase.close().await;
        if let Some(pending) = self.pending_slot {
            pending.cancel().await;
        }
        if self.settings.slot.is_dropped_on_stop
            && self.settings.common.snapshot.mode.streams
            && let Err(error) = slot::drop_slot(&self.settings).await
        {
            warn!(slot = self.settings.slot.name, %error, "failed to drop the replication slot, which retains WAL until it is dropped");
        }
    }
}

/// Runs the heartbeat query. An error that does not fail the task is returned as text.
async fn run_heartbeat_query(database: &mut Database) -> Result<Option<String>> {
    let Some(query) = &database.settings.common.heartbeat_query else {
        return Ok(None);
    };
    match database.connection.execute_verbatim(query).await {
        Ok(()) => {}
        Err(error) if error.is_transient() => return Err(error.into()),
        Err(error) if error.code() == Some(UNDEFINED_TABLE) => {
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
