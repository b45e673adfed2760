//! The data types of the state.

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use towpath_types::previous_release::BEHAVIOR_VERSION;
use towpath_types::{
    ConnectorConfig, ConnectorKind, Epoch, Implementation, PluginKind, ProcessId, RateLimit, Revision,
    SessionId, TargetState, UnitState, UnknownWord, WorkerId,
};

use crate::crashes::Crashes;
use crate::history::History;
use crate::predecessors::Predecessor;
use crate::{Caller, Losses, Notes, Runs};

const JAVA_HOST: &str = "java.host";
const CONNECTOR_VERSION: &str = "connector.plugin.version";

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Connector {
    /// The configuration exactly as submitted. It is in an `Arc` because every unit's assignment carries it.
    pub config: Arc<ConnectorConfig>,
    /// The revision at which the entries of `config` last changed.
    pub config_revision: Revision,
    pub kind: ConnectorKind,
    /// The state that the workers are told to reach. Users set it, and so do runs.
    pub target: TargetState,
    /// The state that a user last requested, while a schedule or a run sets `target`. Every change of `target` replaces
    /// this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recorded_user_state: Option<TargetState>,
    /// The connector instance.
    pub unit: Unit,
    pub tasks: Vec<Task>,
    /// The `config_revision` from which `tasks` were generated. `None` if there have never been any.
    pub tasks_made_from: Option<Revision>,
    /// The oldest `config_revision` since which only rate limits have changed. `None` if the last change affected
    /// anything else.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub only_limits_changed_since: Option<Revision>,
    /// Identifies the current task set by its first epoch.
    #[serde(default)]
    pub task_set: Epoch,
    /// The highest task count that the connector has ever had. That many zombie tasks may still run on disconnected
    /// workers.
    #[serde(default)]
    pub most_tasks: u32,
    /// The active topics: those that the connector's tasks have written to or read from.
    pub topics: BTreeSet<String>,
    /// Whether the connector runs natively or in Java, as chosen when `config` was validated. `None` for a connector in
    /// another language, or one that an older release stored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub implementation: Option<Implementation>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) history: Option<Arc<History>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) runs: Option<Arc<Runs>>,
    /// `None` for a connector that release 0.1.4 or earlier created. See [`Self::notes_for_workers`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub behavior_version: Option<u32>,
    #[serde(default, skip_serializing_if = "Losses::is_empty")]
    pub losses: Losses,
    #[serde(default, skip_serializing_if = "Notes::is_empty")]
    pub notes: Notes,
    /// The pending backfill request. Every change of `target` replaces it, so a new leader cannot undo a later pause,
    /// resume or stop.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backfill: Option<Arc<PendingBackfill>>,
    /// What a CDC source remembers about earlier records in its topics.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) predecessor: Option<Arc<Predecessor>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) crashes: Option<Crashes>,
}

/// A backfill request for which the connector has been stopped. The leader stores the request in the source offset and
/// then restores `target`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingBackfill {
    pub tables: Vec<String>,
    pub condition: Option<String>,
    pub cancel: bool,
    /// Whether the request is a resync of a source that is not an ordered copy.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_reload: bool,
    /// The target state before the request.
    pub target: TargetState,
    /// The number of the run that the stop has cancelled.
    pub run: Option<u64>,
    pub by: Arc<Caller>,
    pub requested_ms: u64,
}

impl Connector {
    pub fn class(&self) -> &str {
        self.config.get("connector.class").unwrap_or_default().trim()
    }

    pub fn runs_in_java(&self) -> bool {
        self.implementation == Some(Implementation::Java)
    }

