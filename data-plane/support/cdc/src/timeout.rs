//! Applies `database.query.timeout.ms` to the queries of snapshots, whose rows are read as they arrive.

use std::fmt::Display;
use std::time::Duration;

use tokio::time::timeout;
use towpath_connect::{ConnectorError, Result};
use towpath_connector_kit::Values;

use crate::TableId;

#[derive(Clone, Debug)]
pub struct QueryTimeout {
    /// The timeout, or zero for none.
    limit: Duration,
    server: String,
}

impl QueryTimeout {
    pub fn read<F>(values: &Values<'_, F>, server: &dyn Display) -> Self {
        Self {
            limit: values.duration_ms("database.query.timeout.ms"),
            server: server.to_string(),
        }
    }

    /// Returns the timeout for the server to enforce, or zero for none. It is shorter than the client's timeout,
    /// because the client cannot tell a slow query from a lost connection.
    pub fn for_statements(&self) -> Duration {
        self.limit / 5 * 4
    }

    /// The error for a chunk that the server canceled. It is permanent, because a retry would time out again.
    pub fn slow_chunk(&self, table: &TableId) -> ConnectorError {
        ConnectorError::config(format!(
            "a query of the table {table} did not finish within {} ms; create an index for its key and the condition, or \
             raise `database.query.timeout.ms`",
            self.for_statements().as_millis()
        ))
    }

    /// # Errors
    /// `Retriable` if the chunk does not arrive in time. The connection is then unusable.
    pub async fn limit_chunk<T>(&self, receive: impl Future<Output = T>) -> Result<T> {
        let limit = if self.limit.is_zero() {
            Duration::MAX
        } else {
            self.limit
        };
        let outcome = timeout(limit, receive).await;
        outcome.map_err(|_elapsed| self.expired("did not send a chunk", "reconnecting"))
    }

    pub(crate) fn check_silence(&self, silence: Duration) -> Result<()> {
        if self.limit.is_zero() || silence < self.limit {
            return Ok(());
        }
        Err(self.expired("sent no rows", "resuming the snapshot"))
    }

    fn expired(&self, fault: &str, action: &str) -> ConnectorError {
        ConnectorError::retriable(format!(
            "the server {} {fault} within `database.query.timeout.ms` ({} ms); {action}",
            self.server,
            self.limit.as_millis()
        ))
    }
}
