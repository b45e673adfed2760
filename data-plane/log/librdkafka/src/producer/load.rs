//! Adapts a producer to the load that its requests put on a replicated cluster.
//!
//! librdkafka sends one partition per request (its issue 1700), and a broker serves the requests of a connection in
//! turn, each waiting for replication. Keyed records for many partitions would therefore queue for seconds, and keep the
//! brokers busy with tiny requests. So the [`meter`] measures the requests, and under load
//!
//! - records are held and sent in [`rounds`], which makes the requests fewer and fuller;
//! - the partitions are [`spread`] over several clients, whose requests wait for replication together.
//!
//! A client also visits all of its partitions for each request, so many topics are spread even without replicas.
//!
//! This module can be deleted when librdkafka sends several partitions per request.

mod meter;
mod rounds;
mod spread;

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

use rdkafka::ClientConfig;
use tokio::sync::Notify;
use tokio::task::JoinSet;

use super::Shared;
use super::limits::{self, BatchLimits};
use crate::native::RequestObserver;
use meter::{ClientMeter, Totals};
pub(super) use rounds::Allowance;
use rounds::Rounds;
pub(super) use spread::{Route, Spreading};

/// The shortest `delivery.timeout.ms` at which records may wait for a round. With a shorter timeout, the wait could
/// make records expire.
const LEAST_TIMEOUT: Duration = Duration::from_secs(5);
/// The size from which a request counts as full. Its cost to the brokers then comes mainly from its bytes, so waiting
/// for more records is not worthwhile.
const FULL_REQUEST_BYTES: usize = 128 << 10;

#[derive(Debug)]
pub(super) struct Load {
    /// Whether requests wait for replicas, and the producer may have several clients.
    is_measured: bool,
    /// Whether the user has left the linger time to Towpath.
    may_hold: bool,
    /// The number of brokers, or 0 until a topic is described.
    brokers: AtomicUsize,
    /// Whether a topic has several replicas.
    is_replicated: AtomicBool,
    /// Notifies the current waiters whenever a record has to wait for a round.
    record_held: Notify,
    /// Whether new records wait for the next round. Changed only under the lock of `state`.
    is_holding: AtomicBool,
    holding_began: Notify,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    totals: Totals,
    rounds: Rounds,
    /// Limits the records of quiet lanes that do not wait for a round.
    exemptions: Allowance,
}

impl Load {
    pub(super) fn new(config: &ClientConfig, limits: &BatchLimits) -> Self {
        let now = Instant::now();
        let is_measured = limits::waits_for_replicas(config) && config.get("transactional.id").is_none();
        Self {
            is_measured,
            may_hold: is_measured
                && config.get("linger.ms").is_none()
                && limits.timeout.is_none_or(|timeout| timeout >= LEAST_TIMEOUT),
            brokers: AtomicUsize::new(0),
            is_replicated: AtomicBool::new(false),
            record_held: Notify::new(),
            is_holding: AtomicBool::new(false),
            holding_began: Notify::new(),
            state: Mutex::new(State {
                totals: Totals::default(),
                rounds: Rounds::new(now),
                exemptions: Allowance::of_all_lanes(now),
            }),
        }
    }

    /// Returns the observer for one of the producer's clients.
    pub(super) fn observer(self: &Arc<Self>) -> Box<dyn RequestObserver> {
        Box::new(ClientMeter::new(Arc::clone(self)))
    }

    /// Starts the tasks that end rounds and add clients. They end with the producer.
    pub(super) fn start(shared: &Arc<Shared>, tasks: &mut JoinSet<()>) {
        if shared.load.is_measured {
            tasks.spawn(end_rounds(Arc::downgrade(shared), Arc::clone(&shared.load)));
            tasks.spawn(spread::adapt(Arc::downgrade(shared), Arc::clone(&shared.load)));
        }
    }

    /// Notes the description of a topic that the producer writes to.
    pub(super) fn note_topic(&self, brokers: usize, replicas: i32) {
        self.is_replicated.fetch_or(replicas > 1, Ordering::Relaxed);
        self.brokers.store(brokers, Ordering::Relaxed);
    }

