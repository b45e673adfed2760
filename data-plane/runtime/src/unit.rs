//! A unit is a connector instance or a task running on a worker. Each unit is supervised and isolated from the others.

mod busy;
mod connection;
mod connector;
mod local_log;
mod ownership;
mod reload;
mod rerun;
mod restart;
mod sink_task;
mod source_task;
mod start_trace;
mod supervise;
mod task_start;
mod tenant;
mod tries;
mod warnings;

use std::sync::Arc;

use towpath_config::handling::Handling;
use towpath_config::secrets::{Resolve, Resolved};
use towpath_config::tenant::Tenant;
use towpath_config::worker_config::{ExactlyOnceSource, OffsetsInKafka, RuntimeSettings};
use towpath_connect::{ConfigMap, Topic};
use towpath_kafka_api::KafkaClients;
use towpath_telemetry::RecordTraces;
use towpath_telemetry::SpanContext;
use towpath_types::{Epoch, Revision, TargetState, UnitId, UnitState};

pub use source_task::offsets::read_from_store;
pub use supervise::{UnitHandle, Units};
pub(crate) use task_start::TaskStart;

use crate::diagnostics::Diagnostics;
use crate::limits::Limits;
use crate::offsets::OffsetStore;
pub use crate::offsets::fences::Fences;
pub use crate::offsets::reads::TopicReads;
use crate::offsets::saved::SavedTopic;
use crate::pipeline::Plugins;
use crate::requests::Requests;

/// A unit's current state. Sent only when it changes.
#[derive(Clone, Debug)]
pub struct UnitReport {
    pub unit: UnitId,
    pub epoch: Epoch,
    pub state: UnitState,
    /// Why the unit is FAILED, or what it is waiting for.
    pub trace: Option<String>,
    /// Version of the plugin's class, once it is known.
    pub version: Option<String>,
    /// Whether the unit has ended on this worker.
    pub ended: bool,
}

/// The task configurations that a connector instance returned.
#[derive(Clone, Debug)]
pub struct TaskConfigsReport {
    pub connector: UnitId,
    pub epoch: Epoch,
    /// The revision of the configuration that the instance was started with.
    pub revision: Revision,
    pub configs: Vec<ConfigMap>,
}

/// Receives reports from units. Implementations queue them, so calls return immediately.
pub trait Reports: Send + Sync {
    /// Reports a state change of a connector instance or task.
    fn unit(&self, report: UnitReport);
    /// Reports the task configurations that a connector generated.
    fn task_configs(&self, report: TaskConfigsReport);
    /// Reports topics that a task has used for the first time.
    fn topics(&self, task: &UnitId, topics: Vec<Topic>);
    /// Returns how often users have reset active topics. When the count changes, each task reports its topics again as
    /// it uses them.
    fn topic_resets(&self) -> u64 {
        0
    }
}

/// The services and settings that all connectors and tasks of a worker share.
#[derive(Clone)]
pub struct Environment {
    pub plugins: Plugins,
    pub clients: Arc<dyn KafkaClients>,
    /// The log that replaces Kafka for ordered copies, if the worker has one.
    pub local_log: Option<Arc<dyn KafkaClients>>,
    pub offsets: Arc<dyn OffsetStore>,
    pub reports: Arc<dyn Reports>,
    pub resolve: Arc<Resolve>,
    pub settings: RuntimeSettings,
    /// The settings for storing source offsets in Kafka. `None` on a standalone worker.
    pub offsets_in_kafka: Option<Arc<OffsetsInKafka>>,
    pub fences: Arc<Fences>,
    pub topic_reads: Arc<TopicReads>,
    pub diagnostics: Arc<Diagnostics>,
    pub requests: Arc<Requests>,
    pub limits: Arc<Limits>,
    /// The exporter for record traces, or `None` if tracing is disabled.
    pub traces: Option<Arc<RecordTraces>>,
    /// The tenant whose allowlists apply. Set by [`Environment::for_tenant`].
    pub tenant: Option<Arc<Tenant>>,
}

