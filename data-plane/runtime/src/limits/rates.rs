//! This worker's shares of the connectors' rate limits. The control plane sets them, and the tasks of a connector draw
//! on the same buckets. A share stays in force while the control plane is unavailable.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::time::Instant;

use super::bucket::{Bucket, Share, Usage};

/// One value for each of a connector's two limits.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct RecordsAndBytes<T> {
    pub records: T,
    pub bytes: T,
}

#[derive(Debug, Default)]
pub struct RateLimits {
    /// Includes connectors without a limit while they have tasks here, so that a new limit reaches running tasks. A std
    /// mutex: never held across an await.
    connectors: Mutex<HashMap<String, Arc<Limiter>>>,
}

/// The buckets of one connector.
#[derive(Debug)]
pub(super) struct Limiter {
    /// Whether the connector has a limit, so that a task without one can avoid the lock.
    is_limited: AtomicBool,
    /// A std mutex: never held across an await.
    buckets: Mutex<Buckets>,
}

#[derive(Debug)]
pub(super) struct Buckets {
    pub(super) records: Bucket,
    pub(super) bytes: Bucket,
    /// Counts the changes of the connector's limits.
    pub(super) version: u64,
}

impl RateLimits {
    /// Replaces all shares. A connector that is not listed has no limit.
    pub fn set(&self, shares: &HashMap<String, RecordsAndBytes<Option<Share>>>) {
        let mut connectors = self.connectors();
        for name in shares.keys() {
            connectors.entry(name.clone()).or_insert_with(Limiter::new);
        }
        for (name, limiter) in connectors.iter() {
            match shares.get(name) {
                Some(shares) => limiter.set(*shares),
                None if limiter.is_limited() => limiter.set(RecordsAndBytes::default()),
                None => {}
            }
        }
    }

    /// Returns this worker's shares of each limited connector, in no particular order.
    pub fn shares(&self) -> Vec<(String, RecordsAndBytes<Option<Share>>)> {
        self.each_limited(|bucket| Bucket::share(bucket))
    }

    /// Returns the usage of each limited connector since the last call.
    pub fn take_usage(&self) -> Vec<(String, RecordsAndBytes<Option<Usage>>)> {
        let now = Instant::now();
        self.each_limited(|bucket| bucket.take_usage(now))
    }

    pub(super) fn limiter(&self, connector: &str) -> Arc<Limiter> {
        let mut connectors = self.connectors();
        if connectors.len() == connectors.capacity() {
            connectors.retain(|_, limiter| limiter.is_limited() || Arc::strong_count(limiter) > 1);
        }
        Arc::clone(
            connectors
                .entry(connector.to_owned())
                .or_insert_with(Limiter::new),
        )
    }

    fn each_limited<T>(&self, read: impl Fn(&mut Bucket) -> T) -> Vec<(String, RecordsAndBytes<T>)> {
        let connectors = self.connectors();
        let limited = connectors.iter().filter(|(_, limiter)| limiter.is_limited());
        limited
            .map(|(name, limiter)| {
                let mut buckets = limiter.buckets();
                let records = read(&mut buckets.records);
                let bytes = read(&mut buckets.bytes);
                (name.clone(), RecordsAndBytes { records, bytes })
            })
            .collect()
    }

    fn connectors(&self) -> MutexGuard<'_, HashMap<String, Arc<Limiter>>> {
        self.connectors.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Limiter {
    fn new() -> Arc<Self> {
        let now = Instant::now();
        Arc::new(Self {
            is_limited: AtomicBool::new(false),
            buckets: Mutex::new(Buckets {
                records: Bucket::new(now),
                bytes: Bucket::new(now),
                version: 0,
            }),
        })
    }

    pub(super) fn is_limited(&self) -> bool {
        self.is_limited.load(Ordering::Relaxed)
    }

    pub(super) fn buckets(&self) -> MutexGuard<'_, Buckets> {
        self.buckets.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn set(&self, shares: RecordsAndBytes<Option<Share>>) {
        let mut buckets = self.buckets();
        let now = Instant::now();
        buckets.version += u64::from(buckets.records.set_share(shares.records, now));
        buckets.version += u64::from(buckets.bytes.set_share(shares.bytes, now));
        let is_limited = shares.records.is_some() || shares.bytes.is_some();
        self.is_limited.store(is_limited, Ordering::Relaxed);
    }
}
