//! The event log: what happened to connectors and workers, and who requested it. Events are derived while the Raft log
//! is applied, and nothing else depends on them.
//!
//! Retention has two limits: events per connector and total bytes. Half of each is reserved for user actions, so a
//! burst of failures cannot evict them. The oldest events are evicted first, whether or not their connector still
//! exists.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use towpath_types::{ConnectorName, Revision, TaskNumber};

use crate::ClusterState;

/// The maximum number of events kept per connector. The same limit applies to all worker events together.
pub const MAX_EVENTS_PER_CONNECTOR: usize = 100;

/// The maximum total size of all events, approximating their size in memory and in a snapshot.
pub const MAX_EVENT_BYTES: usize = 4 * 1024 * 1024;

/// Identical events for tasks of one connector are merged if they occur within this window.
const MERGE_WINDOW_MS: u64 = 10_000;
/// The maximum number of tasks in one merged event, which bounds its size.
const MAX_TASKS: usize = 100;
/// The estimated size of an event without its strings.
const EVENT_OVERHEAD_BYTES: usize = 200;

/// When a change was proposed, and by whom. A change without an origin produces no events.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// Milliseconds since the Unix epoch, by the clock of the node that proposed the change.
    pub at_ms: u64,
    /// The caller who requested the change. `None` for changes that the cluster issues automatically.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<Arc<Caller>>,
}

/// An event that the proposer describes, because it cannot be derived from the change. Its kind is a string, so adding
/// a kind needs no new variant of [`EventKind`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Notice {
    /// The kind that the API shows, such as `RUN_STARTED`.
    pub kind: String,
    /// `None` for a worker event.
    pub connector: Option<ConnectorName>,
    pub tasks: Vec<TaskNumber>,
    pub worker: Option<Arc<str>>,
    pub from_worker: Option<Arc<str>>,
    pub reason: Option<String>,
}

impl Notice {
    pub fn for_connector(kind: &str, connector: &ConnectorName, reason: String) -> Self {
        Self {
            kind: kind.to_owned(),
            connector: Some(connector.clone()),
            reason: Some(reason),
            ..Self::default()
        }
    }
}

/// The client that made a request, according to the request itself. The values are not verified.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Caller {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The client's name and version, such as `kcctl/0.1.0`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client: Option<String>,
    /// The client's address, without the port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
}

/// The difference between two configurations. The proposer must mask secrets, because the state does not know which
/// keys hold them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Difference {
    /// The revision of the configuration that the difference was computed against.
    pub from: Revision,
    pub changes: Vec<KeyChange>,
    /// The number of changed keys omitted from `changes`.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub more: u32,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyChange {
    pub key: String,
    /// The old value. `None` if the key was added.
    pub before: Option<String>,
    /// The new value. `None` if the key was removed.
    pub after: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum EventKind {
    Created,
    /// The configuration was resubmitted, possibly unchanged.
    Changed,
    Deleted,
    Paused,
    Resumed,
    Stopped,
    Restarted,
    OffsetsAltered,
    OffsetsReset,
    /// A unit started for the first time, or on the same worker as before.
    Started,
    /// A unit started on a different worker than before.
    Moved,
    Failed,
    /// A new worker process has registered.
    WorkerJoined,
    /// A worker shut down gracefully.
    WorkerLeft,
    /// A worker's process died, or its lease expired.
    WorkerLost,
    WorkerDraining,
    WorkerUndrained,
}

