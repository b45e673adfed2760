//! Connector and worker events.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use towpath_wire::v1;

use crate::iso;

/// The kind of the event that follows `DELETED` if the connector leaves a replication slot behind.
pub const SLOT_RETAINED: &str = "SLOT_RETAINED";
/// The kind of the event that lists what else a deleted connector of an ordered copy has left behind.
pub const COPY_RETAINED: &str = "COPY_RETAINED";

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct EventList {
    pub events: Vec<Event>,
    /// The cursor to pass as `after` in the next request, to get newer events.
    pub after: u64,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Event {
    pub number: u64,
    /// For a repeated event, the time of the latest occurrence.
    #[schemars(extend("format" = "date-time"))]
    pub time: Option<String>,
    /// For example `CREATED`, `CHANGED`, `FAILED` or `WORKER_LOST`.
    pub kind: String,
    /// `null` for a worker event.
    pub connector: Option<String>,
    /// Empty if the event concerns the connector itself.
    pub tasks: Vec<u32>,
    pub worker: Option<String>,
    /// For a move, the worker that ran the unit before.
    pub from_worker: Option<String>,
    pub reason: Option<String>,
    /// The client that requested the change. `null` if the cluster triggered the event.
    pub by: Option<Caller>,
    /// For a configuration change, the keys that changed. Values that may be secrets are `[hidden]`.
    pub changes: Vec<KeyChange>,
    /// How many more keys have changed than are listed.
    pub more_changes: u32,
    pub times: u32,
    /// The time of the first occurrence. Set only if `times` is greater than 1.
    #[schemars(extend("format" = "date-time"))]
    pub first_time: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct Caller {
    /// Verified only if the cluster has an access file.
    pub user: Option<String>,
    /// For example `kcctl/0.1.0`.
    pub client: Option<String>,
    pub address: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct KeyChange {
    pub key: String,
    /// `null` if the key was added.
    pub before: Option<String>,
    /// `null` if the key was removed.
    pub after: Option<String>,
}

impl From<v1::Event> for Event {
    fn from(event: v1::Event) -> Self {
        Self {
            number: event.number,
            time: iso(event.time_ms),
            kind: event.kind,
            connector: event.connector,
            tasks: event.tasks,
            worker: event.worker,
            from_worker: event.from_worker,
            reason: event.reason,
            by: event.by.map(Into::into),
            changes: event.changes.into_iter().map(Into::into).collect(),
            more_changes: event.more_changes,
            times: event.times,
            first_time: event.first_time_ms.and_then(iso),
        }
    }
}

impl From<v1::KeyChange> for KeyChange {
    fn from(change: v1::KeyChange) -> Self {
        Self {
            key: change.key,
            before: change.before,
            after: change.after,
        }
    }
}

impl From<v1::Caller> for Caller {
    fn from(by: v1::Caller) -> Self {
        Self {
            user: by.user,
            client: by.client,
            address: by.address,
        }
    }
}
