//! The JSON messages of the protocol. `docs/reference/plugin-protocol.md` describes them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};
use towpath_connect::error::Chain;
use towpath_connect::{ConfigMap, ConnectorError, OffsetMap, TopicPartition, TransactionEnd};
use towpath_plugin_catalog::POLL_AHEAD;
use towpath_types::missing_class::LoadFailures;
use towpath_types::previous_release::BEHAVIOR_VERSION;

use crate::records::{EditedRecord, PlainPartRecord, PlainSinkRecord};
use crate::stages::messages::{DescribedStage, PipelineLink};

/// The protocol version. A host with a different version rejects the connection.
pub(crate) const PROTOCOL: u32 = 1;

/// A configuration; `None` stands for null. It may hold secrets: `Debug` prints the keys only.
#[derive(Default, Deserialize, Serialize)]
#[serde(transparent)]
pub(crate) struct Config(pub(crate) BTreeMap<String, Option<String>>);

impl fmt::Debug for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

impl From<&ConfigMap> for Config {
    fn from(config: &ConfigMap) -> Self {
        let owned = |(key, value): (&str, Option<&str>)| (key.to_owned(), value.map(str::to_owned));
        // Omit the keys that Towpath adds, because a plugin may reject unknown keys.
        let own = config
            .iter()
            .filter(|(key, _)| ![BEHAVIOR_VERSION, POLL_AHEAD].contains(key));
        Self(own.chain(mirror_isolation(config)).map(owned).collect())
    }
}

/// Returns the setting that keeps MirrorMaker from copying aborted records, unless the user has chosen a level. It ignores
/// `source.cluster.isolation.level`.
fn mirror_isolation(config: &ConfigMap) -> Option<(&str, Option<&str>)> {
    const KEYS: [&str; 2] = ["source.consumer.isolation.level", "consumer.isolation.level"];
    let class = config.get("connector.class")?.trim().rsplit('.').next()?;

    let is_mirror = matches!(class, "MirrorSourceConnector" | "MirrorSource");
    let is_unset = KEYS.iter().all(|key| config.get(key).is_none());
    (is_mirror && is_unset).then_some((KEYS[0], Some("read_committed")))
}

/// A topic and partition number.
pub(crate) type Partition = (String, i32);
/// A topic, partition number and offset.
pub(crate) type PartitionOffset = (String, i32, i64);