impl EventKind {
    /// Returns the name, which is the same as the serialized form.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Created => "CREATED",
            Self::Changed => "CHANGED",
            Self::Deleted => "DELETED",
            Self::Paused => "PAUSED",
            Self::Resumed => "RESUMED",
            Self::Stopped => "STOPPED",
            Self::Restarted => "RESTARTED",
            Self::OffsetsAltered => "OFFSETS_ALTERED",
            Self::OffsetsReset => "OFFSETS_RESET",
            Self::Started => "STARTED",
            Self::Moved => "MOVED",
            Self::Failed => "FAILED",
            Self::WorkerJoined => "WORKER_JOINED",
            Self::WorkerLeft => "WORKER_LEFT",
            Self::WorkerLost => "WORKER_LOST",
            Self::WorkerDraining => "WORKER_DRAINING",
            Self::WorkerUndrained => "WORKER_UNDRAINED",
        }
    }

    /// Whether this kind of event is a user action, as opposed to one that the cluster triggers.
    fn is_user_action(self) -> bool {
        match self {
            Self::Created
            | Self::Changed
            | Self::Deleted
            | Self::Paused
            | Self::Resumed
            | Self::Stopped
            | Self::Restarted
            | Self::OffsetsAltered
            | Self::OffsetsReset
            | Self::WorkerDraining
            | Self::WorkerUndrained => true,
            Self::Started
            | Self::Moved
            | Self::Failed
            | Self::WorkerJoined
            | Self::WorkerLeft
            | Self::WorkerLost => false,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// A strictly increasing sequence number. A repeated event gets a new number.
    pub number: u64,
    /// For a [`Notice`] this is `Changed`. See [`Event::kind_name`].
    pub kind: EventKind,
    /// The kind of a [`Notice`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub notice: Option<Arc<str>>,
    /// Milliseconds since the Unix epoch. For a repeated event, the time of the latest occurrence.
    pub at_ms: u64,
    /// The connector that the event concerns. `None` for a worker event.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub connector: Option<ConnectorName>,
    /// Task numbers in ascending order. Empty for an event about the connector itself.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tasks: Vec<TaskNumber>,
    /// The worker that the event concerns, identified by its `worker_id` in the status API (usually `host:port`).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub worker: Option<Arc<str>>,
    /// The worker on which the connector instance or task ran before. Set only for a `Moved` event.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from_worker: Option<Arc<str>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<Arc<str>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<Arc<Caller>>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub changes: Vec<KeyChange>,
    /// The number of changed keys omitted from `changes`.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub more_changes: u32,
    /// How often the event occurred, and when it first did. `None` if it occurred only once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repeated: Option<Repeated>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Repeated {
    pub times: u32,
    pub first_ms: u64,
}

fn is_zero(count: &u32) -> bool {
    *count == 0
}

impl Event {
    pub(crate) fn new(kind: EventKind, at_ms: u64) -> Self {
        Self {
            number: 0,
            kind,
            notice: None,
            at_ms,
            connector: None,
            tasks: Vec::new(),
            worker: None,
            from_worker: None,
            reason: None,
            by: None,
            changes: Vec::new(),
            more_changes: 0,
            repeated: None,
        }
    }

    /// Returns the kind that the API shows.
    pub fn kind_name(&self) -> &str {
        self.notice.as_deref().unwrap_or(self.kind.as_str())
    }

    fn is_user_action(&self) -> bool {
        match self.notice {
            Some(_) => self.by.is_some(),
            None => self.kind.is_user_action(),
        }
    }

    fn bytes(&self) -> usize {
        let caller = |by: &Arc<Caller>| [&by.user, &by.client, &by.address].map(text_bytes).iter().sum();
        let changes = self.changes.iter();
        let changes = changes.map(|one| {
            EVENT_OVERHEAD_BYTES / 4 + one.key.len() + text_bytes(&one.before) + text_bytes(&one.after)
        });
        EVENT_OVERHEAD_BYTES
            + self.tasks.len() * size_of::<TaskNumber>()
            + self.connector.as_ref().map_or(0, |name| name.as_str().len())
            + [&self.worker, &self.from_worker, &self.reason]
                .map(text_bytes)
                .iter()
                .sum::<usize>()
            + self.by.as_ref().map_or(0, caller)
            + changes.sum::<usize>()
    }

    fn is_alike(&self, other: &Self) -> bool {
        self.kind == other.kind
            && self.notice == other.notice
            && self.worker == other.worker
            && self.from_worker == other.from_worker
            && self.tasks.is_empty() == other.tasks.is_empty()
    }

    /// Whether this event repeats the `earlier` action by the same caller.
    fn repeats_action(&self, earlier: &Self) -> bool {
        self.is_alike(earlier)
            && self.tasks == earlier.tasks
            && self.by == earlier.by
            && self.reason == earlier.reason
            && self.changes.is_empty()
            && earlier.changes.is_empty()
    }

    /// Returns how this event, which concerns at most one unit, can be merged with an earlier one.
    fn follows(&self, earlier: &Self) -> Option<Follows> {
        if !self.is_alike(earlier) {
            return None;
        }
        let is_same_reason = self.reason == earlier.reason;
        let is_known = self
            .tasks
            .iter()
            .all(|task| earlier.tasks.binary_search(task).is_ok());
        if is_known && (is_same_reason || earlier.tasks.len() <= 1) {
            // Messages often contain a time or an offset, so treat a different reason as a repeat and keep the latest.
            return Some(Follows::Again);
        }
        let is_close = self.at_ms.saturating_sub(earlier.at_ms) <= MERGE_WINDOW_MS;
        let joins = !is_known && is_same_reason && is_close && earlier.tasks.len() < MAX_TASKS;
        joins.then_some(Follows::Joins)
    }

    /// Merges an earlier event into this one, which replaces it.
    fn absorb(&mut self, earlier: &Self, how: Follows) {
        let (times, first_ms) = earlier
            .repeated
            .map_or((1, earlier.at_ms), |repeated| (repeated.times, repeated.first_ms));
        self.repeated = match how {
            Follows::Again => Some(Repeated {
                times: times.saturating_add(1),
                first_ms,
            }),
            Follows::Joins => earlier.repeated,
        };
        self.tasks.extend(&earlier.tasks);
        self.tasks.sort_unstable();
        self.tasks.dedup();
    }
}

fn text_bytes(text: &Option<impl AsRef<str>>) -> usize {
    text.as_ref().map_or(0, |text| text.as_ref().len())
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Follows {
    Again,
    /// The same thing happened to another task shortly afterwards.
    Joins,
}

/// The event log. Only the events are persisted; the indexes are rebuilt from them.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Events {
    user_actions: Lane,
    automatic: Lane,
}

/// One half of the event log: either user actions or automatic events.
#[derive(Debug, Clone, Default, PartialEq)]
struct Lane {
    /// Events by number. They are in an `Arc` because the state is cloned for each snapshot.
    events: BTreeMap<u64, Arc<Event>>,
    /// The event numbers of each connector, in ascending order. The key `None` holds worker events.
    by_connector: BTreeMap<Option<ConnectorName>, VecDeque<u64>>,
    bytes: usize,
}

impl Events {
    pub(crate) fn is_empty(&self) -> bool {
        self.last() == 0
    }

    /// Returns the number of the newest event, or 0 if there is none.
    pub(crate) fn last(&self) -> u64 {
        self.user_actions.last().max(self.automatic.last())
    }

    pub(crate) fn add(&mut self, mut event: Event) {
        event.number = self.last() + 1;
        // Do not merge across a user action: after one, a repeated event is reported separately.
        let asked_last = self.user_actions.newest_of(&event.connector);
        let lane = self.lane(&event);
        let earlier = if event.is_user_action() {
            let newest = asked_last.and_then(|number| lane.events.get(&number));
            newest
                .filter(|earlier| event.repeats_action(earlier))
                .map(|earlier| (earlier.number, Follows::Again))
        } else {
            lane.followed_by(&event, asked_last.unwrap_or_default())
        };
        if let Some((number, how)) = earlier
            && let Some(earlier) = lane.take(number)
        {
            event.absorb(&earlier, how);
        }
        lane.put(event);
    }

    fn lane(&mut self, event: &Event) -> &mut Lane {
        if event.is_user_action() {
            &mut self.user_actions
        } else {
            &mut self.automatic
        }
    }

    /// Returns all events, ordered by number.
    pub(crate) fn all(&self) -> Vec<&Arc<Event>> {
        in_order(
            self.user_actions
                .events
                .values()
                .chain(self.automatic.events.values()),
        )
    }

    /// Returns the events of one connector, ordered by number.
    pub(crate) fn for_connector(&self, connector: &ConnectorName) -> Vec<&Arc<Event>> {
        let connector = Some(connector.clone());
        in_order(
            [&self.user_actions, &self.automatic]
                .into_iter()
                .flat_map(|lane| {
                    let numbers = lane.by_connector.get(&connector).into_iter().flatten();
                    numbers.filter_map(|number| lane.events.get(number))
                }),
        )
    }
}

fn in_order<'a>(events: impl Iterator<Item = &'a Arc<Event>>) -> Vec<&'a Arc<Event>> {
    let mut events: Vec<_> = events.collect();
    events.sort_unstable_by_key(|event| event.number);
    events
}

