//! Backpressure for ordered copies on the built-in broker, which keeps only the newest 5 MB of a partition. A source
//! waits until its sinks, which run in the same process, have read enough.
//!
//! `copy.load.window.bytes` is not sufficient: it relies on commits, so it cannot pace one large transaction or row.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use tokio::time::{Instant, sleep};
use towpath_kafka_api::{
    ClientError, ClientIdentity, ConnectionFailure, Delivery, OutgoingRecord, RecordProducer,
};
use towpath_types::UnitId;

use crate::diagnostics::Diagnostics;

/// The most uncompressed bytes that a sink may have left to read. A record has at most 1 MB, so one always fits.
const WINDOW_BYTES: usize = 4 << 20;
/// Covers Kafka's framing and a trace header.
const RECORD_OVERHEAD_BYTES: usize = 256;
const RECHECK_INTERVAL: Duration = Duration::from_millis(5);
/// After this wait, the source's status shows the cause, and other sinks may overtake an inactive one.
const STALL_TIMEOUT: Duration = Duration::from_secs(20);

/// The windows by topic. They outlive the tasks, so a restarted sink finds its records.
#[derive(Debug, Default)]
pub(crate) struct CopyWindows(Mutex<HashMap<String, Window>>);

#[derive(Debug, Default)]
struct Window {
    /// The offsets and sizes of the newest records, enough to fill the window.
    records: VecDeque<(i64, usize)>,
    bytes: usize,
    /// The last offset that each sink has read.
    sinks: HashMap<UnitId, i64>,
}

/// A producer that sends only what fits the window of its topic.
pub(crate) struct WindowedProducer {
    inner: Box<dyn RecordProducer>,
    diagnostics: Arc<Diagnostics>,
    topic: String,
    /// The sizes of the records without a delivery report. The reports of one partition arrive in order.
    in_flight: VecDeque<usize>,
    full_since: Option<Instant>,
}

impl CopyWindows {
    pub(crate) fn note_read(&self, topic: &str, sink: &UnitId, offset: i64) {
        self.with(topic, |window| window.sinks.insert(sink.clone(), offset));
    }

    fn with<T>(&self, topic: &str, action: impl FnOnce(&mut Window) -> T) -> T {
        action(self.lock().entry(topic.to_owned()).or_default())
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<String, Window>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Window {
    fn note_written(&mut self, offset: i64, bytes: usize) {
        self.records.push_back((offset, bytes));
        self.bytes += bytes;
        while let Some(&(_, oldest)) = self.records.front()
            && self.bytes - oldest >= WINDOW_BYTES
        {
            self.bytes -= oldest;
            self.records.pop_front();
        }
    }

    fn unread_bytes(&self) -> usize {
        let slowest = self.sinks.values().copied().min().unwrap_or(i64::MAX);
        let unread = self
            .records
            .iter()
            .rev()
            .take_while(|(offset, _)| *offset > slowest);
        unread.map(|(_, bytes)| bytes).sum()
    }

    /// Stops waiting for inactive sinks that delay another. They reload their tables when they find the gap.
    fn overtake(&mut self, is_active: impl Fn(&UnitId) -> bool) {
        let fastest = self.sinks.values().copied().max();
        self.sinks
            .retain(|sink, offset| Some(*offset) == fastest || is_active(sink));
    }
}

impl WindowedProducer {
    pub(crate) fn new(inner: Box<dyn RecordProducer>, diagnostics: Arc<Diagnostics>, topic: String) -> Self {
        Self {
            inner,
            diagnostics,
            topic,
            in_flight: VecDeque::new(),
            full_since: None,
        }
    }

    fn is_stalled(&self) -> bool {
        self.full_since
            .is_some_and(|since| since.elapsed() >= STALL_TIMEOUT)
    }

    /// Whether the sink is in a long step, such as building indexes, which a reload would only repeat.
    fn is_active(&self, sink: &UnitId) -> bool {
        let report = self.diagnostics.copies().report_of(sink);
        report.is_some_and(|(report, _)| report.activity.is_some())
    }

    fn fitting_count(&self, records: &[OutgoingRecord]) -> usize {
        let unread = self.diagnostics.copy_windows().with(&self.topic, |window| {
            if self.is_stalled() {
                window.overtake(|sink| self.is_active(sink));
            }
            window.unread_bytes()
        });
        let mut used = unread + self.in_flight.iter().sum::<usize>();
        let fitting = records.iter().take_while(|record| {
            used += record_bytes(record);
            used <= WINDOW_BYTES
        });
        fitting.count()
    }
}

#[async_trait]
impl RecordProducer for WindowedProducer {
    /// Returns 0 while the window is full, so that the caller drains the delivery reports.
    async fn send(&mut self, records: &[OutgoingRecord]) -> Result<usize, ClientError> {
        let count = self.fitting_count(records);
        if count == 0 {
            self.full_since.get_or_insert_with(Instant::now);
            sleep(RECHECK_INTERVAL).await;
            return Ok(0);
        }
        self.full_since = None;
        let sent = self.inner.send(&records[..count]).await?;
        self.in_flight.extend(records[..sent].iter().map(record_bytes));
        Ok(sent)
    }

    fn drain_deliveries(&mut self, out: &mut Vec<Delivery>) {
        let known = out.len();
        self.inner.drain_deliveries(out);
        for delivery in &out[known..] {
            if let (Some(bytes), Ok(position)) = (self.in_flight.pop_front(), &delivery.result) {
                let windows = self.diagnostics.copy_windows();
                windows.with(&self.topic, |window| window.note_written(position.offset, bytes));
            }
        }
    }

    async fn delivered(&mut self) {
        self.inner.delivered().await;
    }

    fn flush(&mut self) {
        self.inner.flush();
    }

    fn identity(&self) -> ClientIdentity {
        self.inner.identity()
    }

    fn stall(&self) -> Option<String> {
        const REASON: &str = "the built-in broker has no room until the copy's sink reads more; if the sink is not \
            running, resume or restart it";
        let windows = self.diagnostics.copy_windows();
        let is_blocked = self.is_stalled()
            && !windows.with(&self.topic, |window| {
                window.sinks.keys().any(|sink| self.is_active(sink))
            });
        self.inner
            .stall()
            .or_else(|| is_blocked.then(|| REASON.to_owned()))
    }

    fn connection_failure(&self) -> Option<ConnectionFailure> {
        self.inner.connection_failure()
    }
}

fn record_bytes(record: &OutgoingRecord) -> usize {
    record.value.as_ref().map_or(0, bytes::Bytes::len) + RECORD_OVERHEAD_BYTES
}
