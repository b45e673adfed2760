//! The state of a capture that outlives a connection and does not depend on the database.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use towpath_connect::metrics::SnapshotProgress;
use towpath_connect::{
    ConnectorError, ErrorKind, Finding, FindingKind, OffsetMap, OffsetValue, Result, Severity,
    SourceTaskContext,
};
use towpath_types::debezium::VERSION_FIELD;

use crate::requests::{Requests, portable_topic_position};
use crate::signals::SignalSettings;
use crate::signals::topic::SignalTopic;
use crate::{Batch, CommonSettings, Emitter, Heartbeats, Metrics, Notifier, SourceBlock};

/// How long a skipped change degrades the connector. Afterwards, it is a notice until the task restarts.
const RECENT_SKIP: Duration = Duration::from_secs(10);
/// Replaces `RECENT_SKIP` once skips recur within this time, so that sporadic skips do not make the connector's health
/// flap.
const RECURRING_SKIP: Duration = Duration::from_secs(300);

#[derive(Debug)]
pub struct CommonState {
    pub emitter: Emitter,
    pub requests: Requests,
    pub notifier: Notifier,
    pub metrics: Arc<Metrics>,
    /// The value of [`VERSION_FIELD`].
    version: OffsetValue,
    heartbeats: Option<Heartbeats>,
    signal_topic: Option<SignalTopic>,
    /// Whether the task has completed its initial snapshot and its first check of the tables.
    is_settled: bool,
    /// The number of changes and rows that were skipped.
    skipped: u64,
    /// The time of the last skip, and how long it degrades the connector.
    last_skip: Option<(Instant, Duration)>,
    /// The error of the last `heartbeat.action.query`, if it failed without failing the task.
    pub heartbeat_error: Option<String>,
}

impl CommonState {
    /// Creates the state. `plugin` is the connector's name in Debezium's metrics.
    pub fn new(settings: &CommonSettings, source: &SourceBlock, plugin: &str) -> Result<Self> {
        let metrics = Metrics::new(plugin, &settings.naming.prefix, &settings.metric_tags);
        Ok(Self {
            emitter: Emitter::new(settings, source)?,
            requests: Requests::default(),
            notifier: Notifier::new(settings)?,
            metrics: Arc::new(metrics),
            version: settings.version.as_str().into(),
            heartbeats: Heartbeats::new(settings)?,
            signal_topic: None,
            is_settled: false,
            skipped: 0,
            last_skip: None,
            heartbeat_error: None,
        })
    }

    /// Starts to read the `kafka` signal channel, if it is enabled. Call it after `requests` has been restored.
    ///
    /// # Errors
    /// `Config` if a client setting or the stored position is invalid. An unavailable cluster is only a finding.
    pub async fn open_signal_topic(
        &mut self,
        settings: &CommonSettings,
        context: &SourceTaskContext,
        stored: Option<&OffsetMap>,
    ) -> Result<()> {
        let signals = &settings.signals;
        let Some(topic) = signals.topic.as_ref().filter(|_| settings.snapshot.mode.streams) else {
            return Ok(());
        };
        let logs = context.topic_logs().ok_or_else(|| {
            ConnectorError::config(
                "the task runs without Kafka; remove `kafka` from `signal.enabled.channels`",
            )
        })?;

        let position = match stored {
            Some(stored) => self.requests.restore_topic_position(stored)?,
            None => None,
        };
        self.signal_topic = Some(SignalTopic::open(topic, signals.poll_interval, &**logs, position).await?);
        self.requests.note_topic_opened();

        // Commit the stored position, because the previous task may have ended before committing it to the consumer
        // group.
        if let Some(stored) = stored {
            self.commit_signals(stored);
        }
        Ok(())
    }

    /// Receives the new signals of the file and the topic, without waiting for Kafka.
    pub async fn poll_signals(&mut self, settings: &SignalSettings) {
        // Signals wait in the topic until the earlier ones have been carried out, which limits the size of the offset.
        let topic = self.signal_topic.as_mut();
        if let Some(delivery) = topic
            .filter(|_| self.requests.signals.is_empty())
            .and_then(SignalTopic::take)
        {
            self.requests.receive_from_topic(delivery);
        }
        self.requests.poll_file(settings).await;
    }

    /// Commits the signal topic position in a durably stored offset to the topic's consumer group.
    pub fn commit_signals(&self, offset: &OffsetMap) {
        if let Some(topic) = &self.signal_topic
            && let Some(position) = portable_topic_position(offset)
        {
            topic.commit(&position);
        }
    }

    /// Stops reading the signal topic, after a short wait for its last commit.
    pub async fn close_signal_topic(&mut self) {
        if let Some(topic) = self.signal_topic.take() {
            topic.close().await;
        }
    }

