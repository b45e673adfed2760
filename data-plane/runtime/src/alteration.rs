//! Alters and resets the offsets of a stopped connector. The connector's `alter_offsets` is called first, then the
//! offsets in Kafka are changed. The control plane updates its own copy after this has succeeded.

mod input;
mod sink;
mod source;

use std::error::Error as StdError;

use serde_json::Value;
use tokio::time::Instant;
use towpath_connect::{ConfigMap, ConnectorError, ErrorKind, OffsetMap};
use towpath_plugin_catalog::ConnectorInstance;
use towpath_types::Epoch;

use crate::offsets::KeptOffsets;
use crate::unit::Environment;

/// A request to alter or reset the offsets of a connector.
#[derive(Debug)]
pub struct Alteration<'a> {
    pub connector: &'a str,
    /// The connector configuration as submitted, with secrets unresolved.
    pub config: &'a ConfigMap,
    pub change: Change,
    /// The source offsets that the control plane stores. Not used for sinks.
    pub kept: KeptOffsets,
    /// An upper bound on the epochs of all of the connector's runs so far.
    pub epoch: Epoch,
    /// The number of tasks to fence: tasks `0..fence_below` may have left zombie producers.
    pub fence_below: u32,
    pub deadline: Instant,
}

#[derive(Debug)]
pub enum Change {
    /// Sets the given offsets. An entry with a null offset deletes the partition's offset.
    Alter(Vec<Entry>),
    Reset,
}

/// A partition and its offset as the user submitted them. Each is a JSON object or null.
#[derive(Debug)]
pub struct Entry {
    pub partition: Value,
    pub offset: Value,
}

/// A source partition, which may be null, and its offset; `None` removes it.
pub type SourceChange = (Option<OffsetMap>, Option<OffsetMap>);

/// The result of altering or resetting offsets.
#[derive(Debug, PartialEq)]
pub struct Altered {
    /// The changes that the control plane must store after a source's offsets were altered, one per partition.
    pub changes: Vec<SourceChange>,
    /// The Kafka topics in which the source's offsets were changed.
    pub in_kafka: Vec<String>,
    /// Whether the connector reported that nothing remains to be changed in the external system.
    pub is_complete: bool,
}

/// An error that left some or all offsets unchanged. Messages use Kafka Connect's wording.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct AlterOffsetsError {
    /// The HTTP status code.
    pub status: u16,
    message: String,
    #[source]
    source: Option<Box<dyn StdError + Send + Sync>>,
}

impl AlterOffsetsError {
    fn new(status: u16, message: impl Into<String>) -> Self {
        Self {
            status,
            message: message.into(),
            source: None,
        }
    }

    fn failed(message: impl Into<String>, cause: impl Into<Box<dyn StdError + Send + Sync>>) -> Self {
        Self {
            source: Some(cause.into()),
            ..Self::new(500, message)
        }
    }
}

/// Changes the offsets. Safe to retry, even after a partial failure.
///
/// # Errors
/// When the offsets are malformed, or the connector or Kafka rejects the change.
pub async fn alter(environment: &Environment, request: Alteration<'_>) -> Result<Altered, AlterOffsetsError> {
    let resolved = environment
        .resolved(request.config)
        .map_err(|cause| AlterOffsetsError {
            status: 400,
            ..AlterOffsetsError::failed(
                match environment.tenant {
                    Some(_) => format!("the connector's configuration cannot be used: {cause}"),
                    None => "a reference in the connector's configuration cannot be resolved".to_owned(),
                },
                cause,
            )
        })?;
    let config = resolved.config;
    let plugin = environment.plugins.set.connector(&config);
    let instance = plugin
        .and_then(|plugin| ConnectorInstance::new(&plugin))
        .map_err(|cause| AlterOffsetsError::failed("the connector cannot be instantiated", cause))?;
    match instance {
        ConnectorInstance::Source(source) => source::alter(environment, source, &config, request).await,
        ConnectorInstance::Sink(sink) => sink::alter(environment, sink, &config, request).await,
    }
}

/// Waits for the connector's `alter_offsets` call until the request's deadline.
async fn await_connector(
    answer: impl Future<Output = Result<bool, ConnectorError>>,
    kind: &str,
    request: &Alteration<'_>,
) -> Result<bool, AlterOffsetsError> {
    let connector = request.connector;
    let Ok(answer) = tokio::time::timeout_at(request.deadline, answer).await else {
        let what =
            format!("Timed out while calling the 'alterOffsets' method for {kind} connector {connector}");
        return Err(AlterOffsetsError::new(500, what));
    };
    answer.map_err(|error| match error.kind() {
        // These kinds correspond to the `ConnectException`s that Java connectors throw.
        ErrorKind::External | ErrorKind::Data | ErrorKind::Retriable => {
            AlterOffsetsError::new(500, error.to_string())
        }
        ErrorKind::Config => AlterOffsetsError::new(400, error.to_string()),
        ErrorKind::Bug => AlterOffsetsError::failed(
            format!("Failed to modify offsets for {kind} connector {connector}"),
            error,
        ),
    })
}
