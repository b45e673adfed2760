//! What happens to a record between a task and Kafka: transforms and converters, as plain functions over one record.
//! Stages in Java run by batch behind the same interface.

mod build;
mod chain;
pub mod hosted;
mod lookup;
mod placement;
mod policy;
mod serialized;
mod sink;
mod source;
mod staged;

pub use build::{PipelineError, Plugins};
pub use chain::TransformChain;
pub use policy::ErrorPolicy;
pub use sink::SinkPipeline;
pub(crate) use sink::place_of;
pub(crate) use source::PRODUCER;
pub use source::SourcePipeline;

use towpath_connect::{ConnectRecord, ConnectorError, Topic};

use crate::errors::Stage;

/// A record that could not be processed: where, by which class, and why.
#[derive(Debug)]
pub struct Failure {
    /// The stage.
    pub stage: Stage,
    /// Class of the converter or transform.
    pub class: &'static str,
    /// What happened.
    pub error: ConnectorError,
    /// Where the next try goes on, so that no transform sees the record twice. `None`: at the first stage.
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

    /// The next try resumes with this record, after so many stages.
    fn resuming_at(self, stages_done: usize, record: ConnectRecord) -> Self {
        Self {
            reached: Some(Box::new(Reached { record, stages_done })),
            ..self
        }
    }
}

/// A record on its way through the transforms.
#[derive(Debug)]
pub struct Reached {
    record: ConnectRecord,
    /// How many stages are behind it. A sink without stages in the JVM counts only its transforms.
    stages_done: usize,
}

impl Reached {
    /// Where it goes, as far as it has come.
    pub(crate) fn topic(&self) -> &Topic {
        &self.record.topic
    }
}
