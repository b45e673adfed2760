//! The settings that apply only to a distributed worker.

use std::net::SocketAddr;

use towpath_connect::{ConfigMap, ParsedConfig};
use towpath_kafka_api::NewTopic;

use super::{WorkerConfigError, keys};

/// The `offset.storage.*` keys that are not Kafka topic settings.
const NON_TOPIC_KEYS: [&str; 4] = ["topic", "partitions", "replication.factor", "file.filename"];
const CLEANUP_POLICY: &str = "cleanup.policy";

/// `exactly.once.source.support`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExactlyOnceSource {
    Disabled,
    /// Like `Disabled`, except that altering or resetting offsets fences the tasks and uses a transaction, as with
    /// `Enabled`.
    Preparing,
    Enabled,
}

/// The settings for storing source offsets in Kafka topics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetsInKafka {
    pub support: ExactlyOnceSource,
    /// `group.id`, which is the prefix of transactional ids.
    pub group_id: String,
    /// `offset.storage.*`: the offsets topic that all connectors share. Always set unless `support` is `Disabled`.
    /// Per-connector offsets topics are created with the same settings.
    pub topic: Option<NewTopic>,
}

impl OffsetsInKafka {
    /// Returns a task's transactional id, which stays the same for as long as the task exists.
    pub fn transactional_id(&self, connector: &str, task: u32) -> String {
        format!("{}-{connector}-{task}", self.group_id)
    }

    /// Returns a connector's offsets topics: its own `offsets.storage.topic` first, then the worker's.
    pub fn topics(&self, connector_config: &ConfigMap) -> Vec<NewTopic> {
        let own = connector_config
            .get("offsets.storage.topic")
            .map(str::trim)
            .filter(|name| !name.is_empty());
        let mut topics: Vec<NewTopic> = own.map(|name| self.topic_named(name)).into_iter().collect();
        topics.extend(
            self.topic
                .clone()
                .filter(|topic| own != Some(topic.name.as_str())),
        );
        topics
    }

    /// Returns an offsets topic with this name and the settings of the worker's offsets topic.
    pub fn topic_named(&self, name: &str) -> NewTopic {
        let model = self.topic.clone().unwrap_or(NewTopic {
            name: String::new(),
            partitions: -1,
            replication_factor: -1,
            configs: ConfigMap::new(),
        });
        NewTopic {
            name: name.to_owned(),
            ..model
        }
    }
}

/// `lease.lost.policy`: what a worker does with at-least-once source tasks when its control plane lease expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseLost {
    /// The tasks stop, because another worker may be running them by now.
    Stop,
    /// The tasks keep running, which risks duplicates but avoids a pause.
    Continue,
}

/// The settings that apply only to a distributed worker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterSettings {
    pub group_id: String,
    pub exactly_once_source: ExactlyOnceSource,
    /// The topic with the source offsets, for exactly-once sources and migrations.
    pub offsets_topic: Option<NewTopic>,
    pub control_plane_endpoints: Vec<String>,
    /// The configured worker id. If `None`, the advertised address is used.
    pub worker_id: Option<String>,
    /// The address of the metrics and health endpoints. `None` disables them.
    pub admin_listener: Option<SocketAddr>,
    pub lease_lost: LeaseLost,
    /// `status.failed.after.ms`, if it is enabled.
    pub failed_after_ms: Option<u64>,
}

impl ClusterSettings {
    pub fn offsets_in_kafka(&self) -> OffsetsInKafka {
        OffsetsInKafka {
            support: self.exactly_once_source,
            group_id: self.group_id.clone(),
            topic: self.offsets_topic.clone(),
        }
    }
}

/// # Errors
/// When a key that another setting requires is missing.
pub(super) fn settings_from(
    parsed: &ParsedConfig,
    file: &ConfigMap,
) -> Result<ClusterSettings, WorkerConfigError> {
    let is = |key: &str, word: &str| parsed.string(key).eq_ignore_ascii_case(word);
    let exactly_once = "exactly.once.source.support";
    let exactly_once_source = if is(exactly_once, "enabled") {
        ExactlyOnceSource::Enabled
    } else if is(exactly_once, "preparing") {
        ExactlyOnceSource::Preparing
    } else {
        ExactlyOnceSource::Disabled
    };

    let offsets_topic = offsets_topic(parsed, file);
    if exactly_once_source != ExactlyOnceSource::Disabled && offsets_topic.is_none() {
        return Err(WorkerConfigError::OffsetsTopic);
    }

    Ok(ClusterSettings {
        group_id: parsed.string(keys::GROUP_ID).to_owned(),
        exactly_once_source,
        offsets_topic,
        control_plane_endpoints: parsed.list("control.plane.endpoints").to_vec(),
        worker_id: parsed.optional_string("worker.id").map(str::to_owned),
        admin_listener: keys::listen_address(parsed.string("worker.admin.listener")),
        failed_after_ms: parsed
            .optional_long(keys::FAILED_AFTER)
            .and_then(|ms| u64::try_from(ms).ok()),
        lease_lost: if is("lease.lost.policy", "continue") {
            LeaseLost::Continue
        } else {
            LeaseLost::Stop
        },
    })
}

/// Returns the `offset.storage.topic` with its settings, or `None` if the key is not set.
fn offsets_topic(parsed: &ParsedConfig, file: &ConfigMap) -> Option<NewTopic> {
    let name = parsed.optional_string(keys::OFFSETS_TOPIC)?;
    let number = |key| parsed.optional_long(key).and_then(|n| i32::try_from(n).ok());
    let mut configs = file.with_prefix(keys::OFFSETS_PREFIX);
    for key in NON_TOPIC_KEYS {
        configs.remove(key);
    }
    if configs.remove(CLEANUP_POLICY).is_some() {
        let key = format!("{}{CLEANUP_POLICY}", keys::OFFSETS_PREFIX);
        tracing::warn!(key, "is ignored: the topic has to be compacted");
    }
    Some(NewTopic {
        name: name.to_owned(),
        partitions: number(keys::OFFSETS_PARTITIONS).unwrap_or(-1),
        replication_factor: number(keys::OFFSETS_REPLICATION).unwrap_or(-1),
        configs,
    })
}