/// A message from the worker to the host.
#[derive(Debug, Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub(crate) enum ToHost<'a> {
    Hello {
        protocol: u32,
        plugin_path: &'a str,
        /// The plugins that an earlier host process found, so that this one can skip the scan.
        #[serde(skip_serializing_if = "<[_]>::is_empty")]
        known: &'a [KnownPlugin],
    },
    Validate {
        #[serde(flatten)]
        wanted: PluginSpec<'a>,
        /// The prefix of the plugin's keys in the connector configuration.
        prefix: &'a str,
    },
    ExactlyOnce(PluginSpec<'a>),
    AlterOffsets {
        #[serde(flatten)]
        wanted: PluginSpec<'a>,
        offsets: serde_json::Value,
    },
    StartConnector(PluginSpec<'a>),
    /// Stops a connector, but keeps its instance. Sent only to a host that reports `can_resume`.
    Suspend,
    /// Starts the suspended instance again.
    Resume,
    TaskConfigs {
        max_tasks: usize,
    },
    StartSourceTask {
        #[serde(flatten)]
        wanted: PluginSpec<'a>,
        /// Whether the task may define transaction boundaries.
        defines_transactions: bool,
        is_exactly_once: bool,
        /// Whether the user has declared that the task may be polled ahead.
        polls_ahead: bool,
        #[serde(skip_serializing_if = "Option::is_none")]
        pipeline: Option<&'a PipelineLink>,
    },
    Poll,
    Offsets {
        offsets: Vec<Option<OffsetMap>>,
    },
    RecordsDone {
        /// Inclusive ranges of record numbers.
        written: Vec<(u64, u64)>,
        /// For each range in `written`, the Kafka position of its first record. The others follow consecutively.
        positions: Vec<Option<PartitionOffset>>,
        left_out: Vec<(u64, u64)>,
    },
    Committed {
        /// How many of the task's records the worker had received at the time of the commit.
        taken: u64,
    },
    StartSinkTask {
        #[serde(flatten)]
        wanted: PluginSpec<'a>,
        reports_errors: bool,
        tolerates_errors: bool,
        /// Always true. Tells the host that this worker answers `flush_reports`, which older workers do not.
        flushes_reports: bool,
        #[serde(skip_serializing_if = "Option::is_none")]
        pipeline: Option<&'a PipelineLink>,
    },
    StartConfigProvider(PluginSpec<'a>),
    GetValues {
        path: &'a str,
        keys: &'a BTreeSet<&'a str>,
    },
    /// Starts a single transformation, predicate or converter for one task.
    StartPart {
        #[serde(flatten)]
        wanted: PluginSpec<'a>,
        kind: HostedKind,
    },
    /// A record as JSON, for a transformation that does not read the binary format.
    Apply {
        record: PlainPartRecord<'a>,
    },
    /// Like `Apply`, but for a predicate.
    Test {
        record: PlainPartRecord<'a>,
    },
    /// Starts all transforms and converters of one task. Sent only to a host that reports `runs_stages`.
    StartStages {
        #[serde(flatten)]
        wanted: PluginSpec<'a>,
        /// Whether the connector is a source or a sink.
        kind: HostedKind,
        pipeline: &'a PipelineLink,
        stages: Vec<DescribedStage<'a>>,
        retries: bool,
    },
    /// Runs records through the stages. A frame with the records follows.
    Process {
        stage: usize,
        begins_batch: bool,
    },
    Open {
        partitions: Vec<Partition>,
    },
    Close {
        partitions: Vec<Partition>,
    },
    PreCommit {
        offsets: Vec<PartitionOffset>,
    },
    /// Records as JSON, for a sink that does not read the binary format.
    Put {
        records: Vec<PlainSinkRecord<'a>>,
    },
    GroupMetadata {
        group_id: String,
        generation_id: i32,
        member_id: String,
        group_instance_id: Option<String>,
    },
    CommittedOffsets {
        offsets: Vec<PartitionOffset>,
    },
    /// The response to `FlushReports`.
    ReportsFlushed {
        /// How many of the errant records that the task reported have their dead letters in Kafka.
        count: u64,
        /// Why the dead letters of the other reports will never be written.
        failure: Option<String>,
    },
    /// Sent instead of a response when the worker cannot fulfil a plugin's request.
    Unanswered {
        reason: String,
    },
    Ping {
        /// Log levels by logger name.
        log_levels: BTreeMap<String, String>,
        stuck_timeout_ms: u64,
    },
    Stop,
}

impl ToHost<'_> {
    pub(crate) fn unanswered(error: ConnectorError) -> Self {
        Self::Unanswered {
            reason: Chain(&error).to_string(),
        }
    }
}

/// The plugin and configuration named in the first message of a connection.
#[derive(Debug, Serialize)]
pub(crate) struct PluginSpec<'a> {
    class: &'a str,
    version: &'a str,
    /// The name to use in log lines.
    name: &'a str,
    config: Config,
}

impl<'a> PluginSpec<'a> {
    pub(crate) fn new(plugin: &'a crate::HostedPlugin, name: &'a str, config: &ConfigMap) -> Self {
        Self {
            class: &plugin.class,
            version: &plugin.version,
            name,
            config: config.into(),
        }
    }
}

/// A message from the host to the worker.
#[derive(Debug, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub(crate) enum FromHost {
    Plugins(Listing),
    Validated {
        /// The result for each key. If empty and not `is_complete`, the worker checks the key definitions itself.
        #[serde(default)]
        results: Vec<CheckedKey>,
        /// Whether `results` is authoritative even when it is empty.
        #[serde(default)]
        is_complete: bool,
    },
    ExactlyOnce {
        /// Whether the connector supports exactly-once delivery, or `None` if it does not say.
        is_supported: Option<bool>,
        #[serde(default)]
        defines_transactions: bool,
    },
    OffsetsAltered {
        done: bool,
    },
    Started(Started),
    TaskConfigs {
        /// The value for `task.class`, for plugins that need it.
        #[serde(default)]
        task_class: String,
        configs: Vec<Config>,
    },
    Reconfigure,
    RaiseError {
        error: Thrown,
    },
    ReadOffsets {
        partitions: Vec<OffsetMap>,
    },
    /// The transaction boundaries in the next batch.
    Transactions {
        #[serde(default)]
        after_batch: Vec<End>,
        #[serde(default)]
        after_records: Vec<(usize, End)>,
    },
    /// Records as JSON, from a host that does not write the binary format.
    Records {
        records: Vec<PlainRecord>,
    },
    Done,
    /// The response of a config provider.
    Values {
        values: Config,
        ttl_ms: Option<u64>,
    },
    /// The response to `Apply`. The `link` module reads it.
    #[serde(skip)]
    Applied(EditedRecord),
    /// The response of a predicate: one result per record.
    Tested {
        results: Vec<bool>,
    },
    /// The response to `Process`. A frame with the records that were not dropped follows.
    Processed {
        /// For each processed record, the index of its next stage or of the stage that failed. `None` if the record was
        /// dropped.
        next_stages: Vec<Option<usize>>,
        /// The failed records, each with its index in `next_stages`, in ascending order.
        failures: Vec<(usize, Thrown)>,
    },
    Committable {
        offsets: Vec<PartitionOffset>,
    },
    Seek {
        offsets: Vec<PartitionOffset>,
    },
    Pause {
        partitions: Vec<Partition>,
    },
    Resume {
        partitions: Vec<Partition>,
    },
    Timeout {
        ms: i64,
    },
    RequestCommit,
    FlushReports,
    ReadGroupMetadata,
    ReadCommittedOffsets {
        partitions: Vec<Partition>,
    },
    Pong {
        metrics: Vec<crate::PluginMetric>,
        /// The plugins' MBean values, or `None` if they have not been sampled since the last response.
        mbeans: Option<Vec<crate::MBeanSample>>,
    },
    Report(Box<Report>),
    Error(Thrown),
    Stopped,
}

