//! Holds the latest reports of ordered copies, which pass between this worker's tasks and its session with the leader.
//! Even two tasks on one worker communicate through the leader, which decides who may receive a report.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use async_trait::async_trait;
use tokio::sync::Notify;
use tokio::time::Instant;
use towpath_connect::copy::{CopyReport, CopyReporter, CopyReports};
use towpath_types::{Epoch, UnitId};

use crate::meter::Recent;

/// The reports that this worker's sink tasks send and its source tasks receive. The mutexes are never held across an
/// await.
#[derive(Debug, Default)]
pub struct CopyExchange {
    outboxes: Mutex<HashMap<UnitId, Weak<Outbox>>>,
    has_news: Arc<Notify>,
    /// The received reports, by source connector. Reports can arrive before the source's task has started.
    inboxes: Mutex<HashMap<String, Arc<Inbox>>>,
}

/// The report of one sink task. Dropping it withdraws the report.
#[derive(Debug)]
pub(crate) struct Outbox {
    epoch: Epoch,
    /// The report, and when it last changed.
    latest: Mutex<Option<(CopyReport, Instant)>>,
    rows: Mutex<Recent>,
    row_count: AtomicU64,
    has_news: Arc<Notify>,
}

/// The reports for one source, by sink.
#[derive(Debug, Default)]
struct Inbox {
    reports: Mutex<BTreeMap<String, CopyReport>>,
    has_news: Notify,
}

impl CopyExchange {
    /// Returns the reports of this worker's sink tasks. A report's `tables` keeps the same `Arc` while it is unchanged.
    pub fn outgoing(&self) -> HashMap<UnitId, (Epoch, CopyReport)> {
        let report = |(unit, outbox): (&UnitId, &Weak<Outbox>)| {
            let outbox = outbox.upgrade()?;
            Some((unit.clone(), (outbox.epoch, outbox.latest()?.0)))
        };
        lock(&self.outboxes).iter().filter_map(report).collect()
    }

    /// Waits until [`Self::outgoing`] may have changed. Cancel-safe.
    pub async fn outgoing_changed(&self) {
        self.has_news.notified().await;
    }

    /// Replaces a sink's report for `source` with the result of `update`, which gets the previous one.
    pub fn receive(
        &self,
        source: &str,
        sink: String,
        update: impl FnOnce(Option<CopyReport>) -> Option<CopyReport>,
    ) {
        let inbox = self.inbox(source);
        let mut reports = lock(&inbox.reports);
        if let Some(report) = update(reports.remove(&sink)) {
            reports.insert(sink, report);
        }
        inbox.has_news.notify_one();
    }

    /// Triggers a resend of the outgoing reports, because the leader keeps reports for only one session.
    pub fn begin_session(&self) {
        self.has_news.notify_one();
    }

    /// Discards the received reports, because they cannot be updated or withdrawn once the session has ended.
    pub fn end_session(&self) {
        for inbox in lock(&self.inboxes).values() {
            lock(&inbox.reports).clear();
            inbox.has_news.notify_one();
        }
    }

    pub(crate) fn reports_for(&self, source: &str) -> Arc<dyn CopyReports> {
        self.inbox(source)
    }

    pub(crate) fn open_outbox(&self, unit: &UnitId, epoch: Epoch) -> Arc<Outbox> {
        let outbox = Arc::new(Outbox {
            epoch,
            latest: Mutex::default(),
            rows: Mutex::default(),
            row_count: AtomicU64::default(),
            has_news: Arc::clone(&self.has_news),
        });
        let mut outboxes = lock(&self.outboxes);
        outboxes.retain(|_, known| known.strong_count() > 0);
        outboxes.insert(unit.clone(), Arc::downgrade(&outbox));
        outbox
    }

    /// Returns a sink task's report, and when it last changed.
    pub(crate) fn report_of(&self, unit: &UnitId) -> Option<(CopyReport, Instant)> {
        lock(&self.outboxes).get(unit)?.upgrade()?.latest()
    }

    /// Returns the rows per second of the last ten seconds, if the task is a running sink of an ordered copy.
    pub fn row_rate(&self, unit: &UnitId) -> Option<f64> {
        let outbox = lock(&self.outboxes).get(unit)?.upgrade()?;
        Some(lock(&outbox.rows).per_second(Instant::now()))
    }

    /// Returns the rows that the task has written since its start, if it is a running sink of an ordered copy.
    pub fn row_count(&self, unit: &UnitId) -> Option<u64> {
        let outbox = lock(&self.outboxes).get(unit)?.upgrade()?;
        Some(outbox.row_count.load(Ordering::Relaxed))
    }

    fn inbox(&self, source: &str) -> Arc<Inbox> {
        let mut inboxes = lock(&self.inboxes);
        if !inboxes.contains_key(source) {
            inboxes.retain(|_, inbox| Arc::strong_count(inbox) > 1 || !lock(&inbox.reports).is_empty());
        }
        Arc::clone(inboxes.entry(source.to_owned()).or_default())
    }
}

impl Outbox {
    fn latest(&self) -> Option<(CopyReport, Instant)> {
        lock(&self.latest).clone()
    }
}

impl CopyReporter for Outbox {
    fn report(&self, mut report: CopyReport) {
        let mut latest = lock(&self.latest);
        if let Some((last, _)) = &*latest {
            if !Arc::ptr_eq(&last.tables, &report.tables) && last.tables == report.tables {
                report.tables = Arc::clone(&last.tables);
            }
            if Arc::ptr_eq(&last.tables, &report.tables) && progress(last) == progress(&report) {
                return;
            }
        }
        *latest = Some((report, Instant::now()));
        self.has_news.notify_one();
    }

    fn count_rows(&self, rows: u32) {
        lock(&self.rows).add(Instant::now(), f64::from(rows));
        self.row_count.fetch_add(rows.into(), Ordering::Relaxed);
    }
}

impl Drop for Outbox {
    fn drop(&mut self) {
        self.has_news.notify_one();
    }
}

#[async_trait]
impl CopyReports for Inbox {
    fn latest(&self) -> Vec<CopyReport> {
        lock(&self.reports).values().cloned().collect()
    }

    async fn changed(&self) {
        self.has_news.notified().await;
    }
}

/// Returns the report without its tables, for a cheap comparison. `==` would compare every table, even if both reports
/// share one `Arc`.
fn progress(report: &CopyReport) -> CopyReport {
    CopyReport {
        tables: Arc::default(),
        ..report.clone()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
