//! An HTTP endpoint for sinks. It notes when each record number first arrives, and can delay its responses.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use towpath_testkit::http::{Mock, Options, reply};

/// What the sink of one topic has delivered.
#[derive(Default)]
pub(super) struct Received {
    pub(super) arrivals: HashMap<usize, Instant>,
    pub(super) delay: Duration,
}

#[derive(Default)]
struct Topics(Mutex<HashMap<String, Received>>);

impl Topics {
    fn lock(&self) -> MutexGuard<'_, HashMap<String, Received>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(super) struct Endpoint {
    topics: Arc<Topics>,
    server: Mock,
}

impl Endpoint {
    pub(super) fn start() -> Self {
        let topics = Arc::<Topics>::default();
        let shared = Arc::clone(&topics);
        let options = Options {
            discards_requests: true,
            ..Options::default()
        };
        let server = Mock::with_options(options, move |request| {
            let topic = request.uri.path().trim_start_matches('/').to_owned();
            let delay = note(shared.lock().entry(topic).or_default(), &request.body);
            delay.map_or_else(|| reply(400, ""), |delay| reply(200, "").after(delay))
        });
        Self { topics, server }
    }

    /// Returns the configuration of a sink that sends a topic here.
    pub(super) fn sink(&self, topic: &str, tasks: u16) -> Value {
        json!({
            "connector.class": "io.confluent.connect.http.HttpSinkConnector", "tasks.max": tasks.to_string(),
            "topics": topic, "http.api.url": format!("{}/{topic}", self.server.url),
            "batch.max.size": "100", "batch.separator": ",",
        })
    }

    pub(super) fn with<T>(&self, topic: &str, look: impl FnOnce(&mut Received) -> T) -> T {
        look(self.topics.lock().entry(topic.to_owned()).or_default())
    }

    pub(super) fn count(&self, topic: &str) -> usize {
        self.with(topic, |received| received.arrivals.len())
    }
}

/// Notes the records of a request, and returns the delay of its response.
fn note(received: &mut Received, body: &[u8]) -> Option<Duration> {
    let now = Instant::now();
    for value in std::str::from_utf8(body).ok()?.split(',') {
        let number = value.split_once(' ')?.0.parse().ok()?;
        received.arrivals.entry(number).or_insert(now);
    }
    Some(received.delay)
}