/// What a connector or task declares when it has started.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
#[expect(clippy::struct_excessive_bools, reason = "independent fields of a message")]
pub(crate) struct Started {
    /// For a connector: whether it supports `suspend` and `resume`.
    pub(crate) can_resume: bool,
    /// For a source task: whether it wants to be notified as each record is written or skipped.
    pub(crate) follows_records: bool,
    /// For a source task: whether it acts on `committed`, and so could acknowledge a batch that was polled ahead.
    pub(crate) follows_commits: bool,
    /// For a source task: whether a new task returns every record after the stored offsets again.
    pub(crate) can_replay: bool,
    /// For a sink task, transformation or predicate: whether it wants records as JSON.
    pub(crate) json_records: bool,
    /// For a transformation with `json_records`: the schemas of the fields that it adds, retypes or removes, by path.
    pub(crate) schemas: serde_json::Map<String, serde_json::Value>,
    /// For a sink task: whether it expects [`SinkCalls::KafkaConnect`](towpath_connect::sink::SinkCalls).
    pub(crate) kafka_connect_calls: bool,
}

/// A record that a sink task could not write.
#[derive(Debug, Deserialize)]
pub(crate) struct Report {
    pub(crate) topic: String,
    pub(crate) partition: i32,
    pub(crate) offset: i64,
    pub(crate) error: Thrown,
    /// The content for the dead letter, in case the worker does not have the consumed record.
    pub(crate) record: Option<ReportedContent>,
}

/// A serialized record, with its bytes in Base64.
#[derive(Deserialize)]
pub(crate) struct ReportedContent {
    pub(crate) key: Option<String>,
    pub(crate) value: Option<String>,
    pub(crate) timestamp: Option<i64>,
    #[serde(default)]
    pub(crate) headers: Vec<(String, Option<String>)>,
}

/// Omits the record's contents, to keep them out of logs and errors.
impl fmt::Debug for ReportedContent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReportedContent").finish_non_exhaustive()
    }
}

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum End {
    Commit,
    Abort,
}

impl From<End> for TransactionEnd {
    fn from(end: End) -> Self {
        match end {
            End::Commit => Self::Commit,
            End::Abort => Self::Abort,
        }
    }
}

#[derive(Clone, Copy, Debug, Deserialize, Serialize, PartialEq, Eq, Hash)]
#[serde(rename_all = "snake_case")]
pub(crate) enum HostedKind {
    Source,
    Sink,
    Transformation,
    Predicate,
    Converter,
    HeaderConverter,
    ConfigProvider,
}

/// The result of a host's scan.
#[derive(Debug, Deserialize)]
pub(crate) struct Listing {
    pub(crate) plugins: Vec<DescribedPlugin>,
    #[serde(default)]
    pub(crate) load_failures: LoadFailures,
}

#[derive(Debug, Deserialize)]
pub(crate) struct DescribedPlugin {
    pub(crate) class: String,
    pub(crate) kind: HostedKind,
    pub(crate) version: String,
    /// The plugin's configuration keys.
    #[serde(default)]
    pub(crate) config: Vec<DescribedKey>,
    /// Whether the plugin's host supports `start_stages`.
    #[serde(default)]
    pub(crate) runs_stages: bool,
    /// Whether the Java host could not read the keys because a class is missing.
    #[serde(default)]
    pub(crate) lacks_dependencies: bool,
    /// The plugin's directory or jar.
    pub(crate) location: Option<String>,
}