impl Lane {
    fn last(&self) -> u64 {
        self.events.last_key_value().map_or(0, |(number, _)| *number)
    }

    fn newest_of(&self, connector: &Option<ConnectorName>) -> Option<u64> {
        self.by_connector.get(connector)?.back().copied()
    }

    /// Finds the connector's newest event after number `since` with which `event` can be merged.
    fn followed_by(&self, event: &Event, since: u64) -> Option<(u64, Follows)> {
        let own = self.by_connector.get(&event.connector)?.iter().rev();
        own.take_while(|number| **number > since)
            .find_map(|number| Some((*number, event.follows(self.events.get(number)?)?)))
    }

    fn put(&mut self, event: Event) {
        self.bytes += event.bytes();
        let own = self.by_connector.entry(event.connector.clone()).or_default();
        own.push_back(event.number);
        let surplus = (own.len() > MAX_EVENTS_PER_CONNECTOR / 2).then(|| own.front().copied());
        self.events.insert(event.number, Arc::new(event));
        if let Some(oldest) = surplus.flatten() {
            self.take(oldest);
        }
        while self.bytes > MAX_EVENT_BYTES / 2
            && let Some((&oldest, _)) = self.events.first_key_value()
        {
            self.take(oldest);
        }
    }

    fn take(&mut self, number: u64) -> Option<Arc<Event>> {
        let event = self.events.remove(&number)?;
        self.bytes -= event.bytes();
        if let Some(own) = self.by_connector.get_mut(&event.connector) {
            own.retain(|known| *known != number);
            if own.is_empty() {
                self.by_connector.remove(&event.connector);
            }
        }
        Some(event)
    }
}

impl Serialize for Events {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.all())
    }
}

impl<'de> Deserialize<'de> for Events {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut events = Self::default();
        for event in Vec::<Event>::deserialize(deserializer)? {
            events.lane(&event).put(event);
        }
        Ok(events)
    }
}

impl ClusterState {
    /// Returns all events, oldest first.
    pub fn events(&self) -> Vec<Arc<Event>> {
        self.tables.events.all().into_iter().cloned().collect()
    }

    /// Returns the events of a connector, oldest first. The connector may have been deleted.
    pub fn events_of(&self, connector: &ConnectorName) -> Vec<Arc<Event>> {
        self.tables
            .events
            .for_connector(connector)
            .into_iter()
            .cloned()
            .collect()
    }

    /// Returns the number of the newest event, or 0 if there is none. It can increase without a new revision.
    pub fn last_event(&self) -> u64 {
        self.tables.events.last()
    }
}
