//! Measures how long a produce request occupies its connection, and how long it waits behind others.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use super::Load;
use crate::native::{Request, RequestObserver};

/// The limit on one sample of the service time, so that a single pause of a broker has little effect.
const LONGEST_SAMPLE: Duration = Duration::from_millis(100);
/// A sample has the weight `1 / SMOOTHING` in the moving average, once there are that many samples.
const SMOOTHING: u32 = 16;

/// The observer of one client.
pub(super) struct ClientMeter {
    load: Arc<Load>,
    connections: Mutex<HashMap<i32, Connection>>,
}

impl ClientMeter {
    pub(super) fn new(load: Arc<Load>) -> Self {
        Self {
            load,
            connections: Mutex::default(),
        }
    }
}

impl RequestObserver for ClientMeter {
    fn produce_sent(&self, bytes: usize) {
        self.load.note_request(bytes);
    }

    fn produce_ended(&self) {
        let totals = &mut self.load.state().totals;
        // Subtract with saturation, because a request can also fail before it is sent.
        totals.unanswered = totals.unanswered.saturating_sub(1);
    }

    fn answered(&self, broker: i32, request: Request, round_trip: Duration) {
        let mut connections = self.connections.lock().unwrap_or_else(PoisonError::into_inner);
        let connection = connections.entry(broker).or_default();
        if request == Request::ApiVersions {
            *connection = Connection::default();
        }
        let sample = connection.note_response(round_trip, Instant::now());
        drop(connections);
        if request == Request::Produce {
            self.load.state().totals.note_response(sample);
        }
    }
}

#[derive(Debug, Default)]
struct Connection {
    /// The shortest round trip of any request, which approximates the network's delay.
    network: Option<Duration>,
    last_response: Option<Instant>,
}

/// The time that a request spent at the broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Sample {
    pub(super) queued: Duration,
    pub(super) service: Duration,
}

impl Connection {
    fn note_response(&mut self, round_trip: Duration, now: Instant) -> Sample {
        let network = self.network.map_or(round_trip, |least| least.min(round_trip));
        self.network = Some(network);
        let at_broker = round_trip.saturating_sub(network);
        // Measure the service time from no earlier than the previous response, because the broker cannot have begun
        // this request before then.
        let previous = self.last_response.replace(now);
        let service = previous.map_or(at_broker, |previous| at_broker.min(now - previous));
        Sample {
            queued: at_broker.saturating_sub(service),
            service,
        }
    }
}

/// The measurements of all clients of a producer.
#[derive(Debug, Default)]
pub(super) struct Totals {
    service_time: Duration,
    samples: u32,
    unanswered: u32,
    period: Period,
}

/// Sums over the produce requests of one period.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Period {
    pub(super) requests: u32,
    pub(super) bytes: usize,
    pub(super) queued: Duration,
}

impl Totals {
    /// The moving average of the time for which a produce request occupies its connection.
    pub(super) fn service_time(&self) -> Duration {
        self.service_time
    }

    pub(super) fn unanswered(&self) -> u32 {
        self.unanswered
    }

    pub(super) fn take_period(&mut self) -> Period {
        std::mem::take(&mut self.period)
    }

    pub(super) fn note_request(&mut self, bytes: usize) {
        self.unanswered = self.unanswered.saturating_add(1);
        self.period.requests = self.period.requests.saturating_add(1);
        self.period.bytes = self.period.bytes.saturating_add(bytes);
    }

    pub(super) fn note_response(&mut self, sample: Sample) {
        self.samples = SMOOTHING.min(self.samples + 1);
        let sum = self.service_time * (self.samples - 1) + sample.service.min(LONGEST_SAMPLE);
        self.service_time = sum / self.samples;
        self.period.queued += sample.queued;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn meter_separates_service_time_from_network_delay_and_queueing() {
        let ms = Duration::from_millis;
        let start = Instant::now();
        let mut connection = Connection::default();
        connection.note_response(ms(80), start);
        // Three requests are sent together, a second later. Each takes the broker 10 ms.
        let samples = [90, 100, 110].map(|took| connection.note_response(ms(took), start + ms(1000 + took)));
        assert_eq!(samples.map(|sample| sample.service), [ms(10); 3]);
        assert_eq!(samples.map(|sample| sample.queued), [ms(0), ms(10), ms(20)]);
    }
}
