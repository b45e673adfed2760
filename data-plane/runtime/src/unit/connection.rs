//! Handles a task's broken connection to Kafka. The task reports the error and waits, or fails if waiting cannot help.

use std::time::Duration;

use towpath_connect::{ConnectorError, Result};
use towpath_kafka_api::ConnectionFailure;

use crate::diagnostics::UnitHistory;

/// An authentication or authorization error must last this long to fail the task, because a starting broker can cause
/// one briefly.
const FAIL_AFTER: Duration = Duration::from_secs(5);

/// The connection state of one client.
#[derive(Debug, Default)]
pub(in crate::unit) struct Connection {
    is_disconnected: bool,
}

impl Connection {
    /// Updates the unit's wait state from the client's current connection error.
    ///
    /// # Errors
    /// `Config` when a certificate, credential or ACL must be changed.
    pub(in crate::unit) fn check(
        &mut self,
        failure: Option<ConnectionFailure>,
        history: &UnitHistory,
    ) -> Result<()> {
        let Some(failure) = failure else {
            if std::mem::take(&mut self.is_disconnected) {
                history.clear_wait();
            }
            return Ok(());
        };
        let what = format!("there is no connection to Kafka: {}", failure.reason);
        if failure.needs_user_action && failure.since.elapsed() >= FAIL_AFTER {
            return Err(ConnectorError::config(what));
        }
        self.is_disconnected = true;
        history.set_waiting(&ConnectorError::retriable(what));
        Ok(())
    }
}
