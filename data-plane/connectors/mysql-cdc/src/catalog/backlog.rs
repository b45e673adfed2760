//! Measures how much of the binlog follows the committed offset, in a Tokio task of its own. The stream cannot measure
//! this, because the server does not announce the end of its log, and a task that is paused or reading a snapshot has
//! no stream. The same Tokio task repeats validation's checks.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use towpath_cdc::Metrics;
use towpath_cdc::validation::{CheckSchedule, ServerFindings};
use towpath_connect::{Finding, OffsetMap, OffsetValue};
use towpath_mysql_wire::{Connection, Error, LogPosition};
use tracing::Instrument;

use super::restores::Listing;
use super::validation::Validation;
use super::validation::running::RunningChecks;
use crate::server::validation::replica::replica_finding;
use crate::settings::Settings;

/// The pause between measurements.
const INTERVAL: Duration = Duration::from_secs(10);
const TIMEOUT: Duration = Duration::from_secs(10);

/// Measures until it is dropped.
pub(crate) struct Backlog {
    committed: watch::Sender<OffsetMap>,
    listed_at: watch::Receiver<Option<LogPosition>>,
    listings: watch::Receiver<Option<Listing>>,
    has_checked: watch::Receiver<bool>,
    replica: watch::Receiver<Option<Finding>>,
    _watcher: JoinSet<()>,
}

impl Backlog {
    pub(crate) fn watch(
        validation: Validation,
        metrics: Arc<Metrics>,
        findings: ServerFindings,
        start: OffsetMap,
    ) -> Self {
        let settings = Arc::clone(&validation.settings);
        let (committed, offsets) = watch::channel(start);
        let (positions, listed_at) = watch::channel(None);
        let (listing, listings) = watch::channel(None);
        let (checked, has_checked) = watch::channel(!settings.common.snapshot.mode.streams);
        let (replica_sender, replica) = watch::channel(None);

        let mut watcher = JoinSet::new();
        if settings.common.snapshot.mode.streams {
            let measurements = async move {
                let mut schedule = CheckSchedule::new(findings);
                if settings.ordered.is_some() {
                    schedule.skip_settings_delay();
                }
                loop {
                    let offset = offsets.borrow().clone();
                    let measured = match timeout(TIMEOUT, Box::pin(measure(&settings, &offset))).await {
                        Ok(measured) => measured.map_err(|error| error.to_string()),
                        Err(_elapsed) => Err("it timed out".to_owned()),
                    };
                    schedule.note_connection(measured.as_ref().err().cloned());
                    metrics.set_backlog(measured.as_ref().ok().and_then(|(lag, _)| *lag), None);
                    if let Ok((_, mut connection)) = measured {
                        check_replica(&mut connection, &replica_sender).await;
                        let checks = RunningChecks {
                            connection,
                            validation: &validation,
                            listed_at: &positions,
                            listing: &listing,
                        };
                        run_checks(checks, &mut schedule).await;
                    }
                    checked.send_replace(true);
                    sleep(INTERVAL).await;
                }
            };
            watcher.spawn(measurements.in_current_span());
        }

        Self {
            committed,
            listed_at,
            listings,
            has_checked,
            replica,
            _watcher: watcher,
        }
    }

    /// Where the binlog ended when the tables were last listed.
    pub(crate) fn listed_at(&self) -> Option<LogPosition> {
        self.listed_at.borrow().clone()
    }

    /// Whether the first checks have ended, even if they failed.
    pub(crate) fn has_checked(&self) -> bool {
        *self.has_checked.borrow()
    }

    /// Set if the server is a replica that may not have its primary's changes.
    pub(crate) fn replica_finding(&self) -> Option<Finding> {
        self.replica.borrow().clone()
    }

    /// Returns the latest listing, unless it has been taken before.
    pub(crate) fn take_listing(&mut self) -> Option<Listing> {
        let latest = self.listings.borrow_and_update();
        latest.as_ref().filter(|_| latest.has_changed()).cloned()
    }

    pub(crate) fn commit(&self, offset: &OffsetMap) {
        self.committed.send_replace(offset.clone());
    }
}

/// Returns the lag, and the connection that measured it.
async fn measure(settings: &Settings, offset: &OffsetMap) -> Result<(Option<u64>, Connection), Error> {
    let mut connection = Connection::open(&settings.connection).await?;
    let (Some(OffsetValue::String(file)), Some(pos)) = (offset.get("file"), offset.get_long("pos")) else {
        return Ok((None, connection));
    };
    let size = size_from(&mut connection, file).await.unwrap_or_else(|error| {
        tracing::debug!(%error, "failed to measure the lag");
        None
    });
    Ok((
        size.map(|size| size.saturating_sub(pos.cast_unsigned())),
        connection,
    ))
}

/// Updates the finding about a replica. If the check fails, the earlier finding stays.
async fn check_replica(connection: &mut Connection, finding: &watch::Sender<Option<Finding>>) {
    match timeout(TIMEOUT, replica_finding(connection)).await {
        Ok(Ok(found)) => drop(finding.send_replace(found)),
        failure => tracing::debug!(?failure, "could not read the replica's status"),
    }
}

async fn run_checks(mut checks: RunningChecks<'_>, schedule: &mut CheckSchedule) {
    match schedule.run_due(&mut checks).await {
        Ok(()) => checks.connection.close().await,
        Err(error) => tracing::debug!(%error, "failed to check the server"),
    }
}

/// The total size of a file and all later ones. `None` if the server does not have the file.
async fn size_from(connection: &mut Connection, file: &str) -> Result<Option<u64>, Error> {
    // Listing the files makes the server open each one, so that is avoided while the connector keeps up.
    if let Some(end) = connection.log_end().await?.filter(|end| end.file == file) {
        return Ok(Some(end.position));
    }
    let files = connection.query("SHOW BINARY LOGS").await?;
    let later = files.iter().skip_while(|row| row.text(0) != Some(file));
    let sizes = later.filter_map(|row| row.text(1)?.parse().ok());
    Ok(sizes.reduce(u64::saturating_add))
}
