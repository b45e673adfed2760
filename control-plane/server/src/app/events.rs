//! Events: what happened to connectors and workers, and who requested it. The state machine stores them. This module
//! queries them, and supplies what the state machine cannot know: the time, the caller, and the configuration values
//! that are safe to show.

mod difference;

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use towpath_raft::Reads as _;
use towpath_state::{Caller, ClusterState, Event, KeyChange};
use towpath_types::{ConnectorName, TaskNumber};
use towpath_wire::v1;

use super::App;
use crate::clock::now_ms;
use crate::error::ApiError;

pub(super) use difference::{described_keys, difference};

/// The maximum time that a request waits for an event.
const MAX_WAIT: Duration = Duration::from_secs(30);
/// How often a waiting request polls for new events. It only reads the last event number.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

impl App {
    /// Lists the matching events, waiting for one if the query asks for that. A connector's events remain after it is
    /// deleted.
    pub(crate) async fn events(
        &self,
        query: &v1::ListEventsRequest,
    ) -> Result<v1::ListEventsResponse, ApiError> {
        let deadline = Instant::now() + Duration::from_millis(query.wait_ms.into()).min(MAX_WAIT);
        loop {
            let listed = self.listed(query).await?;
            if !listed.events.is_empty() || Instant::now() >= deadline || self.node.stop.is_cancelled() {
                return Ok(listed);
            }
            while self.node.store.read_local(ClusterState::last_event) <= listed.last
                && Instant::now() < deadline
            {
                self.leader_only()?;
                tokio::select! {
                    () = tokio::time::sleep(POLL_INTERVAL) => {}
                    () = self.node.stop.cancelled() => return Ok(listed),
                }
            }
        }
    }

    async fn listed(&self, query: &v1::ListEventsRequest) -> Result<v1::ListEventsResponse, ApiError> {
        let unknown = || ApiError::ConnectorNotFound(query.connector.clone());
        let (events, last) = if query.connector.is_empty() {
            self.read(|state| (state.events(), state.last_event())).await?
        } else {
            let name = ConnectorName::new(&query.connector).map_err(|_| unknown())?;
            let found = self.read(|state| {
                let events = state.events_of(&name);
                let is_known = !events.is_empty() || state.connector(name.as_str()).is_some();
                is_known.then(|| (events, state.last_event()))
            });
            found.await?.ok_or_else(unknown)?
        };

        let since = query.max_age_ms.map_or(0, |age| now_ms().saturating_sub(age));
        let task = query.task.map(TaskNumber);
        let is_wanted = |event: &&Arc<Event>| {
            event.number > query.after
                && event.at_ms >= since
                && event.connector.as_ref().map_or_else(
                    || self.permit.may_view_cluster(),
                    |name| self.permit.may_view(name.as_str()),
                )
                && task.is_none_or(|task| event.tasks.binary_search(&task).is_ok())
        };

        Ok(v1::ListEventsResponse {
            events: events.iter().filter(is_wanted).map(|event| wire(event)).collect(),
            last,
        })
    }
}

fn wire(event: &Event) -> v1::Event {
    let text = |text: &Option<Arc<str>>| text.as_deref().map(str::to_owned);
    v1::Event {
        number: event.number,
        kind: event.kind_name().to_owned(),
        time_ms: signed(event.at_ms),
        connector: event.connector.as_ref().map(|name| name.as_str().to_owned()),
        tasks: event.tasks.iter().map(|task| task.get()).collect(),
        worker: text(&event.worker),
        from_worker: text(&event.from_worker),
        reason: text(&event.reason),
        by: event.by.as_deref().map(wire_caller),
        changes: event.changes.iter().map(wire_change).collect(),
        more_changes: event.more_changes,
        times: event.repeated.map_or(1, |repeated| repeated.times),
        first_time_ms: event.repeated.map(|repeated| signed(repeated.first_ms)),
    }
}

fn wire_change(change: &KeyChange) -> v1::KeyChange {
    v1::KeyChange {
        key: change.key.clone(),
        before: change.before.clone(),
        after: change.after.clone(),
    }
}

pub(super) fn wire_caller(by: &Caller) -> v1::Caller {
    v1::Caller {
        user: by.user.clone(),
        client: by.client.clone(),
        address: by.address.clone(),
    }
}

pub(super) fn signed(ms: u64) -> i64 {
    i64::try_from(ms).unwrap_or(i64::MAX)
}
