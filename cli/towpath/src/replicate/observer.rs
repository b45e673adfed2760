//! Polls the server of `towpath replicate`, and publishes each [`Snapshot`] to the [`Monitor`]. It runs as a part of the
//! command's future.

use std::time::Duration;

use tokio::time::{Instant, sleep_until, timeout};
use towpath_kcctl::embedded::{Client, Error, LOADING, causes};
use towpath_wire::v1::{Pipeline, PipelineFinding};

use super::CLIENT_TIMEOUT;
use super::monitor::Monitor;
use super::reasons::{self, FAILING, UNAVAILABLE};
use super::snapshot::{HEALTHY, Phase, Snapshot};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The interval between writes of the status file while the phase and the verdict stay the same.
const SAVE_INTERVAL: Duration = Duration::from_secs(2);
/// The interval at which the source measures the WAL that its slot retains.
const RETAINED_INTERVAL: Duration = Duration::from_secs(5);
/// How long the server may give no status before the copy counts as failing.
const STATUS_TIMEOUT: Duration = Duration::from_secs(10);
/// How long after the start a failure may still be caused by the previous settings, such as an old password.
const START_GRACE: Duration = Duration::from_secs(3);
/// How much older than the tables' states the text of a reason can be.
const REASON_DELAY: Duration = Duration::from_secs(12);

/// Takes the snapshots of one run.
pub(super) struct Observer<'a> {
    client: &'a Client<'a>,
    monitor: &'a Monitor,
    pub(super) is_new: bool,
    began_at: Instant,
    answered_at: Instant,
    /// The server's last answer.
    pipeline: Pipeline,
    slot: Option<String>,
    retained_bytes: Option<u64>,
    /// When a table was last seen loading.
    loading_at: Instant,
    poll_at: Instant,
    measure_at: Instant,
    save_at: Instant,
}

impl<'a> Observer<'a> {
    /// `is_new` says whether this run has created the pipeline.
    pub(super) async fn start(
        client: &'a Client<'a>,
        monitor: &'a Monitor,
        pipeline: &Pipeline,
        is_new: bool,
    ) -> Result<Self, Error> {
        let stored = client.stored(false).await?;
        let source = stored.get(&pipeline.source);
        let now = Instant::now();
        Ok(Self {
            client,
            monitor,
            is_new,
            began_at: now,
            answered_at: now,
            pipeline: pipeline.clone(),
            slot: source.and_then(|source| Some(source.config.get("slot.name")?.to_owned())),
            retained_bytes: None,
            loading_at: now,
            poll_at: now,
            measure_at: now,
            save_at: now,
        })
    }

    /// Takes snapshots for a caller that prints its own progress. Returns only if the server fails.
    pub(super) async fn run(mut self) -> Error {
        loop {
            if let Err(error) = Box::pin(self.next()).await {
                return error;
            }
        }
    }

    /// Waits for the next snapshot, and publishes it.
    ///
    /// # Errors
    /// If the pipeline is deleted, or the server gives no status for [`CLIENT_TIMEOUT`].
    pub(super) async fn next(&mut self) -> Result<Snapshot, Error> {
        loop {
            let answer = timeout(STATUS_TIMEOUT, Box::pin(self.refresh())).await;
            match answer {
                Ok(Ok(())) => self.answered_at = Instant::now(),
                Ok(Err(error)) if !error.is_transient() || self.answered_at.elapsed() >= CLIENT_TIMEOUT => {
                    return Err(error);
                }
                Ok(Err(_)) | Err(_) => {}
            }
            if self.pipeline.verdict != FAILING || self.began_at.elapsed() >= START_GRACE {
                break;
            }
        }

        let mut snapshot = Snapshot {
            observed_ms: towpath_clock::now_ms(),
            phase: self.phase(),
            slot: self.slot.clone(),
            retained_bytes: self.retained_bytes,
            pipeline: self.pipeline.clone(),
        };
        let mut tables = self.pipeline.targets.iter().flat_map(|target| &target.tables);
        if tables.any(|table| table.state == LOADING) {
            self.loading_at = Instant::now();
        }
        reasons::restate(&mut snapshot.pipeline, self.loading_at.elapsed() < REASON_DELAY);
        if self.answered_at.elapsed() >= STATUS_TIMEOUT {
            snapshot.add_missing_status();
        }
        snapshot.add_disk(self.monitor.full_disk());

        let previous = self.monitor.replace(snapshot.clone());
        let is_changed =
            previous.is_none_or(|old| (old.phase, old.health()) != (snapshot.phase, snapshot.health()));
        if is_changed || Instant::now() >= self.save_at {
            self.save_at = Instant::now() + SAVE_INTERVAL;
            self.monitor.save(&snapshot);
        }
        Ok(snapshot)
    }

    async fn refresh(&mut self) -> Result<(), Error> {
        sleep_until(self.poll_at).await;
        self.poll_at = Instant::now() + POLL_INTERVAL;
        self.pipeline = describe(self.client, &self.pipeline.name).await?;

        if self.slot.is_some() && Instant::now() >= self.measure_at {
            self.retained_bytes = self.client.retained_bytes(&self.pipeline.source).await?;
            if self.retained_bytes.is_some() {
                self.measure_at = Instant::now() + RETAINED_INTERVAL;
            }
        }
        Ok(())
    }

    fn phase(&self) -> Phase {
        let pipeline = &self.pipeline;
        // Only a change or heartbeat from after the start shows that the source works.
        let lag = pipeline.lag_ms.map(Duration::from_millis);
        let is_from_earlier_run = !self.is_new && lag.is_some_and(|lag| lag > self.began_at.elapsed());
        match pipeline.state.as_str() {
            "PAUSED" => Phase::Paused,
            "STOPPED" => Phase::Stopped,
            _ if pipeline.verdict == FAILING => Phase::Waiting,
            _ if pipeline.is_complete && pipeline.verdict == HEALTHY && is_from_earlier_run => {
                Phase::Starting
            }
            _ if pipeline.is_complete => Phase::Following,
            _ if pipeline.targets.iter().all(|target| target.tables.is_empty()) => Phase::Starting,
            _ => Phase::Copying,
        }
    }
}

/// Describes the pipeline, and adds the errors of tasks that cannot start, as when a database is down after a reboot.
/// The verdict omits those errors at first.
async fn describe(client: &Client<'_>, name: &str) -> Result<Pipeline, Error> {
    let mut pipeline = client.pipeline(name).await?;
    let sinks = pipeline.targets.iter().map(|target| &target.sink);
    for connector in sinks.chain([&pipeline.source]) {
        let status = client.find_status(connector).await?;
        let task = status.and_then(|mut status| status.tasks.pop());
        let retrying = task.filter(|task| task.status.state == "RESTARTING");
        if let Some(trace) = retrying.and_then(|task| task.status.trace) {
            FAILING.clone_into(&mut pipeline.verdict);
            pipeline.reasons.retain(|reason| reason.connector != *connector);
            pipeline.reasons.push(PipelineFinding {
                code: UNAVAILABLE.to_owned(),
                severity: FAILING.to_owned(),
                connector: connector.clone(),
                message: causes(&trace),
                fix: "the copy continues automatically once the cause is gone".to_owned(),
                ..PipelineFinding::default()
            });
        }
    }
    Ok(pipeline)
}
