//! The phases in which a capture reads an initial or a blocking snapshot.

use std::mem;
use std::sync::Arc;

use tokio::time::Instant;
use towpath_cdc::snapshot::Progress;
use towpath_cdc::{Batch, Change, Marker, TableId};
use towpath_connect::{OffsetMap, Result};
use towpath_mysql_history::Renames;
use towpath_mysql_wire::Start;
use tracing::info;

use super::{Capture, Pending, Phase};
use crate::catalog::restores::{Restores, ServerTime};
use crate::debezium::auto_backfill::Planner;
use crate::debezium::live_table::Declared;
use crate::debezium::records::Origin;
use crate::debezium::snapshot::{Output, Snapshot, View, changed};
use crate::debezium::stream::Stream;
use crate::server::database::Database;
use crate::server::position::Position;
use crate::server::start::{self, Gap};
use crate::settings::Settings;

/// Whether the task will stream from the stored position. An unfinished snapshot keeps its position once its
/// definitions have been stored and emitted, which is the case if the offset has snapshot progress.
pub(super) fn keeps_position(stored: &OffsetMap, reads_rows: bool) -> bool {
    match Progress::from_offset(stored) {
        Some(_) => Progress::is_stored(stored),
        None => !reads_rows,
    }
}

impl Capture {
    /// Starts or resumes the initial snapshot.
    pub(super) async fn start_snapshot(&mut self, database: &mut Database) -> Result<()> {
        let mut resumed = None;
        if !matches!(self.pending, Some(Pending::Snapshot)) && self.settings.common.snapshot.mode.streams {
            match self.find_start(database).await? {
                Ok(start) => resumed = self.snapshot.is_some().then_some(start),
                Err(Gap(reason)) => {
                    self.start_over(&reason, self.snapshot.as_ref().map(|_| Progress::default()));
                }
            }
        }

        // Finding renames can take long, so it precedes the snapshot's transactions.
        self.find_renamed(resumed.as_ref()).await?;
        let view = match (&self.pending, &self.snapshot) {
            (Some(Pending::Snapshot), _) => Some(self.take_position(database).await?),
            (_, Some(_)) => Some(View::current(database).await?),
            (_, None) => None,
        };

        self.records.origin = Origin::of_snapshot(&self.records.position);
        let Some((view, progress)) = view.zip(self.snapshot.as_ref()) else {
            self.phase = Phase::Definitions;
            return Ok(());
        };

        if self.recovery.is_enabled() {
            let mut planner = Planner::new(&self.settings, &self.schemas, &mut self.records);
            planner.withhold_denied(&mut database.connection).await?;
        }

        let renames = &self.renames;
        let declared = Declared::default();
        let records = &self.records;
        let snapshot = Snapshot::start(
            database,
            view,
            progress,
            renames,
            &declared,
            records,
            &self.schemas,
        )
        .await?;

        // Check for renames again, because the plan is valid only if no table was renamed while it was made.
        if let Some(id) = self.find_renamed(resumed.as_ref()).await? {
            snapshot.close().await;
            return Err(changed(&id.to_string()));
        }

        self.phase = Phase::Snapshot(Box::new(snapshot));
        Ok(())
    }

    /// Checks that the stream will be able to start. Called before resuming a snapshot, which can take hours.
    async fn find_start(&mut self, database: &mut Database) -> Result<Result<Start, Gap>> {
        let start = match start::find(database, &self.records.position).await? {
            Ok(start) => start,
            gap => return Ok(gap),
        };
        match Stream::start(&self.settings, start.clone(), &self.records).await? {
            Ok(stream) => stream.close().await,
            Err(gap) => return Ok(Err(gap)),
        }
        Ok(Ok(start))
    }

    /// Counts the renames since the start of a resumed snapshot. Returns a captured name that a table has taken since the
    /// previous call.
    async fn find_renamed(&mut self, resumed: Option<&Start>) -> Result<Option<TableId>> {
        let Some(start) = resumed else { return Ok(None) };
        let settings = &self.settings;
        let names = self
            .renames
            .update(&settings.connection, settings.server_id, start)
            .await?;
        Ok(names.into_iter().find(|id| settings.captures(id)))
    }

