//! Checks periodically whether Kafka is available, and reads the cluster id. Brokers can fail and recover while tasks
//! wait, so the check repeats. It runs as one task until its token is cancelled.

use std::sync::{Arc, Once, OnceLock};
use std::time::Duration;

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use towpath_backoff::Backoff;
use towpath_config::secrets::masked;
use towpath_connect::ConfigMap;
use towpath_connect::error::Chain;
use towpath_kafka_api::{ClientError, ClientOwner, KafkaClients, NewTopic};
use tracing::{info, warn};

/// The initial backoff after a failed check.
const FIRST_RETRY: Duration = Duration::from_millis(500);
/// The maximum backoff after a failed check.
const MAX_RETRY: Duration = Duration::from_secs(10);
/// The interval between checks while Kafka is available.
const INTERVAL: Duration = Duration::from_secs(15);
/// Kafka is reported as unavailable after this long without a response, although the check keeps waiting.
const UNAVAILABLE_AFTER: Duration = Duration::from_secs(10);

pub(crate) struct KafkaWatch {
    pub(crate) clients: Arc<dyn KafkaClients>,
    /// The Kafka cluster id, set by the first successful check.
    pub(crate) cluster_id: Arc<OnceLock<String>>,
    /// The source offsets topic, if no source task can start without it.
    pub(crate) offsets_topic: Option<NewTopic>,
    pub(crate) offsets_warning: Once,
    /// Why Kafka is unavailable. `None` while it is available, and before the first check.
    pub(crate) error: watch::Sender<Option<String>>,
}

impl KafkaWatch {
    pub(crate) async fn run(self, stop: CancellationToken) {
        let watch = async {
            let mut backoff = Backoff::new(FIRST_RETRY, MAX_RETRY);
            loop {
                let wait = if self.check().await {
                    backoff.reset();
                    INTERVAL
                } else {
                    backoff.next_wait()
                };
                tokio::time::sleep(wait).await;
            }
        };
        tokio::select! { () = watch => {}, () = stop.cancelled() => {} }
    }

    async fn check(&self) -> bool {
        let mut asked = std::pin::pin!(self.probe());
        let answer = match tokio::time::timeout(UNAVAILABLE_AFTER, &mut asked).await {
            Ok(answer) => answer,
            Err(_) => {
                self.mark_unavailable(format!(
                    "no broker has answered within {} s",
                    UNAVAILABLE_AFTER.as_secs()
                ));
                asked.await
            }
        };

        match answer {
            Ok(()) => {
                if self.error.send_replace(None).is_some() {
                    info!("Kafka is available again");
                }
                true
            }
            Err(error) => {
                self.mark_unavailable(Chain(&error).to_string());
                false
            }
        }
    }

    async fn probe(&self) -> Result<(), ClientError> {
        let id = self.clients.cluster_id().await?;
        if self.cluster_id.set(id.clone()).is_ok() {
            info!(kafka_cluster_id = id, "Kafka answers");
        }
        if let Some(topic) = &self.offsets_topic {
            let worker = ClientOwner {
                connector: "".into(),
                task: 0,
                overrides: ConfigMap::new(),
            };
            // This makes no request once the topic is known to exist.
            match self.clients.ensure_topic(&worker, topic).await {
                Ok(()) => {}
                Err(error @ ClientError::Retriable(_)) => return Err(error),
                // Only log the error, because sinks do not need the topic and the worker stays usable. Source tasks
                // fail with the same error.
                Err(error) => self.offsets_warning.call_once(|| {
                    warn!(error = %Chain(&error), "the offsets topic cannot be used, so source tasks cannot start");
                }),
            }
        }
        Ok(())
    }

    /// Publishes the error, and logs it once per outage.
    fn mark_unavailable(&self, error: String) {
        let error = masked(&error).into_owned();
        self.error.send_if_modified(|known| {
            if known.is_none() {
                warn!(error, "Kafka is unavailable; retrying");
            }
            let is_news = known.as_ref() != Some(&error);
            *known = Some(error);
            is_news
        });
    }
}
