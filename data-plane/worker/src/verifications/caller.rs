//! Calls a connector's plugins from a verification's threads, which may block.

use std::time::Duration;

use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use towpath_config::secrets::{SecretScope, masked};
use towpath_connect::error::Chain;
use towpath_connect::{ConnectorError, Result};

/// The longest wait for a service. It covers a leader election, and a schema registry client's retries.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub(super) struct Caller {
    pub(super) scope: SecretScope,
    pub(super) runtime: Handle,
    pub(super) cancellation: CancellationToken,
}

impl Caller {
    /// Calls `function` in the connector's scope, and masks the secrets in its error.
    #[inline]
    pub(super) fn call<T>(&self, function: impl FnOnce() -> Result<T>) -> Result<T> {
        let mask =
            |error: ConnectorError| ConnectorError::new(error.kind(), masked(&Chain(&error).to_string()));
        self.scope.clone().enter(|| function().map_err(mask))
    }

    /// Blocks until `service` has answered, the wait times out or the verification is cancelled.
    pub(super) fn wait<T>(&self, service: &str, answer: impl Future<Output = Result<T>>) -> Result<T> {
        let limited = async { tokio::time::timeout(WAIT_TIMEOUT, answer).await };
        match self
            .runtime
            .block_on(self.cancellation.run_until_cancelled(limited))
        {
            Some(Ok(outcome)) => outcome,
            Some(Err(_elapsed)) => Err(ConnectorError::retriable(format!(
                "{service} did not answer within {} s",
                WAIT_TIMEOUT.as_secs()
            ))),
            None => Err(ConnectorError::retriable("the verification was cancelled")),
        }
    }
}
