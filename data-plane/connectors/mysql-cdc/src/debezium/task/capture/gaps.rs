//! What a capture does about changes that it cannot read: a lost position, an unlogged restore, or a predecessor whose
//! offset it lacks.

use std::mem;

use towpath_cdc::SnapshotWhen;
use towpath_cdc::auto_backfill::incomplete_copy;
use towpath_cdc::snapshot::Progress;
use towpath_cdc::validation::limit_start_checks;
use towpath_connect::{ConnectorError, Finding, Result};
use towpath_mysql_ddl::{Known, TableDef};
use towpath_mysql_history::{Writers, read_tables};
use tracing::warn;

use super::{Capture, Pending, Phase};
use crate::catalog::restores::Listing;
use crate::debezium::on_demand::connect;
use crate::server::database::Database;
use crate::server::position::Position;
use crate::server::start::{Gap, unread};
use crate::settings::Settings;

impl Capture {
    /// Gives up the position. `snapshot` is `None` if the new snapshot reads no rows.
    pub(super) fn start_over(&mut self, reason: &str, snapshot: Option<Progress>) {
        warn!(reason, "the stored position is unavailable; starting over");
        let requests = &mut self.records.common.requests;
        if snapshot.is_some() {
            requests.mark_snapshot_repeated();
        }
        if !self.recovery.is_enabled() {
            requests.report_lost_changes(self.records.position.to_string());
        }
        self.snapshot = snapshot;
        self.pending = Some(Pending::Snapshot);
        self.is_in_snapshot = true;
    }

    /// Checks whether the topics already have records from an earlier connector or offset. Call this when the task
    /// starts without an offset. The control plane knows of earlier records from this cluster, and the schema history
    /// reveals those from other clusters.
    pub(super) async fn check_predecessor(&mut self) {
        let mode = self.settings.common.snapshot.mode;
        if !mode.streams || mode.when == SnapshotWhen::Always {
            return;
        }

        let mut writers = Writers::None;
        // Only warn about an error or a timeout, because a first start must not depend on the history's consumer.
        limit_start_checks(async {
            match self.schemas.writers().await {
                Ok(found) => writers = found,
                Err(error) => warn!(%error, "cannot check whether this connector replaces another"),
            }
        })
        .await;

        let has_previous = self.settings.common.previous_position.is_some();
        if (has_previous || writers != Writers::None) && self.snapshot.is_some() {
            self.records.common.requests.mark_snapshot_repeated();
        }

        let truncates = self.recovery.is_enabled() && self.snapshot.is_some();
        let is_replacement = matches!(writers, Writers::Other | Writers::Unnamed);
        if (has_previous || is_replacement) && !truncates {
            self.records
                .common
                .requests
                .report_discontinuity(&self.settings.common);
        }
    }

    /// Reports possible data loss if the server's `server_id` has changed. Call this when a stream starts at a file
    /// position. The task does not fail, because the server may have kept its binlog, or the user may have translated
    /// the position.
    pub(super) async fn check_server(&mut self, database: &mut Database) -> Result<()> {
        let current = database.variable("server_id").await?;
        if let Some(known) = self
            .records
            .restores
            .server_id()
            .filter(|id| id.to_string() != current)
        {
            let position = self.records.position.to_string();
            let message = format!(
                "changes can be missing or wrong, because the server's `server_id` has changed from {known} to {current}, \
                 and without GTIDs the position {position} is valid only on the original server"
            );
            self.records.common.requests.report_loss_after(position, message);
        }
        Ok(())
    }