    async fn take_position(&mut self, database: &mut Database) -> Result<View> {
        let (view, position, shown) =
            View::at_new_position(database, &self.schemas, self.snapshot.is_some()).await?;

        self.records.position = Position::at(position);
        self.renames = Renames::default();
        if self.settings.common.snapshot.mode.streams {
            self.records.restores = Restores::starting_at(ServerTime::read(&mut database.connection).await?);
        }

        let mut offset = self.records.position.to_offset();
        Progress::mark(self.settings.common.modes.release, &mut offset);
        self.definitions = self.schemas.store_server(&shown, &offset).await?.into();
        self.tables.refresh(&self.schemas);
        self.pending = None;
        self.recovery.has_new_catalog = true;

        if self.recovery.is_enabled() {
            let mut planner = Planner::new(&self.settings, &self.schemas, &mut self.records);
            self.truncations = planner.start_over(self.snapshot.is_some());
        }
        Ok(view)
    }

    /// Starts or resumes the first blocking snapshot. The stream must have stopped at a position that queries see.
    pub(super) async fn start_blocking(&mut self, declared: &Declared) -> Result<()> {
        let mut settings = Settings::clone(&self.settings);
        let records = &mut self.records;
        let requests = &records.common.requests;
        let notifier = &mut records.common.notifier;
        let progress = requests.start_blocking(&mut settings.common.snapshot, notifier)?;
        records.origin = Origin::of_snapshot(&records.position);

        let mut database = Database::open(&Arc::new(settings)).await?;
        let view = View::current(&mut database).await?;
        let renames = Renames::default();
        let snapshot = Snapshot::start(
            &mut database,
            view,
            &progress,
            &renames,
            declared,
            records,
            &self.schemas,
        )
        .await?;

        if progress == Progress::default() {
            self.definitions = self
                .schemas
                .show_tables(&mut database.connection, &snapshot.tables())
                .await?
                .into();
        }

        database.connection.close().await;
        self.phase = Phase::Blocking(Box::new(snapshot));
        Ok(())
    }

    pub(super) fn end_blocking(&mut self, outcome: Result<()>) -> Result<()> {
        self.definitions.clear();
        self.records.common.end_blocking(outcome)
    }

    pub(super) async fn read_snapshot(&mut self, batch: &mut Batch, deadline: Instant) -> Result<()> {
        for table in mem::take(&mut self.truncations) {
            if !self.records.is_withheld(&table.table.id, &self.schemas) {
                self.records.emit(&table, Change::Truncate, batch)?;
            }
        }

        // Store the progress in the rows' offset. All schema change events precede the rows, so the snapshot can resume
        // from any row.
        let mut offset = self.records.offset();
        if let Some(progress) = &self.snapshot {
            progress.store(self.settings.common.modes.release, &[], &mut offset);
        }

        self.records.common.notifier.flush(batch)?;
        let mut output = Output {
            records: &mut self.records,
            schemas: &self.schemas,
            definitions: &mut self.definitions,
            batch,
        };

        match &mut self.phase {
            Phase::Snapshot(snapshot) => {
                let outcome = snapshot.read(output, &offset, deadline).await;
                self.snapshot = Some(snapshot.progress());
                snapshot.report(&mut self.records.common);
                if outcome? {
                    self.finish_snapshot(batch).await?;
                }
            }
            Phase::Blocking(snapshot) => {
                let outcome = snapshot.read(output, &offset, deadline).await;
                self.records.common.requests.save_blocking(&snapshot.progress());
                snapshot.report(&mut self.records.common);
                if !matches!(outcome, Ok(false)) {
                    self.end_blocking(outcome.map(drop))?;
                    mem::replace(&mut self.phase, Phase::Disconnected).close().await;
                }
            }
            _ => {
                if output.emit_definitions()? {
                    output.emit_definition(Marker::Last)?;
                    self.records.common.metrics.start_snapshot(Vec::new(), 0, 0);
                    self.finish_snapshot(batch).await?;
                }
            }
        }
        Ok(())
    }

    async fn finish_snapshot(&mut self, batch: &mut Batch) -> Result<()> {
        info!("the snapshot is complete");
        self.snapshot = None;
        self.is_in_snapshot = false;
        self.delayed_until = Instant::now() + self.settings.common.snapshot.streaming_delay;
        self.records.common.complete_snapshot(batch)?;
        mem::replace(&mut self.phase, Phase::Disconnected).close().await;
        Ok(())
    }
}
