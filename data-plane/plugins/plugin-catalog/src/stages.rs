//! The interface to a JVM that runs a task's Java stages (transforms and converters) one batch at a time.

use std::fmt;
use std::sync::{Arc, LazyLock};

use towpath_connect::{
    ConfigMap, ConnectRecord, ConnectorError, Result, SchemaBuilder, SchemaRef, SinkRecord, SinkTask,
    SourceTask, Type, Value,
};

use crate::InstalledPlugin;
use crate::versions::VersionError;

/// The schema of the header that marks a placeholder; see [`mark_held`]. The schema is compared by address, so a record
/// from outside cannot imitate a placeholder.
static HELD: LazyLock<SchemaRef> = LazyLock::new(|| {
    let schema = SchemaBuilder::new(Type::Int64).name("towpath.HeldRecord");
    schema.build().expect("a schema with only a name is valid")
});

/// Marks `record` as a placeholder: a stand-in for the real record, which stays in the JVM under `number`.
#[inline]
pub fn mark_held(record: &mut ConnectRecord, number: i64) {
    record
        .headers
        .add("", Some(Arc::clone(&HELD)), Value::Int64(number));
}

/// The number under which the JVM holds the record, if `record` is a placeholder.
#[inline]
pub fn held_number(record: &ConnectRecord) -> Option<i64> {
    let header = record.headers.iter().next_back()?;
    let is_marker = Arc::ptr_eq(header.schema.as_ref()?, &HELD);
    header.value.as_integer().filter(|_| is_marker)
}

/// The processing stage in which an error occurred. The names appear in dead letter headers and logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[expect(missing_docs, reason = "named as in Kafka Connect's `Stage`")]
pub enum Stage {
    TaskPoll,
    TaskPut,
    Transformation,
    KeyConverter,
    ValueConverter,
    HeaderConverter,
    KafkaProduce,
    KafkaConsume,
}

impl Stage {
    /// The upper-case name.
    pub fn name(self) -> &'static str {
        match self {
            Self::TaskPoll => "TASK_POLL",
            Self::TaskPut => "TASK_PUT",
            Self::Transformation => "TRANSFORMATION",
            Self::KeyConverter => "KEY_CONVERTER",
            Self::ValueConverter => "VALUE_CONVERTER",
            Self::HeaderConverter => "HEADER_CONVERTER",
            Self::KafkaProduce => "KAFKA_PRODUCE",
            Self::KafkaConsume => "KAFKA_CONSUME",
        }
    }
}

/// Where a stage runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Placement {
    /// The stage runs in the JVM.
    Jvm,
    /// The native stage runs in the worker. For records that cannot leave the JVM, Kafka's Java class runs instead.
    Fallback,
    /// The stage always runs in the worker, with no Java fallback.
    Worker,
}

/// A transform, predicate or converter that a configuration names.
#[derive(Debug)]
pub struct StagePlugin {
    /// The configuration key that names the plugin.
    pub key: String,
    /// The newest version that the configuration allows.
    pub plugin: InstalledPlugin,
    /// The plugin's settings, without their prefix.
    pub config: ConfigMap,
    /// Whether this version must be used even if the connector's own plugin folder contains another.
    pub is_pinned: bool,
}

/// A converter, or a transform with its predicate.
#[derive(Debug)]
pub struct StageSpec {
    /// The kind of stage: a transform, or one of the three converters.
    pub stage: Stage,
    /// The converter or transform.
    pub plugin: StagePlugin,
    /// The predicate of a transform.
    pub predicate: Option<StagePlugin>,
    /// Whether the predicate is negated, so that the transform applies when it is false.
    pub negate: bool,
    /// Where the stage runs.
    pub placement: Placement,
}

/// Which way records flow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// To Kafka: transforms, then the header, key and value converters.
    Source,
    /// From Kafka: the key, value and header converters, then transforms.
    Sink,
}

/// The task that a pipeline belongs to.
#[derive(Clone, Copy, Debug)]
pub struct PipelineOwner<'a> {
    /// The connector's name.
    pub connector: &'a str,
    /// The task's number.
    pub task: u32,
    /// The connector's configuration.
    pub config: &'a ConfigMap,
}

