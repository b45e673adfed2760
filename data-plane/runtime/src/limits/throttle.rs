//! Decides when one task may take its next batch under its connector's rate limits, and how large the batch may be.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;
use towpath_connect::RawHeader;
use towpath_kafka_api::BatchLimit;
use towpath_telemetry::metrics::length;

use super::bucket::Share;
use super::rates::{Buckets, Limiter, RecordsAndBytes};
use super::{Limits, ThrottledBy};
use crate::meter::TaskMeter;

/// The minimum batch size, as time at the rate limit. It is divided among the connector's tasks on this worker.
const SLICE: Duration = Duration::from_millis(100);
/// The maximum batch size, as time at the rate limit. Batches grow this large for a system whose calls are slow.
const MAX_SLICE: Duration = Duration::from_secs(2);
/// A slice grows by at most this factor per batch, so that a single slow call causes no burst.
const MAX_GROWTH: u32 = 4;
/// A slice shrinks by this factor whenever the task has to wait.
const SHRINK: f64 = 0.8;
/// A waiting task checks this often whether the limit has changed.
const RECHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The resolution of Tokio's timers.
const MIN_WAIT: Duration = Duration::from_millis(1);

#[derive(Debug)]
pub(crate) struct Throttle {
    limiter: Arc<Limiter>,
    meter: Arc<TaskMeter>,
    /// The positions that the buckets must reach for the task's last batch to be paid.
    due: RecordsAndBytes<f64>,
    /// The size of one batch, as time at the rate limit.
    slice: Duration,
    /// The latest allowance, whether or not it has been used. `None` without a limit.
    grant: Option<Grant>,
    /// The mean size of the last records.
    record_bytes: Option<usize>,
}

#[derive(Clone, Copy, Debug)]
struct Grant {
    limit: BatchLimit,
    at: Instant,
    /// The version of the limits. A batch that was sized for other limits is not charged, because it could take minutes to pay.
    version: u64,
    is_used_up: bool,
}

impl Throttle {
    pub(crate) fn new(limits: &Limits, connector: &str, meter: Arc<TaskMeter>) -> Self {
        let limiter = limits.rates.limiter(connector);
        let mut buckets = limiter.buckets();
        let now = Instant::now();
        let due = RecordsAndBytes {
            records: buckets.records.take(0.0, now),
            bytes: buckets.bytes.take(0.0, now),
        };
        drop(buckets);

        Self {
            limiter,
            meter,
            due,
            slice: Duration::ZERO,
            grant: None,
            record_bytes: None,
        }
    }

    pub(crate) fn is_limited(&self) -> bool {
        self.limiter.is_limited()
    }

    /// Returns how large the next batch may be, or `None` if the task must wait for [`Self::ready`] first.
    pub(crate) fn allowance(&mut self) -> Option<BatchLimit> {
        let last = self.grant.take();
        if !self.is_limited() {
            return Some(BatchLimit::UNLIMITED);
        }

        // Count the connector's tasks by their references to the limiter, less the one that the worker's table holds.
        let tasks = u32::try_from(Arc::strong_count(&self.limiter) - 1).unwrap_or(u32::MAX);
        let mut buckets = self.limiter.buckets();
        let now = Instant::now();
        if longest_wait(&mut buckets, self.due, now).is_some() {
            self.slice = self.slice.mul_f64(SHRINK);
            return None;
        }

        let is_in_debt = buckets.records.is_in_debt() || buckets.bytes.is_in_debt();
        match last {
            // Grow the slice. The task took longer to process its last batch than to pay for it, so it needs larger
            // batches to reach the limit.
            Some(last) if last.is_used_up && !is_in_debt => {
                self.slice = (now - last.at).min(self.slice * MAX_GROWTH).min(MAX_SLICE);
            }
            Some(last) if !last.is_used_up => self.slice = self.slice.mul_f64(SHRINK),
            Some(_) | None => {}
        }
        self.slice = self.slice.max(SLICE / tasks.max(1));

        let limit = BatchLimit {
            records: tokens_in(self.slice, buckets.records.share()),
            bytes: tokens_in(self.slice, buckets.bytes.share()),
        };
        self.grant = Some(Grant {
            limit,
            at: now,
            version: buckets.version,
            is_used_up: false,
        });
        Some(limit)
    }

