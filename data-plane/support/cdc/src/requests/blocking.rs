//! Blocking snapshots. The stream is closed between two transactions, and later continues at the same position, whether
//! the snapshot completes, fails or is interrupted.

use serde::Deserialize;
use towpath_connect::{ConnectorError, ErrorKind, Result};

use super::Requests;
use crate::filter::Patterns;
use crate::snapshot::Progress;
use crate::{Metrics, Notifier, SnapshotSettings};

/// The maximum number of attempts without progress. No change is streamed between attempts, not even a signal.
const MAX_ATTEMPTS: u32 = 3;

impl Requests {
    /// Limits the settings to the tables and statements of the first request, and returns its progress.
    ///
    /// # Errors
    /// If there is no request, or a name is too long.
    pub fn start_blocking(
        &self,
        settings: &mut SnapshotSettings,
        notifier: &mut Notifier,
    ) -> Result<Progress> {
        let Some(request) = self.blocking.first() else {
            return Err(ConnectorError::bug("no blocking snapshot was requested"));
        };
        settings.tables = Patterns::of_names(&request.tables)?;
        // As in Debezium, the configured statements apply only to the initial snapshot.
        settings.overrides = request.statements.clone().into_iter().collect();
        notifier.snapshot("STARTED");
        Ok(Progress::deserialize(&request.progress).unwrap_or_default())
    }

    pub fn save_blocking(&mut self, progress: &Progress) {
        if let Some(request) = self.blocking.first_mut() {
            let progress = serde_json::to_value(progress).unwrap_or_default();
            if progress != request.progress {
                request.progress = progress;
                request.failures = 0;
                self.refresh();
            }
        }
    }

    /// Ends the first request, unless it failed for a transient reason and has attempts left. A faulty request must not
    /// stop the stream.
    ///
    /// # Errors
    /// The error of `outcome`, if the request is tried again.
    pub fn end_blocking(
        &mut self,
        outcome: Result<()>,
        notifier: &mut Notifier,
        metrics: &Metrics,
    ) -> Result<()> {
        if outcome
            .as_ref()
            .is_err_and(|error| error.kind() == ErrorKind::Retriable)
            && let Some(request) = self.blocking.first_mut()
            && request.failures < MAX_ATTEMPTS - 1
        {
            request.failures += 1;
            self.refresh();
            return outcome;
        }

        notifier.snapshot(if outcome.is_ok() { "COMPLETED" } else { "ABORTED" });
        let has_succeeded = outcome.is_ok();
        match outcome {
            Ok(()) => {
                metrics.complete_snapshot();
                tracing::info!("the blocking snapshot is complete");
            }
            Err(error) => {
                metrics.abort_snapshot();
                let cause = std::error::Error::source(&error).map(ToString::to_string);
                tracing::error!(%error, cause, "the blocking snapshot failed; streaming continues");
            }
        }

        if !self.blocking.is_empty() {
            let request = self.blocking.remove(0);
            for table in request.whole_tables().filter(|_| has_succeeded) {
                self.unread.mark_read(table);
            }
            self.gaps.note_request(&request.tables, has_succeeded);
        }
        self.refresh();
        Ok(())
    }
}
