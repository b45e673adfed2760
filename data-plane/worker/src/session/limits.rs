//! Applies the shares of rate limits that the control plane sends, and reports their usage and memory pressure.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;
use towpath_runtime::limits::{Limits, MemoryPressure, RecordsAndBytes, Share, Usage};
use towpath_wire::v1;
use towpath_wire::v1::worker_message::Message as FromWorker;

/// The interval between usage reports. Each report may be answered with new shares, so shares follow the demand within
/// two intervals.
const USAGE_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug)]
pub(crate) struct LimitReports {
    limits: Arc<Limits>,
    /// When the usage is reported next. `None` while no connector has a limit.
    usage_due: Option<Instant>,
    pressure: watch::Receiver<MemoryPressure>,
}

impl LimitReports {
    pub(crate) fn new(limits: Arc<Limits>) -> Self {
        Self {
            pressure: limits.memory.pressure(),
            limits,
            usage_due: None,
        }
    }

    pub(super) fn apply(&mut self, shares: v1::RateShares) {
        let due = self.usage_due.unwrap_or_else(|| Instant::now() + USAGE_INTERVAL);
        self.usage_due = (!shares.connectors.is_empty()).then_some(due);

        let share = |share: v1::RateShare| Share {
            limit: share.limit,
            per_second: share.per_second,
        };
        let connectors = shares.connectors.into_iter().map(|one| {
            let records = one.records.map(share);
            let bytes = one.bytes.map(share);
            (one.connector, RecordsAndBytes { records, bytes })
        });
        self.limits.rates.set(&connectors.collect());
    }

    /// Waits until a report is due. Cancel safe.
    pub(super) async fn next(&mut self) -> FromWorker {
        let due = self.usage_due;
        tokio::select! {
            () = tokio::time::sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => self.usage(),
            // `limits` owns the sender, so this cannot fail.
            _changed = self.pressure.changed() => self.memory_pressure(),
        }
    }

    fn memory_pressure(&self) -> FromWorker {
        let pressure = *self.pressure.borrow();
        FromWorker::MemoryPressure(v1::MemoryPressure {
            is_under_pressure: pressure.is_under_pressure,
            used_bytes: pressure.resident_bytes,
            budget_bytes: self.limits.memory.bytes().unwrap_or_default(),
        })
    }

    fn usage(&mut self) -> FromWorker {
        self.usage_due = Some(Instant::now() + USAGE_INTERVAL);
        let usage = |usage: Usage| v1::ShareUsage {
            per_second: usage.per_second,
            is_saturated: usage.is_saturated,
        };
        let used = self.limits.rates.take_usage().into_iter();
        let connectors = used.map(|(connector, used)| v1::ConnectorRateUsage {
            connector,
            records: used.records.map(usage),
            bytes: used.bytes.map(usage),
        });
        FromWorker::RateUsage(v1::RateUsage {
            connectors: connectors.collect(),
        })
    }
}
