//! Blocking snapshots. The stream is closed between two transactions, and later continues at the same position, whether
//! the snapshot completes, fails or is interrupted.

use std::sync::Arc;

use serde::Deserialize;
use towpath_cdc::Metrics;
use towpath_cdc::filter::Patterns;
use towpath_connect::{ConnectorError, ErrorKind, Result};

use crate::database::Database;
use crate::records::Records;
use crate::settings::Settings;
use crate::snapshot::{Progress, Snapshot};

/// The most attempts without progress. No change is streamed between them, not even a signal.
const MAX_ATTEMPTS: u32 = 3;

/// Starts or resumes the first request.
pub(crate) async fn start(settings: &Settings, records: &mut Records, metrics: &Metrics) -> Result<Snapshot> {
    let Some(request) = records.requests.blocking.first() else {
        return Err(ConnectorError::bug("no blocking snapshot was requested"));
    };
    let mut settings = settings.clone();
    settings.common.snapshot.tables = Patterns::of_names(&request.tables)?;
    settings
        .common
        .snapshot
        .overrides
        .extend(request.statements.clone());
    let progress = Progress::deserialize(&request.progress).unwrap_or_default();
    (records.position.time, records.origin) = (towpath_clock::now_ms().saturating_mul(1000), None);
    records.notifier.snapshot("STARTED");
    let database = Database::open(&Arc::new(settings)).await?;
    Snapshot::start(database, None, &progress, records, metrics).await
}

pub(crate) fn save(snapshot: &Snapshot, records: &mut Records) {
    if let Some(request) = records.requests.blocking.first_mut() {
        let progress = serde_json::to_value(snapshot.progress()).unwrap_or_default();
        if progress != request.progress {
            (request.progress, request.failures) = (progress, 0);
            records.requests.refresh();
        }
    }
}

/// Ends the first request, unless it failed for a transient reason and has attempts left. A faulty request must not stop the stream.
pub(crate) fn end(outcome: Result<()>, records: &mut Records) -> Result<()> {
    if outcome
        .as_ref()
        .is_err_and(|error| error.kind() == ErrorKind::Retriable)
        && let Some(request) = records.requests.blocking.first_mut()
        && request.failures < MAX_ATTEMPTS - 1
    {
        request.failures += 1;
        records.requests.refresh();
        return outcome;
    }
    records
        .notifier
        .snapshot(if outcome.is_ok() { "COMPLETED" } else { "ABORTED" });
    match outcome {
        Ok(()) => tracing::info!("the blocking snapshot is complete"),
        Err(error) => {
            let cause = std::error::Error::source(&error).map(ToString::to_string);
            tracing::error!(%error, cause, "the blocking snapshot failed; streaming continues");
        }
    }
    if !records.requests.blocking.is_empty() {
        records.requests.blocking.remove(0);
    }
    records.requests.refresh();
    Ok(())
}