/// A plugin, and where it was found.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct KnownPlugin {
    class: String,
    version: String,
    location: String,
}

impl KnownPlugin {
    pub(crate) fn from_described(plugin: &DescribedPlugin) -> Option<Self> {
        Some(Self {
            class: plugin.class.clone(),
            version: plugin.version.clone(),
            location: plugin.location.clone()?,
        })
    }
}

/// A configuration key, with fields named as in Kafka's `ConfigDef`. Only the name is required.
#[derive(Debug, Deserialize)]
pub(crate) struct DescribedKey {
    pub(crate) name: String,
    #[serde(default)]
    pub(crate) kind: String,
    #[serde(default)]
    pub(crate) required: bool,
    pub(crate) default: Option<String>,
    #[serde(default)]
    pub(crate) importance: String,
    pub(crate) documentation: Option<String>,
    pub(crate) group: Option<String>,
    pub(crate) order: Option<i32>,
    #[serde(default)]
    pub(crate) width: String,
    pub(crate) display_name: Option<String>,
    #[serde(default)]
    pub(crate) dependents: Vec<String>,
    #[serde(default)]
    pub(crate) internal: bool,
}

/// A plugin's validation result for one key.
#[derive(Debug, Deserialize)]
pub(crate) struct CheckedKey {
    pub(crate) name: String,
    /// The value for display, with secrets hidden.
    pub(crate) value: Option<String>,
    #[serde(default)]
    pub(crate) errors: Vec<String>,
    #[serde(default)]
    pub(crate) recommended_values: Vec<String>,
    pub(crate) visible: Option<bool>,
}

/// A source record as JSON, without schemas.
#[derive(Deserialize)]
pub(crate) struct PlainRecord {
    pub(crate) topic: String,
    #[serde(default)]
    pub(crate) key: serde_json::Value,
    #[serde(default)]
    pub(crate) value: serde_json::Value,
    /// Milliseconds since the epoch.
    pub(crate) timestamp: Option<i64>,
    pub(crate) source_partition: Option<OffsetMap>,
    pub(crate) source_offset: Option<OffsetMap>,
}

/// Omits the record's contents, to keep them out of logs and errors.
impl fmt::Debug for PlainRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PlainRecord")
            .field("topic", &self.topic)
            .finish_non_exhaustive()
    }
}

/// An exception that a plugin threw.
#[derive(Debug, Deserialize)]
pub(crate) struct Thrown {
    pub(crate) kind: ThrownKind,
    /// Whether the call must not be retried even if the cause is transient.
    #[serde(default)]
    pub(crate) fails_task: bool,
    /// Whether a converter's service is unavailable, so that the record must not be skipped.
    #[serde(default)]
    pub(crate) is_outage: bool,
    /// The exception and its causes, outermost first.
    #[serde(default)]
    pub(crate) causes: Vec<ThrownCause>,
    /// The stack trace, as the plugin's language prints it.
    pub(crate) stack: Option<String>,
    /// The configuration key that names the failed plugin. Set only in response to `start_stages`.
    pub(crate) key: Option<String>,
}

#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub(crate) enum ThrownKind {
    Retriable,
    Config,
    Data,
    External,
}

#[derive(Debug, Deserialize)]
pub(crate) struct ThrownCause {
    pub(crate) class: String,
    pub(crate) message: Option<String>,
    /// The source location where the exception was thrown.
    pub(crate) at: Option<String>,
}

pub(crate) fn partition((topic, partition): Partition) -> TopicPartition {
    TopicPartition {
        topic: topic.into(),
        partition,
    }
}

pub(crate) fn named(partition: &TopicPartition) -> Partition {
    (partition.topic.to_string(), partition.partition)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_debug_output_hides_config_and_record_values() {
        for (message, shown) in [
            (
                r#"{"type":"task_configs","configs":[{"password":"secret"}]}"#,
                "password",
            ),
            (
                r#"{"type":"records","records":[{"topic":"t","value":"secret"}]}"#,
                "topic",
            ),
        ] {
            let message: FromHost = serde_json::from_str(message).unwrap();
            let printed = format!("{message:?}");
            assert!(
                printed.contains(shown) && !printed.contains("secret"),
                "{printed}"
            );
        }
    }
}