/// The whole pipeline of a task.
#[derive(Debug)]
pub struct StagePlan<'a> {
    /// The task.
    pub owner: PipelineOwner<'a>,
    /// Whether the task is a source or a sink.
    pub direction: Direction,
    /// Whether the task is a Java plugin, which runs in the same JVM as the stages.
    pub has_java_task: bool,
    /// The stages in execution order.
    pub stages: &'a [StageSpec],
    /// Whether a record that fails with a retriable error is retried before the next one is processed.
    pub retries: bool,
    /// Whether the connector has a dead letter topic.
    pub has_dead_letters: bool,
}

/// What the JVM did with a record.
#[derive(Debug)]
pub enum StageResult {
    /// A transform dropped the record.
    Dropped,
    /// The record is ready for the stage at this index.
    Reached(ConnectRecord, usize),
    /// The stage at this index failed. The record is a placeholder, which a retry uses to resume at that stage.
    Failed(ConnectRecord, usize, ConnectorError),
}

/// The JVM of a Java plugin.
pub trait StageHost: Send + Sync {
    /// Starts the stages of `plan` that run in the JVM. If the connector is itself a Java plugin, the caller must use
    /// the `StageHost` in the connector plugin's `stage_host` field, not that of a converter or transform.
    fn start(&self, plan: &StagePlan<'_>) -> Result<Box<dyn HostedStages>, PipelineError>;
}

/// The stages of one task in a JVM. Dropping it closes them.
pub trait HostedStages: Send + fmt::Debug {
    /// Signals that the placeholders returned by [`HostedStages::run`] so far will not be used again.
    fn begin_batch(&mut self);

    /// Runs records through the JVM stages, blocking, up to the next stage that runs in the worker. Ordinary records
    /// start at `stage`, and placeholders resume where they stopped. Returns one result per record, but may omit the
    /// records after a failure that will be retried or will fail the task.
    ///
    /// # Errors
    /// When the JVM is unavailable. A bad record never causes this.
    fn run(&mut self, stage: usize, records: &[&SinkRecord]) -> Result<Vec<StageResult>>;

    /// Creates the Java source task, which can return placeholders. `None` unless the connector is a Java source.
    fn source_task(&self) -> Option<Box<dyn SourceTask>>;

    /// Creates the Java sink task, which accepts placeholders. `None` unless the connector is a Java sink.
    fn sink_task(&self) -> Option<Box<dyn SinkTask>>;
}

/// An error from building a pipeline. Each variant names the configuration key at fault.
#[derive(Debug, thiserror::Error)]
pub enum PipelineError {
    /// The plugin that a key names is not installed.
    #[error("the plugin that `{key}` names cannot be used")]
    Plugin {
        /// The configuration key.
        key: String,
        /// The cause.
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The requested version of the plugin is not installed.
    #[error("the requested version of the plugin that `{key}` names is not installed")]
    Version {
        /// The configuration key.
        key: String,
        /// The cause.
        #[source]
        source: VersionError,
    },
    /// A required key is not set.
    #[error("`{key}` is not set; set it in the connector's or the worker's configuration")]
    Missing {
        /// The configuration key.
        key: String,
    },
    /// A predicate is used that `predicates` does not list.
    #[error("`transforms.{transform}.predicate` names `{predicate}`, which `predicates` does not list")]
    UnknownPredicate {
        /// Alias of the transform.
        transform: String,
        /// Alias of the predicate.
        predicate: String,
    },
    /// The plugin rejected its configuration.
    #[error("the plugin that `{key}` names cannot be configured")]
    Configure {
        /// The configuration key.
        key: String,
        /// The cause.
        #[source]
        source: ConnectorError,
    },
}

impl From<PipelineError> for ConnectorError {
    fn from(error: PipelineError) -> Self {
        let message = error.to_string();
        let config = Self::config(message);
        match error {
            PipelineError::Plugin { source, .. } => config.with_source(source),
            PipelineError::Version { source, .. } => config.with_source(source),
            PipelineError::Configure { source, .. } => config.with_source(source),
            PipelineError::Missing { .. } | PipelineError::UnknownPredicate { .. } => config,
        }
    }
}
