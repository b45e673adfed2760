//! The worker's periodic check that the cluster answers.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use rdkafka::error::{KafkaError, KafkaResult};
use tokio::time::Instant;
use towpath_kafka_api::ClientError;
use towpath_librdkafka::{ErrorCode, TOKEN_LOGIN, ping};

use super::{Admin, KafkaAdmin, await_response, blocking};
use crate::errors::kafka_error;

/// How long one wait for the cluster id blocks its thread.
const SLICE: Duration = Duration::from_secs(1);
/// The timeout and number of attempts for a ping with the cached client. Shutdown waits for one attempt at most.
const PING_TIMEOUT: Duration = Duration::from_secs(3);
const PING_ATTEMPTS: usize = 3;

/// Reads the cluster id, with a round trip to a broker each time.
#[derive(Default)]
pub(crate) struct Probe {
    /// The cached client, kept after its first success if it logs in with a token. Its connection can outlast the
    /// token, as the tasks' connections do. If the token provider is down, this check therefore fails no sooner than
    /// the tasks do.
    kept: OnceLock<Arc<KafkaAdmin>>,
}

impl Probe {
    pub(crate) async fn cluster_id(&self, admin: &Admin) -> Result<String, ClientError> {
        const WHAT: &str = "the id of the cluster could not be read";
        let client = match self.kept.get() {
            Some(kept) => {
                kept.forget_connection_errors();
                Arc::clone(kept)
            }
            // Create a new client, because a shared one would answer from its cache.
            None => KafkaAdmin::new(&admin.settings).map_err(|error| kafka_error(WHAT, &error))?,
        };

        // `caller` is dropped with this future, which tells the blocking call to stop.
        let caller = Arc::new(());
        let asked = Arc::clone(&client);
        let waiting = Arc::downgrade(&caller);
        let is_kept = self.kept.get().is_some();
        let timeout = admin.timeout;
        let found = blocking(WHAT, move || {
            let is_wanted = || waiting.strong_count() > 0;
            if is_kept {
                // Force a request, because `fetch_cluster_id` would answer from the client's cache.
                round_trip(&asked, timeout, is_wanted)?;
            }

            let end = Instant::now() + timeout;
            while is_wanted() && Instant::now() < end {
                if let Some(id) = asked.inner().fetch_cluster_id(SLICE.min(timeout)) {
                    return Ok(id);
                }
            }
            Err(KafkaError::MetadataFetch(ErrorCode::OperationTimedOut))
        });

        let id = await_response(&client, WHAT, found).await?;
        if admin.settings.get(TOKEN_LOGIN).is_some() {
            self.kept.get_or_init(|| client);
        }
        Ok(id)
    }
}

fn round_trip(client: &KafkaAdmin, timeout: Duration, is_wanted: impl Fn() -> bool) -> KafkaResult<()> {
    let mut outcome = Err(ErrorCode::OperationTimedOut);
    for _ in 0..PING_ATTEMPTS {
        if outcome.is_ok() || !is_wanted() {
            break;
        }
        outcome = ping(client.inner(), PING_TIMEOUT.min(timeout));
    }
    outcome.map_err(KafkaError::MetadataFetch)
}
