//! Calls a connector's plugins from a thread that may block, as those of verifications and shadows do.

use std::time::Duration;

use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use towpath_config::secrets::{SecretScope, masked};
use towpath_connect::error::Chain;
use towpath_connect::{ConnectorError, Result, SinkRecord};
use towpath_kafka_api::ConsumedRecord;

use crate::pipeline::SinkPipeline;

/// The longest wait for a service. It covers a leader election, and a schema registry client's retries.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone, Debug)]
pub struct Caller {
    pub scope: SecretScope,
    pub runtime: Handle,
    pub cancellation: CancellationToken,
}

impl Caller {
    /// Calls `function` in the connector's scope, and masks the secrets in its error.
    ///
    /// # Errors
    /// Those of `function`.
    #[inline]
    pub fn call<T>(&self, function: impl FnOnce() -> Result<T>) -> Result<T> {
        let mask =
            |error: ConnectorError| ConnectorError::new(error.kind(), masked(&Chain(&error).to_string()));
        self.scope.clone().enter(|| function().map_err(mask))
    }

    /// Blocks until `service` has answered, the wait times out or the comparison is cancelled.
    ///
    /// # Errors
    /// `Retriable` in the last two cases.
    pub fn wait<T>(&self, service: &str, answer: impl Future<Output = Result<T>>) -> Result<T> {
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
            None => Err(ConnectorError::retriable("the comparison was cancelled")),
        }
    }

    /// Blocks for `duration`.
    ///
    /// # Errors
    /// If the comparison is cancelled.
    pub fn pause(&self, duration: Duration) -> Result<()> {
        self.wait("the timer", async {
            tokio::time::sleep(duration).await;
            Ok(())
        })
    }

    /// Converts and transforms a record, and blocks for its schema lookups. Returns `None` if a transform drops it.
    ///
    /// # Errors
    /// `Data` if this record cannot be processed, whatever `errors.tolerance` is.
    pub fn convert(
        &self,
        pipeline: &mut SinkPipeline,
        record: &ConsumedRecord,
    ) -> Result<Option<SinkRecord>> {
        let mut converted = Vec::with_capacity(1);
        // Repeating the whole pipeline after a lookup is safe. Only converters have lookups, and they run first, so no
        // transform sees the record twice.
        while let Err(failure) = pipeline.process(record, &mut converted) {
            let Some(lookup) = pipeline.lookup(&failure, std::iter::empty()) else {
                return Err(failure.into_error());
            };
            self.wait("the schema registry", lookup)?;
        }
        Ok(converted.pop())
    }
}
