//! The conformance suite for connectors: what the runtime relies on, checked through the plugin traits and without Kafka.
//! A connector's tests call [`source()`] or [`sink()`], and can use [`SourceRun`] and [`SinkRun`] for cases of their own.

mod configuration;
mod sink;
mod source;
mod tolerance;

pub use configuration::{examples, original_keys, task_configs, validate};
pub use sink::{SinkRun, numbered_records, sink};
pub use source::{SourceRun, source};
pub use tolerance::{bad_record, broken_pipeline};

use std::time::Duration;

use towpath_connect::ConnectorError;

/// The time limit for each wait. It is long enough for a real server on a busy machine.
const DEADLINE: Duration = Duration::from_secs(90);
/// The name of the connector under test.
const NAME: &str = "conformance";

/// Why a connector does not pass.
#[derive(Debug, thiserror::Error)]
pub enum Violation {
    #[error("{0}")]
    Rule(String),
    #[error("the connector returned an error")]
    Failed(#[from] ConnectorError),
}

fn require(holds: bool, rule: impl Into<String>) -> Result<(), Violation> {
    if holds {
        Ok(())
    } else {
        Err(Violation::Rule(rule.into()))
    }
}

async fn in_time<T>(what: &str, step: impl Future<Output = Result<T, Violation>>) -> Result<T, Violation> {
    let late = |_| Violation::Rule(format!("{what} did not finish within {DEADLINE:?}"));
    tokio::time::timeout(DEADLINE, step).await.map_err(late)?
}

#[cfg(test)]
mod tests;
