//! Decides whether an error is retried, stops the whole target, or concerns one table.

use std::time::Duration;

use tokio::time::Instant;
use towpath_connect::error::Chain;
use towpath_connect::{ConnectorError, ErrorKind};
use towpath_copy::messages::Problem;
use towpath_copy::sink::{FaultKind, Place, TableFault, TargetError};

use crate::retry::{Retries, RetryCause};

/// How long a write is retried before the outage is reported, which rolls back and reloads the marked tables.
/// After 10 s, the verdict would report a hanging task instead of the error.
const RETRY_DEADLINE: Duration = Duration::from_secs(7);

pub(super) const SHARD_FIX: &str =
    "raise the cluster setting `cluster.max_shards_per_node`, delete unused indexes, or copy fewer tables";
pub(super) const SERVERLESS: &str = "an ordered copy needs index settings that Elastic Serverless lacks; \
     use the default format, or an Elastic Cloud Hosted deployment";

pub(super) type Result<T, E = TargetError> = std::result::Result<T, E>;

pub(super) trait Concerning<T> {
    /// Makes a permanent error a fault of this table.
    fn concerning(self, place: &Place) -> Result<T>;
}

impl<T> Concerning<T> for Result<T> {
    fn concerning(self, place: &Place) -> Self {
        match self {
            Err(TargetError::Target(error)) if !is_transient(&error) => {
                Err(refused(place, Chain(&error).to_string()))
            }
            other => other,
        }
    }
}

/// The retries of a write that makes no progress.
pub(super) struct RetryWindow {
    retries: Retries,
    /// Set by the first failure.
    deadline: Option<Instant>,
}

impl RetryWindow {
    pub(super) fn new(backoff: Duration) -> Self {
        Self {
            retries: Retries::new(0, backoff),
            deadline: None,
        }
    }

    /// Waits for the next attempt, or returns the error if there is none.
    pub(super) async fn wait(&mut self, error: ConnectorError) -> Result<(), ConnectorError> {
        let now = Instant::now();
        let deadline = *self.deadline.get_or_insert(now + RETRY_DEADLINE);
        if !is_transient(&error) || now >= deadline {
            return Err(error);
        }
        let wait = self.retries.next_wait(RetryCause::Busy).unwrap_or_default();
        tokio::time::sleep_until(deadline.min(now + wait)).await;
        Ok(())
    }
}

pub(super) fn is_transient(error: &ConnectorError) -> bool {
    error.kind() == ErrorKind::Retriable
}

pub(super) fn vanished() -> Problem {
    Problem::new(
        "its index, or the copy's state, was deleted or restored in the target",
        "",
    )
}

pub(super) fn diverged(place: &Place, reason: &str) -> TableFault {
    place.fault(FaultKind::Diverged, Problem::new(reason, ""))
}

pub(super) fn rejected(place: &Place, reason: impl Into<String>, fix: impl Into<String>) -> TargetError {
    place.fault(FaultKind::Rejected, Problem::new(reason, fix)).into()
}

/// Adds the fix to a reason that quotes the search engine, whose error types are too coarse to choose one.
pub(super) fn refused(place: &Place, reason: String) -> TargetError {
    let fix = if reason.contains("shards open") {
        SHARD_FIX
    } else if reason.contains("cluster_block_exception") || reason.contains("index_closed_exception") {
        "open the index, or remove its block"
    } else if reason.contains("security_exception") {
        "grant the user or API key `read`, `write` and `manage` on all indexes with the copy's prefix"
    } else {
        "correct the index template or ingest pipeline that applies to the index, or exclude the column"
    };
    rejected(place, reason, fix)
}
