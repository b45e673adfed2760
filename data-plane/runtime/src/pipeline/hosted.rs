//! The interface to a JVM that runs the consecutive Java stages of a task by batch. `towpath-plugin-host` implements it.

use std::fmt;
use std::sync::{Arc, LazyLock};

use towpath_connect::{
    ConfigMap, ConnectRecord, ConnectorError, Result, SchemaBuilder, SchemaRef, SinkRecord, SinkTask,
    SourceTask, Type, Value,
};

use super::PipelineError;
use crate::errors::Stage;
use crate::plugin::InstalledPlugin;

/// Marks the header that has the number of a held record. Compared by address, so no record from outside can have it.
static HELD: LazyLock<SchemaRef> = LazyLock::new(|| {
    let schema = SchemaBuilder::new(Type::Int64).name("towpath.HeldRecord");
    schema.build().expect("a schema with only a name is valid")
});

/// Makes `record` the placeholder of a record that stays in the JVM under this number.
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

/// Where a stage runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Placement {
    /// In the JVM.
    Jvm,
    /// In the worker, but Kafka's own class runs in the JVM for a record that cannot leave it.
    Fallback,
    /// Only in the worker.
    Worker,
}

/// A transform, predicate or converter that a configuration names.
#[derive(Debug)]
pub struct StagePlugin {
    /// The key that names it.
    pub key: String,
    /// The newest version that the configuration allows.
    pub plugin: InstalledPlugin,
    /// Its own keys, without their prefix.
    pub config: ConfigMap,
    /// Another version in the connector's own folder does not take precedence.
    pub is_pinned: bool,
}

/// A converter, or a transform with its predicate.
#[derive(Debug)]
pub struct StageSpec {
    /// Which converter it is, or a transform.
    pub stage: Stage,
    /// The converter or transform.
    pub plugin: StagePlugin,
    /// The predicate of a transform.
    pub predicate: Option<StagePlugin>,
    /// The transform applies when the predicate is false.
    pub negate: bool,
    /// Where it runs.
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
    /// Whether it is a source or a sink.
    pub direction: Direction,
    /// The task runs in the same JVM.
    pub has_java_task: bool,
    /// In the order in which they run.
    pub stages: &'a [StageSpec],
    /// A record that fails with a retriable error is retried before the next one is processed.
    pub retries: bool,
    /// The connector has a dead letter topic.
    pub has_dead_letters: bool,
}

/// What the JVM did with a record.
#[derive(Debug)]
pub enum StageResult {
    /// A transform dropped it.
    Dropped,
    /// It is ready for the stage of this index.
    Reached(ConnectRecord, usize),
    /// The stage of this index failed; a retry resumes there with this placeholder.
    Failed(ConnectRecord, usize, ConnectorError),
}

/// The JVM of a Java plugin.
pub trait StageHost: Send + Sync {
    /// Starts the stages that run in the JVM. Called on the connector if that is in Java.
    ///
    /// # Errors
    /// The plugin that cannot be started.
    fn start(&self, plan: &StagePlan<'_>) -> Result<Box<dyn HostedStages>, PipelineError>;
}

/// The stages of one task in a JVM. Dropping it closes them.
pub trait HostedStages: Send + fmt::Debug {
    /// The placeholders that [`HostedStages::run`] has returned so far will not be used again.
    fn begin_batch(&mut self);

    /// Runs records from `stage`, and placeholders from where they are, up to a stage of the worker. Blocks. Returns a
    /// result for each record, but may end after a failure that is retried or ends the task.
    ///
    /// # Errors
    /// When the JVM is unavailable, which is never a record's fault.
    fn run(&mut self, stage: usize, records: &[&SinkRecord]) -> Result<Vec<StageResult>>;

    /// A Java source task that can leave its records in the JVM; `None` for any other connector.
    fn source_task(&self) -> Option<Box<dyn SourceTask>>;

    /// A Java sink task that accepts placeholders; `None` for any other connector.
    fn sink_task(&self) -> Option<Box<dyn SinkTask>>;
}