    /// Adds the Debezium release, the transaction and the requests to the offset of a log position.
    #[inline]
    pub fn offset(&self, mut position: OffsetMap) -> OffsetMap {
        position.insert_static(VERSION_FIELD, self.version.clone());
        self.requests.store(&self.emitter, position)
    }

    pub fn findings(&self) -> Vec<Finding> {
        let mut findings = self.requests.findings();
        findings.extend(self.emitter.hidden.finding());
        findings.extend(self.signal_topic.iter().flat_map(SignalTopic::findings));
        findings.extend(self.last_skip.map(|(at, period)| {
            let severity = if at.elapsed() < period {
                Severity::Degraded
            } else {
                Severity::Notice
            };
            let message = "the task has skipped changes or rows that it could not convert";
            let fix = "set this key to `warn` to log them; fix their cause, and backfill their tables";
            Finding::new(FindingKind::Setting, severity, message, fix)
                .with_key("event.processing.failure.handling.mode")
        }));
        findings.extend(self.heartbeat_error.as_ref().map(|error| {
            let message = format!("the heartbeat query fails: {error}");
            let fix = "correct the query, or grant the privileges that it needs";
            Finding::new(FindingKind::Setting, Severity::Notice, message, fix)
                .with_key("heartbeat.action.query")
        }));
        findings
    }

    /// The earlier of `deadline` and the time of the next heartbeat.
    pub fn wake_at(&self, deadline: Instant) -> Instant {
        deadline.min(self.heartbeats.as_ref().map_or(deadline, Heartbeats::due_at))
    }

    /// Adds a heartbeat if one is due, and returns whether it did.
    pub fn beat_if_due(&mut self, batch: &mut Batch) -> Result<bool> {
        match &mut self.heartbeats {
            Some(heartbeats) if Instant::now() >= heartbeats.due_at() => batch.push(heartbeats.beat()?),
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Reports the end of the initial snapshot.
    pub fn complete_snapshot(&mut self, batch: &mut Batch) -> Result<()> {
        self.metrics.complete_snapshot();
        self.requests.complete_snapshot();
        self.notifier.snapshot("COMPLETED");
        if let Some(heartbeats) = &mut self.heartbeats {
            batch.push(heartbeats.beat()?);
        }
        Ok(())
    }

    /// Publishes the progress of the automatic backfills. Call it when the task starts, and after each read.
    ///
    /// `is_checked` means that `auto.backfill` is off, or has examined everything that preceded the stream's start.
    /// Until then, and until the initial snapshot is complete, a snapshot without tables is reported as in progress.
    /// `kcctl replicate --wait` relies on there being no gap between the task's start, the snapshot and the backfills
    /// that follow it.
    pub fn report_reads(&mut self, is_in_snapshot: bool, is_checked: bool) {
        self.is_settled = !is_in_snapshot && (self.is_settled || is_checked);
        let unknown = (!self.is_settled).then(SnapshotProgress::default);
        self.metrics
            .set_pending_reads(self.requests.backfill_progress().or(unknown));
        let is_streaming = is_checked && self.metrics.is_connected();
        let mut status = self.metrics.status();
        status.note_reads(Arc::clone(&self.requests.reads), self.is_settled);
        if is_streaming {
            status.note_streaming();
        }
    }

    /// See [`Requests::end_blocking`].
    pub fn end_blocking(&mut self, outcome: Result<()>) -> Result<()> {
        self.requests
            .end_blocking(outcome, &mut self.notifier, &self.metrics)
    }

    /// Publishes the counts and notifications of a read, and returns its outcome. `time_us` is the time of the last
    /// event.
    pub fn end_read(
        &mut self,
        outcome: Result<()>,
        is_in_snapshot: bool,
        time_us: i64,
        batch: &mut Batch,
    ) -> Result<()> {
        let is_permanent = |error: &ConnectorError| error.kind() != ErrorKind::Retriable;
        if is_in_snapshot && outcome.as_ref().is_err_and(is_permanent) {
            self.notifier.snapshot("ABORTED");
        }

        let skipped = self.emitter.counts.erroneous + self.emitter.counts.erroneous_rows;
        if skipped > self.skipped {
            let period = match self.last_skip {
                Some((at, period)) if at.elapsed() < period => period,
                Some((at, _)) if at.elapsed() < RECURRING_SKIP => RECURRING_SKIP,
                Some(_) | None => RECENT_SKIP,
            };
            self.skipped = skipped;
            self.last_skip = Some((Instant::now(), period));
        }

        self.metrics.set_events(self.emitter.counts, time_us / 1000);
        outcome.and(self.notifier.flush(batch))
    }
}