    /// Returns the configuration with [`BEHAVIOR_VERSION`], and with `java.host` if it runs in Java. `config` itself
    /// stays as submitted, because tools that compare it with their own copy would otherwise resubmit it forever.
    ///
    /// Rate limits are removed, so that they never enter a task configuration. Workers get their shares separately.
    pub fn config_for_workers(&self) -> Arc<ConnectorConfig> {
        let mut config = Arc::clone(&self.config);
        if self.runs_in_java() && !config.contains_key(JAVA_HOST) {
            Arc::make_mut(&mut config).insert(JAVA_HOST, "shared");
        }
        if let Some(version) = self.behavior_version
            && config.get(BEHAVIOR_VERSION).is_none()
        {
            Arc::make_mut(&mut config).insert(BEHAVIOR_VERSION, version.to_string());
        }
        for key in RateLimit::KEYS {
            if config.contains_key(key) {
                Arc::make_mut(&mut config).remove(key);
            }
        }
        config
    }

    /// Whether `configs` are the current task configurations, and only rate limits have changed since they were
    /// stored. Storing them again would restart the tasks needlessly.
    pub fn keeps_tasks(&self, configs: &[Arc<ConnectorConfig>]) -> bool {
        self.only_limits_changed_since_tasks() && self.tasks.iter().map(|task| &task.config).eq(configs)
    }

    /// Whether the connector has tasks for its current configuration, apart from rate limits.
    pub fn has_current_tasks(&self) -> bool {
        let is_current = self.tasks_made_from == Some(self.config_revision);
        !self.tasks.is_empty() && (is_current || self.only_limits_changed_since_tasks())
    }

    fn only_limits_changed_since_tasks(&self) -> bool {
        self.only_limits_changed_since.is_some() && self.tasks_made_from >= self.only_limits_changed_since
    }

    /// Returns the implementation (native or Java) to keep when the configuration changes to `new`. A choice made with
    /// `java.host` applies only while the configuration has that key. A new `connector.plugin.version` may select a JAR.
    pub fn kept_implementation(&self, new: &ConnectorConfig) -> Option<Implementation> {
        let kept = self.implementation.unwrap_or(Implementation::Native);
        let asked = new.get(CONNECTOR_VERSION);
        let may_select_jar =
            !self.runs_in_java() && asked.is_some() && asked != self.config.get(CONNECTOR_VERSION);
        (!self.config.contains_key(JAVA_HOST) && !may_select_jar).then_some(kept)
    }

