//! The lag of sinks that have no running task, from their committed offsets. Each measurement opens Kafka clients, and the
//! web UI asks every few seconds, so the results are cached and refreshed in the background, one sink at a time.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;
use towpath_config::secrets::SecretScope;
use towpath_connect::error::Chain;
use towpath_connect::{ConfigMap, TopicPartition, TopicPartitionOffsets};
use towpath_kafka_api::{ClientError, ClientOwner, Mark, ReadAs, Subscription};
use towpath_runtime::offsets::saved::{self, SavedTopic};
use towpath_runtime::unit::{Environment, UnitSpec};
use towpath_wire::v1;

/// The shortest time between two measurements of a sink.
const MIN_AGE: Duration = Duration::from_secs(10);
/// Results are cached for this multiple of the time it took to measure all sinks, which bounds the cost of many stopped
/// sinks.
const AGE_PER_ROUND: u32 = 10;
/// How long a request waits for the measurements that it started, so that `kcctl top --once` can show a lag.
const FIRST_WAIT: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct GroupLags {
    /// The cached results. A std mutex: never held across an await.
    state: Arc<Mutex<State>>,
    /// The background task that is measuring all stopped sinks (one round), if any.
    rounds: Mutex<JoinSet<()>>,
}

#[derive(Debug, Default)]
struct State {
    /// The lag of each connector, or `None` if the measurement failed.
    lags: HashMap<String, Option<u64>>,
    fresh_until: Option<Instant>,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum LagError {
    #[error(transparent)]
    Config(#[from] towpath_connect::ConnectorError),
    #[error(transparent)]
    Kafka(#[from] ClientError),
    #[error(transparent)]
    Panicked(#[from] tokio::task::JoinError),
}

impl GroupLags {
    /// Returns the cached lags of these sinks, and evicts all other sinks from the cache.
    pub(super) async fn get(
        &self,
        environment: &Environment,
        sinks: Vec<Arc<UnitSpec>>,
    ) -> Vec<v1::GroupLag> {
        if let Some(mut round) = self.start_round(environment, sinks) {
            // A slow round is not an error: a later request gets its results.
            let _ended = tokio::time::timeout(FIRST_WAIT, round.changed()).await;
        }
        let state = lock(&self.state);
        let known = state.lags.iter().filter_map(|(connector, lag)| {
            Some(v1::GroupLag {
                connector: connector.clone(),
                lag: (*lag)?,
            })
        });
        known.collect()
    }

    /// Starts a measurement round if one is due. The returned channel closes when the round ends.
    fn start_round(
        &self,
        environment: &Environment,
        sinks: Vec<Arc<UnitSpec>>,
    ) -> Option<watch::Receiver<()>> {
        let mut sinks: HashMap<_, _> = sinks
            .into_iter()
            .map(|sink| (sink.unit.connector_name().as_str().to_owned(), sink))
            .collect();

        let mut state = lock(&self.state);
        state.lags.retain(|connector, _| sinks.contains_key(connector));
        let is_fresh = state.fresh_until.is_some_and(|until| Instant::now() < until);
        if is_fresh {
            sinks.retain(|connector, _| !state.lags.contains_key(connector));
        }

        let mut rounds = lock(&self.rounds);
        while rounds.try_join_next().is_some() {}
        if sinks.is_empty() || !rounds.is_empty() {
            return None;
        }

        let (running, ended) = watch::channel(());
        let environment = environment.clone();
        let state = Arc::clone(&self.state);
        rounds.spawn(async move {
            let began = Instant::now();
            for (connector, sink) in sinks {
                let lag = SecretScope::connector(&connector).around(measure(&environment, &sink)).await;
                let lag = lag.inspect_err(|error| {
                    tracing::debug!(connector, error = %Chain(error), "the lag of the consumer group is unknown");
                });
                lock(&state).lags.insert(connector, lag.ok());
            }
            if !is_fresh {
                lock(&state).fresh_until = Some(Instant::now() + MIN_AGE.max(began.elapsed() * AGE_PER_ROUND));
            }
            drop(running);
        });
        Some(ended)
    }
}

/// A sink's consumer group, as seen from outside its tasks.
pub(super) struct SinkGroup {
    pub(super) owner: ClientOwner,
    pub(super) subscription: Subscription,
    pub(super) committed: TopicPartitionOffsets,
    /// Whether `auto.offset.reset` is `latest`.
    starts_at_end: bool,
}

impl SinkGroup {
    pub(super) async fn read(
        environment: &Environment,
        connector: &str,
        raw: &ConfigMap,
    ) -> Result<Self, LagError> {
        let resolved = environment.resolved(raw)?;
        let subscription = environment.subscription(&resolved.config)?;
        let owner = ClientOwner {
            connector: connector.into(),
            task: 0,
            overrides: resolved.config.with_prefix("consumer.override."),
        };
        let reset = owner.overrides.get("auto.offset.reset");
        let reset = reset.or_else(|| environment.plugins.worker.get("consumer.auto.offset.reset"));
        let starts_at_end = reset.is_some_and(|reset| reset.trim() == "latest") && !raw.is_ordered_copy();
        let committed = environment.clients.group_offsets(&owner, &subscription).await?;
        Ok(Self {
            owner,
            subscription,
            committed,
            starts_at_end,
        })
    }

    /// Adds the saved offsets of the partitions that have no committed offset, as a task does in a run.
    pub(super) async fn restore(
        &mut self,
        environment: &Environment,
        saved: &[SavedTopic],
    ) -> Result<(), ClientError> {
        let is_missing = |partition: &TopicPartition| !self.committed.contains_key(partition);
        let restored = saved::restore(&*environment.clients, &self.owner, saved, is_missing).await?;
        self.committed.extend(restored);
        Ok(())
    }

    /// Returns the offset at which the sink would resume a partition.
    pub(super) fn next_offset(
        &self,
        partition: &TopicPartition,
        starts: &TopicPartitionOffsets,
        end: i64,
    ) -> i64 {
        let next = self.committed.get(partition).copied();
        let next = next.or(self.starts_at_end.then_some(end));
        // Use the start offset if retention has deleted the record at the committed offset.
        next.max(starts.get(partition).copied()).unwrap_or(end)
    }
}

async fn measure(environment: &Environment, sink: &UnitSpec) -> Result<u64, LagError> {
    let environment = &environment
        .for_tenant(sink.tenant.as_ref())
        .for_connector(&sink.connector_config);
    let connector = sink.unit.connector_name().as_str();
    let group = SinkGroup::read(environment, connector, &sink.connector_config).await?;
    let clients = Arc::clone(&environment.clients);
    tokio::task::spawn_blocking(move || {
        let reader = clients.reader(&group.owner, ReadAs::Consumer)?;
        let partitions = reader.partitions(&group.subscription)?;
        let starts = reader.offsets(&partitions, Mark::Start)?;
        let ends = reader.offsets(&partitions, Mark::End)?;
        let lags = ends.iter().map(|(partition, end)| {
            u64::try_from(end - group.next_offset(partition, &starts, *end)).unwrap_or(0)
        });
        Ok(lags.sum())
    })
    .await?
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