    /// Compares the server's latest listings with what the stream has read.
    pub(in crate::debezium::task) async fn check_restores(&mut self, listing: Option<Listing>) {
        if let Some(listing) = listing {
            self.records.restores.receive(listing);
        }
        let (Phase::Streaming(stream, _), true) = (&self.phase, self.records.restores.is_waiting()) else {
            return;
        };

        let mut restores = mem::take(&mut self.records.restores);
        restores.compare(&|end| stream.has_read(end, &self.records), &|purged| {
            unread(purged, &self.records.position, &self.settings)
        });
        let recovers = self.settings.common.snapshot.mode.recovers;
        let must_reconnect = restores.missed.take_if(|_| recovers).is_some();
        self.records.restores = restores;

        // After an error, the next listing causes another attempt.
        if self.records.restores.has_unchecked_definitions
            && !self.records.restores.is_waiting()
            && let Err(error) = Box::pin(self.read_restored_definitions()).await
        {
            warn!(%error, "cannot check the definitions of the restored tables");
        }
        if must_reconnect {
            // The next connection finds the position unavailable, and starts over.
            mem::replace(&mut self.phase, Phase::Disconnected).close().await;
        }
    }

    async fn read_restored_definitions(&mut self) -> Result<()> {
        let defined = self
            .schemas
            .catalog()
            .tables()
            .filter_map(|(_, known)| match known {
                Known::Table(table) => Some(table.id.clone()),
                Known::Unknown(_) => None,
            });
        let recreated = &self.records.restores.recreated;
        let ids: Vec<_> = defined
            .filter(|id| recreated.may_contain(&id.to_string()) && self.settings.captures(id))
            .collect();

        let mut database = connect(&self.settings).await?;
        let shown = read_tables(&mut database.connection, self.schemas.options(), &ids).await?;
        self.restored = Some((shown, database.log_end().await?));
        self.records.restores.has_unchecked_definitions = false;
        database.connection.close().await;
        Ok(())
    }

    /// Adopts the server's definitions of restored tables whose columns or labels differ. A restore can reorder them,
    /// which the binlog's rows do not reveal. The comparison waits until the stream has caught up, because logged
    /// statements can explain a difference.
    pub(in crate::debezium::task) async fn adopt_restored_definitions(&mut self) {
        let Phase::Streaming(stream, _) = &self.phase else {
            return;
        };
        let Some((mut shown, _)) = self
            .restored
            .take_if(|(_, end)| stream.has_read(end, &self.records))
        else {
            return;
        };

        let layout = |table: &TableDef| {
            table
                .columns
                .iter()
                .map(|column| (column.name.to_lowercase(), column.labels()))
                .collect::<Vec<_>>()
        };
        shown.retain(|live| matches!(self.schemas.get(&live.id), Some(Known::Table(known)) if layout(known) != layout(live)));
        if shown.is_empty() {
            return;
        }

        for table in &shown {
            self.schemas
                .distrust(table.id.clone(), "it was restored with another definition");
        }
        self.pending = Some(Pending::Adopt(
            shown.iter().map(|table| table.id.clone()).collect(),
        ));
        mem::replace(&mut self.phase, Phase::Disconnected).close().await;
    }

    pub(super) fn missed_transactions(&self) -> Option<Finding> {
        let message = format!(
            "the server has applied the transactions {} without logging them, as in a restore, so their changes are \
             missing and the task will fail when it reconnects",
            self.records.restores.missed.as_ref()?
        );
        Some(incomplete_copy(
            message,
            &format!(
                "when the restore has finished, {}",
                snapshot_advice(&self.settings)
            ),
        ))
    }
}

pub(super) fn gap_error(gap: &Gap, position: &Position, settings: &Settings) -> ConnectorError {
    ConnectorError::external(format!(
        "the server cannot send the changes after the stored position {position}: {}. Unless another server has these changes, {}",
        gap.0,
        snapshot_advice(settings)
    ))
}

/// The fix for changes that the binlog lacks.
fn snapshot_advice(settings: &Settings) -> &'static str {
    if settings.common.auto_backfill.is_some() {
        "set `snapshot.mode=when_needed`; its new snapshot empties and refills each copy, which also removes deleted rows"
    } else {
        "set `snapshot.mode=when_needed`; its new snapshot misses the deletes, and the verdict then shows how to repair them"
    }
}