    /// Decides when a lane's next `records` are sent. Call this while holding their topic's lock, so that the end of
    /// the round cannot miss them.
    pub(super) fn urgency(&self, lane: &mut Allowance, records: usize, now: Instant) -> Urgency {
        let is_quiet = lane.take(records, now);
        if !self.is_holding.load(Ordering::SeqCst) || (is_quiet && self.state().exemptions.take(records, now))
        {
            Urgency::Now
        } else {
            self.record_held.notify_waiters();
            Urgency::NextRound
        }
    }

    fn note_request(&self, bytes: usize) {
        let mut state = self.state();
        state.totals.note_request(bytes);
        if self.may_hold && self.is_replicated.load(Ordering::Relaxed) && bytes < FULL_REQUEST_BYTES {
            let cost = state.totals.service_time();
            if state.rounds.note_request(cost, Instant::now()) {
                self.is_holding.store(true, Ordering::SeqCst);
                self.holding_began.notify_one();
            }
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// When accepted records may be passed to librdkafka.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Urgency {
    Now,
    NextRound,
}

impl Shared {
    /// Ends the round early for a lane whose buffer is full, but only once the brokers have answered nearly all
    /// requests. If the round ended sooner, each delivery report would free space for a few records, which would then
    /// be sent in a tiny request.
    pub(super) fn hasten_round(&self) {
        let state = self.load.state();
        let is_due = state.rounds.is_nearly_answered(state.totals.unanswered());
        drop(state);
        if is_due {
            self.end_round();
        }
    }

    /// Releases the records that wait for the next round, if any.
    pub(super) fn end_round(&self) {
        if !self.load.is_holding.load(Ordering::SeqCst) {
            return;
        }
        let mut state = self.load.state();
        state.rounds = Rounds::new(Instant::now());
        self.load.is_holding.store(false, Ordering::SeqCst);
        drop(state);
        let topics: Vec<_> = self.topics().iter().cloned().collect();
        for topic in topics {
            let mut rejected = Vec::new();
            topic.lock().end_round(&mut rejected);
            self.report_rejected(&topic.name, &rejected);
        }
    }
}

async fn end_rounds(shared: Weak<Shared>, load: Arc<Load>) {
    loop {
        let end = load.state().rounds.held_until();
        match end {
            None => load.holding_began.notified().await,
            // Read the end time again after each wait, because later requests postpone it.
            Some(end) if end > Instant::now() => {
                let _either = tokio::time::timeout_at(end.into(), load.holding_began.notified()).await;
            }
            Some(_) => match shared.upgrade() {
                Some(shared) => shared.end_round(),
                None => return,
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::meter::Sample;
    use super::*;

    /// Returns the urgency of a busy and of a quiet lane's record, after a burst of requests to a slow broker.
    fn after_burst(settings: &[(&str, &str)], is_replicated: bool, bytes: usize) -> [Urgency; 2] {
        let mut config = ClientConfig::new();
        for (key, value) in settings {
            config.set(*key, *value);
        }
        let load = Arc::new(Load::new(&config, &BatchLimits::from_config(&config)));
        load.note_topic(3, if is_replicated { 3 } else { 1 });
        let observer = load.observer();
        let sample = Sample {
            queued: Duration::ZERO,
            service: Duration::from_millis(50),
        };
        load.state().totals.note_response(sample);
        for _ in 0..100 {
            observer.produce_sent(bytes);
        }

        let now = Instant::now();
        [100, 1].map(|records| load.urgency(&mut Allowance::of_lane(now), records, now))
    }

    #[test]
    fn load_holds_only_a_busy_lanes_records_and_only_if_nothing_is_configured() {
        assert_eq!(after_burst(&[], true, 500), [Urgency::NextRound, Urgency::Now]);
        assert_eq!(after_burst(&[], false, 500), [Urgency::Now; 2]);
        assert_eq!(after_burst(&[], true, 200_000), [Urgency::Now; 2]);
        for setting in [
            ("linger.ms", "5"),
            ("acks", "1"),
            ("transactional.id", "t"),
            ("message.timeout.ms", "400"),
        ] {
            assert_eq!(
                after_burst(&[setting], true, 500),
                [Urgency::Now; 2],
                "{setting:?}"
            );
        }
    }
}
