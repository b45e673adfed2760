//! A pool of producers, keyed by settings. A producer costs several threads and a buffer, so tasks with equal settings
//! share one. It is closed when its last task stops.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use towpath_kafka_api::{ClientError, ClientOwner};
use towpath_librdkafka::{BatchProducer, Lane};

use crate::config::{LocalSettings, Settings, Translated};
use crate::statistics::Statistics;

/// The settings that identify a pooled producer. They include passwords, so a key must not outlive its producer.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Key {
    settings: Settings,
    local: LocalSettings,
}

#[derive(Debug)]
pub(crate) struct ProducerPool {
    producers: Mutex<HashMap<Arc<Key>, BatchProducer>>,
    statistics: Arc<Statistics>,
    /// The task that owns every producer in the pool, or `None` if they are shared.
    owner: Option<ClientOwner>,
}

impl ProducerPool {
    /// Creates a pool of shared producers.
    pub(crate) fn new(statistics: Arc<Statistics>) -> Self {
        Self {
            producers: Mutex::default(),
            statistics,
            owner: None,
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.producers().len()
    }

    /// Creates a producer that is not shared, and returns a [`Lane`] (one task's handle) on it.
    pub(crate) fn alone(
        translated: Translated,
        owner: &ClientOwner,
        statistics: Arc<Statistics>,
    ) -> Result<PooledLane, ClientError> {
        let pool = Self {
            owner: Some(owner.clone()),
            ..Self::new(statistics)
        };
        Arc::new(pool).lane(translated)
    }

    /// Polls every producer for events, because a producer whose tasks are idle is not polled otherwise.
    pub(crate) fn listen(&self) {
        // Poll without holding the pool's lock, because dropping a producer's last lane may need that lock.
        let producers: Vec<_> = self.producers().values().cloned().collect();
        producers.iter().for_each(BatchProducer::listen);
    }

    /// Returns a new [`Lane`] on the producer with these settings, creating the producer if needed.
    pub(crate) fn lane(self: &Arc<Self>, translated: Translated) -> Result<PooledLane, ClientError> {
        let key = Arc::new(Key {
            settings: translated.librdkafka,
            local: translated.local,
        });
        self.lane_of(key)
    }

    fn lane_of(self: &Arc<Self>, key: Arc<Key>) -> Result<PooledLane, ClientError> {
        let mut producers = self.producers();
        let usable = producers
            .get(&key)
            .filter(|producer| producer.fatal_error().is_none())
            .cloned();
        let producer = match usable {
            Some(producer) => producer,
            None => {
                let mut settings = key.settings.clone();
                let stats = self.statistics.register(&mut settings, self.owner.as_ref());
                let made = BatchProducer::new(&settings.to_client_config(), key.local.buffer_memory);
                let made = made.map_err(|error| ClientError::Config(error.to_string()))?;
                let producer = made.with_listener(stats);
                // This replaces any producer that had a fatal error. The old producer closes with its last lane.
                producers.insert(Arc::clone(&key), producer.clone());
                producer
            }
        };

        let lane = producer
            .lane()
            .map_err(|error| ClientError::Retriable(error.to_string()))?;
        Ok(PooledLane {
            lane: Some(lane),
            producer,
            key,
            pool: Arc::clone(self),
        })
    }

    fn producers(&self) -> MutexGuard<'_, HashMap<Arc<Key>, BatchProducer>> {
        self.producers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A [`Lane`] (one task's handle) on a pooled producer. Dropping the last lane closes the producer.
#[derive(Debug)]
pub(crate) struct PooledLane {
    /// The lane. `None` only during `drop`.
    lane: Option<Lane>,
    producer: BatchProducer,
    key: Arc<Key>,
    pool: Arc<ProducerPool>,
}

impl PooledLane {
    pub(crate) fn lane(&mut self) -> &mut Lane {
        self.lane.as_mut().expect("the lane is there until it is dropped")
    }

    pub(crate) fn in_flight(&self) -> usize {
        self.lane.as_ref().map_or(0, Lane::in_flight)
    }

    pub(crate) fn stall(&self) -> Option<String> {
        self.lane.as_ref()?.stall()
    }

    pub(crate) fn producer(&self) -> &BatchProducer {
        &self.producer
    }

    pub(crate) fn local(&self) -> &LocalSettings {
        &self.key.local
    }

    pub(crate) fn settings(&self) -> &Settings {
        &self.key.settings
    }

    /// Returns a lane on the pooled producer that has the same settings, except that `name` is `value`.
    pub(crate) fn with_setting(&self, name: &str, value: &str) -> Result<Self, ClientError> {
        let mut key = Key::clone(&self.key);
        key.settings.set(name, value);
        self.pool.lane_of(Arc::new(key))
    }

    /// Switches to a new producer with the same settings if the current one had a fatal error.
    pub(crate) fn replace(&mut self) -> Result<(), ClientError> {
        let new = self.pool.lane_of(Arc::clone(&self.key))?;
        drop(std::mem::replace(self, new));
        Ok(())
    }
}

impl Drop for PooledLane {
    fn drop(&mut self) {
        drop(self.lane.take());
        let mut producers = self.pool.producers();
        if self.producer.lane_count() > 0 {
            return;
        }
        // Remove the producer from the pool, unless its entry already holds a replacement. The pool's lock is held, so
        // no new lane can be opened meanwhile.
        if producers
            .get(&self.key)
            .is_some_and(|pooled| pooled.is_same(&self.producer))
        {
            producers.remove(&self.key);
        }
    }
}