    /// Returns the `worker.selector` expression that a worker's labels must match.
    pub fn selector(&self) -> &str {
        self.config.get("worker.selector").unwrap_or_default().trim()
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Task {
    pub config: Arc<ConnectorConfig>,
    pub unit: Unit,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Unit {
    /// The epoch of the desired run.
    pub epoch: Epoch,
    pub holder: Option<Holder>,
    /// The destination of a planned move, until the unit is assigned again.
    pub headed_for: Option<WorkerId>,
    /// The last reported status. `None` until a worker has reported.
    pub status: Option<UnitStatus>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pin: Option<Pin>,
    /// Why the planner has moved the unit to `headed_for` or to its holder.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) move_reason: Option<Arc<str>>,
    /// Whether the unit gets no worker, because workers have crashed under its connector.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_withheld: bool,
}

/// A user's choice of a worker for a unit. The unit runs elsewhere only while that worker cannot take it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pin {
    pub worker: WorkerId,
    /// The reason in the event of each move to `worker`.
    pub reason: Arc<str>,
}

impl Unit {
    pub(crate) fn new(epoch: Epoch) -> Self {
        Self {
            epoch,
            holder: None,
            headed_for: None,
            status: None,
            pin: None,
            move_reason: None,
            is_withheld: false,
        }
    }

    pub fn is_failed(&self) -> bool {
        self.status
            .as_ref()
            .is_some_and(|status| status.state == UnitState::Failed)
    }
}

/// The worker to which a unit is assigned.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holder {
    pub worker: WorkerId,
    pub session: SessionId,
    /// The oldest epoch whose offset commits are still accepted. A run that is being replaced commits its last offsets
    /// before the new one reports.
    pub fence: Epoch,
}

/// A pending revocation: the worker has been asked to stop a unit and has not confirmed yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leaving {
    pub worker: WorkerId,
    pub session: SessionId,
    pub fence: Epoch,
    /// The epoch of the last run assigned to this worker.
    pub last_run: Epoch,
    /// Identifies this revocation. The worker confirms with this epoch.
    pub release: Epoch,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnitStatus {
    pub state: UnitState,
    /// The address of the worker that last reported. That worker may no longer exist.
    pub worker_id: Arc<str>,
    /// The plugin version, or `None` if the plugin could not be loaded.
    pub version: Option<Arc<str>>,
    pub trace: Option<Arc<str>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Worker {
    pub session: SessionId,
    /// The worker's process ID. `None` if the worker did not report one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub process: Option<ProcessId>,
    /// The worker's address, shown as `worker_id` in connector and task statuses.
    pub address: Arc<str>,
    pub version: String,
    pub labels: BTreeMap<String, String>,
    pub plugins: Vec<Plugin>,
    pub draining: bool,
    /// Whether the worker has received its share of the units since it joined or last drained. After that, running
    /// units are moved to it only to fix a large imbalance.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub settled: bool,
}

impl Worker {
    pub fn has_connector(&self, class: &str, implementation: Implementation) -> bool {
        self.plugins.iter().any(|plugin| {
            plugin.implementation == Some(implementation)
                && plugin.kind.is_connector()
                && plugin.is_called(class)
        })
    }

    /// Whether the worker can run this class as an ordered copy.
    pub fn can_copy(&self, class: &str) -> bool {
        let mut plugins = self.plugins.iter();
        plugins.any(|plugin| plugin.has_ordered_copies && plugin.is_called(class))
    }

    /// Finds the connector plugin that a `connector.class` names, by class or alias.
    pub fn connector_plugin(&self, class: &str) -> Option<&Plugin> {
        self.plugins
            .iter()
            .find(|plugin| plugin.kind.is_connector() && plugin.is_called(class))
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plugin {
    pub class: String,
    pub aliases: Vec<String>,
    pub kind: PluginKind,
    pub version: String,
    /// Whether the plugin is native or Java. `None` for a plugin in another language, or a jar that the worker cannot run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub implementation: Option<Implementation>,
    /// Whether the plugin supports `copy.ordered`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_ordered_copies: bool,
}

impl Plugin {
    pub fn is_called(&self, name: &str) -> bool {
        self.class == name || self.aliases.iter().any(|alias| alias == name)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoggerSetting {
    pub level: LoggerLevel,
    /// Milliseconds since the Unix epoch.
    pub last_modified_ms: u64,
}

/// The log levels that the REST API accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum LoggerLevel {
    Off,
    Fatal,
    Error,
    Warn,
    Info,
    Debug,
    Trace,
    All,
}

impl LoggerLevel {
    pub const ALL: &[Self] = &[
        Self::Off,
        Self::Fatal,
        Self::Error,
        Self::Warn,
        Self::Info,
        Self::Debug,
        Self::Trace,
        Self::All,
    ];

    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Off => "OFF",
            Self::Fatal => "FATAL",
            Self::Error => "ERROR",
            Self::Warn => "WARN",
            Self::Info => "INFO",
            Self::Debug => "DEBUG",
            Self::Trace => "TRACE",
            Self::All => "ALL",
        }
    }
}

impl FromStr for LoggerLevel {
    type Err = UnknownWord;

    fn from_str(word: &str) -> Result<Self, UnknownWord> {
        let found = Self::ALL
            .iter()
            .copied()
            .find(|level| level.as_str().eq_ignore_ascii_case(word));
        found.ok_or_else(|| UnknownWord {
            what: "log level",
            word: word.to_owned(),
            expected: "OFF, FATAL, ERROR, WARN, INFO, DEBUG, TRACE, ALL",
        })
    }
}