impl Environment {
    /// Resolves the config provider references in a task's configuration, or in a configuration that is being
    /// validated. The only tenant allowlist that is checked is `secrets`.
    ///
    /// # Errors
    /// When a config provider cannot read a referenced value.
    pub fn resolved_unchecked(&self, raw: &ConfigMap) -> towpath_connect::Result<Resolved> {
        Resolved::new(raw, &*self.resolve, &self.plugins.set.current())
    }

    /// Whether a source's tasks write in transactions.
    pub fn uses_transactions(&self, config: &ConfigMap) -> bool {
        self.exactly_once().is_some() && !Handling::from_config(config).checks_own_delivery
    }

    /// Whether a source writes to the in-memory broker of `towpath dev`.
    pub fn writes_to_built_in_broker(&self, config: &ConfigMap) -> bool {
        self.settings.has_built_in_broker && !config.contains_key("producer.override.bootstrap.servers")
    }

    /// Returns the offset storage settings if `exactly.once.source.support=enabled`.
    pub fn exactly_once(&self) -> Option<&OffsetsInKafka> {
        self.offsets_in_kafka
            .as_deref()
            .filter(|offsets| offsets.support == ExactlyOnceSource::Enabled)
    }
}

impl std::fmt::Debug for Environment {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Environment")
            .field("settings", &self.settings)
            .finish_non_exhaustive()
    }
}

/// A connector instance or task to run.
#[derive(Clone, Debug)]
pub struct UnitSpec {
    pub unit: UnitId,
    pub epoch: Epoch,
    pub target: TargetState,
    /// The connector configuration as submitted, with secrets unresolved.
    pub connector_config: ConfigMap,
    pub revision: Revision,
    /// For a task, the configuration that the connector instance generated, with secrets unresolved.
    pub task_config: Option<ConfigMap>,
    /// The earlier tasks to fence first. `None` once a task of the connector's current task set is known to have run.
    pub fence: Option<FenceOrder>,
    /// For the instance of an autoscaled sink, the number of tasks to generate instead of `tasks.max`.
    pub task_count: Option<u32>,
    /// The span of the command that started this run, if the command is traced.
    pub trace: Option<SpanContext>,
    /// The connector's tenant, if it has allowlists.
    pub tenant: Option<Arc<Tenant>>,
    /// For a task, the run in which it starts.
    pub run: Option<AssignedRun>,
    /// For a sink task, the first value of [`Units::set_hold`].
    pub hold: Hold,
}

/// The topics that a sink task must not read. It continues with its other topics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Hold {
    pub topics: Vec<Topic>,
    /// Whether the task reads them nevertheless, because their target is being repaired.
    pub is_suspended: bool,
}

impl Hold {
    pub(crate) fn pauses(&self, topic: &Topic) -> bool {
        !self.is_suspended && self.topics.contains(topic)
    }
}

/// The run that a task takes part in. In a run, a connector catches up and then stops.
#[derive(Clone, Debug)]
pub struct AssignedRun {
    pub number: u64,
    /// A sink's offsets after its previous run.
    pub saved_offsets: Vec<SavedTopic>,
}

/// An instruction to fence the producers of an earlier task set before an exactly-once task runs. All of them must be
/// fenced, because source partitions may have moved from any old task to any new one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FenceOrder {
    /// The epoch of the current task set (generation of task configurations).
    pub task_set: Epoch,
    /// The number of earlier tasks to fence: tasks `0..below` may have run.
    pub below: u32,
}

/// Converts a client error into a `ConnectorError`, so that the same rules decide how both are handled.
pub(crate) fn client_error(error: towpath_kafka_api::ClientError) -> towpath_connect::ConnectorError {
    use towpath_connect::ConnectorError;
    use towpath_kafka_api::ClientError;
    match error {
        ClientError::Retriable(what) => ConnectorError::retriable(what),
        ClientError::Config(what) | ClientError::MissingTopic(what) => ConnectorError::config(what),
        ClientError::Refused(what) => ConnectorError::data(what),
        ClientError::Fatal(what)
        | ClientError::RestartTask(what)
        | ClientError::TransactionExpired(what)
        | ClientError::GroupInUse(what) => ConnectorError::external(what),
    }
}
