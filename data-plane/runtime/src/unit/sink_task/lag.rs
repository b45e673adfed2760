//! A sink task's lag: the records of its partitions that `put` has not accepted yet.
//!
//! The consumer's own figure costs nothing, but is right only while the task keeps up. A separate Tokio task therefore
//! asks the brokers while the task is behind, or does not return to its loop. It runs until the gauge is stopped or dropped.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::Instant;
use towpath_kafka_api::LagProbe;

use crate::meter::TaskMeter;

/// The pause between two measurements.
const INTERVAL: Duration = Duration::from_secs(3);
/// A loop that has not polled for this long is in a slow call. An idle one polls every second.
const SLOW_CALL: Duration = Duration::from_secs(2);

pub(super) struct LagGauge {
    shared: Arc<Shared>,
    measuring: JoinSet<()>,
}

struct Shared {
    meter: Arc<TaskMeter>,
    /// A std mutex: never held across an await.
    state: Mutex<State>,
}

struct State {
    /// The unread records, according to the consumer.
    unread: Option<u64>,
    /// The records that were consumed, but that `put` has not accepted.
    held: u64,
    is_reachable: bool,
    polled_at: Instant,
    /// Whether a batch has begun since the last measurement.
    has_consumed: bool,
    /// The unread records according to the brokers, while the meter shows that figure instead of the consumer's.
    measured: Option<u64>,
    is_stopped: bool,
}

impl LagGauge {
    pub(super) fn start(meter: Arc<TaskMeter>, probe: Option<Box<dyn LagProbe>>) -> Self {
        let state = State {
            unread: None,
            held: 0,
            is_reachable: true,
            polled_at: Instant::now(),
            has_consumed: false,
            measured: None,
            is_stopped: false,
        };
        let shared = Arc::new(Shared {
            meter,
            state: Mutex::new(state),
        });

        let mut measuring = JoinSet::new();
        if let Some(probe) = probe {
            measuring.spawn(measure(Arc::clone(&shared), probe));
        }
        Self { shared, measuring }
    }

    /// Takes the figures of a loop that is about to poll.
    pub(super) fn report(&self, unread: Option<u64>, held: u64, is_reachable: bool) {
        let mut state = self.shared.state();
        state.unread = unread;
        state.held = held;
        state.is_reachable = is_reachable;
        state.polled_at = Instant::now();
        self.shared.publish_estimate(&state);
    }

    /// Takes the consumer's figure during a slow call.
    pub(super) fn refresh(&self, unread: Option<u64>) {
        let mut state = self.shared.state();
        state.unread = unread;
        self.shared.publish_estimate(&state);
    }

    pub(super) fn begin_batch(&self, records: usize) {
        let mut state = self.shared.state();
        state.held = records as u64;
        state.has_consumed = true;
    }

    /// Stops measuring, and makes the lag unknown.
    pub(super) async fn stop(&mut self) {
        self.measuring.shutdown().await;
        self.shared.state().is_stopped = true;
        self.shared.meter.set_lag(None);
    }
}

impl Shared {
    /// Shows the consumer's figure, unless the brokers' is in use.
    fn publish_estimate(&self, state: &State) {
        if state.measured.is_some() || state.is_stopped {
            return;
        }
        let lag = state.unread.map(|unread| unread + state.held);
        // Do not report a lag of zero while Kafka is unreachable, because the end offsets are stale.
        self.meter
            .set_lag(lag.filter(|lag| *lag > 0 || state.is_reachable));
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// Returns whether the brokers must be asked now. A task that keeps up causes no requests.
    fn take_due(&mut self) -> bool {
        let has_consumed = std::mem::take(&mut self.has_consumed);
        // The consumer's figure can be ten seconds old, so it may not show this backlog yet.
        let is_catching_up = has_consumed && self.measured > Some(0);
        let is_behind = self.unread > Some(0) || is_catching_up || self.polled_at.elapsed() >= SLOW_CALL;
        // Each request to an unreachable cluster would block a thread until its timeout.
        is_behind && self.is_reachable
    }
}

async fn measure(shared: Arc<Shared>, probe: Box<dyn LagProbe>) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        let is_due = shared.state().take_due();
        let measured = if is_due { probe.measure().await } else { None };

        let mut state = shared.state();
        let earlier = std::mem::replace(&mut state.measured, measured);
        match measured {
            Some(unread) => shared.meter.set_lag(Some(unread + state.held)),
            // After a failed request, the last measurement is newer than the figure of a consumer that is not polled.
            None if is_due && state.polled_at.elapsed() >= SLOW_CALL => state.measured = earlier,
            None if earlier.is_some() => shared.publish_estimate(&state),
            None => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use async_trait::async_trait;

    use super::*;

    /// Brokers that answer with `unread`, and count the requests.
    #[derive(Clone, Default)]
    struct Brokers(Arc<Mutex<(Option<u64>, u32)>>);

    #[async_trait]
    impl LagProbe for Brokers {
        async fn measure(&self) -> Option<u64> {
            let (unread, requests) = &mut *self.0.lock().unwrap();
            *requests += 1;
            *unread
        }
    }

    impl Brokers {
        fn set_unread(&self, unread: Option<u64>) {
            self.0.lock().unwrap().0 = unread;
        }

        fn requests(&self) -> u32 {
            self.0.lock().unwrap().1
        }
    }

    fn gauge() -> (LagGauge, Brokers, impl Fn() -> Option<u64>) {
        let meter = Arc::new(TaskMeter::default());
        let brokers = Brokers::default();
        let gauge = LagGauge::start(Arc::clone(&meter), Some(Box::new(brokers.clone())));
        (gauge, brokers, move || meter.stats().lag)
    }

    /// Reports once a second for ten seconds, as a loop without a batch does.
    async fn keep_polling(gauge: &LagGauge, unread: u64, is_reachable: bool) {
        for _ in 0..10 {
            gauge.report(Some(unread), 0, is_reachable);
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn lag_follows_the_brokers_during_a_slow_call() {
        let (mut gauge, brokers, lag) = gauge();
        keep_polling(&gauge, 0, true).await;
        assert_eq!((lag(), brokers.requests()), (Some(0), 0));

        gauge.begin_batch(7);
        for (unread, expected) in [(Some(100), 107), (Some(5_000), 5_007), (None, 5_007)] {
            brokers.set_unread(unread);
            tokio::time::sleep(SLOW_CALL + INTERVAL).await;
            gauge.refresh(Some(0));
            assert_eq!(lag(), Some(expected));
        }

        brokers.set_unread(Some(0));
        keep_polling(&gauge, 0, true).await;
        let requests = brokers.requests();
        keep_polling(&gauge, 0, true).await;
        assert_eq!((lag(), brokers.requests()), (Some(0), requests));

        gauge.stop().await;
        gauge.refresh(Some(3));
        assert_eq!(lag(), None);
    }

    #[tokio::test(start_paused = true)]
    async fn brokers_correct_a_polled_consumer_unless_they_are_unreachable() {
        let (gauge, brokers, lag) = gauge();
        brokers.set_unread(Some(900));
        keep_polling(&gauge, 90, true).await;
        assert_eq!(lag(), Some(900));

        let requests = brokers.requests();
        keep_polling(&gauge, 90, false).await;
        assert_eq!((lag(), brokers.requests()), (Some(90), requests));
        keep_polling(&gauge, 0, false).await;
        assert_eq!(lag(), None);
    }
}
