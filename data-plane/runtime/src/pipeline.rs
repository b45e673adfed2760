//! The transforms and converters between a task and Kafka, applied as plain functions to one record at a time. Java
//! stages run in batches behind the same interface.

mod build;
mod chain;
mod headers;
mod lookup;
mod placement;
mod policy;
mod serialized;
mod sink;
mod source;
mod staged;

pub use build::Plugins;
pub use chain::TransformChain;
pub use policy::ErrorPolicy;
pub use sink::SinkPipeline;
pub(crate) use sink::place_of;
pub use source::SourcePipeline;
pub(crate) use source::{PRODUCER, Spent};

use towpath_connect::{ConnectRecord, ConnectorError, ErrorKind, Topic};
use towpath_plugin_catalog::stages::Stage;

/// A record that could not be processed: the stage, the plugin class and the error.
#[derive(Debug)]
pub struct Failure {
    /// The stage.
    pub stage: Stage,
    /// Class of the converter or transform.
    pub class: &'static str,
    /// The error.
    pub error: ConnectorError,
    /// The point at which a retry resumes, so that no transform sees the record twice. `None` means the first stage.
    pub reached: Option<Box<Reached>>,
}

impl Failure {
    fn new(stage: Stage, class: &'static str, error: ConnectorError) -> Self {
        Self {
            stage,
            class,
            error,
            reached: None,
        }
    }

    /// Converts the failure for a caller outside a task. The kind is `Data` if `errors.tolerance` could skip the record.
    pub fn into_error(self) -> ConnectorError {
        let kind = match self.error.kind() {
            ErrorKind::Data | ErrorKind::External => ErrorKind::Data,
            kind @ (ErrorKind::Retriable | ErrorKind::Config | ErrorKind::Bug) => kind,
        };
        ConnectorError::new(kind, format!("{} cannot process a record", self.class)).with_source(self.error)
    }

    /// Makes a retry resume with `record` after the first `stages_done` stages.
    fn resuming_at(self, stages_done: usize, record: ConnectRecord) -> Self {
        Self {
            reached: Some(Box::new(Reached { record, stages_done })),
            ..self
        }
    }
}

/// A partly processed record.
#[derive(Debug)]
pub struct Reached {
    record: ConnectRecord,
    /// The number of completed stages. For a sink without JVM stages, converters are not counted.
    stages_done: usize,
}

impl Reached {
    /// The record's topic after the completed stages.
    pub(crate) fn topic(&self) -> &Topic {
        &self.record.topic
    }
}
