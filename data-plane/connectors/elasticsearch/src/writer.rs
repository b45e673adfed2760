//! Sends bulks concurrently from a background task, so writes continue while the sink task waits for records. The
//! buffer is bounded, and the sink task waits when it is full.

use std::collections::{HashSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::Instant;
use towpath_connect::{ConnectorError, Result};
use towpath_search_client::client::Client;
use towpath_search_client::config::Batching;

use crate::bulk::Bulk;
use crate::deliver::{Delivery, Policy};
use crate::stalls::Stalls;

/// State shared by the sink task and the sender task. It uses a std mutex, which is held briefly and never across an
/// await.
#[derive(Debug)]
struct Shared {
    state: Mutex<State>,
    /// Notified when there are entries to send.
    work: Notify,
    /// Notified when a bulk completes or fails.
    progress: Notify,
    limits: Batching,
}

#[derive(Debug, Default)]
struct State {
    /// The bulk that is still accepting entries.
    open: Option<Bulk>,
    /// Bulks that are ready to send, in order.
    full: VecDeque<Bulk>,
    /// The number of buffered entries and bytes, including those in flight.
    records: usize,
    bytes: usize,
    failure: FailureState,
}

#[derive(Debug, Default)]
enum FailureState {
    #[default]
    None,
    /// An error that has not been returned to the sink task yet.
    New(ConnectorError),
    Reported,
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The sink task's handle to the sender task. Dropping it aborts the sender.
#[derive(Debug)]
pub(crate) struct Writer {
    shared: Arc<Shared>,
    stalls: Arc<Stalls>,
    sending: JoinSet<()>,
}

impl Writer {
    pub(crate) fn start(client: Arc<Client>, policy: Policy, limits: Batching) -> Self {
        let shared = Arc::new(Shared {
            state: Mutex::default(),
            work: Notify::new(),
            progress: Notify::new(),
            limits,
        });
        let stalls = Arc::<Stalls>::default();

        let mut sending = JoinSet::new();
        let sender = Sender {
            shared: Arc::clone(&shared),
            client,
            policy: Arc::new(policy),
            stalls: Arc::clone(&stalls),
            in_flight: JoinSet::new(),
            ids: HashSet::new(),
        };
        sending.spawn(sender.run());

        Self {
            shared,
            stalls,
            sending,
        }
    }

    /// The errors that currently stall writes.
    pub(crate) fn stalls(&self) -> &Stalls {
        &self.stalls
    }

    /// The `Retriable` error for a wait that timed out. Its source is the oldest stall, if there is one.
    pub(crate) fn delay_error(&self, message: impl Into<String>) -> ConnectorError {
        let error = ConnectorError::retriable(message.into());
        match self.stalls.first() {
            Some(stall) => error.with_source(ConnectorError::external(stall)),
            None => error,
        }
    }

    /// Waits until the buffer has space for `count` more records, or until `deadline`. An empty buffer accepts any
    /// batch, even one that exceeds the limit.
    pub(crate) async fn wait_for_room(&self, count: usize, deadline: Instant) -> bool {
        let has_room = |state: &State| {
            let fits = state.records.saturating_add(count) <= self.shared.limits.buffered;
            state.records == 0 || (fits && state.bytes < self.shared.limits.buffered_bytes)
        };
        self.wait_until(has_room, deadline).await
    }

    /// Describes the buffer's usage and the setting that limits it.
    pub(crate) fn describe_usage(&self) -> String {
        let state = self.shared.state();
        let limits = &self.shared.limits;
        if state.bytes >= limits.buffered_bytes {
            let bytes = state.bytes;
            let most = limits.buffered_bytes;
            return format!("{bytes} bytes are buffered, and `max.buffered.bytes` is {most}");
        }
        let records = state.records;
        let most = limits.buffered;
        format!("{records} records are buffered, and `max.buffered.records` is {most}")
    }

    /// Sends all buffered entries and waits until they are written, or until `deadline`.
    pub(crate) async fn flush(&self, deadline: Instant) -> bool {
        {
            let mut state = self.shared.state();
            let open = state.open.take();
            state.full.extend(open);
        }
        self.shared.work.notify_one();
        self.wait_until(|state| state.records == 0, deadline).await
    }

    /// Returns `true` once the condition holds, or `false` at the deadline or after a failure.
    async fn wait_until(&self, condition: impl Fn(&State) -> bool, deadline: Instant) -> bool {
        loop {
            {
                let state = self.shared.state();
                if condition(&state) {
                    return true;
                }
                if !matches!(state.failure, FailureState::None) {
                    return false;
                }
            }
            if tokio::time::timeout_at(deadline, self.shared.progress.notified())
                .await
                .is_err()
            {
                return condition(&self.shared.state());
            }
        }
    }

    /// Checks whether the sender task has failed.
    ///
    /// # Errors
    /// The sender task's error on the first call after a failure, and a generic error on later calls.
    pub(crate) fn check(&self) -> Result<()> {
        let mut state = self.shared.state();
        match std::mem::replace(&mut state.failure, FailureState::Reported) {
            FailureState::None => {
                state.failure = FailureState::None;
                Ok(())
            }
            FailureState::New(error) => Err(error),
            FailureState::Reported => Err(ConnectorError::external(
                "an earlier write did not succeed; restart the task",
            )),
        }
    }

    /// Starts appending entries. The open bulk is not sent until the returned guard is dropped.
    pub(crate) fn fill(&self) -> Filling<'_> {
        let open = self.shared.state().open.take();
        Filling {
            shared: &self.shared,
            bulk: open,
            full: Vec::new(),
            records: 0,
            bytes: 0,
        }
    }

    /// Aborts the sender task, including in-flight requests.
    pub(crate) async fn stop(mut self) {
        self.sending.shutdown().await;
    }
}

/// A guard for appending entries. Dropping it hands them to the sender task.
#[derive(Debug)]
pub(crate) struct Filling<'a> {
    shared: &'a Shared,
    bulk: Option<Bulk>,
    full: Vec<Bulk>,
    records: usize,
    bytes: usize,
}

