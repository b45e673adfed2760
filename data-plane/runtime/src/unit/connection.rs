//! Handles a task's broken connection to Kafka. The task reports the error and waits, or fails if waiting cannot help.

use std::time::Duration;

use towpath_connect::{ConnectorError, Result};
use towpath_kafka_api::ConnectionFailure;

use crate::diagnostics::UnitMonitor;

/// An authentication or authorization error must last this long to fail the task, because a starting broker can cause
/// one briefly.
const FAIL_AFTER: Duration = Duration::from_secs(5);

/// The connection state of one client.
#[derive(Debug, Default)]
pub(in crate::unit) struct Connection {
    is_blocked: bool,
}

impl Connection {
    /// Whether the unit's wait state shows a problem with Kafka.
    pub(in crate::unit) fn is_blocked(&self) -> bool {
        self.is_blocked
    }

    /// Updates the unit's wait state from the client's current connection error and from `stall`, which explains why
    /// the client makes no progress although the brokers are reachable.
    ///
    /// # Errors
    /// `Config` when a certificate, credential or ACL must be changed.
    pub(in crate::unit) fn check(
        &mut self,
        failure: Option<ConnectionFailure>,
        stall: Option<String>,
        monitor: &UnitMonitor,
    ) -> Result<()> {
        let needs_action =
            |failure: &&ConnectionFailure| failure.needs_user_action && failure.since.elapsed() >= FAIL_AFTER;
        if let Some(failure) = failure.as_ref().filter(needs_action) {
            return Err(ConnectorError::config(no_connection(failure)));
        }
        self.report(failure.as_ref(), stall, monitor);
        Ok(())
    }

    /// Updates the wait state without failing the task. A stall takes precedence, because a stopped broker also causes
    /// a connection error.
    pub(in crate::unit) fn report(
        &mut self,
        failure: Option<&ConnectionFailure>,
        stall: Option<String>,
        monitor: &UnitMonitor,
    ) {
        let problem = stall.or_else(|| failure.map(no_connection));
        let was_blocked = std::mem::replace(&mut self.is_blocked, problem.is_some());
        match problem {
            Some(what) => monitor.set_waiting(&ConnectorError::retriable(what)),
            None if was_blocked => monitor.clear_wait(),
            None => {}
        }
    }
}

fn no_connection(failure: &ConnectionFailure) -> String {
    format!("there is no connection to Kafka: {}", failure.reason)
}
