//! Decides whether an error is retried, stops the whole target, or concerns one table.

use std::time::Duration;

use tokio::time::Instant;
use towpath_connect::error::Chain;
use towpath_connect::{ConnectorError, ErrorKind};
use towpath_copy::messages::Problem;
use towpath_copy::sink::{FaultKind, Place, TableFault, TargetError};
use towpath_search_client::reason::{CREATION_BLOCK, TOO_MANY_SHARDS};
use towpath_search_client::retry::{Retries, RetryCause};
use tracing::warn;

/// How long a write is retried before the transaction fails. It is below 10 s, after which the health check would
/// report a hanging task instead of the actual error.
const RETRY_DEADLINE: Duration = Duration::from_secs(7);

pub(crate) const SHARD_FIX: &str =
    "raise the cluster setting `cluster.max_shards_per_node`, delete unused indexes, or copy fewer tables";
pub(crate) const SERVERLESS: &str = "an ordered copy needs index settings that Elastic Serverless lacks; \
     use a topic per table, or an Elastic Cloud Hosted deployment";

pub(crate) type Result<T, E = TargetError> = std::result::Result<T, E>;

pub(crate) trait ForTable<T> {
    /// Attributes a permanent error, or a block on creating indexes, to this table, so that the other tables continue.
    fn for_table(self, place: &Place) -> Result<T>;
}

impl<T> ForTable<T> for Result<T> {
    fn for_table(self, place: &Place) -> Self {
        match self {
            Err(TargetError::Target(error))
                if !is_transient(&error) || error.to_string().contains(CREATION_BLOCK) =>
            {
                Err(engine_rejection(place, Chain(&error).to_string()))
            }
            other => other,
        }
    }
}

/// Retries a failing request with backoff, for at most [`RETRY_DEADLINE`].
pub(crate) struct RetryWindow {
    retries: Retries,
    /// Set by the first failure.
    deadline: Option<Instant>,
}

impl RetryWindow {
    pub(crate) fn new(backoff: Duration) -> Self {
        Self {
            retries: Retries::new(0, backoff),
            deadline: None,
        }
    }

    /// Waits before the next attempt. Returns `error` if it is permanent or the deadline has passed.
    pub(crate) async fn wait(&mut self, error: ConnectorError) -> Result<(), ConnectorError> {
        let now = Instant::now();
        let is_first = self.deadline.is_none();
        let deadline = *self.deadline.get_or_insert(now + RETRY_DEADLINE);
        if !is_transient(&error) || now >= deadline {
            return Err(error);
        }
        if is_first {
            warn!(error = %Chain(&error), "retrying a request to the search engine; all tables wait");
        }

        let wait = self.retries.next_wait(RetryCause::Busy).unwrap_or_default();
        tokio::time::sleep_until(deadline.min(now + wait)).await;
        Ok(())
    }
}

pub(crate) fn is_transient(error: &ConnectorError) -> bool {
    error.kind() == ErrorKind::Retriable
}

pub(crate) fn index_lost() -> Problem {
    Problem::new(
        "its index, or the copy's state, was deleted or restored in the target",
        "",
    )
}

pub(crate) fn diverged(place: &Place, reason: &str) -> TableFault {
    place.fault(FaultKind::Diverged, Problem::new(reason, ""))
}

pub(crate) fn changed_by_pipeline(place: &Place) -> TargetError {
    let problem = Problem::new(
        "a change needs stored values that an ingest pipeline may have changed or dropped",
        "to avoid such reloads, set the pipeline in an index template, and let it only add fields",
    );
    place.fault(FaultKind::Diverged, problem).into()
}

pub(crate) fn rejected(place: &Place, reason: impl Into<String>, fix: impl Into<String>) -> TargetError {
    place.fault(FaultKind::Rejected, Problem::new(reason, fix)).into()
}

/// Returns an error that parks the table. The advice is chosen from the search engine's message, because its error
/// types are too coarse.
pub(crate) fn engine_rejection(place: &Place, reason: String) -> TargetError {
    let mut kind = FaultKind::Rejected;
    let fix = if reason.contains(TOO_MANY_SHARDS) {
        SHARD_FIX
    } else if reason.contains(CREATION_BLOCK) {
        "free disk space in the cluster, or unset `cluster.blocks.create_index`"
    } else if reason.contains("cluster_block_exception") || reason.contains("index_closed_exception") {
        kind = FaultKind::Locked;
        "open the index, or remove its block"
    } else if reason.contains("security_exception") {
        "grant the user or API key `read`, `write` and `manage` on all indexes with the copy's prefix, and in \
         OpenSearch the cluster permissions `cluster_composite_ops` and `indices:data/read/scroll*`"
    } else {
        "correct the index template or ingest pipeline that applies to the index, or exclude the column"
    };
    place.fault(kind, Problem::new(reason, fix)).into()
}