impl Filling<'_> {
    pub(crate) fn bulk(&mut self) -> &mut Bulk {
        self.bulk.get_or_insert_with(Bulk::new)
    }

    /// Accounts for the entry just appended and queues the bulk if it is full. The entry starts a new bulk if it does
    /// not fit, or if it must follow an earlier entry for the same document.
    pub(crate) fn appended(&mut self) {
        let limits = &self.shared.limits;
        let bulk = self.bulk.get_or_insert_with(Bulk::new);
        let Some(last) = bulk.operations.last() else {
            return;
        };
        self.records += 1;
        self.bytes += last.bytes();
        let is_too_large = bulk.operations.len() > 1 && bulk.body.len() > limits.bytes;
        let must_follow = last.ordered_id().is_some_and(|id| {
            let earlier = &bulk.operations[..bulk.operations.len() - 1];
            earlier.iter().any(|operation| operation.ordered_id() == Some(id))
        });
        if (is_too_large || must_follow)
            && let Some(next) = bulk.split_last()
        {
            self.full.push(std::mem::replace(bulk, next));
        }
        if bulk.operations.len() >= limits.records || bulk.body.len() >= limits.bytes {
            self.full.extend(self.bulk.take());
        }
    }
}

impl Drop for Filling<'_> {
    fn drop(&mut self) {
        let mut state = self.shared.state();
        state.open = self.bulk.take().filter(|bulk| !bulk.operations.is_empty());
        state.full.extend(self.full.drain(..));
        state.records += self.records;
        state.bytes += self.bytes;
        drop(state);
        self.shared.work.notify_one();
    }
}

/// The sender task. It starts bulk requests and collects their results until it is aborted.
struct Sender {
    shared: Arc<Shared>,
    client: Arc<Client>,
    policy: Arc<Policy>,
    stalls: Arc<Stalls>,
    in_flight: JoinSet<BulkResult>,
    /// The hashes of in-flight documents that must be written in order.
    ids: HashSet<u64>,
}

struct BulkResult {
    records: usize,
    bytes: usize,
    ids: Vec<u64>,
    outcome: Result<()>,
}

impl Sender {
    async fn run(mut self) {
        loop {
            let linger_until = self.start_bulks();
            let wake_at = linger_until.unwrap_or_else(|| Instant::now() + Duration::from_secs(3600));
            tokio::select! {
                Some(sent) = self.in_flight.join_next() => self.handle_result(sent),
                () = self.shared.work.notified() => {}
                () = tokio::time::sleep_until(wake_at), if linger_until.is_some() => {}
            }
        }
    }

    /// Starts as many bulks as possible. Returns the time at which the open bulk's linger period ends.
    fn start_bulks(&mut self) -> Option<Instant> {
        let shared = Arc::clone(&self.shared);
        let mut state = shared.state();
        if !matches!(state.failure, FailureState::None) {
            return None;
        }

        while self.in_flight.len() < shared.limits.in_flight {
            if state.full.is_empty()
                && state
                    .open
                    .as_ref()
                    .is_some_and(|bulk| bulk.opened_at + shared.limits.linger <= Instant::now())
            {
                let open = state.open.take();
                state.full.extend(open);
            }

            let Some(next) = state.full.front() else {
                return state
                    .open
                    .as_ref()
                    .map(|bulk| bulk.opened_at + shared.limits.linger);
            };
            // An earlier write to the same document is in flight, and this one must not overtake it.
            if next.ordered_ids().any(|id| self.ids.contains(&id)) {
                return None;
            }
            let next = state.full.pop_front();
            self.in_flight_push(next);
        }
        None
    }

    fn in_flight_push(&mut self, bulk: Option<Bulk>) {
        let Some(bulk) = bulk else { return };
        let ids: Vec<u64> = bulk.ordered_ids().collect();
        self.ids.extend(&ids);
        let records = bulk.operations.len();
        let bytes = bulk.bytes();
        let client = Arc::clone(&self.client);
        let policy = Arc::clone(&self.policy);
        let stall = self.stalls.for_bulk();
        self.in_flight.spawn(async move {
            let outcome = Delivery::new(&client, &policy, stall).run(bulk).await;
            BulkResult {
                records,
                bytes,
                ids,
                outcome,
            }
        });
    }

    fn handle_result(&mut self, sent: Result<BulkResult, tokio::task::JoinError>) {
        let mut state = self.shared.state();
        let outcome = match sent {
            Ok(sent) => {
                for id in &sent.ids {
                    self.ids.remove(id);
                }
                state.records = state.records.saturating_sub(sent.records);
                state.bytes = state.bytes.saturating_sub(sent.bytes);
                sent.outcome
            }
            Err(cause) => Err(ConnectorError::bug("sending a bulk ended unexpectedly").with_source(cause)),
        };
        if let Err(error) = outcome
            && matches!(state.failure, FailureState::None)
        {
            state.failure = FailureState::New(error);
        }
        drop(state);
        self.shared.progress.notify_one();
    }
}
