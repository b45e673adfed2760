//! The health verdict and the readiness of a connector.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use towpath_wire::v1;

/// The state that clients display for a [`StartingUnit`].
pub const STARTING: &str = "STARTING";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ConnectorHealth {
    pub name: String,
    pub verdict: Verdict,
    /// The most severe first. A healthy connector can have notices.
    pub reasons: Vec<HealthReason>,
    /// A worker of the connector has not reported on its current configuration, so reasons may be missing.
    pub is_partial: bool,
    /// The instance and the tasks that a worker is starting. Their status is UNASSIGNED or missing, as in Kafka Connect.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub starting: Vec<StartingUnit>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct StartingUnit {
    /// `null` for the connector instance.
    pub task: Option<u32>,
    /// The address of the worker, as in a status.
    pub worker_id: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum Verdict {
    Healthy,
    Degraded,
    Failing,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum Severity {
    Notice,
    Degraded,
    Failing,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct HealthReason {
    /// The kind of problem, such as `missing-input`. Later releases may add codes.
    pub code: String,
    /// A notice does not affect the verdict.
    pub severity: Severity,
    /// What is wrong.
    pub message: String,
    /// What to do. Empty if `message` already says so.
    pub fix: String,
    /// The configuration key that the reason is about.
    pub key: Option<String>,
    /// The affected tasks. Empty if the reason concerns the whole connector.
    pub tasks: Vec<u32>,
    /// When the problem was first observed, in milliseconds since the epoch.
    pub since_ms: Option<i64>,
}

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AcknowledgeLoss {
    /// The tables of a source, or the topics of a sink. Empty means all.
    #[serde(default)]
    pub inputs: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct LossAcknowledged {
    /// The number of losses that were cleared, counted per cause and table or partition.
    pub acknowledged: u64,
}

/// A connector is ready if its status is as intended, `is_current` is true, and no task is pending.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ConnectorReadiness {
    pub name: String,
    /// False while the status still describes the tasks of an earlier configuration.
    pub is_current: bool,
    /// The tasks that are not ready, by task ID.
    pub pending: Vec<PendingTask>,
    /// Always false.
    pub is_partial: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct PendingTask {
    pub task: u32,
    /// What the task is doing, such as `waiting for its partitions`.
    pub activity: String,
}

impl From<v1::ConnectorReadiness> for ConnectorReadiness {
    fn from(readiness: v1::ConnectorReadiness) -> Self {
        let pending = |v1::PendingTask { task, activity }| PendingTask { task, activity };
        Self {
            name: readiness.name,
            is_current: readiness.is_current,
            pending: readiness.pending.into_iter().map(pending).collect(),
            is_partial: readiness.is_partial,
        }
    }
}

impl Verdict {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Degraded => "degraded",
            Self::Failing => "failing",
        }
    }
}

impl From<v1::ConnectorHealth> for ConnectorHealth {
    fn from(health: v1::ConnectorHealth) -> Self {
        let verdict = match health.verdict() {
            v1::Verdict::Healthy => Verdict::Healthy,
            // Treat an unknown value from a later release as degraded, so that it does not read as healthy.
            v1::Verdict::Degraded | v1::Verdict::Unspecified => Verdict::Degraded,
            v1::Verdict::Failing => Verdict::Failing,
        };
        let unit = |unit: v1::StartingUnit| StartingUnit {
            task: unit.task,
            worker_id: unit.worker_id,
        };
        Self {
            name: health.name,
            verdict,
            starting: health.starting.into_iter().map(unit).collect(),
            reasons: health.reasons.into_iter().map(Into::into).collect(),
            is_partial: health.is_partial,
        }
    }
}

impl From<v1::HealthReason> for HealthReason {
    fn from(reason: v1::HealthReason) -> Self {
        let severity = match reason.severity() {
            v1::Severity::Notice => Severity::Notice,
            v1::Severity::Degraded | v1::Severity::Unspecified => Severity::Degraded,
            v1::Severity::Failing => Severity::Failing,
        };
        Self {
            code: reason.code,
            severity,
            message: reason.message,
            fix: reason.fix,
            key: reason.key,
            tasks: reason.tasks,
            since_ms: reason.since_ms,
        }
    }
}