    /// Like [`Self::allowance`], as a number of records, for a source whose records have no size until they are
    /// converted. Charges for the records.
    pub(crate) fn take_records(&mut self, available: usize) -> Option<usize> {
        let limit = self.allowance()?;
        let fitting = match self.record_bytes {
            _ if limit.bytes == usize::MAX => usize::MAX,
            Some(bytes) => limit.bytes / bytes,
            None => 1,
        };
        let count = fitting.clamp(1, limit.records).min(available);
        self.charge_records(count);
        Some(count)
    }

    pub(crate) fn charge_records(&mut self, count: usize) {
        let Some(grant) = &mut self.grant else { return };
        grant.is_used_up |= count >= grant.limit.records;
        let mut buckets = self.limiter.buckets();
        if buckets.version == grant.version {
            self.due.records = buckets.records.take(length(count), Instant::now());
        }
    }

    /// Charges for records of these sizes. `sizes` is not evaluated without a byte limit.
    pub(crate) fn charge_bytes(&mut self, sizes: impl ExactSizeIterator<Item = usize>) {
        let count = sizes.len();
        let grant = self.grant.as_mut();
        let Some(grant) = grant.filter(|grant| grant.limit.bytes != usize::MAX && count > 0) else {
            return;
        };
        let bytes: usize = sizes.sum();
        self.record_bytes = Some((bytes / count).max(1));
        grant.is_used_up |= bytes >= grant.limit.bytes / 2;
        let mut buckets = self.limiter.buckets();
        if buckets.version == grant.version {
            self.due.bytes = buckets.bytes.take(length(bytes), Instant::now());
        }
    }

    /// Waits until the last batch is paid. Cancel-safe.
    pub(crate) fn ready(&self) -> impl Future<Output = ()> + use<> {
        let limiter = Arc::clone(&self.limiter);
        let meter = Arc::clone(&self.meter);
        let due = self.due;
        async move {
            loop {
                let began = Instant::now();
                let wait = longest_wait(&mut limiter.buckets(), due, began);
                let Some((seconds, by)) = wait else { return };
                let wait = Duration::try_from_secs_f64(seconds).unwrap_or(RECHECK_INTERVAL);
                tokio::time::sleep(wait.clamp(MIN_WAIT, RECHECK_INTERVAL)).await;
                meter.record_throttled(by, began.elapsed());
            }
        }
    }

    /// Returns the size of a record as `byte.rate.limit` counts it: serialized, and before compression.
    pub(crate) fn size_of(key: Option<&Bytes>, value: Option<&Bytes>, headers: &[RawHeader]) -> usize {
        let size = |bytes: Option<&Bytes>| bytes.map_or(0, Bytes::len);
        let headers = headers
            .iter()
            .map(|(name, value)| name.len() + size(value.as_ref()));
        size(key) + size(value) + headers.sum::<usize>()
    }
}

fn longest_wait(
    buckets: &mut Buckets,
    due: RecordsAndBytes<f64>,
    now: Instant,
) -> Option<(f64, ThrottledBy)> {
    let records = buckets
        .records
        .wait_for(due.records, now)
        .zip(buckets.records.share());
    let bytes = buckets.bytes.wait_for(due.bytes, now).zip(buckets.bytes.share());
    let records = records.map(|(seconds, share)| (seconds, ThrottledBy::Records(share.limit)));
    let bytes = bytes.map(|(seconds, share)| (seconds, ThrottledBy::Bytes(share.limit)));
    records
        .into_iter()
        .chain(bytes)
        .max_by(|one, other| one.0.total_cmp(&other.0))
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "the cast saturates"
)]
fn tokens_in(slice: Duration, share: Option<Share>) -> usize {
    share.map_or(usize::MAX, |share| {
        ((share.per_second * slice.as_secs_f64()) as usize).max(1)
    })
}
