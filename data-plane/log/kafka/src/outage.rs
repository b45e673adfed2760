//! Tracks Kafka outages. Logs one line when an outage begins and one when it ends, however many clients notice it, and
//! keeps the cause for status reports.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use towpath_kafka_api::ConnectionFailure;
use towpath_librdkafka::{BatchConsumer, ErrorCode};

use crate::errors::is_unrecoverable;

/// How often an unreachable cluster is probed while no records or assignments show that it has recovered.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// The timeout for one probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// The unreachable clusters, keyed by bootstrap servers.
#[derive(Debug)]
pub(crate) struct Outages {
    /// The bootstrap servers of the worker's own cluster. Its outages are logged by the worker's health check instead.
    worker_servers: String,
    active: Mutex<HashMap<String, Outage>>,
}

#[derive(Debug)]
struct Outage {
    since: Instant,
    clients: usize,
}

impl Outages {
    pub(crate) fn new(workers_servers: &str) -> Self {
        Self {
            worker_servers: workers_servers.to_owned(),
            active: Mutex::default(),
        }
    }

    fn begin(&self, servers: &str, reason: &str) {
        let mut active = self.active.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = active.get_mut(servers) {
            known.clients += 1;
            return;
        }
        let since = Instant::now();
        active.insert(servers.to_owned(), Outage { since, clients: 1 });
        if servers != self.worker_servers {
            tracing::warn!(servers, reason, "this Kafka cluster is unreachable; retrying");
        }
    }

    fn end(&self, servers: &str, answers: bool) {
        let mut active = self.active.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(known) = active.get_mut(servers) else {
            return;
        };
        known.clients -= 1;
        if known.clients == 0 {
            let elapsed_ms = known.since.elapsed().as_millis();
            active.remove(servers);
            if answers && servers != self.worker_servers {
                tracing::info!(servers, elapsed_ms, "this Kafka cluster is reachable again");
            }
        }
    }
}

/// The connection state of one consumer.
pub(crate) struct ConnectionState {
    outages: Arc<Outages>,
    servers: String,
    /// The last connection error. It does not imply an outage, because other brokers may be reachable.
    reason: Option<String>,
    trouble: Option<ConnectionFailure>,
    answer: Option<BoxFuture<'static, bool>>,
}

impl ConnectionState {
    pub(crate) fn new(outages: Arc<Outages>, servers: &str) -> Self {
        Self {
            outages,
            servers: servers.to_owned(),
            reason: None,
            trouble: None,
            answer: None,
        }
    }

    pub(crate) fn connection_failure(&self) -> Option<ConnectionFailure> {
        self.trouble.clone()
    }

    pub(crate) fn has_error(&self) -> bool {
        self.reason.is_some() || self.trouble.is_some()
    }

    /// Records a client error. Returns whether it is a connection error.
    pub(crate) fn note(&mut self, code: ErrorCode, text: &str) -> bool {
        match code {
            // `AllBrokersDown` does not include the cause, so use the last connection error.
            ErrorCode::AllBrokersDown => {
                let reason = self.reason.clone().unwrap_or_else(|| text.to_owned());
                if self.trouble.is_none() {
                    self.outages.begin(&self.servers, &reason);
                    self.trouble = Some(ConnectionFailure {
                        since: Instant::now(),
                        needs_user_action: is_unrecoverable(code, &reason),
                        reason,
                    });
                }
                true
            }
            ErrorCode::BrokerTransportFailure
            | ErrorCode::Resolve
            | ErrorCode::SSL
            | ErrorCode::OperationTimedOut => {
                self.reason = Some(text.to_owned());
                if let Some(trouble) = &mut self.trouble {
                    text.clone_into(&mut trouble.reason);
                }
                true
            }
            _ => false,
        }
    }

    pub(crate) fn mark_connected(&mut self) {
        if self.trouble.take().is_some() {
            self.outages.end(&self.servers, true);
        }
        self.reason = None;
        self.answer = None;
    }

    /// Waits until an unreachable cluster responds again. Cancel safe.
    pub(crate) async fn wait_until_reachable(&mut self, consumer: &BatchConsumer, topic: Option<&String>) {
        let Some(topic) = topic.filter(|_| self.trouble.is_some()) else {
            return std::future::pending().await;
        };
        loop {
            let answer = self.answer.get_or_insert_with(|| {
                let answers = consumer.answers(topic.clone(), PROBE_TIMEOUT);
                Box::pin(async move {
                    tokio::time::sleep(PROBE_INTERVAL).await;
                    answers.await
                })
            });
            let is_answered = answer.await;
            self.answer = None;
            if is_answered {
                self.mark_connected();
                return;
            }
        }
    }
}

impl Drop for ConnectionState {
    fn drop(&mut self) {
        if self.trouble.is_some() {
            self.outages.end(&self.servers, false);
        }
    }
}
